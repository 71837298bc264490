"""Damaged, missing and stale records are errors, and never answers."""

import mmap
import struct
from contextlib import closing

import lmdb
import pytest

from kvorum.state.watch.history import read_changes
from kvorum.storage.mvcc.checksum import seal
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.file_format import DIGESTS_KEY, FORMAT_KEY
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.mvcc.store import Store
from tests.support.database import flipped, overwrite, stored_records

KEYS = 200
USERS = [b"user%03d" % number for number in range(0, 40, 2)]


def open_store(path):
    return Store.open(str(path), clock=float, synced=False)


@pytest.fixture
def path(tmp_path):
    with closing(open_store(tmp_path / "db")) as store:
        for number in range(KEYS):
            with store.write() as txn:
                txn.put(b"key%03d" % number, b"amount=%03d" % number)
        for name in USERS:
            store.table(b"authUsers").put(name, b"old password")
        store.table(b"lease")
        store.applied.index = 77
    return tmp_path / "db"


@pytest.fixture
def store(path):
    opened = open_store(path)
    yield opened
    opened.backend.abandon()


def check_refused(path, fault="is damaged"):
    before = path.read_bytes()
    with pytest.raises(DamagedDatabaseError, match=fault):
        open_store(path)
    with pytest.raises(DamagedDatabaseError, match=fault), CommittedReader(str(path), 1 << 20, None) as view:
        view.verify()
    assert path.read_bytes() == before


@pytest.mark.parametrize("text", [FORMAT_KEY + b"5", DIGESTS_KEY, b"consistent_index" + (77).to_bytes(8)])
@pytest.mark.long
def test_no_flipped_bit_in_meta_makes_the_file_pass_as_an_older_or_newer_one(path, text):
    for bit in range(8 * len(text)):
        with flipped(path, text, bit):
            check_refused(path)
    assert check_database(str(path)).consistent_index == 77


@pytest.mark.parametrize("name", [b"meta", b"key", b"lease"])
def test_no_flipped_bit_in_its_name_loses_a_table(path, name):
    content = path.read_bytes()
    # The node of a table has the size of its description, the flag F_SUBDATA, and the size of its name.
    nodes = (struct.pack("<IHH", 48, 2, len(name) + zero) + name for zero in (0, 1))
    (node,) = [node for node in nodes if node in content]
    for bit in range(64, 8 * len(node)):
        with flipped(path, node, bit):
            check_refused(path)


@pytest.mark.parametrize(
    ("table", "key", "value"),
    [
        (b"key", revision(50, 0), None),
        (b"authUsers", USERS[3], None),
        (b"authUsers", USERS[3], b"older password"),
        (b"lease", bytes(8), b"revoked"),
        (b"meta", b"consistent_index", (70).to_bytes(8)),
    ],
)
def test_a_missing_stale_or_surplus_record_with_a_right_checksum(path, table, key, value):
    with lmdb.open(str(path), subdir=False, max_dbs=8) as env, env.begin(write=True) as txn:
        db = env.open_db(table, txn)
        assert txn.delete(key, db=db) if value is None else txn.put(key, seal(table, key, value), db=db)
    check_refused(path, f"its table {table.decode()} has other records than were written")


def test_each_lost_write_of_a_page_is_found_or_harmless(path):
    def commit(store, number):
        store.table(b"authUsers").put(USERS[0], b"password %d" % number)
        with store.write() as txn:
            txn.put(b"key000", b"%d" % number)
        store.applied.index += 1
        store.commit()

    with closing(open_store(path)) as store:
        for number in range(8):  # pages are reused from now on
            commit(store, number)
        old = path.read_bytes()
        commit(store, 8)
    new, right, found = path.read_bytes(), stored_records(path), 0
    for at in range(2 * mmap.PAGESIZE, len(old), mmap.PAGESIZE):
        if (page := old[at : at + mmap.PAGESIZE]) != new[at : at + mmap.PAGESIZE]:
            path.write_bytes(new[:at] + page + new[at + mmap.PAGESIZE :])
            try:
                with closing(open_store(path)) as store:
                    index = store.applied.index
            except DamagedDatabaseError:
                found += 1
            else:  # the list of tables may be that of a whole earlier commit, and the log has the rest
                assert stored_records(path) == right or index < 86
    assert found >= 3


