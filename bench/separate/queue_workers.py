"""The load of ``bench.queues``, for any release: queue_workers.py <endpoint> <name> <workers> <jobs>.

Its threads put the items, and then work on them. It prints the time and the CPU time of both phases.
"""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from kvorum.client import Client


def main(endpoint: str, name: str, workers: str, jobs: str) -> None:
    with Client(endpoint, timeout=60) as etcd, ThreadPoolExecutor(int(workers)) as pool:
        queue = etcd.queue(name)

        def put(number: int) -> str:
            queue.put(f"{number:0100}")
            return ""

        def work(_: int) -> bytes:
            with queue.job(attempts=20, wait_seconds=60) as job:
                return job.item.key

        def measure(step: Callable[[int], object]) -> set[object]:
            sys.stdin.readline()
            started, used = time.perf_counter(), time.process_time()
            results = set(pool.map(step, range(int(jobs))))
            print(time.perf_counter() - started, time.process_time() - used, flush=True)
            return results

        etcd.get(name)
        measure(put)
        assert len(measure(work)) == int(jobs), "an item was taken twice"


if __name__ == "__main__":
    main(*sys.argv[1:])
