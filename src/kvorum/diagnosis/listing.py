"""Lists one level of the keys. A large branch is counted and skipped, so its keys are not read."""

import time
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import NamedTuple, final

from kvorum.base.key_range import prefix_end
from kvorum.client import AsyncClient, EtcdError, KeyRange, KeyValues, prefix
from kvorum.diagnosis import limits
from kvorum.diagnosis.readable import NO_END
from kvorum.diagnosis.scan import check_progress
from kvorum.errors import RESOURCE_EXHAUSTED


@final
@dataclass(slots=True)
class LevelRow:
    """A key, or a branch with the number of its ``keys`` at a ``revision``. A key has 0 for both."""

    key: bytes
    keys: int = 0
    revision: int = 0


@final
class LevelPage(NamedTuple):
    """Some rows, with at least all changes up to ``revision``. Further rows begin at the key ``next``."""

    rows: list[LevelRow]
    next: bytes | None
    revision: int


def branch_of(key: bytes, depth: int, separator: bytes) -> bytes | None:
    """Return a key up to its first separator after ``depth`` bytes, or None if it has none."""
    at = key.find(separator, depth) if separator else -1
    return None if at < 0 else key[: at + len(separator)]


@final
class Level(NamedTuple):
    """The keys and branches directly below ``branch``, as of a revision. 0 is now."""

    client: AsyncClient
    branch: bytes
    separator: bytes
    as_of: int = 0

    async def rows(self, parts: Sequence[KeyRange]) -> AsyncGenerator[list[LevelRow]]:
        """Yield all rows in some parts of the branch, in order. The counts cover only these parts."""
        last: list[LevelRow] = []  # its branch may continue in the next part
        for part in parts:
            start: bytes | None = part.start
            while start is not None:
                rows, start, _ = await self.page(part, start, limits.MANY_KEYS_PER_READ)
                if last and rows and rows[0].key == last[0].key:
                    rows[0].keys += last.pop().keys
                rows = last + rows
                last = rows[-1:]
                yield rows[:-1]
        yield last

    async def page(self, keys: KeyRange, start: bytes, most: int = limits.ROWS) -> LevelPage:
        """Return the first rows in a part of the branch, from the key ``start`` on."""
        start = max(keys.start, start)
        deadline = time.monotonic() + limits.PAGE_SECONDS
        rows: list[LevelRow] = []
        size = revision = 0
        while True:
            end, limit = self._next_read(rows, start) if rows else (keys.end, most)
            end = _earlier(end, keys.end)
            page = await self._read(KeyRange(start, end), limit)
            check_progress(KeyRange(start, end), page)
            if not revision and start != keys.start:  # each further call repeats this count
                deadline = time.monotonic() + limits.PAGE_SECONDS
            revision = revision or page.revision
            found = self._grouped(page)
            for row in found:
                if row is found[-1] and row.keys and page.more:  # the branch may continue after the page
                    await self._count(row, keys)
                rows.append(row)
                size += len(row.key)
                if len(rows) == most or size >= limits.PAGE_BYTES:
                    break
            is_complete = not found or (rows[-1] is found[-1] and not page.more)
            after = end if is_complete else _after(rows[-1])
            if after is None or _earlier(after, keys.end) == keys.end:
                return LevelPage(rows, None, revision)
            if len(rows) == most or size >= limits.PAGE_BYTES or time.monotonic() > deadline:
                return LevelPage(rows, after, revision)
            start = after

    async def has_one_child(self, row: LevelRow) -> bool:
        first = await self._read(prefix(row.key), 1)
        child = branch_of(first[0].key, len(row.key), self.separator) if first else None
        return child is not None and (await self._read(prefix(child), 1)).total == first.total

    async def _count(self, row: LevelRow, keys: KeyRange) -> None:
        whole = prefix(row.key)
        counted = await self._read(KeyRange(max(whole.start, keys.start), _earlier(whole.end, keys.end)), 1)
        if counted.total:  # otherwise a page of the console removes the row when it gets the deletions
            row.keys, row.revision = counted.total, counted.revision

    def _next_read(self, rows: list[LevelRow], start: bytes) -> tuple[bytes, int]:
        """Return the end and the limit of the read that follows some rows.

        etcd counts the whole range for each read, and each large branch needs a read. So the range after such
        a branch has only the keys that begin like the last two rows. Then it widens by single bytes.
        """
        branch = self.branch
        if rows[-1].keys < limits.SMALL_BRANCH_KEYS:
            return prefix(branch).end, limits.MANY_KEYS_PER_READ
        columns = zip(*(row.key for row in rows[-2:]), strict=False)
        shared = bytes(column[0] for column in takewhile(lambda column: column[0] == column[-1], columns))
        wider = (shared[: max(len(shared) - cut, len(branch))] for cut in range(limits.WIDENINGS + 1))
        return prefix(next(filter(start.startswith, wider), branch)).end, limits.KEYS_AFTER_LARGE_BRANCH

    async def _read(self, keys: KeyRange, limit: int) -> KeyValues:
        try:
            return await self.client.range(keys, limit=limit, revision=self.as_of, keys_only=True)
        except EtcdError as error:
            if error.code != RESOURCE_EXHAUSTED or limit <= limits.LONG_KEYS_PER_READ:
                raise
        return await self._read(keys, limits.LONG_KEYS_PER_READ)

    def _grouped(self, page: KeyValues) -> list[LevelRow]:
        rows: list[LevelRow] = []
        for kv in page:
            branch = branch_of(kv.key, len(self.branch), self.separator)
            if branch is None:
                rows.append(LevelRow(kv.key))
            elif rows and rows[-1].key == branch:
                rows[-1].keys += 1
            else:
                rows.append(LevelRow(branch, 1, page.revision))
        return rows


def _earlier(end: bytes, other: bytes) -> bytes:
    return min({end, other} - {NO_END}, default=NO_END)


def _after(row: LevelRow) -> bytes | None:
    """Return the first key after a row, or None if no key can follow."""
    return prefix_end(row.key) if row.keys else row.key + b"\0"
