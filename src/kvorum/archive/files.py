"""The contents of the archive's files. Numbers are little-endian.

    file         "kvorum-archive 1\\n" | body, as a zlib stream | SHA-256 of the file's name and all before
    changes      one or more batches
    batch        first index u64, entries u32, earliest and latest time in ms u64 each, revision after it u64
                 | type of each entry u8 | size of each entry u32 | the entries' data
    description  JSON: the number of blocks, the size of the v2 tree, and the log position
    blocks       together: the v2 tree as etcd's JSON, then the database as etcd's bbolt file

The checksum keeps its form in later formats, so that a reader can tell a newer file from a damaged one.
"""

import hashlib
import struct
import zlib
from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final, NamedTuple, final

from kvorum.archive.errors import ArchiveError, DamagedError
from kvorum.archive.names import Mark, mark_of
from kvorum.archive.stores import ArchiveStore
from kvorum.raft.types import ENTRY_NORMAL, Entry

FORMAT_VERSION: Final = 1
_FIRST_LINE: Final = b"kvorum-archive %d\n" % FORMAT_VERSION
_DIGEST_BYTES: Final = 32
_SAMPLE_BYTES: Final = 64 * 1024
"""A body is compressed if this much of it shrinks to half. Random bytes would take zlib the most time."""
_BATCH_HEAD: Final = struct.Struct("<QIQQQ")


@final
class HistoryFiles:
    """The files of one history. All methods block, and raise ArchiveError."""

    def __init__(self, store: ArchiveStore, name: str) -> None:
        self.name: Final = name
        self.url: Final = f"{store.url}/{name}"
        self._store: Final = store

    def write(self, name: str, pieces: Sequence[bytes]) -> int:
        """Write a file with these pieces as its body. Returns its size."""
        body = b"".join(pieces)
        sample = body[len(body) // 2 :][:_SAMPLE_BYTES]
        packed = zlib.compress(body, 1 if 2 * len(zlib.compress(sample, 1)) < len(sample) else 0)
        digest = hashlib.sha256(name.encode() + _FIRST_LINE)
        digest.update(packed)
        data = b"".join((_FIRST_LINE, packed, digest.digest()))
        self._store.put(f"{self.name}/{name}", data)
        return len(data)

    def read(self, name: str) -> bytes:
        """Return the body of a file."""
        data = self._store.get(f"{self.name}/{name}")
        if data is None:
            raise DamagedError(name, "is missing")
        content, digest = memoryview(data)[:-_DIGEST_BYTES], hashlib.sha256(name.encode())
        digest.update(content)
        if digest.digest() != data[-_DIGEST_BYTES:]:
            raise DamagedError(name, "is damaged: its checksum is wrong")
        if not data.startswith(_FIRST_LINE):
            raise ArchiveError(f"{name} has a later format than {FORMAT_VERSION}: use a newer release")
        return zlib.decompress(content[len(_FIRST_LINE) :])

    def names(self, start: str = "") -> list[str]:
        """Return the names that sort after ``start``."""
        return self._store.names(self.name, start)

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""
        self._store.delete([f"{self.name}/{name}" for name in names])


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
