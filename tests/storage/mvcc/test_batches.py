"""Compactions, hashes and loading work on batches. Their results equal those of a loop over the records."""

import random
from contextlib import closing

import pytest
from crc32c import crc32c

from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.keyvalue import key_of, lease_of
from kvorum.storage.mvcc.maintenance import compaction
from kvorum.storage.mvcc.revision import etcd_key, is_tombstone, main_of
from kvorum.storage.mvcc.store import Store
from tests.support.database import overwrite


def open_store(folder):
    return closing(Store.open(str(folder / "db"), clock=float, synced=False))


def write(store, dice, sizes):
    for _ in range(120):
        with store.write() as txn:
            for _ in range(dice.choice((1, 1, 8))):
                key = b"%d" % dice.randrange(dice.choice((2, 200)))
                if dice.random() < 0.2:
                    txn.delete_range_count(key, dice.choice((b"", key + b"5")))
                else:
                    txn.put(key, bytes(dice.choice(sizes)), dice.choice((0, 0, -7)))


def kept_at(records, main):
    newest = {key_of(kv): packed for packed, kv in records if main_of(packed) <= main}
    return {packed for packed in newest.values() if not is_tombstone(packed) or main_of(packed) == main}


def hash_at(records, main, compacted):
    kept, crc = kept_at(records, main), crc32c(b"key")
    for packed, kv in records:
        if compacted < main_of(packed) <= main or packed in kept:
            crc = crc32c(etcd_key(packed) + kv, crc)
    return crc


@pytest.mark.parametrize("sizes", [(0, 10), (10, 3000, 20_000), (13_000,)], ids=str)
@pytest.mark.parametrize("backlog_bytes", [500, compaction.MAX_COMPACTION_BACKLOG_BYTES])
def test_compactions_hashes_and_starts_follow_their_definitions(tmp_path, monkeypatch, sizes, backlog_bytes):
    monkeypatch.setattr(compaction, "MAX_COMPACTION_BACKLOG_BYTES", backlog_bytes)
    dice, leases = random.Random(backlog_bytes), {}
    for _ in range(3):
        with open_store(tmp_path) as store:
            assert dict(store.restored_leases.items()) == leases
            write(store, dice, sizes)
            records, first, second = list(store.records(b"")), store.revision - 40, store.revision - 5
            expected = hash_at(records, first, store.compact_revision)
            assert store.hash_kv(first).hash == expected
            store.compact(first)
            store.compact(second)  # this one has no hash, so it scans only the changes since the first
            store.compactions.finish()
            assert store.compactions.hashes[first].hash == expected
            kept = kept_at(records, second)
            left = [(packed, kv) for packed, kv in records if packed in kept or main_of(packed) > second]
            assert list(store.records(b"")) == left
            store.check_invariants()
            leases = {key_of(kv): lease_of(kv) for kv in store.range(b"\0", b"\0").kvs if lease_of(kv)}


@pytest.mark.parametrize("damaged", [b"<0>", b"<299>"])
def test_a_compaction_that_meets_damage_deletes_nothing(tmp_path, damaged):
    """A repair may need the older values of a key whose newest one is lost."""
    with open_store(tmp_path) as store:
        for number in range(300):
            with store.write() as txn:
                txn.put(b"key", b"<%d>" % number)
        store.commit()
        overwrite(tmp_path / "db", damaged, bytes(len(damaged)))
        store.compact(store.revision)
        with pytest.raises(DamagedDatabaseError, match="wrong checksum"):
            store.compactions.finish()
        assert store.backend.count_records() == 300
