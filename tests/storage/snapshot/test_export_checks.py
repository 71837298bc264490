"""An export has all that the store has, or it fails. It does not matter which release of LMDB reads it."""

import asyncio
import io
import shutil
import struct
from pathlib import Path

import lmdb
import pytest

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.export_bbolt import export
from kvorum.tools.utl.backup import read_backup
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member

KEYS = 57


def filled(path, keys=KEYS):
    store = Store.open(str(path), clock=lambda: 0.0)
    for number in range(keys):
        with store.write() as txn:
            txn.put(b"%d" % number, b"value")
    store.commit()
    return store


def export_file(path):
    with CommittedReader(str(path), INITIAL_MAP_BYTES, None) as view:
        export(view, io.BytesIO())


def test_a_table_that_ends_early_is_not_exported(tmp_path):
    path = tmp_path / "db"
    filled(path).close()
    # A leaf's header has its flags, and then the end of its list of records, two bytes for each.
    whole, short = (struct.pack("<HH", 2, 16 + 2 * count) for count in (KEYS, KEYS - 5))
    path.write_bytes(path.read_bytes().replace(whole, short))
    with pytest.raises(BackendError, match=r"is damaged: .*page .* \(in the table key\)"):
        export_file(path)


def test_a_database_whose_tables_are_not_found_is_not_exported(tmp_path):
    with lmdb.open(str(tmp_path / "db"), subdir=False, max_dbs=1) as env:
        env.open_db(b"other")
    with pytest.raises(BackendError, match="is damaged: it lacks the table meta, and has other"):
        export_file(tmp_path / "db")


@pytest.mark.long
@pytest.mark.parametrize("direct", [False, True], ids=["bbolt", "direct"])
def test_an_export_that_is_older_than_the_store_is_refused(tmp_path, direct):
    """Another file has taken the name of the database, so the member and its export read different data."""
    store = filled(tmp_path / "db")
    filled(tmp_path / "older", 3).close()
    for suffix in ("", "-lock"):
        shutil.move(tmp_path / f"older{suffix}", tmp_path / f"db{suffix}")
    with pytest.raises(
        OSError, match=f"the copy has revision 4 .* applied revision {KEYS + 1} .* is damaged"
    ):
        asyncio.run(SnapshotSource(store, str(tmp_path)).open_for_member(direct=direct))
    store.close()


def test_an_unknown_release_of_lmdb_is_refused_before_a_file_is_written(tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb, "version", lambda: (1, 1, 0))
    with pytest.raises(BackendError, match=r"uses LMDB 1\.1\.0, .* only LMDB 0\.9 and 1\.0"):
        filled(tmp_path / "db")
    assert not (tmp_path / "db").exists()


@pytest.mark.slow
def test_a_member_works_with_lmdb_1_0(tmp_path: Path):
    env, backup = {"LMDB_DEFAULT_LIB_VERSION": "1"}, tmp_path / "backup.db"
    with Member(process.kvorum(), tmp_path / "m.etcd", flags=("--snapshot-count=5",), env=env) as member:
        with Client(member.endpoint) as client:
            for number in range(12):
                client.put(b"%d" % number, b"value")
        member.kill()
        member.start()
        Etcdctl(member.endpoint).run("defrag")
        Etcdctl(member.endpoint).run("snapshot", "save", str(backup))
        member.stop()
    database = member.data_dir / "member/snap/db"
    assert is_lmdb_file(str(database))
    assert read_backup(backup).totalKey == read_backup(database).totalKey == 12
    assert check_database(str(database)).keys == 12
    database.write_bytes(database.read_bytes()[:8192])
    with pytest.raises(DamagedDatabaseError, match="it is truncated"):
        check_database(str(database))
