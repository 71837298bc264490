"""The database file: an LMDB environment in which one write transaction is always open.

Changes are written into that transaction on the event loop's thread, and reads use the same transaction. So
reads need no copy of the uncommitted data. ``commit`` ends the transaction and opens the next one. Changes
that must be consistent are made between two commits: after a crash, the file has either all of them or none.

In a tool, a commit is durable when it returns. In a member it becomes durable later (``syncs.py``).

When to commit (``due_in``): after ``batch_interval_seconds``, or after ``batch_limit`` operations, as in
etcd, but not before the last commit is durable. A commit blocks the event loop while it writes to the
kernel's cache, so it always follows after ``commit_bytes``.

The map: LMDB reserves address space for the database and cannot grow it inside a transaction. A transaction
that finds the map full can only be aborted, and all its changes are lost. So the map grows between two
transactions, long before it is full: its size is at least twice the used size plus ``MAP_HEADROOM_BYTES``.
A member's writers wait for that moment, because all its commits must be durable then.

Long readers use a ``BackendSnapshot``, a read transaction on the committed state, on any thread. The map
cannot grow while one is open. If it must grow, the snapshots are closed and their readers get
``SnapshotExpiredError``.

``swap_contents`` puts another database in place of this one, while all ``Backend`` and ``Table`` objects stay
valid. A member uses it to install a snapshot that another member has sent.

A failed commit is never retried: after a failed fsync the kernel may have dropped the unwritten pages and
report success the next time. The backend is then unusable, each call raises BackendError, and the process
must stop. The disk holds the last durable commit.
"""

import shutil
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain, islice
from os import path as paths
from tempfile import TemporaryDirectory
from threading import Lock
from typing import TYPE_CHECKING, Final, final

import lmdb

from kvorum.base.limits import (
    BACKEND_BATCH_INTERVAL_SECONDS,
    BACKEND_BATCH_LIMIT,
    INITIAL_MAP_BYTES,
    MAP_HEADROOM_BYTES,
    MAX_COMMIT_BYTES,
)
from kvorum.base.tables import V2_TABLE_PREFIX
from kvorum.runtime import failpoint
from kvorum.runtime.system.file_sync import FULL_SYNC, sync_path
from kvorum.storage.layout import OLD_DATABASE_FILE
from kvorum.storage.lock_files import reserve_lock_file
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.library import cause_of, open_file
from kvorum.storage.mvcc.lmdb.walk import check_structure, writable_ranges
from kvorum.storage.mvcc.records import RecordFile, TableRecords
from kvorum.storage.mvcc.sync_record import Sync, SyncRecord, needs_roll_back, roll_back
from kvorum.storage.mvcc.syncs import MAX_UNSYNCED_COMMITS, Syncs

if TYPE_CHECKING:
    from lmdb import _Database

MAX_TABLE_KEY_BYTES: Final = 511
"""LMDB's limit for keys. Clients' keys are stored in values, so it does not restrict them."""

# Keys of the table ``meta``. Names and formats are those of etcd's bucket (``server/mvcc/kvstore.go``,
# ``server/etcdserver/cindex``).
CONSISTENT_INDEX: Final = b"consistent_index"
TERM: Final = b"term"
CONF_STATE: Final = b"confState"
SCHEDULED_COMPACT: Final = b"scheduledCompactRev"
FINISHED_COMPACT: Final = b"finishedCompactRev"

CHANGE_OVERHEAD_BYTES: Final = 8192
"""How much a change adds to the open transaction besides its data, roughly: LMDB copies whole pages.
``Backend.change_bytes`` is higher for a file with larger pages."""
_BATCH_BYTES: Final = 1024 * 1024
"""Target size of a batch of records: copying it takes less than a millisecond."""
_UNMEASURED_RECORDS: Final = 8
"""Number of records read before their size is checked; each may have MAX_REQUEST_BYTES."""
BBOLT_RECORD_BYTES: Final = 33
"""What a KeyValue takes in etcd's file besides its own bytes: a leaf element of 16, and a revision of 17."""
_PAGE_COUNTERS: Final = ("branch_pages", "leaf_pages", "overflow_pages")
_LEASE_TABLE: Final = b"lease"
_BBOLT_LEASE_BYTES: Final = 28
"""The least that a lease takes in etcd's file: a leaf element of 16, a key of 8, and a record of 4."""

