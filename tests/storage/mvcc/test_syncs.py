"""A member's database returns to its last synced commit, whatever a crash does to the later ones."""

import random

import pytest

from kvorum.base.limits import MAX_COMMIT_BYTES
from kvorum.sim.platform.machine import DatabaseDisk
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.sync_record import needs_roll_back, roll_back
from kvorum.storage.mvcc.syncs import MAX_UNSYNCED_COMMITS


def open_deferred(path, disk=None, **options):
    store = Store.open(str(path), clock=lambda: 0.0, member_sync=(disk or DatabaseDisk()).sync, **options)
    store.backend.syncs.defer(lambda: None)
    return store


def apply(store, key=b"k", value=b"v"):
    store.applied.index += 1
    with store.write() as txn:
        txn.put(key, value)
    store.commit()


def sync(store):
    syncs = store.backend.syncs
    if syncs.next_commit() is not None:
        syncs.sync()
        syncs.synced()


def contents(store):
    return [list(store.table(name).iterate()) for name in (b"key", b"lease")]


def index_after_restart(path):
    store = Store.open(str(path), clock=lambda: 0.0)
    store.close()
    return store.applied.index


@pytest.mark.parametrize("seed", range(25))
@pytest.mark.long
def test_a_power_cut_leaves_the_last_synced_commit(tmp_path, seed):
    """Compactions and overwritten records free pages, which later commits would reuse."""
    dice, disk, path = random.Random(seed), DatabaseDisk(), tmp_path / "db"
    store = open_deferred(path, disk)
    syncs, states, durable = store.backend.syncs, {0: contents(store)}, {0}
    disk.fail_at = dice.randrange(12)
    for _ in range(60):
        store.table(b"lease").put(b"%d" % dice.randrange(9), dice.randbytes(dice.choice((9, 900, 9000))))
        if dice.random() < 0.2 and store.revision > store.compact_revision:
            store.compact(store.revision)
            store.compactions.finish()
        apply(store, b"%d" % dice.randrange(5), dice.randbytes(dice.choice((9, 900, 9000))))
        states[store.applied.index] = contents(store)
        if dice.random() < 0.3 and (commit := syncs.next_commit()) and dice.random() < 0.5:
            try:
                syncs.sync()
            except BackendError:
                durable.add(commit.index)  # its record may have reached the disk
                break
            syncs.synced()
            durable = {commit.index}
    store.backend.abandon()
    disk.cut_power(str(path), dice)
    assert not check_database(str(path)).problems
    store = open_deferred(path)
    assert store.applied.index in durable
    assert contents(store) == states[store.applied.index]
    apply(store)
    store.check_invariants()
    store.close()


@pytest.mark.parametrize(("log_index", "found"), [(2, 2), (1, 1)])
def test_a_stop_keeps_the_last_commit_unless_it_is_ahead_of_the_log(tmp_path, log_index, found):
    store = open_deferred(tmp_path / "db")
    apply(store)
    sync(store)
    apply(store)
    store.backend.syncs.log_index = log_index
    store.close()
    assert (b"kvorumSC" in (tmp_path / "db").read_bytes()) == (found == 1)
    assert index_after_restart(tmp_path / "db") == found


def test_no_program_rolls_back_the_file_of_a_running_member(tmp_path):
    path = tmp_path / "db"
    store = open_deferred(path)
    apply(store)
    before = path.read_bytes()
    assert not needs_roll_back(str(path))
    with pytest.raises(OSError, match="another process has it open"):
        roll_back(str(path))
    assert path.read_bytes() == before
    store.backend.abandon()


def test_a_reader_sees_the_synced_commit_and_leaves_the_file_alone(tmp_path):
    """The file may be a backup, on storage that is read-only."""
    path = tmp_path / "db"
    store = open_deferred(path)
    apply(store)
    sync(store)
    apply(store)
    store.backend.abandon()
    before = path.read_bytes()
    assert check_database(str(path)).consistent_index == 1
    with CommittedReader(str(path), 1 << 20, None) as view:
        assert len(list(view.records(b"key"))) == 1
        view.copy_to(str(tmp_path / "copy"))
    assert path.read_bytes() == before
    assert index_after_restart(tmp_path / "copy") == 1


def test_a_damaged_record_is_refused(tmp_path):
    open_deferred(tmp_path / "db").backend.abandon()
    damaged = bytearray((tmp_path / "db").read_bytes())
    damaged[600] ^= 1
    (tmp_path / "db").write_bytes(damaged)
    with pytest.raises(BackendError, match="record of its last synced commit is damaged"):
        index_after_restart(tmp_path / "db")


def test_commits_wait_for_the_last_sync_and_then_entries_do(tmp_path):
    store = open_deferred(tmp_path / "db")
    apply(store)
    durable = []
    store.backend.syncs.when_durable(lambda: durable.append(True))
    store.applied.index += 1
    assert not store.commit_if_due(100.0)
    store.backend.note_changes(1, MAX_COMMIT_BYTES)
    assert store.commit_if_due(100.0)
    for _ in range(MAX_UNSYNCED_COMMITS - 2):
        assert not store.backend.is_held
        apply(store)
    assert (store.backend.is_held, durable) == (True, [])
    sync(store)
    assert (store.backend.is_held, durable) == (False, [True])
    store.close()


def test_smaller_commits_leave_as_much_data_to_one_sync(tmp_path):
    store = open_deferred(tmp_path / "db")
    store.backend.commit_bytes = MAX_COMMIT_BYTES // 4
    for _ in range(4 * MAX_UNSYNCED_COMMITS):
        assert not store.backend.is_held
        apply(store)
    assert store.backend.is_held
    store.close()


@pytest.mark.parametrize("interval", [0.002, 0.1, 5])
def test_even_a_small_change_is_committed_within_the_batch_interval(tmp_path, interval):
    """Only the database can show that the log has lost its last block."""
    store = open_deferred(tmp_path / "db", batch_interval_seconds=interval)
    with store.write() as txn:
        txn.put(b"k", b"v")
    assert not store.commit_if_due(interval * 0.9)
    assert store.commit_if_due(interval)
    store.close()


def test_the_map_grows_once_all_commits_are_synced(tmp_path):
    disk, path = DatabaseDisk(), tmp_path / "db"
    store = open_deferred(path, disk, map_bytes=1 << 20, headroom_bytes=1 << 17)
    while not store.backend.is_held:
        apply(store, value=bytes(100_000))
    assert not store.commit_if_due(0.0)
    sync(store)
    assert store.commit_if_due(0.0)
    assert (store.backend.is_held, store.backend.map_bytes) == (False, 1 << 21)
    synced = contents(store)
    store.compact(store.revision)
    store.compactions.finish()
    for _ in range(4):
        apply(store, value=b"x" * 50_000)
    store.backend.abandon()
    disk.cut_power(str(path), random.Random(1))
    store = open_deferred(path)
    assert contents(store) == synced
    store.close()


def test_a_record_whose_removal_was_not_synced_is_still_there(tmp_path):
    """Otherwise the disk would keep a record that the next process does not know."""
    disk, path = DatabaseDisk(), tmp_path / "db"
    store = open_deferred(path, disk)
    apply(store)
    sync(store)
    apply(store)
    store.backend.syncs.log_index, disk.fail_at = 2, 1
    with pytest.raises(BackendError, match="Input/output error"):
        store.close()
    assert needs_roll_back(str(path))
    assert index_after_restart(path) == 1
