"""A gRPC client of the server in the same process, for streams: HTTP/2 without a socket.

Each stream has a connection of its own, so that the server's limits for a connection apply to it. The server
sees a transport. What it writes is handled in the next turn of the event loop, so that no callback
runs in the middle of the server's work.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, TypeAlias, final
from urllib.parse import unquote

from kvorum.base.limits import MAX_HEADER_LIST_BYTES
from kvorum.errors import OK, RESOURCE_EXHAUSTED, UNAVAILABLE
from kvorum.net.grpc.connection import OK_TRAILER_BLOCK
from kvorum.net.grpc.messages import PREFIX_BYTES
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http2 import frames
from kvorum.net.http2.header_blocks import HeaderDecoder

Metadata: TypeAlias = tuple[tuple[str, str], ...]
Received: TypeAlias = bytes | memoryview
"""A serialized message. A large one is not copied."""

_WINDOW_STEP: Final = frames.MAX_WINDOW // 2
TOO_LARGE: Final = "stream terminated by RST_STREAM with error code: ENHANCE_YOUR_CALM"
"""The text of etcd's client for headers or streams beyond the server's limits."""
_STOPPED: Final = "etcdserver: server stopped"


@lru_cache(maxsize=32)  # an entry may have 64 KiB of headers
def _header_block(path: str, metadata: Metadata) -> bytes:
    """Return the header block of a request. The server caches decoded blocks."""
    return frames.encode_fields(
        [
            (":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost"),
            ("te", "trailers"), ("content-type", "application/grpc"), *metadata,
        ]
    )  # fmt: skip


def _header_frames(stream_id: int, block: bytes) -> bytes:
    """Return a header block in as many frames as it needs."""
    size = frames.DEFAULT_MAX_FRAME_SIZE
    if len(block) <= size:
        return frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block)
    out = [frames.frame(frames.HEADERS, 0, stream_id, block[:size])]
    for at in range(size, len(block), size):
        ends = at + size >= len(block)
        out.append(
            frames.frame(frames.CONTINUATION, ends * frames.END_HEADERS, stream_id, block[at : at + size])
        )
    return b"".join(out)


def _ignore(*_: object) -> None:
    """Do nothing: the callbacks of a call that has ended."""


@final
class LoopbackCall:
    """One call. ``on_message`` is called for each message, and ``on_end`` once with the status."""

    __slots__ = ("buffer", "early", "id", "on_end", "on_message", "on_sent", "unsent", "unsent_end", "window")

    def __init__(
        self, stream_id: int, on_message: Callable[[Received], None], on_end: Callable[[int, str], None]
    ) -> None:
        self.id: Final = stream_id
        self.on_message = on_message
        self.on_end = on_end
        self.buffer = bytearray()
        """A part of a message."""
        self.early = 0
        """Bytes that the server may send already, although ``consumed`` has not been called for them."""
        self.unsent = bytearray()
        """Request data that waits for the server's windows."""
        self.unsent_end = False
        self.on_sent: asyncio.Future[None] | None = None
        self.window: int = frames.DEFAULT_WINDOW


