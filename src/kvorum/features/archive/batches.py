"""The body of a file of changes: one or more batches of log entries. Numbers are little-endian.

batch   first index u64, entries u32, earliest and latest time in ms u64 each, revision after it u64
        | type of each entry u8 | size of each entry u32 | the entries' data
"""

import struct
from collections.abc import Iterator
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

from kvorum.features.archive.names import Mark, mark_of
from kvorum.raft.types import ENTRY_NORMAL, Entry

_BATCH_HEAD: Final = struct.Struct("<QIQQQ")
LONE_HEAD: Final = struct.Struct(f"{_BATCH_HEAD.format}BI")
"""All that precedes the data in a batch of one entry, which is the usual size."""


class AppliedBatch(NamedTuple):
    """Entries that a member has applied together, and its revision after them."""

    entries: list[Entry]
    earliest_ms: int
    """The entries were committed from this time to ``time_ms``. The two differ if the member was behind."""
    time_ms: int
    revision: int

    def encode(self) -> bytes:
        """Return the batch as it is stored. Terms are left out, because a restored cluster has its own."""
        entries = self.entries
        if len(entries) == 1:
            one, times = entries[0], (self.earliest_ms, self.time_ms)
            return LONE_HEAD.pack(one.index, 1, *times, self.revision, one.type, len(one.data)) + one.data
        data = [entry.data for entry in entries]
        head = _BATCH_HEAD.pack(entries[0].index, len(entries), self.earliest_ms, self.time_ms, self.revision)
        types = bytes([entry.type for entry in entries])
        return b"".join((head, types, struct.pack(f"<{len(data)}I", *map(len, data)), *data))

    def last_mark(self) -> Mark | None:
        """Return the mark of the last entry with a request."""
        for entry in reversed(self.entries):
            if entry.type == ENTRY_NORMAL and entry.data:
                return mark_of(entry.index, entry.data)
        return None

    def mark_at(self, index: int) -> Mark | None:
        """Return the mark of an entry; None if it is not in this batch."""
        at = index - self.entries[0].index
        return mark_of(index, self.entries[at].data) if 0 <= at < len(self.entries) else None


def batches_in(body: bytes) -> Iterator[AppliedBatch]:
    """Decode the body of a file of changes."""
    at = 0
    while at < len(body):
        first, count, earliest_ms, time_ms, revision = _BATCH_HEAD.unpack_from(body, at)
        at += _BATCH_HEAD.size
        sizes = struct.unpack_from(f"<{count}I", body, at + count)
        ends = list(accumulate(sizes, initial=at + 5 * count))
        parts = zip(range(first, first + count), body[at : at + count], pairwise(ends), strict=True)
        entries = [Entry(0, index, kind, body[start:end]) for index, kind, (start, end) in parts]
        yield AppliedBatch(entries, earliest_ms, time_ms, revision)
        at = ends[-1]
