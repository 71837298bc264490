"""Jobs hurry for each other, and give way to a compaction that writes need."""

import asyncio
import os
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from kvorum.errors import EtcdError
from kvorum.features.scrub.digests import Digests, NoDigestError
from kvorum.features.scrub.pace import Pace
from kvorum.runtime.helpers import process
from kvorum.server.maintenance import precedence
from kvorum.storage.mvcc.store import Store
from tests.server.maintenance.test_defragmentation import defragment
from tests.support.client import Client, op_put
from tests.support.inside import WAIT_SECONDS, running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

QUOTA = 2_000_000
FLAGS = (f"--quota-backend-bytes={QUOTA}", "--auto-compaction-near-quota")
FIRST_COPY_HANGS = """
import os, sys

if "kvorum.storage.snapshot.compact_copy" in sys.orig_argv and not os.path.exists(__file__ + ".hangs"):
    open(__file__ + ".hangs", "w").close()
    os.read(0, 1)
    os._exit(1)
"""


@pytest.fixture
def inside(tmp_path, monkeypatch):
    monkeypatch.setattr(precedence, "GRACE_SECONDS", 0.0)
    with running_inside(tmp_path / "data", FLAGS, replay=False) as inside:
        yield inside


@pytest.fixture
def client(inside):
    with Client(inside.endpoint) as client:
        yield client


