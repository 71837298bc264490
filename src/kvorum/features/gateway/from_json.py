"""Fills protobuf messages from JSON, by the rules of Go's ``protojson``, which etcd's gateway uses.

Python's ``json_format`` is not used, because it ignores wrong characters in base64: a key that was not
encoded would become another key.
"""

import json
import re
from binascii import a2b_base64
from collections.abc import Callable
from functools import cache
from typing import Any, Final, cast, final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from kvorum.base.golang import quote
from kvorum.base.limits import MAX_REQUEST_ELEMENTS

type _Convert = Callable[[Any], Any]

_INTEGER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,19})").fullmatch
_INTEGERS: Final = {
    FieldDescriptor.TYPE_INT32: "int32",
    FieldDescriptor.TYPE_INT64: "int64",
    FieldDescriptor.TYPE_UINT32: "uint32",
    FieldDescriptor.TYPE_UINT64: "uint64",
}
_NUMBER_CHARACTERS: Final = 40
"""Longest number. Converting a longer one may take 0.1 ms, and a request may have thousands."""
_SPACE: Final = " \t\r\n"
_TO_STANDARD: Final = str.maketrans("-_", "+/", "\r\n")
"""Both alphabets of base64 are accepted, and line ends are ignored."""


class JsonError(ValueError):
    """The JSON is malformed, or does not fit the message."""


def first_value(text: bytes) -> object:
    """Return the first JSON value of a text, or None if the text is empty. Ignore the rest, as Go does.

    Raises:
        JsonError: the text is not JSON, or has so many elements that parsing them would block the member.
    """
    if len(text) > MAX_REQUEST_ELEMENTS and sum(map(text.count, (b"{", b"[", b","))) > MAX_REQUEST_ELEMENTS:
        raise JsonError("too many elements")
    try:
        decoded = text.decode().lstrip(_SPACE)
        return _DECODER.raw_decode(decoded)[0] if decoded else None
    except JsonError:
        raise
    except json.JSONDecodeError as error:
        raise JsonError(f"syntax error (line {error.lineno}:{error.colno}): {error.msg}") from None
    except UnicodeDecodeError:
        raise JsonError("syntax error: invalid UTF-8 in string") from None
    except RecursionError:
        raise JsonError("exceeded max recursion depth") from None
    except ValueError:
        raise JsonError("syntax error: invalid number") from None


@final
class ObjectSplitter:
    """Splits a stream of JSON objects into texts of one object each.

    A line end outside of objects also ends a text, so that a wrong line is refused without waiting for more.
    """

    def __init__(self) -> None:
        self._text = bytearray()
        self._scanned = 0
        self._depth = 0
        self._in_string = False

    def feed(self, piece: bytes) -> list[bytes]:
        """Add a piece of the stream; return the objects that are complete now."""
        text, found = self._text, []
        start = end = 0
        text += piece
        for match in _MARKS(text, self._scanned):
            mark, end = match[0], match.end()
            if mark == b"\n":
                if self._in_string or not self._depth:  # a string may not contain one
                    if text[start:end].strip():
                        found.append(bytes(text[start:end]))
                    self._depth, self._in_string = 0, False
                    start = end
            elif mark == b'"':
                self._in_string = not self._in_string
            elif not self._in_string and len(mark) == 1:
                self._depth += 1 if mark == b"{" else -1
                if self._depth <= 0:
                    self._depth = 0
                    found.append(bytes(text[start:end]))
                    start = end
        is_escape = len(text) > end and text.endswith(b"\\")  # of a character that has not arrived
        self._scanned = len(text) - start - is_escape
        del text[:start]
        return found

    def rest(self) -> bytes:
        """Return what follows the last complete object."""
        return bytes(self._text)

    def __len__(self) -> int:
        return len(self._text)

    def __bool__(self) -> bool:
        return len(self._text) > 0


_MARKS: Final = re.compile(rb'\\.|["{}\n]', re.DOTALL).finditer


def _refuse_constant(name: str) -> None:
    raise JsonError(f"syntax error: unexpected token {name}")


def _limited(convert: Callable[[str], object]) -> Callable[[str], object]:
    """Return the function that converts the text of a number, but refuses a long one.

    The result's type is not ``float``, because compiled code would then round large integers.
    """

    def number(text: str) -> object:
        if len(text) > _NUMBER_CHARACTERS:
            raise ValueError("a number with too many digits")
        return convert(text)

    return number


_DECODER: Final = json.JSONDecoder(
    parse_float=_limited(float), parse_int=_limited(int), parse_constant=_refuse_constant
)


def parse[M: Message](kind: type[M], value: object) -> M:
    """Return a message with the fields of a JSON object; None is an empty message.

    Raises:
        JsonError: the value does not fit the message.
    """
    message = kind()
    try:
        if value is not None:
            _fill(message, value)
    except RecursionError:
        raise JsonError("exceeded max recursion depth") from None
    return message


