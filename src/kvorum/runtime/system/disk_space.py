"""Free disk space and the space that a file takes, corrected for what file systems report.

Both remain estimates, so callers must also handle a write that fails. For example, ``statvfs`` shows neither
the quota of a user nor the pool behind a thinly provisioned volume.
"""

import errno
import os
import shutil
import sys
from pathlib import Path
from typing import Final, NamedTuple

_STAT_BLOCK_BYTES: Final = 512
_HOST_UID_MAP: Final = ["0", "0", "4294967295"]


class DiskSpace(NamedTuple):
    """The size of a file system, and the bytes that this process can still write to it."""

    total: int
    free: int


_UNLIMITED: Final = DiskSpace(sys.maxsize, sys.maxsize)


def disk_space(path: str | Path | int, enough_bytes: int = sys.maxsize) -> DiskSpace:
    """Return the space of the file system that has a path or an open file. Raises OSError.

    ramfs, a tmpfs without a size and many FUSE file systems report zero for everything. They count as
    unlimited, because only a write can show whether they are full.

    If ``enough_bytes`` are free without the reserved blocks, these are left out: they are slow to find.
    """
    try:
        usage = shutil.disk_usage(path)
    except OSError as error:
        if error.errno in (errno.ENOSYS, errno.ENOTSUP):
            return _UNLIMITED
        raise
    if not usage.total:
        return _UNLIMITED
    unused = usage.total - usage.used
    with_reserve = _free_with_reserve(path, unused) if usage.free < min(unused, enough_bytes) else 0
    return DiskSpace(usage.total, max(usage.free, with_reserve))


def _free_with_reserve(path: str | Path | int, unused_bytes: int) -> int:
    """Return the free bytes including ext4's reserved blocks, or 0 unless they are reserved for this user.

    Other file systems also have unused blocks that are not available, but do not give them even to root.
    """
    try:
        device = os.stat(path).st_dev
        name = os.path.basename(os.readlink(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"))
        if f"resuid={os.geteuid()}" not in Path(f"/proc/fs/ext4/{name}/options").read_text().split():
            return 0
        if Path("/proc/self/uid_map").read_text().split() != _HOST_UID_MAP:
            return 0  # the root of a user namespace is an ordinary user to the file system
        kept_for_metadata = int(Path(f"/sys/fs/ext4/{name}/reserved_clusters").read_text())
        return unused_bytes - kept_for_metadata * os.statvfs(path).f_frsize
    except OSError, AttributeError:  # another file system, or another operating system
        return 0


def stored_bytes(path: Path) -> int:
    """Return the size of a file, or less if it is sparse or compressed. Raises OSError."""
    status = path.stat()
    if status.st_blocks <= 1:  # the file system counts no blocks, or has not allocated them yet
        return status.st_size
    return min(status.st_size, status.st_blocks * _STAT_BLOCK_BYTES)
