"""Warns about a file system that is unsafe for a member's files."""

import os
from pathlib import Path

from kvorum.telemetry.logging import Logger


def warn_if_on_nfs(path: Path, log: Logger, mounts: Path = Path("/proc/self/mountinfo")) -> None:
    """Warn if a folder, or the place where it will be, is on NFS. Does nothing without a table of mounts."""
    try:
        device = next(folder for folder in (path, *path.parents) if folder.exists()).stat().st_dev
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
