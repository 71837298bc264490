"""A defragmented database has the same contents, whatever changes while it is copied."""

import os
import random
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from kvorum.base.limits import MAX_COMMIT_BYTES
from kvorum.runtime import failpoint
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.defragment import DatabaseCopy, Defragmentation, ReplacedError
from kvorum.storage.mvcc.maintenance.install import prepare
from kvorum.storage.mvcc.revision import pack_revision
from kvorum.storage.mvcc.store import Store

TABLES = (b"lease", b"auth", b"v2_node")

open_store = partial(Store.open, clock=time.monotonic, map_bytes=1 << 28, headroom_bytes=1 << 24)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = open_store(str(tmp_path / "own"))
    yield store
    store.close()


def change(store: Store, dice: random.Random, rounds: int) -> None:
    """Write keys and records of other tables, and delete some."""
    for _ in range(rounds):
        with store.write() as txn:
            for _ in range(dice.randrange(1, 4)):
                txn.put(b"%d" % dice.randrange(50), dice.randbytes(dice.randrange(2000)), 0)
        if dice.random() < 0.3:
            with store.write() as txn:
                txn.delete_range_count(b"%d" % dice.randrange(50))
        table = store.table(dice.choice(TABLES))
        key = b"%d" % dice.randrange(20)
        if dice.random() < 0.3:
            table.delete(key)
        else:
            table.put(key, dice.randbytes(10))
        store.applied.index += 1


def contents(backend: Backend) -> dict[bytes, list[tuple[bytes, bytes]]]:
    return {name: list(backend.table(name).iterate()) for name in backend.table_names()}


def copy_file(store: Store, target: Path) -> None:
    """Copy as ``compact_copy`` does in its own process. LMDB opens a file only once in a process."""
    readable = f"{store.backend.path}.copy"
    shutil.copyfile(store.backend.path, readable)
    with CommittedReader(readable, 1 << 28, None) as view:
        view.copy_to(str(target))
    os.unlink(readable)


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.long
def test_changes_during_the_copy(store: Store, tmp_path: Path, seed: int) -> None:
    dice = random.Random(seed)
    change(store, dice, dice.choice((0, 300)))
    store.compact(store.revision)
    store.compactions.finish()
    store.commit()
    work = Defragmentation(store)
    change(store, dice, dice.choice((0, 5, 100)))
    if seed % 2:
        store.commit()
    copy_file(store, tmp_path / "new")
    copy = DatabaseCopy(str(tmp_path / "new"), store.backend, work.last_revision)
    for _ in range(dice.randrange(4)):
        change(store, dice, dice.choice((1, 10, 700)))
        copy.write(work.take())
    copy.commit()
    copy.backend.suspend()
    change(store, dice, 3)
    store.commit()
    before, hashed = contents(store.backend), store.hash_kv()
    work.complete(copy)
    work.replace(copy)
    work.close()
    copy.backend.abandon()
    assert contents(store.backend) == before
    assert store.hash_kv() == hashed
    change(store, dice, 20)
    store.compact(store.revision)
    store.compactions.finish()
    store.commit()
    before = contents(store.backend)
    store.backend.abandon()
    again = open_store(str(tmp_path / "own"))
    assert contents(again.backend) == before
    store.backend.changed = None
    again.close()


def test_large_changes_do_not_fill_the_memory(store: Store, tmp_path: Path) -> None:
    """LMDB keeps the pages of a write transaction in memory."""
    copy = DatabaseCopy(str(tmp_path / "new"), store.backend, b"")
    for number in range(2, 9):
        copy.write([(KEY_TABLE, pack_revision(number, 0), bytes(MAX_COMMIT_BYTES // 5))])
        assert copy.backend.pending_bytes < MAX_COMMIT_BYTES
    copy.backend.abandon()


def test_the_disk_is_full(store: Store, tmp_path: Path) -> None:
    """The store continues with the old file."""
    change(store, random.Random(1), 50)
    store.commit()
    work = Defragmentation(store)
    copy_file(store, tmp_path / "new")
    copy = DatabaseCopy(str(tmp_path / "new"), store.backend, work.last_revision)
    copy.backend.suspend()
    change(store, random.Random(2), 5)
    store.commit()
    before = contents(store.backend)
    failpoint.configure("backend_before_commit=enospc")
    try:
        with pytest.raises(BackendError):
            work.complete(copy)
    finally:
        failpoint.configure("")
    work.close()
    copy.backend.abandon()
    assert contents(store.backend) == before
    change(store, random.Random(3), 5)
    store.commit()
    shutil.copyfile(store.backend.path, tmp_path / "restarted")
    with closing(open_store(str(tmp_path / "restarted"))) as restarted:
        assert contents(restarted.backend) == contents(store.backend)
        assert set() < set(before[KEY_TABLE]) < set(contents(restarted.backend)[KEY_TABLE])


def test_a_snapshot_replaces_the_contents_meanwhile(store: Store, tmp_path: Path) -> None:
    received = open_store(str(tmp_path / "theirs"))
    change(received, random.Random(1), 10)
    received.close()
    os.unlink(lock_path(str(tmp_path / "theirs")))
    store.commit()
    work = Defragmentation(store)
    prepared = prepare(open_store, str(tmp_path / "theirs"))
    store.install(prepared)
    prepared.dispose()
    with pytest.raises(ReplacedError):
        work.take()
    work.close()
