"""The quota counts no more than etcd's file would take, and not much less."""

import io

import pytest

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.state.lease import codec
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.install import prepare
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.export_bbolt import export

pytestmark = pytest.mark.long


def opened(path):
    return Store.open(str(path), clock=lambda: 0.0, synced=False)


def fill(store, size, numbers):
    with store.write() as txn:
        for number in numbers:
            txn.put(b"/pods/%d" % number, bytes(size))
    store.commit()


def used_and_packed_bytes(store):
    """Close a store. Return what its quota counts, and the size of a bbolt file with nearly full pages."""
    used = store.backend.quota_used_bytes
    store.close()
    with CommittedReader(store.backend.path, INITIAL_MAP_BYTES, None) as view:
        return used, export(view, io.BytesIO())


@pytest.mark.parametrize("size", [0, 100, 700, 1400, 2100, 4200, 8300, 70_000])
@pytest.mark.parametrize("has_gaps", [False, True], ids=["new", "compacted"])
def test_what_fits_in_a_packed_file_of_etcd_fits_in_the_quota(tmp_path, size, has_gaps):
    store, count = opened(tmp_path / "db"), 1_000_000 // (size + 200)
    fill(store, size, range(count))
    if has_gaps:
        fill(store, size, range(0, count, 2))
        store.compact(store.revision)
        store.compactions.finish()
    used, packed = used_and_packed_bytes(store)
    assert 0.75 * packed < used <= packed


def test_the_count_follows_a_restart_a_rollback_and_a_snapshot(tmp_path):
    store = opened(tmp_path / "sent")
    fill(store, 4200, range(100))
    txn = store.write()
    txn.put(b"undone", bytes(100_000))
    txn.delete_range_count(b"/pods/1")
    txn.rollback()
    store.check_invariants()
    used, _ = used_and_packed_bytes(store)
    store = opened(tmp_path / "db")
    store.install(received := prepare(opened, str(tmp_path / "sent")))
    received.dispose()
    assert store.backend.quota_used_bytes == used
    assert store.backend.size > used + 2000 * 100
    assert store.backend.has_room_for(1000, used + 1001)
    assert not store.backend.has_room_for(1000, used + 1000)
    store.close()


@pytest.mark.parametrize("first_id", [1, 1 << 56])
def test_leases_count_no_more_than_in_a_packed_file_of_etcd(tmp_path, first_id):
    store = opened(tmp_path / "db")
    for number in range(12_000):  # three members hand out ascending IDs
        lease_id = (number % 3 + 1) * first_id + 3 * number
        store.table(b"lease").put(lease_id.to_bytes(8, "big"), codec.encode(lease_id, 9999, 0))
    store.commit()
    used, packed = used_and_packed_bytes(store)
    assert 0.6 * packed < used <= packed
