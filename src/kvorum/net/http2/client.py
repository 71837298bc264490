"""The client side of an HTTP/2 connection with gRPC calls (RFC 9113), without socket and clock.

``ClientEngine.start`` begins a call, and ``receive`` takes the member's bytes and calls the methods of the
calls. The bytes to send collect in ``out``. The owner writes those of many calls together.

Flow control:

* **Sending.** A request that does not fit into the windows waits in its call's ``unsent``. If many wait,
  further calls do not begin.
* **Receiving.** The connection's window is always open. A call's window closes while its reader leaves more
  than ``stream_window`` bytes of messages unread. So a slow reader delays only its own call.
  A window allows only its size per round trip. So it opens for the whole of a large message, which must fit
  into the memory anyway, and ``widen`` enlarges it for a stream of many small ones.

A call that the member has certainly not executed ends with ``unprocessed``. Only such a call, or a read, may
be repeated.
"""

import struct
from collections import deque
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.errors import (
    INTERNAL,
    OK,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    UNAUTHENTICATED,
    UNAVAILABLE,
    UNIMPLEMENTED,
    UNKNOWN,
)
from kvorum.net.grpc.messages import PREFIX_BYTES, decode_status_message, is_grpc_content_type
from kvorum.net.http2 import frames
from kvorum.net.http2.frames import (
    DEFAULT_MAX_FRAME_SIZE,
    DEFAULT_WINDOW,
    HEADER_SIZE,
    MAX_STREAM_ID,
    MAX_WINDOW,
    PROTOCOL_ERROR,
    ConnectionFailed,
)
from kvorum.net.http2.header_blocks import Field, HeaderDecoder

STREAM_WINDOW: Final = 1024 * 1024
"""Unread bytes of messages at which a call stops receiving. So a watch that is read slowly does not fill the
memory."""
WIDE_WINDOW: Final = 16 * 1024 * 1024
"""The window of a stream with a fast reader. It is the largest window of grpc-go, and so of etcdctl."""
WIDE_CALLS: Final = 8
"""Open calls of a connection that may have that window. It bounds the memory if all their readers stop."""
FRAME_BYTES: Final = 1024 * 1024
"""SETTINGS_MAX_FRAME_SIZE. A large frame costs less than many small ones."""
UNSENT_CALLS: Final = 256
"""Open calls whose requests wait until the connection has room. Further calls do not begin, so their timeouts
cost no reset, and another member can get them if the connection ends."""

_END_STREAM: Final = frames.END_STREAM
_END_HEADERS: Final = frames.END_HEADERS
_PLAIN: Final = frames.PADDED | frames.PRIORITY_FLAG
_UNPACK_HEADER: Final = frames.FRAME_HEADER.unpack_from
_PACK_HEADER: Final = frames.FRAME_HEADER.pack
_UNPACK_U32: Final = frames.U32.unpack_from
_PACK_PREFIX: Final = struct.Struct(">BI").pack
"""Packs what precedes a message: whether it is compressed, and its size."""
_PACK_DATA: Final = struct.Struct(">IBIBI").pack
"""Packs the header of a DATA frame, and what precedes its message."""

_HTTP_CODES: Final = {
    400: INTERNAL, 401: UNAUTHENTICATED, 403: PERMISSION_DENIED, 404: UNIMPLEMENTED,
    408: UNAVAILABLE, 429: UNAVAILABLE, 500: UNAVAILABLE,
    502: UNAVAILABLE, 503: UNAVAILABLE, 504: UNAVAILABLE,
}  # fmt: skip
"""gRPC's codes for answers that are not gRPC (grpc/grpc ``doc/http-grpc-status-mapping.md``), and for
the 408 and 500 of load balancers."""
_RESET_CODES: Final = {
    frames.ENHANCE_YOUR_CALM: RESOURCE_EXHAUSTED, frames.INADEQUATE_SECURITY: PERMISSION_DENIED,
}  # fmt: skip
"""gRPC's codes for RST_STREAM (grpc/grpc ``doc/PROTOCOL-HTTP2.md``, "Errors"). Unlike there, all others
are UNAVAILABLE, like a lost connection: nginx sends PROTOCOL_ERROR for an idle stream, and INTERNAL_ERROR
when the member has gone."""


