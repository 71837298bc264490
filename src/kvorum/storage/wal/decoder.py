"""Decodes a segment's bytes into records, and classifies damage: sans-IO.

**Torn or corrupt.** Data is written over zeros, and a disk writes whole sectors. After a power cut, any
sectors of the last records may therefore be missing. After an interrupted write, all bytes from some point on
are zero. A frame counts as torn if a whole sector of it is zero, if everything from its end on is zero, or if
it extends beyond the end of the file. A torn frame may be cut off, because it was never acknowledged as
durable. All other damage is corruption.

etcd checks only this (``isTornEntry``). But a flipped bit in a length field, or in a record full of zeros,
can look like a torn write. Then acknowledged records would be cut off. So Kvorum makes three more checks:

- A zero length field in a sector with other bytes after it is not an unwritten sector.
- A record that is complete except for its length field was not torn.
- Records may follow the damage, chained by CRC. If they were written *after a sync* (records that follow
  entries and their hard state, or a snapshot marker), the damaged record had been synced before them.
"""

from typing import Final, final

from crc32c import crc32c

from kvorum.proto.wire import read_varint, varint
from kvorum.raft.codec import CodecError
from kvorum.storage.wal.content import SegmentContent, content_of
from kvorum.storage.wal.record import (
    CRC_TYPE,
    ENTRY_TYPE,
    FRAME_BYTES,
    LENGTH,
    LENGTH_FLAGS,
    METADATA_TYPE,
    SNAPSHOT_TYPE,
    STATE_TYPE,
    decode_state,
)

SECTOR_BYTES: Final = 512
"""The smallest unit that a disk writes atomically (etcd ``minSectorSize``)."""
_HEAD_BYTES: Final = 32
"""The most that a frame can have before its data: the length field, four bytes and two varints."""
_SHORT_LENGTH_ENDS: Final = [LENGTH.pack(flags)[2:] for flags in LENGTH_FLAGS]
"""By the padding, the last six bytes of the length field of a record below 64 KiB."""


class DamagedRecordError(Exception):
    """The bytes at ``offset`` are not a record. ``torn`` means that an interrupted write explains this."""

    def __init__(self, offset: int, reason: str, torn: bool) -> None:
        super().__init__(reason)
        self.offset: Final = offset
        self.reason: Final = reason
        self.torn: Final = torn


