"""Single cases of the store's behaviour."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.storage.mvcc.keyvalue import parse
from kvorum.storage.mvcc.maintenance.hash import HashJob
from kvorum.storage.mvcc.scan import STEP_BYTES, CompactedError, FutureRevisionError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.tables import NODE_TABLE


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    yield store
    store.close()


def put(store: Store, *keys: bytes, lease: int = 0) -> int:
    with store.write() as txn:
        for key in keys:
            txn.put(key, b"v", lease)
    return store.revision


def keys_of(kvs: list[bytes]) -> list[bytes]:
    return [parse(kv).key for kv in kvs]


def test_an_empty_store_is_at_revision_one(store: Store) -> None:
    assert (store.revision, store.compact_revision, store.applied.index, store.applied.term) == (1, -1, 0, 0)
    assert store.range(b"\0", b"\0").count == 0
    with pytest.raises(FutureRevisionError):
        store.compact(2)
    store.compact(1)
    store.compactions.finish()
    assert store.compactions.finished_revision == 1
    with pytest.raises(CompactedError):
        store.compact(1)


def test_a_transaction_without_changes_creates_no_revision(store: Store) -> None:
    with store.write() as txn:
        assert txn.delete_range_count(b"a", b"z") == 0
        assert txn.revision == 1
    assert store.revision == 1
    assert not store.dirty


def test_large_values_are_read_a_few_at_a_time_for_old_states(store: Store) -> None:
    """The index has no create revision and version of a changed key."""
    keys = [b"%02d" % number for number in range(20)]
    with store.write() as txn:
        for key in keys:
            txn.put(key, bytes(STEP_BYTES // 4))
    put(store, *keys)
    steps = []
    with store.read().scan(b"0", b"\0", 2) as scan:
        while not scan.done:
            steps.append(scan.states())
        assert keys_of([scan.fetch([state])[0] for states in steps for state in states]) == keys
    assert len(steps) >= 5


def test_a_value_that_fills_a_step_is_read_alone(store: Store) -> None:
    keys = [b"a", b"b", b"c"]
    with store.write() as txn:
        for key in keys:
            txn.put(key, bytes(STEP_BYTES))
    with store.read().scan(b"a", b"\0", 0) as scan:
        assert [keys_of(scan.read()) for _ in keys] == [[b"a"], [b"b"], [b"c"]]


@pytest.mark.long
def test_long_deleted_keys_are_sorted_a_few_at_a_time(store: Store) -> None:
    keys = [bytes(1_000_000) + b"%02d" % number for number in range(40)]
    put(store, *keys)
    with store.write() as txn:
        for key in keys[::2]:
            txn.delete_range_count(key)
    steps = []
    with store.read().scan(b"\0", b"\0", 2) as scan:
        while not scan.done:
            steps.append(scan.step())
    assert keys_of(store.fetch([revision for step in steps for revision in step])) == keys
    assert max(map(len, steps)) < 20


@pytest.mark.parametrize("backwards", [False, True])
def test_a_long_deleted_key_shortens_only_the_steps_near_it(store: Store, backwards: bool) -> None:
    long = (b"a" if backwards else b"z") * 1_000_000
    put(store, long, *(b"k%04d" % number for number in range(1000)))
    with store.write() as txn:
        txn.delete_range_count(long)
    with store.read().scan(b"a", b"\0", 2, backwards=backwards) as scan:
        assert len(scan.step(500)) == 500


def test_the_hash_of_the_database_leaves_out_the_v2_tree(store: Store) -> None:
    """Its nodes have other IDs on a member that has restarted. etcd's hash does not cover it either."""

    def hashed() -> int:
        store.commit()
        with closing(HashJob(store.backend)) as job:
            while not job.step():
                pass
            return job.result

    before = hashed()
    store.backend.table(NODE_TABLE).put(b"id", b"node")
    assert hashed() == before
    put(store, b"a")
    assert hashed() != before


