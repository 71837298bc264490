"""An index of key ranges that finds the ranges containing a key. Sans-IO.

Every put searches it, so there is one structure for each of three kinds of ranges:

- A prefix, the most common range: a dict of prefixes, with one lookup per prefix length in use.
- All keys from a start on: a sorted list; the entries up to the key match.
- Any other range, and prefixes beyond ``MAX_PREFIX_LENGTHS`` lengths: the interval tree.

Invariants: every range is in exactly one of the three; ``_lengths`` are those of the
prefixes.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from typing import Final, final

from kvorum.base.key_range import prefix_end
from kvorum.state.watch.intervals import IntervalTree

MAX_PREFIX_LENGTHS: Final = 32
"""Lookups per put at most; together they cost about as much as a search in a tree of a million."""


@final
class RangeIndex[T]:
    """Distinct ranges [start, end), each with a value. ``end`` None means no upper bound."""

    __slots__ = ("_from", "_length_counts", "_lengths", "_prefixes", "_tree", "_values")

    def __init__(self) -> None:
        self._values: dict[tuple[bytes, bytes | None], T] = {}
        self._prefixes: dict[bytes, T] = {}
        self._length_counts: dict[int, int] = {}
        self._lengths: list[int] = []
        self._from: list[bytes] = []
        self._tree: IntervalTree[T] = IntervalTree()

    def __len__(self) -> int:
        return len(self._values)

    def __bool__(self) -> bool:
        return len(self._values) > 0

    @property
    def most_matches(self) -> int:
        """An upper bound of how many ranges contain the same key."""
        return len(self._lengths) + len(self._from) + len(self._tree)

    def get(self, start: bytes, end: bytes | None) -> T | None:
        return self._values.get((start, end))

    def values(self) -> list[T]:
        return list(self._values.values())

    def add(self, start: bytes, end: bytes | None, value: T) -> None:
        """Add a range that is not in the index; its start must be smaller than its end."""
        assert (start, end) not in self._values, "a range is added once"
        self._values[(start, end)] = value
        if end is None:
            insort(self._from, start)
        elif end == prefix_end(start) and self._count_length(len(start)):
            self._prefixes[start] = value
        else:
            self._tree.add(start, end, value)

    def _count_length(self, length: int) -> bool:
        """Count a prefix of this length; return False if there are too many lengths already."""
        count = self._length_counts.get(length, 0)
        if count == 0:
            if len(self._lengths) >= MAX_PREFIX_LENGTHS:
                return False
            insort(self._lengths, length)
        self._length_counts[length] = count + 1
        return True

    def remove(self, start: bytes, end: bytes | None) -> None:
        """Remove a range that is in the index."""
        del self._values[(start, end)]
        self._remove_from_index(start, end)

    def pop(self) -> tuple[bytes, bytes | None, T]:
        """Remove any range of a non-empty index; return (start, end, value)."""
        (start, end), value = self._values.popitem()
        self._remove_from_index(start, end)
        return start, end, value

    def _remove_from_index(self, start: bytes, end: bytes | None) -> None:
        if end is None:
            del self._from[bisect_left(self._from, start)]
        elif start in self._prefixes and end == prefix_end(start):
            del self._prefixes[start]
            length = len(start)
            self._length_counts[length] -= 1
            if not self._length_counts[length]:
                del self._length_counts[length]
                self._lengths.remove(length)
        else:
            self._tree.remove(start, end)

    def stab(self, key: bytes, found: list[T]) -> None:
        """Append the values of all ranges that contain the key to ``found``."""
        if self._prefixes:
            self._stab_prefixes(key, found)
        if self._from:
            found += [self._values[(start, None)] for start in self._from[: bisect_right(self._from, key)]]
        if len(self._tree):
            self._tree.stab(key, found)

    def stab_lazily(self, key: bytes, at_once: int) -> Iterator[T]:
        """Yield the same values as ``stab``, searching for ``at_once`` at a time.

        The index may change meanwhile. Each range that stays in it is found once.
        """
        found: list[T] = []
        self._stab_prefixes(key, found)
        yield from found
        at = 0
        while starts := self._from[at : min(at + at_once, bisect_right(self._from, key))]:
            yield from [self._values[(start, None)] for start in starts]
            at = bisect_right(self._from, starts[-1])
        yield from self._tree.stab_lazily(key, at_once)

    def _stab_prefixes(self, key: bytes, found: list[T]) -> None:
        prefixes = self._prefixes
        size = len(key)
        for length in self._lengths:
            if length > size:
                break
            value = prefixes.get(key[:length])
            if value is not None:
                found.append(value)
