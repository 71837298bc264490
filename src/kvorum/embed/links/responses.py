"""Finds where responses begin, so that a link can drop them and still let a new client connect."""

from typing import Final, final

_HTTP2_PREFACE: Final = b"PRI "
_HTTP2_CONTROL: Final = frozenset((4, 6, 8))
"""SETTINGS, PING and WINDOW_UPDATE (RFC 9113, section 6), which a client may need to send its request."""
_TLS_HANDSHAKE: Final = b"\x16"
_TLS_CONTROL: Final = frozenset((20, 21, 22))
"""The types of record other than application data (RFC 8446, section 5.1)."""


@final
class _Frames:
    """Follows a stream of frames whose headers have a type and a length."""

    def __init__(self, header_bytes: int, type_at: int, length_at: slice, control: frozenset[int]) -> None:
        self._header_bytes: Final = header_bytes
        self._type_at: Final = type_at
        self._length_at: Final = length_at
        self._control: Final = control
        self._header = b""
        self._left = 0
        self._is_control = True

    def feed(self, data: bytes) -> int:
        """Take the next bytes, and return how many precede the first frame that is not a control frame."""
        position, first = 0, len(data)
        while position < len(data):
            if self._left:
                size = min(self._left, len(data) - position)
                self._left -= size
            else:
                size = self._header_bytes - len(self._header)
                self._header += data[position : position + size]
                if len(self._header) < self._header_bytes:
                    break
                self._is_control = self._header[self._type_at] in self._control
                self._left, self._header = int.from_bytes(self._header[self._length_at]), b""
            if not self._is_control:
                first = min(first, position)
            position += size
        return first


@final
class ResponseFinder:
    """Reads both directions of a connection. Whatever it cannot recognize counts as a response."""

    def __init__(self) -> None:
        self._beginning = b""
        self._http2: Final = _Frames(9, 3, slice(0, 3), _HTTP2_CONTROL)
        self._tls: Final = _Frames(5, 0, slice(3, 5), _TLS_CONTROL)
        self._in_handshake = False
        """Whether a TLS client has sent no application data yet, so that there cannot be a response."""

    def from_client(self, data: bytes) -> None:
        if not self._beginning:
            self._in_handshake = data.startswith(_TLS_HANDSHAKE)
        self._beginning += data[: len(_HTTP2_PREFACE) - len(self._beginning)]
        if self._in_handshake:
            self._in_handshake = self._tls.feed(data) == len(data)

    def from_member(self, data: bytes) -> int:
        """Take the next bytes of the member, and return how many of them precede a response."""
        if self._beginning == _HTTP2_PREFACE:
            return self._http2.feed(data)
        return len(data) if self._in_handshake else 0
