"""The first bytes of a client: is this TLS, is the ClientHello complete, and what does it ask for?

No OpenSSL state exists until the ClientHello is complete. So connections that are silent, slow, or not TLS
cost only a few buffered bytes. The server name and versions are read only for the log of refused connections.
Format: RFC 8446 section 4.1.2, RFC 6066 section 3. Texts: Go ``crypto/tls/conn.go``.
"""

import struct
from contextlib import suppress
from typing import Final, NamedTuple

_HANDSHAKE: Final = 22
_ALERT: Final = 21
_HEADER_BYTES: Final = 5
_MAX_RECORD_BYTES: Final = 16 * 1024 + 2048
_MAX_EXTENSIONS: Final = 64
"""Later ones are not read, because refusing a connection must be quick. Browsers send about twenty."""
_HTTP: Final = (b"GET /", b"HEAD ", b"POST ", b"PUT /", b"OPTIO", b"DELET", b"PATCH", b"CONNE", b"PRI *")
HTTP_REFUSAL: Final = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"
"""The answer of Go's servers to a client that uses HTTP on an HTTPS port."""


class NotTlsError(Exception):
    """The bytes do not begin a TLS handshake. The text is Go's. ``answer`` is for clients that use HTTP."""

    def __init__(self, text: str, answer: bytes = b"") -> None:
        super().__init__(text)
        self.answer: Final = answer


class ClientHello(NamedTuple):
    """The parts of a ClientHello that are logged."""

    server_name: str = ""
    versions: tuple[int, ...] = ()
    """The versions that the client supports, by their numbers on the wire."""


def is_whole(data: bytes) -> bool:
    """Return whether the first record is complete. Raises NotTlsError as soon as it cannot be TLS."""
    if data and data[0] == 0x80:
        raise NotTlsError("tls: unsupported SSLv2 handshake received")
    if len(data) < _HEADER_BYTES:
        if data and data[0] not in (_HANDSHAKE, _ALERT) and not any(one.startswith(data) for one in _HTTP):
            raise NotTlsError("tls: first record does not look like a TLS handshake")
        return False
    kind, size = data[0], int.from_bytes(data[3:5], "big")
    if kind not in (_HANDSHAKE, _ALERT) or data[1] >= 0x10:
        answer = HTTP_REFUSAL if data.startswith(_HTTP) else b""
        raise NotTlsError("tls: first record does not look like a TLS handshake", answer)
    if size > _MAX_RECORD_BYTES:
        raise NotTlsError(f"tls: oversized record received with length {size}")
    return len(data) >= _HEADER_BYTES + size


def parse(data: bytes) -> ClientHello:
    """Parse a ClientHello. If it is malformed, return the fields before the error."""
    name = ""
    versions: tuple[int, ...] = ()
    with suppress(struct.error, IndexError, ValueError):
        legacy, extensions = _extensions(data)
        versions = (legacy,)
        for kind, content in extensions.items():
            if kind == 0:
                size = int.from_bytes(content[3:5], "big")
                name = content[5 : 5 + size].decode("ascii", "replace")
            elif kind == 43:
                versions = tuple(value for (value,) in struct.iter_unpack(">H", content[1 : 1 + content[0]]))
    return ClientHello(name, versions)


def _extensions(data: bytes) -> tuple[int, dict[int, bytes]]:
    """Return the legacy version and the extensions by kind. Raises struct.error or IndexError."""
    body = data[_HEADER_BYTES + 4 :]
    (legacy,) = struct.unpack_from(">H", body)
    at = 2 + 32
    at += 1 + body[at]  # session id
    at += 2 + struct.unpack_from(">H", body, at)[0]  # cipher suites
    at += 1 + body[at]  # compression
    end = at + 2 + struct.unpack_from(">H", body, at)[0]
    at += 2
    found: dict[int, bytes] = {}
    for _ in range(_MAX_EXTENSIONS):
        if at >= min(end, len(body)):
            break
        kind, size = struct.unpack_from(">HH", body, at)
        found[kind] = body[at + 4 : at + 4 + size]
        at += 4 + size
    return legacy, found
