"""Sorts short lists as Go does, which may change the order of elements with equal keys.

etcd sorts the permissions of a role by key after it has appended one. A key may have several permissions with
different range ends, and their order decides what the next request changes. So members of Kvorum and etcd in
one cluster must agree about it. The algorithm is Orson Peters' "pattern-defeating quicksort" with Go's
parameters. Members of etcd that were built with Go before 1.19 use another one, so they may disagree.
"""

from collections.abc import Callable
from operator import itemgetter
from typing import Final

type Pair[T] = tuple[bytes, T]
"""A key and an element."""

STABLE_FROM: Final = 50
"""In lists from this length on, an appended element moves behind those with the same key."""
_SHORT: Final = 12
"""Parts up to this length keep the order of elements with equal keys."""


def sort_appended[T](pairs: list[Pair[T]]) -> None:
    """Sort fewer than ``STABLE_FROM`` pairs by key. Only the last one may be in a wrong place."""
    _sort(pairs, 0, len(pairs))


def _sort[T](pairs: list[Pair[T]], begin: int, end: int) -> None:
    """Sort a part. The pair before it, if any, has no greater key."""
    was_balanced = was_in_order = True
    while (size := end - begin) > _SHORT:
        if not was_balanced:
            _scatter(pairs, begin, size)
        samples = [begin + size // 4 * quarter for quarter in (1, 2, 3)]
        by_key = sorted(samples, key=lambda at: pairs[at][0])
        if was_balanced and was_in_order and by_key == samples and _is_sorted(pairs, begin, end):
            return
        middle = by_key[1]
        pivot = pairs[middle][0]
        _swap(pairs, begin, middle)
        if begin and pairs[begin - 1][0] == pivot:  # the least key of this part
            begin, _ = _divide(pairs, begin + 1, end, pivot.__ge__)
            continue
        after, was_in_order = _divide(pairs, begin + 1, end, pivot.__gt__)
        middle = after - 1
        _swap(pairs, begin, middle)
        was_balanced = min(middle - begin, end - middle) >= size // 8
        if middle - begin < end - middle:
            _sort(pairs, begin, middle)
            begin = after
        else:
            _sort(pairs, after, end)
            end = middle
    pairs[begin:end] = sorted(pairs[begin:end], key=itemgetter(0))


def _divide[T](
    pairs: list[Pair[T]], begin: int, end: int, belongs_left: Callable[[bytes], bool]
) -> tuple[int, bool]:
    """Exchange pairs from both ends. Returns where the right side begins, and whether nothing was moved."""
    in_order = True
    while True:
        while begin < end and belongs_left(pairs[begin][0]):
            begin += 1
        while begin < end and not belongs_left(pairs[end - 1][0]):
            end -= 1
        if begin == end:
            return begin, in_order
        end -= 1
        _swap(pairs, begin, end)
        begin += 1
        in_order = False


def _scatter[T](pairs: list[Pair[T]], begin: int, size: int) -> None:
    """Exchange three pairs near the middle with others, which pseudo-random numbers choose (xorshift)."""
    number = size
    for near in range(size // 4 * 2 - 1, size // 4 * 2 + 2):
        number ^= number << 13 & 0xFFFF_FFFF_FFFF_FFFF
        number ^= number >> 7
        number ^= number << 17 & 0xFFFF_FFFF_FFFF_FFFF
        other = number & (1 << size.bit_length()) - 1
        _swap(pairs, begin + near, begin + (other - size if other >= size else other))


def _is_sorted[T](pairs: list[Pair[T]], begin: int, end: int) -> bool:
    return all(pairs[at - 1][0] <= pairs[at][0] for at in range(begin + 1, end))


def _swap[T](pairs: list[Pair[T]], one: int, other: int) -> None:
    pairs[one], pairs[other] = pairs[other], pairs[one]
