"""Each kind of damage to the records is named, with the file that has it."""

import os
import re
from contextlib import closing, contextmanager

import pytest

from kvorum.runtime.helpers.child import DATABASE_DAMAGED
from kvorum.storage.mvcc.backend import Backend, has_unsynced_commits, readable_file, recover_file
from kvorum.storage.mvcc.checksum import seal
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError, NewerFormatError
from kvorum.storage.mvcc.file_format import DIGESTS_KEY, FORMAT_KEY
from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.storage.mvcc.lmdb.files import BulkWriter, CommittedReader, FileIdentity
from kvorum.storage.mvcc.lmdb.library import open_file
from kvorum.storage.mvcc.maintenance.check import Report, check_database
from kvorum.storage.mvcc.revision import etcd_key, revision
from kvorum.storage.mvcc.sync_record import has_record, skip_sync
from kvorum.storage.snapshot import compact_copy
from kvorum.storage.snapshot.pending_install import awaits_install
from tests.support.database import overwrite

MAP_BYTES = 1 << 24


def opened(path, **options):
    return closing(Backend(path, **{"clock": float, "synced": False, **options}))


@pytest.fixture
def path(tmp_path):
    with opened(path := str(tmp_path / "db")) as backend:
        backend.table(b"lease").put(b"b", b"precious")
        backend.table(b"empty")
    return path


def store_raw(path, table, records):
    """Change records without their checksums and digests. None deletes one."""
    with open_file(path, sync=False) as env, env.begin(env.open_db(table), write=True) as txn:
        for key, value in records.items():
            assert txn.delete(key) if value is None else txn.put(key, value)


@contextmanager
def damaged(path, fault):
    with pytest.raises(DamagedDatabaseError, match=re.escape(fault)) as raised:
        yield
    assert raised.value.path == path


@pytest.mark.parametrize(
    ("table", "records", "fault"),
    [
        (b"meta", {DIGESTS_KEY: None}, "kvorumDigests of its table meta is missing or changed"),
        (b"meta", {FORMAT_KEY: None}, "kvorumFormat of its table meta is missing or changed"),
        (b"meta", {FORMAT_KEY: None, DIGESTS_KEY: None}, "has lost the records"),
        (b"new\n", {}, r"tables empty, key, lease, meta, but has empty, key, lease, meta, new\n;"),
        (b"lease", {b"b": None}, "its table lease has other records than were written"),
        (b"lease", {b"x" * 70: b"wrong"}, f'record "{"x" * 64}" in its table lease has a wrong checksum'),
        (b"key", {revision(7, 3): b"wrong"}, "record of revision 7.3 in its table key has a wrong checksum"),
        (b"key", {b"k": b"wrong"}, 'record "k" in its table key has a wrong checksum'),
    ],
)
def test_a_check_names_the_fault(path, table, records, fault):
    store_raw(path, table, records)
    with damaged(path, fault):
        check_database(path)


def test_a_file_without_meta_is_damaged_and_an_unknown_format_is_newer(path):
    store_raw(f"{path}.other", b"key", {})
    with damaged(f"{path}.other", "lacks the table meta, and has key;"):
        check_database(f"{path}.other")
    store_raw(path, b"meta", {FORMAT_KEY: b"v\xff"})
    with pytest.raises(NewerFormatError, match="has format v\ufffd,"):
        check_database(path)


def test_a_record_that_the_digest_lacks_is_not_deleted(path):
    store_raw(path, b"empty", {b"k": seal(b"empty", b"k", b"v")})
    with opened(path) as backend:
        records = backend.file.tables[b"empty"]
        with damaged(path, '"k" in its table empty is outdated'):
            backend.table(b"empty").delete(b"k")
        with damaged(path, '"k" in its table empty is outdated'):
            records.delete_verified(backend.txn, [b"k"], 1)
        with damaged(path, '"a" in its table empty is missing'):
            records.delete_verified(backend.txn, [b"a"], 0)
        with damaged(path, '"a" in its table empty is missing'):
            records.fetch(backend.txn, [b"k", b"a"], 100)
        assert records.fetch(backend.txn, [b"k", b"a"], 1) == [b"v"]


@pytest.mark.parametrize("position", range(3))
def test_a_fetch_names_the_damaged_record_among_intact_ones(path, position):
    keys = [revision(2, sub) for sub in range(3)]
    store_raw(path, b"key", {key: seal(b"key", key, b"v") for key in keys} | {keys[position]: b"wrong"})
    with opened(path) as backend, damaged(path, f"revision 2.{position} in"):
        backend.keys.fetch(backend.txn, keys, 100)


def test_a_backend_without_a_transaction_names_the_failed_operation(path):
    with opened(path) as backend:
        table = backend.table(b"lease")
        backend.suspend()
        for name, call in (
            ("commit", backend.commit),
            ("write", lambda: table.put(b"k", b"v")),
            ("delete", lambda: table.delete(b"k")),
        ):
            with pytest.raises(BackendError, match=f"failed to {name}: Attempt to operate on closed"):
                call()
        assert backend.has_failed