class End(NamedTuple):
    """How a call ended: gRPC's status, and whether the member has certainly not executed the call."""

    code: int
    message: str
    unprocessed: bool = False

    @property
    def is_cut(self) -> bool:
        """Whether the stream has ended without a status, on a connection that works."""
        return self is _NO_STATUS or self.message.startswith(_RESET)


_RESET: Final = "the member ended the call with RST_STREAM"
_SUCCESS: Final = End(OK, "")
_NO_STATUS: Final = End(UNAVAILABLE, "the member ended the call without a status")
"""etcd 3.4 and 3.5 do that on a port with TLS while they stop. They may have executed the call."""


class ClientCall:
    """One call, and its HTTP/2 stream. Subclasses implement ``message`` and ``ended``.

    ``unsent`` are requests that wait for the member's windows. ``unread`` counts the bytes of messages that
    the reader has not taken yet.
    """

    __slots__ = (
        "body", "can_cancel", "closed", "finished", "id", "is_stream", "max_message_bytes", "need",
        "send_window", "unopened", "unread", "unsent",
    )  # fmt: skip

    def __init__(self, max_message_bytes: int = 2**31 - 1) -> None:
        self.id = 0
        self.can_cancel = True
        """Whether to send a cancellation to the member. If not, the client ignores the answer."""
        self.closed = False
        self.finished = False
        """Whether the client sends no more messages."""
        self.is_stream = False
        """Whether the client could send more than one, or the call may last as long as such a stream."""
        self.send_window = 0
        self.unsent: deque[bytes | memoryview] | None = None
        self.max_message_bytes = max_message_bytes
        self.body: bytearray | None = None
        """The beginning of an incomplete message."""
        self.need = 0
        """The bytes of that message with its prefix, 0 until the prefix has arrived."""
        self.unopened = 0
        """Received bytes that were not yet returned to the window. Negative if it was opened in advance."""
        self.unread = 0

    def message(self, data: bytes) -> None:
        """Handle a message of the member."""

    def assembled(self, data: memoryview) -> None:
        """Handle a message that came in several frames. A subclass may keep it without a copy."""
        self.message(bytes(data))

    def reset_status(self, code: int) -> End:
        text = f"{_RESET}, code {code}"
        return End(_RESET_CODES.get(code, UNAVAILABLE), text, code == frames.REFUSED_STREAM)

    def sent(self) -> None:
        """Note that the last message in ``unsent`` was sent."""

    def ended(self, end: End) -> None:
        """Handle the end of the call. It is called once, unless the client has cancelled the call."""


