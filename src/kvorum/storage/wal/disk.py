"""The file system interface for the log and the .snap files; all their disk access goes through it.

Tests pass another implementation, a disk that tears writes, loses unsynced data, fills up or fails
(``memdisk.py``). Methods raise OSError as the operating system does.

**How a batch becomes durable.** ``write_durable`` is a single system call where possible: ``pwritev2`` with
``RWF_DSYNC``. It returns when the data, and the metadata needed to read it, are on the disk, as ``pwrite``
plus ``fdatasync`` do in two calls. Python releases the interpreter lock around each call and must get it back
from a busy event loop, so one call means one wait less. Measured with 320-byte writes into a preallocated
file on ext4, p50 of write plus sync: two calls 72-115 µs, ``RWF_DSYNC`` 91-117 µs, ``O_DSYNC`` 72-101 µs (no
significant difference: the disk determines the time). From the event loop through a thread and back: two
calls 126-141 µs, one call 112-133 µs. ``O_DSYNC`` would make unsynced writes through the same file handle
impossible (``--unsafe-no-fsync``). A Python that was built for glibc 2.17, as that of a server is, lacks
``RWF_DSYNC`` and makes two calls.

**Preallocation by fallocate, without writing zeros.** If zeros are written in advance, the disk need not
convert unwritten extents later. At 320 bytes no difference could be measured; at 8 KiB it was 90-100 against
120-160 µs, at 32 KiB 105-118 against 166-250 µs. But zeros double what is written to the disk, in bursts that
delay other syncs. Even 64 KiB of zeros at a time save less than 2% of a member's CPU time on ext4 without a
journal, and a write to a page that has left the cache must first read it. etcd preallocates in the same way.
"""

import errno
import os
from contextlib import suppress
from typing import Final, Protocol, final

from kvorum.base import presence
from kvorum.runtime.system.file_sync import drop_cache, sync_file, sync_path
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage.lock_files import lock_like_etcd, unlock
from kvorum.storage.own_directory import check_not_replaced

PRIVATE_FILE_MODE: Final = 0o600
PRIVATE_DIR_MODE: Final = 0o700

_RWF_DSYNC: Final[int] = getattr(os, "RWF_DSYNC", 0)
_UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS)
REWRITE_BYTES: Final = 2 * 1024 * 1024
"""A file is rewritten in aligned parts of this size. Linux drops only whole folios, which may be as large."""


class Disk(Protocol):
    """Access to files by handle and to names by path. A handle is an int returned by ``open``."""

    def open(self, path: str, *, write: bool = False, create: bool = False) -> int:
        """Open a file, private to its user; never truncates."""

    def close(self, handle: int) -> None:
        """Close a handle and release the lock held through it."""

    def try_lock(self, handle: int) -> bool:
        """Lock a file opened for writing until it is closed; return False if another handle has the lock."""

    def size(self, handle: int) -> int: ...

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        """Return up to ``size`` bytes from ``offset``; fewer only at the end of the file."""

    def pwrite(self, handle: int, data: bytes, offset: int) -> None:
        """Write all of ``data`` at ``offset``, without a sync."""

    def write_durable(self, handle: int, data: bytes, offset: int) -> None:
        """Write all of ``data`` at ``offset``, durably. Other unsynced data of the file may stay unsynced."""

    def rewrite(self, handle: int, data: bytes, offset: int) -> None:
        """Write a part of a file again, so that the next sync covers it even if an earlier one failed."""

    def fdatasync(self, handle: int) -> None:
        """Make everything written to the file durable."""

    def truncate(self, handle: int, size: int) -> None: ...

    def preallocate(self, handle: int, size: int) -> None:
        """Grow the file to ``size`` with zeros, and reserve the space if the file system supports it."""

    def exists(self, path: str) -> bool: ...

    def list(self, path: str) -> list[str]:
        """Return the names in a directory, sorted."""

    def make_dirs(self, path: str) -> None:
        """Create a directory and its missing parents, durably and private to their user."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file or directory. This replaces a file or an empty directory that has the new name."""

    def unlink(self, path: str) -> None: ...

    def sync_dir(self, path: str) -> None:
        """Make creations, renames and removals in a directory durable."""


