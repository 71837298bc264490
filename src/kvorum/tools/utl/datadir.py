"""A stopped member's directory: the paths of its files, the lock that keeps it stopped, its database and log.

``storage/layout.py`` describes the directory.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from kvorum.base.presence import exists, is_dir, is_file
from kvorum.raft.codec import decode_entry
from kvorum.storage import layout
from kvorum.storage.damage import REMEDY
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.files import check_format
from kvorum.storage.mvcc.store import Store
from kvorum.storage.ownership import hand_over
from kvorum.storage.snapshot.bbolt_reader import is_bbolt_file
from kvorum.storage.snapshot.pending_install import awaits_install, received_path
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import ENTRY_TYPE, WalSnapshot
from kvorum.storage.wal.recovery import read_log, valid_snapshots
from kvorum.storage.wal.segments import LOCK_NAME, wait_for_lock


class DataDirError(Exception):
    """The directory has no member's files. The message contains the path."""


@dataclass(frozen=True)
class DataDir:
    """The paths of one member's files."""

    root: Path
    wal_dir: str = ""
    """The member's ``--wal-dir``, if it has one."""
    wait_seconds: float = 0.0
    """How long ``locked`` waits for a member to stop."""

    @property
    def member(self) -> Path:
        """The member's folder."""
        return layout.member_folder(self.root)

    @property
    def wal(self) -> Path:
        """Folder of the WAL segments."""
        return layout.wal_folder(self.root, self.wal_dir)

    @property
    def snap(self) -> Path:
        """Folder of the snapshots."""
        return self.member / "snap"

    @property
    def database(self) -> Path:
        """The database file with which the member will start.

        If the member ended while it installed a snapshot, this is the received file.

        Raises:
            DataDirError: The database is etcd's.
        """
        own = layout.database_file(self.snap)
        if is_bbolt_file(str(own)):
            raise DataDirError(f"{self.root} is a data directory of etcd, not of Kvorum")
        if not any(self.snap.glob("*.snap.lmdb")):
            return own
        try:
            newest = max((marker.index for marker in valid_snapshots(str(self.wal))), default=0)
            received = Path(received_path(str(self.snap), newest))
            return received if exists(received) and awaits_install(str(own), newest) else own
        except (WalError, BackendError):
            return own

    def require_database(self) -> Path:
        """Return ``database``. Raises DataDirError if the file is missing."""
        database = self.database
        if not is_file(database):
            raise DataDirError(f"there is no database {database}; {REMEDY}")
        return database

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the directory, so that no member can start on it.

        Raises:
            DataDirError: The folder is not a data directory.
            NewerFormatError: A later release has written it.
            WalLockedError: A member is running on it.
            OSError: The lock cannot be acquired.
        """
        if not is_dir(self.member):
            aside = self.root / layout.SET_ASIDE
            hint = f"; each numbered folder in {aside} is a former data directory" if is_dir(aside) else ""
            raise DataDirError(f"{self.root} is not a data directory: {self.member} does not exist{hint}")
        path = self.member / LOCK_NAME
        if path.is_symlink():  # root would overwrite the file that it names
            raise DataDirError(f"{path} is a link to another file: remove it")
        fresh = not exists(path)
        if fresh and not exists(layout.database_file(self.snap)):
            yield  # a lock file that stayed would make the log of etcd 2 look like Kvorum's
            return
        lock = wait_for_lock(str(self.member), self.wait_seconds)
        try:
            if fresh:  # it stays if this process is killed
                hand_over(path, self.member.stat())
            check_format(str(layout.database_file(self.snap)))
            yield
        finally:
            if fresh:
                path.unlink(missing_ok=True)
            lock.release()

    @contextmanager
    def store(self) -> Iterator[Store]:
        """Open the database without writing to it.

        Raises:
            DataDirError: There is no database.
            BackendError: The database cannot be opened, or is inconsistent.
        """
        database = self.require_database()
        if not database.stat().st_size:  # LMDB would create a database in it
            raise DamagedDatabaseError(str(database), "it is truncated to 0 bytes")
        store = Store.open(str(database), clock=time.monotonic, read_only=True)
        try:
            yield store
        finally:
            store.backend.abandon()

    def may_have_entries_after(self, index: int) -> bool:
        """Return whether the log has entries after an index, or cannot be read."""
        try:
            return LogScan(self.wal).last_index > index
        except (WalError, OSError):
            return True

    def snap_names(self) -> list[str]:
        """Return the names of the ``.snap`` files, oldest first."""
        return sorted(path.name for path in self.snap.glob("*.snap")) if is_dir(self.snap) else []


@final
class LogScan:
    """Reads the whole log once and decodes every entry. An incomplete last record is ignored.

    The log's own reader skips entries that it does not have to keep, so it does not know the last index.

    Raises:
        WalError: The log is damaged, or a segment is missing.
        OSError: The disk failed.
    """

    def __init__(self, folder: Path) -> None:
        self._last_entry = 0
        self.reader: Final[LogReader] = read_log(str(folder), on_record=self._record)

    def _record(self, path: str, offset: int, kind: int, data: bytes) -> None:
        if kind == ENTRY_TYPE:
            self._last_entry = decode_entry(data).index

    @property
    def snapshot_index(self) -> int:
        """Index of the newest committed snapshot with a marker in the log, or 0."""
        return self.newest_marker.index

    @property
    def last_index(self) -> int:
        """Index of the last entry, or of the snapshot that replaces it."""
        return max(self._last_entry, self.snapshot_index)

    @property
    def newest_marker(self) -> WalSnapshot:
        """The marker of the newest committed snapshot. That of a slow, older snapshot can follow it."""
        committed = (marker for marker in self.reader.markers if marker.index <= self.reader.state.commit)
        return max(committed, key=lambda marker: marker.index, default=WalSnapshot())