@final
class ClientEngine:
    """One connection to a member.

    Invariants (``check_invariants``): ``calls`` contains the open calls. A call is in ``waiting`` instead
    while there is no room for it. ``draining`` is set when the connection accepts no further calls,
    and ``failure`` when it has ended.
    """

    __slots__ = (
        "_block", "_block_flags", "_block_stream", "_blocks", "_blocks_version", "_buffer", "_decoder",
        "_needed", "_next_id", "_received", "_table_announced", "calls", "draining", "failure", "frame_size",
        "initial_window", "max_calls", "out", "paused", "resets", "seen_answer", "seen_settings",
        "send_window", "sendable", "stream_window", "streams", "waiting", "wide",
    )  # fmt: skip

    def __init__(self, stream_window: int = STREAM_WINDOW) -> None:
        self.stream_window: Final = stream_window
        self.calls: Final[dict[int, ClientCall]] = {}
        self.waiting: Final[deque[tuple[ClientCall, bytes, bytes | None]]] = deque()
        self.out: Final[list[bytes | memoryview]] = []
        self.seen_settings = False
        self.seen_answer = False
        self.draining = False
        self.failure = ""
        self.streams = 0
        """The number of open calls with ``is_stream``, which may last long."""
        self.resets = 0
        """Calls that either side has reset. Each answer subtracts one, as it does at the member."""
        # Sending.
        self._next_id = 1
        self.paused = False
        self.max_calls: int = MAX_STREAM_ID
        self.frame_size: int = DEFAULT_MAX_FRAME_SIZE
        self.initial_window: int = DEFAULT_WINDOW
        self.send_window: int = DEFAULT_WINDOW
        self.sendable: Final[deque[ClientCall]] = deque()
        self._table_announced = True
        # Receiving.
        self._buffer: Final = bytearray()
        self._needed = HEADER_SIZE
        self._received = 0
        self.wide: Final[set[int]] = set()
        """The IDs of the open calls that have ``WIDE_WINDOW``."""
        self._decoder: Final = HeaderDecoder(limits.MAX_HEADER_LIST_BYTES)
        self._blocks: Final[dict[bytes, End | None]] = {}
        self._blocks_version = 0
        self._block: bytearray | None = None
        self._block_stream = 0
        self._block_flags = 0
        settings = {
            frames.SETTINGS_ENABLE_PUSH: 0,
            frames.SETTINGS_INITIAL_WINDOW_SIZE: stream_window,
            frames.SETTINGS_MAX_FRAME_SIZE: FRAME_BYTES,
        }
        self.out.append(frames.CLIENT_PREFACE + frames.settings_frame(settings))
        self.out.append(frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW))

    # -- calls ---------------------------------------------------------------------------------------------

    def start(self, call: ClientCall, headers: bytes, message: bytes | None, *, last: bool) -> None:
        """Begin a call with a header block, and its first or only (``last``) message.

        The caller must check ``draining`` before.
        """
        assert not self.draining
        call.finished = last
        if not last or call.is_stream:
            call.is_stream = True
            self.streams += 1
        if not self._has_room():
            self.waiting.append((call, headers, message))
            return
        self._open(call, headers, message)

    def send(self, call: ClientCall, message: bytes) -> None:
        if call.closed:
            return
        if not call.id:
            self._queue(call, message)  # the call is in ``waiting``
        else:
            self._send(call, message)

    def finish(self, call: ClientCall) -> None:
        """Tell the member that no further message follows."""
        if call.closed or call.finished:
            return
        call.finished = True
        if call.id and not call.unsent:
            self.out.append(_PACK_HEADER(0, _END_STREAM, call.id))

    def has_many_resets(self) -> bool:
        """Return whether half of the resets that a member allows are taken. Each stream may become one."""
        return (self.streams + self.resets) * 2 > limits.RESET_CREDIT

    def cancel(self, call: ClientCall) -> None:
        """End a call, so that its methods are not called any more.

        A call continues until its answer if ``can_cancel`` is false. After many resets, all but streams do.
        Until the member has the whole request, it has not begun, so every call can be cancelled.
        """
        can_cancel = call.can_cancel and (call.is_stream or not self.has_many_resets())
        if call.closed or (call.id and not can_cancel and not call.unsent):
            return
        if call.id:
            self.resets += 1
            self.out.append(frames.rst_stream_frame(call.id, frames.CANCEL))
        self._close(call)

    def read(self, call: ClientCall, size: int) -> None:
        """Note that the reader has taken a message of ``size`` bytes, so that the member may send more."""
        call.unread -= size
        self._reopen(call)

    def widen(self, call: ClientCall) -> None:
        """Give an open call ``WIDE_WINDOW`` until its end, unless too many calls have it."""
        if not call.closed and call.id not in self.wide and len(self.wide) < WIDE_CALLS:
            self.wide.add(call.id)
            self.out.append(frames.window_update_frame(call.id, WIDE_WINDOW - self.stream_window))

    def ping(self) -> None:
        """Ask the member for a sign of life. Any bytes from it are one."""
        self.out.append(frames.frame(frames.PING, 0, 0, b"kvorum??"))

    def set_paused(self, paused: bool) -> None:
        """Note whether the transport's buffer is full."""
        self.paused = paused
        if not paused:
            self._pump()
            self._open_waiting()

    def drain(self, reason: str, last_id: int = MAX_STREAM_ID) -> None:
        """Start no further calls. End those that wait, and those after ``last_id``, as unprocessed."""
        self.draining = True
        refused = [call for call in self.calls.values() if call.id > last_id]
        refused += [call for call, _, _ in self.waiting]
        self.waiting.clear()
        for call in refused:
            self._end(call, End(UNAVAILABLE, reason, unprocessed=True))

    def lost(self, reason: str) -> None:
        """End every call, because the connection has ended."""
        if self.failure:
            return
        self.failure = reason
        self.draining = True
        calls = list(self.calls.values())
        waiting = [call for call, _, _ in self.waiting]
        self.calls.clear()
        self.waiting.clear()
        for call in calls:
            self._end(call, End(UNAVAILABLE, reason))
        for call in waiting:
            self._end(call, End(UNAVAILABLE, reason, unprocessed=True))

    def _has_room(self) -> bool:
        """Return whether the member allows another call, and the connection can send its request soon."""
        if len(self.sendable) >= UNSENT_CALLS and (self.send_window <= 0 or self.paused):
            return False
        return len(self.calls) < self.max_calls

    def _open(self, call: ClientCall, headers: bytes, message: bytes | None) -> None:
        call.id = self._next_id
        self._next_id += 2
        if self._next_id > MAX_STREAM_ID:
            self.draining = True
        call.send_window = self.initial_window
        self.calls[call.id] = call
        if not self._table_announced:
            headers = b"\x20" + headers
            self._table_announced = True
        waiting, call.unsent = call.unsent, None
        kind: int = frames.HEADERS
        flags = 0 if message is not None or waiting or not call.finished else _END_STREAM
        while len(headers) > self.frame_size:  # RFC 9113 4.3
            self.out.append(frames.frame(kind, flags, call.id, headers[: self.frame_size]))
            kind, flags, headers = frames.CONTINUATION, 0, headers[self.frame_size :]
        self.out.extend((_PACK_HEADER(len(headers) << 8 | kind, flags | _END_HEADERS, call.id), headers))
        if waiting is None:
            if message is not None:
                self._send(call, message)
            return
        if message is not None:
            self._queue(call, message)
        for chunk in waiting:
            self._append(call, chunk)
        self._pump()

    def _send(self, call: ClientCall, message: bytes) -> None:
        """Send a message in one frame if it fits, else queue it."""
        size = len(message) + PREFIX_BYTES
        if (
            size <= call.send_window
            and size <= self.send_window
            and size <= self.frame_size
            and not call.unsent
            and not self.paused
        ):
            call.send_window -= size
            self.send_window -= size
            flags = _END_STREAM if call.finished else 0
            self.out.extend((_PACK_DATA(size << 8, flags, call.id, 0, size - PREFIX_BYTES), message))
            return
        self._queue(call, message)
        self._pump()

    def _queue(self, call: ClientCall, message: bytes) -> None:
        self._append(call, _PACK_PREFIX(0, len(message)))
        if message:
            self._append(call, message)

    def _append(self, call: ClientCall, chunk: bytes | memoryview) -> None:
        if call.unsent is None:
            call.unsent = deque()
        if not call.unsent and call.id:
            self.sendable.append(call)
        call.unsent.append(chunk)

    def _pump(self) -> None:
        """Send what the windows allow, one frame of each call in turn."""
        stuck: list[ClientCall] = []
        sendable = self.sendable
        while sendable and self.send_window > 0 and not self.paused:
            call = sendable.popleft()
            chunks = call.unsent
            if call.closed or not chunks:
                continue
            if call.send_window <= 0:
                stuck.append(call)
                continue
            chunk = chunks.popleft()
            size = min(len(chunk), call.send_window, self.send_window, self.frame_size)
            if size < len(chunk):
                chunks.appendleft(memoryview(chunk)[size:])
                chunk = memoryview(chunk)[:size]
            call.send_window -= size
            self.send_window -= size
            ended = call.finished and not chunks
            self.out.extend((_PACK_HEADER(size << 8, _END_STREAM if ended else 0, call.id), chunk))
            if chunks:
                sendable.append(call)
            else:
                call.sent()
        sendable.extend(stuck)

    def _close(self, call: ClientCall) -> None:
        call.closed = True
        self.streams -= call.is_stream
        call.unsent = None
        call.body = None
        self.calls.pop(call.id, None)
        self.wide.discard(call.id)
        self._open_waiting()

    def _open_waiting(self) -> None:
        """Open the calls for which there is room, and forget those that were given up meanwhile."""
        while self.waiting and not self.draining:
            waiting, headers, message = self.waiting[0]
            if not waiting.closed and not self._has_room():
                return
            self.waiting.popleft()
            if not waiting.closed:
                self._open(waiting, headers, message)

    def _end(self, call: ClientCall, end: End) -> None:
        if not call.closed:
            self._close(call)
            call.ended(end)

    # -- bytes in ------------------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Handle the bytes that the transport has read. Bytes that break the protocol end the connection."""
        if self.failure:
            return
        buffer, pos = self._buffer, 0
        try:
            while buffer:  # copy only the rest of the incomplete header, and then that of its frame
                start, pos = pos, pos + self._needed - len(buffer)
                buffer += memoryview(data)[start:pos]
                if pos > len(data):
                    return
                if self._frames(bytes(buffer), 0):
                    buffer.clear()
            pos = self._frames(data, pos)
        except ConnectionFailed as error:
            self.out.append(frames.goaway_frame(0, error.code, error.reason.encode()))
            self.lost(f"the member broke the HTTP/2 protocol: {error.reason}")
            return
        if pos < len(data):
            buffer += memoryview(data)[pos:]

    def _frames(self, data: bytes, pos: int) -> int:
        """Handle every complete frame from a position on. Returns that of the first incomplete one."""
        end = len(data)
        calls = self.calls
        needed = HEADER_SIZE
        while pos + HEADER_SIZE <= end:
            word, flags, stream_id = _UNPACK_HEADER(data, pos)
            start = pos + HEADER_SIZE
            length = word >> 8
            stop = start + length
            if length > FRAME_BYTES:
                raise ConnectionFailed(frames.FRAME_SIZE_ERROR, "frame larger than SETTINGS_MAX_FRAME_SIZE")
            if stop > end:
                needed = stop - pos
                break
            kind = word & 0xFF
            if self._block is not None and kind != frames.CONTINUATION:
                raise ConnectionFailed(PROTOCOL_ERROR, "frame inside a header block")
            if kind == frames.DATA:
                call = calls.get(stream_id)
                self._received += length
                if call is not None:
                    if flags & frames.PADDED:
                        start, stop = frames.unpad(data, start, stop)
                    self._data(call, data, start, stop, length)
                    if flags & _END_STREAM:
                        self._end(call, _NO_STATUS)
            elif kind == frames.HEADERS:
                if flags & _PLAIN:
                    start, stop = frames.unwrap(data, start, stop, flags)
                if flags & _END_HEADERS:
                    self._headers(data[start:stop], flags, stream_id)
                else:
                    self._block = bytearray(data[start:stop])
                    self._block_stream, self._block_flags = stream_id, flags
            elif kind == frames.CONTINUATION:
                self._continuation(data[start:stop], flags, stream_id)
            else:
                self._control(kind, data[start:stop], flags, stream_id)
            pos = stop if not flags & frames.PADDED else pos + HEADER_SIZE + length
        if self._received > MAX_WINDOW // 2:
            self.out.append(frames.window_update_frame(0, self._received))
            self._received = 0
        self._needed = needed
        return pos

    def _data(self, call: ClientCall, data: bytes, start: int, stop: int, length: int) -> None:
        """Take messages out of a DATA frame. ``length`` is what it counts in the window."""
        call.unopened += length
        if call.body is None and stop - start >= PREFIX_BYTES:
            size = _UNPACK_U32(data, start + 1)[0]
            if size == stop - start - PREFIX_BYTES and not data[start] and size <= call.max_message_bytes:
                call.unread += size  # the usual frame: one whole message
                call.message(data[start + PREFIX_BYTES : stop])
                self._reopen(call)
                return
        if call.body is None:
            call.body = bytearray()
        call.body += memoryview(data)[start:stop]
        while call.body is not None and self._whole_message(call):
            body, size, call.need = call.body, call.need, 0
            call.unread += size - PREFIX_BYTES
            if len(body) == size:
                call.body = None
                call.assembled(memoryview(body)[PREFIX_BYTES:])
            else:
                message = bytes(memoryview(body)[PREFIX_BYTES:size])
                del body[:size]
                call.message(message)
        self._reopen(call)

    def _whole_message(self, call: ClientCall) -> bool:
        """Return whether ``body`` has a whole message. A message that is too large ends the call."""
        body = call.body
        assert body is not None
        if not call.need:
            if len(body) < PREFIX_BYTES:
                return False
            size = _UNPACK_U32(body, 1)[0]
            call.need = size + PREFIX_BYTES
            if body[0] or size > call.max_message_bytes:
                self.out.append(frames.rst_stream_frame(call.id, frames.CANCEL))
                text = "grpc: the member sent a compressed message, which the client did not ask for"
                if not body[0]:
                    text = f"grpc: received message larger than max ({size} vs. {call.max_message_bytes})"
                self._end(call, End(INTERNAL if body[0] else RESOURCE_EXHAUSTED, text))
                return False
        return len(body) >= call.need

    def _reopen(self, call: ClientCall) -> None:
        """Let the member send more on a call, unless its reader has too much to read."""
        missing = min(call.need - len(call.body), MAX_WINDOW // 2) if call.need and call.body else 0
        increment = call.unopened + missing
        if increment > self.stream_window // 2 and call.unread < self.stream_window and not call.closed:
            self.out.append(frames.window_update_frame(call.id, increment))
            call.unopened = -missing

    # -- headers and trailers ------------------------------------------------------------------------------

    def _continuation(self, piece: bytes, flags: int, stream_id: int) -> None:
        block = self._block
        if block is None or stream_id != self._block_stream:
            raise ConnectionFailed(PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        block += piece
        if len(block) > limits.MAX_HEADER_BLOCK_BYTES:
            raise ConnectionFailed(frames.ENHANCE_YOUR_CALM, "header block too large")
        if flags & _END_HEADERS:
            self._block = None
            self._headers(bytes(block), self._block_flags, stream_id)

    def _headers(self, block: bytes, flags: int, stream_id: int) -> None:
        """Handle a complete header block: an answer's headers, or its trailers.

        Blocks that do not change the HPACK table mean the same until it changes, so their result is cached.
        """
        self.seen_answer = True
        ended = bool(flags & _END_STREAM)
        if self.resets and not ended:
            self.resets -= 1
        try:
            end = self._blocks[block]
        except KeyError:
            fields = self._decoder.decode(block)
            end = (
                End(RESOURCE_EXHAUSTED, "the member's headers are too large")
                if fields is None
                else _end_of(fields)
            )
            if self._blocks_version != self._decoder.changes:
                self._blocks_version = self._decoder.changes
                self._blocks.clear()
            elif (
                len(self._blocks) < limits.HEADER_CACHE_ENTRIES
                and len(block) <= limits.HEADER_CACHE_BLOCK_BYTES
            ):
                self._blocks[block] = end
        call = self.calls.get(stream_id)
        if call is None:
            return
        if ended:
            self._end(call, _NO_STATUS if end is None else end)
        elif end is not None and end.code != OK:
            self.out.append(frames.rst_stream_frame(stream_id, frames.CANCEL))
            self._end(call, end)

    # -- control frames ------------------------------------------------------------------------------------

    def _control(self, kind: int, payload: bytes, flags: int, stream_id: int) -> None:
        if kind == frames.WINDOW_UPDATE:
            _check_size(payload, 4)
            self._window_update(_UNPACK_U32(payload)[0] & MAX_WINDOW, stream_id)
        elif kind == frames.PING:
            _check_size(payload, 8)
            if not flags & frames.ACK and not self.paused:  # a member that does not read gets no answers
                self.out.append(frames.frame(frames.PING, frames.ACK, 0, payload))
        elif kind == frames.RST_STREAM:
            _check_size(payload, 4)
            call = self.calls.get(stream_id)
            if call is not None:
                self.resets += 1
                self._end(call, call.reset_status(_UNPACK_U32(payload)[0]))
        elif kind == frames.SETTINGS:
            if not flags & frames.ACK:
                self._settings(payload)
        elif kind == frames.GOAWAY:
            if len(payload) < 8:
                raise ConnectionFailed(frames.FRAME_SIZE_ERROR, "GOAWAY of wrong size")
            # RFC 9113 6.8: the member has not handled the calls after this one
            reason = payload[8:].decode("utf-8", "replace") or "the member closes the connection"
            self.drain(reason, _UNPACK_U32(payload)[0] & MAX_STREAM_ID)
        elif kind == frames.PUSH_PROMISE:
            raise ConnectionFailed(PROTOCOL_ERROR, "PUSH_PROMISE, which the client has disabled")

    def _window_update(self, increment: int, stream_id: int) -> None:
        if stream_id == 0:
            self.send_window += increment
        else:
            call = self.calls.get(stream_id)
            if call is None:
                return
            call.send_window += increment
        self._pump()
        self._open_waiting()

    def _settings(self, payload: bytes) -> None:
        """Apply and acknowledge SETTINGS (RFC 9113 6.5)."""
        self.seen_settings = True
        if len(payload) % 6:
            raise ConnectionFailed(frames.FRAME_SIZE_ERROR, "SETTINGS of wrong size")
        for key, value in frames.SETTING.iter_unpack(payload):
            if key == frames.SETTINGS_INITIAL_WINDOW_SIZE:
                for call in self.calls.values():
                    call.send_window += value - self.initial_window
                self.initial_window = value
            elif key == frames.SETTINGS_MAX_FRAME_SIZE:
                if not DEFAULT_MAX_FRAME_SIZE <= value <= frames.LARGEST_MAX_FRAME_SIZE:
                    raise ConnectionFailed(PROTOCOL_ERROR, "SETTINGS_MAX_FRAME_SIZE out of range")
                self.frame_size = value
            elif key == frames.SETTINGS_MAX_CONCURRENT_STREAMS:
                self.max_calls = value
            elif key == frames.SETTINGS_HEADER_TABLE_SIZE and value < limits.HEADER_TABLE_SIZE:
                self._table_announced = False  # RFC 7541 4.2: the next block confirms the smaller table
        self.out.append(frames.frame(frames.SETTINGS, frames.ACK, 0))
        self._pump()
        self._open_waiting()

    def check_invariants(self) -> None:
        assert not (self.waiting and self._has_room())
        assert all(call.id == stream_id and not call.closed for stream_id, call in self.calls.items())
        assert all(call.unsent for call in self.sendable if not call.closed)
        assert self.wide <= self.calls.keys()
        assert len(self._blocks) <= limits.HEADER_CACHE_ENTRIES
        self._decoder.check_invariants()


def _end_of(fields: list[Field]) -> End | None:
    """Return the status in headers or trailers, or None for the headers of a gRPC answer."""
    found = {field.name: field.value for field in fields}
    status = found.get("grpc-status")
    if status is not None:
        if status == "0":
            return _SUCCESS
        code = int(status) if status.isascii() and status.isdigit() and len(status) < 4 else UNKNOWN
        return End(code, decode_status_message(found.get("grpc-message", "")))
    http_status = found.get(":status", "")
    if http_status == "200" and is_grpc_content_type(found.get("content-type", "")):
        return None
    if len(http_status) == 3 and http_status[0] == "1":  # the answer follows (RFC 9110 15.2)
        return None
    if not http_status or (http_status == "200" and "content-type" not in found):
        return _NO_STATUS
    code = _HTTP_CODES.get(int(http_status) if http_status.isdecimal() else 0, UNKNOWN)
    return End(code, f"the server does not speak gRPC: HTTP status {http_status}")


def _check_size(payload: bytes, size: int) -> None:
    if len(payload) != size:
        raise ConnectionFailed(frames.FRAME_SIZE_ERROR, "frame of wrong size")
