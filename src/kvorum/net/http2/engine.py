"""The server side of an HTTP/2 connection (RFC 9113), without socket and clock.

``receive`` takes bytes and the time, and calls methods of the streams, at once and in order. Answers are
method calls on the engine. Their bytes collect in ``out``. Once per turn of the event loop, the connection
(``net/grpc/protocol.py``) writes ``out`` to the transport and calls ``flushed``.

Flow control:

* **Receiving.** The connection's window is reopened as bytes arrive. A stream's window is reopened when the
  call reports ``consumed`` or asks for a ``grant``. So the call, which knows the message sizes, decides how
  much a client can make us buffer. A window that is used up never keeps consumed bytes back.
* **Sending.** See ``outbound.py``: data that does not fit into the windows or the transport waits, and a
  congested connection delays further requests.

Speed: ``_frames`` makes one pass over the buffer and creates no frame objects. A request whose header block
was seen before costs one dictionary lookup and one object. A block with a new ``grpc-timeout`` is decoded,
and a second lookup finds the request by its other fields. ``respond`` sends headers, message and trailers as
one packed piece. Unusual frames go to slower methods, which check everything.

The rules are from RFC 9113; comments cite the sections. A stream error resets the stream. A connection error
(:class:`ConnectionFailed` inside, ``terminated`` outside) sends GOAWAY.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.base import limits
from kvorum.net.http2 import frames
from kvorum.net.http2.control_frames import ConnectionControl
from kvorum.net.http2.frames import (
    CLIENT_PREFACE,
    DEFAULT_WINDOW,
    ENHANCE_YOUR_CALM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    HEADER_SIZE,
    PROTOCOL_ERROR,
    REFUSED_STREAM,
    STREAM_CLOSED,
    ConnectionFailed,
)
from kvorum.net.http2.header_blocks import Field, HeaderDecoder
from kvorum.net.http2.requests import (
    NO_CONTENT_LENGTH,
    Malformed,
    Request,
    build_request,
    check_trailers,
    split_timeout,
)
from kvorum.net.http2.streams import HALF_CLOSED, OPEN, ReceiveWindow, ResponseTemplate, StreamFactory
from kvorum.telemetry.closed_connections import count_closed

MAX_CONTINUATION_FRAMES: Final = 32
"""Frames of one header block. A client could otherwise cause work with small or empty CONTINUATION frames."""
HEADER_CACHE_FIELDS: Final = 24
"""Blocks with more fields are not cached: 500 of them can be 500 bytes, and need 40 KB. Clients send 12."""
CONNECTION_RECEIVE_WINDOW: Final = 16 * 1024 * 1024
"""Bytes that a client may send on a connection before it has to wait for a WINDOW_UPDATE. The window reopens
as bytes arrive: MAX_UNFINISHED_BYTES and the streams' own windows bound the memory."""

_FIELD_BYTES: Final = 80
"""Memory for a header field, besides its text."""
_CACHED_BLOCK_BYTES: Final = limits.HEADER_CACHE_BLOCK_BYTES
_SETTLE_SECONDS: Final = 0.5
"""A client may cancel any number of calls that are this old. The limit on open streams bounds their rate."""
_MAX_FIELDS: Final = limits.MAX_HEADER_FIELDS
_DATA: Final = frames.DATA
_HEADERS: Final = frames.HEADERS
_CONTINUATION: Final = frames.CONTINUATION
_END_STREAM: Final = frames.END_STREAM
_END_HEADERS: Final = frames.END_HEADERS
_PADDED: Final = frames.PADDED
_PLAIN_HEADERS_MASK: Final = frames.END_HEADERS | frames.PADDED | frames.PRIORITY_FLAG
_UNPACK_HEADER: Final = frames.FRAME_HEADER.unpack_from


