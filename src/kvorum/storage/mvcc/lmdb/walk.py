"""Check the structure of a database file before LMDB reads it.

The walk reads each page of one commit once (``pages.py``), and checks what LMDB assumes:

- Each page is of the kind that its depth demands, and its keys ascend within the range that its parent gives.
- Each tree has as many pages and records as its counters say.
- Each page belongs either to one tree or to the free list. LMDB would overwrite a page that is in both.

It needs one byte of memory for each page. The contents of values are left to their checksums. A page that an
earlier version of itself has replaced passes if that version has as many keys, all in the same range.
"""

import mmap
from collections.abc import Collection, Iterator
from contextlib import closing
from typing import Final, NamedTuple, final

from kvorum.base.steps import Steps, finish
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.pages import (
    META_PAGES,
    NO_PAGE,
    MetaPage,
    PageError,
    PageFile,
    PageTree,
    parse_tree,
)

_MAX_DEPTH: Final = 32
"""LMDB's limit."""
_PAGES_PER_STEP: Final = 64
_FOLIO_BYTES: Final = mmap.PAGESIZE * (mmap.PAGESIZE // 8)
"""The largest unit of Linux's page cache, a huge page. The kernel drops a unit only as a whole."""


class Lost(NamedTuple):
    """The keys of a table from ``start`` up to ``end``, which is excluded, cannot be read.

    An empty ``start`` is the beginning of the table, and an ``end`` of None is its end.
    """

    start: bytes
    end: bytes | None
    fault: str


def check_structure(
    path: str, tables: Collection[bytes] | None = None, *, as_synced: bool = False, may_map: bool = False
) -> None:
    """Check the newest commit of a file.

    A member may write to the file meanwhile if the caller has begun a read transaction on it before, and
    keeps it open: LMDB then reuses no page of that commit or of a later one.

    Args:
        tables: check only these and the table of tables, for a reader that needs no others.
        as_synced: check the last synced commit instead, to which a start returns (``sync_record.py``).

    Raises:
        DamagedDatabaseError: LMDB must not read the file.
        BackendError: a later release of LMDB has written it.
        OSError: it cannot be opened.
    """
    with closing(PageFile(path, may_map)) as file:
        finish(check_in_steps(file, tables, as_synced))


def check_in_steps(
    file: PageFile, tables: Collection[bytes] | None = None, as_synced: bool = False
) -> Steps[None]:
    """Do the work of ``check_structure``, and pause after every few pages.

    Beside a member, first make sure that ``file.inode`` is the file of your read transaction.
    """
    part = ""
    try:
        walk = Walk(file, file.newest_meta(as_synced))
        part = " (in the table of tables)"
        for name, tree in walk.tables().items():
            if tables is None or name in tables:
                part = f" (in the table {name.decode('utf-8', 'backslashreplace')})"
                yield from walk.check(tree)
        if tables is None:
            part = " (in the list of free pages)"
            yield from walk.check_free_list()
            part = ""
            walk.check_all_pages_found()
    except PageError as error:
        raise DamagedDatabaseError(file.path, f"{error}{part}") from error


def proven_damage(path: str, tables: Collection[bytes] = ()) -> DamagedDatabaseError | None:
    """Return the damage that a walk finds in a file which is in use, and which must have ``tables``."""
    first = _damage(path, tables)
    # A commit during the walk can look like damage, but not twice like the same damage.
    return first if first is not None and str(first) == str(_damage(path, tables)) else None


def _damage(path: str, tables: Collection[bytes]) -> DamagedDatabaseError | None:
    try:
        check_structure(path)
        with closing(PageFile(path)) as file:
            if not {*tables} <= Walk(file, file.newest_meta(as_synced=False)).tables().keys():
                return DamagedDatabaseError(path, "it has lost one of its tables")
    except DamagedDatabaseError as error:
        return error
    except BackendError, OSError, PageError:
        pass
    return None


def writable_ranges(path: str) -> list[tuple[int, int]]:
    """Return offset and size of all parts of a file to which commits after its newest one may have written.

    These are the meta pages, the free pages and everything after the last page, or the whole file if it is
    damaged. A size of 0 means the rest of the file.
    """
    try:
        with closing(PageFile(path)) as file:
            walk = Walk(file, file.newest_meta())
            finish(walk.check_free_list())
    except PageError, BackendError, OSError:
        return [(0, 0)]
    pages = _FOLIO_BYTES // file.page_bytes
    last = file.pages // pages
    folios = [at for at in range(last) if not at or 1 in walk.found[at * pages : (at + 1) * pages]]
    return [(at * _FOLIO_BYTES, _FOLIO_BYTES) for at in folios] + [(last * _FOLIO_BYTES, 0)]


@final
class Walk:
    """One pass over the trees of a commit. A page that it reaches twice is damage. Raises PageError."""

    def __init__(self, file: PageFile, meta: MetaPage) -> None:
        file.use(meta)
        self._file: Final = file
        self._meta: Final = meta
        self.found: Final = bytearray(file.pages)
        """1 for each page that a tree or the free list has."""
        self._unwritten: Final[set[int]] = set()
        """Free pages after the end of the file. LMDB writes no page that is freed before its commit."""

    def tables(self) -> dict[bytes, PageTree]:
        """Return the tables by name. LMDB 1.0 stores each name with a zero byte at its end."""
        tables: dict[bytes, PageTree] = {}
        cursor = TreeCursor(self, self._file, self._meta.main, has_tables=True)
        while cursor.advance():
            for name, value in zip(cursor.keys, cursor.values, strict=True):
                if not name or b"\0" in name[:-1] or name.endswith(b"\0") != (self._meta.header_bytes > 16):
                    raise PageError(f"a table has the invalid name {name!r}")
                tables[name.removesuffix(b"\0")] = parse_tree(value)
        return tables

    def check(self, tree: PageTree) -> Steps[None]:
        cursor = TreeCursor(self, self._file, tree, with_values=False)
        while cursor.advance():
            if cursor.leaf_pages % _PAGES_PER_STEP == 0 or cursor.has_large_values:
                yield

    def records(self, tree: PageTree) -> Iterator[tuple[bytes, bytes] | Lost]:
        """Yield the records of a table in order, and a ``Lost`` in place of each part that is damaged."""
        cursor = TreeCursor(self, self._file, tree, is_tolerant=True)
        while True:
            lost = None
            try:
                if not cursor.advance():
                    return
            except PageError as error:
                lost = Lost(cursor.start, cursor.end, str(error))
            if lost is not None:
                yield lost
                continue
            for position, key in enumerate(cursor.keys):
                fault = cursor.lost_values.get(position)
                yield (key, cursor.values[position]) if fault is None else Lost(key, key + b"\0", fault)

    def check_free_list(self) -> Steps[None]:
        """Check the tree that lists the free pages of each transaction, and take those pages."""
        cursor = TreeCursor(self, self._file, self._meta.free, is_free_list=True)
        while cursor.advance():
            for key, value in zip(cursor.keys, cursor.values, strict=True):
                count = int.from_bytes(value[:8], "little")
                is_known = len(key) == 8 and 0 < int.from_bytes(key, "big") <= self._meta.txn_id
                if not is_known or len(value) % 8 or count >= len(value) // 8:
                    raise PageError("a record is invalid")
                self._take_free(memoryview(value).cast("Q")[1 : count + 1].tolist())
            yield

    def _take_free(self, numbers: list[int]) -> None:
        above = self._meta.last_page + 1
        for number in numbers:
            if not META_PAGES <= number < above:
                raise PageError(f"page {number} is out of order")
            if number < len(self.found):
                if self.found[number]:
                    raise PageError(f"page {number} is listed as free, but is in use or listed twice")
                self.found[number] = 1
            elif number in self._unwritten:
                raise PageError(f"page {number} is listed twice")
            else:
                self._unwritten.add(number)
            above = number

    def take(self, first: int, count: int) -> None:
        """Note that a tree has these pages, which are in the file."""
        for number in range(first, first + count):
            if self.found[number]:
                raise PageError(f"page {number} is used twice")
            self.found[number] = 1

    def check_all_pages_found(self) -> None:
        missing = self._meta.last_page + 1 - META_PAGES - self.found.count(1) - len(self._unwritten)
        if missing:
            raise PageError(f"{missing} of its pages are neither in use nor free")


@final
class TreeCursor:
    """Visits the leaves of a tree in order. After a PageError it can continue behind the damaged page."""

    def __init__(
        self,
        walk: Walk,
        file: PageFile,
        tree: PageTree,
        *,
        has_tables: bool = False,
        is_free_list: bool = False,
        with_values: bool = True,
        is_tolerant: bool = False,
    ) -> None:
        self._walk: Final = walk
        self._file: Final = file
        self._tree: Final = tree
        self._has_tables: Final = has_tables
        self._is_free_list: Final = is_free_list
        self._with_values: Final = with_values
        self._is_tolerant: Final = is_tolerant
        self._waiting: Final[list[tuple[int, int, bytes, bytes | None]]] = []
        """Number, depth and key range of the pages to visit, the next one last."""
        if tree.root != NO_PAGE:
            self._waiting.append((tree.root, 1, b"", None))
        self._has_ended = False
        self._branch_pages = self._overflow_pages = self._entries = 0
        self.leaf_pages = 0
        self.start = b""
        self.end: bytes | None = None
        """``start`` and ``end`` are the key range of the last page, or of a tree with wrong counters."""
        self.keys: list[bytes] = []
        """The keys of the leaf. Those of the free list are reversed, so that their bytes sort as numbers."""
        self.values: list[bytes] = []
        self.has_large_values = False
        self.lost_values: Final[dict[int, str]] = {}
        """With ``is_tolerant``, the position and the fault of each value whose own pages are damaged."""

    def advance(self) -> bool:
        """Read the next leaf. After the last one, check the tree's counters and return False."""
        try:
            while self._waiting:
                number, depth, self.start, self.end = self._waiting.pop()
                if depth >= min(self._tree.depth, _MAX_DEPTH):
                    self._read_leaf(number)
                    return True
                self._read_branch(number, depth)
        except PageError:
            self._has_ended = True  # the counters cannot match any more
            raise
        if not self._has_ended:
            self._has_ended, self.start, self.end = True, b"", None
            self._check_counters()
        return False

    def _ordered(self, keys: list[bytes], number: int) -> list[bytes]:
        if self._is_free_list:
            keys = [key[::-1] for key in keys]
        previous, end = b"", self.end
        for key in keys:
            if key <= previous:
                raise PageError(f"the keys of page {number} are out of order")
            previous = key
        if keys and (keys[0] < self.start or (end is not None and previous >= end)):
            raise PageError(f"the keys of page {number} belong elsewhere")
        return keys

    def _read_branch(self, number: int, depth: int) -> None:
        keys, children = self._file.branch(number)
        starts = [self.start, *self._ordered(keys, number)]
        self._walk.take(number, 1)
        self._branch_pages += 1
        end = self.end
        for position in range(len(children) - 1, -1, -1):
            self._waiting.append((children[position], depth + 1, starts[position], end))
            end = starts[position]

    def _read_leaf(self, number: int) -> None:
        large: list[tuple[int, int, int]] = []
        values: list[bytes] | None = [] if self._with_values else None
        self.keys = self._ordered(self._file.leaf(number, self._has_tables, large, values), number)
        self._walk.take(number, 1)
        self.leaf_pages += 1
        self._entries += len(self.keys)
        self.has_large_values = len(large) > 0
        if values is not None:
            self.values = values
            self.lost_values.clear()
        for position, first, size in large:
            try:
                pages = self._file.overflow(first, size)
                self._walk.take(first, pages)
                self._overflow_pages += pages
                if values is not None:
                    values[position] = self._file.large_value(first, size)
            except PageError as error:
                if not self._is_tolerant:
                    raise
                self.lost_values[position], self._has_ended = str(error), True

    def _check_counters(self) -> None:
        tree = self._tree
        if self._entries != tree.entries:
            raise PageError(f"there are {self._entries} records instead of {tree.entries}")
        if (
            self._branch_pages != tree.branch_pages
            or self.leaf_pages != tree.leaf_pages
            or self._overflow_pages != tree.overflow_pages
            or (tree.depth == 0) != (tree.root == NO_PAGE)
        ):
            raise PageError("the number of pages is wrong")
        if not self._is_free_list and (tree.flags or tree.page_bytes):
            raise PageError("the flags are wrong")
