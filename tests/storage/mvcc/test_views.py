"""The short ways to read a store agree with ``Store.range``, and the sizes with the records."""

from contextlib import closing

import pytest

from kvorum.proto.wire import SHORT
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.index import create_revision_in, key_value_in
from kvorum.storage.mvcc.keyvalue import key_of, version_of
from kvorum.storage.mvcc.maintenance.sizes import SizeWalk
from kvorum.storage.mvcc.revision import is_tombstone
from kvorum.storage.mvcc.scan import FETCHED_AT_ONCE, STEP_BYTES
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.view import fits_one_step


def put(store, *keys, value=b"v"):
    with store.write() as txn:
        for key in keys:
            txn.put(key, value)


@pytest.fixture
def store(tmp_path):
    """Revision 2 creates a, b and c, 3 changes a, and 4 deletes b."""
    with closing(Store.open(str(tmp_path / "db"), clock=lambda: 0.0, synced=False)) as store:
        put(store, b"a", b"b", b"c")
        put(store, b"a")
        with store.write() as txn:
            txn.delete_range_count(b"b")
        yield store


def test_a_held_view_keeps_its_revision_and_delays_a_compaction(store):
    with store.read() as view:
        for at_head in (True, False):
            assert view.at_head is at_head
            assert (view.small_range(b"a", b"z", 0) is not None) is at_head
            for key in (b"a", b"b"):
                for revision in (1, 2, 3, 4, 0):
                    (kv,) = store.range(key, revision=revision or 4).kvs or [None]
                    assert view.read_key(key, revision) == store.kv_at(key, revision or 4) == kv
                assert view.get(key) == kv
            put(store, b"a", b"b")
        store.compact(6)
        assert not store.compactions.step(1, lambda: 0.0)
    assert store.compactions.step(1, lambda: 0.0)


def test_the_index_has_all_fields_but_the_value(store):
    store.skip_revisions(1 << 40)
    put(store, b"c", b"d")
    for key, created in ((b"a", 2), (b"c", 2), (b"d", store.revision)):
        state = store.read().state(key)
        assert [key_value_in(key, state)] == store.range(key, keys_only=True).kvs
        assert create_revision_in(state) == created
    assert [store.read().shared_key(key) for key in (b"a", b"b")] == [b"a", b"b"]


def test_the_last_change_of_a_key_is_known_back_to_the_compaction(store):
    def since(key):
        return [store.read().unchanged_since(key, revision) for revision in range(1, 6)]

    assert [since(b"a"), since(b"b"), since(b"x")] == [[1, 2, 3, 3, 5], [1, 2, 2, 4, 5], [1, 1, 1, 1, 5]]
    store.compact(3)
    assert since(b"c") == [1, 2, 3, 3, 5]


def test_only_few_and_small_records_are_read_in_one_step(store):
    put(store, *(b"k%d" % number for number in range(FETCHED_AT_ONCE)))
    assert fits_one_step(store, b"k", b"\0", 0, 0)
    assert not fits_one_step(store, b"c", b"\0", 0, 0)
    assert store.read().small_range(b"k", b"\0", 0).count == FETCHED_AT_ONCE
    assert store.read().small_range(b"c", b"\0", 0) is None
    put(store, b"z", value=bytes(STEP_BYTES // 5))  # two such records fit
    assert fits_one_step(store, b"a", b"d", 0, 0)
    assert [fits_one_step(store, b"a", b"d", 2, limit) for limit in (0, 1, 2)] == [False, True, False]


@pytest.mark.parametrize(("count", "size"), [(600, 1), (4, 400_000)])
def test_sizes_are_measured_in_steps(store, count, size):
    put(store, *[b"c"] * count, *(b"k%d" % number for number in range(count)), b"z", value=bytes(size))
    expected = {}
    for packed, kv in store.records(b""):
        total, puts = expected.get(key_of(kv), (0, 0))
        expected[key_of(kv)] = total + len(kv), puts + (not is_tombstone(packed))
    walk, found = SizeWalk(store, b"b", b"z"), []
    for _ in range(3):
        assert not walk.is_done
        step = walk.step()
        assert step.current_bytes == [len(store.get(key) or b"") for key in step.keys]
        for at, key in enumerate(step.keys):
            found.append((key, (step.current_bytes[at] + step.history_bytes[at], step.versions[at])))
    assert walk.is_done
    assert found == sorted(expected.items())[1:-1]


def test_a_table_refuses_a_key_that_lmdb_cannot_hold(store):
    for size in (0, 512):
        with pytest.raises(ValueError, match=f"a key of {size} bytes"):
            store.table(b"lease").put(bytes(size), b"v")
    store.table(b"lease").put(bytes(511), b"v")


def test_a_failed_member_commits_nothing(tmp_path):
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0, synced=False)
    store.commit()
    store.backend.forbid_commits()
    for action in (store.backend.snapshot, store.commit):
        with pytest.raises(BackendError, match="the member has failed"):
            action()
    store.backend.abandon()


def test_the_statistics_count_each_operation(store):
    def read(view):
        view.read_key(b"a", 0)
        view.small_range(b"a", b"z", 0)
        view.scan(b"a", b"z").close()
        view.range(b"a")

    read(store.read())
    with store.write() as txn:
        read(txn)
        txn.delete_range_count(b"c")
        txn.delete_range_count(b"a")
    store.commit()
    found = store.counters
    assert (found.puts, found.deletes, found.ranges, found.txns) == (4, 3, 8, 2)
    assert (len(store.index), store.revision, store.compact_revision, store.compactions.deleted) == (
        0,
        5,
        -1,
        0,
    )
    assert 0 < store.backend.size_in_use <= store.backend.size <= store.backend.map_bytes


def test_a_version_may_exceed_the_table_of_short_numbers(store):
    put(store, *[b"c"] * SHORT)
    assert version_of(store.get(b"c")) == SHORT + 1


def test_a_count_at_an_old_revision_reports_the_current_one(store):
    found = store.range(b"a", b"z", revision=2, count_only=True)
    assert (found.kvs, found.count, found.revision) == ([], 3, 4)
