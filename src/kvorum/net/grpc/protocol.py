"""One gRPC connection: the transport and timer around the HTTP/2 engine.

The engine knows HTTP/2, and this module adds sockets and time. Bytes from the transport go to the engine,
which runs the calls. The answers collect in the engine and are written once, at the end of the turn of the
event loop.

    data_received -> Engine.receive -> UnaryCall.run -> handler -> reply -> Engine.out
                                                                        flush -> transport.write

When a client does not read its answers, its connection is congested (``net/http2/outbound.py``). Further
requests then wait in ``waiting``, and streams that want to write wait in ``writers``. ``flush`` resumes both.
"""

import asyncio
import sys
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast, final

from kvorum.base import limits
from kvorum.base.urls import format_remote_address
from kvorum.errors import INTERNAL, PERMISSION_DENIED, EtcdError, drop_frames
from kvorum.net.connection_limit import PLAIN_BYTES, TLS_BYTES
from kvorum.net.grpc.connection import (
    NO_DEADLINE,
    OK_TRAILER_BLOCK,
    RESPONSE_HEADER_BLOCK,
    RUNNING,
    CallConnection,
    CallPlan,
    GrpcCall,
    status_block,
)
from kvorum.net.grpc.http_stream import HttpStream
from kvorum.net.grpc.keepalive import Keepalive
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2 import frames
from kvorum.net.http2.control_frames import BUSY_PING_SECONDS
from kvorum.net.http2.engine import Engine
from kvorum.net.http2.requests import Request
from kvorum.net.http2.streams import ResponseTemplate, Stream, StreamFactory
from kvorum.net.sockets import end_sending
from kvorum.runtime.scheduler import WAKE_SECONDS, scheduler_of
from kvorum.runtime.tasks import drop_cancellation
from kvorum.telemetry.closed_connections import count_closed, count_lost

if TYPE_CHECKING:
    from kvorum.net.grpc.server import GrpcServer

RECEIVE_PIECE_BYTES = 8192  # not final: tests change it
"""Bytes of a connection that are handled before another one has its turn: some hundred small requests. A
piece ends with a whole frame, so that no message is copied for it."""

_OVERFLOW_BLOCK: Final = status_block(8, "grpc: too many unread answers on this connection", True)
_FOREIGN_ORIGIN_BLOCK: Final = status_block(
    PERMISSION_DENIED, "the call comes from a web page whose origin is not allowed (see --cors)", True, 403
)
_TEMPLATE: Final = ResponseTemplate(
    RESPONSE_HEADER_BLOCK, OK_TRAILER_BLOCK, _OVERFLOW_BLOCK, ("/etcdserverpb.KV/Range",)
)
_HTTP_PLAN: Final = CallPlan()
"""The plan of all requests for HTTP routes."""
_TIMER_GRAIN_SECONDS: Final = 0.002
"""Deadlines closer together than this are checked together."""
_WRITERS_AT_ONCE: Final = 16
"""Writers that a connection resumes together. More follow in the next turn, if these have left room."""
_LATE_CALLS_AT_ONCE = 200  # not final: tests change it
"""Calls that one search of a connection's streams ends, 30 µs each."""
_JOINED_BYTES: Final = 32 * 1024
"""Longer output is passed to TLS in parts, so that it is copied within the processor's cache."""
_QUEUED_BYTES: Final = 2 * 1024 * 1024
"""A connection stops reading ahead when it holds so much, well before its calls would be refused."""
_CALL_BYTES: Final = limits.CALL_BYTES
_HANDLER_BYTES: Final = limits.STREAM_HANDLER_BYTES


