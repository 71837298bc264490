"""gRPC's syntax inside HTTP/2: timeouts, status messages, compression, metadata, method names.

Source: "gRPC over HTTP2" (grpc/grpc ``doc/PROTOCOL-HTTP2.md``). Texts and codes are those of grpc-go's server
(``internal/transport/http_util.go``, ``rpc_util.go``, ``server.go``).
"""

import base64
import binascii
import re
import zlib
from collections.abc import Callable
from typing import Final, final

from kvorum.base.golang import quote
from kvorum.errors import INTERNAL, RESOURCE_EXHAUSTED, UNIMPLEMENTED
from kvorum.net.http2.requests import TIMEOUT_UNIT_SECONDS

MAX_GZIP_MEMBERS: Final = 1000
"""Members of one compressed message, 2 µs each. Clients send one (Go: no bound)."""
MAX_STATUS_MESSAGE_BYTES: Final = 4096
"""Length of ``grpc-message`` after percent-encoding. Longer ones are cut: the trailers must fit one frame."""

ACCEPTED_ENCODINGS: Final = frozenset(("", "identity", "gzip"))
"""Allowed values of ``grpc-encoding``."""
PREFIX_BYTES: Final = 5
"""The compressed flag and the length before every message."""
_GZIP_PIECE_BYTES: Final = 16 * 1024
_GZIP_SECONDS: Final = 0.01
_GZIP_SECONDS_PER_BYTE: Final = 18e-9
"""CPU time for a message, and for each byte of its content. Ordinary ones need a quarter of the latter. Empty
blocks need 0.1 s for each megabyte, and zlib does not count them."""
_PERCENT_BYTE: Final = re.compile(rb"%([0-9a-fA-F]{2})")

_RESERVED: Final = frozenset(
    (
        "content-type",
        "grpc-message-type",
        "grpc-encoding",
        "grpc-message",
        "grpc-status",
        "grpc-timeout",
        "te",
    )
)
"""Fields of the protocol, which are not metadata (grpc-go ``isReservedHeader``; user-agent counts as
metadata)."""


@final
class StatusError(Exception):
    """A call ends with this status before or instead of its handler.

    ``http_status`` is other than 200 if this was not a gRPC request.
    """

    def __init__(self, code: int, message: str, http_status: int = 200) -> None:
        super().__init__(message)
        self.http_status: Final = http_status
        self.code: Final = code
        self.message: Final = message


def parse_timeout(text: str) -> float:
    """Return the seconds of a ``grpc-timeout``.

    Raises:
        StatusError: INTERNAL, as in grpc-go.
    """
    flaw = ""
    if len(text) < 2:
        flaw = f"transport: timeout string is too short: {quote(text)}"
    elif len(text) > 9:
        flaw = f"transport: timeout string is too long: {quote(text)}"
    elif text[-1] not in TIMEOUT_UNIT_SECONDS:
        flaw = f"transport: timeout unit is not recognized: {quote(text)}"
    elif not (text[:-1].isascii() and text[:-1].isdigit()):
        flaw = f"strconv.ParseUint: parsing {quote(text[:-1])}: invalid syntax"
    if flaw:
        raise StatusError(INTERNAL, f"malformed grpc-timeout: {flaw}", 400)
    return int(text[:-1]) * TIMEOUT_UNIT_SECONDS[text[-1]]


def encode_status_message(text: str) -> str:
    """Percent-encode a ``grpc-message``, except printable ASCII other than "%". Long texts are cut."""
    if text.isascii() and text.isprintable() and "%" not in text:
        return text[:MAX_STATUS_MESSAGE_BYTES]
    out: list[str] = []
    left = MAX_STATUS_MESSAGE_BYTES
    for char in text:
        code = ord(char)
        if 0x20 <= code <= 0x7E and char != "%":
            piece = char
        else:
            piece = "".join(f"%{byte:02X}" for byte in char.encode("utf-8", "replace"))
        left -= len(piece)
        if left < 0:
            break
        out.append(piece)
    return "".join(out)


def decode_status_message(text: str) -> str:
    if "%" not in text:
        return text
    raw = text.encode("latin-1", "replace")
    return _PERCENT_BYTE.sub(lambda found: bytes((int(found[1], 16),)), raw).decode("utf-8", "replace")


