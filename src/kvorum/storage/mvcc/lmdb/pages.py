"""Read the pages of a database file without LMDB, and check each page on its own.

LMDB trusts its file. A missing or wrong page ends the process with a signal, or makes a table silently
shorter. This module reads with system calls, so the same page raises ``PageError``. ``walk.py`` follows the
trees.

Layout: LMDB's ``mdb.c`` (``MDB_page``, ``MDB_node``, ``MDB_db`` and ``MDB_meta``), releases 0.9 and 1.0, on a
64-bit little-endian machine. Kvorum uses no duplicate keys and no other order than that of the bytes, so the
flags for these count as damage.
"""

import mmap
import os
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.base.presence import is_file
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage.damage import is_bad_sector
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.sync_record import synced_meta_pages

META_PAGES: Final = 2
NO_PAGE: Final = (1 << 64) - 1
META_BYTES: Final = 160
"""The longer page header, and ``MDB_meta``."""
PAGE_SIZES: Final = (4096, 8192, 16384, 32768, 65536)

_MAGIC: Final = (0xBEEFC0DE).to_bytes(4, "little")
_DATA_VERSIONS: Final = {16: 1, 24: 3}
"""By the size of the page header: that of LMDB 0.9, and that of LMDB 1.0."""
_OLD_HEADER_BYTES: Final = 16
_TREE: Final = struct.Struct("<IHHQQQQQ")
_unpack_old_header: Final[Callable[[bytes], tuple[int, int, int, int]]] = struct.Struct("<Q2xHHH").unpack_from
"""Page number, flags, and the start and end of the unused space. An overflow page has its length in those."""
_unpack_header: Final[Callable[[bytes], tuple[int, int, int, int, int]]] = struct.Struct(
    "<QQ2xHHH"
).unpack_from
"""As above, with the ID of the transaction that wrote the page after the page number."""
_unpack_node: Final[Callable[[bytes, int], tuple[int, int, int]]] = struct.Struct("<IHH").unpack_from
"""The size of the value, flags, and the size of the key. A branch has a page number in the first two."""
_unpack_number: Final[Callable[[bytes, int], tuple[int]]] = struct.Struct("<Q").unpack_from
_NODE_BYTES: Final = 8

_BRANCH: Final = 1
_LEAF: Final = 2
_OVERFLOW: Final = 4
_META: Final = 8
_LARGE_VALUE: Final = 1
_TABLE_VALUE: Final = 2
_FREE_LIST_FLAGS: Final = (0x0008, 0x4008)
"""Integer keys, and whether the file was created outside a directory of its own."""

_BLOCK_BYTES: Final = 256 * 1024
"""The pages of a tree are scattered, and a disk needs as long for one of them as for this much."""
_READABLE: Final = 1
_DOUBTFUL: Final = 2


class PageError(Exception):
    """A page is missing, unreadable or invalid. The text is a clause that names the page."""


class PageTree(NamedTuple):
    page_bytes: int
    """Only in the free list."""
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    entries: int
    root: int


class MetaPage(NamedTuple):
    txn_id: int
    header_bytes: int
    version: int
    last_page: int
    free: PageTree
    main: PageTree


def parse_tree(data: bytes) -> PageTree:
    """Return the tree that a value of the table of tables describes. Raises PageError."""
    if len(data) != _TREE.size:
        raise PageError(f"the table of tables has a value of {len(data)} bytes")
    return PageTree(*_TREE.unpack(data))


def parse_meta(data: bytes, number: int) -> MetaPage | None:
    """Return meta page 0 or 1 from its first bytes, or None if it is invalid."""
    header = _header_bytes(data)
    if not header or len(data) < META_BYTES:
        return None
    flags, version = struct.unpack_from("<H8xI", data, header - 6)
    at = header + 24
    free, main = parse_tree(data[at : at + 48]), parse_tree(data[at + 48 : at + 96])
    last_page, txn_id = struct.unpack_from("<QQ", data, at + 96)
    is_valid = (
        int.from_bytes(data[:8], "little") == number
        and flags == _META
        and free.page_bytes in PAGE_SIZES
        and free.flags in _FREE_LIST_FLAGS
        and last_page >= META_PAGES - 1
        and (txn_id == 0 or txn_id % 2 == number)
    )
    return MetaPage(txn_id, header, version, last_page, free, main) if is_valid else None


def _header_bytes(data: bytes) -> int:
    """Return the size of the page header before LMDB's magic number, or 0 without that number."""
    for size in _DATA_VERSIONS:
        if data[size : size + 4] == _MAGIC:
            return size
    return 0


def is_lmdb_file(path: str) -> bool:
    """Return whether a file exists and has at least one meta page of LMDB. Raises OSError."""
    if not is_file(path):
        return False
    with open(path, "rb", buffering=0) as file:
        if _header_bytes(file.read(META_BYTES)):
            return True
        return any(parse_meta(os.pread(file.fileno(), META_BYTES, at), 1) is not None for at in PAGE_SIZES)


