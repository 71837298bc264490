"""The sending side of a stream: the peer has connected to us, and we write messages.

The messages of one ``send`` are written together (one chunk of the response body, one write). While the peer
does not read, they wait unencoded in a bounded queue. When the queue is full, further messages are dropped
and reported as unreachable, and Raft probes the peer's log again.

Source of behaviour: etcd ``rafthttp/stream.go`` (streamWriter).
"""

import asyncio
from collections.abc import Callable
from time import perf_counter
from typing import Final, cast, final

from kvorum.base import limits
from kvorum.cluster.peer.append_stats import FollowerStats
from kvorum.cluster.peer.codec import MessageEncoder, MsgAppEncoder
from kvorum.cluster.peer.peer_context import Link
from kvorum.net.sockets import acknowledged_bytes
from kvorum.raft.codec import entries_size
from kvorum.raft.types import Message

PEER_WRITE_SECONDS: Final = 5.0
"""A stream whose peer receives nothing for this long is closed (etcd: ``DefaultConnWriteTimeout``)."""
PEER_STREAM_QUEUE: Final = 4096
"""Messages queued for a stream whose peer does not read. Others are dropped (etcd: ``streamBufSize``)."""

_HEXADECIMAL: Final = [b"%x" % size for size in range(128)]
"""The sizes of short chunks. Compiled code formats only ``%b`` quickly."""

type MakeEncoder = Callable[[], MessageEncoder | MsgAppEncoder]


