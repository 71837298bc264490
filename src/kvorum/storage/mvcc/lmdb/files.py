"""Access to database files outside the store: reading one beside its writer, and writing a new one in bulk.

``CommittedReader`` is for a process beside the member's. Through the lock file beside the database, LMDB lets
it read the last committed state while the member continues to write. Until the reader closes, the member
cannot reuse freed pages, so its file grows by what it writes meanwhile. The reader sees a single commit and
finds its consistent index in it, but cannot choose the commit. The member may replace the file while the
reader opens it (``Store.install``). To avoid combining one database's data with another's lock, the reader
compares both files with the expected ones after its transaction has begun.

``BulkWriter`` creates a database from sorted records. Nothing is durable before ``finish``, and an unfinished
file is unusable.
"""

import os
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, nullcontext, suppress
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple, final

import lmdb

from kvorum.base.limits import INITIAL_MAP_BYTES, MAP_HEADROOM_BYTES
from kvorum.base.steps import finish
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import (
    FINISHED_COMPACT,
    SCHEDULED_COMPACT,
    has_unsynced_commits,
    readable_file,
    recover_file,
)
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError, NewerFormatError
from kvorum.storage.mvcc.lmdb.copying import copy_tables
from kvorum.storage.mvcc.lmdb.library import cause_of, open_file
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.walk import check_in_steps, check_structure, proven_damage
from kvorum.storage.mvcc.records import RecordFile, TableRecords
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.unfinished import UNFINISHED_REVISION, without_unfinished
from kvorum.storage.own_directory import check_not_replaced

BULK_COMMIT_RECORDS: Final = 100_000
"""Records between two commits of a new database. LMDB keeps the pages of a write transaction in memory."""
_BULK_COMMIT_BYTES: Final = 1024 * 1024
BULK_SYNC_BYTES: Final = 64 * 1024 * 1024
"""After a new database has grown by this, a thread syncs it. So the disk works while more records come, and
the last sync is short."""
_PROGRESS_BYTES: Final = 256 * 1024


class FileReplacedError(Exception):
    """The database is not the expected file any more; get its identity again and retry."""


class FileIdentity(NamedTuple):
    """The inodes of a database's data file and lock file."""

    data: int
    lock: int

    @classmethod
    def of(cls, path: str) -> FileIdentity:
        """Return the identity of the files that now exist at a path.

        Raises:
            OSError: a file does not exist, or the member's directory is replaced.
        """
        check_not_replaced(path)
        try:
            return cls(os.stat(path).st_ino, os.stat(lock_path(path)).st_ino)
        except FileNotFoundError as error:
            if error.filename == lock_path(path):
                raise FileNotFoundError(f"{error.filename} was deleted: restart the member") from None
            raise FileNotFoundError(
                f"the database {path} was deleted, and only the running member still has it: save it with"
                " `kvorumctl snapshot save --allow-stale` BEFORE you stop the member"
            ) from None


