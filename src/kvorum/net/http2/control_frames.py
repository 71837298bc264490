"""The frames that control a connection and carry no request: windows, resets, settings, pings, GOAWAY.

Each of these frames costs the server work and the client almost nothing. So each one takes a part of the
client's credit (``abuse_limits.py``).
"""

from collections import deque
from typing import Final

from kvorum.base import limits
from kvorum.net.http2 import frames
from kvorum.net.http2.abuse_limits import Credit, PingPolicy
from kvorum.net.http2.frames import (
    DEFAULT_MAX_FRAME_SIZE,
    DEFAULT_WINDOW,
    ENHANCE_YOUR_CALM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    MAX_WINDOW,
    PROTOCOL_ERROR,
    STREAM_CLOSED,
    ConnectionFailed,
)
from kvorum.net.http2.outbound import Outbound
from kvorum.net.http2.streams import OPEN, ResponseTemplate, Stream
from kvorum.telemetry.closed_connections import count_closed

USELESS_FRAME_CREDIT: Final = 10_000
"""Frames that cause work but carry no data, which a client may send at once: PING, SETTINGS, PRIORITY,
WINDOW_UPDATE, empty DATA, frames on closed streams, unknown types (CVE-2019-9511 to 9518). Beyond it the
connection ends with GOAWAY ENHANCE_YOUR_CALM."""
USELESS_FRAMES_PER_SECOND: Final = 1000
"""How fast that credit is restored."""
USELESS_FRAMES_PER_USEFUL: Final = 8
"""Credit restored by each request received and each response frame sent: a busy client needs its
WINDOW_UPDATEs."""
RESETS_PER_SECOND: Final = 200
"""How fast that credit is restored. An answered call restores one as well."""
REMEMBERED_GAPS: Final = 64
"""Ranges of skipped stream IDs, kept to distinguish a stream that was never opened from a closed one (RFC
9113 5.1.1)."""
BUSY_PING_SECONDS: Final = 0.4
"""A connection is busy if its PINGs are closer together than this, and responses were sent between them.
The acknowledgement then waits at most this long for other output."""
GO_BANDWIDTH_PING: Final = bytes((2, 4, 16, 16, 9, 14, 7, 7))
"""The payload with which grpc-go measures the bandwidth. Only this PING may wait, as it has no timeout."""

_GOAWAY_PING: Final = b"drained?"
"""Payload of the PING after the first GOAWAY. Its answer shows that the client has seen the GOAWAY."""
_KEEPALIVE_PING: Final = b"alive???"
_PING_ACK: Final = frames.frame(frames.PING, frames.ACK, 0, bytes(8))[: frames.HEADER_SIZE]


