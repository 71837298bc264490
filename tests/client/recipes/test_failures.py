"""Recipes while members of a cluster die, hang and compact their history."""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import Any, Final

import pytest

from kvorum.client import (
    AsyncClient,
    AsyncTransaction,
    Client,
    DeadlineExceededError,
    LeaseNotFoundError,
    Put,
    UnavailableError,
    prefix,
)
from tests.support import process
from tests.support.cluster import Cluster, forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FAST: Final = ("--heartbeat-interval=50", "--election-timeout=500")
UNCERTAIN: Final = (UnavailableError, DeadlineExceededError)
"""After these errors, a write may have been executed."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three members of Kvorum."""
    with forming(tmp_path_factory.mktemp("recipes"), [process.kvorum()] * 3, FAST) as formed:
        yield formed


class Load:
    """Clients that use locks, transactions and a queue until ``stop``, and count what they have done."""

    def __init__(self) -> None:
        self.stopped = False
        self.done: Counter[str] = Counter()
        self.uncertain: Counter[str] = Counter()
        self.items: Counter[str] = Counter()

    async def repeat(self, name: str, step: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Repeat a step until the end."""
        while not self.stopped:
            try:
                await step()
            except UNCERTAIN:
                self.uncertain[name] += 1
            except LeaseNotFoundError:
                continue

    def wait_progress(self) -> None:
        """Wait until each kind of work has been done some more times."""
        before = self.done.copy()
        wait_until(lambda: all(self.done[name] > before[name] + 3 for name in ("lock", "transfer", "put")))

    async def count(self, client: AsyncClient) -> None:
        """Add 1 to a key that a lock protects."""
        async with client.lock("counter lock", ttl=2) as lock:
            found = await client.get("counter")
            number = int(found.text) + 1 if found else 1
            if await client.txn(when=[lock.held], then=[Put("counter", str(number))]):
                self.done["lock"] += 1

    async def transfer(self, client: AsyncClient) -> None:
        """Move 1 from one account to another."""

        async def change(t: AsyncTransaction) -> None:
            left, right = await t.get("account/left"), await t.get("account/right")
            t.put("account/left", str((int(left.text) if left else 0) - 1))
            t.put("account/right", str((int(right.text) if right else 0) + 1))

        await client.transact(change)
        self.done["transfer"] += 1

    async def work(self, client: AsyncClient) -> None:
        """Add an item to a queue, and process one."""
        queue = client.queue("jobs")
        self.done["put"] += 1
        name = str(self.done["put"])
        await queue.put(name)
        self.items[name] += 0
        async with queue.job(ttl=2) as job:
            self.items[job.item.text] += 1


@pytest.mark.slow
def test_recipes_keep_their_promises_while_leaders_die_and_hang(cluster: Cluster) -> None:
    endpoints = [member.endpoint for member in cluster.members]
    load = Load()

    async def scenario() -> None:
        async with AsyncClient(endpoints, timeout=1) as one, AsyncClient(endpoints, timeout=1) as other:
            async with one.cached("account/", int) as accounts, asyncio.TaskGroup() as group:
                for client in (one, other):
                    for name, step in (("lock", load.count), ("transfer", load.transfer), ("put", load.work)):
                        group.create_task(load.repeat(name, partial(step, client)))
                try:
                    await asyncio.to_thread(disturb)
                finally:
                    load.stopped = True
                assert sum(accounts.values()) == 0, "the mapping shows a part of a transaction"
            assert sum([int(kv.text) async for kv in other.scan(prefix("account/"))]) == 0
            counter = await one.get("counter")
            assert counter is not None
            assert load.done["lock"] <= int(counter.text) <= load.done["lock"] + load.uncertain["lock"]
            while await one.queue("jobs").size():
                async with one.queue("jobs").job() as job:
                    load.items[job.item.text] += 1
            assert all(load.items.values()), "an item was lost"

    def disturb() -> None:
        load.wait_progress()
        killed = cluster.wait_leader()
        killed.kill()
        load.wait_progress()
        killed.start()
        paused = cluster.wait_leader()
        paused.pause()
        load.wait_progress()
        paused.resume()
        load.wait_progress()

    asyncio.run(scenario())


def test_a_cached_prefix_is_right_after_a_compaction_while_it_was_cut_off(cluster: Cluster) -> None:
    near, far = cluster.members[:2]
    with Client(near.endpoint) as client, Client(far.endpoint) as other, client.cached("cut/") as cached:
        other.put("cut/deleted", "1")
        other.put("cut/changed", "1")
        assert cached.wait()
        assert cached == {"deleted": "1", "changed": "1"}
        near.kill()
        cluster.wait_leader()
        other.delete("cut/deleted")
        for number in range(5):
            revision = other.put("cut/changed", str(number)).revision
        other.compact(revision)
        assert cached == {"deleted": "1", "changed": "1"}
        near.start()
        assert cached.wait(revision)
        assert cached == {"changed": "4"}
        last = other.put("cut/new", "1")
        assert cached.wait(last.revision)
        assert cached == {"changed": "4", "new": "1"}


def test_a_mapping_that_waited_shows_all_writes_before(cluster: Cluster) -> None:
    """The watch and the reads use different members, and any of them can be ahead of the others."""
    endpoints = [member.endpoint for member in cluster.members]
    with Client(endpoints) as client, client.cached("ahead/") as cached:
        for number in range(30):
            client.put("ahead/a", str(number))
            assert cached.wait()
            assert cached == {"a": str(number)}
            client.delete("ahead/a")
            assert cached.wait()
            assert cached == {}