@final
class _Field:
    """How to set one field."""

    __slots__ = ("convert", "is_repeated", "name", "oneof")

    def __init__(self, field: FieldDescriptor) -> None:
        self.name: Final = field.name
        self.is_repeated: Final = field.is_repeated
        self.oneof: Final = field.containing_oneof.name if field.containing_oneof else ""
        self.convert: Final = _converter(field)


@cache
def _fields_of(kind: Descriptor) -> dict[str, _Field]:
    """Return the fields of a message by their names in the file and in JSON (``rangeEnd``)."""
    return {name: _Field(field) for field in kind.fields for name in (field.name, field.json_name)}


def _fill(message: Message, value: object) -> None:
    if not isinstance(value, dict):
        raise JsonError(f"syntax error: unexpected token {_shown(value)}")
    fields = _fields_of(message.DESCRIPTOR)
    for name, item in value.items():
        field = fields.get(name)
        if field is None or item is None:
            continue  # unknown fields are ignored, and null is the default
        if field.oneof and message.WhichOneof(field.oneof):
            raise JsonError(f"error parsing {quote(name)}, oneof {field.oneof} is already set")
        if not field.is_repeated:
            _set(message, field, item)
            continue
        if not isinstance(item, list):
            raise JsonError(f"syntax error: unexpected token {_shown(item)}")
        target = getattr(message, field.name)
        for one in item:
            if field.convert is None:
                _fill(target.add(), one)
            else:
                target.append(field.convert(one))


def _set(message: Message, field: _Field, item: object) -> None:
    if field.convert is None:
        inner = getattr(message, field.name)
        inner.SetInParent()
        _fill(inner, item)
    else:
        setattr(message, field.name, field.convert(item))


def _converter(field: FieldDescriptor) -> _Convert | None:
    """Return the function that converts JSON to a value of the field, None for messages."""

    def invalid(value: object) -> JsonError:
        kind = _INTEGERS.get(field.type) or _OTHERS[field.type]
        return JsonError(f"invalid value for {kind} field {field.json_name}: {_shown(value)}")

    def integer(value: object) -> int:
        number = value
        is_text = isinstance(value, str) and _INTEGER(value) is not None
        if is_text or (isinstance(value, float) and value.is_integer()):
            number = int(cast("str | float", value))
        if not isinstance(number, int) or isinstance(number, bool) or not low <= number <= high:
            raise invalid(value)
        return number

    def boolean(value: object) -> bool:
        if not isinstance(value, bool):
            raise invalid(value)
        return value

    def string(value: object) -> str:
        if not isinstance(value, str):
            raise invalid(value)
        try:
            value.encode()
        except UnicodeEncodeError:
            raise invalid(value) from None
        return value

    def data(value: object) -> bytes:
        try:
            return _from_base64(value)
        except ValueError:
            raise invalid(value) from None

    def enum(value: object) -> int:
        assert field.enum_type is not None
        if isinstance(value, str):
            found = field.enum_type.values_by_name.get(value) if value.isascii() else None
            if found is None:  # the default would give the request another meaning
                raise invalid(value)
            return found.number
        return integer(value)

    low, high = _BOUNDS.get(field.type, (-(1 << 31), (1 << 31) - 1))
    if field.type in _INTEGERS:
        return integer
    return {
        FieldDescriptor.TYPE_BOOL: boolean,
        FieldDescriptor.TYPE_STRING: string,
        FieldDescriptor.TYPE_BYTES: data,
        FieldDescriptor.TYPE_ENUM: enum,
    }.get(field.type)


def _from_base64(value: object) -> bytes:
    """Decode either alphabet, with or without padding. Raises ValueError."""
    if not isinstance(value, str) or not value.isascii():  # other text takes long to translate
        raise ValueError("no base64")
    if _is_padded(value):
        try:
            return a2b_base64(value, strict_mode=True)
        except ValueError:
            pass  # the other alphabet, or line ends
    text = value.translate(_TO_STANDARD)
    if "=" in text and not _is_padded(text):
        raise ValueError("wrong padding")
    return a2b_base64(text + "=" * (-len(text) % 4), strict_mode=True)


def _is_padded(text: str) -> bool:
    """Return whether the length is right. ``a2b_base64`` ignores "=" after complete groups."""
    return len(text) % 4 == 0 and not text.endswith("===")


_OTHERS: Final = {
    FieldDescriptor.TYPE_BOOL: "bool",
    FieldDescriptor.TYPE_STRING: "string",
    FieldDescriptor.TYPE_BYTES: "bytes",
    FieldDescriptor.TYPE_ENUM: "enum",
}
_BOUNDS: Final = {
    FieldDescriptor.TYPE_INT64: (-(1 << 63), (1 << 63) - 1),
    FieldDescriptor.TYPE_UINT32: (0, (1 << 32) - 1),
    FieldDescriptor.TYPE_UINT64: (0, (1 << 64) - 1),
}


def _shown(value: object) -> str:
    if isinstance(value, list | dict):  # it may have megabytes
        return "[" if isinstance(value, list) else "{"
    text = json.dumps(value[:100] if isinstance(value, str) else value)
    return text if len(text) <= 100 else text[:100] + "..."
