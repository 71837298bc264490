"""The lock files of a data directory. This must not load lmdb, because programs that embed members use it."""

import errno
import os
import re
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import ctypes
lazy import fcntl

from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage.layout import LOCK_NAME, member_folder

_LOCK_FILE_BYTES: Final = 16384
"""At least the size of LMDB's lock file for 126 readers, its default: 8,192 bytes on x86-64, 8,256 on
arm64."""
_IDENTITY_BYTES: Final = 16
"""A lock file ends with its own device and inode, in the padding of the last reader's slot."""
_SEMAPHORE_NAME: Final = re.compile(rb"/MDB[rw][!-~]{9,10}(?=\0)")
"""On macOS and some BSDs, LMDB 0.9 writes the names of its two semaphores into the lock file."""


def lock_like_etcd(handle: int, *, exclusive: bool) -> None:
    """Lock a file until its handle is closed, with the kind of lock that etcd uses for its log.

    Raises:
        OSError: EAGAIN or EACCES if another handle has the lock.
    """
    if exclusive:
        _set_lock(handle, fcntl.F_WRLCK, fcntl.LOCK_EX)
    else:
        _set_lock(handle, fcntl.F_RDLCK, fcntl.LOCK_SH)


def unlock(handle: int) -> None:
    """End a lock. Closing the handle is not enough if a fork has a copy of it."""
    _set_lock(handle, fcntl.F_UNLCK, fcntl.LOCK_UN)


def _set_lock(handle: int, kind: int, flock_kind: int) -> None:
    if sys.platform == "linux" and (command := getattr(fcntl, "F_OFD_SETLK", -1)) >= 0:
        # struct flock of Linux: short type, short whence, off_t start, off_t len, pid_t pid
        fcntl.fcntl(handle, command, struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0))
    else:
        fcntl.flock(handle, flock_kind | fcntl.LOCK_NB)


def lock_path(path: str) -> str:
    return path + "-lock"


def reserve_lock_file(path: str) -> None:
    """Write zeros where the lock file of a database has no disk space yet.

    LMDB maps this file. If the disk were full, its first write into the map would end the process with
    SIGBUS. Raises OSError.
    """
    if os.path.exists(lock_path(path)):
        check_regular(lock_path(path))
    handle = os.open(lock_path(path), os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    try:
        status = os.fstat(handle)
        missing = _LOCK_FILE_BYTES - status.st_size
        content = bytes(_LOCK_FILE_BYTES - _IDENTITY_BYTES) + _identity(status)
        if missing > 0 and os.write(handle, content[-missing:]) < missing:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    finally:
        os.close(handle)


def _identity(status: os.stat_result) -> bytes:
    return b"".join((number % 2**64).to_bytes(8, "big") for number in (status.st_dev, status.st_ino))


def remove_semaphores(directory: str) -> None:
    """Remove the named semaphores of the databases below a directory, none of which a member may have open.

    On macOS, LMDB locks with semaphores and removes them when it closes the database. Those of a killed
    process stay until a reboot, and the machine has only 10,000. The copy of a lock file is ignored, because
    it names the semaphores of the original, whose member may be running.
    """
    with suppress(OSError):  # the directory may be deleted meanwhile
        for path in filter(Path.is_file, Path(directory).rglob(lock_path("*"))):
            with suppress(OSError), path.open("rb") as file:
                content = file.read(_LOCK_FILE_BYTES)
                if content.endswith(_identity(os.fstat(file.fileno()))):
                    for name in _SEMAPHORE_NAME.findall(content):
                        ctypes.CDLL(None).sem_unlink(name)


def remove_leftovers(data_dir: str) -> None:
    """Remove the semaphores of a member that has ended, unless another member is using its directory."""
    with suppress(OSError), (member_folder(Path(data_dir)) / LOCK_NAME).open("r+b") as lock:
        lock_like_etcd(lock.fileno(), exclusive=True)
        remove_semaphores(os.path.dirname(lock.name))
        unlock(lock.fileno())


def is_in_use(data_dir: str) -> bool:
    """Return whether a member has the lock on a directory. Its start reports other errors."""
    with suppress(OSError), (member_folder(Path(data_dir)) / LOCK_NAME).open("r+b") as lock:
        try:
            lock_like_etcd(lock.fileno(), exclusive=True)
        except BlockingIOError, PermissionError:
            return True
        unlock(lock.fileno())
    return False
