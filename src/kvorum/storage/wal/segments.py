"""The segment files of a log: names, order, locks and purging.

A segment is named ``<sequence>-<index of its first entry>.wal``, both as 16 hex digits (etcd
``server/wal/util.go``). The open log holds a lock on each segment it needs. :func:`purge` removes old
segments only up to the first locked one, so it never removes a segment that is in use (etcd
``fileutil/purge.go``).
"""

import itertools
import logging
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, final

from crc32c import crc32c

from kvorum.runtime import failpoint
from kvorum.storage.damage import reading
from kvorum.storage.layout import LOCK_NAME
from kvorum.storage.wal.content import SegmentContent
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.errors import MissingSegmentError, MissingStartError, WalLockedError, WalNotFoundError

_LOGGER: Final = logging.getLogger(__name__)
_NUMBERS: Final = r"([0-9a-f]{16})-([0-9a-f]{16})"
_NAME: Final = re.compile(_NUMBERS + r"\.wal")
_LOCK_RETRY_SECONDS: Final = 0.02


def segment_name(sequence: int, index: int) -> str:
    return f"{sequence:016x}-{index:016x}.wal"


def parse_segment_name(name: str) -> tuple[int, int] | None:
    """Return sequence and index from a segment's name; None for any other name."""
    match = _NAME.fullmatch(name)
    return (int(match[1], 16), int(match[2], 16)) if match else None


@final
class Segment:
    """One file of the log. If ``handle`` is not -1, it is open and locked."""

    __slots__ = ("handle", "index", "path", "sequence")

    def __init__(self, path: str, sequence: int, index: int, handle: int = -1) -> None:
        self.path = path
        self.sequence: Final = sequence
        self.index: Final = index
        self.handle = handle


def exists(directory: str, disk: Disk | None = None) -> bool:
    """Return whether the directory has a log (etcd ``wal.Exist``)."""
    disk = disk or OsDisk()
    return disk.exists(directory) and any(_NAME.fullmatch(name) for name in disk.list(directory))


def list_segments(disk: Disk, directory: str) -> list[Segment]:
    """Return all segments in order, without opening them.

    Raises:
        WalNotFoundError: there is no segment.
    """
    segments = []
    for name in disk.list(directory) if disk.exists(directory) else ():
        parsed = parse_segment_name(name)
        if parsed:
            segments.append(Segment(os.path.join(directory, name), *parsed))
    if not segments:
        raise WalNotFoundError(f"wal: no segment file in {directory}")
    segments.sort(key=lambda segment: segment.sequence)
    return segments


def select_segments(disk: Disk, directory: str, index: int | None) -> list[Segment]:
    """Return the segments needed to read from ``index`` on, or all of them for None.

    These are the last one that starts at or before the index, and all later ones.

    Raises:
        WalNotFoundError: the first segment starts after the index, or one in between is missing.
    """
    segments = list_segments(disk, directory)
    first = 0
    if index is not None:
        first = max((at for at, segment in enumerate(segments) if segment.index <= index), default=-1)
    if first < 0:
        raise MissingStartError(
            f"wal: no segment in {directory} reaches back to index {index}, the first is {segments[0].path}; "
            f"older segments, or a newer .snap file, are missing"
        )
    segments = segments[first:]
    for before, after in itertools.pairwise(segments):
        if after.sequence != before.sequence + 1:
            raise MissingSegmentError(f"wal: a segment is missing between {before.path} and {after.path}")
    return segments


def lock_segment(disk: Disk, segment: Segment) -> None:
    """Lock a segment that is open.

    Raises:
        WalLockedError: another process has locked it.
    """
    if not disk.try_lock(segment.handle):
        raise WalLockedError(f"cannot lock {segment.path}: it is held by another process")


def lock_segments(disk: Disk, segments: Sequence[Segment]) -> None:
    """Open every segment for writing and lock it.

    Raises:
        WalLockedError: another process has locked one of them; all are closed again.
    """
    try:
        for segment in segments:
            segment.handle = disk.open(segment.path, write=True)
            lock_segment(disk, segment)
    except BaseException:
        for segment in segments:
            if segment.handle >= 0:
                disk.close(segment.handle)
                segment.handle = -1
        raise


def create_first(disk: Disk, directory: str, head: bytes, segment_bytes: int) -> Segment:
    """Create a log's first segment, open and locked. After a crash, it is complete or missing.

    The directory may exist, be a mount point, and have other files.

    Raises:
        OSError: the disk failed.
    """
    disk.make_dirs(os.path.realpath(directory) if os.path.islink(directory) else directory)
    path = os.path.join(directory, segment_name(0, 0))
    segment = Segment(path + ".tmp", 0, 0)
    try:
        segment.handle = disk.open(segment.path, write=True, create=True)
        lock_segment(disk, segment)
        disk.truncate(segment.handle, 0)
        disk.preallocate(segment.handle, segment_bytes)
        disk.pwrite(segment.handle, head, 0)
        disk.fdatasync(segment.handle)
        if failpoint.enabled:
            failpoint.hit("wal_create_before_rename")
        disk.rename(segment.path, path)
        segment.path = path
        if failpoint.enabled:
            failpoint.hit("wal_create_after_rename")
        disk.sync_dir(directory)
    except BaseException as error:
        if isinstance(error, OSError) and error.filename is None:
            error.filename = segment.path  # the operating system does not name the file of an open handle
        if segment.handle >= 0:
            disk.close(segment.handle)
        raise
    return segment


