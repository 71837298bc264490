"""Sorts the key-values of a range by value, without holding the values in memory.

A round sorts revisions by a slice of their values. The slices of a round have SORTED_BYTES together, so short
values need one round. Revisions whose slices are equal get a further round with the next slice, which skips
what all of their values have in common. Equal values keep the order in which they were given.
"""

from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from typing import Final

from kvorum.base.steps import Steps
from kvorum.storage.mvcc.keyvalue import value_of
from kvorum.storage.mvcc.revision import REVISION_BYTES
from kvorum.storage.mvcc.scan import STEP_KEYS, Scan
from kvorum.storage.mvcc.sorting import Sorter

SORTED_BYTES: Final = 4 * 1024 * 1024
"""The memory for values while a range sorts them."""
ITEM_BYTES: Final = 48
"""The memory for an item of a ``Sorter``, besides its content."""
_LEAST_SLICE_BYTES: Final = 32
_SORTED: Final = -1
_slice_of: Final = itemgetter(slice(REVISION_BYTES, None))

type _Group = tuple[bytearray, int]
"""Packed revisions, and the length of what their values are known to have in common, or else _SORTED."""


def sorted_by_value(scan: Scan, revisions: bytearray, descending: bool) -> Iterator[list[bytes]]:
    """Yield packed revisions in the order of their values, in parts. Each is one step, and may be empty."""
    waiting: list[_Group] = [(revisions, 0)]
    while waiting:
        revisions, offset = waiting.pop()
        if offset == _SORTED or len(revisions) <= REVISION_BYTES:
            for at in range(0, len(revisions), STEP_KEYS * REVISION_BYTES):
                yield _unpacked(revisions, at, STEP_KEYS)
        else:
            groups: list[_Group] = []
            for _ in _round(scan, revisions, offset, descending, groups):
                yield []
            waiting += reversed(groups)


def _unpacked(revisions: bytearray, start: int, count: int) -> list[bytes]:
    some = bytes(revisions[start : start + count * REVISION_BYTES])
    return [some[at : at + REVISION_BYTES] for at in range(0, len(some), REVISION_BYTES)]


def _round(
    scan: Scan, revisions: bytearray, offset: int, descending: bool, groups: list[_Group]
) -> Steps[None]:
    """Sort revisions by the slices of their values at ``offset``, and append them to ``groups``.

    Equal slices that are shorter than ``width`` end their values, so those values are equal, and sorted.
    Equal slices of the full width need another round. It begins at least ``width`` bytes later, so the rounds
    end. ``common`` is a prefix of all values from ``offset`` on, though not always the longest one.
    """
    width = max(_LEAST_SLICE_BYTES, SORTED_BYTES * REVISION_BYTES // len(revisions))
    sorter: Sorter[bytes] = Sorter(_slice_of, descending, 0)
    common: bytes | None = None
    at = held = 0
    while at < len(revisions):
        kvs = scan.fetch(_unpacked(revisions, at, STEP_KEYS))
        values = [value_of(kv)[offset:] for kv in kvs]
        common = values[0] if common is None else common
        for value in values:
            while not value.startswith(common):
                common = common[: len(common) // 2]
        items = [one + value[:width] for one, value in zip(scan.fetched, values, strict=True)]
        sorter.add(items)
        size = sum(map(len, items)) + ITEM_BYTES * len(items)
        scan.count_memory(size)
        held += size
        at += len(kvs) * REVISION_BYTES
        del kvs, values
        yield
    following = offset + max(width, len(common or b""))
    last, tied = None, bytearray()
    for items in sorter.parts():
        for part, equal in groupby(items, _slice_of):
            if part != last:
                _add(groups, tied, following if len(last or b"") == width else _SORTED)
                last, tied = part, bytearray()
            tied += b"".join([item[:REVISION_BYTES] for item in equal])
        yield
    _add(groups, tied, following if len(last or b"") == width else _SORTED)
    scan.count_memory(-held)


def _add(groups: list[_Group], revisions: bytearray, offset: int) -> None:
    if offset != _SORTED and len(revisions) > REVISION_BYTES:
        groups.append((revisions, offset))
    elif groups and groups[-1][1] == _SORTED:
        groups[-1][0].extend(revisions)
    else:
        groups.append((revisions, _SORTED))