@final
class OutgoingStream(asyncio.Protocol):
    """The connection of one stream, taken over from the HTTP server after a valid request.

    ``is_writable`` is False from the moment the transport's buffer is full until most of it was written.
    """

    __slots__ = ("_acknowledged", "_head", "_loop", "_lost", "_progress_at", "_transport", "_unsent",
                 "is_writable", "owner")  # fmt: skip

    def __init__(self, head: bytes, lost: Callable[[OutgoingStream], None]) -> None:
        """``head`` is the answer to the request. ``lost`` is called when the connection is lost."""
        self._loop: Final = asyncio.get_running_loop()
        self._lost: Final = lost
        self._transport: asyncio.Transport | None = None
        self._head = head
        self._progress_at = 0.0
        self._acknowledged = 0
        self._unsent = 0
        self.owner: StreamWriter | None = None
        self.is_writable = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the head of the answer. Its body never ends."""
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(high=limits.PEER_STREAM_BUFFER_BYTES)
        self._transport.write(self._head)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.is_writable = False
        self._lost(self)
        if self.owner is not None:
            self.owner.lost(self, exc or "EOF")

    def data_received(self, data: bytes) -> None:
        """Ignore bytes from the peer, which has nothing to send on this connection."""

    def eof_received(self) -> bool:
        """Close the connection, as the peer has closed its side."""
        return False

    def pause_writing(self) -> None:
        """Keep further messages in the queue, because the transport's buffer is full."""
        self.is_writable = False
        self._progress_at = self._loop.time()
        self._unsent = self._size()

    def resume_writing(self) -> None:
        """Write the queued messages, because the transport's buffer has drained."""
        self.is_writable = True
        if self.owner is not None:
            self.owner.flush()

    def write(self, data: bytes) -> None:
        """Write a piece of the body.

        asyncio's own loop and uvloop both pass the bytes to the kernel at once if the socket accepts them. So
        a follower receives them before this turn of the loop ends: after 0.3 ms, measured on a loop that was
        busy for 5 more ms.
        """
        if self._transport is not None:
            size = len(data)
            digits = _HEXADECIMAL[size] if size < len(_HEXADECIMAL) else b"%x" % size
            self._transport.write(b"%b\r\n%b\r\n" % (digits, data))

    def is_stalled(self) -> bool:
        """Return whether the peer has not received a byte for too long. Write a heartbeat after each call.

        TCP's acknowledgements decide, where the kernel reports them. The transport's buffer is a poor
        substitute: it stays empty long after a link has broken, and shrinks only in large steps.
        """
        if self._transport is None:
            return False
        now, unsent = self._loop.time(), self._size()
        acknowledged = acknowledged_bytes(self._transport.get_extra_info("socket"))
        if acknowledged:
            if acknowledged > self._acknowledged:
                self._progress_at, self._acknowledged = now, acknowledged
        elif self.is_writable or unsent < self._unsent:
            self._progress_at, self._unsent = now, unsent
        return now - self._progress_at > PEER_WRITE_SECONDS

    def close(self) -> None:
        """End the response normally if the peer still reads, else drop the connection.

        The writer is not notified.
        """
        self.owner = None
        transport = self._transport
        if transport is None:
            return
        if not self.is_writable:
            transport.abort()
            return
        transport.write(b"0\r\n\r\n")
        transport.close()
        self._loop.call_later(PEER_WRITE_SECONDS, self.abort)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _size(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()


@final
class StreamWriter:
    """One kind of stream to one peer, connected or not.

    Invariant: ``_queue`` is empty unless the stream is connected and its buffer is full. ``_queued_bytes`` is
    the size of the queued entries.
    """

    __slots__ = ("_encoder", "_fields", "_link", "_log", "_make_encoder", "_name", "_queue",
                 "_queued_bytes", "_sent_bytes", "_stats", "_stream", "_type")  # fmt: skip

    def __init__(
        self, link: Link, stream_type: str, make_encoder: MakeEncoder, stats: FollowerStats | None = None
    ) -> None:
        """``stream_type`` is its name in etcd's log. ``stats`` gets the time of each write."""
        self._type: Final = stream_type
        self._link: Final = link
        self._log: Final = link.log
        self._make_encoder: Final = make_encoder
        self._stats: Final = stats
        self._fields: Final = {"stream-writer-type": stream_type, **link.fields}
        self._stream: OutgoingStream | None = None
        self._encoder = make_encoder()
        self._name: Final = link.name
        self._sent_bytes: Final = link.metrics.sent_bytes
        self._queue: list[Message] = []
        self._queued_bytes = 0
        self._log.info("started stream writer with remote peer", link.fields)

    @property
    def is_connected(self) -> bool:
        return self._stream is not None

    def attach(self, stream: OutgoingStream) -> None:
        """Use this connection from now on, and close the previous one."""
        was_open = self._drop()
        self._stream = stream
        stream.owner = self
        self._encoder = self._make_encoder()
        names = {"from": self._link.local_name, "to": self._link.name, "stream-type": self._type}
        self._log.info("set message encoder", names)
        self._link.status.activate()
        if was_open:
            self._log.warn("closed TCP streaming connection with remote peer", self._fields)
        self._log.info("established TCP streaming connection with remote peer", self._fields)

    def push(self, message: Message) -> bool:
        """Queue a message for the next ``flush``. Returns False if the queue is full."""
        if len(self._queue) >= PEER_STREAM_QUEUE:
            return False
        stream = self._stream
        if stream is None or not stream.is_writable:
            size = entries_size(message.entries)
            if self._queued_bytes and self._queued_bytes + size > limits.PEER_STREAM_QUEUE_BYTES:
                return False
            self._queued_bytes += size
        self._queue.append(message)
        return True

    def flush(self) -> None:
        """Write the queued messages until the connection's buffer is full."""
        stream, stats = self._stream, self._stats
        while self._queue and stream is not None and stream.is_writable:
            if self._queued_bytes == 0:
                batch, self._queue = self._queue, []
            else:
                batch = self._take_some()
            began = 0.0 if stats is None else perf_counter()
            self._write(stream, self._encoder.encode(batch))
            if stats is not None:
                stats.succeeded(len(batch), perf_counter() - began)

    def send_heartbeat(self, heartbeat: bytes) -> None:
        """Send a heartbeat, or close the stream if the peer has stopped reading. Call this regularly."""
        stream = self._stream
        if stream is None:
            return
        if stream.is_stalled():
            self._end("heartbeat", "i/o timeout")
        elif stream.is_writable:
            self._write(stream, heartbeat)

    def lost(self, stream: OutgoingStream, reason: BaseException | str) -> None:
        if stream is self._stream:
            self._end("write", reason)

    def stop(self) -> None:
        if self._drop():
            self._log.warn("closed TCP streaming connection with remote peer", self._fields)
        self._log.info("stopped TCP streaming connection with remote peer", self._fields)

    def _write(self, stream: OutgoingStream, data: bytes) -> None:
        stream.write(data)
        self._sent_bytes[self._name] += len(data)

    def _take_some(self) -> list[Message]:
        """Take messages for about one full buffer; the others stay queued."""
        count = size = 0
        while count < len(self._queue) and size < limits.PEER_STREAM_BUFFER_BYTES:
            size += entries_size(self._queue[count].entries)
            count += 1
        batch, self._queue = self._queue[:count], self._queue[count:]
        self._queued_bytes = max(0, self._queued_bytes - size) if self._queue else 0
        return batch

    def _end(self, action: str, reason: BaseException | str) -> None:
        link = self._link
        link.status.deactivate(action, self._type, reason)
        link.metrics.sent_failures[link.name] += 1
        self._drop()
        self._log.warn("lost TCP streaming connection with remote peer", self._fields)

    def _drop(self) -> bool:
        """Close the connection and drop the queued messages. Returns whether there was a connection."""
        stream, self._stream = self._stream, None
        if stream is None:
            return False
        stream.close()
        if self._queue:
            for message in self._queue:
                self._link.member.not_sent(message)
            self._queue.clear()
            self._queued_bytes = 0
            self._link.member.unreachable(self._link.peer_id)
        return True