def test_large_values_are_read_a_few_at_a_time_to_undo_a_transaction(store: Store) -> None:
    with store.write() as txn:
        for number in range(20):
            txn.put(b"%d" % number, bytes(STEP_BYTES // 4))
    txn = store.write()
    assert txn.delete_range_count(b"0", b"\0") == 20
    assert sum(1 for _ in txn.undo()) >= 5
    assert store.range(b"0", b"\0").count == 20


def test_subs_count_the_changes_of_a_transaction(store: Store) -> None:
    put(store, b"a", b"b")
    with store.write() as txn:
        txn.put(b"c", b"")
        txn.delete_range_count(b"a", b"c")
        txn.put(b"a", b"again")
    subs = [int.from_bytes(packed[8:], "big") for packed, _ in store.records(b"\0")]
    assert subs == [0, 2, 0, 3, 5, 6]
    view = parse(store.get(b"a") or b"")
    assert (view.create_revision, view.mod_revision, view.version) == (3, 3, 1)
    assert keys_of(store.range(b"\0", b"\0", revision=2).kvs) == [b"a", b"b"]


def test_range_ends_work_as_in_etcd(store: Store) -> None:
    put(store, b"a", b"a\0", b"ab", b"b", b"\xff")
    ranges = {
        (b"a", b""): [b"a"],
        (b"x", b""): [],
        (b"a", b"b"): [b"a", b"a\0", b"ab"],
        (b"a", b"a"): [],
        (b"b", b"a"): [],
        (b"ab", b"\0"): [b"ab", b"b", b"\xff"],
        (b"\0", b"\0"): [b"a", b"a\0", b"ab", b"b", b"\xff"],
    }
    for (key, end), expected in ranges.items():
        result = store.range(key, end)
        assert (keys_of(result.kvs), result.count) == (expected, len(expected))
        result = store.range(key, end, limit=2)
        assert (keys_of(result.kvs), result.count) == (expected[:2], len(expected))
        with store.write() as txn:
            assert keys_of(txn.range(key, end).kvs) == expected


def test_reads_at_old_revisions_after_few_and_after_many_changes(store: Store) -> None:
    names = [b"%03d" % number for number in range(500)]
    old = put(store, *names)
    put(store, b"000a", b"600")
    with store.write() as txn:
        txn.delete_range_count(b"010", b"020")

    def check() -> None:
        page = store.range(b"005", b"\0", limit=20, revision=old)
        assert (keys_of(page.kvs), page.count) == (names[5:25], 495)
        assert store.range(b"0", b"\0", revision=old, count_only=True).count == 500
        assert keys_of(store.range(b"\0", b"\0", revision=old).kvs) == names
        assert all(
            parse(kv).value_end == 0 for kv in store.range(b"0", b"1", revision=old, keys_only=True).kvs
        )

    check()
    # After this many changes, the count visits each key of the range instead of reading the changes.
    for number in range(1100):
        put(store, b"%03d" % (number % 7))
    check()
    with store.write() as txn:
        for number in range(1100):
            txn.put(b"x%04d" % number, b"")
        check_in_txn = txn.range(b"005", b"\0", limit=20, revision=old)
        assert (keys_of(check_in_txn.kvs), check_in_txn.count) == (names[5:25], 495)
        with pytest.raises(FutureRevisionError):
            txn.range(b"a", revision=txn.main + 1)
    check()
    store.compact(old)
    check()
    store.compact(old + 1)
    with pytest.raises(CompactedError):
        check()


def test_a_read_view_does_not_outlive_a_write(store: Store) -> None:
    put(store, b"a")
    view = store.read()
    assert view.get(b"a") == view.range(b"a").kvs[0] == store.get(b"a")
    assert (view.revision, view.compact_revision) == (2, -1)
    put(store, b"b")
    with pytest.raises(AssertionError):
        view.get(b"a")
    with pytest.raises(AssertionError):
        view.range(b"a")


def test_transactions_are_exclusive_and_block_commits(store: Store) -> None:
    txn = store.write()
    with pytest.raises(AssertionError):
        store.write()
    with pytest.raises(AssertionError):
        store.commit()
    txn.end()
    store.write().end()


def test_leases_are_restored(store: Store, tmp_path: Path) -> None:
    put(store, b"a", b"b", b"c", b"d", lease=7)
    put(store, b"b")
    put(store, b"c", lease=9)
    with store.write() as txn:
        txn.delete_range_count(b"d")
    with store.write() as txn:
        txn.put(b"e", b"v" * 200, 11)
        txn.put(b"f", b"", 12)
    store.close()
    again = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    assert dict(again.restored_leases.items()) == {b"a": 7, b"c": 9, b"e": 11, b"f": 12}
    again.backend.abandon()


@pytest.mark.parametrize("size", [0, 1, 126, 127, 128, 129, 255, 256, 16383, 16384])
def test_key_states_are_restored(store: Store, tmp_path: Path, size: int) -> None:
    # These revisions and lengths change the size of varints, or contain bytes that look like tags.
    names = [b"k" * max(size, 1), b"l", b"mm", b"\x18" * 24]
    while store.revision < 24:
        put(store, names[3])
    with store.write() as txn:
        txn.put(names[0], b"\x18" * size)
        txn.put(names[1], b"v" * size, 5)
        txn.put(names[2], b"\x20\x01")
    put(store, names[1])
    before = [parse(store.get(name) or b"") for name in names]
    history = dict(store.index.history())
    store.close()
    again = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    assert dict(again.index.history()) == history
    with again.write() as txn:
        after = [parse(txn.put(name, b"")) for name in names]
    assert [(view.create_revision, view.version) for view in after] == [
        (view.create_revision, view.version + 1) for view in before
    ]
    again.close()


def test_statistics_count_operations(store: Store) -> None:
    put(store, b"a")
    put(store, b"b", b"c")
    with store.write() as txn:
        txn.range(b"a")
        txn.delete_range_count(b"b", b"d")
    store.range(b"a")
    store.read().range(b"a", b"z")
    found = store.counters
    assert (len(store.index), store.revision, store.compact_revision, store.backend.pending) == (1, 4, -1, 5)
    assert (found.puts, found.deletes, found.ranges, found.txns) == (3, 1, 3, 2)
    store.commit()
    assert (store.backend.pending, store.backend.commits) == (0, 1)
    assert store.backend.size >= store.backend.size_in_use > 0


def test_a_key_overwritten_many_times_compacts_to_one_record(store: Store) -> None:
    for _ in range(3000):
        put(store, b"k")
    assert parse(store.range(b"k", revision=1500).kvs[0]).version == 1499
    store.compact(store.revision)
    store.compactions.finish()
    assert len(list(store.records(b"\0"))) == 1
    assert parse(store.get(b"k") or b"").version == 3000
    store.check_invariants()
