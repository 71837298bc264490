"""Recovers a log after a crash, and reads logs that no member has open.

A torn tail is cut off once, and the original is kept as ``<segment>.broken`` (etcd ``wal/repair.go``,
``etcdserver/storage.go``: ``readWAL``). No other damage is ever repaired.
"""

import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kvorum.base.limits import WAL_SEGMENT_BYTES
from kvorum.raft.types import Entry, HardState
from kvorum.runtime import failpoint
from kvorum.storage.wal import segments as segment_files
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.errors import TornTailError, WalError
from kvorum.storage.wal.expected import NOTHING_EXPECTED, Expected
from kvorum.storage.wal.reader import KEPT_BYTES, LogReader
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.segments import Segment
from kvorum.storage.wal.tail import BROKEN_SUFFIX, clear_after
from kvorum.storage.wal.wal import Wal, warn_of_cut

_LOGGER: Final = logging.getLogger(__name__)
_COPY_BYTES: Final = 1 << 20


class Recovered(NamedTuple):
    """A log ready for writing, and its contents after the snapshot at which it was opened."""

    wal: Wal
    metadata: bytes
    state: HardState
    entries: Sequence[Entry]


def recover(
    directory: str,
    start: WalSnapshot,
    *,
    disk: Disk | None = None,
    segment_bytes: int = WAL_SEGMENT_BYTES,
    unsafe_no_fsync: bool = False,
    clock: Callable[[], float] = time.perf_counter,
    expected: Expected = NOTHING_EXPECTED,
    kept_bytes: int = KEPT_BYTES,
) -> Recovered:
    """Open and read a log; repair a torn tail once.

    Raises:
        WalError: as :meth:`Wal.open` and :meth:`Wal.read_all`, except for a torn tail.
        OSError: the disk failed.
    """
    disk = disk or OsDisk()
    repaired = False
    while True:
        wal = Wal.open(
            directory,
            start,
            disk=disk,
            segment_bytes=segment_bytes,
            unsafe_no_fsync=unsafe_no_fsync,
            clock=clock,
        )
        try:
            metadata, state, entries = wal.read_all(expected, kept_bytes)
        except TornTailError as error:
            wal.close()
            if repaired:
                raise
            repair(directory, error, disk=disk, segment_bytes=segment_bytes)
            repaired = True
            # The segment may be full without the torn record.
            expected = expected._replace(lacks_database=False)
            continue
        except BaseException:
            wal.close()
            raise
        return Recovered(wal, metadata, state, entries)


def repair(
    directory: str, torn: TornTailError, *, disk: Disk | None = None, segment_bytes: int = WAL_SEGMENT_BYTES
) -> str:
    """Cut the torn tail off the last segment; return the path of the original's copy.

    Raises:
        WalLockedError: another process has locked the segment.
        WalError: the torn segment is not the last one.
        OSError: the disk failed.
    """
    disk = disk or OsDisk()
    last = segment_files.list_segments(disk, directory)[-1]
    if last.path != torn.path:
        raise WalError(f"wal: {torn.path} is torn but not the last segment, which is {last.path}") from torn
    _LOGGER.info("repairing", extra={"path": last.path, "offset": torn.offset})
    warn_of_cut(last.path, torn.offset)
    segment_files.lock_segments(disk, [last])
    try:
        broken = last.path + BROKEN_SUFFIX
        _copy(disk, last, broken)
        disk.sync_dir(directory)
        if failpoint.enabled:
            failpoint.hit("wal_repair_before_truncate")
        clear_after(disk, last, torn.offset, segment_bytes)
        if failpoint.enabled:
            failpoint.hit("wal_repair_after_truncate")
        disk.fdatasync(last.handle)
    finally:
        disk.close(last.handle)
        last.handle = -1
    _LOGGER.info(
        "repaired",
        extra={"path": last.path, "offset": torn.offset, "original": broken, "error": "unexpected EOF"},
    )
    return broken


def _copy(disk: Disk, segment: Segment, path: str) -> None:
    """Copy a segment without its unused space, because the disk may be nearly full."""
    copy = disk.open(path, write=True, create=True)
    try:
        disk.truncate(copy, 0)
        offset = 0
        while data := disk.pread(segment.handle, _COPY_BYTES, offset):
            if data != bytes(len(data)):
                disk.pwrite(copy, data, offset)
            offset += len(data)
        disk.fdatasync(copy)
    except OSError as error:
        with suppress(OSError):
            disk.unlink(path)
        raise OSError(error.errno, error.strerror, path) from error
    finally:
        disk.close(copy)


def read_log(
    directory: str,
    *,
    start: WalSnapshot | None = None,
    disk: Disk | None = None,
    on_record: Callable[[str, int, int, bytes], None] | None = None,
) -> LogReader:
    """Read a closed log without locking or changing it; ignore a torn tail.

    Without ``start``, all existing segments are read, whatever snapshot they begin at. ``on_record(path,
    offset, type, data)`` is called for each record.

    Raises:
        WalError: the log is damaged, or a segment is missing.
        OSError: the disk failed.
    """
    disk = disk or OsDisk()
    segments = segment_files.select_segments(disk, directory, start.index if start is not None else None)
    reader = LogReader(start, on_record, disk=disk)
    try:
        for segment in segments:
            with segment_files.open_content(disk, segment.path) as content:
                reader.feed(segment.path, content, is_last=segment is segments[-1])
    except TornTailError as error:
        _LOGGER.info("the log ends in a torn record", extra={"path": error.path, "offset": error.offset})
    return reader


def valid_snapshots(directory: str, *, disk: Disk | None = None) -> list[WalSnapshot]:
    """Return the markers of all committed snapshots, in the order of the log (etcd ``ValidSnapshotEntries``).

    Raises:
        WalError: the log is damaged, or a segment is missing.
        OSError: the disk failed.
    """
    reader = read_log(directory, disk=disk)
    return [marker for marker in reader.markers if marker.index <= reader.state.commit]


def verify(directory: str, start: WalSnapshot, *, disk: Disk | None = None) -> HardState:
    """Check a closed log from a snapshot on; return its hard state (etcd ``wal.Verify``).

    Raises:
        WalError: the log is damaged, or a segment or the snapshot's marker is missing.
        OSError: the disk failed.
    """
    reader = read_log(directory, start=start, disk=disk)
    reader.finish(directory)
    reader.check_matched(directory)
    return reader.state