def write_until_compacted(inside, client, size=QUOTA // 20):
    """Return the number of puts. They fail if the compaction is held back."""
    finished, puts = inside.node.store.compactions.finished_revision, 0
    while inside.node.store.compactions.finished_revision == finished:
        client.put(b"hot", bytes(size))
        puts += 1
    return puts


def problems(inside):
    return {one.kind: one.cause for one in inside.call(inside.node.problems.current)}


def begin_hash(inside, coroutine):
    running = asyncio.run_coroutine_threadsafe(coroutine, inside.loop)
    wait_until(lambda: bool(inside.node.store.compactions.pins))
    return running


class EndlessHash:
    def __init__(self, store):
        self.close = store.hash_kv_job().close

    def step(self):
        return False


def test_a_defragmentation_gives_way_to_writes_and_begins_again(inside, client, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(FIRST_COPY_HANGS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with ThreadPoolExecutor(1) as thread:
        defragmenting = thread.submit(defragment, client)
        wait_until((tmp_path / "sitecustomize.py.hangs").exists)
        puts = write_until_compacted(inside, client)
        defragmenting.result()
    assert client.range(b"hot").kvs[0].version == puts
    assert not problems(inside)
    inside.call(inside.node.store.check_invariants)


@pytest.mark.parametrize("size", [QUOTA // 20, QUOTA // 3], ids=["small writes", "large writes"])
def test_a_hash_that_always_gives_way_fails_with_the_cause(inside, client, size):
    hashing = begin_hash(inside, inside.node.background_jobs.hashes.run(EndlessHash))
    while not hashing.done():
        write_until_compacted(inside, client, size)
    with pytest.raises(EtcdError, match="gave way to a compaction 5 times"):
        hashing.result(WAIT_SECONDS)


def used_share(store):
    return store.backend.quota_used_bytes / QUOTA


def fill(inside, client, share):
    while inside.call(lambda: used_share(inside.node.store)) < share:
        client.put(b"hot", bytes(QUOTA // 50))


def test_a_job_keeps_its_work_while_writes_fit_and_begins_again_with_space(inside, client, monkeypatch):
    monkeypatch.setattr(precedence, "NEXT_COMPACTION_SECONDS", WAIT_SECONDS, raising=False)
    jobs, shares = inside.node.background_jobs, []

    def begin(store):
        shares.append(used_share(store))
        return EndlessHash(store)

    hashing = begin_hash(inside, jobs.hashes.run(begin))
    fill(inside, client, 0.05)
    client.compact(2)  # it frees nothing, so that another compaction must follow
    fill(inside, client, 0.6)
    wait_until(lambda: jobs.precedence._urgent_bytes > 0)
    for _ in range(15):
        client.put(b"hot", bytes(QUOTA // 50))
    wait_until(lambda: inside.call(lambda: jobs.precedence.is_urgent or len(shares) > 1))
    assert inside.call(lambda: len(shares) == 1 and not jobs.precedence._holds[0].must_give_way)
    client.put(b"hot", bytes(QUOTA // 15))
    wait_until(lambda: len(shares) > 1)
    assert shares[1] < 0.75
    hashing.cancel()


def test_a_job_gives_way_early_and_at_once_if_writes_cannot_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(precedence, "GRACE_SECONDS", 1e6)
    monkeypatch.setattr(precedence, "LEAD_SECONDS", 1e6, raising=False)
    with running_inside(tmp_path, FLAGS[:1], replay=False) as inside, Client(inside.endpoint) as client:
        jobs, store = inside.node.background_jobs, inside.node.store
        hashing = begin_hash(inside, jobs.hashes.run(EndlessHash))
        fill(inside, client, 0.6)
        client.compact(store.revision)
        wait_until(lambda: jobs.precedence._urgent_bytes > 0)
        client.put(b"hot", bytes(QUOTA // 4))
        wait_until(lambda: not store.compactions.is_pending)
        client.put(b"hot", bytes(QUOTA // 4))
        hashing.cancel()


def test_a_defragmentation_that_waits_for_a_compaction_leaves_the_processes_to_others(inside, client):
    async def take_all_turns():
        async with process.turn_for("one"), process.turn_for("another"):
            pass

    jobs = inside.node.background_jobs
    inside.call(lambda: process.limit_jobs(0))
    hashing = begin_hash(inside, jobs.hashes.run(EndlessHash))
    client.compact(client.put(b"key", b"").header.revision)
    defragmenting = asyncio.run_coroutine_threadsafe(jobs.defragmenter.run(), inside.loop)
    wait_until(lambda: len(jobs.precedence._waits) == 2)
    inside.run(take_all_turns())
    hashing.cancel()
    defragmenting.result(WAIT_SECONDS)


def test_the_hash_of_a_scrub_gives_way_to_writes(inside, client):
    node, pace = inside.node, Pace(inside.node)
    digests = Digests(node, pace, inside.loop.time)
    inside.run(pace.turn.acquire())
    hashing = begin_hash(inside, digests.of(1, 0))
    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write_until_compacted, inside, client)
        wait_until(lambda: node.background_jobs.precedence._holds[0].must_give_way)
        inside.call(pace.turn.release)
        writing.result()
    with pytest.raises(NoDigestError, match="give way"):
        hashing.result(WAIT_SECONDS)


def test_the_hash_of_a_scrub_does_not_rest_while_a_compaction_waits(inside, client):
    class EndlessRests:
        turn = asyncio.Lock()

        async def rest(self, *_, **__):
            await asyncio.Future()

    node, pace = inside.node, EndlessRests()
    for first in range(0, 1200, 100):
        revision = client.txn(success=[op_put(b"%d" % (first + n), b"") for n in range(100)]).header.revision
    expected = client.hash_kv().hash
    inside.run(pace.turn.acquire())
    hashing = begin_hash(inside, Digests(node, pace, inside.loop.time).of(revision, 0))
    client.compact(revision)
    wait_until(lambda: inside.call(lambda: node.background_jobs.precedence.must_hurry))
    inside.call(pace.turn.release)
    assert hashing.result(WAIT_SECONDS).keys == expected


@pytest.mark.parametrize("steps", [1, 2])
def test_a_compaction_that_gives_up_its_hash_leaves_the_same_records(tmp_path, steps):
    def records(skips):
        dice = random.Random(steps)
        with closing(Store.open(str(tmp_path / f"db-{skips}"), clock=lambda: 0.0)) as store:
            for _ in range(2):
                store.compactions.finish()
                for _ in range(2000):
                    key = b"%d" % dice.randrange(1500)
                    with store.write() as txn:
                        txn.put(key, b"") if dice.random() < 0.8 else txn.delete_range_count(key, b"")
                store.compact(store.revision - 100)
            if skips:
                for _ in range(steps):
                    store.compactions.step(0, lambda: 0.0)
                assert store.compactions.skip_hash()
            store.compactions.finish()
            store.check_invariants()
            assert (store.compact_revision in store.compactions.hashes) != skips
            return list(store.records(b""))

    assert records(skips=True) == records(skips=False)


def test_far_from_the_quota_a_job_keeps_its_work_and_a_long_wait_is_a_problem(inside, client):
    jobs = inside.node.background_jobs
    hashing = begin_hash(inside, jobs.hashes.run(EndlessHash))
    client.compact(client.put(b"key", b"").header.revision)
    wait_until(lambda: inside.call(lambda: jobs.precedence.must_hurry))
    assert "job-waiting" not in problems(inside)
    inside.skip(precedence.LONG_WAIT_SECONDS + 1)
    assert problems(inside)["job-waiting"] == "a compaction waits for a hash"
    hashing.cancel()
    wait_until(lambda: not inside.node.store.compactions.is_pending)
    assert "job-waiting" not in problems(inside)


def test_a_wait_for_a_child_process_holds_no_compaction_and_is_a_problem_if_long(inside, client):
    async def hang():
        async with process.turn_for("endless"):
            await asyncio.Future()

    with ExitStack() as jobs:
        while not inside.call(process.is_turn_awaited):
            jobs.callback(asyncio.run_coroutine_threadsafe(hang(), inside.loop).cancel)
        defragmenter = inside.node.background_jobs.defragmenter
        defragmenting = asyncio.run_coroutine_threadsafe(defragmenter.run(), inside.loop)
        inside.skip(precedence.LONG_WAIT_SECONDS + 1)
        assert "waits for endless" in problems(inside)["job-waiting"]
        client.compact(client.put(b"key", b"").header.revision, physical=True)
    defragmenting.result(WAIT_SECONDS)
    assert "job-waiting" not in problems(inside)
