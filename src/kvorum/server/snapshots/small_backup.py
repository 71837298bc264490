"""Exports a small database in the member itself, because a process would take longer to start than to work.

The export is that of the process (``storage/snapshot/export_bbolt.py``). A process keeps three risks away
from the member, which are met here as follows:

- LMDB can crash on a damaged page. So a thread first checks the structure of the tables.
- A page that is not in the kernel's cache would block the event loop. That check has just read them all.
  The file is written by a thread as well.
- The work would delay requests. It runs in short steps, and the loop is free after each of them.
"""

import asyncio
import time
from contextlib import closing
from typing import BinaryIO, Final

from kvorum.raft.codec import CodecError
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedTables
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.walk import check_in_steps
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from kvorum.storage.snapshot.export_bbolt import ExportResult, export_in_steps

SMALL_DATABASE_BYTES: Final = 64 * 1024 * 1024
"""Exporting this much takes about as long as the start of a process."""
_PAUSE_SECONDS: Final = 0.0001


class NeedsProcessError(Exception):
    """The database may be damaged, or it has grown or was replaced meanwhile."""


def _check_pages(path: str, tables: list[bytes]) -> None:
    """Check the structure of some tables. Without pauses, the loop would wait for the interpreter lock."""
    with closing(PageFile(path, may_map=True)) as file:
        for _ in check_in_steps(file, tables):
            time.sleep(_PAUSE_SECONDS)


async def export_in_member(backend: Backend, file: BinaryIO) -> ExportResult:
    """Write a backup of the last commit to a file. Nothing may be pending.

    Raises:
        NeedsProcessError: a process must begin again with another file.
        OSError: the export failed.
        BackendError: the database failed, or a record is damaged.
    """
    with backend.snapshot() as snapshot:
        assert snapshot.txn is not None
        view = CommittedTables(backend.path, snapshot.txn, backend.file.committed_tables())

        def check_open() -> None:
            if snapshot not in backend.snapshots:
                raise NeedsProcessError

        try:
            await asyncio.to_thread(_check_pages, backend.path, view.tables)
        except (BackendError, OSError) as error:
            raise NeedsProcessError from error
        check_open()
        writer = BboltWriter(file)
        try:
            for _ in export_in_steps(view, writer, with_v3=True, with_v2=True):
                await asyncio.to_thread(writer.flush)
                check_open()
            size = await asyncio.to_thread(writer.finish)
            check_open()
            return ExportResult.of(view, size, 0)
        except (OSError, CodecError) as error:
            raise OSError(f"cannot export the database: {error}") from error
