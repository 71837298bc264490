"""Encodes Raft's data types exactly as etcd does (``raftpb``).

etcd's generated code (gogo-proto, etcd ``raft/raftpb/raft.pb.go``) writes every non-nullable field, including
zeros, in the order of the field numbers. It omits only absent bytes fields. Protobuf's own encoder would need
every field to be set explicitly, at several times the cost, so this module encodes by itself. It also decodes
messages and ordinary entries, because a cluster needs a tenth more CPU time for a request if the protobuf
runtime decodes its messages. The rare types are left to that runtime.

Wire format: https://protobuf.dev/programming-guides/encoding/
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final

from google.protobuf.message import DecodeError as ProtobufDecodeError
from google.protobuf.message import Message as ProtobufMessage

from kvorum.base.limits import RAFT_MAX_FIELDS_PER_MESSAGE, RAFT_MAX_SIZE_PER_MESSAGE
from kvorum.proto import raft_pb2
from kvorum.proto.elements import has_more_fields
from kvorum.proto.wire import SHORT, SHORT_VARINTS, read_varint, varint
from kvorum.raft.types import (
    EMPTY_SNAPSHOT,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    MSG_HUP,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from kvorum.runtime.out_of_memory import raise_if_out_of_memory

type Bytes = bytes | bytearray | memoryview

_TYPE_HEADS: Final = [b"\x08\x00\x10", b"\x08\x01\x10", b"\x08\x02\x10"]
_EMPTY_SNAPSHOT: Final = b"\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
_EMPTY_SNAPSHOT_FIELD: Final = b"\x4a\x0a" + _EMPTY_SNAPSHOT
"""Field 9 of a message without a snapshot; the field is not nullable, so an empty snapshot is written."""
_MAX_CONF_CHANGE_STEPS: Final = 1000
"""Members write one step, and a million would take seconds (etcd: no bound)."""
_LAST_MESSAGE_TYPE: Final[int] = max(raft_pb2.MessageType.values())

# Protobuf's wire types, and the numbers of the length-delimited fields of raftpb.Message.
_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
_ENTRIES: Final = 7
_SNAPSHOT: Final = 9
_CONTEXT: Final = 12

_encode_id: Final = lru_cache(256)(varint)
"""Arithmetic with 64 bits is slow in Python, and each message has two member IDs."""


class CodecError(ValueError):
    """The bytes are not a valid message of the expected type."""


# --- entries (hot path) -------------------------------------------------------------------------------------


def entry_head(entry: Entry) -> bytes:
    """Return what precedes the data in an encoded entry, so that a batch copies the data only once.

    As in etcd, type, term and index are always present, and the data only if it is not empty.
    """
    kind, size = _TYPE_HEADS[entry.type], len(entry.data)
    term = SHORT_VARINTS[entry.term] if entry.term < SHORT else varint(entry.term)
    if size == 0:
        return b"%b%b\x18%b" % (kind, term, varint(entry.index))
    length = SHORT_VARINTS[size] if size < SHORT else varint(size)
    return b'%b%b\x18%b"%b' % (kind, term, varint(entry.index), length)


def decode_entry(data: bytes) -> Entry:
    """Decode an entry.

    Raises:
        CodecError: the bytes are not an entry.
    """
    return entry_at(data, 0, len(data))


def entry_at(data: bytes, start: int, end: int) -> Entry:
    """Decode the entry in ``data[start:end]``. Raises CodecError."""
    # 08 <type> 10 <term> 18 <index> 22 <length> <data>; varints may be longer than necessary.
    if end - start >= 9 and data[start] == 0x08 and data[start + 1] <= 2 and data[start + 2] == 0x10:
        try:
            term, at = read_varint(data, start + 3)
            if data[at] == 0x18:
                index, at = read_varint(data, at + 1)
                if data[at] == 0x22:
                    size, at = read_varint(data, at + 1)
                    if at + size == end:
                        return Entry(term, index, data[start + 1], data[at:end])
        except IndexError:
            pass
    message = _parse(raft_pb2.Entry(), data[start:end], "an entry")
    return Entry(message.Term, message.Index, int(message.Type), message.Data)


def entries_size(entries: Sequence[Entry]) -> int:
    """Return the size of the entries' data, as used in the limits for uncommitted entries and messages."""
    size = 0
    for entry in entries:
        size += len(entry.data)
    return size


# --- stored state -------------------------------------------------------------------------------------------


def encode_hard_state(state: HardState) -> bytes:
    """Encode term, vote and commit index, including zeros."""
    return b"\x08%b\x10%b\x18%b" % (
        varint(state.term),
        _encode_id(state.vote),
        varint(state.commit),
    )


def encode_conf_state(state: ConfState) -> bytes:
    """Encode a configuration, with unpacked repeated fields (proto2), and always with ``auto_leave``."""
    sets = {
        b"\x08": state.voters,
        b"\x10": state.learners,
        b"\x18": state.voters_outgoing,
        b"\x20": state.learners_next,
    }
    parts = [tag + varint(member) for tag, members in sets.items() for member in members]
    parts.append(b"\x28\x01" if state.auto_leave else b"\x28\x00")
    return b"".join(parts)


