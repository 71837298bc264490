"""Writes serialized protobuf messages as JSON, by the rules of Go's ``protojson``.

Fields have their names from the file (``range_end``) and are left out if they have their default value.
Numbers of 64 bits are strings, and bytes are base64. A response may have a million keys, so a large message
is written in steps, and need not be in memory as a whole.
"""

import json
from binascii import b2a_base64
from collections.abc import Callable
from functools import cache
from typing import Any, Final, final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from kvorum.base.steps import Steps, finish
from kvorum.proto.kv_pb2 import Event, KeyValue
from kvorum.proto.wire import delimited, read_varint, varint

type _ToText = Callable[[Any], str]

STEP_BYTES: Final = 32 * 1024
"""Bytes of a message that are written at once, in about a millisecond."""
_MESSAGE_BYTES: Final = 300
"""Time to write a message, besides that for its bytes, as a number of bytes."""
_KEY_VALUE_BYTES: Final = 60
"""The same for a key-value or an event that is parsed together with its neighbours."""
_PART_BYTES: Final = 8 * 1024
"""The same for getting the next part of a message, which may be read from the store."""
_BASE64_STEP_BYTES: Final = 3 * 32 * 1024
"""Bytes of a long value that are written at once. Only a multiple of three needs no padding."""
_VARINT: Final = 0
_DELIMITED: Final = 2
_AS_TEXT: Final = (FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT64)
_PARSED_TOGETHER: Final = (KeyValue.DESCRIPTOR, Event.DESCRIPTOR)
_HEAD_BYTES: Final = 11
"""The longest tag and length of such a message."""
_STRINGS: Final = (FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_STRING)


def write(kind: Descriptor, data: bytes | memoryview, pieces: list[bytes]) -> Steps[None]:
    """Add the JSON of a serialized message to ``pieces``. The caller may take pieces between the steps."""
    if len(data) <= STEP_BYTES:
        pieces.append(write_small(kind, bytes(data)))
    else:
        yield from _write_large(kind, _Input(data), len(data), pieces)


def write_parts(kind: Descriptor, read: Callable[[], bytes], size: int, pieces: list[bytes]) -> Steps[None]:
    """Do the same as ``write`` for a message of ``size`` bytes, whose parts ``read`` returns in order."""
    return _write_large(kind, _Input(b"", read), size, pieces)


def take(pieces: list[bytes]) -> bytes:
    """Return the pieces joined, and remove them. They would stay in memory while a client does not read."""
    text = b"".join(pieces)
    pieces.clear()
    return text


def write_small(kind: Descriptor, data: bytes) -> bytes:
    try:
        return _write_parsed(kind, data)
    except DecodeError:
        if not any(field.is_repeated and field.type == field.TYPE_STRING for field in kind.fields):
            raise
        pieces: list[bytes] = []  # a list of users or roles, with a name that is not UTF-8
        finish(_write_large(kind, _Input(data), len(data), pieces))
        return b"".join(pieces)


def _write_parsed(kind: Descriptor, data: bytes) -> bytes:
    return _text(_class_of(kind).FromString(data)).encode()


_class_of: Final = cache(GetMessageClass)
_quoted: Final = json.JSONEncoder(ensure_ascii=False).encode


def _text(message: Message) -> str:
    """Return the JSON of a message. Text is joined directly, because ``json`` would need twice the time."""
    kind: Any = type(message)
    writers = _writers(kind)
    fields = []
    for field, value in message.ListFields():
        name, to_text = writers[field]
        fields.append(name + to_text(value))
    return "{" + ",".join(fields) + "}"


def _key_value_text(kv: KeyValue) -> str:
    """Return what ``_text`` does, without its lookups for each field. Most of all output is key-values."""
    key, create, mod, version = kv.key, kv.create_revision, kv.mod_revision, kv.version
    if not (key and create and mod and version):
        return _text(kv)
    value, lease = kv.value, kv.lease
    rest = f',"value":{_base64(value)}' if value else ""
    if lease:
        rest += f',"lease":"{lease}"'
    return (
        f'{{"key":{_base64(key)},"create_revision":"{create}","mod_revision":"{mod}",'
        f'"version":"{version}"{rest}}}'
    )


@cache
def _writers(kind: Any) -> dict[object, tuple[str, _ToText]]:
    """Return the beginning of each field's text, and what writes its value, for a class of messages."""
    return {field: (f'"{field.name}":', _writer(field)) for field in kind.DESCRIPTOR.fields}


def _writer(field: FieldDescriptor) -> _ToText:
    to_text: _ToText
    if field.message_type is not None:
        to_text = _key_value_text if field.message_type is KeyValue.DESCRIPTOR else _text
    elif field.type in _AS_TEXT:
        to_text = _number_text
    elif field.type == FieldDescriptor.TYPE_BYTES:
        to_text = _base64
    elif field.enum_type is not None:
        names = {number: f'"{value.name}"' for number, value in field.enum_type.values_by_number.items()}
        to_text = lambda number: names.get(number) or str(number)  # noqa: E731
    else:
        to_text = _quoted
    return (lambda items: "[" + ",".join(map(to_text, items)) + "]") if field.is_repeated else to_text


