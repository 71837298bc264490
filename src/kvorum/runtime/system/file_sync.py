"""Makes files and directories durable. Every sync goes through ``sync_file``.

On macOS, fsync only moves the data into the drive's cache. F_FULLFSYNC also empties that cache.
"""

import errno
import os
import sys
from contextlib import suppress
from typing import Final

try:
    import fcntl
except ImportError:  # kvorumctl also runs on Windows
    _full_sync = 0
else:
    _full_sync = getattr(fcntl, "F_FULLFSYNC", 0)

FULL_SYNC: Final[int] = _full_sync
"""The number of F_FULLFSYNC, or 0 on a system that does not need it."""
_fdatasync: Final = getattr(os, "fdatasync", os.fsync)


def sync_file(handle: int, *, data_only: bool = False) -> None:
    """Write an open file to the medium. ``data_only`` may leave out its times. Raises OSError."""
    if FULL_SYNC:
        try:
            fcntl.fcntl(handle, FULL_SYNC)
        except OSError as error:
            if error.errno != errno.ENOTSUP:  # a network file system has only fsync
                raise
            os.fsync(handle)
    elif data_only:
        _fdatasync(handle)
    else:
        os.fsync(handle)


def sync_path(path: str | os.PathLike[str]) -> None:
    """Write a file, or the names in a directory, to the medium. Raises OSError."""
    handle = os.open(path or ".", os.O_RDONLY)
    try:
        sync_file(handle)
    finally:
        os.close(handle)


def drop_cache(handle: int, offset: int = 0, size: int = 0) -> None:
    """Ask Linux to forget the clean pages of an open file that no process has mapped.

    After a failed sync, these pages may differ from the medium, and the file system's state for them may be
    wrong, too. Later reads and writes then start from what the medium has. A ``size`` of 0 means the rest of
    the file.
    """
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        with suppress(OSError):  # it is only advice
            os.posix_fadvise(handle, offset, size, os.POSIX_FADV_DONTNEED)
