"""One HTTP/1.1 connection: it reads requests and writes the answers in order.

* Reading: ``parser.py`` takes bytes. A complete request joins ``_queue``.
* Answering: the next request leaves the queue when no other is being answered (``current.py``) and the client
  reads.
* Writing: answers collect in ``output.py``, and are written once at the end of a turn of the event loop.

``_closing`` means that the last answer was written. Time is the server's coarse clock: ``_deadline`` is set
when a wait begins, and ``sweep`` enforces it.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, cast, final

from kvorum.base import limits
from kvorum.base.urls import format_remote_address
from kvorum.net.connection_limit import PLAIN_BYTES, TLS_BYTES
from kvorum.net.http1 import wire
from kvorum.net.http1.current import CurrentRequest, Handling, waits_for_events
from kvorum.net.http1.output import OutputBuffer
from kvorum.net.http1.parser import BodyReader, RequestParser
from kvorum.net.http1.types import ExtraInfo, HttpRequest, HttpResponse
from kvorum.net.http1.uncompiled import close_after
from kvorum.net.priority_calls import ALL_HTTP, LOGIN_HTTP
from kvorum.net.sockets import end_sending
from kvorum.runtime import scheduler
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import paced
from kvorum.telemetry.closed_connections import count_closed, count_lost

if TYPE_CHECKING:
    from kvorum.net.http1.server import HttpServer

HTTP1_PIPELINED_REQUESTS: Final = 64
"""Requests read ahead of the one being answered. Beyond it the server stops reading from the connection."""
_RESPONSES_AT_ONCE: Final = 4
"""Pipelined requests that are answered in one step."""


@final
class HttpConnection(asyncio.Protocol):
    """One connection, with its queued requests and the one that is being answered."""

    __slots__ = (
        "_active_at",
        "_attached",
        "_closing",
        "_current",
        "_deadline",
        "_eof",
        "_in_step",
        "_is_used",
        "_lane",
        "_lanes",
        "_loop",
        "_output",
        "_parser",
        "_queue",
        "_queued_bytes",
        "_reading_paused",
        "_scheduled",
        "_server",
        "_step_ends_at",
        "_transport",
        "_unread_since",
    )  # fmt: skip

    def __init__(self, server: HttpServer, loop: asyncio.AbstractEventLoop) -> None:
        self._server: Final = server
        self._loop: Final = loop
        self._lanes: Final = scheduler_of(loop)
        self._lane = self._lanes.requests
        """The lane of the current request."""
        self._transport: asyncio.Transport | None = None
        self._attached: object = None
        self._active_at = loop.time()
        self._is_used = False
        # Reading.
        self._parser: Final = RequestParser(server, self)
        self._in_step = False
        """Whether requests are being parsed or started. The step ends with a flush."""
        self._step_ends_at = 0.0
        self._reading_paused = False
        self._unread_since = 0.0
        self._eof = False
        # Answering.
        self._queue: Final[deque[HttpRequest]] = deque()
        self._queued_bytes = 0
        self._current: Final = CurrentRequest(server.buffered, server.logger, loop)
        self._scheduled = False
        self._closing = False
        # Writing.
        self._output: Final = OutputBuffer(server.unsent, loop)
        self._deadline = inf

    # --- what the transport calls -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._output.attach(self._transport, self)
        self._server.opened(self, self._loop)
        self._deadline = self._server.now + self._server.request_seconds

    def connection_lost(self, exc: Exception | None) -> None:
        count_lost(exc)
        self._closing = True
        self._transport = None
        self._output.detach()
        self._cancel_pending()
        self._parser.release()
        self._attached = None
        self._server.closed(self)

    def data_received(self, data: bytes) -> None:
        """Handle the client's bytes when it is this connection's turn, which may be now."""
        if self._closing:
            return  # bytes are dropped until the client closes
        if self._server.sweeper is None:
            self._server.start_sweeping(self._loop)
        if self._current.request is None and self._parser.request is None and not self._scheduled:
            if data.startswith(self._server.priority_prefixes):
                self._lane = self._lanes.priority
            else:
                self._lane = self._lanes.logins if data.startswith(LOGIN_HTTP) else self._lanes.requests
        self._parser.ahead += data
        if not self._scheduled:
            self._scheduled = True
            self._lane.submit(self, self._receive_first)
        if self._scheduled:
            self._pause_or_resume_reading()

    def _receive_first(self) -> None:
        if self.receive_piece():
            lane = self._lanes.priority if self._server.priority_prefixes == ALL_HTTP else self._lanes.input
            lane.submit(self, self.receive_piece)

    def receive_piece(self) -> bool:
        """Parse some bytes, and answer some requests. Returns whether there are more."""
        try:
            self._scheduled = not self._closing and self._continue()
        except Exception:
            self.abort()
            raise
        return self._scheduled

    def _continue(self) -> bool:
        self._in_step = True
        self._active_at = self._loop.time()
        self._step_ends_at = self._active_at + scheduler.STEP_SECONDS
        try:
            self._parser.feed()
            self._answer_some()
        finally:
            self._in_step = False
        self._output.flush()
        if self._transport is None:  # another protocol has taken over
            return False
        if self._parser.request is not None or self._queued_bytes or self._current.held_bytes:
            self._server.has_unfinished(self)
        elif self._server.unfinished:
            self._server.unfinished.pop(self, None)
        self._pause_or_resume_reading()
        if self._eof and not self._parser.ahead and not self._closing and not self._answers_after_eof():
            self._close()
        can_parse = self._parser.ahead and not self.has_enough_queued
        can_answer = (self._queue or self._parser.ahead) and self._is_free()
        return bool(can_parse or can_answer) and not self._closing

    def eof_received(self) -> bool:
        """Answer the requests that came before the client closed its side, but cancel long polls."""
        self._eof = True
        if self._parser.ahead and not self._closing:
            return self.extra_info("sslcontext") is None
        return self._answers_after_eof()

    def _answers_after_eof(self) -> bool:
        """Return whether answers are left for a client that has closed its side."""
        self._parser.close()
        is_idle = self._current.request is None and not self._queue
        if self._closing or is_idle or self._current.is_long_poll():
            return False
        # TLS has no half-closed connections.
        return self.extra_info("sslcontext") is None

    def pause_writing(self) -> None:
        """Stop answering, because the client does not read."""
        self._output.pause(self._server.now)
        self._pause_or_resume_reading()

    def resume_writing(self) -> None:
        self._active_at = self._unread_since = self._server.now
        self._output.resume()
        self._current.resume()
        self._dispatch()
        self._pause_or_resume_reading()

    # --- what the server calls ----------------------------------------------------------------------------

    @property
    def current(self) -> HttpRequest | None:
        return self._current.request

    def stop_gracefully(self) -> None:
        """Close the connection after the current answer, or now if it is idle or only a long poll waits."""
        if self._current.request is None or self._current.is_long_poll():
            self._cancel_pending()
            self._close()

    def abort(self) -> None:
        if self._transport is not None:
            self._closing = True
            self._active_at = inf
            self._transport.abort()

    def drop_body(self) -> None:
        self._parser.close()
        self._drop_queue()
        self._release_current()

    def sweep(self, now: float) -> bool:
        stalled_seconds = self._output.check_progress(now)
        is_late = now > self._deadline and not self._scheduled  # else its bytes wait for this server
        if is_late or stalled_seconds > self._server.stall_seconds:
            if not self._closing:
                count_closed("http_timeout")
            self.abort()
        elif self._may_be_gone(now):
            count_closed("half_closed" if self._eof else "unread_input")
            self.abort()
        is_busy = self._current.request is not None or self._scheduled or self._output.is_paused
        return is_busy or self._deadline != inf

    def quiet_since(self) -> float:
        if self._scheduled or self._current.is_long_poll():
            return inf
        if self._output.is_paused:
            return max(self._active_at, self._output.stalled_since)
        return self._active_at if self._current.request is None else inf

    def is_used(self) -> bool:
        return self._is_used

    def idle_bytes(self) -> int:
        return PLAIN_BYTES if self.extra_info("ssl_object") is None else TLS_BYTES

    def activity(self) -> object:
        """Return whether the current request waits for events."""
        return self._current.is_long_poll()

    def evict(self) -> None:
        self.abort()

    # --- what the parser calls ----------------------------------------------------------------------------

    def start_request_timer(self) -> None:
        """Start the timer for a request, or for the next piece of a streamed body.

        The body of a long poll may take any time.
        """
        current = self._current.request
        if current is None or current is not self._parser.request or not waits_for_events(current):
            self._deadline = self._server.now + self._server.request_seconds

    def stop_request_timer(self) -> None:
        """Stop the timer, because the client now waits for us."""
        self._deadline = inf

    def enqueue(self, request: HttpRequest) -> None:
        self._queue.append(request)
        self._queued_bytes += request.size
        self._server.buffered.used += request.size

    def count_queued_body(self, size: int) -> None:
        if len(self._queue) > 1 or (self._queue and self._current.request is not None):
            self._queue[-1].size += size
            self._queued_bytes += size
            self._server.buffered.used += size

    @property
    def has_enough_queued(self) -> bool:
        is_long = len(self._queue) >= HTTP1_PIPELINED_REQUESTS
        return is_long or self._queued_bytes > limits.HTTP1_WRITE_BYTES

    @property
    def step_is_over(self) -> bool:
        return self._loop.time() > self._step_ends_at

    def send_continue(self) -> bool:
        if self._queue or self._current.request is not None:
            return False
        self._output.write(wire.CONTINUE)
        return True

    def parser_failed(self, error: BaseException) -> None:
        peer = format_remote_address(self.extra_info("peername"))
        self._server.logger.error("HTTP/1.1 connection failed", error=error, remote_addr=peer)
        self.abort()

    # --- what requests call -------------------------------------------------------------------------------

    def extra_info(self, name: str) -> Any:
        return None if self._transport is None else self._transport.get_extra_info(name)

    async def read_body(self, request: HttpRequest, max_bytes: int) -> bytes:
        """Return the next piece of a streamed body, or b"" at its end.

        Raises:
            ConnectionError: the client disconnected.
        """
        reader: BodyReader | None = request.reader
        if reader is None:
            return b""
        if request.expects_continue:
            request.expects_continue = False
            self._output.write(wire.CONTINUE)
            self._output.flush()
        piece = await reader.read(max_bytes)
        self._pause_or_resume_reading()
        return piece

    def respond(self, request: HttpRequest, response: HttpResponse) -> None:
        """Write the answer to the current request. It is dropped if the request was cancelled."""
        body, chain = response.body, request.chain
        if chain is not None:
            size = len(body) if isinstance(body, bytes) else _size_of_stream(response)
            request.pass_response(chain, response.status, size)
        if request.cancelled or self._transport is None:
            return
        self._current.note_response(request)
        if request is self._parser.request:
            request.keep_alive = False  # the handler did not read the whole body
        elif self._is_last():
            request.keep_alive = False
        if isinstance(body, bytes):
            head = wire.response_head(request, response, len(body), self._server.date())
            self._output.write(head if request.method == "HEAD" else head + body)
            self._completed(request)
        else:
            if request.version == "1.0":
                request.keep_alive = False
            self._output.write(wire.response_head(request, response, -1, self._server.date()))
            self._current.run_stream(self._pump(request, response))
            # The flush follows the task's first step, so that a short stream is one write.
            self._loop.call_soon(self._output.flush)

    def begin(self, request: HttpRequest, response: HttpResponse) -> None:
        """Send the head of a stream whose pieces follow with `send`. Such a stream needs no task."""
        if request.cancelled or self._transport is None:
            return
        assert request is self._current.request, "answered twice"
        request.waits = True
        if request.chain is not None:
            request.pass_response(request.chain, response.status, 0)
        if request.version == "1.0" or self._is_last():
            request.keep_alive = False
        self._output.write(wire.response_head(request, response, -1, self._server.date()))
        if not self._in_step:
            self._output.flush()

    def send(self, request: HttpRequest, piece: bytes) -> bool:
        if not request.cancelled and self._transport is not None:
            assert request is self._current.request, "the stream has not begun"
            request.pass_piece(len(piece))
            self._output.write(wire.framed(request, piece))
            self._output.flush()
        return not self._output.is_paused

    def note_unsent(self, request: HttpRequest, size: int) -> None:
        if not request.cancelled and self._transport is not None:
            assert request is self._current.request, "the stream has not begun"
            self._output.set_unwritten(size)

    def end(self, request: HttpRequest, piece: bytes = b"") -> None:
        if not request.cancelled and self._transport is not None:
            assert request is self._current.request, "the stream has not begun"
            self._output.set_unwritten(0)
            request.pass_piece(len(piece))
            self._output.write(wire.framed(request, piece, last=True))
            self._completed(request)

    def take_over(self, request: HttpRequest, protocol: asyncio.Protocol) -> bool:
        """Hand the connection to another protocol and remove it from the server.

        Returns False if the client has sent more bytes already. They are lost.
        """
        transport, self._transport = self._transport, None
        assert transport is not None, "the connection is lost"
        assert request is self._current.request, "answered already"
        is_complete = not self._queue and not self._parser.has_more
        unflushed = self._output.detach()
        self._current.finish()
        self._drop_queue()
        self._release_current()
        self._closing = True
        self._parser.release()
        self._server.closed(self)
        self._attached = None
        if self._reading_paused:
            transport.resume_reading()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        transport.write(unflushed)  # if the client does not read, the new protocol has to wait
        return is_complete

    def attached(self, make: Callable[[ExtraInfo], object]) -> object:
        if self._attached is None:
            self._attached = make(self.extra_info)
        return self._attached

    # --- answering ----------------------------------------------------------------------------------

    def _dispatch(self) -> None:
        """Write the answers, and continue with the queued requests."""
        if self._in_step:
            return
        self._output.flush()
        if (self._queue or self._parser.ahead) and self._is_free() and not self._scheduled:
            self._scheduled = True
            self._lane.submit(self, self._receive_first)

    def _answer_some(self) -> None:
        """Answer some queued requests, until one has to wait, or the client does not read."""
        for _ in range(_RESPONSES_AT_ONCE):
            if not self._queue or not self._is_free():
                break
            request = self._queue.popleft()
            self._queued_bytes -= request.size
            self._server.buffered.used -= request.size
            self._is_used = True
            if request is self._parser.request and waits_for_events(request):
                self._deadline = inf
            result = self._current.start(request, self._server.now)
            if isinstance(result, HttpResponse):
                self.respond(request, result)
            elif isinstance(result, bytes):
                self._output.write(result)
                self._completed(request)
            elif result is not None:
                self._current.run_handler(self._run(request, result), result, request.size)
            if self._queue and self.step_is_over:
                break

    def _drop_queue(self) -> None:
        self._queue.clear()
        self._server.buffered.used -= self._queued_bytes
        self._queued_bytes = 0

    def _release_current(self) -> None:
        """Stop counting the current request. Does nothing if it is not counted."""
        if self._current.release() and self._parser.request is None and not self._queued_bytes:
            self._server.unfinished.pop(self, None)

    def _is_free(self) -> bool:
        """Return whether the next request may be answered."""
        return self._current.request is None and not self._output.is_paused and not self._closing

    async def _run(self, request: HttpRequest, handling: Handling) -> None:
        try:
            response = await paced(self._lane, self, handling)
        except ConnectionError:
            self.abort()
            return
        except Exception as error:
            response = self._current.failed(request, error)
        if self._current.end_task():
            self._release_current()
        if response is not None:
            self.respond(request, response)

    async def _pump(self, request: HttpRequest, response: HttpResponse) -> None:
        if await close_after(response.body, partial(self._send_stream, request, response)):
            self._current.end_task()
            if not request.cancelled:
                self._completed(request)

    async def _send_stream(self, request: HttpRequest, response: HttpResponse) -> bool:
        """Send a stream piece by piece, no faster than the client reads. Returns False after a failure."""
        stream = cast("Any", response.body)
        try:
            if request.method != "HEAD":
                if isinstance(stream, deque):
                    await self._send_large(request, stream, as_one_chunk=False)
                else:
                    self._output.set_unwritten(response.held_bytes)
                    async for piece in stream:
                        if isinstance(piece, deque):
                            await self._send_large(request, piece, as_one_chunk=True)
                        else:
                            await self._output.send(wire.framed(request, piece))
                    self._output.set_unwritten(0)
                self._output.write(wire.framed(request, b"", last=True))
        except Exception as error:
            self._current.failed(request, error)
            self._output.flush()
            self.abort()
            return False
        return True

    async def _send_large(self, request: HttpRequest, pieces: deque[bytes], *, as_one_chunk: bool) -> None:
        """Remove and send one piece in each turn of the event loop. The rest counts as not sent."""
        if as_one_chunk:
            wire.frame_pieces(request, pieces)
        rest = sum(map(len, pieces))
        while pieces:
            piece = pieces.popleft()
            rest -= len(piece)
            self._output.take_piece(rest)
            await self._output.send(piece if as_one_chunk else wire.framed(request, piece))
            await asyncio.sleep(0)

    def _completed(self, request: HttpRequest) -> None:
        """Close the connection after an answer, or continue with the next request."""
        self._active_at = self._server.now
        self._current.finish()
        if self._current.held_bytes:
            self._release_current()
        if not request.keep_alive or self._is_last():
            self._close(linger=self._parser.refused or self._parser.request is not None)
            return
        if not self._queue:
            if self._parser.request is None:
                self._deadline = self._server.now + self._server.stall_seconds
            else:
                self._parser.ask_for_body()
        if not self._in_step:
            self._output.flush()
            if self._queue or self._parser.ahead or self._reading_paused:
                self._dispatch()
                self._pause_or_resume_reading()

    def _is_last(self) -> bool:
        """Return whether no request can follow the current one."""
        return (self._eof or self._server.closing) and not self._queue

    def _cancel_pending(self) -> None:
        self._drop_queue()
        self._release_current()
        self._current.cancel()

    # --- the transport ------------------------------------------------------------------------------

    def _close(self, *, linger: bool = False) -> None:
        self._output.flush()
        self._closing = True
        transport = self._transport
        if transport is None:
            return
        if linger and not self._eof and transport.can_write_eof():
            end_sending(transport)
            self._deadline = self._server.now + self._server.linger_seconds
            self._pause_or_resume_reading()  # the client may read only after it has sent everything
        else:
            self._deadline = self._server.now + self._server.stall_seconds
            transport.close()

    def _pause_or_resume_reading(self) -> None:
        """Read from the client only while there is space for its requests."""
        full = not self._closing and (
            self._output.is_paused or self.has_enough_queued or self._parser.is_full
        )
        if full == self._reading_paused or self._transport is None or self._transport.is_closing():
            return
        if full:
            self._reading_paused = True
            self._unread_since = self._server.now
            self._transport.pause_reading()
        else:
            self._reading_paused = False
            self._transport.resume_reading()

    def _may_be_gone(self, now: float) -> bool:
        """Return whether the client waits, but has long closed its side or sent more than the server reads.

        A client that has gone also closes its side, and only writing to it would show the difference. While a
        connection is not read, its end is not noticed.
        """
        if self._eof and self._current.waited_seconds(now) > self._server.half_closed_seconds:
            return True
        if (
            not self._reading_paused
            or self._output.is_paused
            or now - self._unread_since <= limits.HTTP1_UNREAD_INPUT_SECONDS
        ):
            return False
        return self._current.is_long_poll()


def _size_of_stream(response: HttpResponse) -> int:
    return sum(map(len, response.body)) if isinstance(response.body, deque) else response.held_bytes
