"""The sending side of a connection: answers, windows, and data that waits for them (RFC 9113 5.2, 6.9).

A DATA frame is sent if the stream's window, the connection's window and ``send_budget`` allow it. Otherwise
its bytes wait in the stream's :class:`SendQueue`.

``send_budget`` is how many bytes may be sent before the transport has to be checked again. When it is zero,
the connection is congested, and the calls delay further requests. So a client that does not read its answers
cannot make us do work or fill memory.

Large answers use up every new budget, so a streaming call would wait until all of them are sent. Therefore
queued bytes that are sent earn ``stream_credit``. With it, a streaming call may queue as many bytes without a
budget. They take turns with the large answers, and the queues do not grow.

A long event goes to many connections at once. Its pieces count once for all of them (``send_shared``), until
so little of it is left that the stream takes the next message.

A message with deferred pieces (``base/pieces.py``) enters its stream's queue part by part: whenever the queue
is nearly empty, the connection calls ``load``. So its memory does not depend on its size.
"""

import struct
from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import Final, cast

from kvorum.base import limits
from kvorum.base.pieces import Piece, in_memory
from kvorum.net.http2 import frames
from kvorum.net.http2.frames import DEFAULT_MAX_FRAME_SIZE, DEFAULT_WINDOW, MAX_WINDOW
from kvorum.net.http2.streams import CLOSED, HALF_CLOSED, OPEN, ResponseTemplate, SendQueue, Stream
from kvorum.runtime.memory import SharedPool
from kvorum.runtime.piece_reader import PieceReader

MAX_QUEUED_CONTROL_BYTES: Final = 64 * 1024
"""Acks and resets queued for a client that does not read (CVE-2019-9512, -9514, -9515). Beyond it the server
stops reading from that client."""
REMEMBERED_RESETS: Final = 1024
"""Streams reset by the server whose late frames are ignored instead of answered (RFC 9113 5.4.2)."""

_MESSAGE_PREFIX: Final = 5
"""Bytes before the content of a message (gRPC over HTTP/2, "Length-Prefixed-Message")."""
_PACK_FRAME: Final = struct.Struct(">IBI").pack
"""Packs a DATA frame's header."""
_PACK_PREFIX: Final = struct.Struct(">BI").pack
_PREFIXES: Final = tuple(_PACK_PREFIX(0, size) for size in range(512))
_SEND_BUDGET: Final = limits.SEND_BUFFER_BYTES
_STREAM_BUFFER: Final = limits.STREAM_SEND_BUFFER_BYTES
_PIECE_BYTES: Final = 256
"""What each piece of a shared message costs a stream. A reference is smaller, but it takes time to free."""
_MAX_LOADING: Final = 4
"""Messages with deferred pieces that a connection sends at once. Further large answers wait for them."""
_PARTS_PER_LOAD: Final = 4
_END_HEADERS: Final = frames.END_HEADERS
_END_STREAM: Final = frames.END_STREAM


def _queue_of(stream: Stream) -> SendQueue:
    outgoing = stream.outgoing
    if outgoing is None:
        outgoing = stream.outgoing = SendQueue()
    assert outgoing.trailers is None, "message after trailers"
    return outgoing


def _release_sent_part(chunks: deque[bytes | memoryview]) -> None:
    """Copy the rest of the first chunk if most of it is sent. A view keeps the whole chunk in memory."""
    first = chunks[0]
    if isinstance(first, memoryview) and 2 * len(first) < len(cast("bytes", first.obj)):
        chunks[0] = bytes(first)