class CommittedTables:
    """The tables of one commit, in a read transaction that the caller ends."""

    def __init__(self, path: str, txn: lmdb.Transaction[bytes], tables: dict[bytes, TableRecords]) -> None:
        self._path: Final = path
        self._txn: Final = txn
        self._tables: Final = tables

    @property
    def tables(self) -> list[bytes]:
        return list(self._tables)

    def get(self, table: bytes, key: bytes) -> bytes | None:
        return self._tables[table].get(self._txn, key) if table in self._tables else None

    def records(self, table: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of a table in order, none if the table does not exist.

        Changes of an unfinished revision are left out.

        Raises:
            DamagedDatabaseError: at a damaged record, or at the end if records are missing, stale or surplus.
        """
        if table not in self._tables:
            return iter(())
        return without_unfinished(table, self.all_records(table), lambda name: self.get(META_TABLE, name))

    def all_records(self, table: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Do the same for a table that exists, but include the changes of an unfinished revision."""
        return self._tables[table].iterate(self._txn, is_whole=True)

    def revisions(self) -> Iterator[tuple[list[bytes], list[bytes]]]:
        """Yield the same as ``records`` for the table ``key``, but as ``TableRecords.batches``."""
        unfinished = self.get(META_TABLE, UNFINISHED_REVISION)
        for keys, stored in self._tables[KEY_TABLE].batches(self._txn, b"", is_whole=True):
            end = len(keys) if unfinished is None else bisect_left(keys, unfinished)
            yield (keys, stored) if end == len(keys) else (keys[:end], stored[:end])

    def check_is_store(self) -> None:
        """Raise BackendError unless the tables of every store were found. A copy would be empty otherwise."""
        if not {KEY_TABLE, META_TABLE} <= self._tables.keys():
            raise BackendError(
                f"the database {self._path} lacks the tables key and meta: it has {self.tables}"
            )

    def revision(self) -> int:
        """Return the newest revision that has a record or was compacted, even if it is unfinished."""
        last = self._tables[KEY_TABLE].last_key(self._txn)
        marks = (self.get(META_TABLE, name) for name in (SCHEDULED_COMPACT, FINISHED_COMPACT))
        compacted = [main_of(mark) for mark in marks if mark]  # etcd's form also begins with the revision
        return max(1, main_of(last) if last else 0, *compacted)


@final
class CommittedReader(CommittedTables):
    """The last committed state of a database that another process has open. Use it as a context manager.

    Args:
        map_bytes: address space, as much as the writer has.
        expected: the identity that the files must have; None for a database that no process has open.
        only: the tables whose structure is checked first, if no process has the file open; None for all.

    Raises:
        FileReplacedError: the files have another identity.
        BackendError: the files cannot be opened.
        DamagedDatabaseError: here, and from every read that meets damage (``records.py``).
    """

    def __init__(
        self, path: str, map_bytes: int, expected: FileIdentity | None, only: Collection[bytes] | None = None
    ) -> None:
        self._expected: Final = expected
        try:
            if expected is not None and FileIdentity.of(path) != expected:
                raise FileReplacedError(path)
            with readable_file(path, only) if expected is None else nullcontext(path) as readable:
                self._env: Final = open_file(
                    readable, map_size=map_bytes, readonly=True, lock=expected is not None
                )
            try:
                self._env.reader_check()  # killed readers fill LMDB's table while the member commits nothing
                txn = self._env.begin()
                if expected is not None and FileIdentity.of(path) != expected:
                    raise FileReplacedError(path)
                self._file: Final = RecordFile(path, self._env, txn)
                super().__init__(path, txn, self._file.tables)
            except BaseException:
                self._env.close()
                raise
        except (lmdb.Error, OSError) as error:
            if expected is None and only is not None and isinstance(error, lmdb.Error):
                check_structure(path, as_synced=True)  # LMDB also looks at the roots of the other trees
            if expected is not None and isinstance(error, lmdb.Error) and (damage := proven_damage(path)):
                raise damage from error
            raise BackendError(f"cannot read the database {path} beside its writer: {error}") from error

    @property
    def has_checksums(self) -> bool:
        """Whether the file has format 5 or a later one."""
        return self._file.is_checked

    @property
    def size_in_use(self) -> int:
        stats = [self._txn.stat(table.db) for table in self._tables.values()]
        return sum(s["psize"] * (s["branch_pages"] + s["leaf_pages"] + s["overflow_pages"]) for s in stats)

    def count_records(self) -> int:
        return sum(self._txn.stat(table.db)["entries"] for table in self._tables.values())

    def verify(self, progress: Callable[[int], None] | None = None) -> int:
        """Verify checksum, order, count and digest of the records of all tables. Returns their number.

        ``progress`` is called after about every 256 KiB with the bytes since its last call, and may sleep.
        Raises DamagedDatabaseError.
        """
        count = size = 0
        for table in self._tables:
            for key, value in self.all_records(table):
                count += 1
                size += len(key) + len(value)
                if size >= _PROGRESS_BYTES and progress is not None:
                    progress(size)
                    size = 0
        if progress is not None:
            progress(size)
        return count

    def copy_to(self, path: str) -> None:
        """Copy the database durably to a new file, leaving out its free pages.

        The copy has the state that this reader sees. It keeps the original checksums, and is verified.

        Raises:
            OSError: the disk failed or is full.
            DamagedDatabaseError: the database is damaged.
        """
        try:
            map_bytes = self._env.info()["map_size"] + MAP_HEADROOM_BYTES
            copy_tables(self._txn, self._tables.values(), path, map_bytes)
            only = None if self._expected is None else [META_TABLE]  # a member checks the pages that it opens
            with CommittedReader(path, INITIAL_MAP_BYTES, None, only) as copy:
                copy.verify()
        except (lmdb.Error, DamagedDatabaseError, OverflowError, MemoryError) as error:
            self._check_beside_writer()  # LMDB has many errors for a damaged page
            if isinstance(self._file.explain(error), DamagedDatabaseError):
                self.verify()  # only the original can tell which of the two files is damaged
            fault = error.fault if isinstance(error, DamagedDatabaseError) else cause_of(error, path)
            raise OSError(f"cannot copy the database to {path}: {fault}") from error

    def _check_beside_writer(self) -> None:
        """Check the structure of a file that a member has open. Any other was checked at the start."""
        if self._expected is not None:
            with suppress(OSError), closing(PageFile(self._file.path)) as file:
                if file.inode == self._expected.data:
                    finish(check_in_steps(file))

    def close(self) -> None:
        """Close the file; its writer can then reuse the pages."""
        self._txn.abort()
        self._env.close()

    def __enter__(self) -> CommittedReader:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def check_format(path: str) -> None:
    """Raise NewerFormatError if a later release has written a database that no process has open.

    The caller holds the lock of the member's directory. So unsynced commits are undone in the file itself if
    it is writable, which saves each reader a copy.
    """
    with suppress(BackendError, OSError):
        if has_unsynced_commits(path):
            recover_file(path)
    try:
        CommittedReader(path, INITIAL_MAP_BYTES, None, [META_TABLE]).close()
    except NewerFormatError:
        raise
    except BackendError:
        pass  # the code that needs the database reports that it is missing or damaged


@final
class BulkTable:
    """A table of a new database, with the methods of ``backend.Table`` that packages use to fill theirs."""

    def __init__(self, writer: BulkWriter, name: bytes) -> None:
        self._writer = writer
        self.name: Final = name

    def get(self, key: bytes) -> bytes | None:
        return self._writer.get(self.name, key)

    def put(self, key: bytes, value: bytes, is_adjacent: bool = False) -> None:
        self._writer.put(self.name, key, value)

    def delete(self, key: bytes) -> bool:
        return self._writer.delete(self.name, key)

    def iterate(self, start: bytes = b"", end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        return takewhile(
            lambda record: end is None or record[0] < end, self._writer.records(self.name, start)
        )


def _for_one_commit(
    first: tuple[bytes, bytes], others: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    left = _BULK_COMMIT_BYTES
    for record in chain([first], islice(others, BULK_COMMIT_RECORDS - 1)):
        yield record
        left -= len(record[1])
        if left <= 0:
            return


@final
class BulkWriter:
    """Writes a new database file. Call ``finish``, or call ``abandon`` and remove the file.

    Args:
        path: the file to create; it must not exist.
        expected_bytes: the approximate final size; the file may become four times as large.

    Raises BackendError.
    """

    def __init__(self, path: str, expected_bytes: int) -> None:
        assert not os.path.exists(path), "the database file exists already"
        self._path: Final = path
        map_bytes = max(INITIAL_MAP_BYTES, 4 * expected_bytes + MAP_HEADROOM_BYTES)
        try:
            # Commits need no sync, because nothing uses the file before ``finish``.
            self._env: Final = open_file(path, map_size=map_bytes, sync=False, lock=False)
            self._txn = self._env.begin(write=True)
            self._file: Final = RecordFile(path, self._env, self._txn)
        except lmdb.Error as error:
            raise self._failed(error) from error
        self._thread: Final = ThreadPoolExecutor(1)
        self._syncing: Future[None] | None = None
        self._synced_bytes = 0

    def table(self, name: bytes) -> BulkTable:
        self._records(name)
        return BulkTable(self, name)

    def append(self, table: bytes, records: Iterable[tuple[bytes, bytes]]) -> int:
        """Write records, sorted by key, into an empty table; return their number. Raises BackendError."""
        target = self._records(table)
        source = target.sealed(records)
        total = 0
        try:
            for first in source:
                batch = _for_one_commit(first, source)
                consumed, added = self._txn.cursor(target.db).putmulti(batch, append=True)
                assert consumed == added, "records out of order"
                total += added
                self._txn.commit()
                self._txn = self._env.begin(write=True)
                self._sync_if_due()
        except (lmdb.Error, OSError) as error:
            raise self._failed(error) from error
        return total

    def _sync_if_due(self) -> None:
        size = os.path.getsize(self._path)
        if size >= self._synced_bytes + BULK_SYNC_BYTES and (self._syncing is None or self._syncing.done()):
            self._wait_for_sync()
            self._syncing, self._synced_bytes = self._thread.submit(sync_path, self._path), size

    def _wait_for_sync(self) -> None:
        """Raise the OSError of the thread's last sync. The kernel does not report it to a later one."""
        if self._syncing is not None:
            self._syncing.result()

    def get(self, table: bytes, key: bytes) -> bytes | None:
        return self._records(table).get(self._txn, key)

    def put(self, table: bytes, key: bytes, value: bytes) -> None:
        """Set the value of a key. Raises BackendError."""
        try:
            self._records(table).put(self._txn, key, value)
        except lmdb.Error as error:
            raise self._failed(error) from error

    def delete(self, table: bytes, key: bytes) -> bool:
        return self._records(table).delete(self._txn, key)

    def records(self, table: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        return self._records(table).iterate(self._txn, start)

    def finish(self) -> None:
        """Make everything durable and close the file.

        Raises:
            BackendError: the disk failed; the file is unusable.
        """
        self._records(KEY_TABLE)
        self._records(META_TABLE)
        try:
            self._file.write_digests(self._txn)
            self._txn.commit()
            self._wait_for_sync()
            sync_path(self._path)
        except (lmdb.Error, OSError) as error:
            raise self._failed(error) from error
        self._thread.shutdown()
        self._env.close()

    def abandon(self) -> None:
        self._thread.shutdown()
        self._txn.abort()
        self._env.close()

    def _records(self, name: bytes) -> TableRecords:
        try:
            return self._file.create(name, self._env, self._txn)
        except lmdb.Error as error:
            raise self._failed(error) from error

    def _failed(self, error: Exception) -> BackendError:
        return BackendError(f"cannot write the database {self._path}: {cause_of(error, self._path)}")
