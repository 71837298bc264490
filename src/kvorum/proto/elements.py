"""Counts the elements of a serialized message before it is parsed.

Protobuf's parser creates an object for each submessage, in one call that cannot be interrupted. A request of
2 MiB can contain a million empty ones. This count ends as soon as a bound is exceeded.
"""

from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from kvorum.proto.wire import read_varint

UNCOUNTED_REQUEST_BYTES: Final = 64 * 1024
"""The fields of a request up to this size are not counted, because no such request takes long to parse."""

_FIXED_BYTES: Final = {1: 8, 5: 4}
_WHOLE: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)


def takes_long_to_parse(data: bytes, kind: type[Message], most: int) -> bool:
    """Return whether a request is large and has more than ``most`` fields."""
    return len(data) > UNCOUNTED_REQUEST_BYTES and has_more_elements(data, kind, most)


def has_more_fields(data: bytes, most: int) -> bool:
    """Return whether a serialized message has more than ``most`` fields, without those of its submessages."""
    return len(data) > 2 * most and has_more_elements(data, None, most)  # a field has at least two bytes


def has_more_elements(data: bytes, kind: type[Message] | None, most: int) -> bool:
    """Return whether a serialized message has more than ``most`` fields, with those of its submessages.

    If ``kind`` is None, the fields of submessages are not counted. A packed field counts with its size.
    Malformed data ends only the count of its submessage: the parser reads the others first, or skips it.
    """
    waiting: list[tuple[int, int, Any]] = [(0, len(data), kind and kind.DESCRIPTOR)]
    while waiting:
        at, end, descriptor = waiting.pop()
        try:
            while at < end:
                most -= 1
                if most < 0:
                    return True
                tag, at = read_varint(data, at)
                wire_type = tag & 7
                if wire_type == 0:
                    at = read_varint(data, at)[1]
                elif wire_type == 2:
                    length, start = read_varint(data, at)
                    at = start + length
                    field = descriptor and descriptor.fields_by_number.get(tag >> 3)
                    if field is None or field.type in _WHOLE:
                        continue
                    if field.message_type is None:
                        most -= max(min(at, end) - start, 0)
                    else:
                        waiting.append((start, min(at, end), field.message_type))
                else:
                    at += _FIXED_BYTES.get(wire_type, 0)
        except IndexError:
            continue
    return most < 0