ReadError: Final = lmdb.Error


@final
class Table:
    """A named table of the database, read and written in the open transaction.

    The record of an adjacent put is buffered until the table's next use or the commit. So a record that each
    log entry replaces, such as the v2 store's index, is verified and written only once for each commit.

    All methods raise DamagedDatabaseError if they meet a damaged record (``records.py``).
    """

    __slots__ = ("_backend", "_buffered_key", "_buffered_value", "_records", "name")

    def __init__(self, backend: Backend, records: TableRecords) -> None:
        self._backend = backend
        self._records = records
        self._buffered_key = self._buffered_value = b""
        self.name: Final = records.name

    def rebind(self, records: TableRecords) -> None:
        """Use the table of another database, after ``Backend.swap_contents``."""
        self._records = records
        self._buffered_key = self._buffered_value = b""

    def flush(self) -> None:
        """Write the buffered record. It is kept after an error, so that no commit can succeed without it."""
        if self._buffered_key:
            self._write(self._buffered_key, self._buffered_value)
            self._buffered_key = self._buffered_value = b""

    def _write(self, key: bytes, value: bytes) -> None:
        try:
            self._records.put(self._backend.txn, key, value)
        except lmdb.Error as error:
            raise self._backend.fail("write", error) from error

    def get(self, key: bytes) -> bytes | None:
        self.flush()
        return self._records.get(self._backend.txn, key)

    def put(self, key: bytes, value: bytes, is_adjacent: bool = False) -> None:
        """Set the value of a key, which must have 1 to 511 bytes. See ``BackendTable.put``.

        Raises:
            ValueError: the key has another length; nothing was written.
            BackendError: the disk failed.
        """
        if not 0 < len(key) <= MAX_TABLE_KEY_BYTES:
            raise ValueError(f"a key of {len(key)} bytes for the table {self.name.decode()}")
        backend = self._backend
        if backend.changed is not None:
            backend.changed.add((self.name, key))
        if not is_adjacent or key != self._buffered_key:
            self.flush()
        if is_adjacent:
            self._buffered_key, self._buffered_value = key, value
        else:
            self._write(key, value)
        backend.note_changes(1, len(key) + len(value) + (0 if is_adjacent else backend.change_bytes))

    def delete(self, key: bytes) -> bool:
        self.flush()
        backend = self._backend
        if backend.changed is not None:
            backend.changed.add((self.name, key))
        try:
            deleted = self._records.delete(backend.txn, key)
        except lmdb.Error as error:
            raise backend.fail("delete", error) from error
        backend.note_changes(1, backend.change_bytes)
        return deleted

    def iterate(self, start: bytes = b"", end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of [start, end) in order. Do not change the table or commit meanwhile."""
        self.flush()
        for key, value in self._records.iterate(self._backend.txn, start):
            if end is not None and key >= end:
                return
            yield key, value

    def chunk(self, after: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return up to ``limit`` records after the key ``after`` in order; from the first if it is empty."""
        self.flush()
        return read_chunk(self._backend.txn, self._records, after, limit)

    def __len__(self) -> int:
        self.flush()
        return self._backend.file.stat(self._backend.txn, self._records.db, "entries")

    def __bool__(self) -> bool:
        return len(self) > 0

    @property
    def size_bytes(self) -> int:
        self.flush()
        file, txn, db = self._backend.file, self._backend.txn, self._records.db
        return file.stat(txn, db, "psize") * file.stat(txn, db, *_PAGE_COUNTERS)


def recover_file(path: str) -> None:
    """Undo the unsynced commits of a crashed member, before LMDB opens the file. Raises as ``roll_back``."""
    if _may_have_record(path):
        roll_back(path, writable_ranges)


def has_unsynced_commits(path: str) -> bool:
    """Return whether ``recover_file`` would undo commits. Raises OSError."""
    return _may_have_record(path) and needs_roll_back(path)


@contextmanager
def readable_file(path: str, tables: Collection[bytes] | None = None) -> Iterator[str]:
    """Give a path that LMDB can open within the block: the unchanged file, or a recovered copy.

    ``tables`` and the errors are those of ``check_structure``.
    """
    if not has_unsynced_commits(path):
        check_structure(path, tables)
        yield path
        return
    check_structure(path, tables, as_synced=True)
    with TemporaryDirectory(prefix="kvorum-") as folder:
        copy = shutil.copyfile(path, paths.join(folder, "db"))
        try:
            recover_file(copy)
        except DamagedDatabaseError as error:
            raise DamagedDatabaseError(path, error.fault) from None
        yield copy


def _may_have_record(path: str) -> bool:
    """Return whether a file's record counts. A release of format 2 ignores it, and so makes it outdated."""
    return paths.isfile(path) and paths.basename(path) != OLD_DATABASE_FILE


@final
class Backend:
    """The LMDB environment, its open write transaction, and its tables.

    ``pending`` and ``pending_bytes`` count the changes of the open transaction. ``must_grow`` says that the
    map is too small. It can grow only between two transactions, with all commits synced, so entries wait.

    Args:
        path: the database file; its directory must exist. A lock file is created beside it.
        clock: monotonic seconds.
        batch_interval_seconds, batch_limit, commit_bytes: when a commit is due.
        map_bytes: initial address space.
        headroom_bytes: how much address space must be free, besides as much as is used.
        synced: whether LMDB's commits wait for the disk.
        member_sync: how a member syncs the file. With it, the syncs can be deferred (``syncs.py``).
        on_commit: called when a commit is durable, with the seconds of its write and its sync.
        is_new: whether this member has just written the file, so that its structure needs no check.

    Raises BackendError.
    """

    __slots__ = (
        "_batch_interval",
        "_batch_limit",
        "_clock",
        "_env",
        "_failure",
        "_handed_out",
        "_headroom",
        "_in_use",
        "_last_commit_at",
        "_map_bytes",
        "_measured",
        "_member_sync",
        "_page_bytes",
        "_record",
        "_synced",
        "before_commit",
        "change_bytes",
        "changed",
        "commit_bytes",
        "commit_seconds",
        "commits",
        "file",
        "holds",
        "key_value_bytes",
        "keys",
        "must_grow",
        "on_commit",
        "path",
        "pending",
        "pending_bytes",
        "restarted_readers",
        "size",
        "snapshots",
        "syncs",
        "txn",
    )

    txn: lmdb.Transaction[bytes]

    def __init__(
        self,
        path: str,
        *,
        clock: Callable[[], float],
        batch_interval_seconds: float = BACKEND_BATCH_INTERVAL_SECONDS,
        batch_limit: int = BACKEND_BATCH_LIMIT,
        commit_bytes: int = MAX_COMMIT_BYTES,
        map_bytes: int = INITIAL_MAP_BYTES,
        headroom_bytes: int = MAP_HEADROOM_BYTES,
        synced: bool = True,
        member_sync: Sync | None = None,
        on_commit: Callable[[float], None] | None = None,
        is_new: bool = False,
    ) -> None:
        self.path: Final = path
        self._clock = clock
        self._batch_interval, self._batch_limit = batch_interval_seconds, batch_limit
        self.commit_bytes = commit_bytes
        self._headroom = headroom_bytes
        self._synced: Final = synced
        self.on_commit = on_commit
        self.before_commit: Callable[[], None] | None = None
        """Called before each commit, to write what must be in it."""
        self._failure: BackendError | None = None
        self._handed_out: Final[dict[bytes, Table]] = {}
        self.restarted_readers: Final[set[object]] = set()
        """Long readers that had to begin again. The next defragmentation waits for their end."""
        self.snapshots: dict[BackendSnapshot, None] = {}
        self.changed: set[tuple[bytes, bytes]] | None = None
        """Table and key of the records that change, while a defragmentation needs them (``maintenance/``).
        Those of the key table are left out."""
        self.commits = 0
        self.commit_seconds = 0.0
        self.pending = self.pending_bytes = self.size = self._in_use = 0
        self.key_value_bytes = 0
        """The size of all values in the key table. The store counts them when it loads or changes them."""
        self.holds = 0
        """The number of jobs for which log entries wait."""
        self.must_grow = False
        self._last_commit_at = clock()
        self._member_sync: Final = member_sync
        self._record: SyncRecord | None = None
        self.syncs: Final = Syncs(clock, partial(self.fail, "commit"), self._report_commit)
        try:
            recover_file(path)
            if not is_new and paths.exists(path) and (paths.getsize(path) or not paths.isfile(path)):
                check_structure(path, may_map=True)
            reserve_lock_file(path)
            self._open(map_bytes, synced)
            if member_sync is not None:  # a new file is durable before it has a record
                self._env.close()
                self._open(map_bytes, False)
                self._record = SyncRecord(path, self._page_bytes, member_sync)
                self.syncs.use(self._env, self._record)
            self._begin()
        except (lmdb.Error, OSError) as error:
            raise BackendError(f"cannot open the database {path}: {cause_of(error, path)}") from error
        self.keys: TableRecords = self.file.tables[KEY_TABLE]

    def _open(self, map_bytes: int, synced: bool) -> None:
        self._env: lmdb.Environment = open_file(self.path, map_size=map_bytes, sync=synced)
        self._map_bytes: int = map_bytes
        self._page_bytes: int = int(self._env.stat()["psize"])
        try:
            self._begin()
            self.file: RecordFile = RecordFile(self.path, self._env, self.txn)
            for name in (KEY_TABLE, META_TABLE):
                self.file.create(name, self._env, self.txn)
            self.file.write_digests(self.txn)
            self.txn.commit()
        except BaseException:
            self._env.close()
            raise

    # --- the open transaction -----------------------------------------------------------------------------

    def _begin(self) -> None:
        info = self._env.info()
        self.size = (info["last_pgno"] + 1) * self._page_bytes
        self.change_bytes: int = max(CHANGE_OVERHEAD_BYTES, self._page_bytes)
        self._in_use = 0
        self._measured = -1, 0
        """``pending`` when ``size_in_use`` was computed in this transaction, and the result."""
        self._map_bytes = info["map_size"]
        wanted = 2 * self.size + (1 if self.snapshots else 2) * self._headroom  # readers must begin again
        self.must_grow = self._map_bytes < wanted
        if self.must_grow and not self.syncs.unsynced:
            self._grow_map()
        if failpoint.enabled:
            failpoint.hit("beforeStartDBTxn")
        self.txn = self._env.begin(write=True)
        if failpoint.enabled:
            failpoint.hit("afterStartDBTxn")
        self.pending = self.pending_bytes = 0

    def _grow_map(self) -> None:
        """Double the map until it is large enough, between two write transactions."""
        for snapshot in list(self.snapshots):
            snapshot.close()
        while self._map_bytes < 2 * (self.size + self._headroom):
            self._map_bytes *= 2
        self._map_again()
        self.must_grow = False

    def _map_again(self) -> None:
        assert not self.syncs.unsynced, "no reader would keep the synced commit"
        self.syncs.release()
        self._env.set_mapsize(self._map_bytes)
        self.syncs.use(self._env, self._record)

    def remap(self) -> None:
        """Unmap the pages read so far, which count as the process's memory; nothing may be pending."""
        assert not self.pending
        assert not self.snapshots
        self.txn.abort()
        self._map_again()
        self._begin()

    def suspend(self) -> None:
        """Abort the open transaction and begin no other, so that another backend can take the database.

        Nothing may be pending.
        """
        assert not self.pending
        self.txn.abort()

    def resume(self) -> None:
        """Begin a transaction again after ``suspend``, on any thread."""
        self._begin()

    def open_aside(self, path: str) -> Backend:
        """Open another database with as much address space, to exchange contents with it later.

        Raises BackendError.
        """
        return Backend(
            path,
            clock=self._clock,
            commit_bytes=self.commit_bytes,
            map_bytes=self._map_bytes,
            headroom_bytes=self._headroom,
            synced=self._synced,
            member_sync=self._member_sync,
        )

    def swap_contents(self, other: Backend) -> None:
        """Exchange databases with another backend, which must be suspended and is suspended afterwards.

        Uncommitted changes of this backend are lost and its snapshots are closed. Existing ``Table`` objects
        use the new database; tables that it lacks are created. Raises BackendError.
        """
        if self._failure is not None:
            raise self._failure
        for snapshot in list(self.snapshots):
            snapshot.close()
        self.txn.abort()
        self.syncs.release()
        self._env, other._env = other._env, self._env
        self._record, other._record = other._record, self._record
        other.file.path, other.file.on_damage = self.path, self.file.on_damage
        self.file, other.file = other.file, self.file
        self._page_bytes, other._page_bytes = other._page_bytes, self._page_bytes
        self.keys = self.file.tables[KEY_TABLE]
        try:
            self.syncs.use(self._env, self._record)
            self._begin()
            for table in self._handed_out.values():
                table.rebind(self._records_of(table.name))
        except (lmdb.Error, OSError) as error:
            raise self.fail("begin a transaction", error) from error

    def check_copy(self, copy: Backend) -> None:
        """Raise DamagedDatabaseError unless a complete and verified copy has all that was written here.

        After a lost write, the file may show a whole earlier commit, whose own digests are right. A copy that
        passes gets what this backend remembers about the records.
        """
        for name, table in self.file.tables.items():
            copied = copy.file.tables.get(name)
            if table.digest != (0 if copied is None else copied.digest):
                raise self.file.damaged(f"its table {name.decode()} has other records than were written")
            if copied is not None:
                copied.inherit(table)

    def count_records(self) -> int:
        """Return how many revisions the key table holds, including uncommitted ones."""
        return self.file.stat(self.txn, self.keys.db, "entries")

    def note_changes(self, operations: int, size_bytes: int) -> None:
        self.pending += operations
        self.pending_bytes += size_bytes

    def fail(self, what: str, error: Exception) -> BackendError:
        """Make the backend unusable; return the error to raise."""
        explained = self.file.explain(error)
        if isinstance(explained, DamagedDatabaseError):
            self._failure = explained
        elif not isinstance(self._failure, DamagedDatabaseError):  # later errors only follow from damage
            self._failure = BackendError(f"the database failed to {what}: {cause_of(error, self.path)}")
        return self._failure

    def forbid_commits(self) -> None:
        """Refuse all later commits, because the open transaction may contain a part of a failed entry."""
        self._failure = self._failure or BackendError("the member has failed")

    @property
    def has_failed(self) -> bool:
        return self._failure is not None

    @property
    def unsynced_commits(self) -> int:
        """The commits that are not durable. If ``commit_bytes`` is reduced, several of them count as one."""
        return self.syncs.unsynced * self.commit_bytes // MAX_COMMIT_BYTES

    @property
    def is_held(self) -> bool:
        """Whether no further log entry may be applied now, because the syncs must catch up."""
        return self.holds > 0 or self.must_grow or self.unsynced_commits >= MAX_UNSYNCED_COMMITS

    def commit(self) -> None:
        """Commit everything written so far. Other readers see it at once; ``syncs`` knows when it is durable.

        Raises:
            BackendError: the disk failed, now or before. All changes since the last commit may be lost.
        """
        if self._failure is not None:
            raise self._failure
        if self.before_commit is not None:
            if failpoint.enabled:
                failpoint.hit("commitBeforePreCommitHook")
            self.before_commit()
            if failpoint.enabled:
                failpoint.hit("commitAfterPreCommitHook")
        for table in self._handed_out.values():
            table.flush()
        started = self._clock()
        try:
            if failpoint.enabled:
                failpoint.hit("backend_before_commit")
            self.file.write_digests(self.txn)
            self.txn.commit()
            self.syncs.committed()
            if FULL_SYNC and self._synced and self._record is None:
                sync_path(self.path)  # LMDB leaves its last write in the drive's cache
        except (lmdb.Error, OSError) as error:
            raise self.fail("commit", error) from error
        try:
            if failpoint.enabled:
                failpoint.hit("backend_after_commit")
            # A process that died as a ``CommittedReader`` would prevent the reuse of pages.
            self._env.reader_check()
            self._begin()
        except (lmdb.Error, OSError, OverflowError) as cause:  # a bad meta page can have any size
            raise self.fail("begin a transaction", cause) from cause
        self._last_commit_at = self._clock()
        self.commit_seconds = self._last_commit_at - started
        self.commits += 1
        if not self.syncs.is_deferred:
            self._report_commit(0.0)

    def _report_commit(self, sync_seconds: float) -> None:
        if self.on_commit is not None:
            self.on_commit(self.commit_seconds + sync_seconds)

    def due_in(self, now: float) -> float:
        """Return the seconds until pending changes must be committed; zero or less means now."""
        if self.pending_bytes >= self.commit_bytes:
            return 0.0
        if self.syncs.unsynced:
            return self._batch_interval  # another commit would be durable no sooner
        if self.pending >= self._batch_limit or self.must_grow:
            return 0.0
        return self._last_commit_at + self._batch_interval - now

    def close(self) -> None:
        """Commit, unless the backend has failed, and close the file.

        Raises:
            BackendError: that commit failed; the file is closed nevertheless.
        """
        try:
            if self._failure is None:
                self.commit()
                self.syncs.finish()
        except OSError as error:
            raise self.fail("commit", error) from error
        finally:
            self.abandon()

    def abandon(self) -> None:
        """Close the file without a commit, as a crash would."""
        for snapshot in list(self.snapshots):
            snapshot.close()
        self.txn.abort()
        self._env.close()
        if self._record is not None:
            self._record.close()
        self._failure = self._failure or BackendError("the database is closed")

    # --- tables, readers, sizes ---------------------------------------------------------------------------

    def table(self, name: bytes) -> Table:
        table = self._handed_out.get(name)
        if table is None:
            table = self._handed_out[name] = Table(self, self._records_of(name))
        return table

    def table_names(self) -> set[bytes]:
        return set(self.file.tables)

    def _records_of(self, name: bytes) -> TableRecords:
        if name not in self.file.tables:
            if self._failure is not None:
                raise self._failure  # py-lmdb crashes if it opens a table in a transaction that has ended
            self.note_changes(1, 2 * self.change_bytes)
        try:
            return self.file.create(name, self._env, self.txn)
        except lmdb.Error as error:
            raise self.fail(f"make the table {name!r}", error) from error

    def snapshot(self) -> BackendSnapshot:
        """Commit pending changes and open a read transaction on the result."""
        if self.pending:
            self.commit()
        if self._failure is not None:
            raise self._failure
        snapshot = BackendSnapshot(self, self._env.begin(), self.file.committed_tables())
        self.snapshots[snapshot] = None
        return snapshot

    @property
    def handle(self) -> int:
        """A member's open file, which outlasts a deletion of its name. It is -1 in a tool."""
        return -1 if self._record is None else self._record.handle

    @property
    def map_bytes(self) -> int:
        return self._map_bytes

    @property
    def size_in_use(self) -> int:
        """Bytes of pages that hold data in the open transaction. ``size`` also counts free pages."""
        if self._measured[0] != self.pending:
            self._measured = self.pending, self._size_of([table.db for table in self.file.tables.values()])
        return self._measured[1]

    def _size_of(self, tables: Iterable[_Database]) -> int:
        return (2 + sum(map(self._pages_of, (None, *tables)))) * self._page_bytes

    def _pages_of(self, table: _Database | None) -> int:
        return self.file.stat(self.txn, table, *_PAGE_COUNTERS)

    @property
    def quota_used_bytes(self) -> int:
        """What the quota counts: the pages in use, but for keys and leases at most the least that etcd needs.

        LMDB gives each value of more than half a page whole pages of its own, but bbolt packs such values.
        So the same keys can take twice the space here, and data that fits in etcd would exceed its quota.

        The first page of each table does not count: etcd keeps small tables in a common page, and its users
        choose quotas of a few pages for tests. As in etcd, the v2 tree does not count. It has its own limit.
        """
        tables = [
            table.db for name, table in self.file.tables.items() if not name.startswith(V2_TABLE_PREFIX)
        ]
        used = self._size_of(tables) - len(tables) * self._page_bytes
        used -= self._excess_of(self.keys.db, BBOLT_RECORD_BYTES, self.key_value_bytes)
        if (leases := self.file.tables.get(_LEASE_TABLE)) is not None:
            used -= self._excess_of(leases.db, _BBOLT_LEASE_BYTES, 0)
        return max(used, self._page_bytes)

    def _excess_of(self, table: _Database, record_bytes: int, more_bytes: int) -> int:
        """Return by how much a table's pages, without the first, exceed the size of its records in etcd."""
        in_etcd = self.file.stat(self.txn, table, "entries") * record_bytes + more_bytes
        return max(0, (self._pages_of(table) - 1) * self._page_bytes - in_etcd)

    def has_room_for(self, cost_bytes: int, quota_bytes: int) -> bool:
        """Return whether ``cost_bytes`` more fit into a quota. Changes since the last tick may not count."""
        if self.size + self.pending_bytes + cost_bytes < quota_bytes:
            return True
        if not self._in_use:
            self._in_use = self.quota_used_bytes
        return self._in_use + cost_bytes < quota_bytes

    def count_uncommitted(self) -> None:
        """Make ``has_room_for`` measure again, so that it includes all changes until now."""
        self._in_use = 0


# --- long readers ------------------------------------------------------------------------------------------


class SnapshotExpiredError(Exception):
    """The snapshot was closed, possibly because the map had to grow; its reader can begin again."""


@final
class BackendSnapshot:
    """The committed state at one moment, for long readers on any thread.

    Close it soon: while it is open, LMDB cannot reuse freed pages, so the file grows.
    """

    def __init__(
        self, backend: Backend, txn: lmdb.Transaction[bytes], tables: dict[bytes, TableRecords]
    ) -> None:
        self._backend = backend
        self.txn: lmdb.Transaction[bytes] | None = txn
        self._tables = tables
        self._lock = Lock()
        self._begun: Final[dict[tuple[bytes, bytes], Iterator[tuple[bytes, bytes]]]] = {}
        """The reads that began with a table's first record, by the table and the last key returned."""
        self._batches: Final[dict[bytes, Iterator[tuple[list[bytes], list[bytes]]]]] = {}

    @property
    def tables(self) -> list[bytes]:
        return sorted(self._tables)

    def chunk(self, table: bytes, after: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return up to ``limit`` records of a table in order, fewer if they are large, none after the last.

        They begin after the key ``after``, or with the first record if it is empty.

        Raises:
            DamagedDatabaseError: also at the end of a table that was read whole, if its digest is wrong.
            SnapshotExpiredError: the snapshot was closed, possibly because the map had to grow.
        """
        with self._lock:
            txn = self.txn
            if txn is None:
                raise SnapshotExpiredError
            records = self._begun.pop((table, after), None)
            if records is None:
                if after:
                    return read_chunk(txn, self._tables[table], after, limit)
                records = self._tables[table].iterate(txn, is_whole=True)
            if chunk := take_batch(records, limit)[0]:
                self._begun[table, chunk[-1][0]] = records
            return chunk

    def next_batch(self, table: bytes) -> tuple[list[bytes], list[bytes]] | None:
        """Return the next of a whole table's ``batches``, or None after the last. Raises as ``chunk``."""
        with self._lock:
            if self.txn is None:
                raise SnapshotExpiredError
            if table not in self._batches:
                self._batches[table] = self._tables[table].batches(self.txn, b"", is_whole=True)
            return next(self._batches[table], None)

    def close(self) -> None:
        """End the read transaction; a second call does nothing."""
        with self._lock:
            if self.txn is not None:
                self._begun.clear()
                self._batches.clear()
                self.txn.abort()
                self.txn = None
        self._backend.snapshots.pop(self, None)

    def __enter__(self) -> BackendSnapshot:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


def take_batch(records: Iterator[tuple[bytes, bytes]], limit: int) -> tuple[list[tuple[bytes, bytes]], bool]:
    """Return the next ``limit`` records, fewer if they are large, and whether no more follow."""
    taken: list[tuple[bytes, bytes]] = []
    size = 0
    while len(taken) < limit and size < _BATCH_BYTES:
        wanted = min(_UNMEASURED_RECORDS, limit - len(taken))
        part = list(islice(records, wanted))
        taken += part
        if len(part) < wanted:
            return taken, True
        size += sum([len(value) for _, value in part])
    return taken, False


def read_chunk(
    txn: lmdb.Transaction[bytes], table: TableRecords, after: bytes, limit: int
) -> list[tuple[bytes, bytes]]:
    """Read from any transaction as ``BackendSnapshot.chunk`` does."""
    records = table.iterate(txn, after)
    first = next(records, None)
    if first is None:
        return []
    return take_batch(records if first[0] == after else chain([first], records), limit)[0]
