"""A call with one request message and one answer. This is the hot path.

A call and its HTTP/2 stream are one object, not two that refer to each other. Its states:

    RECEIVING -- message complete --> RUNNING -- reply, fail --> ANSWERED
        |                                |
        +-- reset, disconnect, deadline -+--> CANCELLED

Only a RUNNING call can be answered. A second answer, or one that comes too late, has no effect.
"""

import functools
from collections.abc import Callable
from typing import Final

from kvorum.base import limits
from kvorum.base.pieces import Piece, in_memory, joined
from kvorum.base.subclasses import mypyc_attr
from kvorum.errors import CANCELLED as CODE_CANCELLED
from kvorum.errors import (
    DEADLINE_EXCEEDED,
    ERR_REQUEST_TOO_MANY_REQUESTS,
    INTERNAL,
    OK,
    RESOURCE_EXHAUSTED,
    EtcdError,
    drop_frames,
)
from kvorum.net.calls import NO_RESPONSE
from kvorum.net.grpc.connection import (
    ANSWERED,
    CANCELLED,
    MESSAGE_OVERHEAD,
    RECEIVING,
    RUNNING,
    TOO_MANY_WAITING,
    CallConnection,
    CallPlan,
    GrpcCall,
    IncompleteMessage,
    status_block,
)
from kvorum.net.grpc.messages import StatusError
from kvorum.net.http2.frames import DEFAULT_MAX_FRAME_SIZE
from kvorum.net.http2.requests import Request
from kvorum.net.http2.streams import OPEN
from kvorum.net.metering import LARGE_BYTES
from kvorum.net.priority_calls import HEALTH_READ
from kvorum.proto.parsed_request import NOT_PARSED

REPORTED_REQUEST_BYTES: Final = 16 * 1024
"""Longest request that is kept until its call ends, to describe it in the log if the call is slow."""

_ALWAYS_KEPT_BYTES: Final = 1024
_CALLS_WITH_LONG_REQUESTS: Final = 16
"""Longer requests are kept for the log only while a connection has so few calls. No limit counts them."""
_CONGESTED: Final = limits.CONGESTED_BYTES


