"""What callers need to know about the LMDB library: its supported releases, and the causes of its errors.

py-lmdb 3 contains both LMDB 0.9 and LMDB 1.0, and opens each file with the release that created it. It can
also be built against the system's library. ``pages.py`` has the layout of both releases' files.
"""

import errno
import os
from contextlib import suppress
from typing import Final

import lmdb

from kvorum.base.golang import human_bytes
from kvorum.base.limits import MAX_BACKEND_TABLES
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.system.platforms import require_64_bits

_SUPPORTED_RELEASES: Final = ((0, 9), (1, 0))
_SMALL_MAP_BYTES: Final = 1024 * 1024
"""Enough for a reader without a writer, because LMDB maps at least the whole file."""
_FULL_DISK_BYTES: Final = 1024 * 1024
"""A disk with less free space counts as full, because file systems do not give away their last blocks."""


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
