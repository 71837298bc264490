"""A count at an old revision equals the number of keys that a set had then."""

from contextlib import closing
from random import Random

import pytest

from kvorum.base.steps import finish
from kvorum.storage.mvcc.key_log import KeyLog
from kvorum.storage.mvcc.revision import after_main, pack_revision
from kvorum.storage.mvcc.scan import STEP_KEYS
from kvorum.storage.mvcc.store import Store

KEYS = [b"%02d" % number for number in range(40)]


def opened(folder):
    return closing(Store.open(str(folder / "db"), clock=lambda: 0.0, synced=False))


def check_a_count(store, history, chance):
    revision = chance.randint(max(1, store.compact_revision, store.revision - 30), store.revision)
    start, end = chance.choice(KEYS[:20]), chance.choice([*KEYS[15:], b"\0", b"\0"])
    with store.read().scan(start, end, revision) as scan:
        count = finish(scan.count(1))
    assert count == sum(key >= start and (end == b"\0" or key < end) for key in history[revision])


def change(store, history, chance):
    keys, txn = {*history[store.revision]}, store.write()
    for at in chance.sample(range(0, len(KEYS), 4), 3):
        if chance.random() < 0.7:
            key = chance.choice(KEYS[at : at + 4])
            txn.put(key, b"")
            keys.add(key)
        else:
            txn.delete_range_count(KEYS[at], KEYS[at + 3])
            keys -= {*KEYS[at : at + 3]}
    if chance.random() < 0.05:
        txn.rollback()
    else:
        txn.__exit__(None, None, None)
        history[store.revision] = keys


@pytest.mark.parametrize("log_bytes", [1000, 50_000, 1_000_000])
def test_counts_after_rollbacks_compactions_and_restarts(tmp_path, log_bytes):
    chance, history = Random(log_bytes), {1: set()}
    for _ in range(4):
        with opened(tmp_path) as store:
            if store.revision == 1:
                store.index.created, store.index.deleted = KeyLog(log_bytes), KeyLog(log_bytes)
            for _ in range(150):
                for _ in range(3):
                    check_a_count(store, history, chance)
                change(store, history, chance)
                if chance.random() < 0.05 and store.revision - 9 > max(0, store.compact_revision):
                    store.compact(store.revision - 9)
                if store.compactions.is_pending and chance.random() < 0.2:
                    store.compactions.step(0, lambda: 0.0, batch=7)
            store.commit()


def test_a_count_needs_few_steps_and_ignores_writes_between_them(tmp_path):
    half = 10 * STEP_KEYS
    with opened(tmp_path) as store:
        for first in range(2):
            with store.write() as txn:
                for number in range(first, 2 * half, 2):
                    txn.put(b"k%d" % number, b"")
        with store.read().scan(b"k", b"l", 2) as scan:
            steps = scan.count()
            next(steps)
            with store.write() as txn:
                txn.delete_range_count(b"k1", b"k2")
            store.compact(store.revision)
            with pytest.raises(StopIteration) as end:
                next(steps)
        assert end.value.value == half


def test_a_log_of_long_keys_is_bounded():
    log = KeyLog(10_000)
    for main in range(1, 101):
        log.add(bytes(1000), pack_revision(main, 0))
    assert log.since(after_main(90)) is None
    assert sum(map(len, log.since(after_main(91)) or ())) == 9
