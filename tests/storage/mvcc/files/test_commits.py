"""What a commit contains, when it is due, and what a failure at each of its steps leaves."""

import mmap
import os
from contextlib import closing, contextmanager
from itertools import count

import pytest

from kvorum.base.limits import MAX_COMMIT_BYTES
from kvorum.runtime import failpoint
from kvorum.storage.mvcc.backend import CHANGE_OVERHEAD_BYTES, take_batch
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import BulkWriter, CommittedReader
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.sync_record import skip_sync
from kvorum.storage.snapshot.migration import migrate
from tests.storage.mvcc.files.test_faults import MAP_BYTES, opened
from tests.storage.snapshot.test_conversions import RECORDS, without_checksums
from tests.support.logs import silent_log


@contextmanager
def failing_at(name):
    failpoint.configure(f"{name}=eio")
    try:
        with pytest.raises((BackendError, OSError), match="Input/output error"):
            yield
    finally:
        failpoint.configure("")


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "db")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("commitBeforePreCommitHook", None),
        ("commitAfterPreCommitHook", None),
        ("backend_before_commit", None),
        ("backend_before_sync", None),
        ("backend_before_record", None),
        ("backend_after_commit", b"v"),
        ("beforeStartDBTxn", b"v"),
        ("afterStartDBTxn", b"v"),
    ],
)
def test_a_commit_outlives_a_failure_only_after_its_record(path, name, value):
    with opened(path, member_sync=skip_sync) as backend:
        backend.before_commit = lambda: None
        backend.table(b"meta").put(b"k", b"v")
        with failing_at(name):
            backend.commit()
        backend.abandon()
    with CommittedReader(path, MAP_BYTES, None) as view:
        assert view.get(b"meta", b"k") == value


@pytest.mark.parametrize("step", ["after_table", "before_rename", "after_rename"])
def test_a_failed_migration_leaves_one_complete_database(tmp_path, path, step):
    without_checksums(path, RECORDS[:3])
    with failing_at(f"migration_{step}"):
        migrate(path, silent_log(), float)
    assert os.listdir(tmp_path) == ["db"]
    with CommittedReader(path, MAP_BYTES, None) as view:
        assert (view.has_checksums, [*view.records(b"key")]) == (step == "after_rename", RECORDS[:3])


@pytest.mark.parametrize(
    "name", ["backend_before_compact_slice", "compactBeforeCommitBatch", "compactAfterCommitBatch"]
)
def test_a_failed_compaction_is_finished_after_a_restart(path, name):
    store = Store.open(path, clock=float, synced=False)
    with store.write() as txn:
        for number in range(1100):  # so many scattered deletions need a commit between them
            txn.put(b"k", b"old")
            txn.put(b"kept %d" % number, b"")
    with store.write() as txn:
        txn.put(b"k", b"new")
    store.compact(3)
    store.commit()
    with failing_at(name):
        store.compactions.finish()
    store.backend.abandon()
    with closing(Store.open(path, clock=float, synced=False)) as store:
        store.compactions.finish()
        assert (store.backend.count_records(), store.get(b"k")[-3:]) == (1101, b"new")


def test_changes_are_counted_until_their_commit(path):
    took = []
    with opened(path, clock=count(10.0, 2).__next__, on_commit=took.append) as backend:
        table = backend.table(b"new")
        table.put(b"a", b"12")
        table.put(b"b", b"345", True)
        table.delete(b"a")
        assert (backend.pending, backend.pending_bytes) == (4, 4 * CHANGE_OVERHEAD_BYTES + 7)
        for _ in range(2):
            backend.commit()
        assert (backend.pending, backend.pending_bytes, backend.commits, took) == (0, 0, 2, [2, 2])


@pytest.mark.parametrize("last", [(1, 0), (0, 1)], ids=["operation", "byte"])
def test_a_commit_is_due_after_the_interval_or_at_either_limit(path, last):
    with opened(path, clock=lambda: 10.0, batch_interval_seconds=5.0, batch_limit=3) as backend:
        backend.note_changes(2, MAX_COMMIT_BYTES - 1)
        assert backend.due_in(12.0) == 3
        backend.note_changes(*last)
        assert backend.due_in(12.0) == 0


def test_sizes_count_whole_pages(path):
    page = mmap.PAGESIZE
    with opened(path) as backend:
        before, table = backend.size_in_use, backend.table(b"new")
        table.put(b"k", bytes(2 * page))
        assert (before, table.size_bytes, backend.size_in_use) == (4 * page, 4 * page, 8 * page)
        backend.commit()
        assert backend.size == os.path.getsize(path)
        used = backend.quota_used_bytes
        assert [backend.has_room_for(cost, used + 10) for cost in (9, 10)] == [True, False]
    with CommittedReader(path, MAP_BYTES, None) as view:
        assert view.size_in_use == 5 * page


