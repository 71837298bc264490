"""Searches all pages of a file for leaves that its trees no longer reach.

A truncated file has usually lost its roots, because LMDB writes them last, but most of its leaves are there.
The checksums tell their tables. Some of these leaves are free, and have outdated records. So:

- A record of the key table is taken if its revision is not compacted, because a revision never changes.
- A compacted one may belong to a deleted key. It is taken only if nothing tells the free pages from the
  others, and its key is then listed as doubtful.
- Another table is taken only as a whole, if its digest proves it.
"""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import final

from kvorum.storage.mvcc.backend import CONSISTENT_INDEX
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE, checksum_in, seal, unseal
from kvorum.storage.mvcc.lmdb.pages import (
    META_BYTES,
    META_PAGES,
    NO_PAGE,
    PAGE_SIZES,
    MetaPage,
    PageError,
    PageFile,
    PageTree,
    parse_meta,
)
from kvorum.storage.mvcc.revision import main_of
from kvorum.tools.utl.repair.database import TABLES, Salvaged


@final
class Leaves:
    """The leaves of a file by table, whether they are in use or not. Call ``close``. Raises OSError."""

    def __init__(self, path: Path) -> None:
        self._file = PageFile(str(path))
        self.pages: defaultdict[bytes, array[int]] = defaultdict(lambda: array("Q"))
        for page_bytes, header_bytes in product(self._page_sizes(), (24, 16)):
            tree = PageTree(page_bytes, 0, 0, 0, 0, 0, 0, NO_PAGE)
            self._file.use(MetaPage(NO_PAGE, header_bytes, 0, path.stat().st_size // page_bytes, tree, tree))
            for number in range(META_PAGES, self._file.pages):
                records = self._stored(number)
                owners = (
                    table for record in records for table in TABLES if unseal(table, *record) is not None
                )
                if (table := next(owners, None)) is not None:
                    self.pages[table].append(number)
            if self.pages:
                return

    def _page_sizes(self) -> list[int]:
        """Return the page sizes of all machines, beginning with the one that the file names."""
        with suppress(PageError):
            if meta := parse_meta(self._file.read(0, META_BYTES), 0):
                return [meta.free.page_bytes, *(size for size in PAGE_SIZES if size != meta.free.page_bytes)]
        return list(PAGE_SIZES)

    def _stored(self, number: int) -> Iterator[tuple[bytes, bytes]]:
        large: list[tuple[int, int, int]] = []
        values: list[bytes] = []
        try:
            keys = self._file.leaf(number, False, large, values)
        except PageError:
            return
        places = {position: (first, size) for position, first, size in large}
        for position, key in enumerate(keys):
            if position not in places:
                yield key, values[position]
                continue
            with suppress(PageError):
                self._file.overflow(*places[position])
                yield key, self._file.large_value(*places[position])

    def records(self, table: bytes, pages: Iterable[int]) -> Iterator[tuple[bytes, bytes]]:
        for key, stored in (record for number in pages for record in self._stored(number)):
            if (value := unseal(table, key, stored)) is not None:
                yield key, value

    def close(self) -> None:
        self._file.close()


def carve_small_tables(database: Salvaged, leaves: Leaves, lowest_index: int) -> None:
    """Restore the tables other than the keys. The log must have all entries after ``lowest_index``."""
    if database.has_lost_all:  # so the state of any commit will do
        versions = (dict(leaves.records(META_TABLE, (number,))) for number in leaves.pages[META_TABLE])
        newest = max(versions, key=lambda meta: meta.get(CONSISTENT_INDEX, b""), default={})
        if int.from_bytes(newest.get(CONSISTENT_INDEX, b""), "big") >= max(1, lowest_index):
            for record in newest.items():
                database.put(META_TABLE, *record)
    for table in TABLES:
        if table == KEY_TABLE or not database.lacking_sum(table):
            continue
        own, pages = database.backend.table(table), leaves.pages[table]
        for chosen in (pages, *((number,) for number in pages)):
            lacking = {key: value for key, value in leaves.records(table, chosen) if own.get(key) is None}
            added = sum(checksum_in(seal(table, *each)) for each in lacking.items())
            if added == database.lacking_sum(table):
                for record in lacking.items():
                    database.put(table, *record)
                break


def carve_keys(database: Salvaged, leaves: Leaves, *, is_compacted: bool) -> None:
    """Add the records in the lost ranges of the key table: the compacted revisions, or else the others."""
    damage, compactions = database.damage[KEY_TABLE], database.compactions
    ranges = sorted(damage.ranges, key=lambda lost: lost.start)
    if not ranges or (is_compacted and database.has_free_list):
        return
    starts, ends = [each.start for each in ranges], [each.end for each in ranges]
    for packed, kv in leaves.records(KEY_TABLE, leaves.pages[KEY_TABLE]):
        at = bisect_right(starts, packed) - 1
        is_lost = at >= 0 and ((end := ends[at]) is None or packed < end)
        if is_lost and is_compacted == (compactions is None or main_of(packed) <= compactions[1]):
            database.put(KEY_TABLE, packed, kv)
            damage.has_outdated |= is_compacted