def changed_error(path: str, offset: int) -> OSError:
    """Return the error for bytes that differ between two reads, as they may after a failed sync."""
    return OSError(f"wal: a second read of {path} gives other bytes after offset {offset}; check the disk")


@contextmanager
def open_content(disk: Disk, path: str, locked: int = -1) -> Iterator[SegmentContent]:
    """Give the content of a segment. Its methods raise OSError if the disk fails.

    ``locked`` is the segment's handle, if the caller has locked it. The content is then valid as long as the
    handle, and each read is checked to give the same bytes as the first.
    """
    handle = locked if locked >= 0 else disk.open(path)
    checksums: dict[int, int] = {}

    def fetch(start: int, end: int) -> bytes:
        with reading(path):
            block = disk.pread(handle, end - start, start)
        if locked >= 0:
            checksum = crc32c(block)
            if checksums.setdefault(start, checksum) != checksum or len(block) < end - start:
                raise changed_error(path, start)
        return block.ljust(end - start, b"\0")  # a running member may shorten a complete segment

    try:
        with reading(path):
            size = disk.size(handle)
        yield SegmentContent(size, fetch)
    finally:
        if locked < 0:
            disk.close(handle)


def purge(
    directory: str, suffix: str, keep: int, disk: Disk | None = None, *, keep_from: str = ""
) -> list[str]:
    """Remove the oldest files with ``suffix`` beyond ``keep``, up to the first that is locked.

    It handles segments (".wal", ``--max-wals``) and snapshots (".snap", ``--max-snapshots``). With ``keep``
    0, nothing is removed. Names at or after ``keep_from`` are also kept. Returns the paths removed. The call
    waits for the disk, so do not make it on the event loop.

    Raises:
        OSError: the directory cannot be read, or a file cannot be removed.
    """
    disk = disk or OsDisk()
    if keep <= 0:
        return []
    names = [name for name in disk.list(directory) if re.fullmatch(_NUMBERS + re.escape(suffix), name)]
    purged: list[str] = []
    for name in names[: max(0, len(names) - keep)]:
        path = os.path.join(directory, name)
        if (keep_from and name >= keep_from) or not _unlink_if_free(disk, path):
            break
        purged.append(path)
        _LOGGER.info("purged", extra={"path": path})
    return purged


def _unlink_if_free(disk: Disk, path: str) -> bool:
    handle = disk.open(path, write=True)
    try:
        if not disk.try_lock(handle):
            return False
        if failpoint.enabled:
            failpoint.hit("purge_before_unlink")
        disk.unlink(path)
    finally:
        disk.close(handle)
    if failpoint.enabled:
        failpoint.hit("purge_after_unlink")
    return True


@final
class DirectoryLock:
    """Locks a member directory for this process until ``release`` or the end of the process."""

    def __init__(self, directory: str) -> None:
        """Take the lock.

        Raises:
            WalLockedError: another process has it.
        """
        self._disk: Final = OsDisk()
        self.path: Final = os.path.join(directory, LOCK_NAME)
        self._handle = -1
        while not self.has_current_file():
            self.release()
            self._handle = self._disk.open(self.path, write=True, create=True)
            if not self._disk.try_lock(self._handle):
                holder = self._disk.pread(self._handle, 32, 0).decode("ascii", "replace").strip()
                self._disk.close(self._handle)
                raise WalLockedError(
                    f"cannot lock data directory {directory}: it is held by another process"
                    + (f" (pid {holder})" if holder else "")
                )
        self._disk.truncate(self._handle, 0)
        self._disk.pwrite(self._handle, f"{os.getpid()}\n".encode(), 0)

    def has_current_file(self) -> bool:
        """Return whether a file is open, and still has its name: the last holder may have removed it."""
        if self._handle < 0:
            return False
        try:
            return os.path.samestat(os.fstat(self._handle), os.stat(self.path))
        except FileNotFoundError:
            return False

    def release(self) -> None:
        """Release the lock; a second call does nothing."""
        if self._handle >= 0:
            self._disk.close(self._handle)
            self._handle = -1


def wait_for_lock(directory: str, seconds: float) -> DirectoryLock:
    """Lock a member directory. Raises WalLockedError if another process still has it after ``seconds``."""
    end = time.monotonic() + seconds
    while True:
        try:
            return DirectoryLock(directory)
        except WalLockedError:
            if time.monotonic() >= end:
                raise
        time.sleep(_LOCK_RETRY_SECONDS)
