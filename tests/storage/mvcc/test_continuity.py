"""Pages whose records have right checksums, but are misplaced or outdated, never give a wrong result."""

import mmap
import os
import random
from contextlib import closing

import lmdb
import pytest

from kvorum.state.watch.history import read_changes, read_large
from kvorum.storage.mvcc.checksum import seal
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.file_format import FILE_KEYS
from kvorum.storage.mvcc.maintenance.defragment import DatabaseCopy, Defragmentation
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.mvcc.revision_list import RevisionList
from kvorum.storage.mvcc.store import Store
from tests.storage.mvcc.whole_hash import whole_hash
from tests.support.database import overwrite, rewrite

PAGE = mmap.PAGESIZE


def open_store(path):
    return Store.open(str(path), clock=float, synced=False)


def write(store, *keys):
    with store.write() as txn:
        for key in keys:
            txn.put(key, b"<%b>" % key + bytes(PAGE // 40))


@pytest.fixture
def path(tmp_path):
    with closing(open_store(tmp_path / "db")) as store:
        for number in range(100):
            write(store, b"a%d" % number, b"b%d" % number)
        store.table(b"authUsers").put(b"ada", b"guest")
    return tmp_path / "db"


@pytest.fixture
def store(path):
    opened = open_store(path)
    yield opened
    opened.backend.abandon()


def watch(store):
    start = 2
    while start <= store.revision:
        changes, following = read_changes(store, start, store.revision + 1, 10, 100)
        assert [change[0] for change in changes] == sorted([*range(start, following)] * 2)
        start = following


def compact(store):
    store.compact(store.revision)
    store.compactions.finish()


def scan(store):
    with store.read().scan(b"a", b"c") as scanning:
        while not scanning.done:
            scanning.read_unordered()


def put_page(path, text, page):
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), page, file.read().index(text) // PAGE * PAGE)


@pytest.mark.parametrize("read", [watch, compact, scan, Store.hash_kv, whole_hash])
@pytest.mark.parametrize("lost", [None, (2, 0), (50, 1), (101, 1)], ids=str)
def test_each_reader_notices_a_misplaced_page_or_a_lost_change(path, store, read, lost):
    if lost is None:
        content = path.read_bytes()
        put_page(path, b"<a30>", content[content.index(b"<a70>") // PAGE * PAGE :][:PAGE])
    else:
        assert store.backend.txn.delete(revision(*lost), db=store.backend.keys.db)
        store.commit()
    with pytest.raises(DamagedDatabaseError):
        read(store)


def test_a_large_revision_does_not_end_early(store):
    assert store.backend.txn.delete(revision(50, 1), db=store.backend.keys.db)
    with pytest.raises(DamagedDatabaseError, match=r"50\.1 in its table key is missing"):
        list(read_large(store, 50, 1))


def test_the_gaps_of_tools_bumps_compactions_and_rollbacks_are_no_damage(path):
    rewrite(path, b"key", revision(50, 0), None)
    for _ in range(2):
        with closing(open_store(path)) as store:
            store.hash_kv()
            txn = store.write()
            txn.put(b"undone", b"")
            txn.rollback()
            with store.write() as txn:
                txn.delete_range_count(b"a", b"a5")
            store.skip_revisions(1000)
            write(store, b"b1")
            while not store.compactions.step(0.0, float):
                store.compactions.check_can_finish()
                store.hash_kv()
                whole_hash(store)
            store.check_invariants()


def test_a_defragmentation_refuses_the_copy_of_an_earlier_commit(path, store, tmp_path):
    (tmp_path / "copy").write_bytes(path.read_bytes())
    write(store, b"later")
    store.commit()
    work = Defragmentation(store)
    copy = DatabaseCopy(str(tmp_path / "copy"), store.backend, work.last_revision)
    copy.commit()
    copy.backend.suspend()
    with pytest.raises(DamagedDatabaseError, match="other records than were written"):
        work.complete(copy)
    copy.backend.abandon()


def test_an_outdated_user_is_not_served(path, store):
    overwrite(path, seal(b"authUsers", b"ada", b"guest"), seal(b"authUsers", b"ada", b"admin"))
    users = store.table(b"authUsers")
    for read in (lambda: users.get(b"ada"), lambda: list(users.iterate())):
        with pytest.raises(DamagedDatabaseError):
            read()


def test_a_wrong_page_of_meta_does_not_make_the_file_pass_as_an_old_format(path):
    with lmdb.open(str(path), subdir=False, max_dbs=8) as env, env.begin(write=True) as txn:
        for key in FILE_KEYS:
            txn.delete(key, db=env.open_db(b"meta", txn))
    with pytest.raises(DamagedDatabaseError, match="has lost the records"):
        open_store(path)


def test_an_odd_error_of_lmdb_is_damage_only_if_a_page_is_bad(path, store):
    odd, full = lmdb.BadTxnError("mdb_put: MDB_BAD_TXN"), lmdb.DiskError("No space left on device")
    assert store.backend.file.explain(odd) is odd
    put_page(path, b"<a30>", bytes(PAGE))
    assert store.backend.file.explain(full) is full
    assert isinstance(store.backend.fail("write", odd), DamagedDatabaseError)


def test_the_list_of_revisions_equals_a_sorted_set():
    dice, listed = random.Random(1), RevisionList()
    every = [
        revision(main << shift, sub) for main in range(40) for shift in (0, 8, 56) for sub in (0, 1, 128)
    ]
    twin = set(dice.sample(every, 300))
    listed.appended.extend(sorted(twin))
    for step in range(4000):
        packed, is_added = dice.choice(every), dice.random() < (0.0 if step < 3000 else 0.7)
        if is_added:
            listed.add(packed)
            twin.add(packed)
        else:
            removed = {packed, *dice.sample(every, dice.choice((0, 0, 0, 5)))}
            listed.remove(sorted(removed))
            twin -= removed
        start, count = (dice.choice(every) + b"\0")[: dice.choice((0, 1, 12, 13))], dice.randrange(1, 130)
        assert listed.following(start, count) == b"".join(sorted(one for one in twin if one >= start)[:count])


@pytest.mark.parametrize(
    "read", [lambda store: store.backend.size_in_use, lambda store: store.table(b"authUsers").get(b"ada")]
)
def test_a_bad_list_of_tables_is_damage(path, store, read):
    content = path.read_bytes()
    with path.open("r+b") as file:
        for at in range(0, len(content), PAGE):
            if b"authUsers" in content[at : at + PAGE]:
                os.pwrite(file.fileno(), bytes(PAGE), at)
    with pytest.raises(DamagedDatabaseError):
        read(store)
