"""Parses query and form like Go's ``net/http``, with the same error texts.

The v2 API takes each parameter from the query, or from the body of a PUT or POST. If a name occurs more than
once, the first value in the body counts. etcd puts Go's error texts into its responses, so they are
reproduced here, except for those of a malformed Content-Type. Source: Go 1.19 ``net/http``
``Request.ParseForm``, ``net/url`` ``ParseQuery``.
"""

import re
from binascii import a2b_qp
from typing import TYPE_CHECKING, Final

from kvorum.base import limits
from kvorum.base.golang import quote

if TYPE_CHECKING:
    from kvorum.net.http1.types import HttpRequest

type Values = dict[str, list[str]]
type Form = dict[str, str]
"""The first value of each name. The v2 API ignores further values."""

FORM_TYPE: Final = "application/x-www-form-urlencoded"
_WITH_FORM: Final = frozenset(("POST", "PUT", "PATCH"))
_BROKEN_ESCAPE: Final = re.compile(rb"%(?![0-9a-fA-F]{2})")
_PIECE_BYTES = 1 << 16
"""Bytes that are decoded at once. The search for a broken escape is slow, so it covers only one piece. It is
not final, so that tests can change it in compiled code."""
_PERCENT_AS_EQUALS: Final = bytes.maketrans(b"%", b"=")
_SEMICOLON: Final = ord(";")
"""A number is found in bytes faster than a byte string."""
_WORD: Final = r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_MEDIA_TYPE: Final = re.compile(rf"[ \t]*{_WORD}(/{_WORD})?[ \t]*(;|\Z)")


class FormError(ValueError):
    """The form can't be parsed. Clients get the text."""


def read_form(request: HttpRequest) -> Form:
    """Return the request's parameters.

    Raises:
        FormError: a pair, an escape or the content type is invalid, or there are too many pairs.
    """
    pairs: list[tuple[str, str]] = []
    fault = ""
    if request.method in _WITH_FORM:
        kind = request.header("content-type")
        if kind == FORM_TYPE or (kind and media_type(kind) == FORM_TYPE):
            fault = _parse_pairs(request.body, pairs)
    if request.query_string:
        query_fault = _parse_pairs(request.query_string.encode("utf-8", "surrogateescape"), pairs)
        fault = fault or query_fault
    if fault:
        raise FormError(fault)
    form: Form = {}
    for name, value in reversed(pairs):
        form[name] = value
    return form


def parse_query(text: str) -> Values:
    """Return all values by name. Badly encoded pairs are left out, as in Go's ``URL.Query``."""
    pairs: list[tuple[str, str]] = []
    _parse_pairs(text.encode("utf-8", "surrogateescape"), pairs, skip_bad=True)
    values: Values = {}
    for name, value in pairs:
        values.setdefault(name, []).append(value)
    return values


def _parse_pairs(data: bytes, pairs: list[tuple[str, str]], *, skip_bad: bool = False) -> str:
    """Add the pairs, up to a bad one unless ``skip_bad``. Returns the first error, or an empty text."""
    if data.count(b"&") >= limits.HTTP1_FORM_PAIRS:
        return f"more than {limits.HTTP1_FORM_PAIRS} form values"
    fault = ""
    for raw in data.split(b"&"):
        if _SEMICOLON in raw:
            fault = "invalid semicolon separator in query"
        elif raw and (skip_bad or not fault):
            pair = raw.decode("utf-8", "surrogateescape")
            name, _, value = pair.replace("+", " ").partition("=")
            try:
                pairs.append((unescape(name), unescape(value)) if "%" in pair else (name, value))
            except FormError as error:
                fault = fault or str(error)
    return fault


def unescape(text: str) -> str:
    """Decode ``%xx``. Bytes that are not UTF-8 are surrogates. Raises FormError for a broken escape."""
    if "%" not in text:
        return text
    raw = text.encode("utf-8", "surrogateescape")
    pieces = []
    at = 0
    while at < len(raw):
        end = raw.find(b"%", at + _PIECE_BYTES)  # no valid escape contains a second one
        end = len(raw) if end < 0 else end
        pieces.append(_unescape_piece(raw, at, end))
        at = end
    return b"".join(pieces).decode("utf-8", "surrogateescape")


def _unescape_piece(raw: bytes, at: int, end: int) -> bytes:
    """Decode ``raw[at:end]`` as quoted-printable, which has the same escapes with another prefix."""
    piece = raw[at:end]
    quoted = piece.replace(b"=", b"=3D").translate(_PERCENT_AS_EQUALS)
    decoded = a2b_qp(quoted)
    # Each valid escape, and only that, makes the text shorter by two; but so may an escaped line end.
    # The search for a single byte is much faster, so it comes first.
    has_escaped_end = (b"\n" in piece and b"%\n" in piece) or (b"\r" in piece and b"%\r" in piece)
    if len(quoted) - len(decoded) != 2 * quoted.count(b"=") or has_escaped_end:
        broken = _BROKEN_ESCAPE.search(raw, at)
        assert broken is not None, "one of the escapes is invalid"
        raise FormError(f"invalid URL escape {quote(raw[broken.start() :][:3])}")
    return decoded


def media_type(header: str) -> str:
    """Return the media type of a Content-Type in lower case. Its parameters are ignored.

    Raises:
        FormError: the type is malformed. ``email`` would take it for ``text/plain``, and a request whose form
            is ignored for that reason would store an empty value.
    """
    from email.message import Message  # noqa: PLC0415 - most clients send exactly FORM_TYPE

    if not _MEDIA_TYPE.match(header):
        raise FormError("mime: invalid media type")
    message = Message()
    message["content-type"] = header
    return message.get_content_type()
