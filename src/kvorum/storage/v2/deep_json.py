"""Parses JSON of any depth. Python's parser recurses, and fails for directories that are nested deeply.

Python's parser is tried first. If it fails, a parser with its own stack is used.
"""

import json
import re
from typing import Any, Final

_WHITE: Final = re.compile(r"[ \t\n\r]*")
_SCALARS: Final = json.JSONDecoder()
"""Parses only strings, numbers and constants, so it doesn't recurse."""


def parse(text: str) -> Any:
    """Parse a JSON text.

    Raises:
        ValueError: the text is not valid JSON.
    """
    try:
        return json.loads(text)
    except RecursionError:
        return parse_deep(text)


def parse_deep(text: str) -> Any:
    """Parse a JSON text without recursion. Raises the same errors as ``parse``."""
    result: list[Any] = []
    # The open containers, each with the name of its next value (None in lists).
    stack: list[tuple[Any, str | None]] = [(result, None)]
    at = 0
    while True:
        at = _skip(text, at)
        container, name = stack[-1]
        opened = text[at : at + 1]
        if opened in ("{", "["):
            value: Any = {} if opened == "{" else []
            at = _skip(text, at + 1)
            is_empty = text[at : at + 1] == ("}" if opened == "{" else "]")
        else:
            value, at = _SCALARS.raw_decode(text, at)
            opened, is_empty = "", False
        if name is None:
            container.append(value)
        else:
            container[name] = value
        if opened and not is_empty:
            name, at = _name(text, at) if opened == "{" else (None, at)
            stack.append((value, name))
            continue
        at = _skip(text, at + 1 if is_empty else at)
        while len(stack) > 1 and text[at : at + 1] == ("}" if isinstance(stack[-1][0], dict) else "]"):
            stack.pop()
            at = _skip(text, at + 1)
        if len(stack) == 1:
            if at < len(text):
                raise ValueError(f"data after the JSON value at {at}")
            return result[0]
        if text[at : at + 1] != ",":
            raise ValueError(f"expected a comma in JSON at {at}")
        container = stack.pop()[0]
        name, at = _name(text, at + 1) if isinstance(container, dict) else (None, at + 1)
        stack.append((container, name))


def _skip(text: str, at: int) -> int:
    match = _WHITE.match(text, at)
    assert match is not None, "white space may be none"
    return match.end()


def _name(text: str, at: int) -> tuple[str, int]:
    """Parse a name and its colon. Returns the name, and the position of its value."""
    at = _skip(text, at)
    if text[at : at + 1] != '"':
        raise ValueError(f"expected a name in JSON at {at}")
    name, at = _SCALARS.raw_decode(text, at)
    at = _skip(text, at)
    if text[at : at + 1] != ":":
        raise ValueError(f"expected a colon in JSON at {at}")
    return str(name), at + 1