def test_a_flipped_key_never_makes_a_record_look_absent(path, store):
    table = store.table(b"authUsers")
    for bit in range(8 * len(USERS[9])):
        with flipped(path, USERS[9] + dict(stored_records(path)[b"authUsers"])[USERS[9]], bit):
            for name in USERS:
                try:
                    assert (table.get(name), name != USERS[9]) == (b"old password", True)
                except DamagedDatabaseError:
                    pass
            for change in (lambda: table.put(USERS[9], b"new"), lambda: table.delete(USERS[9])):
                with pytest.raises(DamagedDatabaseError):
                    change()
    assert not store.dirty
    assert table.get(b"user001") is None


def test_each_batch_of_a_large_range_is_verified(path, store):
    values = [b"%05d" % number * 1000 for number in range(12)]
    with store.write() as txn:
        for value in values:
            txn.put(b"large" + value[:5], value)
    store.commit()
    for value in values:
        with flipped(path, value, 77), pytest.raises(DamagedDatabaseError, match="wrong checksum"):
            store.range(b"large", b"largf")
    assert len(store.range(b"large", b"largf").kvs) == len(values)


def test_a_flipped_revision_never_hides_a_part_of_the_history(path, store):
    right = list(store.records(b""))
    key, stored = stored_records(path)[b"key"][100]
    for bit in range(8 * len(key)):
        with flipped(path, key + stored, bit):
            with pytest.raises(DamagedDatabaseError, match="revision"):
                store.get(b"key100")
            for start in (0, 90, 100, 101, 110):
                read = []
                try:
                    read.extend(store.records(right[start][0]))
                except DamagedDatabaseError:
                    assert read == right[start : start + len(read)]
                else:
                    assert (read, start > 100) == (right[start:], True)


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_a_revision_that_the_disk_has_lost_is_not_skipped(store, lost):
    first = store.revision + 1
    for key in (b"a", b"b", b"c"):
        with store.write() as txn:
            txn.put(key, b"")
    assert store.backend.txn.delete(revision(first + lost, 0), db=store.backend.keys.db)
    fault = rf"revision {first + lost}\.0 in its table key is missing"
    with pytest.raises(DamagedDatabaseError, match=fault):
        store.range(b"a", b"d")
    _, start = read_changes(store, first - 3, first + 3, 100, 100)
    assert start < first + lost
    with pytest.raises(DamagedDatabaseError, match=fault):
        read_changes(store, start, first + 3, 100, 100)


def test_a_compaction_halts_at_damage_and_the_store_continues(path, store):
    found = []
    store.backend.file.on_damage = found.append
    overwrite(path, b"amount=100", b"amount=900")
    store.compact(102)
    with pytest.raises(DamagedDatabaseError, match=r"revision 102\.0 in its table key has a wrong checksum"):
        store.compactions.finish()
    assert not store.compactions.step(1.0, float)
    assert (len(found), store.compactions.hashes) == (1, {})
    with store.write() as txn:
        txn.put(b"key100", b"new")
    store.commit()
    assert store.get(b"key100").endswith(b"new")


def test_a_copy_of_a_damaged_database_fails_and_names_the_original(path, tmp_path):
    overwrite(path, b"amount=100", b"amount=900")
    with CommittedReader(str(path), 1 << 20, None) as view, pytest.raises(DamagedDatabaseError) as refusal:
        view.copy_to(str(tmp_path / "copy"))
    assert refusal.value.path == str(path)


def test_a_page_that_lmdb_refuses_is_damage_from_then_on(path, store):
    content = path.read_bytes()
    with path.open("r+b") as file:
        file.seek(content.index(b"amount=100") // mmap.PAGESIZE * mmap.PAGESIZE)
        file.write(bytes(mmap.PAGESIZE))
    for work in (lambda: store.get(b"key100"), lambda: store.get(b"key000"), store.commit):
        with pytest.raises(DamagedDatabaseError, match="LMDB has found an invalid page"):
            work()


def test_a_table_that_is_read_in_chunks_is_compared_with_its_digest(path, store):
    old, stale = (seal(b"authUsers", USERS[0], value) for value in (b"old password", b"its ancestor"))
    with path.open("r+b") as file:
        file.seek(file.read().index(old))
        file.write(stale)
    with closing(store.backend.snapshot()) as snapshot:
        assert len(snapshot.chunk(b"authUsers", b"", 5)) == 5
        with pytest.raises(DamagedDatabaseError):
            snapshot.chunk(b"authUsers", USERS[4], 100)


def test_a_range_of_few_keys_reports_a_damaged_value(path, store):
    overwrite(path, b"amount=001", b"amount=901")
    with pytest.raises(DamagedDatabaseError):
        store.read().small_range(b"key000", b"key003", 0)
