"""Valid encodings of a protobuf message that Go's and Python's libraries never write."""

from collections.abc import Iterator
from typing import Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from kvorum.proto.wire import delimited, fields, varint

_WITH_LENGTH: Final = (FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_MESSAGE)
_UNKNOWN: Final = (varint(99 << 3) + b"\1", varint(99 << 3 | 2) + b"\0", b"\x0d\0\0\0\0")
"""The last has the number 1 with a wire type that no request has. etcd 3.6 cannot parse it."""


def unusual_encodings(message: Message) -> Iterator[bytes]:
    """Yield encodings that mean ``message``. Each departs from the usual one in one place, at any depth."""
    usual = list(fields(message.SerializeToString()))
    parts = [_field(number, content) for number, content in usual]
    whole, known = b"".join(parts), message.DESCRIPTOR.fields_by_number
    yield from (whole + unknown for unknown in _UNKNOWN)
    if len({number for number, _ in usual}) > 1:  # the sort keeps the order within a repeated field
        yield b"".join(_field(*one) for one in sorted(usual, key=lambda one: -one[0]))
    for number, field in known.items():
        if field.is_repeated or number in dict(usual):
            continue
        zero = _field(number, b"" if field.type in _WITH_LENGTH else 0)
        if field.containing_oneof is not None:
            if message.WhichOneof(field.containing_oneof.name):
                yield zero + whole  # the last member of a oneof counts
        elif field.message_type is None:
            place = sum(earlier < number for earlier, _ in usual)
            for written in (zero, _other_value(field) + zero):
                yield b"".join((*parts[:place], written, *parts[place:]))
    for place, (number, content) in enumerate(usual):
        for written in _unusual_fields(message, known[number], content):
            yield b"".join((*parts[:place], written, *parts[place + 1 :]))


def _unusual_fields(message: Message, field: FieldDescriptor, content: int | bytes) -> Iterator[bytes]:
    number = field.number
    tag = number << 3 | (0 if isinstance(content, int) else 2)
    first, rest = (content, b"") if isinstance(content, int) else (len(content), content)
    yield _longer(tag, 1) + varint(first) + rest
    for more in (1, 2):
        if len(varint(first)) + more <= 10:
            yield varint(tag) + _longer(first, more) + rest
    if field.message_type is None:
        yield _other_value(field) + _field(number, content)  # the last value counts
        return
    inner = getattr(message, field.name)
    if field.is_repeated:
        inner = next(one for one in inner if one.SerializeToString() == rest)
    else:  # the parts of a message are merged
        yield b"".join(_field(number, _field(*one)) for one in fields(rest)) + _field(number, b"")
    yield from (_field(number, written) for written in unusual_encodings(inner))


def _field(number: int, content: int | bytes) -> bytes:
    if isinstance(content, int):
        return varint(number << 3) + varint(content)
    return delimited(varint(number << 3 | 2), content)


def _other_value(field: FieldDescriptor) -> bytes:
    return _field(field.number, b"zz" if field.type in _WITH_LENGTH else 1)


def _longer(value: int, more: int) -> bytes:
    """Return a varint with ``more`` bytes than it needs."""
    short = varint(value)
    return short[:-1] + bytes((short[-1] | 0x80,)) + b"\x80" * (more - 1) + b"\0"