@final
class SegmentDecoder:
    """Reads the records of one segment in order.

    ``type``, ``data`` and ``start`` (of its frame) describe the last record read. ``offset`` is where it
    ends, and ``crc`` is the rolling CRC there. ``chained`` is False until a CRC record has been read: the
    first segment read begins with a CRC that cannot be checked.
    """

    __slots__ = ("_zero_from", "chained", "crc", "data", "is_last", "offset", "segment", "start", "type")

    def __init__(self, segment: SegmentContent | bytes, crc: int, *, chained: bool, is_last: bool) -> None:
        self.segment: Final = content_of(segment)
        self.crc = crc
        self.chained = chained
        self.is_last: Final = is_last
        self.offset = 0
        self.start = 0
        self.type = 0
        self.data = b""
        self._zero_from = -1

    def advance(self) -> bool:
        """Read the next record; return False at the end of the segment.

        Raises:
            DamagedRecordError: the next bytes are not a record.
        """
        try:
            return self._advance()
        except DamagedRecordError as error:
            if error.torn or not self.is_last:
                raise
        # A running member may have written this record, and later ones, since the window was read.
        self.segment.forget()
        return self._advance()

    def _advance(self) -> bool:
        """Read one frame: a length field of 8 bytes, the record, and padding to a multiple of 8.

        The field's top byte repeats the padding, which follows from the length, so a mismatch shows damage.
        Each CRC continues the one before it, and a segment begins with the last CRC of its predecessor. So a
        lost record or segment is noticed even if all others are intact.

        The position and the CRC change only after all checks, so that ``advance`` can try the frame again.
        """
        segment = self.segment
        at = self.offset
        if at + 8 > segment.size:
            if at == segment.size:
                return False
            raise self._damaged("the file ends within a length field", segment.size + 1)
        window, base = segment.window, segment.base
        if at < base or at + _HEAD_BYTES > base + len(window):
            window, base = segment.read(at, at + _HEAD_BYTES), at
        (field,) = LENGTH.unpack_from(window, at - base)
        if field == 0:
            self._check_end()
            return False
        size = field & 0xFFFFFFFFFFFFFF
        pad = -size & 7
        body = at + 8
        end = body + size
        if field >> 56 != LENGTH_FLAGS[pad] >> 56:
            raise self._damaged("an impossible length field", body)
        if end + pad > segment.size:
            raise self._damaged("the file ends within a record", end, pad)
        try:
            # 08 <type> 10 <crc> [1a <size> <data>]
            cursor, stop = body - base, end - base
            if window[cursor] != 0x08 or window[cursor + 2] != 0x10:
                raise IndexError
            record_type = window[cursor + 1]
            crc, cursor = read_varint(window, cursor + 3)
            if cursor == stop:
                data = None
            elif window[cursor] == 0x1A:
                length, cursor = read_varint(window, cursor + 1)
                if cursor + length != stop:
                    raise IndexError
                data = window[cursor:stop] if stop <= len(window) else segment.read(base + cursor, end)
            else:
                raise IndexError
        except IndexError:
            raise self._damaged("not a record", end) from None
        if record_type == CRC_TYPE:
            if data is not None or (self.chained and crc != self.crc):
                raise self._damaged("crc mismatch between segments", end)
            self.chained = True
        else:
            if not self.chained:
                raise self._damaged("the segment does not start with its crc", end)
            if data is None:
                if record_type != METADATA_TYPE:
                    raise self._damaged("a record without data", end)
                data = b""
            if crc32c(data, self.crc) != crc:
                raise self._damaged("crc mismatch", end)
        self.crc = crc
        self.start = at
        self.type = record_type
        self.data = data or b""
        self.offset = end + pad
        return True

    def next_entry(self) -> bytes | None:
        """Return the next record's data if it is an entry of the most common form; otherwise None.

        This is a fast path for ``advance``, which reads nothing if it returns None. It handles entries with a
        CRC of five bytes and data of 128 to 16383 bytes, within the window.
        """
        segment, base = self.segment.window, self.segment.base
        at = self.offset - base
        body = at + 8
        if segment[body : body + 3] != b"\x08\x02\x10" or at < 0 or not self.chained:
            return None
        size = segment[at] + 256 * segment[at + 1]
        pad = -size & 7
        end = body + size
        if (
            segment[at + 2 : body] != _SHORT_LENGTH_ENDS[pad]
            or not 139 <= size < 16395
            or end + pad > len(segment)
            or segment[body + 8] != 0x1A
            or (segment[body + 9] & 0x7F | segment[body + 10] << 7) != size - 11
            or segment[body + 9] < 0x80
        ):
            return None
        data = segment[body + 11 : end]
        crc = crc32c(data, self.crc)
        if segment[body + 3 : body + 8] != varint(crc):
            return None
        self.crc = crc
        self.start = self.offset
        self.type = ENTRY_TYPE
        self.data = data
        self.offset = base + end + pad
        return data

    def has_garbage(self) -> bool:
        """Return whether anything other than zeros follows the end of the log."""
        if self._zero_from != self.offset and self.segment.is_zero_from(self.offset):
            self._zero_from = self.offset
        return self._zero_from != self.offset

    def _check_end(self) -> None:
        """Check that a zero length field ends the log, and is not a flipped bit or a lost sector."""
        if not self.is_last:
            return  # the next segment's CRC record shows whether anything is missing
        at = self.offset
        sector_end = (at // SECTOR_BYTES + 1) * SECTOR_BYTES
        if any(self.segment.read(at, sector_end)):
            raise DamagedRecordError(at, "a length field was lost", torn=False)
        if self.has_garbage() and synced_after(self.segment, at + FRAME_BYTES):
            raise DamagedRecordError(at, "records are missing", torn=False)

    def _damaged(self, reason: str, end: int, pad: int = 0) -> DamagedRecordError:
        """Return the error for the bytes at ``offset``; ``end`` is where the length field ends them."""
        return DamagedRecordError(self.offset, reason, self.is_last and self._is_torn(end, pad))

    def _is_torn(self, end: int, pad: int) -> bool:
        """Return whether the damaged frame of the last segment is torn, by the module docstring's rules."""
        segment = self.segment
        is_beyond_file = end + pad > segment.size
        lacks_bytes = is_beyond_file or segment.is_zero_from(end - 1) or self._lost_sector(end)
        if not lacks_bytes:
            return False
        data_at, second_end = self._data_bounds()
        lengths_agree = second_end == end
        is_only_length_wrong = not lengths_agree and self._is_complete(data_at, second_end)
        # A client may have put a copy of a log. If both lengths agree, records before the end are such data.
        later = end if lengths_agree else self.offset + FRAME_BYTES
        return not is_only_length_wrong and not synced_after(segment, later)

    def _data_bounds(self) -> tuple[int, int]:
        """Return where the data of the damaged record begins, and where the record's own length ends it.

        The end is -1 if the record's first fields cannot be read.
        """
        segment = self.segment
        body = self.offset + FRAME_BYTES
        try:
            if segment.byte(body) == 0x08 and segment.byte(body + 2) == 0x10:
                _, cursor = segment.varint(body + 3)
                if segment.byte(cursor) == 0x1A:
                    length, cursor = segment.varint(cursor + 1)
                    return cursor, cursor + length
        except IndexError:
            pass
        return body, -1

    def _is_complete(self, start: int, end: int) -> bool:
        """Return whether the CRC of the damaged record matches its data in ``segment[start:end]``."""
        if not 0 <= end <= self.segment.size:
            return False
        crc, _ = self.segment.varint(self.offset + FRAME_BYTES + 3)
        return self.segment.crc(start, end, self.crc) == crc

    def _lost_sector(self, end: int) -> bool:
        """Return whether a whole sector of the frame at ``offset`` was never written."""
        first = self.offset // SECTOR_BYTES * SECTOR_BYTES
        return any(
            not any(self.segment.read(at, at + SECTOR_BYTES))
            for at in range(first, min(end, self.segment.size), SECTOR_BYTES)
        )


def synced_after(segment: SegmentContent | bytes, start: int) -> bool:
    """Return whether records from ``start`` on prove that all data before them was synced earlier.

    Every batch with entries, a snapshot marker, a new term or a vote is synced before the next is written,
    and the hard state is the last record of a batch. So in a chain of intact records, any record is a proof
    if it comes after a snapshot marker, or after a hard state that follows entries or changes the term or the
    vote. There is one exception: the marker of a snapshot from the leader is in one batch with a hard state
    that commits only the snapshot.
    """
    content = content_of(segment)
    while (at := content.find_frame(start)) >= 0:
        proof, end = _walk_chain(content, at)
        if proof:
            return True
        start = max(end, at + 1)
    return False


def _walk_chain(segment: SegmentContent, at: int) -> tuple[bool, int]:
    """Follow intact records from ``at``; return whether they prove a sync, and where they end.

    The first record's CRC cannot be checked, so that record alone proves nothing.
    """
    crc = -1
    stage = 0  # 1 entries, 2 a hard state that was synced, 3 a marker
    marker = state = b""
    while True:
        frame = _parse_frame(segment, at)
        if frame is None:
            return False, at
        record_type, record_crc, data, end = frame
        if crc >= 0 and crc32c(data, crc) != record_crc:
            return False, at
        if crc >= 0:
            if stage == 3 and record_type == STATE_TYPE and not _commits_more(data, marker):
                stage = 0
            elif stage >= 2:
                return True, end
            elif record_type == ENTRY_TYPE:
                stage = 1
            elif record_type == STATE_TYPE and (stage == 1 or _is_election(state, data)):
                stage = 2
            elif record_type == SNAPSHOT_TYPE:
                stage = 3
                marker = data
            state = data if record_type == STATE_TYPE else b""
        crc = record_crc
        at = end


def _is_election(before: bytes, after: bytes) -> bool:
    """Return whether two hard states differ in their term or vote; False without the first."""
    try:
        first, second = decode_state(before), decode_state(after)
    except CodecError, IndexError:
        return False
    return bool(before) and (first.term, first.vote) != (second.term, second.vote)


def _commits_more(state: bytes, marker: bytes) -> bool:
    """Return whether a hard state commits entries after a marker's snapshot; True if either is damaged."""
    try:
        return decode_state(state).commit > read_varint(marker, 1)[0]
    except CodecError, IndexError:
        return True


def _parse_frame(segment: SegmentContent, at: int) -> tuple[int, int, bytes, int] | None:
    """Return type, CRC, data and end of the frame at ``at``; None if the bytes do not look like a frame."""
    if at + 16 > segment.size:
        return None
    (field,) = LENGTH.unpack(segment.read(at, at + FRAME_BYTES))
    size = field & 0xFFFFFFFFFFFFFF
    pad = -size & 7
    body = at + 8
    end = body + size
    if size < 5 or field >> 56 != LENGTH_FLAGS[pad] >> 56 or end + pad > segment.size:
        return None
    if (
        segment.byte(body) != 0x08
        or not METADATA_TYPE <= segment.byte(body + 1) <= SNAPSHOT_TYPE
        or segment.byte(body + 2) != 0x10
    ):
        return None
    try:
        crc, cursor = segment.varint(body + 3)
        if cursor == end:
            return segment.byte(body + 1), crc, b"", end + pad
        length, data_at = segment.varint(cursor + 1)
    except IndexError:
        return None
    if segment.byte(cursor) != 0x1A or data_at + length != end:
        return None
    return segment.byte(body + 1), crc, segment.read(data_at, end), end + pad