def test_a_batch_ends_at_its_limit_or_after_a_megabyte():
    for size, limit, expected in ((1, 11, (11, False)), (1, 31, (30, True)), (1 << 16, 31, (16, False))):
        records, is_last = take_batch(iter([(b"k", bytes(size))] * 30), limit)
        assert (len(records), is_last) == expected


def test_the_table_of_a_new_file_acts_as_that_of_a_backend(path):
    writer = BulkWriter(f"{path}.new", 0)
    with opened(path) as backend:
        for table in (writer.table(b"t"), backend.table(b"t")):
            for key in (b"d", b"c", b"b", b"a"):
                table.put(key, key.upper())
            assert [table.delete(b"c") for _ in range(2)] == [True, False]
            assert (table.get(b"a"), [*table.iterate(b"b", b"d")]) == (b"A", [(b"b", b"B")])
    with pytest.raises(BackendError, match="MDB_BAD_VALSIZE"):
        writer.put(b"t", b"", b"")
    writer.abandon()


def test_a_store_commits_its_position_when_that_is_due(path):
    took, options = [], {"batch_interval_seconds": 5.0, "batch_limit": 2, "synced": False}
    with closing(Store.open(path, clock=float, on_commit=took.append, **options)) as store:
        store.applied.index, store.applied.term, store.applied.conf_state = 7, 2, b"voters"
        assert [*map(store.commit_if_due, (4.5, 5.0, 9.0))] == [False, True, False]
        for pending in (1, 2):
            with store.write() as txn:
                txn.put(b"k", b"vv")
                assert store.open_changes == 1
            assert (store.open_changes, store.backend.pending) == (0, pending)
            assert store.commit_if_due(0.0) is (pending == 2)
        found = store.backend
        assert (found.commits, found.commit_seconds, took, store.counters.put_bytes) == (2, 0, [0, 0], 6)
    with closing(Store.open(path, clock=float, with_keys=False, **options)) as store:
        assert (store.applied.index, store.applied.term, store.applied.conf_state, store.revision) == (
            7,
            2,
            b"voters",
            3,
        )
        assert not store.dirty


def test_a_compaction_waits_for_each_reader_and_job_and_counts_its_work(path):
    with closing(Store.open(path, clock=float, synced=False)) as store:
        for value in (b"1", b"2", b"3"):
            with store.write() as txn:
                txn.put(b"k", value)
        store.compact(4)
        store.compactions.pin(4)
        for hold, release in (
            (store.compactions.hold, store.compactions.release),
            (lambda: store.compactions.pin(3), lambda: store.compactions.unpin(3)),
        ):
            for change in (hold, hold, release):
                change()
                assert not store.compactions.step(1.0, float)
            release()
        assert store.compactions.step(1.0, float)
        assert (store.compactions.deleted, store.compactions.work) == (2, 1 + 3 + 2)
        assert [store.first_change(main) for main in (3, 4, 5)] == [b"", store.get(b"k"), b""]


@pytest.mark.parametrize(
    ("table", "key", "text"),
    [(b"key", bytes(12), "db is damaged: a record in"), (b"meta", b"finishedCompactRev", "not a revision")],
)
def test_an_invalid_record_with_a_right_checksum_prevents_the_start(path, table, key, text):
    with opened(path) as backend:
        backend.table(table).put(key, b"\n\xff")
    with pytest.raises(BackendError, match=text):
        Store.open(path, clock=float, synced=False)


def test_every_use_of_a_table_sees_its_buffered_record(path):
    with opened(path) as backend:
        table = backend.table(b"buffered")
        for value, read in (
            (b"1", lambda: [(b"k", table.get(b"k"))]),
            (b"2", lambda: list(table.iterate())),
            (b"3", lambda: table.chunk(b"", 9)),
            (b"4", lambda: backend.snapshot().chunk(b"buffered", b"", 9)),
        ):
            table.put(b"k", b"replaced", True)
            table.put(b"k", value, True)
            assert read() == [(b"k", value)]
        table.put(b"l", b"deleted", True)
        assert table.delete(b"l")
        table.put(b"k", b"replaced", True)
        table.put(b"k", b"5")
        table.put(b"m", b"6", True)
        table.put(b"n", b"7", True)
        assert len(table) == 3
        assert dict(table.iterate()) == {b"k": b"5", b"m": b"6", b"n": b"7"}


def test_a_buffered_record_does_not_reach_the_database_of_a_snapshot(path):
    with opened(path) as backend:
        table, other = backend.table(b"buffered"), backend.open_aside(path + "-other")
        table.put(b"k", b"outdated", True)
        other.suspend()
        backend.swap_contents(other)
        other.abandon()
        backend.commit()
        assert table.get(b"k") is None
