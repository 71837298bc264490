"""The memory budget under three overloads at once: ``python -m bench.memory`` (Linux, about a minute).

Slow watchers, slow readers of large ranges and a flood of large puts meet a member with a budget of 256 MiB.
Its anonymous memory must stay within idle size + index + 1.5 x budget. Then the member is killed and started
again, and must have every put that it acknowledged. The exit status is 1 if a check fails.
The member is compiled if ``make bench`` has built it.
"""

import argparse
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import Final

import grpc
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.memory import pool_metric

from bench.harness import report, results, servers
from bench.harness.parts.large import anonymous_bytes
from kvorum.proto import rpc_pb2 as pb

MIB: Final = 1 << 20
GAUGE: Final = "highest gauge of"
"""The beginning of the rows that help to explain a failure, and are not recorded."""
WATCHERS: Final = 100
READERS: Final = 20
WRITERS: Final = 8
PUTS_AT_ONCE: Final = 64
"""Puts of 1 MiB that each writer has open. Together they are twice the budget."""
RANGE_KEYS: Final = 10_000
"""Keys of 4 KiB in the large range."""
MOST_PUTS: Final = 4000
"""The load ends early after so many acknowledged puts, to spare the disk."""


def value_of(key: bytes) -> bytes:
    """Return the value that the flood puts under a key."""
    return key.ljust(32) * (MIB // 32)


class Load:
    """The clients. Each method runs in a thread until ``stop`` is set."""

    def __init__(self, member: process.Member) -> None:
        self.member: Final = member
        self.stop: Final = threading.Event()
        self.acknowledged: Final[list[bytes]] = []
        self.errors: Final[list[str]] = []
        self.pools: Counter[str] = Counter()

    def write(self, writer: int) -> None:
        """Send large puts, many at once."""
        keys = (b"flood/%d/%d" % (writer, number) for number in count())
        with Client(self.member.endpoint) as client:
            put = client.channel.unary_unary("/etcdserverpb.KV/Put", pb.PutRequest.SerializeToString)
            while not self.stop.is_set():
                batch = [next(keys) for _ in range(PUTS_AT_ONCE)]
                calls = [put.future(pb.PutRequest(key=key, value=value_of(key)), 60) for key in batch]
                for key, call in zip(batch, calls, strict=True):
                    if call.code() == grpc.StatusCode.OK:
                        self.acknowledged.append(key)
                    else:
                        is_answer = call.details().startswith(("etcdserver", "grpc"))
                        self.errors.append(call.details() if is_answer else call.code().name)

    def read_slowly(self, method: str, request: pb.RangeRequest | pb.WatchRequest) -> None:
        """Read at most 64 KiB a second, and begin again when the member ends the call."""
        body = prefixed(request.SerializeToString())
        while not self.stop.is_set():
            with suppress(OSError), RawClient(self.member.client_port) as client:
                call = client.request(f"/etcdserverpb.{method}", body)
                while not (self.stop.wait(1) or client.closed or call in client.ended):
                    client.pump()
                    client.bodies.clear()

    def scrape(self) -> None:
        """Keep the highest value of each pool's gauge."""
        while not self.stop.wait(0.5):
            self.pools |= Counter(pool_metric(self.member.url, "used_bytes"))

    def run(self, members: list[process.Member], seconds: float) -> list[int]:
        """Run all clients. Returns the highest anonymous memory of each member, sampled every 10 ms."""
        peaks = [0] * len(members)
        with ThreadPoolExecutor(WATCHERS + READERS + WRITERS + 1) as threads, ExitStack() as stack:
            stack.callback(self.stop.set)
            jobs = [threads.submit(self.scrape)]
            for number in range(WATCHERS):
                watch = pb.WatchCreateRequest(key=b"flood/%d" % (number % WRITERS), range_end=b"flood0")
                jobs.append(
                    threads.submit(self.read_slowly, "Watch/Watch", pb.WatchRequest(create_request=watch))
                )
            large = pb.RangeRequest(key=b"range/", range_end=b"range0")
            jobs += [threads.submit(self.read_slowly, "KV/Range", large) for _ in range(READERS)]
            jobs += [threads.submit(self.write, writer) for writer in range(WRITERS)]
            end = time.monotonic() + seconds
            while not all(job.done() for job in jobs):
                peaks = list(map(max, peaks, map(anonymous_bytes, members), strict=True))
                if time.monotonic() > end or len(self.acknowledged) > MOST_PUTS:
                    self.stop.set()
                time.sleep(0.01)
        for job in jobs:
            job.result()
        return peaks


def measure(folder: Path, budget: int, size: int, seconds: float) -> tuple[list[tuple[str, str]], bool]:
    """Return the rows of the report, and whether all checks hold."""
    flags = [f"--memory-budget-bytes={budget}", f"--quota-backend-bytes={8 << 30}"]
    program = servers.kvorum("measured", servers.FOLDERS[servers.best_build()]).program
    with forming(folder, [program] * size, flags) as cluster:
        leader = cluster.wait_leader()
        members = [leader, *cluster.followers()]
        idle = anonymous_bytes(leader)  # without any key, so the index must fit into the bound as well
        with Client(leader.endpoint) as client:
            for first in range(0, RANGE_KEYS, 100):
                puts = [pb.PutRequest(key=b"range/%d" % (first + n), value=bytes(4096)) for n in range(100)]
                client.txn(success=[pb.RequestOp(request_put=put) for put in puts])
        load = Load(leader)
        peaks = load.run(members, seconds)
        closed = pool_metric(leader.url, "closed_connections_total")
        leader.kill()
        leader.start()
        with Client(leader.endpoint) as client:
            lost = sum(client.get(key) != value_of(key) for key in load.acknowledged)
    bound = idle + budget * 3 // 2
    rows = [
        ("budget", f"{budget // MIB} MiB"),
        ("heap of the idle member, without TLS or an archive", f"{idle // MIB} MiB"),
        ("bound: idle heap + 1.5 x budget", f"{bound // MIB} MiB"),
        ("highest heap under overload", ", ".join(f"{peak // MIB} MiB" for peak in peaks)),
        ("acknowledged puts of 1 MiB", str(len(load.acknowledged))),
        ("of these, lost after `kill -9`", str(lost)),
        *((f"puts that failed with `{text}`", str(n)) for text, n in Counter(load.errors).items()),
        *((f"connections closed by `{pool}`", str(n)) for pool, n in closed.items() if n),
        *((f"{GAUGE} `{pool}`", f"{n // MIB} MiB") for pool, n in load.pools.items() if n >= MIB),
    ]
    return rows, max(peaks) <= bound and bool(load.acknowledged) and not lost


def main() -> int:
    """Run the benchmark. With the default settings, record it in RESULTS.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--budget-mib", type=int, default=256)
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=40)
    options = parser.parse_args()
    about = report.about("bench.memory", build=servers.best_build())
    with tempfile.TemporaryDirectory() as folder:
        rows, holds = measure(Path(folder), options.budget_mib * MIB, options.members, options.seconds)
    for name, text in rows:
        print(f"{name}: {text}")
    if options == parser.parse_args([]):
        kept = [row for row in rows if not row[0].startswith(GAUGE)]
        results.record("The memory budget", ("", "result"), kept, about)
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