@final
class UnhandledInput:
    """A read that is long or takes long, which the engine gets in pieces.

    ``data`` is the whole read until its last piece is handled, and empty otherwise. The transport is not read
    meanwhile, so that input waits in the kernel and slows its sender down.
    """

    __slots__ = ("_at", "data", "is_reading")

    def __init__(self) -> None:
        self.data = b""
        self._at = 0
        self.is_reading = True

    def keep(self, data: bytes, at: int) -> None:
        """Keep a read of which the engine has handled the first ``at`` bytes."""
        self.data, self._at = data, at

    def extend(self, data: bytes) -> None:
        """Add bytes that have arrived before the transport stopped, and free those that are handled."""
        self.data, self._at = self.data[self._at :] + data, 0

    def clear(self) -> None:
        self.data = b""

    def handle_piece(self, engine: Engine, now: float, may_continue: Callable[[], bool], size: int) -> bool:
        """Pass about ``size`` bytes to the engine. Returns whether they were the last ones."""
        data = self.data
        self._at = engine.receive(data, now, may_continue, self._at, size)
        if self._at != len(data):
            return False
        self.data = b""
        return True

    def pause_or_resume_reading(self, transport: asyncio.Transport, is_congested: bool) -> None:
        """Stop reading while bytes are unhandled, or the client doesn't read its answers."""
        stop = is_congested or bool(self.data)
        if stop == self.is_reading and not transport.is_closing():
            self.is_reading = not stop
            if stop:
                transport.pause_reading()
            else:
                transport.resume_reading()


