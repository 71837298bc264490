"""The folders of an etcd or Kvorum member: reads their log, and creates new ones atomically."""

import errno
import fcntl
import os
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, final

from kvorum.base.presence import exists, is_dir, matching
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.types import EMPTY_SNAPSHOT, Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage import layout
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX, InterruptedInstallError, finish_install
from kvorum.storage.snapshot.snap_file import SnapFileError, read_snap_file, snap_name
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import SnapshotNotFoundError
from kvorum.storage.wal.expected import NOTHING_EXPECTED, Expected
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import valid_snapshots
from kvorum.storage.wal.segments import parse_segment_name
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.logging import Logger
lazy from kvorum.server.checks.replay import Replica


class TakeoverError(Exception):
    """The directory can't be converted. The text says why, and what to do."""


class MemberLog(NamedTuple):
    """A member's IDs, its hard state, its newest snapshot, and the entries after that snapshot."""

    metadata: Metadata
    state: HardState
    snapshot: Snapshot
    entries: Sequence[Entry]

    @property
    def last_index(self) -> int:
        return self.entries[-1].index if self.entries else self.snapshot.metadata.index


@final
@dataclass(frozen=True)
class MemberFolders:
    """The folders of a member. The log may be outside of the member's folder."""

    member: Path
    wal: Path
    expected: Expected = NOTHING_EXPECTED
    """The least that the log must have when it is read."""

    @property
    def snap(self) -> Path:
        return self.member / "snap"

    @property
    def database(self) -> Path:
        return self.snap / layout.DATABASE_FILE

    @classmethod
    def of(cls, root: Path, wal_dir: str) -> MemberFolders:
        member = root / layout.MEMBER
        return cls(member, Path(wal_dir) if wal_dir else member / "wal")

    def segments(self) -> list[Path]:
        """Return the files of the log, in order. Their folder may have other files, too."""
        paths = self.wal.iterdir() if is_dir(self.wal) else ()
        return sorted(path for path in paths if parse_segment_name(path.name))

    def finish_install(self, log: MemberLog) -> None:
        """Install a received database if a crash prevented that. Raises TakeoverError if it is missing."""
        try:
            finish_install(str(self.snap), str(layout.database_file(self.snap)), log.snapshot.metadata.index)
        except InterruptedInstallError as error:
            raise TakeoverError(str(error)) from None

    def read_log(self) -> MemberLog:
        """Read the log without changing or locking a file.

        Raises:
            WalError, OSError: the log is damaged, or cannot be read.
        """
        # The newest file nearly always has its marker. A running member would purge it during a search.
        with suppress(SnapshotNotFoundError):
            log = self._read_after(next(self._snapshots(), EMPTY_SNAPSHOT))
            if log.snapshot.metadata.index <= log.state.commit:
                return log
        markers = {(marker.term, marker.index) for marker in valid_snapshots(str(self.wal))}
        for snapshot in self._snapshots():
            if (snapshot.metadata.term, snapshot.metadata.index) in markers:
                # After a crash of etcd, the marker may be in an earlier segment than its entry.
                with suppress(SnapshotNotFoundError):
                    return self._read_after(snapshot)
        return self._read_after(EMPTY_SNAPSHOT)

    def read_log_by_markers(self) -> MemberLog:
        """Read the log as etcd 3.7 does, from its newest marker, even if that has no ``.snap`` file."""
        for marker in sorted(valid_snapshots(str(self.wal)), key=lambda marker: marker.index, reverse=True):
            if marker.index and marker.conf_state is not None:
                bare = Snapshot(metadata=SnapshotMetadata(marker.conf_state, marker.index, marker.term))
                with suppress(SnapshotNotFoundError):
                    return self._read_after(self.saved_snapshot(bare.metadata) or bare)
        return self.read_log()

    def saved_snapshot(self, position: SnapshotMetadata) -> Snapshot | None:
        """Return the content of a snapshot's file, or None if it is missing or damaged."""
        with suppress(SnapFileError, FileNotFoundError):
            return read_snap_file(str(self.snap / snap_name(position.term, position.index)))
        return None

    def _read_after(self, snapshot: Snapshot) -> MemberLog:
        start = WalSnapshot(snapshot.metadata.index, snapshot.metadata.term)
        metadata, state, entries = Wal.open_for_read(str(self.wal), start).read_all(self.expected)
        return MemberLog(Metadata.FromString(metadata), state, snapshot, entries)

    def _snapshots(self) -> Iterator[Snapshot]:
        """Yield the snapshots, newest first. etcd would rename a damaged file, but this only skips it."""
        for path in reversed(matching(self.snap, "*.snap")):
            with suppress(SnapFileError):
                yield read_snap_file(str(path))


