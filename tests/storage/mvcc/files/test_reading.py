"""A database file is read, copied and checked without its store."""

import json
import os
from contextlib import closing

import pytest

from kvorum.features.scrub import file_process as scrub_files
from kvorum.runtime.helpers.child import DATABASE_REPLACED
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError, NewerFormatError, fault_in
from kvorum.storage.mvcc.file_format import FORMAT_KEY
from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.storage.mvcc.lmdb.files import CommittedReader, FileIdentity, check_format
from kvorum.storage.mvcc.lmdb.library import open_file
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.walk import Walk, proven_damage
from kvorum.storage.mvcc.maintenance.check import are_consistent, check_database
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.pending_install import awaits_install
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.wal import Wal
from tests.storage.wal.logs import fill

MAP_BYTES = 1 << 26


@pytest.fixture
def path(tmp_path):
    """A database of 1.2 MB, which is copied in two parts."""
    path = tmp_path / "db"
    with closing(Store.open(str(path), clock=lambda: 0.0, synced=False)) as store, store.write() as txn:
        for number in range(12):
            txn.put(b"%d" % number, b"value" * 20_000)
    return path


def damage_a_value(path):
    path.write_bytes(path.read_bytes().replace(b"value", b"VALUE", 1))


@pytest.mark.parametrize("tables", [[], [b"meta"]], ids=["no table", "only meta"])
def test_a_file_without_the_tables_of_a_store_is_not_an_empty_store(tmp_path, tables):
    path = str(tmp_path / "db")
    with open_file(path) as env:
        for table in tables:
            env.open_db(table)
    with pytest.raises(BackendError, match="lacks the tables key and meta"):
        check_database(path)


def test_a_copy_has_all_records(path):
    sizes = []
    with CommittedReader(str(path), MAP_BYTES, None) as view:
        records = [record for table in view.tables for record in view.records(table)]
        assert view.verify(sizes.append) == len(records) <= view.count_records()
        assert (len(sizes), sum(sizes)) == (5, sum(len(key + value) for key, value in records))
        assert sum(sizes) < view.size_in_use < path.stat().st_size
        view.copy_to(f"{path}.copy")
        with pytest.raises(FileExistsError):
            view.copy_to(f"{path}.copy")
    assert os.stat(f"{path}.copy").st_mode & 0o777 == 0o600
    with CommittedReader(f"{path}.copy", MAP_BYTES, None) as copy:
        assert [record for table in copy.tables for record in copy.records(table)] == records
        assert (copy.revision(), copy.get(b"none", b"k"), [*copy.records(b"none")]) == (2, None, [])


def test_a_failed_copy_names_the_damaged_original(path):
    damage_a_value(path)
    view = CommittedReader(str(path), MAP_BYTES, FileIdentity.of(str(path)))
    with view, pytest.raises(DamagedDatabaseError) as raised:
        view.copy_to(f"{path}.copy")
    assert (raised.value.path, raised.value.fault) == (str(path), fault_in(str(raised.value)))


def test_only_a_later_format_fails_the_check_of_the_format(path):
    check_format(str(path))
    check_format(f"{path}.missing")
    with open_file(f"{path}.later") as env, env.begin(env.open_db(b"meta"), write=True) as txn:
        txn.put(FORMAT_KEY, b"99")
    with pytest.raises(NewerFormatError, match="has format 99"):
        check_format(f"{path}.later")


def test_a_file_is_blamed_for_a_crash_only_with_evidence(path):
    assert proven_damage(str(path), [b"key"]) is proven_damage(f"{path}.missing") is None
    assert f"{path} is damaged: it has lost" in str(proven_damage(str(path), [b"key", b"other"]))
    os.truncate(path, 1 << 18)
    assert "truncated" in proven_damage(str(path)).fault


def test_a_scrub_tells_damage_from_a_replaced_or_deleted_file(path, capsys):
    folder = str(path.with_name("wal"))
    with closing(Wal.create(folder, b"m", disk=OsDisk(synced=False), segment_bytes=8192)) as wal:
        fill(wal, 1)
        log = [folder, folder, wal.segment_paths()[0]]
    data, lock = FileIdentity.of(str(path))

    def scrub(*arguments):
        status = scrub_files.main([*map(str, (path, MAP_BYTES, *arguments))])
        found = json.loads(capsys.readouterr().out)
        return status, len(found["faults"]), found["log_files"], found["records"] >= 12

    assert scrub(data, lock) == (0, 0, 0, True)
    assert scrub(data, lock, *log, 2) == (0, 0, 1, True)
    assert scrub(data + 1, lock) == (DATABASE_REPLACED, 0, 0, False)
    damage_a_value(path)
    assert scrub(data, lock, *log, 3) == (0, 2, 1, False)
    path.unlink()
    assert scrub(data, lock) == (1, 0, 0, False)


def put(main, create, version, sub=0):
    return revision(main, sub), encode(b"k", create, main, version, b"v", 0)


def delete(main):
    return revision(main, 0, True), encode_key(b"k")


@pytest.mark.parametrize(
    ("records", "finished", "scheduled", "is_valid"),
    [
        ([put(2, 2, 1), put(3, 2, 2), delete(4), put(5, 5, 1), (revision(9, 0), b"")], 0, 0, True),
        ([put(2, 2, 1), put(3, 2, 3)], 0, 0, False),
        ([put(2, 2, 1), delete(3), put(4, 2, 2)], 0, 0, False),
        ([put(2, 2, 1), delete(3), delete(4)], 0, 0, False),
        ([put(2, 2, 1), put(3, 2, 2)], 2, 3, True),
        ([put(2, 2, 1), put(3, 2, 2)], 3, 3, False),
        ([put(3, 2, 2)], 0, 2, True),
        ([put(3, 2, 2)], 0, 1, False),
        ([put(3, 2, 1)], 0, 2, False),
        ([put(3, 4, 2)], 0, 4, False),
        ([put(3, 3, 1, sub=1)], 0, 3, True),
        ([put(3, 3, 1, sub=1)], 0, 2, False),
        ([delete(3)], 3, 3, True),
        ([delete(3)], 2, 2, False),
        ([delete(3)], 4, 4, False),
        ([(delete(3)[0], encode(b"k", 0, 0, 1, b"", 0))], 3, 3, False),
        ([(revision(2, 0), put(3, 2, 1)[1])], 0, 0, False),
        ([(revision(2, 0), b"\n\xff")], 0, 0, False),
        ([(b"short", b"")], 0, 0, False),
    ],
)
def test_a_history_must_agree_with_its_compactions(records, finished, scheduled, is_valid):
    assert are_consistent(records, finished, scheduled) is is_valid


def test_damaged_keys_do_not_hide_that_a_snapshot_awaits_its_installation(path):
    with closing(PageFile(str(path))) as pages, path.open("r+b") as file:
        file.seek(Walk(pages, pages.newest_meta()).tables()[b"key"].root * pages.page_bytes)
        file.write(bytes(pages.page_bytes))
    assert awaits_install(str(path), 5)