def _number_text(number: object) -> str:
    return f'"{number}"'


def _base64(value: bytes) -> str:
    return f'"{b2a_base64(value, newline=False).decode()}"'


@final
class _Input:
    """A serialized message that arrives in parts: ``first``, and then what ``more`` returns."""

    __slots__ = ("_at", "_more", "_part", "position", "work")

    def __init__(self, first: bytes | memoryview, more: Callable[[], bytes] = bytes) -> None:
        self._part = first
        self._at = 0
        self._more: Final = more
        self.position = 0
        self.work = 0
        """What has been written in this step, as a number of bytes."""

    def _next_part(self) -> None:
        self._part, self._at = self._more(), 0
        self.work += _PART_BYTES
        if not self._part:
            raise ValueError("a message ends within a field")

    def number(self) -> int:
        value = shift = 0
        while True:
            if self._at == len(self._part):
                self._next_part()
            byte = self._part[self._at]
            self._at += 1
            self.position += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
            shift += 7

    def take(self, size: int) -> bytes:
        self.position += size
        self.work += size
        parts = [self._part[self._at : self._at + size]]
        self._at += len(parts[0])
        while size := size - len(parts[-1]):
            self._next_part()
            parts.append(self._part[:size])
            self._at = len(parts[-1])
        return b"".join(parts)

    def take_repeats(self, tag: int, most: int) -> bytes:
        """Read whole fields with this one-byte tag, within ``most`` bytes, the part and the step."""
        ahead = bytes(self._part[self._at : self._at + min(most, STEP_BYTES)])
        size = 0
        while size + _HEAD_BYTES <= len(ahead) and ahead[size] == tag and self.work + size < STEP_BYTES:
            length, start = read_varint(ahead, size + 1)
            if start + length > len(ahead):
                break
            size = start + length
            self.work += _KEY_VALUE_BYTES
        return self.take(size)


def _write_large(kind: Descriptor, source: _Input, size: int, pieces: list[bytes]) -> Steps[None]:
    """Add the JSON of the next ``size`` bytes to ``pieces``, in one pass.

    The values of a repeated field must follow each other, as protobuf's encoders and Kvorum write them.
    """
    end = source.position + size
    small: list[bytes] = []
    begun: list[FieldDescriptor] = []
    before, after = b"{", b""
    while source.position < end:
        tag, number = source.number(), source.number()
        field = kind.fields_by_number.get(tag >> 3)
        if tag & 7 == _VARINT:
            small.append(varint(tag) + varint(number))
        elif tag & 7 != _DELIMITED:
            raise ValueError(f"wire type {tag & 7}")
        elif field is None or not _is_written_in_steps(field, number):
            small.append(delimited(varint(tag), source.take(number)))
        else:
            if begun and field is begun[-1]:
                pieces.append(b",")
            else:
                assert field not in begun, "JSON cannot have a field twice"
                begun.append(field)
                others = _take_fields(kind, small)
                name = f'"{field.name}":{"[" * field.is_repeated}'.encode()
                pieces.append(after + before + (others + b"," if others else b"") + name)
                before, after = b",", b"]" * field.is_repeated
            if number > STEP_BYTES and field.type != FieldDescriptor.TYPE_STRING:
                yield from _write_long_value(field, source, number, pieces)
            elif field.message_type in _PARSED_TOGETHER:
                first = delimited(varint(tag), source.take(number))
                text = _write_parsed(kind, first + source.take_repeats(tag, end - source.position))
                pieces.append(text[text.index(b"[") + 1 : -2])  # the elements of {"name":[...]}
            else:
                pieces.append(_short_value(field, source.take(number)))
        source.work += _MESSAGE_BYTES
        if source.work > STEP_BYTES:
            source.work = 0
            yield
    others = _take_fields(kind, small)
    pieces.append(after + (before + others if others or not begun else b"") + b"}")


def _take_fields(kind: Descriptor, fields: list[bytes]) -> bytes:
    """Return the JSON of serialized fields without the braces, and remove them."""
    return _write_parsed(kind, take(fields))[1:-1]


def _is_written_in_steps(field: FieldDescriptor, size: int) -> bool:
    has_length = field.message_type is not None or field.type in _STRINGS
    return has_length and (field.is_repeated or size > STEP_BYTES)


def _short_value(field: FieldDescriptor, content: bytes) -> bytes:
    if field.message_type is not None:
        return write_small(field.message_type, content)
    is_bytes = field.type == FieldDescriptor.TYPE_BYTES
    return (_base64(content) if is_bytes else _quoted(str(content, "utf-8", "replace"))).encode()


def _write_long_value(field: FieldDescriptor, source: _Input, size: int, pieces: list[bytes]) -> Steps[None]:
    if field.message_type is not None:
        yield from _write_large(field.message_type, source, size, pieces)
        return
    pieces.append(b'"')
    for left in range(size, 0, -_BASE64_STEP_BYTES):
        pieces.append(b2a_base64(source.take(min(left, _BASE64_STEP_BYTES)), newline=False))
        source.work = 0
        yield
    pieces.append(b'"')