@final
class LoopbackConnection(asyncio.Transport):
    """A connection to the server. Its calls get ``UNAVAILABLE`` if the server closes it.

    Args:
        server: the gRPC server.
        client_info: returns what the client's transport knows, for example its address.
        stream_window: bytes of a call's answers that the server may send before ``consumed`` is called.
    """

    def __init__(
        self, server: GrpcServer, client_info: Callable[[str], Any], stream_window: int = frames.MAX_WINDOW
    ) -> None:
        super().__init__()
        self._loop: Final = asyncio.get_running_loop()
        self._client_info = client_info
        self._stream_window: Final = stream_window
        self._calls: Final[dict[int, LoopbackCall]] = {}
        self._next_id = 1
        self._window: int = frames.DEFAULT_WINDOW
        self._received = 0
        """Bytes of answers since the last WINDOW_UPDATE."""
        self._headers: Final = HeaderDecoder(MAX_HEADER_LIST_BYTES)
        self._incoming: Final = bytearray()
        self._scheduled = self._closed = False
        self.is_draining = False
        """Whether the server accepts no more calls on this connection."""
        self.unsent: Final = server.unsent
        """Counts answers that clients have not read."""
        self._protocol: Final = server.protocol()
        self._protocol.connection_made(self)
        settings = {
            frames.SETTINGS_INITIAL_WINDOW_SIZE: stream_window,
            frames.SETTINGS_MAX_FRAME_SIZE: frames.LARGEST_MAX_FRAME_SIZE,
        }
        self._send(
            frames.CLIENT_PREFACE
            + frames.settings_frame(settings)
            + frames.window_update_frame(0, frames.MAX_WINDOW - frames.DEFAULT_WINDOW)
        )

    # --- calls ------------------------------------------------------------------------------------------

    def begin(
        self,
        path: str,
        metadata: Metadata,
        on_message: Callable[[Received], None],
        on_end: Callable[[int, str], None],
    ) -> LoopbackCall:
        """Begin a call of "/service/method"."""
        call = LoopbackCall(self._next_id, on_message, on_end)
        self._next_id += 2
        if self.is_draining:
            self._loop.call_soon(on_end, UNAVAILABLE, _STOPPED)
            return call
        self._calls[call.id] = call
        self._send(_header_frames(call.id, _header_block(path, metadata)))
        return call

    def send(self, call: LoopbackCall, message: bytes | None) -> None:
        """Send a message. Without a message, the request ends."""
        if call.id not in self._calls:
            return
        if message is not None:
            call.unsent += b"\0" + len(message).to_bytes(4, "big") + message
        call.unsent_end = message is None
        self._send_data(call)

    async def sent(self, call: LoopbackCall) -> None:
        """Wait until the server has taken all request data, or the call has ended."""
        while call.unsent and call.id in self._calls:
            call.on_sent = self._loop.create_future()
            await call.on_sent

    def consumed(self, call: LoopbackCall, size: int) -> None:
        """Allow the server to send more answers, after ``size`` bytes of them have been passed on."""
        early = min(call.early, size)
        call.early -= early
        if size > early and call.id in self._calls:
            self._send(frames.window_update_frame(call.id, size - early))
        if len(call.buffer) >= PREFIX_BYTES and call.id in self._calls:
            # ``early`` may have been meant for the next message, which has arrived in part.
            self._ask_for_rest(call, PREFIX_BYTES + int.from_bytes(call.buffer[1:PREFIX_BYTES], "big"))

    def cancel(self, call: LoopbackCall) -> None:
        """End a call. No callback follows."""
        if self._calls.pop(call.id, None) is not None:
            call.on_message, call.on_end = _ignore, _ignore
            self._send(frames.rst_stream_frame(call.id, frames.CANCEL))

    def _send_data(self, call: LoopbackCall) -> None:
        """Send request data as far as the windows allow."""
        out = []
        while True:
            size = min(len(call.unsent), call.window, self._window, frames.DEFAULT_MAX_FRAME_SIZE)
            ends = call.unsent_end and size == len(call.unsent)
            if size <= 0 and not ends:
                break
            out.append(
                frames.frame(frames.DATA, ends * frames.END_STREAM, call.id, bytes(call.unsent[:size]))
            )
            del call.unsent[:size]
            call.window -= size
            self._window -= size
            if ends:
                call.unsent_end = False
                break
        if out:
            self._send(b"".join(out))
        if not call.unsent:
            self._resume(call)

    @staticmethod
    def _resume(call: LoopbackCall) -> None:
        if call.on_sent is not None and not call.on_sent.done():
            call.on_sent.set_result(None)

    def _send(self, data: bytes) -> None:
        if not self._closed:
            self._protocol.data_received(data)

    # --- answers ----------------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Take frames from the server."""
        self._incoming.extend(data)
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._handle_frames)

    def _handle_frames(self) -> None:
        self._scheduled = False
        data, at = bytes(self._incoming), 0
        self._incoming.clear()
        while at + frames.HEADER_SIZE <= len(data):
            word, flags, stream_id = frames.FRAME_HEADER.unpack_from(data, at)
            end = at + frames.HEADER_SIZE + (word >> 8)
            if end > len(data):
                break
            self._handle_frame(word & 0xFF, flags, stream_id, data, at + frames.HEADER_SIZE, end)
            at = end
        self._incoming[:0] = data[at:]

    def _handle_frame(self, kind: int, flags: int, stream_id: int, data: bytes, start: int, end: int) -> None:
        call = self._calls.get(stream_id)
        if kind == frames.DATA:
            self._received += end - start
            if self._received > _WINDOW_STEP:
                self._send(frames.window_update_frame(0, self._received))
                self._received = 0
            if call is not None:
                self._handle_data(call, data[start:end])
        elif kind == frames.HEADERS:
            block = data[start:end]
            if block == OK_TRAILER_BLOCK:
                if call is not None:
                    self._end(call, OK, "")
            elif call is not None and flags & frames.END_STREAM:
                # The server's header blocks do not use the dynamic table, so the others need no decoding.
                found = {field.name: field.value for field in self._headers.decode(block) or ()}
                self._end(call, int(found["grpc-status"]), unquote(found.get("grpc-message", "")))
        elif kind == frames.RST_STREAM and call is not None:
            if frames.U32.unpack_from(data, start)[0] == frames.ENHANCE_YOUR_CALM:
                self._end(call, RESOURCE_EXHAUSTED, TOO_LARGE)
            else:
                self._end(call, UNAVAILABLE, _STOPPED)
        elif kind == frames.WINDOW_UPDATE:
            (size,) = frames.U32.unpack_from(data, start)
            if stream_id == 0:
                self._window += size
                for waiting in [call for call in self._calls.values() if call.unsent]:
                    self._send_data(waiting)
            elif call is not None:
                call.window += size
                self._send_data(call)
        elif kind == frames.SETTINGS and not flags & frames.ACK:
            self._send(frames.frame(frames.SETTINGS, frames.ACK, 0))
        elif kind == frames.PING and not flags & frames.ACK:
            self._send(frames.frame(frames.PING, frames.ACK, 0, data[start:end]))
        elif kind == frames.GOAWAY:
            self.is_draining = True

    def _handle_data(self, call: LoopbackCall, data: bytes) -> None:
        """Pass on the complete messages."""
        buffer = call.buffer
        if not buffer and len(data) == PREFIX_BYTES + int.from_bytes(data[1:PREFIX_BYTES], "big"):
            call.on_message(data[PREFIX_BYTES:])
            return
        buffer += data
        while len(buffer) >= PREFIX_BYTES:
            end = PREFIX_BYTES + int.from_bytes(buffer[1:PREFIX_BYTES], "big")
            if len(buffer) < end:
                self._ask_for_rest(call, end)
                return
            if len(buffer) == end:
                call.buffer = bytearray()
                call.on_message(memoryview(buffer)[PREFIX_BYTES:])
                return
            message = bytes(memoryview(buffer)[PREFIX_BYTES:end])
            del buffer[:end]
            call.on_message(message)

    def _ask_for_rest(self, call: LoopbackCall, size: int) -> None:
        """Open the window for a message that is larger than the window."""
        if size > self._stream_window and call.early < size - self._stream_window:
            more = size - self._stream_window - call.early
            call.early += more
            self._send(frames.window_update_frame(call.id, more))

    def _end(self, call: LoopbackCall, code: int, message: str) -> None:
        if self._calls.pop(call.id, None) is not None:
            self._resume(call)
            on_end = call.on_end
            call.on_message, call.on_end = _ignore, _ignore  # they may refer to the owner of the call
            on_end(code, message)

    # --- what the server's protocol uses ----------------------------------------------------------------

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the client's address. Its certificate does not count, as in etcd."""
        return self._client_info(name) if name in ("peername", "sockname") else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the windows limit what the server sends."""

    def is_closing(self) -> bool:
        """Return whether the connection has ended."""
        return self._closed

    def pause_reading(self) -> None:
        """Do nothing: a client of the gateway waits for its answer before the next request."""

    def resume_reading(self) -> None:
        """Do nothing."""

    def can_write_eof(self) -> bool:
        """Return False: the connection is closed as a whole."""
        return False

    def close(self) -> None:
        """End the connection and its calls."""
        if not self._closed:
            self._closed = self.is_draining = True
            self._loop.call_soon(self._lost)

    abort = close

    def _lost(self) -> None:
        self._protocol.connection_lost(None)
        self._client_info = _ignore  # it refers to the request, which may refer to this connection
        for call in list(self._calls.values()):
            self._end(call, UNAVAILABLE, _STOPPED)
