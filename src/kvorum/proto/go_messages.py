"""Parses messages that a member of etcd has written.

etcd copies the unknown fields of a client's request into the log as they are. Go's parsers accept encodings
there that Python's refuses, for example a length of six bytes, or deeply nested groups. etcd applies such an
entry, so Kvorum must apply it, too. Go writes unknown fields after all known ones, so they can be cut off.
"""

from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from kvorum.proto.wire import delimited, read_varint, varint

_VARINT: Final = 0
_DELIMITED: Final = 2
_WITH_LENGTH: Final = (FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_MESSAGE)
_MAX_DEPTH: Final = 8
"""Only transactions are nested more deeply. Their parser takes one level at a time."""


def parse_from_go[M: Message](kind: type[M], data: bytes) -> M:
    """Parse a message, whatever its unknown fields contain. Raises DecodeError."""
    try:
        return kind.FromString(data)
    except DecodeError:
        return kind.FromString(_without_unknown_fields(kind.DESCRIPTOR, data, _MAX_DEPTH))


def _without_unknown_fields(kind: Any, data: bytes, depth: int) -> bytes:
    if not depth:
        raise DecodeError("the message is nested too deeply")
    kept = []
    for number, content in fields_before_unknown(kind, data):
        inner = kind.fields_by_number[number].message_type
        if isinstance(content, int):
            kept.append(varint(number << 3 | _VARINT) + varint(content))
        else:
            payload = content if inner is None else _without_unknown_fields(inner, content, depth - 1)
            kept.append(delimited(varint(number << 3 | _DELIMITED), payload))
    return b"".join(kept)


def fields_before_unknown(kind: Any, data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield the number and content of each field, up to the first that the descriptor ``kind`` lacks.

    Raises:
        DecodeError: the data ends inside a known field.
    """
    at = 0
    try:
        while at < len(data):
            tag, at = read_varint(data, at)
            field = kind.fields_by_number.get(tag >> 3) if tag < 1 << 32 else None
            if field is None or not _has_wire_type(field, tag & 7):
                return
            number, at = read_varint(data, at)
            if tag & 7 == _VARINT:
                yield field.number, number
            elif at + number <= len(data):
                yield field.number, data[at : at + number]
                at += number
            else:
                raise DecodeError("the data ends inside a field")
    except IndexError:
        raise DecodeError("the data ends inside a number") from None


def _has_wire_type(field: Any, wire_type: int) -> bool:
    """Return whether a field may have a wire type. etcd's requests have no numbers of fixed size."""
    if field.type in _WITH_LENGTH:
        return wire_type == _DELIMITED
    return wire_type == _VARINT or (wire_type == _DELIMITED and field.is_repeated)
