"""A stopped member's directory: the paths of its files, the lock that keeps it stopped, its database and log.

``storage/layout.py`` describes the directory.
"""

import errno
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from kvorum.base.presence import exists, is_dir, is_file, matching
from kvorum.member.migrate.member_folders import reading_store
from kvorum.storage import layout
from kvorum.storage.damage import REMEDY, reading
from kvorum.storage.layout import LOCK_NAME
from kvorum.storage.lock_files import lock_like_etcd
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.files import check_format
from kvorum.storage.mvcc.store import Store
from kvorum.storage.ownership import hand_over
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import check_digest, is_bbolt_file
from kvorum.storage.snapshot.pending_install import awaits_install, received_path
from kvorum.storage.wal.errors import WalError, WalLockedError
from kvorum.storage.wal.recovery import valid_snapshots
from kvorum.storage.wal.segments import wait_for_lock

_LOCK_RETRY_SECONDS: Final = 0.02


class DataDirError(Exception):
    """The directory has no member's files. The message contains the path."""


@dataclass(frozen=True)
class DataDir:
    root: Path
    wal_dir: str = ""
    """The member's ``--wal-dir``, if it has one."""
    wait_seconds: float = 0.0
    """How long ``locked`` and ``stopped`` wait for a member to stop."""
    moved: Path | None = None
    """The member's folder, if an operator has given it another name."""

    @classmethod
    def around(cls, file: Path) -> DataDir | None:
        """Return the directory in which a file is the member's database, or None for a backup or a copy."""
        file = Path(os.path.realpath(file))
        member = file.parent.parent
        data = cls(member.parent, moved=member)
        if file != layout.database_file(data.snap) or not is_file(file):
            return None
        with suppress(BboltError):
            if check_digest(str(file)):
                return None
        return data if member.name == layout.MEMBER or matching(data.wal, "*.wal") else None

    @property
    def member(self) -> Path:
        return self.moved or layout.member_folder(self.root)

    @property
    def wal(self) -> Path:
        if self.moved:
            return Path(self.wal_dir or self.moved / "wal")
        return layout.wal_folder(self.root, self.wal_dir)

    @property
    def snap(self) -> Path:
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
        except WalError, BackendError:
            return own

    def require_database(self) -> Path:
        """Return ``database``. Raises DataDirError if the file is missing."""
        database = self.database
        if not is_file(database):
            raise DataDirError(f"there is no database {database}; {REMEDY}")
        if not database.stat().st_size:  # LMDB would create a database in it
            raise DamagedDatabaseError(str(database), "it is truncated to 0 bytes")
        return database

    def _require_member(self) -> None:
        if is_dir(self.member):
            return
        hint, aside = "", self.root / layout.SET_ASIDE
        if exists(self.root / layout.UNFINISHED_COMMAND_FILE) or exists(layout.unfinished(self.member)):
            hint = "; the `kvorumutl` that creates it is still running, or was interrupted"
        elif is_dir(aside):
            hint = f"; each numbered folder in {aside} is a former data directory"
        raise DataDirError(f"{self.root} is not a data directory: {self.member} does not exist{hint}")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Keep Kvorum and etcd from starting on the directory, without writing to it.

        Raises:
            DataDirError: The folder is not a data directory.
            WalLockedError: A member is running on it.
        """
        self._require_member()
        end = time.monotonic() + self.wait_seconds
        with ExitStack() as handles:
            # etcd locks only its log, and an operator may have deleted the lock file.
            for folder, pattern in ((self.member, LOCK_NAME), (self.wal, "*.wal")):
                for path in matching(folder, pattern)[-1:]:
                    handle = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
                    handles.callback(os.close, handle)
                    while not _try_shared_lock(handle):
                        if time.monotonic() >= end:
                            pid = os.pread(handle, 32, 0).strip()
                            raise WalLockedError(
                                f"cannot lock data directory {self.member}: it is held by another process"
                                + (f" (pid {pid.decode()})" if pid.isdigit() else "")
                                + "; stop the member first"
                            )
                        time.sleep(_LOCK_RETRY_SECONDS)
            yield

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the directory for a command that changes it, and undo unsynced commits as a start would.

        Raises:
            DataDirError: The folder is not a data directory.
            NewerFormatError: A later release has written it.
            WalLockedError: A member is running on it.
            OSError: The lock cannot be acquired.
        """
        self._require_member()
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
        """Open the database of a ``locked`` directory.

        Raises:
            DataDirError: There is no database.
            BackendError: The database cannot be opened, or is inconsistent.
        """
        with reading_store(self.require_database()) as store:
            yield store

    @contextmanager
    def copy_of_store(self, folder: Path | None = None) -> Iterator[Store]:
        """Open a copy of the database in ``folder``, or in ``TMPDIR``. Raises as ``store`` does.

        Opening a database writes to its folder, and after a crash to the file itself.
        """
        database = self.require_database()
        with TemporaryDirectory(prefix="kvorumutl-", dir=folder) as temporary:
            copy = os.path.join(temporary, database.name)
            try:
                with reading(str(database)):
                    shutil.copyfile(database, copy)
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
                place = folder or f"{os.path.dirname(temporary)}, which TMPDIR chooses"
                raise DataDirError(f"there is no space for a copy of {database} in {place}") from None
            try:
                store = Store.open(copy, clock=time.monotonic, synced=False)
                try:
                    yield store
                finally:
                    store.backend.abandon()
            except DamagedDatabaseError as error:
                raise DamagedDatabaseError(str(database), error.fault) from None
            except BackendError as error:
                error.args = (str(error).replace(copy, str(database)),)
                raise

    def snap_names(self) -> list[str]:
        return sorted(path.name for path in self.snap.glob("*.snap")) if is_dir(self.snap) else []


def _try_shared_lock(handle: int) -> bool:
    try:
        lock_like_etcd(handle, exclusive=False)
    except OSError as error:
        if error.errno in (errno.EAGAIN, errno.EACCES):
            return False
        raise
    return True
