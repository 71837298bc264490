"""Small files in which a member keeps its decisions: one line of JSON after its CRC-32.

A file is replaced by a rename, so a crash leaves the old content or the new one. The checksum tells a
damaged file from a decision, and each caller says what a damaged one means.
"""

import json
import os
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from kvorum.storage import layout
from kvorum.storage.wal.disk import Disk

_MAX_BYTES: Final = 1 << 20


def read_bytes(disk: Disk, path: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist. Raises OSError."""
    try:
        handle = disk.open(str(path))
    except FileNotFoundError, NotADirectoryError:  # ``exists`` would also hide an I/O error
        return None
    try:
        return disk.pread(handle, _MAX_BYTES, 0)
    finally:
        disk.close(handle)


def read(disk: Disk, path: Path) -> Any:
    """Return the value in a file, or None if the file is missing or damaged. Raises OSError."""
    return decode(read_bytes(disk, path) or b"")


def decode(content: bytes) -> Any:
    """Return the value that ``encode`` was given, or None if the content is damaged."""
    checksum, _, line = content.partition(b" ")
    return json.loads(line) if line and checksum == b"%08x" % zlib.crc32(line) else None


def write(disk: Disk, path: Path, value: object, *, is_durable: bool = True) -> None:
    """Replace a file by one with this value. Raises OSError."""
    replace(disk, path, lambda _unfinished: encode(value), is_durable=is_durable)


def encode(value: object) -> bytes:
    line = json.dumps(value).encode() + b"\n"
    return b"%08x %b" % (zlib.crc32(line), line)


def replace(disk: Disk, path: Path, content: Callable[[str], bytes], *, is_durable: bool = True) -> None:
    """Replace a file by a new one, whose temporary path ``content`` gets. Raises OSError."""
    unfinished = str(layout.unfinished(path))
    if disk.exists(unfinished):
        disk.unlink(unfinished)
    handle = disk.open(unfinished, write=True, create=True)
    try:
        disk.pwrite(handle, content(unfinished), 0)
        if is_durable:
            disk.fdatasync(handle)
    except OSError as error:
        error.filename = unfinished
        raise
    finally:
        disk.close(handle)
    disk.rename(unfinished, str(path))
    if is_durable:
        disk.sync_dir(os.fspath(path.parent))