def decode_conf_state(data: Bytes) -> ConfState:
    """Decode a configuration.

    Raises:
        CodecError: the bytes are not a configuration.
    """
    return _conf_state_of(_parse(raft_pb2.ConfState(), data, "a configuration"))


def _conf_state_of(message: raft_pb2.ConfState) -> ConfState:
    return ConfState(
        tuple(message.voters),
        tuple(message.learners),
        tuple(message.voters_outgoing),
        tuple(message.learners_next),
        message.auto_leave,
    )


# --- snapshots ----------------------------------------------------------------------------------------------


def encode_snapshot_metadata(metadata: SnapshotMetadata) -> bytes:
    conf_state = encode_conf_state(metadata.conf_state)
    return b"\x0a%b%b\x10%b\x18%b" % (
        varint(len(conf_state)),
        conf_state,
        varint(metadata.index),
        varint(metadata.term),
    )


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a snapshot: always its metadata; data only if not empty."""
    return b"".join(_snapshot_parts(snapshot))


def _snapshot_parts(snapshot: Snapshot) -> list[bytes]:
    metadata = encode_snapshot_metadata(snapshot.metadata)
    tail = b"\x12%b%b" % (varint(len(metadata)), metadata)
    if not snapshot.data:
        return [tail]
    return [b"\x0a", varint(len(snapshot.data)), snapshot.data, tail]


def decode_snapshot(data: Bytes) -> Snapshot:
    """Decode a snapshot.

    Raises:
        CodecError: the bytes are not a snapshot.
    """
    return _snapshot_of(_parse(raft_pb2.Snapshot(), data, "a snapshot"))


def _snapshot_of(message: raft_pb2.Snapshot) -> Snapshot:
    found = message.metadata
    return Snapshot(message.data, SnapshotMetadata(_conf_state_of(found.conf_state), found.index, found.term))


def _snapshot_in(data: bytes) -> Snapshot:
    """Return a message's snapshot; almost always the empty one, which etcd writes into every message."""
    if not data or data == _EMPTY_SNAPSHOT:
        return EMPTY_SNAPSHOT
    message = _parse(raft_pb2.Snapshot(), data, "a Raft message")
    if message.metadata.ByteSize() > RAFT_MAX_SIZE_PER_MESSAGE:
        raise CodecError("a snapshot with too many members")
    snapshot = _snapshot_of(message)
    return EMPTY_SNAPSHOT if snapshot == EMPTY_SNAPSHOT else snapshot


# --- membership changes -------------------------------------------------------------------------------------


def encode_conf_change(change: ConfChange) -> bytes:
    head = b"\x08%b\x10%b\x18%b" % (
        varint(change.id),
        varint(change.type),
        varint(change.node_id),
    )
    if not change.context:
        return head
    return b'%b"%b%b' % (head, varint(len(change.context)), change.context)


def encode_conf_change_v2(change: ConfChangeV2) -> bytes:
    parts = [b"\x08", varint(change.transition)]
    for single in change.changes:
        body = b"\x08%b\x10%b" % (varint(single.type), varint(single.node_id))
        parts += (b"\x12", varint(len(body)), body)
    if change.context:
        parts += (b"\x1a", varint(len(change.context)), change.context)
    return b"".join(parts)


def decode_conf_change(data: Bytes) -> ConfChange:
    """Decode a ConfChange.

    Raises:
        CodecError: the bytes are not a ConfChange.
    """
    message = _parse(raft_pb2.ConfChange(), data, "a membership change")
    return ConfChange(_enum_of(message, "type"), message.node_id, message.context, message.id)


def decode_conf_change_v2(data: Bytes) -> ConfChangeV2:
    """Decode a ConfChangeV2; empty data is the change that leaves a joint configuration.

    Raises:
        CodecError: the bytes are not a ConfChangeV2.
    """
    if has_more_fields(bytes(data), _MAX_CONF_CHANGE_STEPS):
        raise CodecError("a membership change has too many steps")
    message = _parse(raft_pb2.ConfChangeV2(), data, "a membership change")
    changes = tuple(ConfChangeSingle(_enum_of(single, "type"), single.node_id) for single in message.changes)
    return ConfChangeV2(_enum_of(message, "transition"), changes, message.context)


def _enum_of(message: Any, name: str) -> int:
    """Return an enum of a membership change. Raises CodecError for an unknown value.

    Protobuf keeps such a value as an unknown field, and would return 0, which adds a voter.
    """
    if not message.HasField(name):
        size = message.ByteSize()
        message.DiscardUnknownFields()
        if message.ByteSize() != size:
            raise CodecError(f"a membership change has an unknown {name}")
    return int(getattr(message, name))


