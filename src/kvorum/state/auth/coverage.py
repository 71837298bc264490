"""Sets of key ranges, which can tell whether they cover a key or a range.

Ranges are half-open, ``[begin, end)``, or have no end. They are merged when the set is created, so each check
costs one binary search, however many permissions a role has. Empty and reversed ranges cover nothing.
Source of behaviour: etcd ``pkg/adt/interval_tree.go`` (Contains, Intersects on
``BytesAffineComparable``), ``server/auth/range_perm_cache.go``.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final, final

from kvorum.base.keyset import Covered, KeySet

OPEN_END: Final = b"\0"
"""The ``range_end`` that means "no end", in requests and in permissions."""

type Range = tuple[bytes, bytes]
"""Key and range end of a permission. An empty end: only the key. ``OPEN_END``: all keys from it on."""

_MOST_MARKS: Final = 16
"""Coverages that a set of keys notes. Those of earlier permissions are among them."""
_FEW_LOOKUPS: Final = 8
"""A set of keys notes the result of a check that has looked up more keys than this."""


@final
class Coverage:
    """The union of some ranges.

    Invariant: ``_begins`` is sorted and the ranges do not touch. Only the last one may have no end; its end
    is then empty.
    """

    __slots__ = ("_begins", "_ends", "_mark")

    def __init__(self, ranges: Iterable[Range]) -> None:
        self._begins, self._ends = _merge(filter(None, map(bounds_of, ranges)))
        self._mark: Final = object()
        """Stands for this object in ``KeySet.covered``, which may be kept for longer."""

    def equals(self, other: Coverage) -> bool:
        return self._begins == other._begins and self._ends == other._ends

    def _end_at(self, key: bytes) -> bytes | None:
        """Return the end of the range that contains the key, empty for no end, or None if no range does."""
        at = bisect_right(self._begins, key) - 1
        if at < 0:
            return None
        end = self._ends[at]
        return end if not end or key < end else None

    def has(self, key: bytes) -> bool:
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
        return end is not None and (not end or (range_end != OPEN_END and range_end <= end))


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
