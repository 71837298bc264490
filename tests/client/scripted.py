"""A server whose answers a test chooses, on the library h2."""

import asyncio
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, final

import h2.config
import h2.connection
import h2.events
from google.protobuf.message import Message

from kvorum.client.transport.clusters import IMPOSSIBLE_WATCH
from kvorum.proto import rpc_pb2 as pb

HEADERS: Final = [(":status", "200"), ("content-type", "application/grpc")]


@final
class Served(asyncio.Protocol):
    """One connection. ``answer`` is called with it, the stream's ID and the path of each call.

    With ``names_cluster``, the server itself answers the question for the cluster ID, and does not note it.
    """

    def __init__(self, answer: Callable[[Served, int, str], None], names_cluster: bool = True) -> None:
        self._names_cluster: Final = names_cluster
        self._answer: Final = answer
        self._paths: Final[dict[int, str]] = {}
        self.http: Final = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        self.requests: Final[list[bytes]] = []
        """The first message of each call."""
        self.cancelled: Final[list[int]] = []
        """The streams that the client has cancelled."""
        self.closed: Final = asyncio.Event()
        self.silent = False
        """Whether the server ignores all further bytes, like a firewall that has forgotten the connection."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.http.initiate_connection()
        self.flush()

    def data_received(self, data: bytes) -> None:
        if self.silent:
            return
        for event in self.http.receive_data(data):
            if isinstance(event, h2.events.RequestReceived):
                self._paths[event.stream_id] = dict(event.headers)[b":path"].decode()
            elif isinstance(event, h2.events.DataReceived) and event.stream_id in self._paths:
                if self._names_cluster and event.data[5:] == IMPOSSIBLE_WATCH:
                    self.reply(event.stream_id, pb.WatchResponse(header=pb.ResponseHeader(cluster_id=1)))
                    continue
                self.requests.append(event.data[5:])
                self._answer(self, event.stream_id, self._paths.pop(event.stream_id))
            elif isinstance(event, h2.events.StreamReset):
                assert event.stream_id is not None
                self.cancelled.append(event.stream_id)
        self.flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set()

    def reply(self, stream_id: int, *messages: Message, status: str | None = "0", text: str = "") -> None:
        """Answer a call. Without a ``status``, it stays open."""
        self.http.send_headers(stream_id, HEADERS)
        for message in messages:
            body = message.SerializeToString()
            self.http.send_data(stream_id, struct.pack(">BI", 0, len(body)) + body)
        if status is not None:
            trailers = [("grpc-status", status), ("grpc-message", text)]
            self.http.send_headers(stream_id, trailers, end_stream=True)

    def flush(self) -> None:
        """Send what h2 has to send."""
        self.transport.write(self.http.data_to_send())


@asynccontextmanager
async def serving(
    answer: Callable[[Served, int, str], None], port: int = 0, *, names_cluster: bool = True
) -> AsyncIterator[tuple[str, list[Served]]]:
    """Serve on loopback. Yields the endpoint and the list of all connections."""
    connections: list[Served] = []

    def accept() -> Served:
        connections.append(Served(answer, names_cluster))
        return connections[-1]

    server = await asyncio.get_running_loop().create_server(accept, "127.0.0.1", port)
    try:
        port = server.sockets[0].getsockname()[1]
        yield f"127.0.0.1:{port}", connections
    finally:
        # asyncio needs three turns for an accepted connection, and leaks it if the server closes sooner.
        asyncio.get_running_loop().remove_reader(server.sockets[0])
        for _ in range(3):
            await asyncio.sleep(0)
        server.close()
        for connection in connections:
            connection.transport.abort()
