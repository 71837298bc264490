"""WebSocket connections (RFC 6455), which begin as requests to the HTTP/1.1 server.

A handler checks the request with `handshake_refusal`, and makes a `WebSocket`, whose `accept` takes over the
connection. ``websockets`` reads and writes the frames. It also answers pings and refuses invalid frames. The
server still counts the connection, sweeps it once a second, and ends it at shutdown.

Both directions have bounds: the connection is not read while its messages wait, or while its client does not
read. What it has not read counts in the pool of responses.
"""

import asyncio
from base64 import b64decode, b64encode
from collections.abc import Callable, Coroutine
from hashlib import sha1
from math import inf
from typing import Any, Final, cast, final

from websockets.frames import CloseCode, Frame, Opcode
from websockets.protocol import SEND_EOF, Protocol, Side, State

from kvorum.base import limits
from kvorum.net.connection_limit import PLAIN_BYTES, TLS_BYTES
from kvorum.net.http1.parser import BodyReader
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.sockets import end_sending
from kvorum.runtime import scheduler
from kvorum.runtime.tasks import lanes
from kvorum.telemetry.closed_connections import count_closed, count_lost

WEBSOCKET_PIECE_BYTES: Final = 1024
"""Bytes of a WebSocket that are parsed between two looks at the clock: up to 170 frames in 2 ms."""

type Conversation = Callable[["WebSocket"], Coroutine[Any, Any, None]]

_ACCEPT_SUFFIX: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_KEY_BYTES: Final = 16
_DATA: Final = frozenset((Opcode.TEXT, Opcode.BINARY, Opcode.CONT))
_HEAD: Final = (
    "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    "Sec-WebSocket-Accept: {accept}\r\n"
)


def wants_websocket(request: HttpRequest) -> bool:
    return _has_token(request, b"connection", b"upgrade") and _has_token(request, b"upgrade", b"websocket")


def handshake_refusal(request: HttpRequest) -> HttpResponse | None:
    """Return the answer to a wrong handshake, as Go's ``gorilla/websocket`` sends it, otherwise None."""
    try:
        key = b64decode(request.header("sec-websocket-key") or "", validate=True)
    except ValueError:
        key = b""
    if len(key) == _KEY_BYTES and _has_token(request, b"sec-websocket-version", b"13"):
        return None
    return error_response(400, "Bad Request", (("Sec-Websocket-Version", "13"),))


def _has_token(request: HttpRequest, name: bytes, token: bytes) -> bool:
    return any(
        token == part.strip().lower()
        for key, value in request.headers
        if key == name
        for part in value.split(b",")
    )


