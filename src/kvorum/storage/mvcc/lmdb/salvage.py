"""Read what is left of a damaged database file, for ``kvorumutl repair``. The file is never changed.

Values are returned as they are stored. The caller verifies their checksums.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, final

from kvorum.base.steps import finish
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.pages import (
    META_BYTES,
    META_PAGES,
    PAGE_SIZES,
    MetaPage,
    PageError,
    PageFile,
    PageTree,
    parse_meta,
)
from kvorum.storage.mvcc.lmdb.walk import Lost, Walk


@final
class DamagedFile:
    """The last synced commit of a database that no member has open. Use it as a context manager.

    Raises:
        DamagedDatabaseError: no meta page is left, so nothing can be read.
        OSError: the file cannot be opened.
    """

    def __init__(self, path: str) -> None:
        self._file: Final = PageFile(path)
        self.faults: Final[list[str]] = []
        """Damage outside the tables. After that of a meta page, the commit may not be the last one."""
        self._trees: dict[bytes, PageTree] = {}
        try:
            self._meta: Final = self._find_commit()
        except BaseException:
            self._file.close()
            raise
        try:
            self._trees = Walk(self._file, self._meta).tables()
        except PageError as error:
            self.faults.append(f"{error} (in the table of tables)")

    def _find_commit(self) -> MetaPage:
        try:
            return self._file.newest_meta(as_synced=True)
        except PageError as error:
            self.faults.append(str(error))
        metas: list[MetaPage | None] = []
        for offset in (0, *PAGE_SIZES):
            with suppress(PageError):
                metas.append(parse_meta(self._file.read(offset, META_BYTES), 1 if offset else 0))
        if valid := [meta for meta in metas if meta is not None]:
            return max(valid)
        raise DamagedDatabaseError(self._file.path, "both of its meta pages are lost")

    @property
    def tables(self) -> list[bytes]:
        """Names of the tables, in order. The list is empty if the table of tables is damaged."""
        return list(self._trees)

    def records(self, table: bytes) -> Iterator[tuple[bytes, bytes] | Lost]:
        """Yield the records of a table's intact leaves in order, and a ``Lost`` for each damaged part.

        If all pages look intact but the table's counters disagree with them, the last item is a ``Lost`` for
        the whole table: some record is missing or stale, and nothing tells which.
        """
        if table in self._trees:
            yield from Walk(self._file, self._meta).records(self._trees[table])

    def has_free_list(self) -> bool:
        """Return whether the list of free pages is intact, which ``orphans`` needs."""
        try:
            finish(Walk(self._file, self._meta).check_free_list())
        except PageError:
            return False
        return True

    def orphans(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of the intact leaves that are in use, but below a damaged page, in no order.

        A leaf does not name its table, but the checksum of each value tells it. Nothing is yielded if the
        list of free pages is damaged as well, because these leaves then look like outdated ones.
        """
        walk = Walk(self._file, self._meta)
        try:
            finish(walk.check_free_list())
        except PageError:
            return
        with suppress(PageError):
            for tree in walk.tables().values():
                for _ in walk.records(tree):
                    pass
        for number in range(META_PAGES, len(walk.found)):
            # A leaf in the place of the table of tables is from an earlier commit.
            if not walk.found[number] and number != self._meta.main.root:
                for record in walk.records(PageTree(0, 0, 1, 0, 0, 0, 0, number)):
                    if not isinstance(record, Lost):
                        yield record

    def close(self) -> None:
        self._file.close()

    def __enter__(self) -> DamagedFile:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
