"""The intact records of a log that may be damaged.

A member stops reading at the first damaged record. The records behind it may have been acknowledged, so this
reader continues. Each record's CRC continues from that of the record before. So a record counts only if the
CRC before it is known: after a destroyed region, the first record supplies that CRC and is lost itself.

An entry that is lost in the middle shows as a gap between indexes. At the end of the log, there is no later
index that tells how many are lost, and ``is_end_in_doubt`` says so.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, final

from crc32c import crc32c

from kvorum.base.limits import MAX_PLAUSIBLE_TERM, WAL_SEGMENT_BYTES
from kvorum.raft.codec import CodecError, decode_entry
from kvorum.raft.types import ENTRY_CONF_CHANGE_V2, ENTRY_NORMAL, Entry, HardState
from kvorum.server.checks.log_note import LogNote
from kvorum.storage.wal.content import SegmentContent, content_of
from kvorum.storage.wal.decoder import DamagedRecordError, SegmentDecoder
from kvorum.storage.wal.errors import CorruptWalError
from kvorum.storage.wal.expected import hides_end
from kvorum.storage.wal.reader import decode_marker
from kvorum.storage.wal.record import (
    CRC_TYPE,
    ENTRY_TYPE,
    FRAME_BYTES,
    LENGTH,
    METADATA_TYPE,
    SNAPSHOT_TYPE,
    STATE_TYPE,
    WalSnapshot,
    decode_state,
)
from kvorum.storage.wal.segments import parse_segment_name
from kvorum.tools.utl.repair.files import readable_content

_SIZE_MASK: Final = (1 << 56) - 1


class _Record(NamedTuple):
    """A record as its own fields describe it. Its CRC is not checked yet."""

    kind: int
    crc: int
    data: bytes
    end: int
    """Where the next frame begins."""


def _record_at(segment: SegmentContent, frame: int) -> _Record | None:
    """Parse a record without its frame's length and its tags, so that damage to those loses nothing."""
    try:
        kind = segment.byte(frame + FRAME_BYTES + 1)
        crc, at = segment.varint(frame + FRAME_BYTES + 3)
        size, at = (0, at) if kind == CRC_TYPE and not frame else segment.varint(at + 1)
    except IndexError:
        return None
    if at + size > segment.size or crc >> 32 or (frame and not size):
        return None
    return _Record(kind, crc, segment.read(at, at + size), (at + size + 7) & ~7)


def _follows(record: _Record | None, crc: int) -> bool:
    return record is not None and crc32c(record.data, crc) == record.crc


