"""A member for tests of the peer transport, with a real listener. It records its calls."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import nullcontext
from typing import Final, final

from kvorum.base.urls import Url, parse_url
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import SnapshotToSend
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.server import HttpServer
from kvorum.net.listener import Listener
from kvorum.raft.types import Message, Snapshot
from kvorum.telemetry.logging import DEBUG, Logger
from tests.net.http1.serving import server_tls

WAIT_SECONDS: Final = 20.0
CLUSTER: Final = 0xCDF818194E3A8C32


@final
class Lines:
    """A log kept in memory. ``changed`` is set with every line."""

    def __init__(self, changed: asyncio.Event) -> None:
        self.lines: Final[list[str]] = []
        self._changed: Final = changed

    def write(self, level: int, line: bytes) -> None:
        """Keep a line."""
        self.lines.append(line.decode())
        self._changed.set()


@final
class RawStream:
    """A stream opened without our client: the head of the answer, and the chunks that follow."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, head: bytes) -> None:
        self.head: Final = head
        self.writer: Final = writer
        self._reader: Final = reader

    async def chunk(self) -> bytes:
        """Return the next chunk, b"" for the last one. Raises IncompleteReadError if the stream is cut."""
        async with asyncio.timeout(WAIT_SECONDS):
            size = int(await self._reader.readuntil(b"\r\n"), 16)
            return (await self._reader.readexactly(size + 2))[:-2]

    def close(self) -> None:
        """Close the connection."""
        self.writer.transport.abort()


@final
class Pieces:
    """A snapshot made of the given pieces. ``fault`` is raised after them."""

    def __init__(
        self, snapshot: Snapshot, pieces: list[bytes], *, size: int = -1, fault: Exception | None = None
    ) -> None:
        self.snapshot = snapshot
        self.size = sum(map(len, pieces)) if size < 0 else size
        self.closed = 0
        self.is_direct = False
        self._pieces: Final = pieces
        self._fault: Final = fault

    async def pieces(self) -> AsyncIterator[bytes]:
        """Return the pieces."""
        for piece in self._pieces:
            yield piece
        if self._fault is not None:
            raise self._fault

    def close(self) -> None:
        """Count the calls."""
        self.closed += 1


@final
class FakeMember:
    """A member. Use it as ``async with FakeMember(1) as local``."""

    def __init__(
        self,
        member_id: int,
        cluster_id: int = CLUSTER,
        url: str = "http://127.0.0.1:0",
        *,
        tls: tuple[ssl.SSLContext, ssl.SSLContext] | None = None,
    ) -> None:
        """``tls``: the contexts for incoming and for outgoing connections."""
        serving, dialling = tls or (None, None)
        self.member_id: Final = member_id
        self.cluster_id: Final = cluster_id
        self._raw: Final[list[asyncio.StreamWriter]] = []
        self.changed: Final = asyncio.Event()
        self.lines: Final = Lines(self.changed)
        self.log: Final = Logger([self.lines], level=DEBUG, sample=False)
        self.http: Final = HttpServer(self.log)
        self._listener: Final = Listener(
            self.log, http1=self.http, http2=GrpcServer(GrpcOptions()), tls=serving and server_tls(serving)
        )
        self.url: Final[Url] = self._listener.bind([parse_url(url)])[0]
        identity = MemberIdentity(member_id, cluster_id, (self.url,))
        self.transport: Final = PeerTransport(identity, self, self.log, tls=dialling)
        self.received: Final[list[Message]] = []
        self.removed: Final[set[int]] = set()
        self.lost: Final[list[int]] = []
        self.unsent: Final[list[Message]] = []
        self.snapshots: Final[list[tuple[int, bool]]] = []
        self.databases: Final[list[tuple[Message, bytes]]] = []
        self.broken: Final[list[str]] = []
        self.outgoing: SnapshotToSend | None = None
        self.refuse_database: Exception | None = None
        self.removal_reports = 0

    async def __aenter__(self) -> FakeMember:
        self.transport.install(self.http)
        self._listener.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.stop_accepting()  # first, so that no peer connects again
        await self.transport.stop()
        for writer in self._raw:
            writer.transport.abort()
        await self._listener.stop(1.0)

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until a condition holds. It is checked after every call and every line of the log."""
        async with asyncio.timeout(WAIT_SECONDS):
            while not holds():
                self.changed.clear()
                await self.changed.wait()

    async def dial(
        self, sender: int, *, kind: str = "message", buffer_bytes: int = 0, more: bytes = b""
    ) -> RawStream:
        """Request a stream as member ``sender``, and send ``more``.

        ``buffer_bytes`` limits the socket's receive buffer.
        """
        sock = socket.socket()
        if buffer_bytes:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, (self.url.host, int(self.url.port)))
        reader, writer = await asyncio.open_connection(sock=sock, limit=buffer_bytes or 2**16)
        self._raw.append(writer)
        lines = [f"GET /raft/stream/{kind}/{sender:x} HTTP/1.1", "Host: x", f"X-Raft-To: {self.member_id:x}"]
        lines += [f"{name}: {value}" for name, value in MemberIdentity(sender, self.cluster_id).headers]
        writer.write("\r\n".join((*lines, "", "")).encode() + more)
        async with asyncio.timeout(WAIT_SECONDS):
            return RawStream(reader, writer, await reader.readuntil(b"\r\n\r\n"))

    def logged(self, text: str) -> list[str]:
        """Return the lines of the log that contain ``text``."""
        return [line for line in self.lines.lines if text in line]

    # --- LocalMember ---------------------------------------------------------------------------------------

    def receive(self, message: Message, is_only_message: bool = False) -> None:
        """Record a message."""
        self.received.append(message)
        self.changed.set()

    def is_removed(self, member_id: int) -> bool:
        """Return whether the test has removed a member."""
        return member_id in self.removed

    def unreachable(self, member_id: int) -> None:
        """Record the call."""
        self.lost.append(member_id)
        self.changed.set()

    def peer_exited(self, member_id: int) -> None:
        """Do nothing, because this member holds no elections."""

    def not_sent(self, message: Message) -> None:
        """Record the message."""
        self.unsent.append(message)
        self.changed.set()

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        """Record the result of a snapshot."""
        self.snapshots.append((member_id, ok))
        self.changed.set()

    def removed_from_cluster(self, reporter: int) -> None:
        """Record the call."""
        self.removal_reports += 1
        self.changed.set()

    def keeping_log(self):
        """Do nothing, because this member has no log."""
        return nullcontext()

    async def open_snapshot(self, member_id: int, direct: bool) -> SnapshotToSend:
        """Return the snapshot that the test has prepared."""
        if self.outgoing is None:
            raise OSError("no snapshot")
        return self.outgoing

    async def receive_snapshot(self, message: Message, pieces: AsyncIterator[bytes], direct: bool) -> None:
        """Record a database, or the error that ended it."""
        whole = b""
        try:
            async for piece in pieces:
                whole += piece
                if self.refuse_database is not None:
                    raise self.refuse_database
        except Exception as error:
            self.broken.append(f"{type(error).__name__}: {error}")
            self.changed.set()
            raise
        self.databases.append((message, whole))
        self.changed.set()
