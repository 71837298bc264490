"""Reads the files that flags name, and checks the files that must be regular ones.

A flag may name a pipe, such as ``<(command)``, ``/dev/stdin`` or a named pipe. Its content can be read only
once, so the process keeps it. Among a member's data, a pipe or a device is an error that names the path,
because opening it may wait forever.
"""

import errno
import os
import stat
import threading
from contextlib import suppress
from typing import Final

from kvorum.base.limits import SETTINGS_FILE_BYTES

_PIPES: Final[dict[str, tuple[object, bytes]]] = {}
"""The identity and the content of each pipe that was read, by its absolute path."""
_READING_PIPE: Final = threading.Lock()


def check_regular(path: str) -> None:
    """Check that a path leads to a regular file. Raises OSError."""
    mode = os.stat(path).st_mode
    if stat.S_ISDIR(mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    if not stat.S_ISREG(mode):
        raise OSError(errno.EINVAL, "Not a regular file", path)


def check_readable(path: str) -> None:
    """Raise the OSError that `read_file` would raise. The content of a pipe is kept for it."""
    read_file(path)


def read_file(path: str) -> bytes:
    """Return the content of a file that a flag names, such as a certificate. A pipe is read only once.

    Raises OSError.
    """
    if os.path.isfile(path):
        return _read(path)
    with _READING_PIPE:
        if not _is_kept(path):
            _PIPES[os.path.abspath(path)] = _identity(path), _read(path)
        return _PIPES[os.path.abspath(path)][1]


def stamp_of(path: str) -> object:
    """Return a value that changes when a file is written, replaced or removed, or gets other permissions."""
    with suppress(OSError):
        status = os.stat(path)
        if not stat.S_ISFIFO(status.st_mode):
            return status.st_mtime_ns, status.st_ctime_ns, status.st_ino, status.st_size, status.st_dev
    return None  # a pipe's times change with its use, and it may be removed once it is read


def check_reloadable(path: str) -> None:
    """Raise OSError if a file has become a pipe or a device, for which a reload might wait forever."""
    if os.path.exists(path) and not _is_kept(path):
        check_regular(path)


def _is_kept(path: str) -> bool:
    """Return whether a path was read as a pipe, and has not been given to another file since."""
    kept = _PIPES.get(os.path.abspath(path))
    return kept is not None and (not os.path.exists(path) or kept[0] == _identity(path))


def _identity(path: str) -> object:
    status = os.stat(path)
    return status.st_dev, status.st_ino, stat.S_IFMT(status.st_mode)


def _read(path: str) -> bytes:
    with open(path, "rb") as file:
        data = file.read(SETTINGS_FILE_BYTES + 1)
    if len(data) > SETTINGS_FILE_BYTES:
        raise OSError(errno.EFBIG, os.strerror(errno.EFBIG), path)
    return data
