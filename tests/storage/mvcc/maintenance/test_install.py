"""A snapshot replaces the contents of a store, and the same objects serve the new contents."""

import asyncio
import errno
import os
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from kvorum import errors
from kvorum.base.keyset import KeySet
from kvorum.runtime import failpoint
from kvorum.server.maintenance.background_jobs import Hashes
from kvorum.server.maintenance.defragmentation import Defragmenter
from kvorum.server.maintenance.precedence import Precedence
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import SnapshotExpiredError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.maintenance.hash import HashKvResult
from kvorum.storage.mvcc.maintenance.install import PreparedStore, prepare
from kvorum.storage.mvcc.scan import StoreReplacedError
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.storage.mvcc.whole_hash import whole_hash
from tests.support.lanes import one_step_a_turn

open_store = partial(Store.open, clock=time.monotonic, map_bytes=1 << 28, headroom_bytes=1 << 24)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """The member's own store, with its own keys."""
    store = open_store(str(tmp_path / "own"))
    put(store, b"own", 3)
    store.applied.index, store.applied.term = 3, 1
    store.commit()
    yield store
    if store.backend.path in open_files():
        store.close()


def open_files() -> set[str]:
    """Return the paths of the files that this process has open."""
    return {os.path.realpath(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd")}


def put(store: Store, prefix: bytes, count: int, lease: int = 0) -> None:
    for number in range(count):
        with store.write() as txn:
            txn.put(b"%b%d" % (prefix, number), b"value", lease)


def snapshot(path: Path) -> HashKvResult:
    """Create a database like one received from another member."""
    store = open_store(str(path))
    put(store, b"theirs", 10, lease=7)
    with store.write() as txn:
        txn.delete_range_count(b"theirs3")
    store.applied.index, store.applied.term, store.applied.conf_state = 20, 4, b"\x08\x01"
    store.table(b"lease").put(b"7", b"a lease")
    store.table(b"theirs alone").put(b"a", b"b")
    result = store.hash_kv()
    store.close()
    os.unlink(lock_path(str(path)))
    return result


def prepared_aside(path: Path) -> PreparedStore:
    """Prepare on another thread, as a member does, because LMDB's write lock belongs to a thread."""
    found: list[PreparedStore] = []
    thread = threading.Thread(target=lambda: found.append(prepare(open_store, str(path))))
    thread.start()
    thread.join()
    return found[0]


def keys(store: Store) -> list[bytes]:
    return [key_of(kv) for kv in store.range(b"\0", b"\0").kvs]


def test_the_same_objects_serve_the_new_contents(store: Store, tmp_path: Path) -> None:
    expected = snapshot(tmp_path / "snap")
    lease, own = store.table(b"lease"), store.table(b"own alone")
    lease.put(b"1", b"old")
    own.put(b"1", b"old")
    put(store, b"not committed", 2)
    backend, index = store.backend, store.index
    prepared = prepared_aside(tmp_path / "snap")
    leases, _ = prepared.store.take_leases()
    assert dict(leases.items()) == {b"theirs%d" % number: 7 for number in range(10) if number != 3}
    put(store, b"meanwhile", 1)

    store.install(prepared)
    prepared.dispose()

    assert (store.backend, store.index) == (backend, index)
    assert store.hash_kv() == expected
    assert len(keys(store)) == 9
    assert (store.applied.index, store.applied.term, store.applied.conf_state) == (20, 4, b"\x08\x01")
    assert list(lease.iterate()) == [(b"7", b"a lease")]
    assert list(own.iterate()) == []
    assert store.table(b"lease") is lease
    assert dict(store.table(b"theirs alone").iterate()) == {b"a": b"b"}
    store.check_invariants()
    assert sorted(os.listdir(tmp_path)) == ["own", "own-lock"]

    # Writes through all objects work, and so do commits and a restart.
    own.put(b"2", b"new")
    lease.put(b"8", b"another")
    put(store, b"later", 2)
    store.applied.index = 22
    store.commit()
    after = store.hash_kv()
    store.close()
    assert not check_database(str(tmp_path / "own")).problems
    again = open_store(str(tmp_path / "own"))
    assert again.hash_kv() == after
    assert again.applied.index == 22
    assert dict(again.table(b"own alone").iterate()) == {b"2": b"new"}
    assert dict(again.table(b"lease").iterate()) == {b"7": b"a lease", b"8": b"another"}
    again.close()


def test_a_second_snapshot_is_installed(store: Store, tmp_path: Path) -> None:
    for number in (1, 2):
        expected = snapshot(tmp_path / f"snap{number}")
        prepared = prepared_aside(tmp_path / f"snap{number}")
        store.install(prepared)
        prepared.dispose()
        assert store.hash_kv() == expected
        put(store, b"between", 5)
        store.commit()
        store.check_invariants()


def test_a_snapshot_that_is_not_installed_does_not_change_the_store(store: Store, tmp_path: Path) -> None:
    snapshot(tmp_path / "snap")
    prepared = prepared_aside(tmp_path / "snap")
    prepared.dispose()
    put(store, b"more", 1)
    store.commit()
    assert keys(store) == [b"more0", b"own0", b"own1", b"own2"]
    store.check_invariants()


def test_no_file_stays_open(store: Store, tmp_path: Path) -> None:
    before = {path for path in open_files() if str(tmp_path) in path}
    snapshot(tmp_path / "snap")
    prepared = prepared_aside(tmp_path / "snap")
    store.install(prepared)
    prepared.dispose()
    assert {path for path in open_files() if str(tmp_path) in path} == before


def test_hash_jobs_start_again(store: Store, tmp_path: Path) -> None:
    expected = snapshot(tmp_path / "snap")
    prepared = prepared_aside(tmp_path / "snap")
    at_3 = open_store_hash(tmp_path / "snap2", 3)
    with (
        store.hash_kv_job() as current,
        store.hash_kv_job(3) as old,
        closing(store.hash_job()) as whole,
    ):
        for job in (current, old):
            job.step(1)
        whole.step(1)
        store.install(prepared)
        prepared.dispose()
        for job in (current, old):
            while not job.step(1):
                pass
        while not whole.step(1):
            pass
        assert old.result.hash == at_3
        assert current.result == HashKvResult(store.hash_kv(4).hash, -1, expected.revision, hash_revision=4)
        assert whole.result == whole_hash(store)


def open_store_hash(path: Path, revision: int) -> int:
    snapshot(path)
    store = open_store(str(path))
    try:
        return store.hash_kv(revision).hash
    finally:
        store.close()


def test_a_hash_whose_revision_is_gone_uses_the_current_one(store: Store, tmp_path: Path) -> None:
    theirs = open_store(str(tmp_path / "snap"))
    put(theirs, b"theirs", 10)
    theirs.compact(8)
    expected = theirs.hash_kv()
    theirs.close()
    prepared = prepared_aside(tmp_path / "snap")
    with store.hash_kv_job(3) as job:
        job.step(1)
        store.install(prepared)
        prepared.dispose()
        while not job.step():
            pass
        assert job.result == expected


@pytest.mark.parametrize("revision", [0, 3000])
def test_a_client_gets_no_hash_of_another_revision(store, tmp_path, revision, monkeypatch) -> None:
    one_step_a_turn(monkeypatch, "long")
    put(store, b"more", 3000)
    theirs = open_store(str(tmp_path / "snap"))
    put(theirs, b"theirs", 4000)
    theirs.compact(4000)
    theirs.close()
    prepared = prepared_aside(tmp_path / "snap")

    async def ask() -> int:
        loop, log = asyncio.get_running_loop(), Logger([])
        precedence = Precedence(store, loop, 0, Problems(log), log)
        hashes = Hashes(store, loop, lambda work: work(), precedence)
        asked = asyncio.create_task(hashes.hash_kv(revision))
        await asyncio.sleep(0)
        store.install(prepared)
        prepared.dispose()
        return (await asked).hash_revision

    if revision:
        with pytest.raises(errors.ERR_COMPACTED):
            asyncio.run(ask())
    else:
        assert asyncio.run(ask()) == 4001


def test_a_defragmentation_that_has_just_begun_ends_without_an_error(store: Store, tmp_path: Path) -> None:
    """The process that copies the database finds another file."""
    expected = snapshot(tmp_path / "snap")
    prepared = prepared_aside(tmp_path / "snap")

    async def defragment() -> None:
        loop, log = asyncio.get_running_loop(), Logger([])
        precedence = Precedence(store, loop, 0, Problems(log), log)
        defragmenter = Defragmenter(store, loop, lambda work: work(), precedence, log)
        running = asyncio.create_task(defragmenter.run())
        while store.backend.changed is None:  # noqa: ASYNC110
            await asyncio.sleep(0)
        store.install(prepared)
        prepared.dispose()
        await running

    asyncio.run(defragment())
    assert store.hash_kv() == expected


def test_snapshots_of_the_old_contents_expire(store: Store, tmp_path: Path) -> None:
    snapshot(tmp_path / "snap")
    prepared = prepared_aside(tmp_path / "snap")
    with store.backend.snapshot() as before:
        store.install(prepared)
        with pytest.raises(SnapshotExpiredError):
            before.chunk(b"key", b"", 1)
    prepared.dispose()


def test_old_compactions_are_done_and_the_snapshots_own_continues(store: Store, tmp_path: Path) -> None:
    """The snapshot's unfinished compaction continues; those of the old contents count as done."""
    theirs = open_store(str(tmp_path / "snap"))
    for _ in range(5):
        put(theirs, b"again", 1)
    theirs.compact(4)
    theirs.close()
    store.compact(3)
    prepared = prepared_aside(tmp_path / "snap")
    store.install(prepared)
    prepared.dispose()
    assert (store.compact_revision, store.compactions.finished_revision) == (4, -1)
    assert store.compactions.is_pending
    store.compactions.finish()
    assert store.compactions.finished_revision == 4
    store.check_invariants()


@pytest.mark.parametrize(
    "place", ["install_before_rename", "install_between_renames", "install_after_rename"]
)
def test_a_disk_error_leaves_one_complete_database(
    store: Store, tmp_path: Path, place: str, request: pytest.FixtureRequest
) -> None:
    expected = {snapshot(tmp_path / "snap"), store.hash_kv()}
    prepared = prepared_aside(tmp_path / "snap")
    request.addfinalizer(lambda: failpoint.configure(""))
    failpoint.configure(f"{place}=eio")
    with pytest.raises(BackendError, match=os.strerror(errno.EIO)):
        store.install(prepared)
    failpoint.configure("")
    with pytest.raises(BackendError):
        store.commit()
    store.backend.abandon()
    prepared.dispose()
    again = open_store(str(tmp_path / "own"))
    assert again.hash_kv() in expected
    assert keys(again)[0] == (b"own0" if place == "install_before_rename" else b"theirs0")
    put(again, b"goes on", 1)
    again.close()
    assert not check_database(str(tmp_path / "own")).problems


def test_a_file_with_invalid_records_is_rejected(tmp_path: Path) -> None:
    bad = open_store(str(tmp_path / "bad"))
    bad.table(b"key").put(bytes(11) + b"\2", b"\x0a\x05no")
    bad.commit()
    bad.close()
    with pytest.raises(BackendError, match="a record in the table key is invalid"):
        prepare(open_store, str(tmp_path / "bad"))


@pytest.mark.parametrize("count", [0, 1, 4096, 4097, 30_000])
def test_keys_are_sorted_in_steps(count: int) -> None:
    ascending = [b"%08d" % (number * 7919 % 100_003) for number in range(count)]
    expected = sorted(ascending)
    for keys_ in (ascending, expected, expected[::-1]):
        found = KeySet.of(dict.fromkeys(keys_))
        assert list(found) == expected
        found.check_invariants()


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_no_read_sees_a_transaction_that_a_disk_error_has_ended(store: Store, is_abandoned) -> None:
    """A member serves reads until it has stopped, and nothing pauses or undoes the transaction then."""
    txn = store.write()
    txn.delete_range_count(b"own0")
    if is_abandoned:
        store.abandon_write()
    view = store.read()
    seen = view.get(b"own0"), view.read_key(b"own0", 0), view.range(b"own", b"\0", count_only=True).count
    store.abandon_write()
    assert (None in seen, seen[2]) == (False, 3)


def test_an_open_transaction_and_an_open_scan_end(store: Store, tmp_path: Path) -> None:
    """A snapshot arrives while a transaction and a scan are between two steps."""
    expected = snapshot(tmp_path / "got")
    prepared = prepared_aside(tmp_path / "got")
    scan = store.read().scan(b"\0", b"\0")
    txn = store.write()
    txn.delete_range_count(b"own0")
    store.paused = True
    assert store.get(b"own0") is not None
    assert store.read().range(b"own", b"\0", count_only=True).count == 3
    store.abandon_write()
    store.install(prepared)
    assert store.head == store.revision
    with pytest.raises(StoreReplacedError):
        scan.read()
    scan.close()
    assert not store.compactions.pins
    assert store.hash_kv() == expected
    put(store, b"new", 1)
    store.check_invariants()
    store.close()
    assert check_database(store.backend.path).problems == ()