@mypyc_attr(allow_interpreted_subclasses=True)  # for the simulator
class UnaryCall(GrpcCall):
    """A call with one request message and one answer.

    The handler is called synchronously with the complete, decompressed message. It answers exactly once, then
    or later, with ``reply`` or ``fail``. ``message`` is the request, unless it is long. ``parsed`` is the
    request of a KV call, once ``api/v3/kv_requests.py`` has decoded it.
    ``steps_began`` is when the handler began a read that is too long to answer at once, or 0.
    ``identity`` is the user that ``api/gate.py`` has found before the handler, until the keys are checked.

    When the call is cancelled (reset, disconnect, deadline), ``cancelled`` becomes true and ``on_cancel`` is
    called. Answers have no effect afterwards.
    """

    __slots__ = ("identity", "incomplete", "message", "parsed", "steps_began")

    def __init__(
        self, stream_id: int, request: Request, send_window: int, connection: CallConnection
    ) -> None:
        # The constructors of the base classes are inlined: this one takes a tenth of a call's time.
        self.id = stream_id
        self.request = request
        self.state = OPEN
        self.send_window = send_window
        self.incoming = None
        self.outgoing = None
        self.connection = connection
        self.deadline = None
        self.on_cancel = None
        self.phase = RECEIVING
        self.parsed = NOT_PARSED
        self.incomplete: IncompleteMessage | None = None
        self.started = connection.engine.now
        self.steps_began = 0.0
        self.user = ""
        self.identity: object = None
        self.caller = None
        self.weight = self.revision = 0
        self.prefix = b""
        self.is_charged = False
        self.subject = None

    def reply(self, message: bytes) -> None:
        """Answer with a serialized message and status OK."""
        if self.phase != RUNNING:
            self._drop_response(OK, "", [message], len(message))
            return
        self.phase = ANSWERED
        connection = self.connection
        plan: CallPlan = self.request.plan
        handled = plan.counters.handled
        handled[OK] = handled[OK] + 1  # mypyc has no native ``+=`` for an item
        size = len(message)
        connection.call_counters.sent_bytes += size
        connection.engine.respond(self, message)
        chain = plan.chain
        is_slow = self.started < chain.meter.slow_before or self.outgoing is not None
        if is_slow or self.weight or self.is_charged or size >= LARGE_BYTES:
            self.pass_end(chain.all, OK, "", [message], size)
        elif chain.at_end:
            self.pass_end(chain.at_end, OK, "", [message], size)
        self.message, self.parsed = b"", NOT_PARSED  # the answer may wait for long
        if not connection.flush_pending:
            connection.flush_soon()

    def reply_in_pieces(self, pieces: list[Piece]) -> None:
        """Answer as ``reply`` does, with the pieces of a message that may be too large to join.

        Deferred pieces are read from the spool later, so the interceptors get only their length.
        """
        length = sum(map(len, pieces))
        if length <= DEFAULT_MAX_FRAME_SIZE:
            self.reply(joined(pieces))
        elif self.phase != RUNNING:
            self._drop_response(OK, "", in_memory(pieces), length)
        elif length > limits.MAX_SEND_BYTES:
            text = f"grpc: trying to send message larger than max ({length} vs. {limits.MAX_SEND_BYTES})"
            self._end(ANSWERED, RESOURCE_EXHAUSTED, text, in_memory(pieces), 0)
            self._send_status(RESOURCE_EXHAUSTED, text)
        else:
            self.phase = ANSWERED
            self.connection.call_counters.sent_bytes += length
            self.connection.engine.respond_in_pieces(self, pieces, length)
            self._end(ANSWERED, OK, "", in_memory(pieces), length)
            self.message, self.parsed = b"", NOT_PARSED
            self.connection.flush_soon()

    def fail(self, code: int, message: str) -> None:
        """Answer with a status other than OK."""
        if self.phase == RUNNING:
            self._end(ANSWERED, code, message, NO_RESPONSE, 0)
            self._send_status(code, message)
        else:
            self._drop_response(code, message, NO_RESPONSE, 0)

    def _fail_with(self, refusal: EtcdError) -> None:
        self.fail(refusal.code, refusal.message)
        drop_frames(refusal)

    def _end(self, phase: int, code: int, error: str, response: list[bytes], size: int) -> None:
        """End a call that is not ordinary."""
        self.phase = phase
        plan: CallPlan = self.request.plan
        plan.counters.handled[code] += 1
        self.pass_end(plan.chain.all, code, error, response, size)

    def _drop_response(self, code: int, error: str, response: list[bytes], size: int) -> None:
        if self.phase == CANCELLED:
            self.pass_late_end(self.request.plan.chain, code, error, response, size)

    @property
    def takes_answer(self) -> bool:
        """Whether the client still waits, and has read enough of its earlier answers."""
        engine = self.connection.engine
        return self.phase == RUNNING and engine.send_budget > 0 and engine.unsent <= _CONGESTED

    def when_writable(self, work: Callable[[], None], request_bytes: int) -> None:
        """Run ``work``, which makes a large answer, as soon as the client has read the earlier ones.

        Many large answers can become possible at once, for example after one ReadIndex. Without this, all of
        them would be in memory together. ``work`` keeps the request, which has ``request_bytes``. It is not
        run for a call that was cancelled in the meantime. If it raises, the error is the answer.
        """
        self.identity = None  # a client could delay the work until its token has expired
        if not self.is_congested:
            self.run_deferred(work)
        elif self.phase == RUNNING:
            again = functools.partial(self.run_deferred, work)
            if not self.connection.defer(self, request_bytes + MESSAGE_OVERHEAD, again):
                self.fail(RESOURCE_EXHAUSTED, TOO_MANY_WAITING)

    # -- from the engine -----------------------------------------------------------------------------------

    def opened(self) -> None:
        """Answer a request that has no handler. The engine calls this only for such requests."""
        plan: CallPlan = self.request.plan
        self.phase = ANSWERED
        self.connection.call_counters.failed[plan.refusal_code] += 1
        self.connection.engine.send_trailers(self, plan.refusal)
        self.connection.flush_soon()

    def data(self, buffer: bytes, start: int, stop: int, ended: bool) -> None:
        """Handle content; run the handler if the message is complete."""
        size = stop - start - 5
        if (
            ended
            and self.incomplete is None
            and 0 <= size < 0x10000
            and not (buffer[start] or buffer[start + 1] or buffer[start + 2])
            and buffer[start + 3] * 256 + buffer[start + 4] == size
        ):
            # One DATA frame with one uncompressed message. The flag for compression is the first byte.
            self.run(buffer[start + 5 : stop])
        elif self.phase == RECEIVING:
            try:
                self._collect(buffer, start, stop, ended)
            except StatusError as error:
                self.refuse(error.code, error.message)

    def run(self, message: bytes) -> None:
        """Run the interceptors and the handler, or defer the request while the connection is congested."""
        connection = self.connection
        engine = connection.engine
        if engine.send_budget <= 0 or engine.unsent > _CONGESTED:
            self.wait(message)
            return
        plan: CallPlan = self.request.plan
        if connection.is_reading_ahead and not plan.has_priority and message != HEALTH_READ:
            self.wait(message)
            return
        self.phase = RUNNING
        plan.counters.started += 1
        plan.client.unary += 1
        size = len(message)
        connection.call_counters.received_bytes += size
        is_kept = size <= _ALWAYS_KEPT_BYTES or (
            size <= REPORTED_REQUEST_BYTES and len(engine.streams) <= _CALLS_WITH_LONG_REQUESTS
        )
        self.message = message if is_kept else b""
        assert plan.unary_handler is not None, "a call without a handler is answered when it opens"
        chain = plan.chain
        meter = chain.meter
        if connection.tally.sampled_in == meter.period and meter.requests.skipped and size < LARGE_BYTES:
            meter.requests.skipped -= 1
            interceptors = chain.at_begin
        else:
            self.weight = meter.weight(connection.tally, size)
            interceptors = chain.all
        try:
            for interceptor in interceptors:
                if not interceptor.begin(self, message):
                    return
            plan.unary_handler(self, message)
        except EtcdError as refusal:
            self._fail_with(refusal)
        except Exception as error:
            connection.handler_failed(self, error)
            self.fail(INTERNAL, "internal error")

    def wait(self, message: bytes) -> None:
        """Defer the request, because the client does not read its answers, or it is not its turn yet."""
        again = functools.partial(self.resume, message)
        if not self.connection.defer(self, len(message) + MESSAGE_OVERHEAD, again):
            self.refuse(RESOURCE_EXHAUSTED, TOO_MANY_WAITING)

    def resume(self, message: bytes) -> None:
        if self.phase == RECEIVING:
            self.run(message)

    def run_deferred(self, work: Callable[[], None]) -> None:
        """Run work that a handler left for later. Does nothing if the call has ended."""
        if self.phase != RUNNING:
            return
        try:
            work()
        except EtcdError as refusal:
            self._fail_with(refusal)
        except Exception as error:
            self.connection.handler_failed(self, error)
            self.fail(INTERNAL, "internal error")

    def aborted(self, code: int) -> None:
        """Cancel the call after a reset, an error or the loss of the connection."""
        self._drop_incomplete()
        if self.phase == RUNNING:
            self._end(CANCELLED, CODE_CANCELLED, "", NO_RESPONSE, 0)
        self.cancel()

    def expire(self) -> None:
        message = "context deadline exceeded"
        if self.phase == RECEIVING:
            self.refuse(DEADLINE_EXCEEDED, message)
        elif self.phase == RUNNING:
            self._end(CANCELLED, DEADLINE_EXCEEDED, message, NO_RESPONSE, 0)
            self._send_status(DEADLINE_EXCEEDED, message)
        else:
            return
        self.phase = RUNNING
        self.cancel()

    def refuse(self, code: int, message: str) -> None:
        """Answer a call whose handler was not called."""
        self._drop_incomplete()
        self.phase = ANSWERED
        self.connection.call_counters.failed[code] += 1
        self.message = b""
        plan: CallPlan = self.request.plan
        for interceptor in plan.chain.all:
            interceptor.refused(self, code, message)
        self._send_status(code, message)

    def cancel(self) -> None:
        """Call ``on_cancel``, because the client no longer waits for the answer."""
        if self.phase == ANSWERED:
            return
        self.phase = CANCELLED
        self.connection.forget(self)
        callback, self.on_cancel = self.on_cancel, None
        if callback is not None:
            try:
                callback()
            except Exception as error:
                self.connection.handler_failed(self, error)
        self.request = self.request.without_texts()  # the call may stay in a queue, which does not count them

    def _send_status(self, code: int, message: str) -> None:
        connection = self.connection
        block = status_block(code, message, True)
        if len(block) + 128 > connection.engine.peer_header_list:
            block = status_block(code, "", True)
        connection.engine.send_trailers(self, block)
        if not connection.flush_pending:
            connection.flush_soon()

    def _collect(self, buffer: bytes, start: int, stop: int, ended: bool) -> None:
        """Collect a message that comes in several frames, is compressed, or is malformed."""
        connection = self.connection
        incomplete = self.incomplete
        if incomplete is None:
            incomplete = self.incomplete = IncompleteMessage()
        if not connection.hold(stop - start):
            raise StatusError(RESOURCE_EXHAUSTED, "grpc: too many unfinished requests on this connection")
        incomplete.body += memoryview(buffer)[start:stop]
        known = incomplete.need >= 0
        plan: CallPlan = self.request.plan
        if incomplete.read_prefix(plan.encoding, connection.max_message_bytes):
            if len(incomplete.body) > incomplete.need:
                raise StatusError(
                    INTERNAL,
                    "cardinality violation: received multiple request messages for non-client-streaming RPC",
                )
            if not known and not ended:
                connection.ask_grant(self, incomplete)
            if incomplete in connection.grants and connection.windows and connection.windows.is_crowded:
                raise StatusError(RESOURCE_EXHAUSTED, ERR_REQUEST_TOO_MANY_REQUESTS.message)
        if not ended:
            return
        if not incomplete.body:
            raise StatusError(
                INTERNAL, "cardinality violation: received no request message from non-client-streaming RPC"
            )
        if len(incomplete.body) != incomplete.need:
            raise StatusError(INTERNAL, "unexpected EOF")
        size = len(incomplete.body)
        message = incomplete.take(connection.max_message_bytes)
        connection.release(size)
        connection.end_grant(incomplete)
        self.incomplete = None
        self.run(message)

    def _drop_incomplete(self) -> None:
        incomplete = self.incomplete
        if incomplete is not None:
            self.incomplete = None
            self.connection.release(len(incomplete.body))
            self.connection.end_grant(incomplete)
