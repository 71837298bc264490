"""JSON with the escapes of Go's ``encoding/json``, in which etcd answers. All functions here are pure."""

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final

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


def json_text(value: Any) -> str:
    """Return compact JSON with Go's escapes for HTML characters and line separators."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    for char in "<>&\u2028\u2029":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return text