@final
class OsDisk:
    """The machine's file system. Without ``synced``, nothing waits for the medium."""

    __slots__ = ("_has_durable_write", "_locked_by", "_synced")

    def __init__(self, *, synced: bool = True) -> None:
        self._synced: Final = synced
        self._has_durable_write = synced and bool(_RWF_DSYNC)
        self._locked_by: Final[dict[int, int]] = {}
        """The process that has locked each handle."""

    def open(self, path: str, *, write: bool = False, create: bool = False) -> int:
        if write or create:
            check_not_replaced(path)
        try:
            check_regular(path)
        except FileNotFoundError:
            if not create:
                raise
        flags = os.O_CLOEXEC | (os.O_RDWR if write else os.O_RDONLY) | (os.O_CREAT if create else 0)
        return os.open(path, flags, PRIVATE_FILE_MODE)

    def close(self, handle: int) -> None:
        if self._locked_by.pop(handle, 0) == os.getpid():
            with suppress(OSError):  # a fork of a program that embeds the member would keep the lock
                unlock(handle)
        os.close(handle)

    def try_lock(self, handle: int) -> bool:
        """Take the same kind of lock as etcd (``fileutil/lock_linux.go``), so each excludes the other."""
        try:
            lock_like_etcd(handle, exclusive=True)
        except OSError as error:
            if error.errno in (errno.EAGAIN, errno.EACCES):
                return False
            raise
        self._locked_by[handle] = os.getpid()
        return True

    def size(self, handle: int) -> int:
        return os.fstat(handle).st_size

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        data = os.pread(handle, size, offset)
        while len(data) < size and (more := os.pread(handle, size - len(data), offset + len(data))):
            data += more
        return data

    def pwrite(self, handle: int, data: bytes, offset: int) -> None:
        written = os.pwrite(handle, data, offset)
        while written < len(data):
            written += os.pwrite(handle, data[written:], offset + written)

    def write_durable(self, handle: int, data: bytes, offset: int) -> None:
        if self._has_durable_write:
            try:
                written = os.pwritev(handle, (data,), offset, _RWF_DSYNC)
                while written < len(data):
                    written += os.pwritev(handle, (data[written:],), offset + written, _RWF_DSYNC)
            except OSError as error:
                if error.errno not in _UNSUPPORTED:
                    raise
                self._has_durable_write = False  # gVisor, or an old kernel
            else:
                return
        self.pwrite(handle, data, offset)
        self.fdatasync(handle)

    def rewrite(self, handle: int, data: bytes, offset: int) -> None:
        drop_cache(handle, offset, REWRITE_BYTES)
        self.pwrite(handle, data, offset)

    def fdatasync(self, handle: int) -> None:
        if self._synced:
            sync_file(handle, data_only=True)

    def truncate(self, handle: int, size: int) -> None:
        os.ftruncate(handle, size)

    def preallocate(self, handle: int, size: int) -> None:
        """Reserve the space. glibc writes zeros if the file system has no fallocate.

        If there is too little space, ext4 fails but keeps what it has reserved, which is all free space. This
        method then restores the old size, because the log may continue in the remaining space.

        Without syncs, reserved space saves no time. It is not reserved then, because it may be memory.
        """
        before = os.fstat(handle).st_size
        try:
            if not self._synced or not hasattr(os, "posix_fallocate"):  # macOS lacks it
                raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
            os.posix_fallocate(handle, 0, size)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                os.ftruncate(handle, before)
                raise
            if before < size:
                os.ftruncate(handle, size)

    def exists(self, path: str) -> bool:
        return presence.exists(path)

    def list(self, path: str) -> list[str]:
        return sorted(os.listdir(path))

    def make_dirs(self, path: str) -> None:
        if presence.is_dir(path):
            return
        check_not_replaced(path)
        above = os.path.dirname(path.rstrip("/"))
        if above:
            self.make_dirs(above)
        try:
            os.mkdir(path, PRIVATE_DIR_MODE)
        except FileExistsError:
            if not presence.is_dir(path):
                raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path) from None
        self.sync_dir(above or ".")

    def rename(self, old: str, new: str) -> None:
        check_not_replaced(new)
        os.rename(old, new)

    def unlink(self, path: str) -> None:
        check_not_replaced(path)
        os.unlink(path)

    def sync_dir(self, path: str) -> None:
        check_not_replaced(path)
        if self._synced:
            sync_path(path)
