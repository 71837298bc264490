"""Makes files and directories durable. Every sync goes through ``sync_file``.

On macOS, fsync only moves the data into the drive's cache. F_FULLFSYNC also empties that cache.
"""

import errno
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvorum.base.presence import is_dir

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


def sync_name(path: str | os.PathLike[str]) -> None:
    """Write the name of a new file to the medium, in a directory that a user has chosen. Raises OSError.

    This does nothing where it is impossible: on Windows, in a directory that the user may write but not read,
    and on a file system that cannot sync directories.
    """
    try:
        sync_path(os.path.dirname(path))
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EBADF, errno.EINVAL):
            raise


def make_folder(folder: Path) -> None:
    """Create a directory for its owner only, with its parents, and sync their names. Raises OSError."""
    missing = [each for each in (folder, *folder.parents) if not is_dir(each)]
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for each in missing:
        sync_name(each)


def drop_cache(handle: int, offset: int = 0, size: int = 0) -> None:
    """Ask Linux to forget the clean pages of an open file that no process has mapped.

    After a failed sync, these pages may differ from the medium, and the file system's state for them may be
    wrong, too. Later reads and writes then start from what the medium has. A ``size`` of 0 means the rest of
    the file.
    """
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        with suppress(OSError):  # it is only advice
            os.posix_fadvise(handle, offset, size, os.POSIX_FADV_DONTNEED)
