"""What callers need to know about the LMDB library: its supported releases, and the causes of its errors.

py-lmdb 3 contains both LMDB 0.9 and LMDB 1.0, and opens each file with the release that created it. It can
also be built against the system's library. ``pages.py`` has the layout of both releases' files.
"""

import errno
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import ctypes

import lmdb

from kvorum.base.golang import human_bytes
from kvorum.base.limits import MAX_BACKEND_TABLES
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.system.platforms import require_64_bits
from kvorum.runtime.system.regular_files import check_regular

_SUPPORTED_RELEASES: Final = ((0, 9), (1, 0))
_SMALL_MAP_BYTES: Final = 1024 * 1024
"""Enough for a reader without a writer, because LMDB maps at least the whole file."""
_FULL_DISK_BYTES: Final = 1024 * 1024
"""A disk with less free space counts as full, because file systems do not give away their last blocks."""
_LOCK_FILE_BYTES: Final = 16384
"""At least the size of LMDB's lock file for 126 readers, its default: 8,192 bytes on x86-64, 8,256 on
arm64."""
_IDENTITY_BYTES: Final = 16
"""A lock file ends with its own device and inode, in the padding of the last reader's slot."""
_SEMAPHORE_NAME: Final = re.compile(rb"/MDB[rw][!-~]{9,10}(?=\0)")
"""On macOS and some BSDs, LMDB 0.9 writes the names of its two semaphores into the lock file."""


def lock_path(path: str) -> str:
    """Return LMDB's name for the lock file of a database."""
    return path + "-lock"


def reserve_lock_file(path: str) -> None:
    """Write zeros where the lock file of a database has no disk space yet.

    LMDB maps this file. If the disk were full, its first write into the map would end the process with
    SIGBUS.

    Raises:
        OSError: the disk is full or fails.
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


def open_file(
    path: str,
    *,
    map_size: int = _SMALL_MAP_BYTES,
    readonly: bool = False,
    sync: bool = True,
    lock: bool = True,
) -> lmdb.Environment:
    """Open or create a database file.

    Raises:
        lmdb.Error: the file cannot be opened, or the release of LMDB is unknown. Kvorum reads and writes the
            meta pages by itself, so it must not guess at another layout.
        AddressSpaceError: Python has 32 bits.
    """
    require_64_bits()
    if lmdb.version()[:2] not in _SUPPORTED_RELEASES:
        raise lmdb.Error(
            f"the Python package lmdb uses LMDB {'.'.join(map(str, lmdb.version()))}, but this release of"
            " Kvorum supports only LMDB 0.9 and 1.0: install lmdb in the version of requirements/run.lock"
        )
    return lmdb.open(
        os.fsencode(path),
        map_size=map_size,
        subdir=False,
        readonly=readonly,
        max_dbs=MAX_BACKEND_TABLES,
        mode=0o600,
        sync=sync,
        lock=lock,
    )


def stored_table_names(txn: lmdb.Transaction[bytes]) -> list[bytes]:
    """Return the names of a database's tables, in order. LMDB 1.0 stores each with a zero byte at its end."""
    return sorted(name.removesuffix(b"\0") for name in txn.cursor().iternext(values=False))


def cause_of(error: Exception, path: str) -> str:
    """Return the text of an error in writing the database at ``path``, and name a full disk as its cause.

    A disk that fills up accepts only a part of a write. LMDB reports that as an I/O error.
    """
    if os.strerror(errno.EIO) in str(error):
        with suppress(OSError):
            free = disk_space(os.path.dirname(path) or ".").free
            if free < _FULL_DISK_BYTES:
                reason = os.strerror(errno.ENOSPC)
                return f"{reason}: the disk of {path} has {human_bytes(free)} left ({error})"
    if str(error).startswith("mdb_reader_check"):
        return f"{path}-lock is damaged: start the member again, which renews that file ({error})"
    return str(error)
