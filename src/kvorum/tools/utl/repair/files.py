"""Reads the files of a damaged directory, whose disk may have bad sectors."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvorum.storage.damage import is_bad_sector
from kvorum.storage.wal.content import SegmentContent

_CHUNK_BYTES: Final = 1 << 20
_BLOCK_BYTES: Final = 4096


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
