"""Sets of key ranges, which can tell whether they cover a key or a range.

Ranges are half-open, ``[begin, end)``, or have no end. They are merged when the set is created, so each check
costs one binary search, however many permissions a role has. A change merges only the ranges around it again.
Many users may have the same large role, so a union merges only small sets. Empty and reversed ranges cover
nothing. Source of behaviour: etcd ``pkg/adt/interval_tree.go`` (Contains, Intersects on
``BytesAffineComparable``), ``server/auth/range_perm_cache.go``.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable
from itertools import chain
from typing import Final, final

from kvorum.base.keyset import Covered, KeySet

OPEN_END: Final = b"\0"
"""The ``range_end`` that means "no end", in requests and in permissions."""

Range = tuple[bytes, bytes]
"""Key and range end of a permission. An empty end: only the key. ``OPEN_END``: all keys from it on."""

_FEW_RANGES: Final = 100
"""A union merges sets with up to this many ranges. For the others, each check needs a search of its own."""
_MOST_MARKS: Final = 16
"""Unions that a set of keys notes. Those of earlier permissions are among them."""
_FEW_STEPS: Final = 1000
"""Ranges of several sets that all checks of a union follow, in 2 ms. After that, it merges the sets."""
_FEW_LOOKUPS: Final = 8
"""A set of keys notes the result of a check that has looked up more keys than this."""


@final
class Coverage:
    """The union of some ranges.

    Invariant: ``_begins`` is sorted and the ranges do not touch. Only the last one may have no end; its end
    is then empty.
    """

    __slots__ = ("_begins", "_ends")

    def __init__(self, ranges: Iterable[Range]) -> None:
        self._begins, self._ends = _merge(filter(None, map(bounds_of, ranges)))

    @classmethod
    def of_merged(cls, ranges: Iterable[tuple[bytes, bytes]]) -> "Coverage":
        """Return the union of ranges from other sets (``ranges``)."""
        made = cls(())
        made._begins, made._ends = _merge(ranges)
        return made

    def __len__(self) -> int:
        return len(self._begins)

    def change(self, changed: Range, ranges_in: Callable[[bytes, bytes], Iterable[Range]]) -> None:
        """Update the set after a range was added or removed.

        ``ranges_in(begin, end)`` returns the single ranges that begin in ``[begin, end)`` now.
        """
        bounds = bounds_of(changed)
        if bounds is None:
            return
        begin, end = bounds
        begins, ends = self._begins, self._ends
        first = bisect_right(begins, begin)
        if first and (not ends[first - 1] or ends[first - 1] >= begin):
            first -= 1
        after = bisect_right(begins, end) if end else len(begins)
        if first < after:
            begin = min(begin, begins[first])
            end = max(end, ends[after - 1]) if end and ends[after - 1] else b""
        begins[first:after], ends[first:after] = _merge(filter(None, map(bounds_of, ranges_in(begin, end))))

    def end_at(self, key: bytes) -> bytes | None:
        """Return the end of the range that contains the key, empty for no end, or None if no range does."""
        at = bisect_right(self._begins, key) - 1
        if at < 0:
            return None
        end = self._ends[at]
        return end if not end or key < end else None

    def ranges(self) -> list[tuple[bytes, bytes]]:
        """Return the merged ranges; an empty end means no end."""
        return list(zip(self._begins, self._ends, strict=True))


@final
class Union:
    """What several sets cover together, until one of them changes."""

    __slots__ = ("_mark", "_parts", "_steps")

    def __init__(self, parts: Iterable[Coverage]) -> None:
        self._mark: Final = object()
        """Stands for this union in ``KeySet.covered``, which may be kept for longer."""
        self._parts: Final[list[Coverage]] = []
        self._steps = 0
        """How often checks have followed a range into the next one. One request can make thousands."""
        small: list[tuple[bytes, bytes]] = []
        for part in parts:
            if len(part) <= _FEW_RANGES:
                small += part.ranges()
            else:
                self._parts.append(part)
        if small:
            self._parts.append(Coverage.of_merged(small))

    def _end_at(self, key: bytes) -> bytes | None:
        """Return the furthest end of the ranges that contain the key, as ``Coverage.end_at``."""
        ends = [end for part in self._parts if (end := part.end_at(key)) is not None]
        if not ends:
            return None
        return max(ends) if all(ends) else b""

    def has(self, key: bytes) -> bool:
        """Return whether the key is covered."""
        return self._end_at(key) is not None

    def has_all(self, keys: KeySet) -> bool:
        """Return whether all keys of a set are covered. Looks up one or two keys for each range.

        If there are many, the set notes the result, and the next call checks only the keys added since,
        if they are fewer.
        """
        covered = keys.covered
        if covered is not None and len(covered.new) < covered.by.get(self._mark, 0):
            return all(self.has(key) for key in covered.new if key in keys)
        steps = 0
        key = keys.first(b"")
        while key is not None:
            end = self._end_at(key)
            if end is None:
                return False
            key = keys.first(end) if end else None
            steps += 1
        if steps > _FEW_LOOKUPS:
            if covered is None or len(covered.by) == _MOST_MARKS:
                covered = keys.covered = Covered()
            covered.by[self._mark] = steps
        return True

    def covers(self, key: bytes, range_end: bytes) -> bool:
        """Return whether all keys of a request's range are covered.

        The range is ``[key, range_end)``, or all keys from ``key`` on if the end is ``OPEN_END``. A range
        whose end is not after its key is covered if the key is.
        """
        end = self._end_at(key)
        while end and (range_end == OPEN_END or end < range_end):
            end = self._end_at(end)
            self._steps += end is not None
            if self._steps >= _FEW_STEPS and len(self._parts) > 1:
                self._parts[:] = [Coverage.of_merged(chain.from_iterable(map(Coverage.ranges, self._parts)))]
        return end is not None


def _merge(ranges: Iterable[tuple[bytes, bytes]]) -> tuple[list[bytes], list[bytes]]:
    """Return the begins and the ends of the union of ranges; an empty end means no end."""
    begins: list[bytes] = []
    ends: list[bytes] = []
    last = b""  # the last one of ``ends``
    for begin, end in sorted(ranges):
        if last < begin and (last or not ends):
            begins.append(begin)
            ends.append(end)
            last = end
        elif last and (not end or end > last):
            last = ends[-1] = end
    return begins, ends


def bounds_of(granted: Range) -> tuple[bytes, bytes] | None:
    """Return begin and end (empty: no end) of a permission's range; None if it covers nothing."""
    key, range_end = granted
    if not key:
        return None
    if not range_end:
        return key, key + b"\0"
    if range_end == OPEN_END:
        return key, b""
    return (key, range_end) if key < range_end else None


def is_valid_permission_range(key: bytes, range_end: bytes) -> bool:
    """Return whether a permission's range covers anything (etcd 3.6 ``isValidPermissionRange``)."""
    return bounds_of((key, range_end)) is not None