class ConnectionControl(Outbound):
    """A connection's state apart from its requests.

    ``last_id`` is the newest stream that the client opened. ``final_id`` is the last stream that is handled
    after GOAWAY. ``gaps`` are the ranges of ids that the client skipped. ``terminated`` is set when a
    connection error was sent (``why``) or the transport is closed.
    """

    __slots__ = (
        "draining", "final_id", "gaps", "last_id", "now", "pings", "requests", "resets", "seen_answers",
        "seen_useful", "settled_id", "settles_at", "shareable_ack", "terminated", "useless", "why",
    )  # fmt: skip

    def __init__(self, template: ResponseTemplate, keepalive_min_seconds: float, now: float) -> None:
        super().__init__(template)
        self.now = now
        self.last_id = 0
        self.settled_id = 0
        """Cancelling a stream up to this one takes no credit."""
        self.settles_at = now
        self.gaps: Final[deque[tuple[int, int]]] = deque(maxlen=REMEMBERED_GAPS)
        self.requests = 0
        self.useless: Final = Credit(USELESS_FRAME_CREDIT, USELESS_FRAMES_PER_SECOND, now)
        self.resets: Final = Credit(limits.RESET_CREDIT, RESETS_PER_SECOND, now)
        self.seen_useful = 0
        self.seen_answers = 0
        self.pings: Final = PingPolicy(keepalive_min_seconds)
        self.shareable_ack = b""
        """The last acknowledgement of a PING on a busy connection."""
        self.draining = False
        self.final_id: int = frames.MAX_STREAM_ID
        self.terminated = False
        self.why = ""

    @property
    def can_postpone_output(self) -> bool:
        """Whether ``out`` has only an acknowledgement that can share a write with the next response.

        grpc-go sends a PING after nearly each response, to measure the bandwidth. Acknowledging each one
        separately would double the writes to the socket.
        """
        return len(self.out) == 1 and self.out[0] is self.shareable_ack

    def take_output(self) -> list[bytes | memoryview]:
        """Return and empty ``out``, with a postponed acknowledgement at the end.

        grpc-go sends no new PING for data that precedes the acknowledgement, so this order halves its PINGs.
        """
        out, self.out = self.out, []
        if out and out[0] is self.shareable_ack and not self.terminated:
            out.append(out.pop(0))
        return out

    def keepalive_ping(self) -> None:
        """Send a PING to check that the client is alive. Any bytes from the client count as an answer."""
        if not self.terminated:
            self._control(frames.frame(frames.PING, 0, 0, _KEEPALIVE_PING))

    def goaway_begin(self) -> None:
        """Send the first GOAWAY (RFC 9113 6.8): the client should open no more streams.

        The client's answer to the PING after it starts the second phase.
        """
        if not self.draining and not self.terminated:
            self.draining = True
            self._control(frames.goaway_frame(frames.MAX_STREAM_ID, frames.NO_ERROR))
            self._control(frames.frame(frames.PING, 0, 0, _GOAWAY_PING))

    def goaway_final(self) -> None:
        """Send the second GOAWAY, which names the last stream that is handled."""
        if self.draining and self.final_id == frames.MAX_STREAM_ID and not self.terminated:
            self.final_id = self.last_id
            self._control(frames.goaway_frame(self.last_id, frames.NO_ERROR))

    @property
    def drained(self) -> bool:
        """Whether the second GOAWAY was sent and every stream up to its limit has ended."""
        return self.final_id != frames.MAX_STREAM_ID and not self.streams

    def consumed(self, stream: Stream, size: int) -> None:
        """Return ``size`` bytes to the stream's window, because the call no longer buffers them.

        WINDOW_UPDATEs are sent in batches, unless the window is used up: the client may then be unable to
        send the bytes that would complete the batch.
        """
        incoming = stream.incoming
        if stream.state != OPEN or incoming is None:
            return
        incoming.unopened += size
        if incoming.unopened > DEFAULT_WINDOW // 2 or incoming.window <= frames.END_WINDOW:
            self.grant(stream, incoming.unopened)
            incoming.unopened = 0

    def expect(self, stream: Stream, missing: int) -> None:
        """Reopen the stream's window fully if the call needs ``missing`` more bytes to complete a message."""
        incoming = stream.incoming
        if incoming is not None and incoming.unopened and incoming.window < missing:
            self.grant(stream, incoming.unopened)
            incoming.unopened = 0

    def grant(self, stream: Stream, size: int) -> None:
        """Allow the client to send ``size`` more bytes on the stream."""
        incoming = stream.incoming
        if stream.state == OPEN and incoming is not None and size > 0:
            incoming.window += size
            self._control(frames.window_update_frame(stream.id, size))

    def _control_frame(
        self, kind: int, data: bytes, start: int, stop: int, flags: int, stream_id: int
    ) -> None:
        """Handle any frame that is neither DATA nor part of a header block."""
        length = stop - start
        if kind == frames.WINDOW_UPDATE:
            self._window_update(data, start, length, stream_id)
        elif kind == frames.RST_STREAM:
            self._rst_stream(data, start, length, stream_id)
        elif kind == frames.PING:
            self._ping(data[start:stop], flags, stream_id)
        elif kind == frames.SETTINGS:
            self._settings(data[start:stop], flags, stream_id)
        elif kind == frames.PUSH_PROMISE:
            raise ConnectionFailed(PROTOCOL_ERROR, "PUSH_PROMISE from a client")
        elif kind == frames.PRIORITY:
            self._priority(length, stream_id)
        elif kind == frames.GOAWAY:
            self._count_useless()
            if stream_id:
                raise ConnectionFailed(PROTOCOL_ERROR, "GOAWAY on a stream")
            if length < 8:
                raise ConnectionFailed(FRAME_SIZE_ERROR, "GOAWAY of wrong size")
        else:
            self._count_useless()  # 4.1: unknown types are ignored

    def _frame_on_closed(self, stream_id: int, name: str) -> None:
        """Handle a frame on a stream that is not open (RFC 9113 5.1): idle, closed, or just reset by us."""
        if stream_id > self.last_id or not stream_id & 1:
            raise ConnectionFailed(PROTOCOL_ERROR, f"{name} on an idle stream")
        self._count_useless()
        if stream_id not in self.reset_ids and stream_id <= self.final_id:
            self._control(frames.rst_stream_frame(stream_id, STREAM_CLOSED))
            self._remember_reset(stream_id)

    def _headers_on_closed(self, stream_id: int) -> None:
        """Handle a header block on a stream that is closed or was never opened (RFC 9113 5.1, 5.1.1)."""
        if stream_id in self.reset_ids or stream_id > self.final_id:
            self._count_useless()
            return
        if not stream_id & 1 or any(low <= stream_id <= high for low, high in self.gaps):
            raise ConnectionFailed(PROTOCOL_ERROR, "HEADERS on a stream id lower than before")
        raise ConnectionFailed(STREAM_CLOSED, "HEADERS on a closed stream")

    def _window_update(self, data: bytes, start: int, length: int, stream_id: int) -> None:
        """Handle WINDOW_UPDATE (RFC 9113 6.9)."""
        if length != 4:
            raise ConnectionFailed(FRAME_SIZE_ERROR, "WINDOW_UPDATE of wrong size")
        self._count_useless()
        increment = (
            (data[start] & 0x7F) << 24 | data[start + 1] << 16 | data[start + 2] << 8 | data[start + 3]
        )
        if stream_id == 0:
            self.send_window += increment
            if not increment:
                raise ConnectionFailed(PROTOCOL_ERROR, "WINDOW_UPDATE by zero")
            if self.send_window > MAX_WINDOW:
                raise ConnectionFailed(FLOW_CONTROL_ERROR, "connection window too large")
            self._refresh_send_budget()
            self._pump()
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            if stream_id > self.last_id or not stream_id & 1:
                raise ConnectionFailed(PROTOCOL_ERROR, "WINDOW_UPDATE on an idle stream")
            return
        if not increment:
            self._stream_error(stream_id, PROTOCOL_ERROR)
            return
        stream.send_window += increment
        if stream.send_window > MAX_WINDOW:
            self._stream_error(stream_id, FLOW_CONTROL_ERROR)
            return
        if stream.outgoing is not None:
            self._enqueue(stream, stream.outgoing)
            self._pump()

    def _rst_stream(self, data: bytes, start: int, length: int, stream_id: int) -> None:
        """Handle RST_STREAM (RFC 9113 6.4)."""
        if length != 4:
            raise ConnectionFailed(FRAME_SIZE_ERROR, "RST_STREAM of wrong size")
        if stream_id == 0:
            raise ConnectionFailed(PROTOCOL_ERROR, "RST_STREAM on stream 0")
        stream = self.streams.get(stream_id)
        if stream is None:
            if stream_id > self.last_id or not stream_id & 1:
                raise ConnectionFailed(PROTOCOL_ERROR, "RST_STREAM on an idle stream")
            self._count_useless()
            return
        self._close(stream)
        stream.aborted(frames.U32.unpack_from(data, start)[0])
        if stream_id > self.settled_id:
            self._count_reset()

    def _priority(self, length: int, stream_id: int) -> None:
        """Check the size of a PRIORITY frame (RFC 9113 6.3) and ignore it."""
        self._count_useless()
        if stream_id == 0:
            raise ConnectionFailed(PROTOCOL_ERROR, "PRIORITY on stream 0")
        if length != 5:
            if stream_id not in self.streams:
                raise ConnectionFailed(FRAME_SIZE_ERROR, "PRIORITY of wrong size")
            self._stream_error(stream_id, FRAME_SIZE_ERROR)

    def _ping(self, payload: bytes, flags: int, stream_id: int) -> None:
        """Answer a PING (RFC 9113 6.7) and enforce gRPC's keepalive policy."""
        if stream_id:
            raise ConnectionFailed(PROTOCOL_ERROR, "PING on a stream")
        if len(payload) != 8:
            raise ConnectionFailed(FRAME_SIZE_ERROR, "PING of wrong size")
        self._count_useless()
        if flags & frames.ACK:
            if payload == _GOAWAY_PING:
                self.goaway_final()
            return
        ack = _PING_ACK + payload
        self._control(ack)
        is_busy = payload == GO_BANDWIDTH_PING and self.now < self.pings.last_ping + BUSY_PING_SECONDS
        self.shareable_ack = ack if is_busy and self.answers != self.pings.seen_answers else b""
        if not self.pings.allows(len(self.streams), self.answers, self.now):
            count_closed("pings")
            raise ConnectionFailed(ENHANCE_YOUR_CALM, "too_many_pings")

    def _settings(self, payload: bytes, flags: int, stream_id: int) -> None:
        """Apply and acknowledge SETTINGS (RFC 9113 6.5)."""
        if stream_id:
            raise ConnectionFailed(PROTOCOL_ERROR, "SETTINGS on a stream")
        if flags & frames.ACK:
            if payload:
                raise ConnectionFailed(FRAME_SIZE_ERROR, "SETTINGS ack with content")
            self._count_useless()
            return
        if len(payload) % 6:
            raise ConnectionFailed(FRAME_SIZE_ERROR, "SETTINGS of wrong size")
        self._count_useless(1 + len(payload) // 6)
        for key, value in frames.SETTING.iter_unpack(payload):
            self._setting(key, value)
        self._control(frames.frame(frames.SETTINGS, frames.ACK, 0))
        self._pump()

    def _setting(self, key: int, value: int) -> None:
        if key == frames.SETTINGS_INITIAL_WINDOW_SIZE:
            self._initial_window(value)
        elif key == frames.SETTINGS_MAX_FRAME_SIZE:
            if not DEFAULT_MAX_FRAME_SIZE <= value <= frames.LARGEST_MAX_FRAME_SIZE:
                raise ConnectionFailed(PROTOCOL_ERROR, "SETTINGS_MAX_FRAME_SIZE out of range")
            self.peer_frame_size = value
        elif key == frames.SETTINGS_ENABLE_PUSH:
            if value > 1:
                raise ConnectionFailed(PROTOCOL_ERROR, "SETTINGS_ENABLE_PUSH out of range")
        elif key == frames.SETTINGS_HEADER_TABLE_SIZE:
            if value < limits.HEADER_TABLE_SIZE:
                # The next header block must announce that our (unused) table is empty, RFC 7541 4.2.
                self.table_announced = False
        elif key == frames.SETTINGS_MAX_HEADER_LIST_SIZE:
            self.peer_header_list = value

    def _initial_window(self, value: int) -> None:
        """Apply SETTINGS_INITIAL_WINDOW_SIZE (RFC 9113 6.9.2).

        The difference to the old value changes the window of every open stream.
        """
        if value > MAX_WINDOW:
            raise ConnectionFailed(FLOW_CONTROL_ERROR, "SETTINGS_INITIAL_WINDOW_SIZE too large")
        difference = value - self.initial_send_window
        self.initial_send_window = value
        if not difference:
            return
        self._count_useless(len(self.streams) // 16)  # the work grows with the number of open streams
        for stream in self.streams.values():
            stream.send_window += difference
            if stream.send_window > MAX_WINDOW:
                raise ConnectionFailed(FLOW_CONTROL_ERROR, "stream window too large")
            if stream.outgoing is not None:
                self._enqueue(stream, stream.outgoing)

    def _refuse(self, stream_id: int, code: int) -> None:
        self._control(frames.rst_stream_frame(stream_id, code))
        self._remember_reset(stream_id)
        self._count_reset()

    def _stream_error(self, stream_id: int, code: int) -> None:
        """Reset a stream because of an error of the client (RFC 9113 5.4.2), and abort its call."""
        stream = self.streams[stream_id]
        self.reset(stream, code)
        stream.aborted(code)
        self._count_reset()

    def _count_reset(self) -> None:
        earned = self.answers - self.seen_answers
        self.seen_answers = self.answers
        if not self.resets.spend(1, earned, self.now):
            count_closed("control_frames")
            raise ConnectionFailed(ENHANCE_YOUR_CALM, "too many resets")

    def _count_useless(self, amount: int = 1) -> None:
        useful = self.answers + self.requests
        earned = (useful - self.seen_useful) * USELESS_FRAMES_PER_USEFUL
        self.seen_useful = useful
        if not self.useless.spend(amount, earned, self.now):
            count_closed("control_frames")
            raise ConnectionFailed(ENHANCE_YOUR_CALM, "too many useless frames")
