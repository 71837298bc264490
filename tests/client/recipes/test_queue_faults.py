"""Real workers under kills, stops, pauses, lost responses and failovers: each item is committed exactly once.

``python -m tests.client.recipes.test_queue_faults ITEMS SEED`` runs it with any number of items.
"""

import asyncio
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from kvorum import embed
from kvorum.client import AsyncClient, DeadlineExceededError, QueueCounts, UnavailableError, prefix
from tests.support.waiting import wait_until

WORKER = """
import asyncio, logging, random, signal, sys
from kvorum.client import AsyncClient, Client, Delete, Put

def handle(client, job):
    if (fate := random.random()) < 0.01:
        raise InterruptedError
    if fate < 0.02:
        return job.release()
    return client.txn([job.held], [Put(f"booked/{job.item.text}", ""), Delete(job.item.key)])

def run(client):
    queue = client.queue("orders")
    signal.signal(signal.SIGTERM, lambda *_: queue.stop())
    print(flush=True)
    return queue.run(lambda job: handle(client, job), concurrency=4, ttl=3)

async def main():
    async with AsyncClient(endpoints, timeout=2) as client:
        await run(client)

logging.disable()
_, seed, *endpoints = sys.argv
random.seed(seed)
if random.random() < 0.5:
    asyncio.run(main())
else:
    with Client(endpoints, timeout=2) as client:
        run(client)
"""
FAULTS = ("kill", "stop", "pause", "responses", "failover")
ITEMS_PER_FAULT = 1000


async def produce(endpoints, items):
    """Put each item until that succeeds. Return how many repetitions found that it had been added."""
    numbers, known = iter(range(items)), 0

    async def put(queue):
        nonlocal known
        for number in numbers:
            while True:
                with suppress(UnavailableError, DeadlineExceededError):
                    is_new = await queue.put(str(number), id=str(number), delay=number % 100 == 0)
                    known += not is_new
                    break

    async with AsyncClient(endpoints, timeout=2) as client:
        await asyncio.gather(*(put(client.queue("orders")) for _ in range(8)))
    return known


class Scene:
    """Workers, which reach a cluster through a link."""

    def __init__(self, cluster, link, seed):
        self.cluster, self.link, self.draw = cluster, link, random.Random(seed)
        self.etcd = cluster.client().with_timeout(60)
        self.workers = [self.start() for _ in range(3)]

    def start(self):
        command = [sys.executable, "-c", WORKER, str(self.draw.random()), *self.link.endpoints]
        worker = subprocess.Popen(command, stdout=subprocess.PIPE)
        with worker.stdout:
            worker.stdout.readline()  # it handles SIGTERM now
        return worker

    def booked(self):
        return self.etcd.count(prefix("booked/"))

    def disturb(self, fault):
        """Let a fault last so long that it sometimes exceeds a timeout or a TTL."""
        seconds, at = self.draw.uniform(0.5, 4.5), self.draw.randrange(len(self.workers))
        if fault == "kill":
            self.workers[at].kill()
            self.workers[at].wait()
            self.workers[at] = self.start()
        elif fault == "stop":
            self.workers[at].terminate()
            assert self.workers[at].wait(120) == 0
            self.workers[at] = self.start()
        elif fault == "pause":
            self.workers[at].send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            self.workers[at].send_signal(signal.SIGCONT)
        elif fault == "responses":
            self.link.drop_responses()
            time.sleep(seconds * self.draw.choice((0.1, 1)))
            self.link.heal()
        else:
            self.cluster.kill(self.cluster.leader())
            self.cluster.heal()


def run(items, seed):
    with embed.Cluster(3, unsafe_no_fsync=True) as cluster, embed.Link(cluster) as link:
        scene, faults = Scene(cluster, link, seed), Counter()
        queue, rounds = scene.etcd.queue("orders"), max(len(FAULTS), items // ITEMS_PER_FAULT)
        try:
            with ThreadPoolExecutor() as pool:
                producing = pool.submit(asyncio.run, produce(link.endpoints, items))
                for number in range(rounds):
                    goal = items * (number + 1) // (rounds + 1)
                    wait_until(lambda goal=goal: scene.booked() >= goal, f"{goal} items", 300, 0.2)
                    fault = FAULTS[number] if number < len(FAULTS) else scene.draw.choice(FAULTS)
                    scene.disturb(fault)
                    faults[fault] += 1
                known = producing.result()
            wait_until(lambda: not queue.size(), "the last items", 300, 0.2)
            assert all(worker.poll() is None for worker in scene.workers)
        finally:
            for worker in scene.workers:
                worker.kill()
                worker.wait()
        assert queue.counts() == QueueCounts(0, 0, 0, 0)
        assert Counter(kv.version for kv in scene.etcd.scan(prefix("booked/"))) == {1: items}
    return {**faults, "puts that had been executed": known}


@pytest.mark.slow
@pytest.mark.parametrize(("items", "seed"), [(2000, 1)])
def test_no_item_is_lost_stuck_or_committed_twice(items, seed):
    run(items, seed)


if __name__ == "__main__":
    sys.stdout.write(f"{run(*map(int, sys.argv[1:]))}\n")