@final
class GrpcProtocol(CallConnection):
    """One client connection.

    Another protocol may hand over its transport: it calls ``connection_made(transport)``, then
    ``data_received`` with the bytes it has read.
    """

    __slots__ = (
        "_clock",
        "_engine",
        "_is_tls",
        "_keepalive",
        "_lanes",
        "_last_read",
        "_last_write",
        "_loop",
        "_memory",
        "_next_deadline",
        "_noted",
        "_noted_calls",
        "_noted_unsent",
        "_scheduled",
        "_server",
        "_timer",
        "_timer_at",
        "_to_serve",
        "_transport",
        "_unhandled",
        "_until",
        "_will_serve",
        "has_socket",
        "open_http",
    )

    def __init__(self, server: GrpcServer) -> None:
        super().__init__(
            server.call_counters, server.options.max_message_bytes, server.memory.grpc_requests.limit
        )
        self._server = server
        self._memory: Final = server.memory
        self.windows = server.windows
        self.open_http: Callable[[], asyncio.Protocol | None] | None = None
        """If set, it returns the protocol for a request that is not gRPC, or None if there are too many."""
        self._transport: asyncio.Transport | None = None
        self._unhandled: Final = UnhandledInput()
        self._until = 0.0
        """When the engine has to stop handling the bytes that it has now."""
        self._scheduled = False
        """Whether ``receive_piece`` is submitted to the scheduler."""
        self._noted = self._noted_unsent = self._noted_calls = 0
        self._to_serve: Final[OrderedDict[StreamCall, None]] = OrderedDict()
        """Streams with a step to do. If there are any, ``_serve_next`` is submitted or ``_will_serve``."""
        self._will_serve = False
        """Whether the method that runs will look at ``_to_serve`` before it returns."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = NO_DEADLINE
        self._next_deadline = NO_DEADLINE
        self.has_socket = False
        """Whether a listener has accepted it. The JSON gateway's connections are inside the process."""

    # -- asyncio.Protocol ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._loop = asyncio.get_running_loop()
        self._clock: Callable[[], float] = self._loop.time
        self._is_tls = transport.get_extra_info("ssl_object") is not None
        self._lanes = scheduler_of(self._loop)
        options = self._server.options
        now = self._clock()
        self._last_read = self._last_write = now
        self.peer = _address(transport.get_extra_info("peername"))
        self._transport.set_write_buffer_limits(high=limits.SEND_BUFFER_BYTES)
        self._engine = Engine(
            self,
            _TEMPLATE,
            min(options.max_concurrent_streams or sys.maxsize, limits.MAX_CONCURRENT_STREAMS),
            options.keepalive_min_time,
            now,
        )
        self.engine = self._engine
        self._engine.shared = self._memory.responses
        # etcd serves such a connection with Go's HTTP server, which does not have gRPC's rule for pings.
        self._engine.pings.is_enforced = self.open_http is None
        # As in etcd, a TLS port that also serves HTTP leaves keepalive to TCP.
        interval = options.keepalive_interval if self.open_http is None else 0.0
        self._keepalive = Keepalive(interval, options.keepalive_timeout)
        self.flush_soon()
        self._arm(self._keepalive.next_deadline(now))
        if not self._server.opened(self):
            self.drain()

    def data_received(self, data: bytes) -> None:
        """Handle the client's bytes, then send the answers. A long read is handled in pieces."""
        self._last_read = now = self._clock()
        if self._unhandled.data:
            self._unhandled.extend(data)
            return
        self.flush_pending = True
        self._until = self._lanes.requests.end()
        at = 0
        if len(data) <= RECEIVE_PIECE_BYTES and now < self._until:
            self._will_serve = True
            try:
                at = self._engine.receive(data, now, self._has_time)
            finally:
                self._will_serve = False
                if self._to_serve:  # now, so that the responses are part of the write below
                    self._lanes.requests.submit(self, self._serve_next)
        if at < len(data):
            self._keep_rest(data, at)
        is_postponed = self._engine.can_postpone_output
        if is_postponed:
            self._arm(now + BUSY_PING_SECONDS)
        self._flush(is_postponed)  # which stops reading while bytes are unhandled
        self._note_unfinished()

    def _keep_rest(self, data: bytes, at: int) -> None:
        """Handle the rest of a read in pieces, and read ahead in it if it waits for too long."""
        self._unhandled.keep(data, at)
        self._submit()
        if self._unhandled.data:
            self._server.read_ahead.add(self._loop, self, self._read_ahead)

    def _has_time(self) -> bool:
        return self._clock() < self._until and not self._engine.must_flush

    def _submit(self) -> None:
        """Continue with waiting requests and a long read, now or after other connections."""
        if not self._scheduled:
            self._scheduled = True
            self._lanes.input.submit(self, self.receive_piece)

    def receive_piece(self) -> bool:
        """Run a request that waited, or handle a piece of a long read. Returns whether there are more."""
        if self._can_resume():
            self.resume_first()
        elif self._can_handle():
            self._handle_piece(self._lanes.input.end(), self._has_time)
        self._scheduled = self._can_resume() or self._can_handle()
        return self._scheduled

    def _can_handle(self) -> bool:
        """Return whether there are bytes to handle now. Without flushes, refusals would take megabytes."""
        return bool(self._unhandled.data) and not self._engine.must_flush

    def _can_resume(self) -> bool:
        """Return whether requests have waited for the client to read, and it has."""
        return bool(self.waiting) and not self._engine.congested

    def _read_ahead(self) -> bool:
        """Parse a piece of overdue input, and run only its priority calls. Returns whether to continue."""
        if self._can_handle() and self._may_queue():
            self.is_reading_ahead = True
            try:
                self._handle_piece(self._lanes.read_ahead.end(), self._has_time_and_room)
            finally:
                self.is_reading_ahead = False
            self._note_calls()
            return bool(self._unhandled.data)
        if self._unhandled.data:
            self._server.read_ahead.add(self._loop, self, self._read_ahead)
        return False

    def _may_queue(self) -> bool:
        return self.held < _QUEUED_BYTES and self._server.read_ahead.has_room(len(self.waiting))

    def _has_time_and_room(self) -> bool:
        return self._has_time() and self._may_queue()

    def _handle_piece(self, until: float, may_continue: Callable[[], bool]) -> None:
        self.flush_soon()
        now = self._clock()
        self._until = until
        try:
            is_done = self._unhandled.handle_piece(self._engine, now, may_continue, RECEIVE_PIECE_BYTES)
        except Exception:
            self.abort()
            raise
        if is_done:
            self._server.read_ahead.remove(self)
        self._note_unfinished()

    def _note_unfinished(self) -> None:
        """Report the size of the buffered requests to the server, if it has changed."""
        engine = self._engine
        held = (
            self.held
            + engine.header_bytes
            + len(self._unhandled.data)
            + len(engine.buffer)
            + (0 if engine.block is None else len(engine.block))
        )
        if held != self._noted and self._transport is not None and not self._transport.is_closing():
            self._noted = held
            if held:
                self._server.close_stalled_requests(self._last_read)
            self._memory.grpc_requests.note(self, held)

    def eof_received(self) -> bool | None:
        """Close the connection. No gRPC client half-closes, so the client is gone."""
        return None

    def pause_writing(self) -> None:
        """Note that the transport has buffered SEND_BUFFER_BYTES."""
        self._engine.set_paused(True)

    def resume_writing(self) -> None:
        self._engine.set_paused(False)
        if not self.flush_pending:
            self.flush_soon()

    def connection_lost(self, exc: Exception | None) -> None:
        count_lost(exc)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._transport = None
        self._unhandled.clear()
        self._server.read_ahead.remove(self)
        self._memory.grpc_requests.forget(self)
        self._memory.responses.forget(self)
        self._memory.calls.forget(self)
        self._engine.lost()
        self._engine.out.clear()
        self.waiting.clear()
        self.grants.clear()
        self._server.windows.forget(self)
        self._engine.stream_factory = cast("StreamFactory", None)  # a cycle: it is this object
        self._server.closed(self)

    # -- StreamFactory -------------------------------------------------------------------------------------

    def prepare(self, request: Request) -> None:
        plan = self._server.methods.plan(request)
        if plan.refusal and self.open_http is not None and not request.is_grpc:
            plan = _HTTP_PLAN
        allows = self._server.allows_origin
        if plan.origin and allows is not None and not allows(plan.origin, request.authority or "", self):
            plan.unary_handler = plan.stream_handler = None
            plan.refusal_code = PERMISSION_DENIED
            plan.refusal = _FOREIGN_ORIGIN_BLOCK
        request.plan = plan
        request.announce = plan.unary_handler is None

    def new_stream(
        self, stream_id: int, request: Request, send_window: int, timeout_seconds: float
    ) -> Stream:
        plan: CallPlan = request.plan
        call: GrpcCall
        if plan.unary_handler is not None or plan.refusal:
            call = UnaryCall(stream_id, request, send_window, self)
        elif plan is _HTTP_PLAN:
            assert self.open_http is not None, "as in `prepare`"
            assert self._transport is not None, "it has received the request"
            return HttpStream(stream_id, request, send_window, self, self._transport, self.open_http())
        else:
            lane = self._lanes.priority if plan.has_priority else self._lanes.requests
            call = StreamCall(stream_id, request, send_window, self, lane)
        if timeout_seconds:
            deadline = self._engine.now + timeout_seconds
            call.deadline = deadline
            if deadline < self._next_deadline:
                self._next_deadline = deadline
                self._arm(deadline)
        return call

    def lost(self, streams: list[Stream]) -> None:
        """Cancel the calls of this connection, because it is lost: up to 16,384, some in each turn."""

        def cancel_one() -> bool:
            self._server.lost_calls -= 1
            call = streams.pop()
            try:
                call.aborted(frames.CANCEL)
            except Exception:
                self._server.logger.exception("cannot cancel a call")
            return bool(streams)

        if streams:
            streams.reverse()
            self._server.lost_calls += len(streams)
            self._lanes.requests.submit(self, cancel_one)

    # -- CallConnection ------------------------------------------------------------------------------------

    def extra_info(self, name: str) -> Any:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def give_grants(self) -> None:
        """Open the windows that fit. The time for which the client has waited for them is not its silence."""
        before = self.granted
        super().give_grants()
        if self.granted > before:
            self._last_read = self._clock()

    def flush_soon(self) -> None:
        if not self.flush_pending:
            self.flush_pending = True
            self._loop.call_soon(self.flush)

    def start(self, call: StreamCall, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(coroutine)
        task.add_done_callback(self._handler_ended)
        self.handlers += 1
        return task

    def serve_soon(self, call: StreamCall) -> None:
        plan: CallPlan = call.request.plan
        if plan.has_priority and self._lanes.requests.waiting.queues:
            self._lanes.priority.later(self, call.serve_alone)
            return
        if not self._will_serve and not self._to_serve:
            self._lanes.requests.later(self, self._serve_next)
        self._to_serve[call] = None

    def do_not_serve(self, call: StreamCall) -> None:
        self._to_serve.pop(call, None)

    def _serve_next(self) -> bool:
        """Do a step of the stream that has waited longest. Returns whether more steps are left."""
        if self._to_serve:
            call = self._to_serve.popitem(False)[0]
            self._will_serve = True
            if call.serve():
                self._to_serve[call] = None
            self._will_serve = False
            self.flush_soon()  # which counts the memory of a new handler, even if it has sent nothing
        return bool(self._to_serve)

    def _handler_ended(self, task: asyncio.Task[None]) -> None:
        drop_cancellation(task)
        self.handlers -= 1
        self._note_calls()

    def _note_calls(self) -> None:
        """Report the memory of the open calls to the server, also of those whose answers are not sent."""
        size = len(self._engine.streams) * _CALL_BYTES + self.handlers * _HANDLER_BYTES
        if size != self._noted_calls and self._transport is not None and not self._transport.is_closing():
            self._noted_calls = size
            self._memory.calls.note(self, size)

    def handler_failed(self, call: UnaryCall | StreamCall, error: Exception) -> None:
        self._server.logger.error("handler failed", exc_info=error, extra={"method": call.method})

    # -- sending -------------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Write all buffered output at once, then resume waiting writers and requests."""
        self._flush(False)

    def _flush(self, is_postponed: bool) -> None:
        self.flush_pending = False
        transport = self._transport
        if transport is None:
            return
        engine = self._engine
        if engine.out and not is_postponed and (not engine.paused or engine.terminated):
            out = engine.take_output()
            self._last_write = self._clock()
            if self._is_tls and engine.used_budget > _JOINED_BYTES:
                transport.writelines(out)
            else:
                transport.write(b"".join(out))
            engine.flushed(engine.paused)
        if engine.terminated or engine.draining:
            self._close_when_done(transport)
        if (self.waiting or self.writers) and engine.takes_stream_messages:
            self._resume_waiting()
        if engine.loading and engine.next_to_load() is not None:
            self._lanes.long.later(self, self._load)
        if self._unhandled.data and not engine.must_flush:
            self._submit()
        if engine.paused or self._unhandled.data or not self._unhandled.is_reading:
            self._unhandled.pause_or_resume_reading(transport, engine.stop_reading)
        if engine.out and not engine.paused and not (is_postponed and engine.can_postpone_output):
            self.flush_soon()
        if self.held + engine.header_bytes != self._noted:
            self._note_unfinished()
        if (engine.unsent or self._noted_unsent) and not transport.is_closing():
            self._noted_unsent = engine.unsent
            self._memory.responses.note(self, engine.unsent - engine.shared_saving, engine.shared_bytes)
        self._note_calls()

    def _load(self) -> bool:
        """Read the next part of a large response from the spool. Returns whether more can be sent now."""
        stream = self._engine.next_to_load()
        if stream is None:
            return False
        try:
            self._engine.load(stream)
        except EtcdError as refusal:
            # grpc-go reports only "unexpected EOF" for such a call, so the log has to name the cause.
            fields = {"method": stream.request.path, "remote": self.peer, "error": refusal.message}
            self._server.logger.warning("cannot send the rest of a large response", extra=fields)
            self._engine.break_off(stream, status_block(refusal.code, refusal.message, False))
            drop_frames(refusal)
        except Exception as error:
            self.handler_failed(cast("UnaryCall | StreamCall", stream), error)
            self._engine.break_off(stream, status_block(INTERNAL, "internal error", False))
        self.flush_soon()
        return True

    def _resume_waiting(self) -> None:
        """Resume the streams' writers first, then the requests that waited."""
        if self.writers:
            self._lanes.events.submit(self, self._wake_writers)
        if self._can_resume():
            self._submit()

    def _wake_writers(self) -> None:
        """Resume the writers that have waited longest. A small window would wake thousands in vain."""
        if self._transport is None or not self._engine.takes_stream_messages:
            return
        first = list(islice(filter(self._has_room, self.writers), _WRITERS_AT_ONCE))
        self._lanes.events.spend(WAKE_SECONDS)
        for call in first:
            call.writable()
        if len(first) == _WRITERS_AT_ONCE:
            self.flush_soon()

    def _has_room(self, call: StreamCall) -> bool:
        return self._engine.unsent_of(call) < limits.STREAM_SEND_BUFFER_BYTES

    # -- ending --------------------------------------------------------------------------------------------

    def drain(self) -> None:
        """Ask the client to use another connection, and close this one when its calls have ended."""
        self._engine.goaway_begin()
        self._arm(self._keepalive.begin_goaway(self._clock()))
        self.flush_soon()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()
            self._engine.unshare_all()

    def silent_since(self) -> float:
        """Return since when the client has sent nothing although it could, or infinity."""
        if not self.has_socket or self._transport is None or self._transport.is_closing():
            return NO_DEADLINE
        if (self.grants and not self.granted) or self._scheduled or self.flush_pending:
            return NO_DEADLINE
        return self._last_read

    def quiet_since(self) -> float:
        for stream in self._engine.streams.values():
            if not isinstance(stream, UnaryCall) or stream.phase == RUNNING:
                return NO_DEADLINE
        return max(self.silent_since(), self._last_write)

    def is_used(self) -> bool:
        return self._engine.last_id > 0

    def idle_bytes(self) -> int:
        if not self.has_socket:  # the HTTP connection of the JSON gateway is counted instead
            return 0
        return TLS_BYTES if self._is_tls else PLAIN_BYTES

    def activity(self) -> object:
        """Return the method of the oldest open call."""
        for stream in self._engine.streams.values():
            if isinstance(stream, (UnaryCall, StreamCall)):
                return stream.method
        return ""

    def evict(self) -> None:
        is_quiet = self.held > 0 or self.quiet_since() < NO_DEADLINE
        reason = "no room for a quiet connection" if is_quiet else "too many connections of this client"
        self._engine.terminate(frames.NO_ERROR, reason)
        self.flush()  # after GOAWAY, a client can safely repeat a call that is on its way
        self.abort()
        self._memory.grpc_requests.forget(self)

    def _close_when_done(self, transport: asyncio.Transport) -> None:
        """Close the connection after GOAWAY, when no calls or bytes are left."""
        if self._keepalive.is_closing():
            return
        if not self._engine.terminated and (not self._engine.drained or self._engine.out):
            return
        if self._engine.terminated or not self._unhandled.is_reading:
            # Only the sending side is closed yet: unread bytes would turn a full close into a TCP reset,
            # and the client might never read the GOAWAY and the last answers.
            self._engine.lost()  # it ignores these bytes
            end_sending(transport)
        else:
            transport.close()
        self._arm(self._keepalive.begin_close(self._clock()))

    # -- time ----------------------------------------------------------------------------------------------

    def _arm(self, when: float) -> None:
        """Set the timer to fire at ``when`` or earlier."""
        if when < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = when
            self._timer = self._loop.call_at(when, self._tick)

    def _tick(self) -> None:
        """Do whatever is due, and set the connection's only timer again."""
        self._timer = None
        self._timer_at = NO_DEADLINE
        now = self._clock()
        keepalive = self._keepalive
        if keepalive.must_cut(now) or not self._check_client(now):
            self.abort()
            return
        if keepalive.take_goaway(now):
            self._engine.goaway_final()
        if now >= self._next_deadline:
            self._lanes.requests.submit(self, self._end_late_calls)
        last_read = self._last_read if self._engine.seen_settings else now
        when = min(self._next_deadline, keepalive.next_deadline(last_read))
        self._arm(max(when, now + _TIMER_GRAIN_SECONDS))
        self.flush_soon()

    def _end_late_calls(self) -> None:
        """End some calls whose time is over. The next tick continues."""
        if self._transport is None:
            return
        now = self._clock()
        if now >= self._next_deadline:
            self._expire(now)
        self.flush_soon()

    def _expire(self, now: float) -> None:
        """End calls whose deadline has passed, and find the next deadline."""
        following = NO_DEADLINE
        left = _LATE_CALLS_AT_ONCE
        for stream in list(self._engine.streams.values()):
            call = cast("UnaryCall | StreamCall", stream)
            deadline = call.deadline
            if deadline is None:
                continue
            if deadline <= now:
                if not left:
                    following = now
                    break
                call.expire()
                self._engine.reset(call, frames.CANCEL)  # if its status waits behind data that is not read
                left -= 1
            elif deadline < following:
                following = deadline
        self._next_deadline = following

    def _check_client(self, now: float) -> bool:
        """Return whether the client is still alive, and send a keepalive ping if one is due."""
        if not self._engine.seen_settings or not self._keepalive.sends_pings:
            return True
        if self._unhandled.data and not self._engine.stop_reading:  # its answer may be behind these bytes
            self._last_read = now
        if self._keepalive.is_dead(now, self._last_read):
            count_closed("keepalive")
            return False
        if self._keepalive.take_ping(now, self._last_read):
            self._engine.keepalive_ping()
        return True


def _address(name: Any) -> str:
    """Return a peer address as Go prints it."""
    if isinstance(name, tuple) and len(name) >= 2:
        return format_remote_address(name)
    return str(name) if name else ""
