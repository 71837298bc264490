"""A gRPC client of the server in the same process, for streams: HTTP/2 without a socket.

A connection carries one stream at a time, so that the server's limits for a connection apply to that stream.
The server sees a transport. Frames in both directions are handled in the next turn of the event loop, so that
no callback runs in the middle of the server's work.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, final

from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http2 import frames
from kvorum.net.http2.client import ClientEngine
from kvorum.net.tls.identity import CERTIFICATE_NAME

type Metadata = tuple[tuple[str, str], ...]

GATEWAY_STREAM_BYTES: Final = 1024 * 1024
"""Answers of one stream that wait for a client of the JSON gateway."""
GATEWAY_IDLE_LOOPBACKS: Final = 64
"""Connections that are kept for reuse. Each has cached only one set of headers."""
TOO_LARGE: Final = "stream terminated by RST_STREAM with error code: ENHANCE_YOUR_CALM"
"""The text of etcd's client for headers or streams beyond the server's limits."""
CLIENT_FACTS: Final = ("peername", "sockname", CERTIFICATE_NAME)
"""What calls through the gateway learn of the client's transport."""
STOPPED: Final = "etcdserver: server stopped"


@lru_cache(maxsize=32)  # an entry may have 64 KiB of headers
def _header_block(path: str, metadata: Metadata) -> bytes:
    """Return the header block of a request. The server caches decoded blocks."""
    return frames.encode_fields(
        [
            (":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost"),
            ("te", "trailers"), ("content-type", "application/grpc"), *metadata,
        ]
    )  # fmt: skip


@final
class LoopbackPool:
    """Reuses connections, because each lease renewal is a stream, and costs less than a new connection."""

    def __init__(self, server: GrpcServer) -> None:
        self._server: Final = server
        self._idle: Final[dict[object, LoopbackConnection]] = {}

    def take(self, client_info: Callable[[str], Any], path: str, metadata: Metadata) -> LoopbackConnection:
        """Return a connection for "/service/method" that has served no other client and no other token."""
        facts = {name: client_info(name) for name in CLIENT_FACTS}
        headers = _header_block(path, metadata)
        connection = self._idle.pop((headers, *facts.values()), None)
        if connection is None or connection.is_closing() or connection.engine.draining:
            return LoopbackConnection(self._server, facts, headers)
        connection.facts = facts
        return connection

    def give_back(self, connection: LoopbackConnection) -> None:
        """Keep a connection whose call has succeeded. If there are too many, close the oldest."""
        key = connection.headers, *connection.facts.values()
        connection.facts = {}  # reports must not list the client, which may disconnect
        if self._idle.setdefault(key, connection) is not connection:
            connection.close()
        elif len(self._idle) > GATEWAY_IDLE_LOOPBACKS:
            self._idle.pop(next(iter(self._idle))).close()


@final
class LoopbackConnection(asyncio.Transport):
    """A connection to the server. Its call gets ``UNAVAILABLE`` if the server closes it."""

    def __init__(self, server: GrpcServer, facts: dict[str, Any], headers: bytes) -> None:
        super().__init__()
        self.loop: Final = asyncio.get_running_loop()
        self.facts = facts
        self.headers: Final = headers
        self.engine: Final = ClientEngine(GATEWAY_STREAM_BYTES // 2)  # one window is unread, and one is open
        self._incoming: Final[list[bytes]] = []
        self._closed = self._will_flush = False
        self.unsent: Final = server.memory.responses
        """Counts answers that clients have not read."""
        self._server: Final = server
        server.loopbacks += 1
        self._protocol: Final = server.protocol()
        self._protocol.connection_made(self)

    def flush_soon(self) -> None:
        """Pass the engine's frames to the server in the next turn, so that a short request is one read."""
        if self.engine.out and not self._will_flush:
            self._will_flush = True
            self.loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._will_flush = False
        data = b"".join(self.engine.out)
        self.engine.out.clear()
        if not self._closed:
            self._protocol.data_received(data)

    def _receive(self) -> None:
        data = b"".join(self._incoming)
        self._incoming.clear()
        self.engine.receive(data)
        self.flush_soon()

    # --- what the server's protocol uses ----------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._incoming:
            self.loop.call_soon(self._receive)
        self._incoming.append(bytes(data))

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the client's address. Its certificate does not count, as in etcd."""
        return self.facts.get(name, default)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the windows limit what the server sends."""

    def is_closing(self) -> bool:
        return self._closed

    def pause_reading(self) -> None:
        """Do nothing: a client of the gateway waits for its answer before the next request."""

    def resume_reading(self) -> None:
        """Do nothing."""

    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self.loop.call_soon(self._lost)

    abort = close

    def _lost(self) -> None:
        self._server.loopbacks -= 1
        self._protocol.connection_lost(None)
        self.engine.lost(STOPPED)