@final
class Engine(ConnectionControl):
    """One connection: the receiving side. The base classes send answers and handle control frames.

    Invariants (``check_invariants``): there are at most ``max_streams`` open streams, and no id is above
    ``last_id``. The caches stay within their bounds.
    """

    __slots__ = (
        "block", "block_flags", "block_frames", "block_stream", "blocks", "blocks_version", "buffer",
        "decoder", "known_requests", "max_streams", "needed", "preface", "receive_window",
        "seen_settings", "stream_factory",
    )  # fmt: skip

    def __init__(
        self,
        stream_factory: StreamFactory,
        template: ResponseTemplate,
        max_streams: int,
        keepalive_min_seconds: float,
        now: float,
    ) -> None:
        super().__init__(template, keepalive_min_seconds, now)
        self.stream_factory = stream_factory
        self.max_streams: Final = max_streams
        # Receiving.
        self.preface = True
        self.buffer: Final = bytearray()
        self.needed = len(CLIENT_PREFACE)
        self.seen_settings = False
        self.receive_window: int = CONNECTION_RECEIVE_WINDOW
        # Header blocks.
        self.decoder: Final = HeaderDecoder(limits.MAX_HEADER_LIST_BYTES)
        self.known_requests: Final[dict[tuple[Field, ...], Request]] = {}
        """By their fields without the timeout. Changes of the HPACK table do not affect them."""
        self.blocks: Final[dict[bytes, tuple[Request, float]]] = {}
        """Known requests and their timeouts, by the blocks that mean them while the table is unchanged."""
        self.blocks_version = 0
        self.block: bytearray | None = None
        self.block_stream = 0
        self.block_flags = 0
        self.block_frames = 0
        # The server's preface (RFC 9113 3.4).
        settings = {
            frames.SETTINGS_MAX_CONCURRENT_STREAMS: max_streams,
            frames.SETTINGS_MAX_HEADER_LIST_SIZE: limits.MAX_HEADER_LIST_BYTES,
        }
        self.out.append(frames.settings_frame(settings))
        self.out.append(frames.window_update_frame(0, CONNECTION_RECEIVE_WINDOW - DEFAULT_WINDOW))

    # -- the end -------------------------------------------------------------------------------------------

    def terminate(self, code: int, reason: str) -> None:
        """Send GOAWAY for a connection error (RFC 9113 5.4.1) and abort every stream. The caller closes."""
        if self.terminated:
            return
        self.terminated = True
        self.why = reason
        self.out.append(frames.goaway_frame(self.last_id, code, reason.encode()))
        self.lost()

    def lost(self) -> None:
        """Abort every stream, because the transport is closed or about to be."""
        self.terminated = True
        streams = list(self.streams.values())
        for stream in streams:
            self._close(stream)
        if streams:
            self.stream_factory.lost(streams)

    # -- bytes in ------------------------------------------------------------------------------------------

    def receive(
        self,
        data: bytes,
        now: float,
        has_time: Callable[[], bool] = lambda: True,
        pos: int = 0,
        piece_bytes: int = 1 << 30,
    ) -> int:
        """Handle bytes that the transport read at ``now`` (seconds). Invalid bytes never raise.

        This handles the frames that begin in the ``piece_bytes`` after ``pos``, as long as there is time. It
        returns the position from which ``data`` must be passed again, before any other bytes.
        """
        end = len(data)
        if self.terminated:
            return end
        self.now = now
        if now >= self.settles_at:
            self.settled_id, self.settles_at = self.last_id, now + _SETTLE_SECONDS
        buffer = self.buffer
        until = pos + piece_bytes
        try:
            while buffer and pos < end:  # first the frame that an earlier read has begun
                stop = min(end, pos + self.needed - len(buffer))
                buffer += memoryview(data)[pos:stop]
                pos = stop
                if len(buffer) == self.needed:
                    whole = bytes(buffer)
                    buffer.clear()
                    self._handle(whole, 0, len(whole), has_time)
                    if not buffer and not has_time():
                        until = pos
            if pos < end and pos < until:
                pos = self._handle(data, pos, until, has_time)
        except ConnectionFailed as error:
            self.block = None
            self.terminate(error.code, error.reason)
            return end
        return pos

    def _handle(self, data: bytes, start: int, until: int, has_time: Callable[[], bool]) -> int:
        """Handle the frames that begin before ``until``, and buffer an incomplete one. Returns as above."""
        pos = self._preface(data, start) if self.preface else start
        has_stopped = False
        if not self.preface:
            pos, has_stopped = self._frames(data, pos, until, has_time)
        if self.receive_window < CONNECTION_RECEIVE_WINDOW // 2:
            self._control(frames.window_update_frame(0, CONNECTION_RECEIVE_WINDOW - self.receive_window))
            self.receive_window = CONNECTION_RECEIVE_WINDOW
        if has_stopped or pos == len(data):
            return pos
        self.buffer.extend(memoryview(data)[pos:])
        return len(data)

    def _preface(self, data: bytes, pos: int) -> int:
        """Check the client's preface (RFC 9113 3.4). Returns the position after it, if it is complete."""
        got = data[pos : pos + len(CLIENT_PREFACE)]
        if not CLIENT_PREFACE.startswith(got):
            raise ConnectionFailed(PROTOCOL_ERROR, "no HTTP/2 preface")
        if len(got) < len(CLIENT_PREFACE):
            return pos
        self.preface = False
        return pos + len(got)

    def _frames(self, data: bytes, pos: int, until: int, has_time: Callable[[], bool]) -> tuple[int, bool]:
        """Handle complete frames from ``pos`` on. Returns the next position, and whether it stopped early."""
        end = len(data)
        streams, blocks = self.streams, self.blocks
        limit = end - HEADER_SIZE
        self.needed = HEADER_SIZE
        while pos <= limit:
            header: tuple[int, int, int] = _UNPACK_HEADER(data, pos)
            word, flags, stream_id = header
            start = pos + HEADER_SIZE
            stop = start + (word >> 8)
            if word > 0x4000FF:  # DEFAULT_MAX_FRAME_SIZE << 8 | any type
                raise ConnectionFailed(FRAME_SIZE_ERROR, "frame larger than SETTINGS_MAX_FRAME_SIZE")
            if stop > end:
                self.needed = stop - pos
                break
            kind = word & 0xFF
            if self.block is not None or not self.seen_settings:
                self._check_order(kind, flags, stream_id)
            if kind == _DATA:
                stream = streams.get(stream_id)
                if (
                    stream is not None
                    and flags == _END_STREAM
                    and stream.state == OPEN
                    and stream.incoming is None
                    and stream.request.content_length in (NO_CONTENT_LENGTH, stop - start)
                ):  # the usual request: its only DATA frame, which always fits into the stream's window
                    self.receive_window -= stop - start
                    stream.state = HALF_CLOSED
                    stream.data(data, start, stop, True)
                else:
                    self._data(data, start, stop, flags, stream_id & 0x7FFFFFFF)
            elif kind == _HEADERS:
                known = blocks.get(data[start:stop]) if blocks else None
                if (
                    known is not None
                    and flags & _PLAIN_HEADERS_MASK == _END_HEADERS
                    and stream_id == self.last_id + 2
                    and len(streams) < self.max_streams
                    and not self.draining
                ):
                    self.last_id = stream_id
                    request, timeout_seconds = known
                    self._open(stream_id, request, timeout_seconds, flags)
                    if not (request.announce or flags & _END_STREAM):  # no handler has run
                        pos = stop
                        continue
                else:
                    self._headers(data, start, stop, flags, stream_id & 0x7FFFFFFF)
            elif kind == _CONTINUATION:
                self._continuation(data, start, stop, flags)
            else:
                self._control_frame(kind, data, start, stop, flags, stream_id & 0x7FFFFFFF)
            pos = stop
            if pos <= limit and (pos >= until or not has_time()):  # even an empty frame can run a handler
                return pos, True
        return pos, False

    def _check_order(self, kind: int, flags: int, stream_id: int) -> None:
        """Check the frame type in the two places where only one type may follow (RFC 9113 3.4 and 6.10)."""
        if not self.seen_settings:
            if kind != frames.SETTINGS or flags & frames.ACK:
                raise ConnectionFailed(PROTOCOL_ERROR, "the first frame must be SETTINGS")
            self.seen_settings = True
        elif kind != _CONTINUATION or stream_id & 0x7FFFFFFF != self.block_stream:
            raise ConnectionFailed(PROTOCOL_ERROR, "frame inside a header block")

    # -- DATA ----------------------------------------------------------------------------------------------

    def _data(self, data: bytes, start: int, stop: int, flags: int, stream_id: int) -> None:
        """Handle any DATA frame (RFC 9113 6.1)."""
        length = stop - start
        self.receive_window -= length
        if self.receive_window < 0:
            raise ConnectionFailed(FLOW_CONTROL_ERROR, "connection window exceeded")
        if stream_id == 0:
            raise ConnectionFailed(PROTOCOL_ERROR, "DATA on stream 0")
        if flags & _PADDED:
            start, stop = frames.unpad(data, start, stop)
        stream = self.streams.get(stream_id)
        if stream is None:
            self._frame_on_closed(stream_id, "DATA")
            return
        if stream.state != OPEN:
            self._stream_error(stream_id, STREAM_CLOSED)
            return
        ended = bool(flags & _END_STREAM)
        content = stop - start
        if not content and not ended:
            self._count_useless()
        incoming = stream.incoming
        if incoming is None:
            incoming = stream.incoming = ReceiveWindow()
        incoming.window -= length
        if incoming.window < 0:
            self._stream_error(stream_id, FLOW_CONTROL_ERROR)
            return
        incoming.total += content
        expected = stream.request.content_length
        if expected != NO_CONTENT_LENGTH and (
            incoming.total > expected or (ended and incoming.total != expected)
        ):
            self._stream_error(stream_id, PROTOCOL_ERROR)  # 8.1.1
            return
        if ended:
            stream.state = HALF_CLOSED
        elif length > content or incoming.window <= frames.END_WINDOW:
            self.consumed(stream, length - content)
        stream.data(data, start, stop, ended)

    # -- HEADERS -------------------------------------------------------------------------------------------

    def _headers(self, data: bytes, start: int, stop: int, flags: int, stream_id: int) -> None:
        """Handle any HEADERS frame (RFC 9113 6.2)."""
        if stream_id == 0:
            raise ConnectionFailed(PROTOCOL_ERROR, "HEADERS on stream 0")
        if flags & (_PADDED | frames.PRIORITY_FLAG):
            start, stop = frames.unwrap(data, start, stop, flags)
        if flags & _END_HEADERS:
            self._header_block(data[start:stop], flags, stream_id)
            return
        self.block = bytearray(data[start:stop])
        self.block_stream = stream_id
        self.block_flags = flags
        self.block_frames = 1

    def _continuation(self, data: bytes, start: int, stop: int, flags: int) -> None:
        """Handle CONTINUATION (RFC 9113 6.10). ``_check_order`` has already checked its place."""
        block = self.block
        if block is None:
            raise ConnectionFailed(PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        self.block_frames += 1
        if (
            len(block) + stop - start > limits.MAX_HEADER_BLOCK_BYTES
            or self.block_frames > MAX_CONTINUATION_FRAMES
        ):
            count_closed("header_size")
            raise ConnectionFailed(ENHANCE_YOUR_CALM, "header block too large")
        block += memoryview(data)[start:stop]
        if flags & _END_HEADERS:
            self.block = None
            self._header_block(bytes(block), self.block_flags, self.block_stream)

    def _header_block(self, block: bytes, flags: int, stream_id: int) -> None:
        """Decode a complete header block and use it.

        A block is decoded even if its stream is refused, because it can change the HPACK table.
        """
        fields = self.decoder.decode(block)
        has_changed_table = self.blocks_version != self.decoder.changes
        if has_changed_table:
            self.blocks_version = self.decoder.changes
            self.blocks.clear()
        if stream_id <= self.last_id:
            self._trailers(stream_id, fields, bool(flags & _END_STREAM))
            return
        if not self._accept_stream(stream_id):
            return
        if fields is None or len(fields) > _MAX_FIELDS:
            self._refuse(stream_id, ENHANCE_YOUR_CALM)
            return
        size = self.decoder.list_size
        is_cached = size <= _CACHED_BLOCK_BYTES and len(fields) <= HEADER_CACHE_FIELDS
        try:
            request, timeout_seconds = self._request_of(fields, is_cached)
        except Malformed:
            self._refuse(stream_id, PROTOCOL_ERROR)
            return
        if not is_cached:
            self.hold_headers(stream_id, size + _FIELD_BYTES * len(fields))
        elif not has_changed_table and len(block) <= _CACHED_BLOCK_BYTES:
            if len(self.blocks) >= limits.HEADER_CACHE_ENTRIES:
                self.blocks.clear()
            self.blocks[block] = request, timeout_seconds
        self._open(stream_id, request, timeout_seconds, flags)

    def _request_of(self, fields: list[Field], is_cached: bool) -> tuple[Request, float]:
        """Return the request, which earlier streams may share, and its timeout or 0. Raises Malformed."""
        common, timeout_seconds = split_timeout(fields)
        key = tuple(common)
        request = self.known_requests.get(key)
        if request is None:
            request = build_request(common)
            if timeout_seconds and not request.is_grpc:  # an HTTP route reads the field itself
                request, key, timeout_seconds = build_request(fields), tuple(fields), 0.0
            self.stream_factory.prepare(request)
            if is_cached:
                if len(self.known_requests) >= limits.HEADER_CACHE_ENTRIES:
                    self.known_requests.clear()
                    self.blocks.clear()
                self.known_requests[key] = request
        return request, timeout_seconds

    def _open(self, stream_id: int, request: Request, timeout_seconds: float, flags: int) -> None:
        self.requests += 1
        stream = self.stream_factory.new_stream(stream_id, request, self.initial_send_window, timeout_seconds)
        self.streams[stream_id] = stream
        if request.announce:
            stream.opened()
        if flags & _END_STREAM and stream.state == OPEN:
            stream.state = HALF_CLOSED
            if stream.request.content_length > 0:
                self._stream_error(stream_id, PROTOCOL_ERROR)
            else:
                stream.data(b"", 0, 0, True)

    def _accept_stream(self, stream_id: int) -> bool:
        """Return whether this id may open a stream (RFC 9113 5.1.1, 5.1.2, 6.8). If not, refuse it."""
        if not stream_id & 1:
            raise ConnectionFailed(PROTOCOL_ERROR, "even stream id")
        if stream_id > self.last_id + 2:
            self.gaps.append((self.last_id + 2 - (self.last_id == 0), stream_id - 2))
        self.last_id = stream_id
        if stream_id > self.final_id:
            return False
        if len(self.streams) >= self.max_streams:
            self._refuse(stream_id, REFUSED_STREAM)
            return False
        return True

    def _trailers(self, stream_id: int, fields: list[Field] | None, ended: bool) -> None:
        """Handle a header block on a stream that exists or existed."""
        stream = self.streams.get(stream_id)
        if stream is None:
            self._headers_on_closed(stream_id)
            return
        if stream.state != OPEN:
            self._stream_error(stream_id, STREAM_CLOSED)
            return
        if fields is None or not ended:
            self._stream_error(stream_id, PROTOCOL_ERROR if fields is not None else ENHANCE_YOUR_CALM)
            return
        try:
            check_trailers(fields)
        except Malformed:
            self._stream_error(stream_id, PROTOCOL_ERROR)
            return
        expected = stream.request.content_length
        total = stream.incoming.total if stream.incoming is not None else 0
        if expected not in (NO_CONTENT_LENGTH, total):
            self._stream_error(stream_id, PROTOCOL_ERROR)
            return
        stream.state = HALF_CLOSED
        stream.data(b"", 0, 0, True)

    def check_invariants(self) -> None:
        self.check_sending()
        self.decoder.check_invariants()
        assert len(self.streams) <= self.max_streams
        assert len(self.blocks) <= limits.HEADER_CACHE_ENTRIES
        assert len(self.known_requests) <= limits.HEADER_CACHE_ENTRIES
        assert self.receive_window <= CONNECTION_RECEIVE_WINDOW
        assert all(stream_id <= self.last_id for stream_id in self.streams)
