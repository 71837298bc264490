"""Locks and reads a damaged directory without changing it. It may be on a read-only mount."""

import errno
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kvorum.base.presence import exists, is_dir
from kvorum.storage.damage import is_bad_sector
from kvorum.storage.wal.content import SegmentContent
from kvorum.storage.wal.disk import lock_like_etcd
from kvorum.storage.wal.errors import WalLockedError
from kvorum.storage.wal.segments import LOCK_NAME
from kvorum.tools.utl.datadir import DataDir, DataDirError

_CHUNK_BYTES: Final = 1 << 20
_BLOCK_BYTES: Final = 4096
_LOCK_RETRY_SECONDS: Final = 0.02


@contextmanager
def stopped(data: DataDir) -> Iterator[None]:
    """Keep a member from starting. ``DataDir.locked`` would write the lock file, and roll the database back.

    Raises:
        DataDirError: The folder is not a data directory.
        WalLockedError: A member is running on it.
    """
    if not is_dir(data.member):
        raise DataDirError(f"{data.root} is not a data directory: {data.member} does not exist")
    path = data.member / LOCK_NAME
    if not exists(path):  # a running member has the file
        yield
        return
    with path.open("rb") as file:
        end = time.monotonic() + data.wait_seconds
        while not _try_lock(file.fileno()):
            if time.monotonic() >= end:
                raise WalLockedError(
                    f"cannot lock data directory {data.member}: it is held by another process; stop the"
                    " member first"
                )
            time.sleep(_LOCK_RETRY_SECONDS)
        yield


def _try_lock(handle: int) -> bool:
    try:
        lock_like_etcd(handle, exclusive=False)
    except OSError as error:
        if error.errno in (errno.EAGAIN, errno.EACCES):
            return False
        raise
    return True


def chunks_of(path: Path, unreadable: list[int], first: int = 0, limit: int | None = None) -> Iterator[bytes]:
    """Yield a file's content, with zeros for blocks that the disk cannot read. Notes their offsets."""
    with path.open("rb", buffering=0) as file:
        handle = file.fileno()
        size = os.fstat(handle).st_size if limit is None else limit
        for start in range(first, size, _CHUNK_BYTES):
            end = min(size, start + _CHUNK_BYTES)
            chunk = _read(handle, start, end)
            if chunk is not None:
                yield chunk
                continue
            for at in range(start, end, _BLOCK_BYTES):
                stop = min(end, at + _BLOCK_BYTES)
                block = _read(handle, at, stop)
                if block is None:
                    unreadable.append(at)
                yield block or bytes(stop - at)


def readable_content(path: Path, unreadable: list[int]) -> SegmentContent:
    """Return a segment as ``chunks_of`` reads it."""
    return SegmentContent(
        path.stat().st_size, lambda start, end: b"".join(chunks_of(path, unreadable, start, end))
    )


def _read(handle: int, start: int, end: int) -> bytes | None:
    """Return a part of a file, or None if the disk cannot read all of it."""
    try:
        data = os.pread(handle, end - start, start)
    except OSError as error:
        if not is_bad_sector(error):
            raise
        return None
    return data if len(data) == end - start else None


def copy_readable(source: Path, target: Path) -> int:
    """Copy a file as ``chunks_of`` reads it. Returns the number of unreadable blocks."""
    unreadable: list[int] = []
    with target.open("xb") as file:
        os.fchmod(file.fileno(), 0o600)
        file.writelines(chunks_of(source, unreadable))
    return len(unreadable)
