"""The space after the last record of the log.

The last segment never becomes shorter than its preallocated size, not even for a moment. Otherwise a crash
could leave a file that looks truncated (``expected.py``). So an interrupted write is overwritten with zeros,
whereas etcd, and Kvorum up to 0.3.0, truncate the file and preallocate it again.
"""

from typing import Final

from kvorum.storage.wal.content import BLOCK_BYTES
from kvorum.storage.wal.decoder import SECTOR_BYTES, DamagedRecordError, SegmentDecoder
from kvorum.storage.wal.disk import Disk
from kvorum.storage.wal.record import FRAME_BYTES
from kvorum.storage.wal.segments import Segment, open_content

BROKEN_SUFFIX: Final = ".broken"
"""Ends the name of the copy that a repair makes of a torn segment."""


def clear_after(disk: Disk, tail: Segment, offset: int, segment_bytes: int) -> None:
    """Leave only preallocated zeros after ``offset``. The caller syncs the last step. Raises OSError.

    The sector with ``offset`` comes last, and its length field is erased backwards. So a crash or a failed
    write leaves only what the interrupted write itself could have left.
    """
    size = max(offset, segment_bytes)
    if disk.size(tail.handle) > size:
        disk.truncate(tail.handle, size)
    sector_end = min((offset // SECTOR_BYTES + 1) * SECTOR_BYTES, size)
    _zero(disk, tail.handle, sector_end, size)
    disk.fdatasync(tail.handle)
    _zero(disk, tail.handle, offset + FRAME_BYTES, sector_end)
    for at in reversed(range(offset, offset + FRAME_BYTES)):
        _zero(disk, tail.handle, at, at + 1)
    if disk.size(tail.handle) < size:
        disk.preallocate(tail.handle, size)


def _zero(disk: Disk, handle: int, start: int, end: int) -> None:
    """Overwrite only what was written, because a sparse file on a full disk has no room for more."""
    for at in range(start, end, BLOCK_BYTES):
        block = disk.pread(handle, min(BLOCK_BYTES, end - at), at)
        if block != bytes(len(block)):
            first = len(block) - len(block.lstrip(b"\0"))
            disk.pwrite(handle, bytes(len(block.rstrip(b"\0")) - first), at + first)


def was_cut_by_repair(disk: Disk, tail: Segment, size: int) -> bool:
    """Return whether a segment of ``size`` bytes ends where a repair's copy is torn. Raises OSError."""
    if not disk.exists(tail.path + BROKEN_SUFFIX):
        return False
    with open_content(disk, tail.path + BROKEN_SUFFIX) as content:
        decoder = SegmentDecoder(content, 0, chained=False, is_last=True)
        try:
            while decoder.advance():
                pass
        except DamagedRecordError as error:
            return error.torn and error.offset == size
    return False