def conf_change_of(entry: Entry) -> ConfChange | ConfChangeV2:
    """Decode the change in an entry of type ENTRY_CONF_CHANGE or ENTRY_CONF_CHANGE_V2.

    Raises:
        CodecError: the entry's data is not a valid change.
    """
    if entry.type == ENTRY_CONF_CHANGE:
        return decode_conf_change(entry.data)
    assert entry.type == ENTRY_CONF_CHANGE_V2, entry
    return decode_conf_change_v2(entry.data)


# --- messages -----------------------------------------------------------------------------------------------


def encode_message(message: Message) -> bytes:
    """Encode a message for a peer: all fields except empty entries and context, but with empty snapshots."""
    return b"".join(message_parts(message))


def message_parts(message: Message) -> list[bytes]:
    """Return the parts of ``encode_message``. The data of a snapshot is one of them, and is not copied."""
    parts = [
        b"\x08%b\x10%b\x18%b\x20%b\x28%b\x30%b"
        % (
            varint(message.type),
            _encode_id(message.to),
            _encode_id(message.from_),
            varint(message.term),
            varint(message.log_term),
            varint(message.index),
        )
    ]
    for entry in message.entries:
        head = entry_head(entry)
        parts.append(b"\x3a%b%b" % (varint(len(head) + len(entry.data)), head))
        parts.append(entry.data)
    commit = varint(message.commit)
    reject = b"\x50\x01" if message.reject else b"\x50\x00"
    if message.snapshot is EMPTY_SNAPSHOT:
        parts.append(
            b"\x40%b%b%b\x58%b" % (commit, _EMPTY_SNAPSHOT_FIELD, reject, varint(message.reject_hint))
        )
    else:
        snapshot = _snapshot_parts(message.snapshot)
        parts += (b"\x40", commit, b"\x4a", varint(sum(map(len, snapshot))), *snapshot)
        parts += (reject, b"\x58", varint(message.reject_hint))
    if message.context:
        parts.append(b"\x62%b%b" % (varint(len(message.context)), message.context))
    return parts


def decode_addresses(data: bytes) -> tuple[int, int]:
    """Return only the receiver and the sender of a message. This is fast even with very many entries.

    Raises:
        CodecError: the bytes are not a message.
    """
    # In a HardState, fields 2 and 3 have the same type as in a Message. Its parser skips the entries.
    fields = _parse(raft_pb2.HardState(), data, "a Raft message")
    return fields.vote, fields.commit


def decode_message(data: bytes) -> Message:
    """Decode a message from a peer. Unknown fields are ignored, as in etcd.

    Raises:
        CodecError: the bytes are not a message, or decoding it would take so long that it blocks the member.
    """
    if len(data) > RAFT_MAX_FIELDS_PER_MESSAGE and has_more_fields(data, RAFT_MAX_FIELDS_PER_MESSAGE):
        raise CodecError("a Raft message with too many fields")
    values = [0] * _CONTEXT  # the integers, by field number
    entries: list[Entry] = []
    snapshot = context = b""
    at = 0
    while at < len(data):
        field, wire_type, value, at = _read_field(data, at)
        if wire_type == _VARINT and field < len(values):
            values[field] = value
        elif wire_type == _DELIMITED:
            if field == _ENTRIES:
                entries.append(entry_at(data, at - value, at))
            elif field == _SNAPSHOT:
                snapshot = data[at - value : at]
            elif field == _CONTEXT:
                context = data[at - value : at]
    return Message(
        values[1] if values[1] <= _LAST_MESSAGE_TYPE else MSG_HUP,  # protobuf's default for an unknown type
        to=values[2],
        from_=values[3],
        term=values[4],
        log_term=values[5],
        index=values[6],
        entries=entries,
        commit=values[8],
        snapshot=_snapshot_in(snapshot),
        reject=values[10] != 0,
        reject_hint=values[11],
        context=context,
    )


def _read_field(data: bytes, at: int) -> tuple[int, int, int, int]:
    """Return a field's number, its wire type, its value or length, and its end. Raises CodecError."""
    try:
        tag, at = read_varint(data, at)
        field, wire_type = tag >> 3, tag & 7
        if wire_type in (_VARINT, _DELIMITED):
            value, at = read_varint(data, at)
        else:
            value = _FIXED_BYTES[wire_type]
    except IndexError, KeyError:
        raise CodecError("not a Raft message: a malformed varint or wire type") from None
    end = at if wire_type == _VARINT else at + value
    if end > len(data) or not 0 < field < 1 << 29:
        raise CodecError("not a Raft message: a field is truncated or has an invalid number")
    return field, wire_type, value, end


def _parse[M: ProtobufMessage](message: M, data: Bytes, what: str) -> M:
    try:
        message.ParseFromString(bytes(data))
    except ProtobufDecodeError as error:
        raise_if_out_of_memory(error, len(data))
        raise CodecError(f"not {what}: {error}") from error
    return message
