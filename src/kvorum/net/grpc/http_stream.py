"""A request over HTTP/2 that is not a gRPC call. As in etcd, only TLS ports serve such requests.

The stream acts as the transport of an HTTP/1.1 connection with one request. It writes the request as HTTP/1.1
(RFC 9113 8.3.1), and turns the answer into frames. So both versions share all routes, access checks, limits
and timeouts. The translation is safe because the engine refuses line ends in fields, connection-specific
fields, and content that differs from its declared length.
"""

import asyncio
from typing import Any, Final, cast, final

import httptools

from kvorum.base import limits
from kvorum.net.grpc.connection import CallConnection
from kvorum.net.http2 import frames
from kvorum.net.http2.engine import Engine
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.net.http2.streams import CLOSED, OPEN, Stream

_CONNECTION_HEADERS: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade")
)
"""Headers that HTTP/2 forbids (RFC 9113 8.2.2)."""


@final
class HttpStream(Stream):
    """One request and its answer. Without ``http``, which answers it, the stream is refused.

    The engine's calls reach ``http`` in the next turn of the loop, because the engine is not reentrant.
    """

    deadline: Final = None
    """Only gRPC calls have one."""

    def __init__(
        self,
        stream_id: int,
        request: Request,
        send_window: int,
        connection: CallConnection,
        transport: asyncio.Transport,
        http: asyncio.Protocol | None,
    ) -> None:
        super().__init__(stream_id, request, send_window)
        self._connection: Final = connection
        self._engine: Final = cast("Engine", connection.engine)
        self._transport: Final = transport
        self._http = http
        self._loop: Final = asyncio.get_running_loop()
        self._is_scheduled = False
        # The request.
        self._content: Final = bytearray()
        self._has_begun = False
        self._needs_last_chunk = False
        self._is_reading = True
        # The answer. The parser is None after its end.
        self._parser: httptools.HttpResponseParser | None = httptools.HttpResponseParser(self)
        self._fields: Final[list[bytes]] = []
        self._status = 0
        self._ends_with_close = True
        self._is_writing = True
        self._lingering: asyncio.TimerHandle | None = None

    # --- what the engine calls ----------------------------------------------------------------------------

    def opened(self) -> None:
        if self._http is None:
            self._reset(frames.REFUSED_STREAM)
        else:
            self._http.connection_made(cast("asyncio.Transport", self))
            self._schedule()

    def data(self, buffer: bytes, start: int, stop: int, ended: bool) -> None:
        """Keep a piece of the body. The stream's window stays closed until it is delivered."""
        if ended and self._lingering is not None:
            self._end()
        elif self._connection.hold(stop - start):
            self._content.extend(buffer[start:stop])
            self._schedule()
        else:
            self._reset(frames.ENHANCE_YOUR_CALM)

    def writable(self) -> None:
        self._schedule()

    def aborted(self, code: int) -> None:
        """End the HTTP/1.1 connection, which cancels a handler that still runs."""
        http, self._http, self._parser = self._http, None, None
        self._take_content()
        if http is not None:
            self._loop.call_soon(http.connection_lost, None)

    # --- what the HTTP/1.1 connection calls: a part of asyncio.Transport ----------------------------------

    def get_extra_info(self, name: str) -> Any:
        """Return what the real transport knows. Access checks need that also just after its loss."""
        return self._transport.get_extra_info(name)

    def write(self, data: bytes) -> None:
        parser = self._parser
        if parser is None:
            return
        if self._engine.unsent >= limits.MAX_UNSENT_BYTES:
            self._reset(frames.ENHANCE_YOUR_CALM)
            return
        try:
            parser.feed_data(data)
        except httptools.HttpParserError:
            self.abort()
        self._connection.flush_soon()
        if self._http is not None and self._is_writing and self._is_full():
            self._is_writing = False
            self._http.pause_writing()

    def get_write_buffer_size(self) -> int:
        """Return how many bytes of the answer wait for the client."""
        return self._engine.unsent_of(self)

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._schedule()

    def can_write_eof(self) -> bool:
        """Return False: the end of the answer closes the stream."""
        return False

    def is_closing(self) -> bool:
        """Return whether the answer has ended."""
        return self._parser is None

    def close(self) -> None:
        """End the stream. The client sees an error if the answer is incomplete."""
        if self._status >= 200 and self._ends_with_close:
            self.on_message_complete()
        elif self._parser is not None:
            self.abort()

    def abort(self) -> None:
        """Reset the stream. The other streams of the connection continue."""
        self._reset(frames.INTERNAL_ERROR)

    # --- what httptools calls for the answer --------------------------------------------------------------

    def on_header(self, name: bytes, value: bytes) -> None:
        """Keep a header as an HPACK literal."""
        name = name.lower()
        if name in (b"content-length", b"transfer-encoding"):
            self._ends_with_close = False
        if name not in _CONNECTION_HEADERS:
            self._fields.append(b"\0" + _literal(name) + _literal(value.strip()))

    def on_headers_complete(self) -> None:
        assert self._parser is not None, "one request has one final answer"
        self._status = self._parser.get_status_code()
        status = frames.encode_field(":status", str(self._status))
        self._engine.send_headers(self, status + b"".join(self._fields))
        self._fields.clear()
        if self.request.method == "HEAD":
            self.on_message_complete()

    def on_body(self, piece: bytes) -> None:
        if self._parser is not None:
            self._engine.send_content(self, piece)

    def on_message_complete(self) -> None:
        """End the stream, unless this was 100 Continue."""
        if self._parser is not None and self._status >= 200:
            self._parser = None
            if self.state == OPEN and self._status >= 400:
                self._linger()
            else:
                self._end()

    # --- within -------------------------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._continue)

    def _continue(self) -> None:
        """Resume the answer, and deliver what has arrived of the request."""
        self._is_scheduled = False
        http = self._http
        if http is None or self.state == CLOSED:
            return
        if not self._is_writing and not self._is_full():
            self._is_writing = True
            http.resume_writing()
        if self._is_reading and not self.is_closing() and (data := self._take_request()):
            http.data_received(data)

    def _take_request(self) -> bytes:
        head, content = b"", self._take_content()
        if not self._has_begun:
            self._has_begun = True
            length = self.request.content_length if self.state == OPEN else len(content)
            self._needs_last_chunk = length == NO_CONTENT_LENGTH
            head = _head(self.request, length)
        if self._needs_last_chunk:
            content = b"%x\r\n%b\r\n" % (len(content), content) if content else b""
            if self.state != OPEN:
                self._needs_last_chunk = False
                content += b"0\r\n\r\n"
        return head + content

    def _take_content(self) -> bytes:
        content = bytes(self._content)
        if content:
            self._content.clear()
            self._connection.release(len(content))
            self._engine.consumed(self, len(content))
            self._connection.flush_soon()
        return content

    def _is_full(self) -> bool:
        return self._engine.unsent_of(self) >= limits.STREAM_SEND_BUFFER_BYTES

    def _linger(self) -> None:
        """Let a refused client end its body early. With a reset, curl 7 would lose the answer."""
        self.request = self.request.without_texts()  # a copy, because streams share requests
        self.request.content_length = NO_CONTENT_LENGTH
        self._lingering = self._loop.call_later(limits.HTTP1_LINGER_SECONDS, self._end)

    def _end(self) -> None:
        if self._lingering is not None:
            self._lingering.cancel()
            self._lingering = None
        self._engine.end_content(self)
        self._connection.flush_soon()

    def _reset(self, code: int) -> None:
        self._engine.reset(self, code)
        self._connection.flush_soon()
        self.aborted(code)


def _head(request: Request, length: int) -> bytes:
    own = {"content-length", "cookie"}
    lines = [f"{request.method} {request.path} HTTP/1.1"]
    if request.authority is not None or all(name != "host" for name, _ in request.fields):
        own.add("host")
        lines.append(f"host: {request.authority or ''}")  # HAProxy's health checks name no host
    lines += (f"{name}: {value}" for name, value in request.fields if name not in own)
    if cookies := [value for name, value in request.fields if name == "cookie"]:
        lines.append("cookie: " + "; ".join(cookies))  # RFC 9113 8.2.3
    if length == NO_CONTENT_LENGTH:
        lines.append("transfer-encoding: chunked")
    elif length:
        lines.append(f"content-length: {length}")
    return "\r\n".join((*lines, "", "")).encode("latin-1")


def _literal(text: bytes) -> bytes:
    return frames.encode_integer(len(text), 7, 0) + text
