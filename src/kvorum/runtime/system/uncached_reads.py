"""Reads a file from the disk itself, and compares it with what the page cache has.

A member's files mostly stay in the page cache, where they look intact until the machine restarts. The kernel
keeps pages that a process has mapped, so only direct I/O reaches the disk below them. It first writes the
changed pages of the range, so both kinds of read give the same bytes unless the disk has lost them.
"""

import errno
import mmap
import os
from collections.abc import Callable
from typing import Final

from kvorum.runtime.system.file_sync import sync_file

UNREADABLE: Final = (errno.EIO, errno.EBADMSG, errno.EILSEQ, errno.ENODATA)
"""The errors of a bad sector, or of a checksum of the file system or the device."""
_PIECE_BYTES: Final = 1024 * 1024
_BLOCK_BYTES: Final = 4096
_CONFIRMATIONS: Final = 3
_O_DIRECT: Final[int] = getattr(os, "O_DIRECT", 0)


def find_bad_block(path: str, has_read: Callable[[int], None]) -> str:
    """Return the first fault of the disk below a file, or "". Another process may write the file meanwhile.

    ``has_read`` gets the size of each piece. Without direct I/O, nothing is read. Raises OSError.
    """
    if not _O_DIRECT:
        return ""
    try:
        with (
            open(path, "rb", buffering=0) as cached,
            open(path, "rb", buffering=0, opener=_open_direct) as direct,
            mmap.mmap(-1, _PIECE_BYTES) as buffer,  # direct I/O needs an aligned one
        ):
            if not os.path.sameopenfile(cached.fileno(), direct.fileno()):
                return ""  # a file that was written just now has replaced it
            file = _File(cached.fileno(), direct.fileno(), buffer)
            for offset in range(0, os.fstat(cached.fileno()).st_size, _PIECE_BYTES):
                if fault := file.check_piece(offset):
                    return fault
                has_read(_PIECE_BYTES)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
            raise
    return ""


def _open_direct(path: str, flags: int) -> int:
    return os.open(path, flags | _O_DIRECT)


class _File:
    def __init__(self, cached: int, direct: int, buffer: mmap.mmap) -> None:
        self._cached, self._direct, self._buffer = cached, direct, buffer

    def check_piece(self, start: int) -> str:
        if not self._fault(start, _PIECE_BYTES):
            return ""
        for offset in range(start, start + _PIECE_BYTES, _BLOCK_BYTES):
            if fault := self._lasting_fault(offset):
                return f"{fault} at byte offset {offset}"
        return ""

    def _lasting_fault(self, offset: int) -> str:
        for _ in range(_CONFIRMATIONS):
            before = self._cached_block(offset)
            if not self._fault(offset, _BLOCK_BYTES) or self._cached_block(offset) != before:
                return ""
            sync_file(self._cached, data_only=True)  # for file systems whose direct reads skip changed pages
        return self._fault(offset, _BLOCK_BYTES) if self._cached_block(offset) == before else ""

    def _cached_block(self, offset: int) -> bytes | None:
        try:
            return os.pread(self._cached, _BLOCK_BYTES, offset)
        except OSError:
            return None

    def _fault(self, offset: int, size: int) -> str:
        try:
            with memoryview(self._buffer)[:size] as view:
                size = os.preadv(self._direct, [view], offset)
            cached = os.pread(self._cached, size, offset)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            return f"the disk cannot read it ({error.strerror})"
        is_equal = self._buffer[: len(cached)] == cached  # the writer may have truncated the file
        return "" if is_equal else "the disk has other bytes than the page cache"
