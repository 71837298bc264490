"""What a member knows about the end of its own log, apart from the records.

The records alone cannot tell a torn write from a lost end. But a torn write was never acknowledged, and a
lost end may have been: a member that cut it off would vote with a shortened log.

A member therefore reports damage if:

- the log ends before a position that the member has noted as synced, or the database has an entry that the
  log lacks;
- the damage is followed by records that were written after a sync;
- the last segment is shorter than its preallocated 64 MB, and ends within a record or right after one. No
  crash leaves such a file (``tail.py``). If zeros follow the last record, only unused space is missing;
- the last segment has the seal that it got when it had a successor; or
- the database is missing or empty, and no preallocated space follows the last record.
"""

from typing import Final, NamedTuple

from kvorum.storage.wal.errors import CorruptWalError
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import FRAME_BYTES
from kvorum.storage.wal.segments import Segment

SEAL_BYTES: Final = FRAME_BYTES + 1
"""The zeros that end a full segment once its successor is durable. Every reader, including etcd's, stops at
the zero length field. Records are aligned, so no write leaves a file of such a size."""


class LogEnd(NamedTuple):
    """A position up to which a log was durable. The log only grows, so the position stays valid."""

    metadata: bytes = b""
    """That of the log, which names the member and the cluster."""
    sequence: int = 0
    offset: int = 0


def hides_end(size: int, offset: int) -> bool:
    """Return whether a last segment of ``size`` bytes, whose records end at ``offset``, may not be the end.

    Preallocated zeros follow the last record of a log. A file without them was truncated, or is full and had
    a successor. A crash during a cut also leaves a full one, but without the seal.
    """
    return size < offset + FRAME_BYTES or size == offset + SEAL_BYTES


class Expected(NamedTuple):
    """The least that a log must have."""

    segment_bytes: int = 0
    """The size to which its segments were preallocated. A crash does not make such a file shorter."""
    end: LogEnd = LogEnd()
    lacks_database: bool = False
    """Whether the database is missing or empty. It would otherwise show that applied entries are lost."""
    is_preallocated: bool = False
    """Whether Kvorum has opened the log before. etcd appends to a segment that its repair has truncated."""

    def check(self, reader: LogReader, tail: Segment, size: int, is_torn: bool) -> None:
        """Raise CorruptWalError if the log that was read, whose last segment has ``size`` bytes, has less."""
        # A torn write leaves the preallocated size, so a shorter file has lost its end in another way.
        if is_torn and size < self.segment_bytes:
            raise CorruptWalError(tail.path, reader.offset, f"a truncation to {size} bytes has cut a record")
        if self.lacks_database and not is_torn and reader.last_index and hides_end(size, reader.offset):
            reason = "the database is missing or empty, and the log is truncated or lacks its next segment"
            raise CorruptWalError(tail.path, reader.offset, reason)
        if self.is_preallocated and reader.offset == size < self.segment_bytes:
            reason = "a truncation has removed the preallocated space, and any records, after the last record"
            raise CorruptWalError(tail.path, reader.offset, reason)
        # A full segment is sealed only after its successor is durable.
        if not is_torn and 0 < self.segment_bytes <= reader.offset == size - SEAL_BYTES:
            raise _missing(tail.sequence + 1, tail, reader.offset)
        if reader.metadata != self.end.metadata:
            return  # no position was recorded, or it is that of another member's log
        if tail.sequence < self.end.sequence:
            raise _missing(self.end.sequence, tail, reader.offset)
        if tail.sequence == self.end.sequence and reader.offset < self.end.offset:
            reason = f"{self.end.offset - reader.offset} bytes that were synced are lost"
            raise CorruptWalError(tail.path, reader.offset, reason)


def _missing(sequence: int, tail: Segment, offset: int) -> CorruptWalError:
    reason = f"the segment {sequence:016x}-*.wal is missing after the last record"
    return CorruptWalError(tail.path, offset, reason)


NOTHING_EXPECTED: Final = Expected()