def decompress(data: bytes | bytearray | memoryview, max_size: int, cpu_time: Callable[[], float]) -> bytes:
    """Decompress a gzip message (RFC 1952) of one or more members.

    Raises:
        StatusError: INTERNAL if this is not gzip, RESOURCE_EXHAUSTED if the result exceeds ``max_size``
            bytes, there are too many members, or it takes too long.
    """
    parts: list[bytes] = []
    left = max_size + 1
    members, began = 1, cpu_time()
    member = zlib.decompressobj(wbits=31)
    try:
        # In pieces, because the end of each member copies the rest of its input.
        for at in range(0, len(data), _GZIP_PIECE_BYTES):
            if cpu_time() - began > _GZIP_SECONDS + _GZIP_SECONDS_PER_BYTE * (max_size - left):
                raise StatusError(RESOURCE_EXHAUSTED, "grpc: received message takes too long to decompress")
            rest: bytes | bytearray | memoryview = data[at : at + _GZIP_PIECE_BYTES]
            while rest:
                if member.eof:
                    members += 1
                    member = zlib.decompressobj(wbits=31)
                part = member.decompress(rest, left)
                parts.append(part)
                left -= len(part)
                if left <= 0:
                    raise StatusError(
                        RESOURCE_EXHAUSTED,
                        f"grpc: received message after decompression larger than max {max_size}",
                    )
                if members > MAX_GZIP_MEMBERS:
                    raise StatusError(RESOURCE_EXHAUSTED, "grpc: received message has too many gzip members")
                rest = member.unused_data
    except zlib.error:
        raise _not_gzip(data, "flate: corrupt input") from None
    if not member.eof:
        raise _not_gzip(data, "unexpected EOF")
    return b"".join(parts)


def _not_gzip(data: bytes | bytearray | memoryview, reason: str) -> StatusError:
    """Return grpc-go's error for a bad gzip header, which has ten bytes, or else for ``reason``."""
    if len(data) < 10:
        return StatusError(INTERNAL, "grpc: failed to decompress the message: unexpected EOF")
    if bytes(data[:3]) != b"\x1f\x8b\x08":
        return StatusError(INTERNAL, "grpc: failed to decompress the message: gzip: invalid header")
    return StatusError(INTERNAL, f"grpc: failed to read decompressed data: {reason}")


def check_prefix(flag: int, length: int, encoding: str, max_size: int) -> None:
    """Check a message's prefix before its content arrives.

    Raises:
        StatusError: the status that grpc-go answers with.
    """
    if length > max_size:
        raise StatusError(
            RESOURCE_EXHAUSTED, f"grpc: received message larger than max ({length} vs. {max_size})"
        )
    if flag == 0:
        return
    if flag != 1:
        raise StatusError(INTERNAL, f"grpc: received unexpected payload format {flag}")
    if encoding in ("", "identity"):
        raise StatusError(INTERNAL, "grpc: compressed flag set with identity or empty encoding")


def check_encoding(encoding: str) -> None:
    """Check a request's ``grpc-encoding``.

    Raises:
        StatusError: UNIMPLEMENTED. The answer then lists the accepted encodings.
    """
    if encoding not in ACCEPTED_ENCODINGS:
        raise StatusError(
            UNIMPLEMENTED, f"grpc: Decompressor is not installed for grpc-encoding {quote(encoding)}"
        )


def is_grpc_content_type(value: str) -> bool:
    """Return whether this is ``application/grpc``, alone or with a subtype or parameter."""
    rest = value.lower()
    return rest.startswith("application/grpc") and (len(rest) == 16 or rest[16] in "+;")


def metadata_of(fields: list[tuple[str, str]], authority: str | None) -> dict[str, list[str]]:
    """Return the fields that are metadata, as lists by name. ":authority" is shown as grpc-go shows it."""
    out: dict[str, list[str]] = {}
    if authority is not None:
        out[":authority"] = [authority]
    for name, value in fields:
        if name not in _RESERVED and (name != "host" or authority is None):
            out.setdefault(":authority" if name == "host" else name, []).append(value)
    return out


def check_binary_metadata(name: str, value: str) -> None:
    """Check that a ``-bin`` value is base64, with or without padding.

    Raises:
        StatusError: INTERNAL, as in grpc-go.
    """
    try:
        base64.b64decode(value + "=" * (-len(value) % 4), validate=True)
    except binascii.Error, ValueError:
        raise StatusError(
            INTERNAL,
            f"malformed binary metadata {quote(value)} in header {quote(name)}: illegal base64 data",
            400,
        ) from None


def unknown_method(path: str, services: set[str]) -> StatusError:
    """Return the error for a path without a handler, in grpc-go's words."""
    service, slash, method = path.removeprefix("/").rpartition("/")
    if not path.startswith("/") or not slash:
        return StatusError(UNIMPLEMENTED, f"malformed method name: {quote(path)}")
    if service not in services:
        return StatusError(UNIMPLEMENTED, f"unknown service {service}")
    return StatusError(UNIMPLEMENTED, f"unknown method {method} for service {service}")


def unreadable_message() -> StatusError:
    """Return the error for a body that cannot be parsed. The API layer, which parses bodies, uses it."""
    return StatusError(
        INTERNAL, "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data"
    )
