"""A gRPC client of the server in the same process, for streams: HTTP/2 without a socket.

Each stream has a connection of its own, so that the server's limits for a connection apply to it. The server
sees a transport. What it writes is handled in the next turn of the event loop, so that no callback
runs in the middle of the server's work.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, TypeAlias, final

from kvorum.errors import RESOURCE_EXHAUSTED, UNAVAILABLE
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http2 import frames
from kvorum.net.http2.client import ClientCall, ClientEngine, End
from kvorum.net.tls.identity import CERTIFICATE_NAME

Metadata: TypeAlias = tuple[tuple[str, str], ...]
Received: TypeAlias = bytes | memoryview
"""A serialized message. A large one is not copied."""

TOO_LARGE: Final = "stream terminated by RST_STREAM with error code: ENHANCE_YOUR_CALM"
"""The text of etcd's client for headers or streams beyond the server's limits."""
CLIENT_FACTS: Final = ("peername", "sockname", CERTIFICATE_NAME)
"""What calls through the gateway learn of the client's transport."""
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


def _ignore(*_: object) -> None:
    """Do nothing: the callbacks of a call that has ended."""


@final
class LoopbackCall(ClientCall):
    """One call. ``on_message`` is called for each message, and ``on_end`` once with the status."""

    __slots__ = ("on_end", "on_message", "on_sent")

    def __init__(self, on_message: Callable[[Received], None], on_end: Callable[[int, str], None]) -> None:
        super().__init__()
        self.on_message = on_message
        self.on_end = on_end
        self.on_sent: asyncio.Future[None] | None = None

    def message(self, data: Received) -> None:
        """Pass a message on."""
        self.on_message(data)

    assembled = message

    def reset_status(self, code: int) -> End:
        """Return the status that etcd's gateway reports."""
        is_large = code == frames.ENHANCE_YOUR_CALM
        return End(RESOURCE_EXHAUSTED, TOO_LARGE) if is_large else End(UNAVAILABLE, _STOPPED)

    def sent(self) -> None:
        """Wake the sender."""
        if self.on_sent is not None and not self.on_sent.done():
            self.on_sent.set_result(None)

    def ended(self, end: End) -> None:
        """Pass the status on."""
        self.sent()
        on_end = self.on_end
        self.on_message = self.on_end = _ignore  # they may refer to the owner of the call
        on_end(end.code, _STOPPED if end.unprocessed else end.message)


@final
class LoopbackConnection(asyncio.Transport):
    """A connection to the server. Its call gets ``UNAVAILABLE`` if the server closes it.

    Args:
        server: the gRPC server.
        client_info: returns what the client's transport knows, for example its address.
        unread_bytes: bytes of answers that the server may send before ``consumed`` is called.
    """

    def __init__(self, server: GrpcServer, client_info: Callable[[str], Any], unread_bytes: int) -> None:
        super().__init__()
        self._loop: Final = asyncio.get_running_loop()
        self._client_info = client_info
        self._engine: Final = ClientEngine(unread_bytes // 2)  # one window is unread, and one is open
        self._incoming: Final[list[bytes]] = []
        self._closed = False
        self.unsent: Final = server.memory.responses
        """Counts answers that clients have not read."""
        self._server: Final = server
        server.loopbacks += 1
        self._protocol: Final = server.protocol()
        self._protocol.connection_made(self)
        self._flush()

    def begin(
        self,
        path: str,
        metadata: Metadata,
        on_message: Callable[[Received], None],
        on_end: Callable[[int, str], None],
    ) -> LoopbackCall:
        """Begin the call of "/service/method", in the turn in which the connection was made."""
        call = LoopbackCall(on_message, on_end)
        self._engine.start(call, _header_block(path, metadata), None, last=False)
        self._flush()
        return call

    def send(self, call: LoopbackCall, message: bytes | None) -> None:
        """Send a message. Without a message, the request ends."""
        if message is None:
            self._engine.finish(call)
        else:
            self._engine.send(call, message)
        self._flush()

    async def sent(self, call: LoopbackCall) -> None:
        """Wait until the server has taken all request data, or the call has ended."""
        while call.unsent:
            call.on_sent = self._loop.create_future()
            await call.on_sent

    def consumed(self, call: LoopbackCall, size: int) -> None:
        """Allow the server to send more answers, after one of ``size`` bytes has been passed on."""
        self._engine.read(call, size)
        self._flush()

    def cancel(self, call: LoopbackCall) -> None:
        """End a call. No callback follows."""
        call.on_message = call.on_end = _ignore
        self._engine.cancel(call)
        self._flush()

    def _flush(self) -> None:
        if not self._engine.out:
            return
        data = b"".join(self._engine.out)
        self._engine.out.clear()
        if not self._closed:
            self._protocol.data_received(data)

    def _receive(self) -> None:
        data = b"".join(self._incoming)
        self._incoming.clear()
        self._engine.receive(data)
        self._flush()

    # --- what the server's protocol uses ----------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Take frames from the server."""
        if not self._incoming:
            self._loop.call_soon(self._receive)
        self._incoming.append(bytes(data))

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the client's address. Its certificate does not count, as in etcd."""
        return self._client_info(name) if name in CLIENT_FACTS else default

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
            self._closed = True
            self._loop.call_soon(self._lost)

    abort = close

    def _lost(self) -> None:
        self._server.loopbacks -= 1
        self._protocol.connection_lost(None)
        self._client_info = _ignore  # it refers to the request, which may refer to this connection
        self._engine.lost(_STOPPED)
