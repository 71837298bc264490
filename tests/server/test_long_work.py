"""Hashes and compactions of a member: which one waits for the other, and what a cancelled call stops."""

import asyncio
from collections.abc import Iterator

import pytest

from kvorum.storage.mvcc.store import Store
from tests.support.client import Client
from tests.support.inside import Inside, running_inside

REVISIONS = 4000


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("member") / "data") as inside:
        yield inside


@pytest.fixture
def client(inside: Inside) -> Iterator[Client]:
    with Client(inside.endpoint, 30) as client:
        yield client


def fill(inside: Inside) -> int:
    """Overwrite one key many times. Returns the last revision."""
    store = inside.node.store

    def write() -> int:
        for number in range(REVISIONS):
            with store.write() as txn:
                txn.put(b"often", b"%d" % number)
        inside.node.watch_hub.restore(store.revision)
        return store.revision

    return inside.call(write)


async def turns(store: Store) -> list[int]:
    """Let tasks run for a few loop turns. Returns the number of running hashes in each turn."""
    running = []
    for _ in range(6):
        await asyncio.sleep(0)
        running.append(sum(store.compactions.pins.values()))
    return running


def count(store: Store) -> int:
    return sum(1 for _ in store.records(b"\0"))


def test_a_physical_compaction_is_answered_once_it_is_complete(inside: Inside, client: Client) -> None:
    last = fill(inside)
    client.compact(last, physical=True)
    store = inside.node.store
    assert inside.call(lambda: (store.compactions.is_pending, store.compactions.finished_revision)) == (
        False,
        last,
    )
    assert inside.call(lambda: count(store)) == 1


def test_the_hash_of_a_compacted_revision_is_from_before_the_compaction(
    inside: Inside, client: Client
) -> None:
    revision = fill(inside)
    client.delete(b"\0", b"\0")
    before = client.hash_kv(revision)
    client.compact(revision, physical=True)
    assert client.hash_kv(revision) == before


def test_a_hash_at_a_negative_revision_does_not_affect_compaction(inside: Inside, client: Client) -> None:
    assert client.hash_kv(-1).hash == client.hash_kv(-(1 << 63)).hash
    assert inside.call(lambda: inside.node.store.compactions.pins) == {}
    client.compact(fill(inside), physical=True)


def test_a_hash_stops_when_its_call_is_cancelled(inside: Inside) -> None:
    fill(inside)
    hashes, store = inside.node.background_jobs.hashes, inside.node.store

    async def hang_up() -> int:
        asked = [asyncio.ensure_future(hashes.hash_kv(0)) for _ in range(3)]
        running = await turns(store)
        for one in asked:
            one.cancel()
        await asyncio.wait(asked)
        return max(running)

    assert inside.run(hang_up()) == 1, "one at a time"
    assert inside.call(lambda: store.compactions.pins) == {}


@pytest.mark.long
def test_only_a_hash_of_the_backend_waits_for_a_compaction(inside: Inside) -> None:
    last, hashes = fill(inside), inside.node.background_jobs.hashes
    inside.call(lambda: inside.node.store.compact(last))
    assert inside.run(hashes.hash_kv(0)).compact_revision == last
    assert inside.call(lambda: inside.node.store.compactions.finished_revision) < last

    async def hash_during_the_compaction() -> int:
        inside.node.background_jobs.compact()
        await hashes.hash_backend(None)
        return inside.node.store.compactions.finished_revision

    assert inside.run(hash_during_the_compaction()) == last


@pytest.mark.long
def test_continuous_hashes_do_not_block_a_compaction(inside: Inside) -> None:
    last = fill(inside)
    hashes, store = inside.node.background_jobs.hashes, inside.node.store

    async def compact_beside_hashes() -> None:
        async def ask_again_and_again() -> None:
            while True:
                await hashes.hash_kv(0)

        asking = [asyncio.ensure_future(ask_again_and_again()) for _ in range(3)]
        assert any(await turns(store))
        store.compact(last)
        inside.node.background_jobs.compact()
        compacted = asyncio.Event()
        inside.node.background_jobs.when_compacted(compacted.set)
        await compacted.wait()
        for one in asking:
            one.cancel()
        await asyncio.wait(asking)

    inside.run(compact_beside_hashes())
    assert inside.call(lambda: count(store)) == 1


@pytest.mark.long
def test_a_hash_does_not_wait_for_all_hashes_of_another_client(inside: Inside) -> None:
    fill(inside)
    hashes = inside.node.background_jobs.hashes

    async def finished_before() -> int:
        others = [asyncio.ensure_future(hashes.hash_kv(0, "other")) for _ in range(20)]
        await asyncio.sleep(0)
        others[1].cancel()
        await hashes.hash_kv(0, "client")
        finished = sum(other.done() for other in others)
        await asyncio.gather(*others, return_exceptions=True)
        return finished

    assert inside.run(finished_before()) <= 4
