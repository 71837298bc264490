"""Parses JSON from clients like Go's ``encoding/json``: names match in any case, and null means absent.

Python's parser does the work. Where it accepts more than Go's, the difference is refused (NaN) or doesn't
show in a response (lone surrogates). ``error_text`` reproduces Go's texts for invalid JSON, for the one place
where etcd shows them. Source: Go 1.19 ``encoding/json`` (decode.go, scanner.go).
"""

import json
import re
from collections.abc import Mapping
from typing import Any, Final, NoReturn

from kvorum.base.golang import quote
from kvorum.base.limits import V2_MAX_PATTERNS_OF_ROLE, V2_USER_BODY_BYTES

_SPACE: Final = " \t\r\n"
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_MAX_DEPTH: Final = 10_000
"""Go ``scanner.go``: maxNestingDepth."""
_MAX_ITEMS: Final = 8 * V2_MAX_PATTERNS_OF_ROLE
"""Each item of a list takes about a microsecond to check. The longest valid request has six full lists."""
_OPEN_STRING: Final = r'"(?:[^"\\\x00-\x1f]+|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+'
_INTEGER: Final = r"-?(?:0|[1-9][0-9]*+)"
_DECIMAL: Final = _INTEGER + r"(?:\.[0-9]+)?+"
_SCALARS: Final = {
    _OPEN_STRING + '"|true|false|null': "",
    _INTEGER + r"\.(?![0-9])": "after decimal point in numeric literal",
    _DECIMAL + "[eE][+-]?+(?![0-9])": "in exponent of numeric literal",
    _DECIMAL + "(?:[eE][+-]?[0-9]+)?": "",
    "-": "in numeric literal",
    _OPEN_STRING + r"\\u[0-9a-fA-F]*": "in \\u hexadecimal character escape",
    _OPEN_STRING + r"\\": "in string escape code",
    _OPEN_STRING: "in string literal",
    **{
        word[:length]: f"in literal {word} (expecting '{word[length]}')"
        for word in ("true", "false", "null")
        for length in range(len(word) - 1, 0, -1)
    },
    "": "looking for beginning of value",
}
"""The first pattern that matches a scalar gives Go's error about the next character, or none."""
_AFTER: Final = {
    "": "after top-level value",
    "]": "after array element",
    "}": "after object key:value pair",
    ":": "after object key",
}
"""Go's error about a character that follows a value, by the character that would be right."""


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_DECODER: Final = json.JSONDecoder(parse_constant=_no_constant)


def first_value(data: bytes) -> Any:
    """Parse the first JSON value, and ignore what follows (Go: ``Decoder.Decode``). Raises ValueError."""
    if len(data) > V2_USER_BODY_BYTES or data.count(b",") > _MAX_ITEMS:
        raise ValueError("http: request body too large")
    text = data.decode("utf-8", "replace").lstrip(_SPACE)
    try:
        return _DECODER.raw_decode(text)[0]
    except RecursionError:
        raise ValueError("nested too deeply") from None


def field_of(value: object, name: str, kind: type) -> Any:
    """Return the last field whose name is ``name`` in any case, or None if it is absent or null.

    Raises:
        ValueError: the value isn't an object, or the field isn't of type ``kind``.
    """
    if value is None:
        return None
    if not isinstance(value, Mapping):
        raise ValueError("not an object")
    found = None
    for key, item in value.items():
        if item is not None and (key == name or key.lower() == name):
            found = item
    if found is not None and not isinstance(found, kind):
        raise ValueError(f"{name} has the wrong type")
    return found


def valid_text(text: str) -> str:
    """Return the text with U+FFFD for each lone surrogate. JSON can contain them, and Go replaces them."""
    return _SURROGATE.sub("\ufffd", text)


def text_of(value: object, name: str) -> str:
    """Return a text field, or an empty text if it is absent. Raises ValueError."""
    return valid_text(field_of(value, name, str) or "")


def strings_of(value: object, name: str) -> tuple[str, ...] | None:
    """Return a field with a list of texts, or None if it is absent. Raises ValueError."""
    items = field_of(value, name, list)
    if items is None:
        return None
    if not all(item is None or isinstance(item, str) for item in items):
        raise ValueError(f"{name} is not a list of strings")
    return tuple(valid_text(item or "") for item in items)


def kind_of(value: object) -> str:
    """Return Go's name for the type of a JSON value, for error texts."""
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, str):
        return "string"
    if isinstance(value, list):
        return "array"
    return "object" if isinstance(value, Mapping) else "number"


def error_text(data: bytes) -> str:
    """Return Go's text for the first error in a JSON value, or an empty text if it is valid."""
    text = data.decode("latin-1")
    at, where = _first_error(text)
    if not where:
        return ""
    if at == len(text):
        return "unexpected end of JSON input"
    shown = {"'": "\\'", '"': '"'}.get(text[at]) or quote(text[at])[1:-1]
    return f"invalid character '{shown}' {where}"


def _first_error(text: str) -> tuple[int, str]:
    """Return the position of the first error, and Go's words for that place. Valid JSON has no words."""
    scalars = [(re.compile(pattern).match, where) for pattern, where in _SCALARS.items()]
    ends = [""]  # what must follow the whole value, each open container, and a key
    at, last, wants_value = 0, "", True
    while True:
        while (char := text[at : at + 1]) and char in _SPACE:
            at += 1
        if last + char in ("[]", "{}"):
            del ends[-2 if char == "}" else -1 :]
            wants_value = False
        elif not wants_value:
            if char == "," and ends[-1] in ("]", "}"):
                ends += [":"] if ends[-1] == "}" else []
            elif char != (end := ends.pop()):
                return at, _AFTER[end]
            elif not ends:
                return at, ""
            wants_value = char in ",:"
        elif ends[-1] == ":" and char != '"':
            return at, "looking for beginning of object key string"
        elif char in ("[", "{"):
            if len(ends) > _MAX_DEPTH:
                return at, "exceeded max depth"
            ends += ["]"] if char == "[" else ["}", ":"]
        else:
            after, where = next(
                (found.end(), words) for match, words in scalars if (found := match(text, at))
            )
            if where:
                return after, where
            at, wants_value = after - 1, False
        at, last = at + 1, char
