"""Detect a truncated database file before LMDB maps it.

LMDB does not check the size of its file. If the end is missing (after a copy to a full disk, say), the first
access to a missing page ends the process with SIGBUS and without a message. A valid file can be shorter than
its last page number implies, because pages that were never used need not be written. So only checks without
false alarms are made: both meta pages exist, the roots of the newest one's trees exist, and the file has room
for as many pages as its trees have. A file that passes may still lack a page further down.

Layout of a meta page: LMDB's ``mdb.c``, ``MDB_page`` and ``MDB_meta``.
"""

import os
import struct
from typing import Final, NamedTuple

from kvorum.runtime.system.regular_files import check_regular

_PAGE_HEADER_BYTES: Final = (16, 24)
"""In LMDB 0.9 and in LMDB 1.0."""
_META: Final = struct.Struct("<IIQQ")
"""Magic, version, address, map size; followed by two trees (free list and main), last page, txn ID."""
_TREE: Final = struct.Struct("<IHHQQQQQ")
"""Page size (in the free list only), flags, depth, branch, leaf and overflow pages, entries, root page."""
_MAGIC: Final = 0xBEEFC0DE
_NO_PAGE: Final = (1 << 64) - 1
_META_PAGES: Final = 2


class _Meta(NamedTuple):
    txn_id: int
    page_bytes: int
    pages: int
    """Pages of the two trees, and the meta pages."""
    last_root: int


def is_lmdb_file(path: str) -> bool:
    """Return whether a file exists and begins like a database of LMDB. Raises OSError."""
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        return _read_meta(file.read(_META_BYTES)) is not None


def truncation_reason(path: str) -> str | None:
    """Return why a file looks truncated; None if it looks complete or is not an LMDB file.

    Raises:
        OSError: the file cannot be read.
    """
    check_regular(path)
    size = os.path.getsize(path)
    with open(path, "rb") as file:
        first = _read_meta(file.read(_META_BYTES))
        if first is None:
            return None
        file.seek(first.page_bytes)
        second = _read_meta(file.read(_META_BYTES))
    if second is None or size < _META_PAGES * first.page_bytes:
        return f"it has {size} bytes, which is less than its two meta pages"
    newest = max(first, second)
    needed = max(newest.pages, newest.last_root + 1) * newest.page_bytes
    return f"it has {size} bytes and needs at least {needed}" if size < needed else None


_META_BYTES: Final = max(_PAGE_HEADER_BYTES) + _META.size + 2 * _TREE.size + 16


def _read_meta(data: bytes) -> _Meta | None:
    if len(data) < _META_BYTES:
        return None
    header = next((size for size in _PAGE_HEADER_BYTES if _META.unpack_from(data, size)[0] == _MAGIC), None)
    if header is None:
        return None
    at = header + _META.size
    trees = [_TREE.unpack_from(data, at + number * _TREE.size) for number in range(2)]
    pages = _META_PAGES + sum(sum(tree[3:6]) for tree in trees)
    last_root = max((tree[7] for tree in trees if tree[7] != _NO_PAGE), default=0)
    (txn_id,) = struct.unpack_from("<Q", data, at + 2 * _TREE.size + 8)
    return _Meta(txn_id, trees[0][0], pages, last_root)
