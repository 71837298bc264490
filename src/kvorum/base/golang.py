"""Go's text formats for the values in etcd's flags and messages.

Scripts and tests compare etcd's messages, which quote values with ``%q``. etcd's flags parse booleans with
``strconv.ParseBool`` and numbers with ``strconv.ParseUint(s, 0, 64)``. All functions here are pure. Source of
behaviour: Go's ``strconv`` and ``encoding/json`` packages.
"""

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final

_ESCAPES: Final = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
    "\\": "\\\\",
    '"': '\\"',
}
_TRUE: Final = frozenset(("1", "t", "T", "TRUE", "true", "True"))
_FALSE: Final = frozenset(("0", "f", "F", "FALSE", "false", "False"))
_BASES: Final = {"0x": 16, "0b": 2, "0o": 8}

MAX_UINT32: Final = (1 << 32) - 1
MAX_UINT64: Final = (1 << 64) - 1
MAX_INT64: Final = (1 << 63) - 1
MIN_INT64: Final = -(1 << 63)


class GoSyntaxError(ValueError):
    """The text is not a value of the expected type (Go: ``strconv.ErrSyntax``)."""


class GoRangeError(ValueError):
    """The number is too large or too small for its type (Go: ``strconv.ErrRange``)."""


def quote(text: str | bytes) -> str:
    """Return ``text`` as a double-quoted literal, as Go's ``%q`` prints it.

    Args:
        text: A string, or bytes. A byte that is not valid UTF-8 becomes ``\\xNN``.
    """
    if isinstance(text, bytes):
        text = text.decode("utf-8", "surrogateescape")
    return '"' + text.translate({ord(char): _quoted(char) for char in set(text)}) + '"'


def _quoted(char: str) -> str:
    escape = _ESCAPES.get(char)
    if escape is not None:
        return escape
    if char.isprintable():
        return char
    code = ord(char)
    if 0xDC80 <= code <= 0xDCFF:  # a lone byte, kept by surrogateescape
        return f"\\x{code - 0xDC00:02x}"
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def parse_bool(text: str) -> bool:
    """Return the boolean written in ``text``. Raises GoSyntaxError for other than Go's twelve spellings."""
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise GoSyntaxError(text)


def parse_uint(text: str, maximum: int = MAX_UINT64) -> int:
    """Parse an unsigned number in Go's notation: decimal, or with the prefix ``0x``, ``0b``, ``0o`` or ``0``.

    Raises:
        GoSyntaxError: The text is empty, or has a sign or another character that is not a digit.
        GoRangeError: The number is above ``maximum``.
    """
    number = _magnitude(text)
    if number > maximum:
        raise GoRangeError(text)
    return number


def parse_int(text: str, minimum: int = MIN_INT64, maximum: int = MAX_INT64) -> int:
    """Parse a signed number; see `parse_uint`."""
    negative = text[:1] == "-"
    number = _magnitude(text[1:] if text[:1] in ("+", "-") else text)
    number = -number if negative else number
    if not minimum <= number <= maximum:
        raise GoRangeError(text)
    return number


def _magnitude(text: str) -> int:
    if not text or not text.isascii() or not text[0].isdigit():
        raise GoSyntaxError(text)
    base = _BASES.get(text[:2].lower(), 10)
    if base == 10 and len(text) > 1 and text[0] == "0":
        text, base = "0o" + text[1:].removeprefix("_"), 8
    # Python's int() accepts the same prefixes and underscores between digits, but also trims white space.
    if text[-1].isspace():
        raise GoSyntaxError(text)
    try:
        return int(text, base)
    except ValueError:
        raise GoSyntaxError(text) from None


_JSON_PLAIN: Final = re.compile('[^\x00-\x1f"\\\\<>&\u2028\u2029\ud800-\udfff]*')
_JSON_ESCAPES: Final = {
    **{code: f"\\u{code:04x}" for code in (*range(0x20), *b"<>&", 0x2028, 0x2029)},
    **{
        ord(char): "\\" + name
        for char, name in {"\n": "n", "\r": "r", "\t": "t", '"': '"', "\\": "\\"}.items()
    },
    **dict.fromkeys(range(0xD800, 0xE000), "\\ufffd"),
}
_JSON_LOSSLESS_ESCAPES: Final = _JSON_ESCAPES | {code: f"\\u{code:04x}" for code in range(0xDC80, 0xDD00)}
_JSON_RARE: Final = re.compile("[\b\f]")
"""Characters that Python's encoder escapes differently from Go's."""
_JSON_INVALID: Final = re.compile("[\ud800-\udfff]")
"""Bytes that are not UTF-8, as Python decodes them."""
_JSON_UNESCAPED: Final = {char: f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}
"""Characters that only Go's encoder escapes."""

