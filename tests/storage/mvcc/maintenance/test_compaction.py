"""Compaction in slices: crashes in between, waiting for hashes, and the check of the database file."""

import random
import shutil
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.revision import is_tombstone, main_of, revision
from kvorum.storage.mvcc.scan import CompactedError
from kvorum.storage.mvcc.store import Store
from tests.storage.mvcc.whole_hash import whole_hash
from tests.support.database import rewrite


def no_time() -> float:
    return 0.0


def open_store(path: Path) -> Store:
    return Store.open(str(path), clock=no_time)


def write_history(path: Path, seed: int, transactions: int) -> Store:
    """Write a history in which one key is overwritten often, and others are deleted and recreated."""
    random_ = random.Random(seed)
    store = open_store(path)
    for _ in range(transactions):
        with store.write() as txn:
            txn.put(b"often", b"%d" % random_.randrange(100))
            key = b"%d" % random_.randrange(300)
            if random_.random() < 0.3:
                txn.delete_range_count(key)
            else:
                txn.put(key, b"x" * random_.randrange(100))
            if random_.random() < 0.01:
                txn.delete_range_count(b"1", b"2")
    store.commit()
    return store


def contents(store: Store) -> list[tuple[bytes, bytes]]:
    return list(store.records(b"\0"))


@pytest.mark.long
def test_compaction_resumes_after_a_crash_at_each_slice(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 1, 2500)
    store.compact(store.revision // 3)
    store.compactions.finish()
    at = store.revision - 50
    store.compact(at)
    store.commit()
    store.backend.abandon()
    shutil.copy(tmp_path / "db", tmp_path / "start")

    store = open_store(tmp_path / "db")
    assert store.compactions.is_pending
    steps = 0
    while not store.compactions.step(0.0, no_time):
        steps += 1
    expected, expected_hash = contents(store), store.hash_kv()
    store.close()
    assert steps > 50

    for cut in range(0, steps + 1, 7):
        path = tmp_path / f"cut{cut}"
        shutil.copy(tmp_path / "start", path)
        store = open_store(path)
        for _ in range(cut):
            store.compactions.step(0.0, no_time)
        store.check_invariants()
        assert store.hash_kv() == expected_hash
        store.commit()
        store.backend.abandon()
        store = open_store(path)
        assert store.compact_revision == at
        store.check_invariants()
        assert store.hash_kv() == expected_hash
        with pytest.raises(CompactedError):
            store.range(b"often", revision=at - 1)
        store.compactions.finish()
        assert contents(store) == expected
        store.check_invariants()
        store.close()
        report = check_database(str(path))
        assert (report.problems, report.finished_compact_revision) == ((), at)
        path.unlink()


def test_compactions_queue_and_finish_in_order(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 2, 300)
    store.compact(100)
    store.compactions.step(0.0, no_time)
    store.compact(200)
    with store.write() as txn:
        txn.put(b"often", b"last")
    store.compact(store.revision)
    assert store.compact_revision == store.revision
    done = {-1: None}
    while store.compactions.is_pending:
        store.compactions.step(0.0, no_time)
        done[store.compactions.finished_revision] = None
    assert list(done) == [-1, 100, 200, store.revision]
    assert store.compactions.finished_revision == store.revision
    assert len(contents(store)) == len(store.index)
    store.check_invariants()
    store.close()


@pytest.mark.parametrize(
    ("count", "size", "is_scattered", "commits"),
    [(4200, 100, False, 0), (4200, 100, True, 4), (70, 1 << 20, False, 1)],
)
def test_commits_follow_the_changed_pages(
    tmp_path: Path, count: int, size: int, is_scattered: bool, commits: int
) -> None:
    store = Store.open(str(tmp_path / "db"), clock=float, synced=False)
    with store.write() as txn:
        for number in range(count):
            txn.put(b"k", bytes(size))
            if is_scattered:
                txn.put(b"kept %d" % number, b"")
    store.compact(store.revision)
    store.commit()
    before = store.backend.commits
    while not store.compactions.step(1.0, float):
        pass
    assert store.backend.commits - before == commits
    store.close()


@pytest.mark.long
def test_work_stops_when_the_budget_is_spent(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 3, 3000)
    store.compact(store.revision)
    looks = 0

    def clock() -> float:
        nonlocal looks
        looks += 1
        return float(looks)

    # The first clock reading sets the end, so a budget of 3 allows three pieces of work: 64 records at most,
    # or a commit.
    before = store.compactions.deleted
    while not store.compactions.step(3.0, clock):
        assert looks == 4
        looks = 0
        now = store.compactions.deleted
        assert now - before <= 3 * 64
        before = now
    store.close()


def test_a_batch_limits_the_changes_of_a_step(tmp_path: Path) -> None:
    """Between two steps the member pauses for ``--compaction-sleep-interval``."""
    store = write_history(tmp_path / "db", 4, 40)
    store.compact(21)
    steps = 1
    while not store.compactions.step(1.0, no_time, batch=1):
        steps += 1
    assert steps >= 20
    store.check_invariants()
    store.close()


def test_compaction_waits_for_a_hash(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 4, 500)
    expected = store.hash_kv(400)
    job = store.hash_kv_job(400)
    job.step(10)
    store.compact(450)
    for _ in range(3):
        assert not store.compactions.step(1.0, no_time)
        with store.write() as txn:
            txn.put(b"often", b"more")
            txn.delete_range_count(b"2", b"3")
        store.commit()
        job.step(10)
    while not job.step(100):
        pass
    assert job.result == expected
    job.close()
    job.close()
    assert not store.compactions.pins
    store.compactions.finish()
    store.check_invariants()
    store.close()


@pytest.mark.slow
def test_a_hash_is_the_same_at_any_time_of_a_compaction(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 4, 500)
    store.compact(300)
    revisions = (300, 301, 400, 0)
    before = [store.hash_kv(revision) for revision in revisions]
    job = store.hash_kv_job(400)
    steps = 0
    while not store.compactions.step(0.0, no_time, batch=1):
        steps += 1
        job.step(5)
        turn = steps % len(revisions)
        assert store.hash_kv(revisions[turn]) == before[turn]
    while not job.step(5):
        pass
    assert job.result == before[2]
    job.close()
    assert steps >= 5
    store.close()


def test_deleting_everything_and_compacting_keeps_the_revision(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 5, 100)
    with store.write() as txn:
        txn.delete_range_count(b"\0", b"\0")
    last = store.revision
    store.compact(last)
    store.compactions.finish()
    assert contents(store)
    assert all(is_tombstone(packed) and main_of(packed) == last for packed, _ in contents(store))
    assert store.hash_kv().revision == last
    store.close()
    assert check_database(str(tmp_path / "db")).problems == ()
    store = open_store(tmp_path / "db")
    assert (store.revision, store.compact_revision) == (last, last)
    assert store.range(b"\0", b"\0").count == 0
    with store.write() as txn:
        txn.put(b"new", b"life")
    assert store.revision == last + 1
    store.compact(last + 1)
    store.compactions.finish()
    assert [main_of(packed) for packed, _ in contents(store)] == [last + 1], (
        "the tombstones went with the next"
    )
    store.close()


def test_large_values_are_hashed_a_few_at_a_time(tmp_path: Path) -> None:
    """A step with a thousand large values would read a gigabyte."""
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    megabytes = 24
    for number in range(megabytes):
        with store.write() as txn:
            txn.put(b"%d" % number, bytes(1024 * 1024))
    hashes = store.hash_kv(), whole_hash(store)
    with store.hash_kv_job() as revisions, closing(store.hash_job()) as database:
        for job in (revisions, database):
            steps = 1
            while not job.step():
                steps += 1
            assert steps > megabytes // 8
        assert (revisions.result, database.result) == hashes
    store.close()


def test_databases_with_equal_contents_have_equal_hashes(tmp_path: Path) -> None:
    one, other = write_history(tmp_path / "one", 6, 200), write_history(tmp_path / "other", 6, 200)
    one.applied.index, one.applied.term = 9, 3
    assert whole_hash(one) == whole_hash(other)
    one.table(b"lease").put(b"1", b"")
    assert whole_hash(one) != whole_hash(other)
    other.table(b"lease").put(b"1", b"")
    assert whole_hash(one) == whole_hash(other)
    with closing(one.hash_job()) as job:
        while not job.step(7):
            with one.write() as txn:
                txn.put(b"often", b"")
        assert job.result == whole_hash(other)
    one.close()
    other.close()


@pytest.mark.parametrize(
    ("records", "problem"),
    [
        ([(revision(2, 0), encode(b"k", 2, 2, 1, b"", 0)), (revision(3, 0), b"\xff")], "not a KeyValue"),
        ([(revision(2, 0), encode(b"k", 3, 3, 1, b"", 0))], "mod revision 3"),
        ([(revision(2, 1), encode(b"k", 2, 2, 1, b"", 0))], "expected sub 0"),
        ([(revision(2, 0), encode(b"k", 2, 2, 2, b"", 0))], "version 2"),
        (
            [
                (revision(2, 0), encode(b"k", 2, 2, 1, b"", 0)),
                (revision(3, 0), encode(b"k", 2, 3, 3, b"", 0)),
            ],
            "expected 2, 2",
        ),
        ([(revision(2, 0, True), encode_key(b"k"))], "did not exist"),
        ([(revision(2, 0, True), encode(b"k", 2, 2, 1, b"", 0))], "more than its key"),
        ([(b"short", b"")], "not a revision"),
    ],
)
def test_the_check_reports_invalid_records(
    tmp_path: Path, records: list[tuple[bytes, bytes]], problem: str
) -> None:
    open_store(tmp_path / "db").close()
    for key, value in records:
        rewrite(tmp_path / "db", b"key", key, value)
    report = check_database(str(tmp_path / "db"))
    assert any(problem in text for text in report.problems), report


def test_the_check_reports_records_that_compaction_had_to_remove(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 7, 300)
    before = contents(store)
    store.compact(200)
    store.compactions.finish()
    kept = {packed for packed, _ in contents(store)}
    store.close()
    gone = [record for record in before if record[0] not in kept]
    assert all(main_of(packed) <= 200 for packed, _ in gone)
    assert check_database(str(tmp_path / "db")).problems == ()
    rewrite(tmp_path / "db", b"key", *gone[-1])
    assert check_database(str(tmp_path / "db")).problems


def test_hashes_of_compactions_are_etcds(tmp_path: Path) -> None:
    """etcd 3.7.4 has these hashes for the same history."""
    store = open_store(tmp_path / "db")
    for number in range(6):
        with store.write() as txn:
            txn.put(b"key-%d" % (number % 3), b"%d" % number)
    with store.write() as txn:
        txn.delete_range_count(b"key-0")
    for at in (4, 8):
        store.compact(at)
        store.compactions.finish()
    with store.write() as txn:
        txn.put(b"key-1", b"last")
    store.compact(9)
    store.compactions.finish()
    with store.write() as txn:
        txn.delete_range_count(b"\0", b"\0")
    assert store.hash_kv()[:2] == (2706332112, 9)
    store.compact(10)  # only tombstones are left
    store.compactions.finish()
    hashes = {at: found[:2] for at, found in store.compactions.hashes.items()}
    assert hashes == {4: (4103860938, -1), 8: (197172992, 4), 9: (1260873282, 8), 10: (3962146289, 9)}
    store.close()


def test_a_compaction_at_revision_0_has_no_hash(tmp_path: Path) -> None:
    """HashKV at revision 0 means the current revision."""
    store = write_history(tmp_path / "db", 1, 1)
    store.compact(0)
    store.compactions.finish()
    assert not store.compactions.hashes
    store.close()


def test_interrupted_compactions_have_no_hash(tmp_path: Path) -> None:
    store = write_history(tmp_path / "db", 4, 400)
    store.compact(100)
    store.compact(101)  # the compaction before it is not complete
    store.compactions.finish()
    store.compact(102)
    assert not store.compactions.step(0.0, no_time)
    store.close()
    store = open_store(tmp_path / "db")
    store.compactions.finish()  # a restart has interrupted this one
    assert not store.compactions.hashes
    for at in range(110, 130):
        store.compact(at)
        store.compactions.finish()
    assert sorted(store.compactions.hashes) == list(range(120, 130))
    with store.write() as txn:
        txn.delete_range_count(b"\0", b"\0")
    store.compact(store.revision)  # nothing is left
    store.compactions.finish()
    assert not store.compactions.hashes[store.revision].is_comparable
    assert len(store.compactions.hashes) == 10
    assert not store.hash_kv().is_comparable
    store.close()


def test_skipped_revisions_count_as_compacted(tmp_path: Path) -> None:
    """The mark of the new revision belongs to no key that can be read. The second mark replaces the first."""
    store = write_history(tmp_path / "db", 3, 100)
    keys, old = store.range(b"\0", b"\0").kvs, store.revision
    for _ in range(2):
        store.skip_revisions(1000)
        store.close()
        store = open_store(tmp_path / "db")
        with pytest.raises(CompactedError):
            store.range(b"\0", b"\0", revision=store.revision - 1)
        assert store.range(b"\0", b"\0").kvs == store.range(b"\0", b"\0", revision=store.revision).kvs == keys
    store.compactions.finish()
    assert [kv for _, kv in contents(store)].count(b"") == 1
    store.check_invariants()
    with store.write() as txn:
        txn.put(b"new", b"")
    assert store.revision == old + 2001
    store.close()
    assert check_database(str(tmp_path / "db")).problems == ()


@pytest.mark.long
def test_a_slice_visits_few_long_keys(tmp_path: Path) -> None:
    """Each of them is copied and hashed."""
    store = open_store(tmp_path / "db")
    keys = [b"%02d" % number + bytes(500_000) for number in range(40)]
    for value in (b"old", b"new"):
        with store.write() as txn:
            for key in keys:
                txn.put(key, value)
    store.compact(store.revision)
    kept, is_done = [len(keys)], False
    while not is_done:
        is_done = store.compactions.step(0.0, no_time)
        kept.append(sum(store.index.get_at(key, 2) is not None for key in keys))
    assert kept[-1] == 0
    assert max(before - after for before, after in pairwise(kept)) <= 4
    store.close()
