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
        """Move the appended revisions into parts, where they take less memory."""
        if self.appended:
            data = b"".join(self._parts[-1:] + self.appended)
            self._parts[-1:] = [data[at : at + _PART_BYTES] for at in range(0, len(data), _PART_BYTES)]
            self.appended.clear()

    def following(self, start: bytes, count: int) -> bytes:
        """Return up to ``count`` revisions from ``start`` on, concatenated."""
        number, size = self._part_of(start), count * REVISION_BYTES
        found = b""
        while number < len(self._parts) and len(found) < size:
            part = self._parts[number]
            found += part if found else part[_offset_in(part, start) :]
            number += 1
        return found[:size]

    def add(self, packed: bytes) -> None:
        """Add a revision at any place, unless it is listed."""
        following = self.following(packed, 1)
        if not following:
            self.appended.append(packed)
        elif following != packed:
            number = self._part_of(packed)
            part = self._parts[number]
            at = _offset_in(part, packed)
            self._parts[number] = part[:at] + packed + part[at:]

    def remove(self, packed: bytes) -> None:
        """Remove a revision if it is listed."""
        number, parts = self._part_of(packed), self._parts
        part = parts[number] if parts else b""
        at = part.find(packed)
        while at > 0 and at % REVISION_BYTES:
            at = part.find(packed, at + 1)
        if at < 0:
            return
        part = part[:at] + part[at + REVISION_BYTES :]
        if number and len(parts[number - 1]) + len(part) <= _PART_BYTES:
            parts[number - 1] += part
        elif part:
            parts[number] = part
            return
        del parts[number]

    def _part_of(self, packed: bytes) -> int:
        """Return the last part that begins at or before a revision, or 0. No revision begins with 0xff."""
        if self.appended:
            self.pack()
        return max(0, bisect_left(self._parts, packed.ljust(REVISION_BYTES, b"\0") + b"\xff") - 1)


def _offset_in(part: bytes, start: bytes) -> int:
    """Return the offset of the first revision of a part from ``start`` on."""
    low, high = 0, len(part) // REVISION_BYTES
    while low < high:
        middle = (low + high) // 2
        if part[middle * REVISION_BYTES : (middle + 1) * REVISION_BYTES] < start:
            low = middle + 1
        else:
            high = middle
    return low * REVISION_BYTES