@final
class SalvagedLog:
    """Reads the segments once, and keeps the place of each entry. Raises OSError.

    Args:
        segments: The files in order. Some may be missing.
        note: How far the log was durable, according to the database.
        had_peers: Whether a leader may have replaced entries.
    """

    def __init__(self, segments: list[Path], note: LogNote, *, had_peers: bool) -> None:
        self.metadata = b""
        self.state = HardState()
        self.markers: Final[list[WalSnapshot]] = []
        self.changes: Final[list[Entry]] = []
        """The entries that change the members."""
        self.last_index = 0
        """The last index that the log is known to have had, even if that entry is lost."""
        self.last_term = 0
        self.is_end_in_doubt = False
        self.has_torn_end = False
        """Whether an incomplete record at the end was dropped as an interrupted write."""
        self._segments: Final = segments
        self._had_peers: Final = had_peers
        self._indexes: Final = array("Q")
        self._places: Final = array("Q")
        """The number of the segment in the upper half, and the offset of the frame in the lower one."""
        self._crcs: Final = array("I")
        self._loaded = -1, content_of(b"")
        end = 0
        for number, path in enumerate(segments):
            unreadable: list[int] = []
            self._loaded = number, readable_content(path, unreadable)
            end = self._scan(self._loaded[1], is_last=number == len(segments) - 1)
            self._loaded[1].crc(end, self._loaded[1].size, 0)  # finds the unreadable blocks of the rest
            if not end or any(offset >= end - 4096 for offset in unreadable):
                self.is_end_in_doubt = True
        self.last_index = max(self.last_index, self.state.commit)
        noted = note.least
        self.metadata = self.metadata or noted.metadata
        sequence = (parse_segment_name(segments[-1].name) or (0,))[0] if segments else -1
        if self.metadata == noted.metadata and (sequence, end) < (noted.sequence, noted.offset):
            self.is_end_in_doubt = True
        if segments and hides_end(self._loaded[1].size, end) and note.end != (self.metadata, sequence, end):
            self.is_end_in_doubt = True

    # --- what it has ----------------------------------------------------------------------------------------

    @property
    def newest_marker(self) -> WalSnapshot:
        committed = (marker for marker in self.markers if marker.index <= self.state.commit)
        return max(committed, key=lambda marker: marker.index, default=WalSnapshot())

    @property
    def first_index(self) -> int:
        """The index of the first intact entry; after ``last_index`` if the log has no entry."""
        return self._indexes[0] if self._indexes else self.last_index + 1

    def count(self, first: int, last: int) -> int:
        """Return how many of the entries from ``first`` to ``last`` are intact."""
        return bisect_left(self._indexes, last + 1) - bisect_left(self._indexes, first)

    def start_of_last_run(self, lowest: int) -> int:
        """Return the first index from ``lowest`` on, after which no entry is missing."""
        indexes, last = self._indexes, self.last_index
        at = bisect_left(
            range(len(indexes)), True, key=lambda at: last - indexes[at] == len(indexes) - 1 - at
        )
        return max(lowest, indexes[at]) if at < len(indexes) else last

    def get(self, index: int) -> Entry | None:
        return next(self.entries(index, index), None)

    def entries(self, first: int = 0, last: int | None = None) -> Iterator[Entry]:
        """Yield the intact entries from ``first`` to ``last``. Raises CorruptWalError if a file changes."""
        end = len(self._indexes) if last is None else bisect_left(self._indexes, last + 1)
        for at in range(bisect_left(self._indexes, first), end):
            number, frame = divmod(self._places[at], 1 << 32)
            if self._loaded[0] != number:
                self._loaded = number, readable_content(self._segments[number], [])
            record = _record_at(self._loaded[1], frame)
            if record is None or crc32c(record.data) != self._crcs[at]:
                raise CorruptWalError(str(self._segments[number]), frame, "a second read gives other bytes")
            yield decode_entry(record.data)

    # --- reading --------------------------------------------------------------------------------------------

    def _scan(self, segment: SegmentContent, *, is_last: bool) -> int:
        """Take the records of a segment. Returns where the last one ends."""
        decoder = SegmentDecoder(segment, 0, chained=False, is_last=is_last)
        while True:
            try:
                while decoder.next_entry() is not None or decoder.advance():
                    if decoder.type != CRC_TYPE:
                        self._take(decoder.type, decoder.data, decoder.start)
                if is_last or not decoder.has_garbage():
                    return decoder.offset
            except DamagedRecordError as error:
                if error.torn:  # as for a member: the write was interrupted, and so was not acknowledged
                    self.has_torn_end = True
                    self.is_end_in_doubt |= segment.size < WAL_SEGMENT_BYTES  # no crash shortens the file
                    return decoder.offset
            found = self._step_over(segment, decoder.offset, decoder.crc) or self._search(segment, decoder)
            if found is None:
                return decoder.offset
            decoder.offset, decoder.crc = found
            decoder.chained = True

    def _step_over(self, segment: SegmentContent, frame: int, crc: int) -> tuple[int, int] | None:
        """Handle damage within one frame. Returns the offset and the CRC after it."""
        record = _record_at(segment, frame)
        if record is not None and frame:
            computed = crc32c(record.data, crc)
            if computed == record.crc or _follows(_record_at(segment, record.end), computed):
                self._take(record.kind, record.data, frame)  # its data is intact
                return record.end, computed
        body = frame + FRAME_BYTES
        try:
            kind, stored = segment.byte(body + 1), segment.varint(body + 3)[0]
        except IndexError:
            return None
        end = (body + (LENGTH.unpack(segment.read(frame, body))[0] & _SIZE_MASK) + 7) & ~7
        if stored >> 32 or not METADATA_TYPE <= kind <= SNAPSHOT_TYPE:
            return None
        is_whole = record is not None and record.end == end and any(record.data[-1:])
        is_final = is_whole and segment.is_zero_from(end)
        if not is_final and not _follows(_record_at(segment, end), stored):
            return None
        if kind == ENTRY_TYPE:
            self.last_index += 1
        return end, stored

    def _search(self, segment: SegmentContent, decoder: SegmentDecoder) -> tuple[int, int] | None:
        """Find two chained records after a destroyed region. Returns the offset and CRC between them."""
        self.is_end_in_doubt = True
        frame = decoder.offset
        while (frame := segment.find_frame(frame + 1)) >= 0:
            if (first := _record_at(segment, frame)) is None:
                continue
            if _follows(_record_at(segment, first.end), first.crc):
                return first.end, first.crc
        return None

    def _take(self, kind: int, data: bytes, frame: int) -> None:
        """Take intact data. The CRC does not cover the type, so the other types are tried if it is wrong."""
        for each in (kind, ENTRY_TYPE, STATE_TYPE):
            with suppress(CodecError):
                if self._take_as(each, data, frame):
                    return

    def _take_as(self, kind: int, data: bytes, frame: int) -> bool:
        if kind == ENTRY_TYPE:
            entry = decode_entry(data)
            is_valid = 0 < entry.term < MAX_PLAUSIBLE_TERM and entry.index > 0
            if is_valid := is_valid and entry.type <= ENTRY_CONF_CHANGE_V2:
                self._take_entry(entry, data, frame)
            return is_valid
        if kind == STATE_TYPE:
            state = decode_state(data)
            if is_valid := max(1, self.state.term) <= state.term < MAX_PLAUSIBLE_TERM:
                self.state = state
            return is_valid
        if kind == SNAPSHOT_TYPE:
            marker = decode_marker(data)
            self.markers.append(marker)
            if self._had_peers and (marker.index > self.last_index or marker.term > self.last_term):
                self._drop_from(self.state.commit + 1)  # a snapshot from the leader replaces the log
            return True
        if kind == METADATA_TYPE and frame <= 3 * FRAME_BYTES:
            self.metadata = self.metadata or data
            return True
        return False

    def _take_entry(self, entry: Entry, data: bytes, frame: int) -> None:
        is_older = entry.index <= self.state.commit or entry.term < self.last_term
        if self.is_end_in_doubt and is_older and self.count(entry.index, self.last_index):
            return  # a client has stored a copy of a log, and the search has found its records
        if self._had_peers and entry.index > self.last_index + 1 and entry.term != self.last_term:
            self._drop_from(self.state.commit + 1)  # the lost entries may have replaced these
        self._drop_from(entry.index)
        self._indexes.append(entry.index)
        self._places.append(self._loaded[0] << 32 | frame)
        self._crcs.append(crc32c(data))
        if entry.type != ENTRY_NORMAL:
            self.changes.append(entry)
        self.last_index, self.last_term = entry.index, entry.term
        self.is_end_in_doubt = False

    def _drop_from(self, index: int) -> None:
        if self._indexes and self._indexes[-1] >= index:
            at = bisect_left(self._indexes, index)
            del self._indexes[at:], self._places[at:], self._crcs[at:]
            self.changes[:] = [entry for entry in self.changes if entry.index < index]
