"""From header fields to a checked request, by the rules of RFC 9113 8.2 and 8.3.

A :class:`Request` contains nothing about the stream it came on, not even the timeout of a gRPC call. So one
object serves all streams of a connection whose other fields are equal (``engine.py`` keeps a bounded cache).
"""

from typing import Any, Final, final

from kvorum.net.http2.header_blocks import TIMEOUT_NAME, Field

_PSEUDO_NAMES: Final = frozenset((":method", ":scheme", ":path", ":authority"))
_CONNECTION_NAMES: Final = frozenset(
    ("connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade")
)
"""Connection-specific fields, which make an HTTP/2 message malformed (RFC 9113 8.2.2)."""
_SPECIAL_NAMES: Final = _CONNECTION_NAMES | {"te", "content-length"}
NO_CONTENT_LENGTH: Final = -1
TIMEOUT_UNIT_SECONDS: Final = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}
_BLANK_TIMEOUT: Final = Field(TIMEOUT_NAME, "")


@final
class Malformed(Exception):  # noqa: N818 - the word of RFC 9113 8.1.1
    """The header section breaks RFC 9113 8.2 or 8.3: a stream error PROTOCOL_ERROR."""


@final
class Request:
    """A checked request header section.

    ``fields`` are the regular fields in their order, with lower-case names and Latin-1 values.
    ``content_length`` is -1 without that field. ``announce`` and ``plan`` are for the calls:
    ``StreamFactory.prepare`` sets them once for all streams that share the request.
    """

    __slots__ = ("announce", "authority", "content_length", "fields", "method", "path", "plan", "scheme")

    def __init__(
        self,
        method: str,
        scheme: str,
        path: str,
        authority: str | None,
        fields: list[tuple[str, str]],
        content_length: int,
    ) -> None:
        self.method = method
        self.scheme = scheme
        self.path = path
        self.authority = authority
        self.fields = fields
        self.content_length = content_length
        self.announce = True
        self.plan: Any = None

    @property
    def is_grpc(self) -> bool:
        """Whether the request is for gRPC. Source: etcd ``server/embed/serve.go`` (grpcHandlerFunc)."""
        return any(name == "content-type" and "application/grpc" in value for name, value in self.fields)

    def text_bytes(self) -> int:
        """Return the size of the texts whose length a client chooses."""
        fields = sum(len(name) + len(value) for name, value in self.fields)
        return len(self.scheme) + len(self.authority or "") + fields

    def without_texts(self) -> Request:
        """Return the request without the texts whose length a client chooses."""
        short = Request(self.method, "", self.path, None, [], self.content_length)
        short.plan = self.plan
        return short


def split_timeout(fields: list[Field]) -> tuple[list[Field], float]:
    """Return the fields with an empty value for the last ``grpc-timeout``, and its seconds.

    A timeout that is malformed or zero stays in the fields, so that the call is refused. The result is then
    0 seconds, as without a timeout.
    """
    for at in range(len(fields) - 1, -1, -1):
        if fields[at].name == TIMEOUT_NAME:
            text = fields[at].value
            number, digits = 0, len(text) - 1
            if not 0 < digits <= 8:
                break
            for place in range(digits):  # compiled, this is faster than ``isdecimal`` and ``int``
                digit = ord(text[place]) - 0x30
                if not 0 <= digit <= 9:
                    return fields, 0.0
                number = number * 10 + digit
            unit = TIMEOUT_UNIT_SECONDS.get(text[digits])
            if number and unit is not None:
                common = fields.copy()
                common[at] = _BLANK_TIMEOUT
                return common, number * unit
            break
    return fields, 0.0


def build_request(fields: list[Field]) -> Request:
    """Check a request's header section and return the request.

    Raises:
        Malformed: the section breaks a rule.
    """
    pseudo: dict[str, str] = {}
    regular: list[tuple[str, str]] = []
    content_length = NO_CONTENT_LENGTH
    for field in fields:
        name, value = field.name, field.value
        if not field.valid:
            raise Malformed("field with characters that are not allowed")
        if name[0] == ":":
            if regular or name in pseudo or name not in _PSEUDO_NAMES:
                raise Malformed(f"pseudo-header {name} misplaced, repeated or unknown")
            pseudo[name] = value
            continue
        if name in _SPECIAL_NAMES:
            content_length = _check_special(name, value, content_length)
        regular.append((name, value))
    method = pseudo.get(":method", "")
    _check_pseudo(method, pseudo)
    return Request(
        method,
        pseudo.get(":scheme", ""),
        pseudo.get(":path", ""),
        pseudo.get(":authority"),
        regular,
        content_length,
    )


def check_trailers(fields: list[Field]) -> None:
    """Check a request's trailer section (RFC 9113 8.1: no pseudo-headers).

    Raises:
        Malformed: the section breaks a rule.
    """
    for field in fields:
        name, value = field.name, field.value
        if not field.valid or name[0] == ":":
            raise Malformed("trailer field that is not allowed")
        if name in _CONNECTION_NAMES or (name == "te" and value != "trailers"):
            raise Malformed(f"connection-specific trailer {name}")


def _check_special(name: str, value: str, content_length: int) -> int:
    """Check a field that RFC 9113 restricts. Returns the content length known so far."""
    if name == "te":
        if value != "trailers":
            raise Malformed("te other than trailers")
        return content_length
    if name != "content-length":
        raise Malformed(f"connection-specific field {name}")
    if not (value.isascii() and value.isdigit()) or len(value) > 18:
        raise Malformed("content-length is no number")
    length = int(value)
    if content_length not in (NO_CONTENT_LENGTH, length):
        raise Malformed("content-length twice")
    return length


def _check_pseudo(method: str, pseudo: dict[str, str]) -> None:
    """Check the pseudo-headers (RFC 9113 8.3.1 and, for CONNECT, 8.5)."""
    if not method:
        raise Malformed("no :method")
    if method == "CONNECT":
        if ":scheme" in pseudo or ":path" in pseudo or not pseudo.get(":authority"):
            raise Malformed("CONNECT with :scheme or :path, or without :authority")
        return
    if not pseudo.get(":scheme") or not pseudo.get(":path"):
        raise Malformed("no :scheme or no :path")
