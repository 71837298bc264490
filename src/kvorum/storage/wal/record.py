"""The log's frames, in etcd's WAL format (etcd ``server/wal/encoder.go``, ``decoder.go``). Sans-IO.

A segment is a sequence of frames. It ends at the first zero length field, or at the end of the file::

    length field  8 bytes, little endian: low 56 bits the record's size; if it is padded, top byte 0x80 | pad
    record        walpb.Record: type, crc, data
    padding       0..7 zero bytes, so that every length field is 8-byte aligned and cannot be torn

``crc`` is the CRC32C of the data of all records so far, through all segments. A record of type CRC holds the
value at which its segment starts. The first segment begins with (crc 0, metadata, empty snapshot), later ones
with (crc, metadata, hard state).

``decoder.py`` distinguishes a torn tail from corruption.

A record's CRC does not cover its type. Therefore frames must be exactly as the writer encodes them, and
:class:`~kvorum.storage.wal.reader.LogReader` checks their contents against each other.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final, final

from crc32c import crc32c

from kvorum.proto.wire import SHORT, SHORT_VARINTS, read_varint, varint
from kvorum.raft.codec import CodecError, encode_conf_state, encode_hard_state, entry_head
from kvorum.raft.types import ConfState, Entry, HardState

METADATA_TYPE: Final = 1
ENTRY_TYPE: Final = 2
STATE_TYPE: Final = 3
CRC_TYPE: Final = 4
SNAPSHOT_TYPE: Final = 5

FRAME_BYTES: Final = 8

LENGTH: Final = Struct("<Q")
_pack_usual_head: Final = Struct("<I3xIIHH").pack
"""Packs the length field, and ``08 02 10 <a CRC of 5 bytes> 1a <a size of 2 bytes>``."""
_PADDING: Final = tuple(bytes(n) for n in range(8))
LENGTH_FLAGS: Final = (0, *(((0x80 | n) << 56) for n in range(1, 8)))


def encode_frame(record_type: int, crc: int, data: bytes | None) -> bytes:
    """Encode one record as a frame; ``crc`` already covers ``data``. ``data`` may be None."""
    parts: list[bytes] = []
    _add_frame(parts, record_type, crc, b"", data)
    return b"".join(parts)


def _add_frame(parts: list[bytes], record_type: int, crc: int, head: bytes, data: bytes | None) -> None:
    """Append the frame of a record with the content ``head + data``, without copying ``data``."""
    if data is None:
        start, data = b"\x08%b\x10%b" % (SHORT_VARINTS[record_type], varint(crc)), b""
    else:
        size = len(head) + len(data)
        length = SHORT_VARINTS[size] if size < SHORT else varint(size)
        start = b"\x08%b\x10%b\x1a%b%b" % (SHORT_VARINTS[record_type], varint(crc), length, head)
    size = len(start) + len(data)
    pad = -size & 7
    parts += LENGTH.pack(size | LENGTH_FLAGS[pad]), start, data, _PADDING[pad]


def encode_head(metadata: bytes, crc: int, state: HardState | None) -> tuple[bytes, int]:
    """Encode the first records of a segment: its CRC, the metadata, and the hard state if there is one.

    Returns the bytes and the CRC after them.
    """
    head = encode_frame(CRC_TYPE, crc, None)
    crc = crc32c(metadata, crc)
    head += encode_frame(METADATA_TYPE, crc, metadata)
    if state is not None and not state.is_empty():
        more, crc = encode_batch((), state, crc)
        head += more
    return head, crc


def encode_batch(entries: Sequence[Entry], state: HardState | None, crc: int) -> tuple[bytes, int]:
    """Encode entries, then the hard state if given, in the order of etcd's ``Save``. A hot path.

    Returns the bytes and the CRC after them.
    """
    parts: list[bytes] = []
    for entry in entries:
        head, data = entry_head(entry), entry.data
        size = len(head) + len(data)
        crc = crc32c(data, crc32c(head, crc))
        if crc >= 1 << 28 and 0x7F < size < 1 << 14:  # nearly every record of a busy log
            pad = -(size + 11) & 7
            low = crc & 0xFFFFFFF  # as in ``varint``
            low += low & 0xFFFFF80
            low += low & 0x1FFF8000
            low += (low & 0x3F800000) + 0x80808080
            tags = 0x10020880 + pad if pad else 0x10020800
            length = size + (size & 0x3F80) + 0x80
            parts.append(_pack_usual_head(size + 11, tags, low, 0x1A00 + (crc >> 28), length))
            parts.append(head)
            parts.append(data)
            parts.append(_PADDING[pad])
        else:
            _add_frame(parts, ENTRY_TYPE, crc, head, data)
    if state is not None:
        data = encode_hard_state(state)
        crc = crc32c(data, crc)
        _add_frame(parts, STATE_TYPE, crc, b"", data)
    return b"".join(parts), crc


@final
class WalSnapshot:
    """A snapshot's marker in the log, at which a reader may start (etcd ``walpb.Snapshot``).

    ``conf_state`` is None in the empty marker at the start of the log, and in logs of etcd before 3.5.
    """

    __slots__ = ("conf_state", "index", "term")

    def __init__(self, index: int = 0, term: int = 0, conf_state: ConfState | None = None) -> None:
        self.index: Final = index
        self.term: Final = term
        self.conf_state: Final = conf_state

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, WalSnapshot):
            return NotImplemented
        return (self.index, self.term) == (other.index, other.term)

    def __hash__(self) -> int:
        return hash((self.index, self.term))

    def __repr__(self) -> str:
        return f"WalSnapshot(index={self.index}, term={self.term}, conf_state={self.conf_state})"


def encode_marker(marker: WalSnapshot, crc: int) -> tuple[bytes, int]:
    """Encode a snapshot marker; return the frame and the CRC after it."""
    data = b"\x08%b\x10%b" % (varint(marker.index), varint(marker.term))
    if marker.conf_state is not None:
        conf_state = encode_conf_state(marker.conf_state)
        data += b"\x1a%b%b" % (varint(len(conf_state)), conf_state)
    crc = crc32c(data, crc)
    return encode_frame(SNAPSHOT_TYPE, crc, data), crc


def decode_state(data: bytes) -> HardState:
    """Decode a hard state as etcd writes it: exactly its three fields.

    Raises:
        CodecError: the bytes are anything else, especially an entry.
    """
    try:
        term, at = _field(data, 0, 0x08)
        vote, at = _field(data, at, 0x10)
        commit, at = _field(data, at, 0x18)
    except IndexError:
        raise CodecError("not a hard state") from None
    if at != len(data):
        raise CodecError("not a hard state: something follows its three fields")
    return HardState(term, vote, commit)


def _field(data: bytes, at: int, tag: int) -> tuple[int, int]:
    if data[at] != tag:
        raise IndexError
    return read_varint(data, at + 1)
