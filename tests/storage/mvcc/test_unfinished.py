"""Revisions that are committed in parts: until the last part, no reader and no later start sees any of it."""

import time
from pathlib import Path
from typing import Final

import pytest

from kvorum.base.limits import COMMIT_PART_BYTES
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.write import WriteTxn

PART: Final = bytes(COMMIT_PART_BYTES)
MAP_BYTES: Final = 1 << 30


def opened(path: Path) -> Store:
    return Store.open(str(path), clock=time.monotonic, map_bytes=MAP_BYTES, headroom_bytes=1 << 28)


def write_part(store: Store) -> WriteTxn:
    """Commit a revision that is complete, then a part of the next one, whose log entry has index 6."""
    store.applied.index, store.applied.term = 5, 1
    with store.write() as txn:
        txn.put(b"a", b"1")
        txn.put(b"b", b"1")
    store.applied.index, store.applied.term = 6, 2
    txn = store.write()
    txn.delete_range_count(b"a")
    txn.put(b"b", PART)
    commits = store.backend.commits
    store.commit_part(5, 1)
    assert store.backend.commits == commits + 1
    txn.put(b"c", b"2")
    return txn


def contents(store: Store) -> tuple[int, int, int, list[tuple[bytes, bytes]]]:
    store.check_invariants()
    return store.revision, store.applied.index, store.applied.term, list(store.records(b"\0"))


def committed(store: Store, path: Path) -> tuple[int, int, int, list[tuple[bytes, bytes]]]:
    """Commit and crash. Return the contents, which the next start must find unchanged."""
    store.commit()
    before = contents(store)
    store.backend.abandon()
    again = opened(path)
    assert contents(again) == before
    again.close()
    return before


def test_a_crash_leaves_no_trace_of_an_unfinished_revision(tmp_path: Path) -> None:
    store = opened(tmp_path / "db")
    write_part(store)
    store.backend.abandon()
    report = check_database(str(tmp_path / "db"))
    assert (report.keys, report.revision, report.consistent_index, report.problems) == (2, 2, 5, ())
    for _ in range(2):
        store = opened(tmp_path / "db")
        revision, index, term, records = contents(store)
        assert (revision, index, term, len(records)) == (2, 5, 1, 2)
        store.backend.abandon()


def test_a_complete_revision_is_kept(tmp_path: Path) -> None:
    store = opened(tmp_path / "db")
    write_part(store).end()
    assert [store.get(key) is not None for key in (b"a", b"b", b"c")] == [False, True, True]
    assert committed(store, tmp_path / "db")[:3] == (3, 6, 2)


def test_a_crash_keeps_a_complete_revision_before_an_unfinished_one(tmp_path: Path) -> None:
    """Both are written in parts, and no other commit comes between them."""
    store = opened(tmp_path / "db")
    write_part(store).end()
    store.applied.index = 7
    txn = store.write()
    txn.put(b"d", PART)
    store.commit_part(6, 2)
    store.backend.abandon()
    store = opened(tmp_path / "db")
    revision, index, term, _ = contents(store)
    assert (revision, index, term) == (3, 6, 2)
    assert [store.get(key) is not None for key in (b"a", b"b", b"c", b"d")] == [False, True, True, False]
    store.close()


def test_a_revision_can_be_undone_after_its_first_part(tmp_path: Path) -> None:
    store = opened(tmp_path / "db")
    write_part(store).rollback()
    revision, index, _, records = committed(store, tmp_path / "db")
    assert (revision, index, len(records)) == (2, 6, 2)


def test_other_readers_of_the_file_ignore_an_unfinished_revision(tmp_path: Path) -> None:
    store = opened(tmp_path / "db")
    write_part(store)
    store.backend.abandon()
    with CommittedReader(str(tmp_path / "db"), MAP_BYTES, None) as view:
        assert len(list(view.records(KEY_TABLE))) == 2
        assert [name for name, _ in view.records(META_TABLE)] == [b"consistent_index", b"term"]


def test_a_small_revision_is_not_committed_in_parts(tmp_path: Path) -> None:
    store = opened(tmp_path / "db")
    commits = store.backend.commits
    with store.write() as txn:
        txn.put(b"a", b"1")
        store.commit_part(1, 1)
    store.commit_part(1, 1)
    assert store.backend.commits == commits
    store.close()


@pytest.mark.long
def test_a_part_counts_with_the_changes_before_it(tmp_path: Path) -> None:
    """One commit writes them all, and the event loop waits for it."""
    store = opened(tmp_path / "db")
    with store.write() as txn:
        txn.put(b"a", PART)
    with store.write() as txn:
        txn.put(b"b", b"1")
        assert store.commit_part(1, 1)
        txn.put(b"c", b"1")
        assert not store.commit_part(1, 1)
    assert store.get(b"b") is not None
    store.close()