_JSON_PIECE: Final = 1 << 14
"""Characters of one piece, which takes up to 3 ms for binary data, and a tenth of that for others."""


def json_string(text: str) -> str:
    """Return ``text`` as a JSON string in the format of Go's ``encoding/json``.

    That also escapes ``<``, ``>`` and ``&``. A byte that is not valid UTF-8 (kept by surrogateescape) becomes
    the replacement character.
    """
    if _JSON_PLAIN.fullmatch(text):
        return f'"{text}"'
    if _JSON_RARE.search(text):
        return f'"{text.translate(_JSON_ESCAPES)}"'
    text = encode_basestring(text)  # five times as fast, which counts for values of a megabyte
    if _JSON_INVALID.search(text):
        # Python replaces them by question marks. Control characters are escaped already, so one can stand for
        # the text's own question marks.
        text = text.replace("?", "\0").encode("utf-8", "replace").decode()
        text = text.replace("?", "\\ufffd").replace("\0", "?")
    for char, escape in _JSON_UNESCAPED.items():
        text = text.replace(char, escape)
    return text


def lossless_json_string(text: str) -> str:
    """Return ``json_string(text)``, but with each byte that is not valid UTF-8 as an escaped lone surrogate.

    Python's decoder returns the same text again. Go's decoder returns the replacement character for each.
    """
    if not _JSON_INVALID.search(text):
        return json_string(text)
    return '"' + text.translate(_JSON_LOSSLESS_ESCAPES) + '"'


def json_pieces(text: str) -> Iterator[str]:
    """Yield the pieces of ``json_string(text)``. A megabyte of binary data takes a fifth of a second."""
    yield '"'
    for at in range(0, len(text), _JSON_PIECE):
        yield _json_piece(text[at : at + _JSON_PIECE])
    yield '"'


@lru_cache(maxsize=8)  # many clients often get the same value at the same time
def _json_piece(text: str) -> str:
    return json_string(text)[1:-1]


_SIMPLE_ESCAPES: Final = {escape[1]: char for char, escape in _ESCAPES.items()}
_DIGITS: Final = {"x": 2, "u": 4, "U": 8}


def unquote(text: str) -> tuple[str, int]:
    """Parse the Go string literal at the start of ``text``, as ``Sscanf`` with ``%q`` does.

    Returns:
        The string, and the index after the literal. An escaped byte (``\\xff``) that is not valid UTF-8 is
        returned as a surrogate escape.

    Raises:
        GoSyntaxError: The text does not begin with a complete literal.
    """
    if text[:1] == "`":
        end = text.find("`", 1)
        if end < 0:
            raise GoSyntaxError(text)
        return text[1:end], end + 1
    if text[:1] != '"':
        raise GoSyntaxError(text)
    data, index = bytearray(), 1
    while index < len(text):
        char = text[index]
        if char == '"':
            return data.decode("utf-8", "surrogateescape"), index + 1
        if char == "\n":
            break
        if char == "\\":
            piece, index = _unescape(text, index + 1)
            data += piece
        else:
            data += char.encode("utf-8", "surrogateescape")
            index += 1
    raise GoSyntaxError(text)


def _unescape(text: str, index: int) -> tuple[bytes, int]:
    kind = text[index : index + 1]
    if kind and kind in _SIMPLE_ESCAPES:
        return _SIMPLE_ESCAPES[kind].encode(), index + 1
    octal = "0" <= kind <= "7"
    length = 3 if octal else _DIGITS.get(kind, 0)
    start = index if octal else index + 1
    digits = text[start : start + length]
    try:
        code = int(digits, 8 if octal else 16)
        if len(digits) != length or "_" in digits:
            raise GoSyntaxError(text)
        raw = octal or kind == "x"
        return (bytes([code]) if raw else chr(code).encode()), start + length
    except (ValueError, OverflowError, UnicodeEncodeError):
        raise GoSyntaxError(text) from None


def json_text(value: Any) -> str:
    """Return compact JSON with Go's escapes for HTML characters and line separators."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    for char in "<>&\u2028\u2029":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return text


_BYTE_UNITS: Final = ("B", "kB", "MB", "GB", "TB", "PB", "EB")


def human_bytes(size: int) -> str:
    """Format a size like go-humanize's ``Bytes``, in powers of 1000: ``20 kB``, ``1.5 MB``."""
    size &= MAX_UINT64  # Go converts a negative size
    if size < 10:
        return f"{size} B"
    exponent = 0
    while size >= 1000 ** (exponent + 1) and exponent < len(_BYTE_UNITS) - 1:
        exponent += 1
    value = int(size / 1000**exponent * 10 + 0.5) / 10
    unit = _BYTE_UNITS[exponent]
    return f"{value:.1f} {unit}" if value < 10 else f"{value:.0f} {unit}"
