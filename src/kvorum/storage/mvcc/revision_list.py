"""The revisions that the key table must have, so that a reader of the history notices each gap.

A checksum cannot show that a record is missing, and neither can the numbers: compactions and bumped revisions
leave gaps, and a transaction has any number of changes. So the store lists the revisions that it has loaded,
which the table's digest has verified, and follows each change. That costs 12 bytes for each record.
"""

from bisect import bisect_left
from typing import Final, final

from kvorum.storage.mvcc.revision import REVISION_BYTES

_PART_BYTES: Final = 64 * REVISION_BYTES
"""A removal searches and copies one part."""


@final
class RevisionList:
    """A sorted list of packed revisions, concatenated in parts. No part is empty."""

    __slots__ = ("_parts", "appended")

    def __init__(self) -> None:
        self._parts: Final[list[bytes]] = []
        self.appended: Final[list[bytes]] = []
        """Revisions after all others, which a writer adds without a call."""

    def pack(self) -> None:
        if self.appended:
            data = b"".join(self._parts[-1:] + self.appended)
            self._parts[-1:] = _split(data)
            self.appended.clear()

    def following(self, start: bytes, count: int) -> bytes:
        number, size = self._part_of(start), count * REVISION_BYTES
        found = b""
        while number < len(self._parts) and len(found) < size:
            part = self._parts[number]
            found += part if found else part[offset_in(part, start) :]
            number += 1
        return found[:size]

    def add(self, packed: bytes) -> None:
        following = self.following(packed, 1)
        if not following:
            self.appended.append(packed)
        elif following != packed:
            number = self._part_of(packed)
            part = self._parts[number]
            at = offset_in(part, packed)
            self._parts[number] = part[:at] + packed + part[at:]

    def remove(self, revisions: list[bytes]) -> None:
        """Remove those of some ascending revisions that are listed. All parts between them are copied."""
        first, parts = self._part_of(revisions[0]), self._parts
        end = 1 + (first if len(revisions) == 1 else self._part_of(revisions[-1]))
        data = _without(b"".join(parts[first:end]), revisions)
        if first and len(parts[first - 1]) + len(data) % _PART_BYTES <= _PART_BYTES:
            first -= 1
            data = parts[first] + data
        parts[first:end] = _split(data)

    def _part_of(self, packed: bytes) -> int:
        """Return the last part that begins at or before a revision, or 0. No revision begins with 0xff."""
        if self.appended:
            self.pack()
        return max(0, bisect_left(self._parts, packed.ljust(REVISION_BYTES, b"\0") + b"\xff") - 1)


def _split(data: bytes) -> list[bytes]:
    return [data[at : at + _PART_BYTES] for at in range(0, len(data), _PART_BYTES)]


def _without(data: bytes, revisions: list[bytes]) -> bytes:
    run = b"".join(revisions)
    first = data.find(revisions[0])
    if first >= 0 and not first % REVISION_BYTES and data[first : first + len(run)] == run:
        return data[:first] + data[first + len(run) :]
    kept: list[bytes] = []
    start = 0
    for packed in revisions:
        if data[start : start + REVISION_BYTES] != packed:
            at = data.find(packed, start)
            while at > 0 and at % REVISION_BYTES:
                at = data.find(packed, at + 1)
            if at < 0:
                continue
            kept.append(data[start:at])
            start = at
        start += REVISION_BYTES
    kept.append(data[start:])
    return b"".join(kept)


def offset_in(part: bytes | bytearray, start: bytes) -> int:
    low, high = 0, len(part) // REVISION_BYTES
    while low < high:
        middle = (low + high) // 2
        if part[middle * REVISION_BYTES : (middle + 1) * REVISION_BYTES] < start:
            low = middle + 1
        else:
            high = middle
    return low * REVISION_BYTES