def test_a_file_that_cannot_be_opened_is_named_with_the_cause(tmp_path):
    path = f"{tmp_path}/missing/db"
    for verb, call in (
        ("open", lambda: opened(path)),
        ("write", lambda: BulkWriter(path, 0)),
        ("read", lambda: CommittedReader(path, MAP_BYTES, None)),
    ):
        with pytest.raises(BackendError, match=f"cannot {verb} the database {path}.*No such file"):
            call()


def test_only_a_running_or_crashed_member_leaves_a_record_of_its_sync(path):
    with opened(path, member_sync=skip_sync):
        assert has_record(path)
        with pytest.raises(OSError, match=r"\[Errno \d+\] another process has it open"):
            recover_file(path)
    assert not has_record(path)
    with opened(path, member_sync=skip_sync) as backend:
        backend.abandon()
    assert (has_record(path), has_unsynced_commits(path)) == (True, False)
    overwrite(path, b"kvorumSC", b"kvorumSD")
    with damaged(path, "the record of its last synced commit is damaged"):
        recover_file(path)
    with damaged(path, "the record of its last synced commit is damaged"), readable_file(path):
        pass


def test_the_exit_code_of_a_copy_tells_damage_from_other_errors(path, capsys):
    arguments = [path, *map(str, (MAP_BYTES, *FileIdentity.of(path)))]
    assert [compact_copy.main([*arguments, f"{path}.copy"]) for _ in range(2)] == [0, 1]
    assert "File exists" in capsys.readouterr().err
    overwrite(path, b"precious", b"previous")
    assert compact_copy.main([*arguments, f"{path}.second"]) == DATABASE_DAMAGED
    assert f"{path} is damaged" in capsys.readouterr().err
    os.unlink(f"{path}-lock")
    with pytest.raises(FileNotFoundError, match="db-lock was deleted: restart"):
        FileIdentity.of(path)


def test_an_empty_database_awaits_any_snapshot_but_a_truncated_one_is_damaged(path):
    os.truncate(path, 1)
    with damaged(path, "truncated to 1 bytes"):
        awaits_install(path, 1)
    os.truncate(path, 0)
    for name in (path, f"{path}.missing"):
        assert [awaits_install(name, index) for index in (0, 1)] == [False, True]


def put(main, create, version, key=b"k", sub=0):
    return revision(main, sub), encode(key, create, main, version, b"v", 0)


def delete(main):
    return revision(main, 0, True), encode_key(b"k")


def report_of(path, records, scheduled=0, finished=0):
    with opened(path) as backend:
        for record in records:
            backend.table(b"key").put(*record)
        for name, main in ((b"scheduledCompactRev", scheduled), (b"finishedCompactRev", finished)):
            if main:
                backend.table(b"meta").put(name, etcd_key(revision(main, 0)))
        backend.table(b"meta").put(b"consistent_index", (77).to_bytes(8, "big"))
    return check_database(path)


def test_the_report_counts_records_and_live_keys(path):
    assert check_database(path) == Report(0, 0, 1, 0, -1, -1, ())
    assert report_of(path, [], 4, 2) == Report(0, 0, 4, 77, 4, 2, ())
    records = [put(5, 4, 2), put(5, 5, 1, b"other", 1), delete(6)]
    assert report_of(path, records) == Report(3, 1, 6, 77, 4, 2, ())


@pytest.mark.parametrize(
    ("records", "compactions", "problem"),
    [
        ([(b"k", b"")], (), "b'k' is not a revision"),
        ([(revision(2, 0), b"\n\xff")], (), "revision 2.0 is not a KeyValue"),
        ([(revision(2, 1), b"")], (), "revision 2.1: expected sub 0"),
        ([put(2, 2, 1, sub=1)], (), "revision 2.1: expected sub 0"),
        ([put(2, 2, 1), put(3, 2, 2)], (3, 3), "revision 3.0 of b'k' is newer than what compaction 3"),
        ([put(2, 2, 1), (delete(3)[0], put(0, 0, 0)[1])], (), "revision 3.0 is a tombstone with more"),
        ([delete(2)], (3, 3), "revision 2.0 is a tombstone that compaction 3"),
        ([delete(3), delete(4)], (3, 3), "revision 4.0 deletes b'k', which did not exist"),
        ([(revision(2, 0), put(3, 2, 1)[1])], (), "revision 2.0 says mod revision 3"),
        ([put(3, 2, 1)], (2, 2), "revision 3.0 has version 1, create revision 2"),
        ([put(2, 2, 1), put(3, 2, 3)], (), "revision 3.0 has version 3, create revision 2; expected 2, 2"),
        ([], (2, 3), "compaction markers: scheduled 2, finished 3"),
    ],
)
def test_the_report_names_the_record_that_contradicts_the_history(path, records, compactions, problem):
    (found,) = report_of(path, records, *compactions).problems
    assert found.startswith(problem)
