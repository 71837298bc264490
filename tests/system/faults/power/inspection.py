"""Checks of a member's database as a power cut has left it. They work on a copy."""

import shutil
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import lmdb
from lmdb.verify import verify

from kvorum.storage.mvcc.checksum import META_TABLE
from kvorum.storage.mvcc.file_format import FORMAT_KEY
from kvorum.storage.mvcc.sync_record import needs_roll_back, roll_back


def inspect(database: Path, seen: Counter[str]) -> int:
    """Check LMDB's trees and free list at the last synced commit. Returns its format, or 0 without one."""
    with TemporaryDirectory(prefix="kvorum-power-cuts-") as folder:
        copy = str(shutil.copyfile(database, Path(folder, "db")))
        if needs_roll_back(copy):
            seen["databases that needed a rollback"] += 1
            seen["databases that were broken before the rollback"] += bool(_problems(copy))
            roll_back(copy)
        problems = _problems(copy)
        assert not problems, f"the last synced commit of {database} is damaged: {problems[:3]}"
        return _format(copy)


def _problems(path: str) -> list[str]:
    try:
        return verify(path, False)
    except Exception as error:  # a page that never reached the disk can have any contents
        return [repr(error)]


def _format(path: str) -> int:
    with lmdb.open(path, subdir=False, readonly=True, lock=False, max_dbs=1) as env, env.begin() as txn:
        if txn.get(META_TABLE) is None:
            return 0
        return int(txn.get(FORMAT_KEY, b"0", env.open_db(META_TABLE, txn, create=False)))