@final
class PageFile:
    """A database file that is open for reading. Call ``use`` before you read the pages of a tree.

    Its methods raise PageError for damage, which includes a bad sector, and OSError for other failures.

    With ``may_map``, blocks that the kernel has read without an error are then accessed through a memory map,
    which saves a system call for each large value. If such a block leaves the cache and fails the next time,
    the process gets SIGBUS. So this is only for a caller that is about to read the same pages with LMDB.
    """

    def __init__(self, path: str, may_map: bool = False) -> None:
        check_regular(path)
        self.path: Final = path
        self._handle: Final = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self.inode: Final = os.fstat(self._handle).st_ino
        self.page_bytes = 0
        self.pages = 0
        """The number of pages that are in the file and belong to the commit."""
        self._size = self._header = self._txn_id = self._last_page = 0
        self._is_old = True
        self._blocks: list[int] = []
        self._sink = -1
        self._may_map: Final = may_map
        self._map: mmap.mmap | None = None

    def close(self) -> None:
        os.close(self._handle)
        if self._sink >= 0:
            os.close(self._sink)
        if self._map is not None:
            self._map.close()

    def read(self, offset: int, size: int) -> bytes:
        """Return bytes of the file; fewer at its end."""
        try:
            return os.pread(self._handle, size, offset)
        except OSError as error:
            if is_bad_sector(error):
                raise PageError(f"the disk cannot read it at byte {offset} ({error.strerror})") from error
            raise

    def newest_meta(self, as_synced: bool = False) -> MetaPage:
        """Return the commit that LMDB would open, with ``as_synced`` after a rollback.

        A member may commit meanwhile.

        Raises:
            BackendError: a later release of LMDB has written the file.
        """
        pair = self._meta_pages()
        while (again := self._meta_pages()) != pair:
            pair = again
        if as_synced:
            pair = synced_meta_pages(self.read(0, PAGE_SIZES[0])) or pair
        first, second = parse_meta(pair[0], 0), parse_meta(pair[1], 1)
        if len(pair[0]) < META_BYTES or (first is not None and len(pair[1]) < META_BYTES):
            size = os.fstat(self._handle).st_size
            raise PageError(f"it is truncated to {size} bytes, which is less than its two meta pages")
        if first is None or second is None:
            raise PageError(f"meta page {0 if first is None else 1} is invalid")
        if (
            first.version != second.version
            or first.free.page_bytes != second.free.page_bytes
            or (abs(first.txn_id - second.txn_id) != 1 and first.txn_id + second.txn_id > 0)
        ):
            raise PageError("its two meta pages do not describe consecutive commits")
        if first.version != _DATA_VERSIONS[first.header_bytes]:
            raise BackendError(f"the database {self.path} has the unknown LMDB data version {first.version}")
        return second if second.txn_id > first.txn_id else first

    def _meta_pages(self) -> list[bytes]:
        data = self.read(0, META_BYTES)
        first = parse_meta(data, 0)
        return [data, b"" if first is None else self.read(first.free.page_bytes, META_BYTES)]

    def use(self, meta: MetaPage) -> None:
        self._size = os.fstat(self._handle).st_size
        self.page_bytes = meta.free.page_bytes
        self.pages = min(meta.last_page + 1, self._size // self.page_bytes)
        self._header, self._txn_id, self._last_page = meta.header_bytes, meta.txn_id, meta.last_page
        self._is_old = meta.header_bytes == _OLD_HEADER_BYTES
        self._blocks = [0] * (self._size // _BLOCK_BYTES + 1)
        if self._may_map:
            with suppress(OSError, ValueError):
                self._map = mmap.mmap(self._handle, self._size, access=mmap.ACCESS_READ)
        if self._sink < 0:
            with suppress(OSError):
                self._sink = os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)

    def _page(self, number: int, size: int) -> bytes:
        self._require(number)
        offset = number * self.page_bytes
        if self._is_readable(offset // _BLOCK_BYTES) and self._map is not None:
            return self._map[offset : offset + size]
        data = self.read(offset, size)
        if len(data) < size:
            raise PageError(f"it is truncated before the end of page {number}")
        return data

    def _require(self, number: int) -> None:
        if not META_PAGES <= number <= self._last_page:
            raise PageError(f"there is a reference to page {number}, but the last page is {self._last_page}")
        if number >= self.pages:
            raise PageError(f"it is truncated to {self._size} bytes, and lacks page {number}")

    def _bounds(self, page: bytes, number: int, kind: int) -> tuple[int, int]:
        """Check the header of a page, and return its last two fields."""
        txn_id = 0
        if self._is_old:
            stored, flags, lower, upper = _unpack_old_header(page)
        else:
            stored, txn_id, flags, lower, upper = _unpack_header(page)
        if stored != number or flags != kind or txn_id > self._txn_id:
            raise PageError(f"page {number} {'has a wrong header' if any(page) else 'is zeroed'}")
        return lower, upper

    def _nodes(self, number: int, kind: int) -> tuple[bytes, int, int, int]:
        """Return a page from where its offsets count, the bounds of their list, and where its nodes begin."""
        page = self._page(number, self.page_bytes)
        lower, upper = self._bounds(page, number, kind)
        start = _OLD_HEADER_BYTES
        if not self._is_old:
            page, start = page[self._header :], 0
        if not start < lower <= upper <= len(page) or lower & 1:
            raise PageError(f"page {number} has a wrong header")
        return page, start, lower, upper

    def branch(self, number: int) -> tuple[list[bytes], list[int]]:
        """Return the lowest possible key of each child of a branch page but the first, and all children."""
        page, first, lower, upper = self._nodes(number, _BRANCH)
        keys: list[bytes] = []
        children: list[int] = []
        left, last = len(page) - upper, len(page) - _NODE_BYTES
        for slot in range(first, lower, 2):
            at = page[slot] + 256 * page[slot + 1]
            if not upper <= at <= last:
                raise PageError(f"page {number} has a record outside its bounds")
            low, high, key_bytes = _unpack_node(page, at)
            keys.append(page[at + _NODE_BYTES : at + _NODE_BYTES + key_bytes])
            children.append(low + (high << 32))
            left -= (_NODE_BYTES + key_bytes + 1) & -2
        if left:
            raise PageError(f"the records of page {number} do not fill it")
        return keys[1:], children

    def leaf(
        self, number: int, has_tables: bool, large: list[tuple[int, int, int]], values: list[bytes] | None
    ) -> list[bytes]:
        """Return the keys of a leaf page.

        Args:
            has_tables: whether it belongs to the table of tables.
            large: gets the position, first page and size of each value that is in overflow pages.
            values: gets the values, with an empty one for each of ``large``.
        """
        page, first, lower, upper = self._nodes(number, _LEAF)
        keys: list[bytes] = []
        left, last = len(page) - upper, len(page) - _NODE_BYTES
        plain = _TABLE_VALUE if has_tables else 0
        is_padded = not self._is_old
        for slot in range(first, lower, 2):
            at = page[slot] + 256 * page[slot + 1]
            if not upper <= at <= last:
                raise PageError(f"page {number} has a record outside its bounds")
            size, flags, key_bytes = _unpack_node(page, at)
            start = at + _NODE_BYTES + key_bytes
            keys.append(page[at + _NODE_BYTES : start])
            if is_padded:
                start += key_bytes & 1
            if flags != plain:
                if flags != _LARGE_VALUE or has_tables:
                    raise PageError(f"page {number} has a record with wrong flags")
                large.append((len(keys) - 1, self._first_page(page, start, number), size))
                start, size = start + (8 if self._is_old else 24), 0
            if values is not None:
                values.append(page[start : start + size])
            left -= (start + size - at + 1) & -2
        if left:
            raise PageError(f"the records of page {number} do not fill it")
        return keys

    def _first_page(self, page: bytes, at: int, number: int) -> int:
        """Return the page that a leaf names for a large value. LMDB 1.0 repeats that page's header there."""
        first = _unpack_number(page, at)[0] if at + 8 <= len(page) else NO_PAGE
        if self._is_old:
            return first
        if int.from_bytes(page[at + 8 : at + 16], "little") > self._txn_id:
            raise PageError(f"page {number} has a record of a later commit")
        if META_PAGES <= first < self.pages:
            with suppress(PageError):  # ``overflow`` reports a wrong header, and only that value is lost
                if self._length(first) != int.from_bytes(page[at + 16 : at + 24], "little"):
                    return NO_PAGE
        return first

    def _length(self, first: int) -> int:
        low, high = self._bounds(self._page(first, self._header), first, _OVERFLOW)
        return low + (high << 16)

    def overflow(self, first: int, size: int) -> int:
        """Check that all pages of a large value are readable, and return their number."""
        pages = self._length(first)
        if self._header + size > pages * self.page_bytes:  # a value that has shrunk keeps its pages
            raise PageError(f"page {first} is too short for its value of {size} bytes")
        if pages > 1:
            self._require(first + pages - 1)
            start, end = (first + 1) * self.page_bytes, (first + pages) * self.page_bytes
            while start < end:
                block = start // _BLOCK_BYTES
                stop = min(end, (block + 1) * _BLOCK_BYTES)
                if not self._is_readable(block):
                    self.read(start, stop - start)
                start = stop
        return pages

    def large_value(self, first: int, size: int) -> bytes:
        return self.read(first * self.page_bytes + self._header, size)

    def _is_readable(self, block: int) -> bool:
        """Have the kernel read a block into its cache, once, and return whether that is known to have worked.

        Linux copies nothing if the target is /dev/null. Other systems refuse the call.
        """
        if not self._blocks[block]:
            start = block * _BLOCK_BYTES
            size = min(_BLOCK_BYTES, self._size - start)
            try:
                is_read = os.sendfile(self._sink, self._handle, start, size) == size
            except OSError:
                is_read = False
            self._blocks[block] = _READABLE if is_read else _DOUBTFUL
        return self._blocks[block] == _READABLE