@final
class WebSocket(asyncio.Protocol):
    """One connection. The task of its conversation ends when the client is gone.

    Args:
        server: the server that the connection belongs to.
        conversation: reads and writes the messages. The connection is closed when it returns.
        max_message_bytes: size of the largest message. A larger one ends the connection.
    """

    def __init__(self, server: HttpServer, conversation: Conversation, max_message_bytes: int) -> None:
        self._server: Final = server
        self._loop: Final = asyncio.get_running_loop()
        self._conversation = conversation
        self._transport: asyncio.Transport | None = None
        self._task: asyncio.Task[None] | None = None
        self._frames: Final = Protocol(Side.SERVER, max_size=max_message_bytes)
        self._unparsed: Final = bytearray()
        self._scheduled = self._reading_paused = False
        self._messages: Final = BodyReader(server)
        self._writable: Final = asyncio.Event()
        self._writable.set()
        self._is_used = False
        self._quiet_since = self._loop.time()
        """Infinity from the first message until the conversation ends."""
        self._unread = 0
        self._unread_since = 0.0
        self._deadline = inf
        self._frame_bytes = 0
        """Bytes since the last complete frame."""

    def accept(self, request: HttpRequest, subprotocol: str = "") -> None:
        """Take over the connection of a request, for which `handshake_refusal` returned None.

        A client that did not wait for the answer is dropped. ``subprotocol`` is the accepted one of those
        that the client offered.
        """
        key = (request.header("sec-websocket-key") or "").encode()
        accept = b64encode(sha1(key + _ACCEPT_SUFFIX, usedforsecurity=False).digest()).decode()
        protocol = f"Sec-WebSocket-Protocol: {subprotocol}\r\n" if subprotocol else ""
        is_complete = request.take_over(self)
        assert self._transport is not None, "taken over"
        self._transport.write(f"{_HEAD.format(accept=accept)}{protocol}\r\n".encode())
        if not is_complete:
            self.abort()

    # --- what the conversation calls ------------------------------------------------------------------------

    async def read(self) -> bytes:
        """Return the next part of the client's messages. Each message ends with a line end.

        Raises:
            ConnectionError: the client is gone.
        """
        piece = await self._messages.read()
        self._submit()
        return piece

    def hold(self, more: int) -> None:
        """Count bytes that the conversation keeps of messages, or frees if the number is negative."""
        self._messages.hold(more)

    async def write(self, piece: bytes, *, last: bool = True) -> None:
        """Send a text message, or a part of it. Wait until the client has room for more.

        Raises:
            ConnectionError: the client is gone.
        """
        if self._transport is None or self._frames.state is not State.OPEN:
            raise ConnectionError("the client has closed the WebSocket")
        if self._frames.expect_continuation_frame:
            self._frames.send_continuation(piece, last)
        else:
            self._frames.send_text(piece, last)
        self._flush()
        await self._writable.wait()

    def extra_info(self, name: str) -> Any:
        return None if self._transport is None else self._transport.get_extra_info(name)

    # --- what the transport calls ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._server.opened(self, self._loop)
        self._task = self._loop.create_task(self._converse())

    def connection_lost(self, exc: Exception | None) -> None:
        count_lost(exc)
        self._transport = None
        self._unparsed.clear()
        self._frames.parser.close()  # it refers to the frames, which refer to it
        self._end_conversation()
        self._server.closed(self)

    def data_received(self, data: bytes) -> None:
        self._unparsed.extend(data)
        self._submit()

    def _submit(self) -> None:
        """Continue with the client's bytes, now or after other connections."""
        if not self._scheduled:
            self._scheduled = True
            lanes().input.submit(self, self.receive_piece)
        if self._scheduled:
            self._pause_or_resume_reading()

    def receive_piece(self) -> bool:
        """Parse bytes for a moment. The rest waits for this connection's next turn, or for free space."""
        until = self._loop.time() + scheduler.STEP_SECONDS
        while self._unparsed and not self._is_full() and self._loop.time() <= until:
            piece = bytes(self._unparsed[:WEBSOCKET_PIECE_BYTES])
            del self._unparsed[:WEBSOCKET_PIECE_BYTES]
            self._frames.receive_data(piece)
            self._frame_bytes += len(piece)
            self._messages.hold(len(piece))
            for frame in self._frames.events_received():
                self._messages.hold(-self._frame_bytes)
                self._frame_bytes = 0
                self._receive(cast("Frame", frame))
            self._flush()
        if self._messages.held > limits.HTTP1_PIECE_BYTES:
            self._server.has_unfinished(self)
        else:
            self._server.unfinished.pop(self, None)
        self._pause_or_resume_reading()
        self._scheduled = bool(self._unparsed) and not self._is_full()
        return self._scheduled

    def pause_writing(self) -> None:
        self._writable.clear()
        if self._transport is not None:
            self._server.unsent.note(self, self._transport.get_write_buffer_size())

    def resume_writing(self) -> None:
        self._server.unsent.forget(self)
        self._writable.set()
        self._submit()

    # --- what the server calls ------------------------------------------------------------------------------

    def stop_gracefully(self) -> None:
        """Tell the client that the server stops."""
        self._end_conversation()
        self._close(CloseCode.GOING_AWAY)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def drop_body(self) -> None:
        self._end_conversation()

    def sweep(self, now: float) -> bool:
        """Drop a client that does not answer a close frame. Returns whether further sweeps are needed.

        A client whose messages have long not been read may be gone: the end of its connection is not noticed.
        """
        if self._transport is None:
            return False
        if self._deadline != inf and self._transport.get_write_buffer_size():  # a slow client gets the rest
            self._deadline = now + self._server.linger_seconds
        if not self._unparsed or len(self._unparsed) != self._unread or not self._writable.is_set():
            self._unread, self._unread_since = len(self._unparsed), now
        if now > self._deadline:
            self.abort()
        elif now - self._unread_since > limits.HTTP1_UNREAD_INPUT_SECONDS:
            count_closed("unread_input")
            self.abort()
        return True

    def quiet_since(self) -> float:
        return self._quiet_since

    def is_used(self) -> bool:
        return self._is_used

    def idle_bytes(self) -> int:
        return PLAIN_BYTES if self.extra_info("ssl_object") is None else TLS_BYTES

    def activity(self) -> object:
        """Return the same value for all WebSockets."""
        return "websocket"

    def evict(self) -> None:
        self._quiet_since = inf
        self.abort()

    # --- within ---------------------------------------------------------------------------------------------

    async def _converse(self) -> None:
        code = CloseCode.NORMAL_CLOSURE
        try:
            await self._conversation(self)
        except ConnectionError:
            pass  # the client is gone, or will be soon
        except Exception as error:
            self._server.logger.error("WebSocket handler failed", error=error)
            code = CloseCode.INTERNAL_ERROR
        self._task = None
        self._close(code)

    def _end_conversation(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
        self._messages.fail()

    def _close(self, code: CloseCode) -> None:
        """Send a close frame. The client should answer it; the sweep does not wait long."""
        if self._transport is not None and self._frames.state is State.OPEN:
            self._frames.send_close(code)
            self._flush()

    def _is_full(self) -> bool:
        """Return whether the client must wait: messages wait already, or it does not read its answers."""
        return (self._task is not None and self._messages.is_full) or not self._writable.is_set()

    def _receive(self, frame: Frame) -> None:
        """Pass on a part of a message, in pieces that take no longer than those of a streamed body."""
        if frame.opcode in _DATA and self._task is not None:
            self._is_used, self._quiet_since = True, inf
            data = bytes(frame.data) + b"\n" * frame.fin
            for at in range(0, len(data), limits.HTTP1_PIECE_BYTES):
                self._messages.feed(data[at : at + limits.HTTP1_PIECE_BYTES])
        frame.data = b""  # the parser keeps its last frame

    def _flush(self) -> None:
        """Write the frames that wait. After a close frame, only the client's end is awaited."""
        transport = self._transport
        if transport is None:
            return
        for data in self._frames.data_to_send():
            if data != SEND_EOF:
                transport.write(data)
            elif transport.can_write_eof():
                end_sending(transport)
            else:
                transport.close()
        if self._frames.close_expected() and self._deadline == inf:
            self._quiet_since = self._server.now
            self._deadline = self._server.now + self._server.linger_seconds
            self._end_conversation()

    def _pause_or_resume_reading(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        should_pause = bool(self._unparsed)
        if should_pause != self._reading_paused:
            self._reading_paused = should_pause
            (self._transport.pause_reading if should_pause else self._transport.resume_reading)()