def replica_of(store: Store, ids: Metadata, *, with_responses: bool = True) -> Replica:
    """Return a member's state machine. Its ``--max-learners`` is unknown, so no learner is refused."""
    return Replica(
        store,
        Logger([]),
        cluster_id=ids.ClusterID,
        member_id=ids.NodeID,
        max_learners=sys.maxsize,
        with_responses=with_responses,
    )


def apply_entries(replica: Replica, entries: Sequence[Entry]) -> None:
    for entry in entries:
        replica.apply((entry,))
        replica.store.commit_if_due(time.monotonic())


@contextmanager
def reading_store(database: Path | str) -> Iterator[Store]:
    store = Store.open(str(database), clock=time.monotonic, read_only=True)
    try:
        yield store
    finally:
        store.backend.abandon()


def finish_step(folder: Path) -> None:
    """Make the changes of a folder durable, before the next step of a conversion relies on them."""
    sync_path(folder)
    if failpoint.enabled:
        failpoint.hit("conversion_after_step")


def remove_folder(folder: Path) -> None:
    if exists(folder):
        shutil.rmtree(folder)


@contextmanager
def replacing_database(folders: MemberFolders) -> Iterator[Path]:
    """Yield the path for a new database, which replaces the member's at the end of the block.

    The block must sync the file. After a crash, the next start of etcd or Kvorum removes it.
    """
    path = folders.snap / f"{TEMPORARY_PREFIX}-converted"
    OsDisk().make_dirs(str(folders.snap))
    path.unlink(missing_ok=True)
    try:
        yield path
        finish_step(folders.snap)
        if failpoint.enabled:
            failpoint.hit("takeover_before_rename")
        path.rename(folders.database)
    finally:
        path.unlink(missing_ok=True)
        Path(lock_path(str(path))).unlink(missing_ok=True)
    finish_step(folders.snap)


@contextmanager
def creating(target: MemberFolders) -> Iterator[MemberFolders]:
    """Yield empty folders with temporary names. They get the names of ``target`` at the end of the block.

    The block must sync the files that it writes. After an error, nothing is left. After a crash, the next
    call removes what is left.

    Raises:
        OSError: another process creates the same folders, another folder has the temporary name of the log,
            or the disk failed.
    """
    temporary = MemberFolders(layout.unfinished(target.member), layout.unfinished(target.wal))
    if target.wal.is_relative_to(target.member):
        temporary = MemberFolders(temporary.member, temporary.member / target.wal.relative_to(target.member))
    with locked(target.member.parent):
        _refuse_existing(target.member)  # another process may have created it since the caller has looked
        _remove_unfinished(temporary, target)
        _refuse_existing(temporary.wal)
        try:
            for folder in (temporary.snap, temporary.wal):
                OsDisk().make_dirs(str(folder))
            yield temporary
            for folder in (temporary.snap, temporary.wal, temporary.member):
                sync_path(folder)
            _rename(temporary, target)
        except BaseException:
            _remove_unfinished(temporary, target)
            raise


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Lock a directory. Otherwise a second process would take the temporary folders for leftovers."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(errno.EBUSY, "another process is writing to it", str(directory)) from None
        yield
    finally:
        os.close(descriptor)


def _refuse_existing(path: Path) -> None:
    if os.path.lexists(path):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))


def _remove_unfinished(temporary: MemberFolders, target: MemberFolders) -> None:
    """Remove what an interrupted call has left. It may have renamed the log already.

    The member's temporary folder is created first and removed last. Without it, the others are not from here.
    """
    if exists(temporary.member):
        for folder in (target.wal, temporary.wal, temporary.member):
            shutil.rmtree(folder, ignore_errors=True)


def _rename(temporary: MemberFolders, target: MemberFolders) -> None:
    """Rename the folders. The log comes first: the files are complete when the member's folder exists."""
    if failpoint.enabled:
        failpoint.hit("takeover_before_rename")
    if not temporary.wal.is_relative_to(temporary.member):
        temporary.wal.rename(target.wal)
        sync_path(target.wal.parent)
        if failpoint.enabled:
            failpoint.hit("takeover_between_renames")
    temporary.member.rename(target.member)
    sync_path(target.member.parent)
