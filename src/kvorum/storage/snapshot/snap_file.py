"""The ``.snap`` files, which record the log entry of a snapshot (etcd ``server/etcdserver/api/snap``).

A file is named ``<term>-<index>.snap``, both as 16 hex digits. It contains a ``snappb.Snapshot``: the
serialized ``raftpb.Snapshot`` and its CRC32C. A snapshot is valid only if the log has its marker, which is
written after the file. A crash in between leaves a file without a marker, never a marker without its file.
"""

import logging
import os
import re
import time
from collections.abc import Callable, Collection
from typing import Final, NamedTuple, final

from crc32c import crc32c
from google.protobuf.message import DecodeError

from kvorum.proto import snap_pb2
from kvorum.proto.wire import varint
from kvorum.raft.codec import CodecError, decode_snapshot, encode_snapshot
from kvorum.raft.types import Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.runtime.out_of_memory import raise_if_out_of_memory
from kvorum.storage.damage import reading
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.segments import purge

_LOGGER: Final = logging.getLogger(__name__)
_NAME: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.snap")


class SnapFileError(Exception):
    """A .snap file is empty, truncated or damaged (etcd ``snap.ErrEmptySnapshot``, ``ErrCRCMismatch``)."""


class SaveDurations(NamedTuple):
    """Durations of a save in seconds, for etcd's histograms."""

    marshalling_seconds: float
    fsync_seconds: float
    total_seconds: float


def snap_name(term: int, index: int) -> str:
    return f"{term:016x}-{index:016x}.snap"


def encode_snap_file(snapshot: Snapshot) -> bytes:
    data = encode_snapshot(snapshot)
    return b"\x08%b\x12%b%b" % (varint(crc32c(data)), varint(len(data)), data)


def decode_snap_file(content: bytes, path: str) -> Snapshot:
    """Decode and check the content of the .snap file at ``path``. Raises SnapFileError."""
    message = snap_pb2.snapshot()
    try:
        message.ParseFromString(content)
    except DecodeError as error:
        raise_if_out_of_memory(error, len(content))
        raise SnapFileError(f"snap: {path} is not a snapshot file: {error}") from error
    if not message.data or not message.crc:
        raise SnapFileError(f"snap: {path} is empty")
    if crc32c(message.data) != message.crc:
        raise SnapFileError(f"snap: crc mismatch in {path}")
    try:
        return decode_snapshot(message.data)
    except CodecError as error:
        raise SnapFileError(f"snap: {path}: {error}") from error


def read_snap_file(path: str, disk: Disk | None = None) -> Snapshot:
    """Read one .snap file. Raises SnapFileError or OSError."""
    disk = disk or OsDisk()
    handle = disk.open(path)
    try:
        with reading(path):
            content = disk.pread(handle, disk.size(handle), 0)
    finally:
        disk.close(handle)
    return decode_snap_file(content, path)


@final
class Snapshotter:
    """The .snap files of a directory, which must exist. All methods wait for the disk."""

    def __init__(
        self, directory: str, *, disk: Disk | None = None, clock: Callable[[], float] = time.perf_counter
    ) -> None:
        self.directory: Final = directory
        self._disk: Final = disk or OsDisk()
        self._clock: Final = clock

    def save(self, snapshot: Snapshot) -> SaveDurations:
        """Write a snapshot durably. Its marker must be written to the log afterwards.

        Raises:
            OSError: the disk failed; no incomplete snapshot is left.
        """
        assert not snapshot.is_empty(), "an empty snapshot stands for nothing"
        started = self._clock()
        content = encode_snap_file(snapshot)
        marshalled = self._clock()
        path = os.path.join(self.directory, snap_name(snapshot.metadata.term, snapshot.metadata.index))
        temporary = path + ".tmp"
        if failpoint.enabled:
            failpoint.hit("snap_before_write")
        try:
            self._write(temporary, content)
            if failpoint.enabled:
                failpoint.hit("snap_before_rename")
            self._disk.rename(temporary, path)
        except OSError:
            _LOGGER.warning("failed to write a snap file", extra={"path": path})
            if self._disk.exists(temporary):
                self._disk.unlink(temporary)
            raise
        if failpoint.enabled:
            failpoint.hit("snap_after_rename")
        self._disk.sync_dir(self.directory)
        if failpoint.enabled:
            failpoint.hit("snap_before_wal_marker")
        ended = self._clock()
        return SaveDurations(marshalled - started, ended - marshalled, ended - started)

    def _write(self, path: str, content: bytes) -> None:
        handle = self._disk.open(path, write=True, create=True)
        try:
            self._disk.truncate(handle, 0)
            self._disk.pwrite(handle, content, 0)
            self._disk.fdatasync(handle)
        finally:
            self._disk.close(handle)

    def load_newest(self, markers: Collection[WalSnapshot] | None = None) -> Snapshot | None:
        """Return the newest valid snapshot that has one of the log's ``markers``; None if there is none.

        Without ``markers``, any snapshot qualifies. An invalid file is renamed to ``<name>.broken``, so that
        it is kept for inspection but not read again. Incomplete files from a crash are removed.
        Raises OSError.
        """
        named = None if markers is None else {(marker.term, marker.index) for marker in markers}
        for name in self.names():
            snapshot = self._load(name)
            if snapshot is None:
                continue
            if named is None or (snapshot.metadata.term, snapshot.metadata.index) in named:
                return snapshot
        return None

    def names(self) -> list[str]:
        names = []
        for name in self._disk.list(self.directory):
            if _NAME.fullmatch(name):
                names.append(name)
            elif name.endswith(".snap.tmp"):
                self._disk.unlink(os.path.join(self.directory, name))
        names.reverse()
        return names

    def remove_newer(self, kept: SnapshotMetadata) -> None:
        """Remove all snapshots that are newer than ``kept``, durably. Raises OSError."""
        names = [name for name in self.names() if name > snap_name(kept.term, kept.index)]
        for name in names:
            self._disk.unlink(os.path.join(self.directory, name))
        if names:
            self._disk.sync_dir(self.directory)

    def _load(self, name: str) -> Snapshot | None:
        """Read a file, or rename it if it is damaged. Raises OSError, because the next read may succeed."""
        path = os.path.join(self.directory, name)
        try:
            snapshot = read_snap_file(path, self._disk)
            if snap_name(snapshot.metadata.term, snapshot.metadata.index) != name:
                raise SnapFileError(f"snap: {path} does not have the snapshot that its name says")
        except SnapFileError as error:
            _LOGGER.warning("failed to read a snap file", extra={"path": path, "error": str(error)})
        else:
            return snapshot
        try:
            self._disk.rename(path, path + ".broken")
            _LOGGER.warning(
                "renamed to a broken snap file", extra={"path": path, "broken-path": path + ".broken"}
            )
        except OSError as error:
            _LOGGER.warning("failed to rename a broken snap file", extra={"path": path, "error": str(error)})
        return None

    def purge(self, keep: int, needed: WalSnapshot) -> list[str]:
        """Remove the oldest .snap files beyond ``keep`` (0 keeps all), but not ``needed`` or newer ones.

        ``needed`` is the newest snapshot whose marker is in the log. Files without a marker, left by a crash,
        count among the ``keep`` files, but must not displace it. Raises OSError.
        """
        return purge(
            self.directory, ".snap", keep, self._disk, keep_from=snap_name(needed.term, needed.index)
        )
