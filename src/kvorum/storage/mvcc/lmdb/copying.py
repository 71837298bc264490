"""Copies the tables of a database to a new file, with one sync for each mebibyte.

With a single sync at the end, the member's own syncs would wait until the kernel has written the whole copy.
LMDB's compacting copy cannot sync in parts. It is also slow for values that are larger than a page, because
each costs two writes and a switch between two threads.
"""

import os
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import lmdb

from kvorum.runtime.system.file_sync import sync_file
from kvorum.storage.mvcc.file_format import printable
from kvorum.storage.mvcc.lmdb.library import open_file
from kvorum.storage.mvcc.records import TableRecords

_PART_BYTES: Final = 1024 * 1024
"""One part is written while the previous one is synced, so other syncs on the disk wait for two at most."""


def copy_tables(
    source: lmdb.Transaction[bytes], tables: Iterable[TableRecords], path: str, map_bytes: int
) -> None:
    """Create a durable database with the records as they are stored. Their checksums are not verified.

    Raises lmdb.Error or OSError.
    """
    with (
        open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file,
        open_file(path, map_size=map_bytes, sync=False, lock=False) as target,
        ThreadPoolExecutor(1) as thread,
    ):
        syncing = None
        for _ in _commit_in_parts(source, tables, target):
            if syncing is not None:
                syncing.result()
            syncing = thread.submit(sync_file, file.fileno(), data_only=True)
        assert syncing is not None, "even an empty database has a last part"
        syncing.result()


def _commit_in_parts(
    source: lmdb.Transaction[bytes], tables: Iterable[TableRecords], target: lmdb.Environment
) -> Iterator[None]:
    txn, size = target.begin(write=True), 0
    for table in tables:
        db = target.open_db(table.name, txn)
        put = txn.cursor(db).put
        for key, stored in source.cursor(table.db):
            if not put(key, stored, append=True):
                raise lmdb.CorruptedError(f"the table {printable(table.name)} is out of order")
            size += len(key) + len(stored)
            if size >= _PART_BYTES:
                txn.commit()
                yield
                txn, size = target.begin(write=True), 0
                put = txn.cursor(db).put
        if txn.stat(db)["entries"] != source.stat(table.db)["entries"]:
            raise lmdb.CorruptedError(f"the table {printable(table.name)} has a wrong number of records")
    txn.commit()
    yield