class Outbound:
    """What a connection has to send.

    Invariants, checked by ``check_sending``: ``streams`` contains no closed stream. ``unsent`` is the sum of
    all ``outgoing.size``, and of the memory of the readers in ``loading``. These have the rest of their
    streams' last messages. Every stream that could send is in ``sendable``.

    ``shared`` counts the shared pieces of all connections. ``shared_bytes`` is the size of those that this
    one refers to. ``shared_saving`` is the part of ``unsent`` that needs no memory besides them.

    ``headers`` is the memory for the headers of the open streams that share them with no other stream.
    ``header_bytes`` is its sum.

    ``table_announced`` is False if the client asked for a smaller HPACK table and our next header block has
    to confirm it. ``answers`` counts the frames of answers. ``queued_control`` counts the bytes other than
    DATA since the last flush.
    """

    __slots__ = (
        "answers", "header_bytes", "headers", "initial_send_window", "loading", "out", "paused",
        "peer_frame_size", "peer_header_list", "queued_control", "reset_ids", "send_budget", "send_window",
        "sendable", "shared", "shared_bytes", "shared_saving", "stream_credit", "streams", "table_announced",
        "template", "unsent",
    )  # fmt: skip

    def __init__(self, template: ResponseTemplate) -> None:
        self.template: Final = template
        self.streams: dict[int, Stream] = {}
        self.headers: dict[int, int] = {}
        self.header_bytes = 0
        self.reset_ids: dict[int, None] = {}
        self.answers = 0
        self.send_window: int = DEFAULT_WINDOW
        self.initial_send_window: int = DEFAULT_WINDOW
        self.peer_frame_size: int = DEFAULT_MAX_FRAME_SIZE
        self.peer_header_list: int = MAX_WINDOW
        self.sendable: OrderedDict[Stream, None] = OrderedDict()
        self.loading: dict[Stream, PieceReader] = {}
        self.unsent = 0
        self.shared = SharedPool()
        self.shared_bytes = 0
        self.shared_saving = 0
        self.send_budget: int = _SEND_BUDGET
        self.stream_credit = 0
        self.paused = False
        self.table_announced = True
        self.out: list[bytes | memoryview] = []
        self.queued_control = 0

    def respond(self, stream: Stream, message: bytes) -> None:
        """Answer with one message, using the connection's ResponseTemplate, and close the stream."""
        length = len(message)
        size = length + _MESSAGE_PREFIX
        if (
            size <= stream.send_window
            and size <= self.send_window
            and size <= self.send_budget
            and size <= self.peer_frame_size
            and self.table_announced
            and stream.state == HALF_CLOSED
        ):
            self.send_window -= size
            self.send_budget -= size
            self.answers += 1
            stream_id = stream.id
            template = self.template
            self.out += (
                template.pack_head(
                    template.head_start, stream_id, template.headers, size << 8, 0, stream_id, 0, length
                ),
                message,
                template.pack_tail(template.tail_start, stream_id, template.trailers),
            )
            stream.state = CLOSED
            del self.streams[stream_id]
            if self.headers:
                self._release_headers(stream_id)
            return
        if stream.state == CLOSED:
            return
        if self.unsent >= limits.MAX_UNSENT_BYTES and stream.request.path in self.template.refusable:
            self._finish(stream, self.template.overflow)
            return
        self.send_headers(stream, self.template.headers)
        self.send_messages(stream, [message])
        self.send_trailers(stream, self.template.trailers)

    def respond_in_pieces(self, stream: Stream, pieces: Sequence[Piece], length: int) -> None:
        """Answer as ``respond`` does, with a message of ``length`` bytes that is never joined in memory."""
        if stream.state == CLOSED:
            return
        if self.unsent >= limits.MAX_UNSENT_BYTES and stream.request.path in self.template.refusable:
            self._finish(stream, self.template.overflow)
            return
        self.send_headers(stream, self.template.headers)
        self.send_pieces(stream, pieces, length)
        self.send_trailers(stream, self.template.trailers)

    def send_shared(self, stream: Stream, head: bytes, pieces: list[bytes], size: int) -> None:
        """Send one large message of ``head`` and ``pieces``, which have ``size`` bytes and may be shared."""
        own = self.unsent_of(stream) + len(head) + _PIECE_BYTES * len(pieces)
        self.send_pieces(stream, [head, *pieces], len(head) + size)
        outgoing = stream.outgoing
        if outgoing is not None and outgoing.size >= _STREAM_BUFFER:
            assert outgoing.shared is None, "the stream had no room for a message"
            outgoing.shared = pieces, size, own
            self.shared.share(pieces)
            self.shared_bytes += size
            self.shared_saving += outgoing.size - own

    def unshare_all(self) -> None:
        """Remove this connection's pieces from ``shared``, because it is cut."""
        for stream in self.streams.values():
            if stream.outgoing is not None:
                self._unshare(stream.outgoing)

    def _unshare(self, outgoing: SendQueue) -> None:
        if outgoing.shared is not None:
            pieces, size, own = outgoing.shared
            outgoing.shared = None
            self.shared.unshare(pieces)
            self.shared_bytes -= size
            self.shared_saving -= outgoing.size - own

    def send_pieces(self, stream: Stream, pieces: Sequence[Piece], length: int) -> None:
        """Send one large message as ``send_messages`` does, without joining or copying its pieces.

        If some of them are deferred, it must be the stream's last message.
        """
        if stream.state == CLOSED:
            return
        outgoing = _queue_of(stream)
        outgoing.chunks.append(_PACK_PREFIX(0, length))
        ready = in_memory(pieces)
        if len(ready) == len(pieces):
            outgoing.chunks.extend(ready)
            self._queue(stream, outgoing, length + _MESSAGE_PREFIX)
        else:
            rest = self.loading[stream] = PieceReader(pieces)
            self.unsent += rest.memory_bytes
            self._queue(stream, outgoing, _MESSAGE_PREFIX)

    def next_to_load(self) -> Stream | None:
        """Return the stream whose turn it is for ``load``, or None if all of them have enough data queued."""
        for stream in self.loading:
            if self.unsent_of(stream) < _STREAM_BUFFER:
                return stream
        return None

    def load(self, stream: Stream) -> None:
        """Queue the next parts of a message with deferred pieces.

        Raises:
            EtcdError: the message cannot be completed. The caller must call ``break_off``.
        """
        outgoing, rest = stream.outgoing, self.loading.pop(stream)
        assert outgoing is not None, "the message has begun"
        self.loading[stream] = rest  # behind the others
        for _ in range(_PARTS_PER_LOAD):
            before = rest.memory_bytes
            part = rest.read(min(min(stream.send_window, self.send_window), self.send_budget))
            self.unsent += rest.memory_bytes - before
            is_last = rest.done
            if is_last:
                self._stop_loading(stream)
            outgoing.chunks.append(part)
            self._queue(stream, outgoing, len(part))
            if is_last or outgoing.size >= _STREAM_BUFFER:
                break

    def break_off(self, stream: Stream, trailers: bytes) -> None:
        """End a stream within a message. It is shorter than its prefix says, so no client uses it."""
        self._finish(stream, trailers)

    def _stop_loading(self, stream: Stream) -> None:
        rest = self.loading.pop(stream, None)
        if rest is not None:
            self.unsent -= rest.memory_bytes
            rest.close()

    def _queue(self, stream: Stream, outgoing: SendQueue, size: int) -> None:
        """Count what was added to a stream's queue, and send what is allowed."""
        outgoing.size += size
        self.unsent += size
        self._enqueue(stream, outgoing)
        self._pump()
        if self.send_window <= 0:
            self._refresh_send_budget()

    def send_headers(self, stream: Stream, block: bytes) -> None:
        if stream.state != CLOSED:
            self._header_frame(stream.id, block, _END_HEADERS)

    def send_messages(self, stream: Stream, messages: list[bytes]) -> None:
        """Send uncompressed messages, which share DATA frames, now or when windows and budget allow it."""
        parts: list[bytes] = []
        size = 0
        for message in messages:
            parts.append(_prefix(len(message)))
            parts.append(message)
            size += _MESSAGE_PREFIX + len(message)
        if not size or stream.state == CLOSED:
            return
        outgoing = stream.outgoing
        if (  # one frame, without a copy, if they fit and nothing else waits
            (outgoing is None or not outgoing.size)
            and size <= stream.send_window
            and size <= self.send_window
            and size <= self.send_budget
            and size <= self.peer_frame_size
        ):
            stream.send_window -= size
            self.send_window -= size
            self.send_budget -= size
            self.answers += 1
            self.out.append(_PACK_FRAME(size << 8, 0, stream.id))
            self.out += parts
        else:
            outgoing = _queue_of(stream)
            outgoing.chunks.extend(parts)
            self._queue(stream, outgoing, size)

    def send_trailers(self, stream: Stream, block: bytes) -> None:
        """Send the trailers (HEADERS with END_STREAM) after all queued data, and close the stream."""
        if stream.state == CLOSED:
            return
        outgoing = stream.outgoing
        if outgoing is not None and (outgoing.size or stream in self.loading):
            assert outgoing.trailers is None, "trailers twice"
            outgoing.trailers = block
            return
        self._finish(stream, block)

    def send_content(self, stream: Stream, content: bytes) -> None:
        """Send bytes of an answer that is not gRPC, now or when windows and budget allow it."""
        if stream.state != CLOSED and content:
            outgoing = _queue_of(stream)
            outgoing.chunks.append(content)
            self._queue(stream, outgoing, len(content))

    def end_content(self, stream: Stream) -> None:
        """End such an answer without trailers. When all is sent, the stream gets ``aborted(NO_ERROR)``."""
        self.send_trailers(stream, b"")

    def reset(self, stream: Stream, code: int) -> None:
        """Send RST_STREAM. The call is not notified."""
        if stream.state == CLOSED:
            return
        self._control(frames.rst_stream_frame(stream.id, code))
        self._remember_reset(stream.id)
        self._close(stream)

    def unsent_of(self, stream: Stream) -> int:
        return stream.outgoing.size if stream.outgoing is not None else 0

    @property
    def used_budget(self) -> int:
        """Roughly the bytes of DATA in ``out``."""
        return _SEND_BUDGET - self.send_budget

    @property
    def congested(self) -> bool:
        """Whether further requests should wait, because their answers could not be sent."""
        return (
            self.send_budget <= 0 or self.unsent > limits.CONGESTED_BYTES or len(self.loading) >= _MAX_LOADING
        )

    @property
    def takes_stream_messages(self) -> bool:
        """Whether streaming calls may queue messages."""
        return self.send_budget > 0 or self.stream_credit > 0

    @property
    def must_flush(self) -> bool:
        """Whether so many control frames are queued that the client's next frames should wait."""
        return self.queued_control > MAX_QUEUED_CONTROL_BYTES

    @property
    def stop_reading(self) -> bool:
        """Whether the client makes us queue control frames without reading them."""
        return self.paused and self.must_flush

    def flushed(self, paused: bool) -> None:
        """Note that ``out`` was written to the transport. ``paused``: the transport's buffer is full."""
        self.paused = paused
        self.queued_control = 0
        self._refresh_send_budget()
        if self.sendable:
            self._pump()

    def set_paused(self, paused: bool) -> None:
        """Note that the transport's buffer is full, or has drained."""
        self.paused = paused
        self._refresh_send_budget()
        if self.sendable:
            self._pump()

    def _control(self, data: bytes) -> None:
        self.out.append(data)
        self.queued_control += len(data)

    def _header_frame(self, stream_id: int, block: bytes, flags: int) -> None:
        if not self.table_announced:
            block = b"\x20" + block
            self.table_announced = True
        self.answers += 1
        kind: int = frames.HEADERS
        while len(block) > DEFAULT_MAX_FRAME_SIZE:
            self._control(frames.frame(kind, flags & _END_STREAM, stream_id, block[:DEFAULT_MAX_FRAME_SIZE]))
            kind, flags, block = frames.CONTINUATION, _END_HEADERS, block[DEFAULT_MAX_FRAME_SIZE:]
        self._control(frames.frame(kind, flags, stream_id, block))

    def _refresh_send_budget(self) -> None:
        if self.paused:
            self.send_budget = 0
        elif self.send_window <= 0:
            self.send_budget = max(0, _SEND_BUDGET - self.unsent)
        else:
            self.send_budget = _SEND_BUDGET

    def _enqueue(self, stream: Stream, outgoing: SendQueue) -> None:
        if outgoing.size and stream.send_window > 0:
            self.sendable[stream] = None

    def _pump(self) -> None:
        """Send what windows and budget allow, one frame of each stream in turn."""
        sendable = self.sendable
        if not sendable:
            return
        unfinished: dict[SendQueue, None] = {}
        while sendable and self.send_budget > 0 and self.send_window > 0:
            stream = sendable.popitem(last=False)[0]
            outgoing = stream.outgoing
            assert outgoing is not None, "a closed stream is not sendable"
            if stream.send_window <= 0:
                continue
            self._data_frame(stream, outgoing)
            if outgoing.size:
                unfinished[outgoing] = None
                self._enqueue(stream, outgoing)
            elif outgoing.trailers is not None and stream not in self.loading:
                self._finish(stream, outgoing.trailers)
        for queue in unfinished:
            if queue.size and queue.shared is None:
                _release_sent_part(queue.chunks)

    def _data_frame(self, stream: Stream, outgoing: SendQueue) -> None:
        room = min(min(stream.send_window, self.send_window), self.send_budget)  # mypyc compiles only pairs
        size = min(min(outgoing.size, room), self.peer_frame_size)
        before = outgoing.size
        stream.send_window -= size
        self.send_window -= size
        self.send_budget -= size
        self.unsent -= size
        outgoing.size -= size
        self.stream_credit = min(self.stream_credit + size, _STREAM_BUFFER)
        self.answers += 1
        self.out.append(_PACK_FRAME(size << 8, 0, stream.id))
        chunks = outgoing.chunks
        while size:
            chunk = chunks.popleft()
            length = len(chunk)
            if length > size:
                view = memoryview(chunk) if isinstance(chunk, bytes) else chunk
                self.out.append(view[:size])
                chunks.appendleft(view[size:])
                break
            self.out.append(chunk)
            size -= length
        if outgoing.shared is not None:
            self.shared_saving -= before - outgoing.size
            if outgoing.size < _STREAM_BUFFER:
                self._unshare(outgoing)
        if outgoing.trailers is None and outgoing.size < _STREAM_BUFFER <= before:
            stream.writable()

    def _finish(self, stream: Stream, trailers: bytes) -> None:
        if trailers:
            self._header_frame(stream.id, trailers, _END_HEADERS | _END_STREAM)
        else:
            self._control(frames.frame(frames.DATA, _END_STREAM, stream.id, b""))
        if stream.state == OPEN:
            self._control(frames.rst_stream_frame(stream.id, frames.NO_ERROR))
            self._remember_reset(stream.id)
        self._close(stream)
        if not trailers:
            stream.aborted(frames.NO_ERROR)

    def _close(self, stream: Stream) -> None:
        stream.state = CLOSED
        self.streams.pop(stream.id, None)
        self._release_headers(stream.id)
        outgoing = stream.outgoing
        if outgoing is not None:
            self.sendable.pop(stream, None)
            self._unshare(outgoing)
            self._stop_loading(stream)
            self.unsent -= outgoing.size
            stream.outgoing = None

    def hold_headers(self, stream_id: int, size: int) -> None:
        """Count the memory for a stream's headers until the stream ends."""
        self.headers[stream_id] = size
        self.header_bytes += size

    def _release_headers(self, stream_id: int) -> None:
        self.header_bytes -= self.headers.pop(stream_id, 0)

    def _remember_reset(self, stream_id: int) -> None:
        self.reset_ids[stream_id] = None
        if len(self.reset_ids) > REMEMBERED_RESETS:
            del self.reset_ids[next(iter(self.reset_ids))]

    def check_sending(self) -> None:
        assert len(self.reset_ids) <= REMEMBERED_RESETS
        assert self.headers.keys() <= self.streams.keys()
        assert self.header_bytes == sum(self.headers.values())
        assert self.send_window >= 0
        assert all(stream.id in self.streams for stream in self.loading)
        unsent, saving = sum(rest.memory_bytes for rest in self.loading.values()), 0
        for stream_id, stream in self.streams.items():
            assert stream.id == stream_id
            assert stream.state != CLOSED
            outgoing = stream.outgoing
            if outgoing is not None:
                assert outgoing.size == sum(len(chunk) for chunk in outgoing.chunks)
                unsent += outgoing.size
                saving += 0 if outgoing.shared is None else outgoing.size - outgoing.shared[2]
                assert stream in self.sendable or not outgoing.size or stream.send_window <= 0
        assert all(stream.id in self.streams and stream.outgoing is not None for stream in self.sendable)
        assert (unsent, saving) == (self.unsent, self.shared_saving)


def _prefix(size: int) -> bytes:
    return _PREFIXES[size] if size < 512 else _PACK_PREFIX(0, size)
