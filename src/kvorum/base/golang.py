"""Go's text formats for the values in etcd's flags and messages.

Scripts and tests compare etcd's messages, which quote values with ``%q``. etcd's flags parse booleans with
``strconv.ParseBool`` and numbers with ``strconv.ParseUint(s, 0, 64)``. All functions here are pure. Source of
behaviour: Go's ``strconv`` package.
"""

from typing import Final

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
    """Return ``text`` as Go's ``%q`` prints it. A byte that is not valid UTF-8 becomes ``\\xNN``."""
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


def parse_int(text: str) -> int:
    """Parse a signed number; see `parse_uint`."""
    negative = text[:1] == "-"
    number = _magnitude(text[1:] if text[:1] in ("+", "-") else text)
    number = -number if negative else number
    if not MIN_INT64 <= number <= MAX_INT64:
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
    if kind in _SIMPLE_ESCAPES:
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
    except ValueError, OverflowError, UnicodeEncodeError:
        raise GoSyntaxError(text) from None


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
