"""Creates a member's directories for their owner only, and warns about an unsafe file system.

Source: etcd ``client/pkg/fileutil`` (TouchDirAll).
"""

import os
import stat
from pathlib import Path
from typing import Final

from kvorum.base.golang import quote
from kvorum.base.presence import exists
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger

PRIVATE_MODE: Final = 0o700


def make_private(path: str, log: Logger, *, synced: bool = True) -> None:
    """Create a directory and missing parents for the owner only. Warn if an existing one is open to others.

    Raises:
        OSError: the directory can't be created or written to.
    """
    if os.path.isdir(path):
        mode = stat.S_IMODE(os.stat(path).st_mode)
        if mode & ~stat.S_ISGID != PRIVATE_MODE:  # a pod's fsGroup sets this bit, which grants no access
            log.warn(
                "check file permission",
                error=f"directory {quote(path)} exist, but the permission is"
                f' "{stat.filemode(stat.S_IFDIR | mode)}". The recommended permission is "-rwx------"'
                " to prevent possible unprivileged access to the data",
            )
    else:
        OsDisk(synced=synced).make_dirs(path)
    probe = os.path.join(path, ".touch")
    descriptor = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NONBLOCK, 0o600)
    os.close(descriptor)
    os.unlink(probe)


def warn_if_on_nfs(path: Path, log: Logger, mounts: Path = Path("/proc/self/mountinfo")) -> None:
    """Warn if a folder, or the place where it will be, is on NFS. Does nothing without a table of mounts."""
    try:
        device = next(folder for folder in (path, *path.parents) if exists(folder)).stat().st_dev
        lines = mounts.read_bytes().splitlines()
    except OSError:
        return
    number = b"%d:%d" % (os.major(device), os.minor(device))
    for line in lines:
        mount, _, file_system = line.partition(b" - ")
        if mount.split()[2:3] == [number] and file_system.startswith((b"nfs ", b"nfs4 ")):
            log.warn(
                "the member's files are on NFS, where locks and mapped files are unsafe: use a local disk",
                path=str(path),
            )
            return
