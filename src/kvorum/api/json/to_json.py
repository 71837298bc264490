"""Writes serialized protobuf messages as JSON, by the rules of Go's ``protojson``.

Fields have their names from the file (``range_end``) and are left out if they have their default value.
Numbers of 64 bits are strings, and bytes are base64. A response may have a million keys, so a large message
is written in steps.
"""

import json
from binascii import b2a_base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message

from kvorum.base.steps import Steps, finish
from kvorum.proto.descriptors import is_repeated, message_class
from kvorum.proto.wire import delimited, field_views, varint

_ToText: TypeAlias = Callable[[Any], str]

STEP_BYTES: Final = 32 * 1024
"""Bytes of a message that are written at once, in about a millisecond."""
_MESSAGE_BYTES: Final = 300
"""Time to write a message, besides that for its bytes, as a number of bytes."""
_READ_BYTES: Final = 1024 * 1024
"""Bytes of a message's fields that are read at once, in about a millisecond."""
_FIELD_BYTES: Final = 2048
"""Time to read a field, besides that for its bytes, as a number of bytes."""
_AS_TEXT: Final = (
    FieldDescriptor.TYPE_INT64,
    FieldDescriptor.TYPE_UINT64,
)
_STRINGS: Final = (FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_STRING)


def write(kind: Descriptor, data: bytes | memoryview, pieces: list[bytes]) -> Steps[None]:
    """Add the JSON of a serialized message to ``pieces``. The caller may take pieces between the steps."""
    if len(data) <= STEP_BYTES:
        pieces.append(write_small(kind, bytes(data)))
    else:
        yield from _write_large(kind, data, pieces)


def take(pieces: list[bytes]) -> bytes:
    """Return the pieces joined, and remove them. They would stay in memory while a client does not read."""
    text = b"".join(pieces)
    pieces.clear()
    return text


def write_small(kind: Descriptor, data: bytes) -> bytes:
    """Return the JSON of a serialized message of at most STEP_BYTES."""
    try:
        return _write_parsed(kind, data)
    except DecodeError:
        if not any(is_repeated(field) and field.type == field.TYPE_STRING for field in kind.fields):
            raise
        pieces: list[bytes] = []  # a list of users or roles, with a name that is not UTF-8
        finish(_write_large(kind, data, pieces))
        return b"".join(pieces)


def _write_parsed(kind: Descriptor, data: bytes) -> bytes:
    return _text(_class_of(kind).FromString(data)).encode()


_class_of: Final = cache(message_class)
_quoted: Final = json.JSONEncoder(ensure_ascii=False).encode


def _text(message: Message) -> str:
    """Return the JSON of a message. Text is joined directly, because ``json`` would need twice the time."""
    writers = _writers(message.DESCRIPTOR)
    fields = []
    for field, value in message.ListFields():
        name, to_text = writers[field.number]
        fields.append(name + to_text(value))
    return "{" + ",".join(fields) + "}"


@cache
def _writers(kind: Descriptor) -> Mapping[int, tuple[str, _ToText]]:
    """Return the beginning of each field's text, and what writes its value, by number."""
    return {field.number: (f'"{field.name}":', _writer(field)) for field in kind.fields}


def _writer(field: FieldDescriptor) -> _ToText:
    to_text: _ToText
    if field.message_type is not None:
        to_text = _text
    elif field.type in _AS_TEXT:
        to_text = '"{}"'.format
    elif field.type == FieldDescriptor.TYPE_BYTES:
        to_text = _base64
    elif field.enum_type is not None:
        names = {number: f'"{value.name}"' for number, value in field.enum_type.values_by_number.items()}
        to_text = lambda number: names.get(number) or str(number)  # noqa: E731
    else:
        to_text = _quoted
    return (lambda items: "[" + ",".join(map(to_text, items)) + "]") if is_repeated(field) else to_text


def _base64(value: bytes) -> str:
    return '"' + b2a_base64(value, newline=False).decode() + '"'


def _write_large(kind: Descriptor, data: bytes | memoryview, pieces: list[bytes]) -> Steps[None]:
    """Add the JSON of a large message to ``pieces``. Its large and repeated fields are written last."""
    small: list[bytes] = []
    large: dict[int, FieldDescriptor] = {}
    size = 0
    for number, content in field_views(memoryview(data)):
        size += _FIELD_BYTES
        if size > _READ_BYTES:
            size = 0
            yield
        if isinstance(content, int):
            small.append(varint(number << 3) + varint(content))
            continue
        size += len(content)
        if number in large:
            continue
        field = kind.fields_by_number.get(number)
        if field is not None and _is_written_in_steps(field, content):
            large[number] = field
        else:
            small.append(delimited(varint(number << 3 | 2), bytes(content)))
    text = _write_parsed(kind, b"".join(small))
    pieces.append(text[:-1])
    comma = b"," if len(text) > 2 else b""
    for field in large.values():
        pieces.append(comma + f'"{field.name}":'.encode() + b"[" * is_repeated(field))
        comma = b","
        yield from _write_values(field, _contents(field, memoryview(data)), pieces)
        if is_repeated(field):
            pieces.append(b"]")
    pieces.append(b"}")


def _contents(field: FieldDescriptor, data: memoryview) -> Iterator[memoryview]:
    """Read a field's values again. Freeing a list of a million would take 60 ms if the client hangs up."""
    wanted, shortest = field.number, 0 if is_repeated(field) else STEP_BYTES + 1
    for number, content in field_views(data):
        if number == wanted and not isinstance(content, int) and len(content) >= shortest:
            yield content


def _is_written_in_steps(field: FieldDescriptor, content: memoryview) -> bool:
    if is_repeated(field):
        return field.message_type is not None or field.type in _STRINGS
    return field.message_type is not None and len(content) > STEP_BYTES


def _write_values(field: FieldDescriptor, contents: Iterable[memoryview], pieces: list[bytes]) -> Steps[None]:
    """Add the JSON of a field's messages, texts or bytes to ``pieces``, separated by commas."""
    kind = field.message_type
    size = 0
    for count, content in enumerate(contents):
        if count:
            pieces.append(b",")
        if kind is None:
            is_bytes = field.type == FieldDescriptor.TYPE_BYTES
            text = _base64(bytes(content)) if is_bytes else _quoted(str(content, "utf-8", "replace"))
            pieces.append(text.encode())
        elif len(content) > STEP_BYTES:
            yield from _write_large(kind, content, pieces)
        else:
            pieces.append(write_small(kind, bytes(content)))
        size += len(content) + _MESSAGE_BYTES
        if size > STEP_BYTES:
            size = 0
            yield
