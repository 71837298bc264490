"""A streaming call (of any of gRPC's three kinds), whose handler reads and writes messages.

Most handlers are coroutines. But a task costs more than a lease renewal or a new watch, so the handlers of
those methods give the call a ``StreamListener`` instead.

Flow control includes the handler. Until the handler reads a message, the message occupies a part of the
client's window. While the client does not read, the handler's writes wait.

The connection calls its listeners after it has handled the frames of a read, so their responses share one
write. Each such call is a step of the scheduler. A listener that has to wait pauses its stream.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, final

from kvorum.base import limits
from kvorum.base.pieces import Piece
from kvorum.base.subclasses import mypyc_attr
from kvorum.errors import CANCELLED as CODE_CANCELLED
from kvorum.errors import (
    DEADLINE_EXCEEDED,
    INTERNAL,
    OK,
    RESOURCE_EXHAUSTED,
    EtcdError,
    drop_frames,
)
from kvorum.net.calls import NO_RESPONSE, Chain
from kvorum.net.grpc.connection import (
    ANSWERED,
    CANCELLED,
    MESSAGE_OVERHEAD,
    RECEIVING,
    RESPONSE_HEADER_BLOCK,
    RUNNING,
    TOO_MANY_WAITING,
    CallConnection,
    CallPlan,
    GrpcCall,
    IncompleteMessage,
    StreamHandler,
    status_block,
)
from kvorum.net.grpc.messages import PREFIX_BYTES, StatusError
from kvorum.net.http2.requests import Request
from kvorum.net.metering import LARGE_BYTES
from kvorum.runtime.callbacks import settle
from kvorum.runtime.scheduler import Lane
from kvorum.runtime.tasks import checkpoint


@mypyc_attr(allow_interpreted_subclasses=True)
class StreamListener:
    """Handles a stream without a task. Each method runs as a step of the scheduler, never within a write."""

    __slots__ = ()

    def readable(self) -> None:
        """Take some of the unread messages, or pause. An EtcdError ends the call.

        It is called while there are unread messages, after the client has half-closed, and after a pause.
        """

    def ended(self) -> None:
        """Clean up after the call has ended, for whatever reason. It is called once."""


@final
class StreamCall(GrpcCall):
    """A streaming call.

    When its coroutine returns, the call ends with OK, or with the status given to ``fail``. When the call is
    cancelled, so is the task. Only one task may wait in ``read``; several may wait in ``write``.
    """

    __slots__ = (
        "_handler",
        "_has_received",
        "_is_paused",
        "_lane",
        "_listener",
        "_messages",
        "_on_writable",
        "_reader",
        "_sizes",
        "_started",
        "_writers",
        "chain",
        "has_watches",
        "incomplete",
        "is_half_closed",
        "task",
        "waiting_since",
    )

    def __init__(
        self, stream_id: int, request: Request, send_window: int, connection: CallConnection, lane: Lane
    ) -> None:
        super().__init__(stream_id, request, send_window)
        self.connection = connection
        self.deadline = None
        self.on_cancel = None
        self.phase = RECEIVING
        self.chain: Final[Chain] = request.plan.chain
        self.has_watches = False
        self.waiting_since = 0.0
        """Since when the client has waited for a response, if the handler records that, or 0."""
        self.incomplete = IncompleteMessage()
        self.task: asyncio.Task[None] | None = None
        self.started = connection.engine.now
        self._messages: list[bytes] = []
        self._sizes: list[int] = []
        """How much of the client's window each of these unread messages occupies."""
        self._handler: StreamHandler | None = None
        """The handler, until it is called."""
        self._listener: StreamListener | None = None
        self._is_paused = False
        self._has_received = False
        self.is_half_closed = False
        self._started = False
        self._lane = lane
        self._reader: asyncio.Future[None] | None = None
        self._writers: list[asyncio.Future[None]] = []
        self._on_writable: Callable[[], None] | None = None

    async def read(self) -> bytes | None:
        """Return the next message, or None once the client has half-closed.

        If the handlers of all streams have used up this turn of the loop, the message waits for a later one.
        """
        if await self._arrived():
            await checkpoint(self._lane, self.connection)
        if not self._messages and not await self._arrived():  # the end of the call drops its messages
            return None
        return self.take_some(1)[0]

    @property
    def unread(self) -> int:
        return len(self._messages)

    def take_some(self, most: int) -> list[bytes]:
        """Remove and return up to ``most`` unread messages. Long messages make the list shorter."""
        messages, sizes, connection = self._messages, self._sizes, self.connection
        most = min(most, len(messages))
        count = length = consumed = 0
        while count < most and length < limits.STREAM_BATCH_BYTES:
            length += len(messages[count])
            consumed += sizes[count]
            count += 1
        if count == len(messages):
            self._messages, self._sizes = [], []
        else:
            messages = messages[:count]
            del self._messages[:count]
            del sizes[:count]
        connection.held -= length + MESSAGE_OVERHEAD * count
        connection.engine.consumed(self, consumed)
        if not connection.flush_pending:
            connection.flush_soon()
        return messages

    def listen(self, listener: StreamListener) -> None:
        """Pass the rest of the call to a listener. Only the handler may do that, before it returns."""
        self._listener = listener
        self.connection.handlers += 1

    def pause(self) -> None:
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False
        self.connection.serve_soon(self)

    def pause_for(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine as the task of this call. Then the listener resumes; without one, the call ends."""
        self._is_paused = True
        self.task = task = self.connection.start(self, self._run(work))
        task.add_done_callback(partial(_close, work))

    async def _arrived(self) -> bool:
        """Wait for a message. Returns False once the client has half-closed."""
        while not self._messages:
            if self.is_half_closed:
                return False
            assert self._reader is None, "two readers of one stream"
            self._reader = asyncio.get_running_loop().create_future()
            try:
                await self._reader
            finally:
                self._reader = None
        return True

    async def write(self, message: bytes) -> None:
        """Send a message. Waits while the client's window and our buffers are full."""
        while not self.write_nowait(message):
            await self.drained()

    def write_nowait(self, message: bytes) -> bool:
        """Send a message if there is buffer space. Returns False if nothing was queued.

        Returns True for a call that has ended.
        """
        return self.write_batch([message])

    def write_batch(self, messages: list[bytes]) -> bool:
        """Send messages if there is buffer space for one of them. Returns False if nothing was queued.

        Small messages share a frame. The whole batch is buffered even if only its first message fits, so the
        caller has to bound it. Returns True for a call that has ended.
        """
        if self.phase != RUNNING:
            return True
        if not self._has_room():
            return False
        size = 0
        for message in messages:
            size += len(message)
        self._sending(len(messages), size)
        self.connection.engine.send_messages(self, messages)
        return True

    def write_pieces(self, head: bytes, pieces: list[bytes]) -> bool:
        """Send one large message as ``write_batch`` does, without joining it. Calls may share ``pieces``."""
        if self.phase != RUNNING:
            return True
        if not self._has_room():
            return False
        size = sum(map(len, pieces))
        self._sending(1, len(head) + size)
        self.connection.engine.send_shared(self, head, pieces, size)
        return True

    def queue_pieces(self, pieces: list[Piece]) -> None:
        """Send one large message after ``caught_up``, even if other calls have filled the buffers since.

        The limit on unsent answers then counts it. It would not count a message whose writer waits.
        """
        if self.phase == RUNNING:
            length = sum(map(len, pieces))
            self._sending(1, length)
            self.connection.engine.send_pieces(self, pieces, length)

    def _has_room(self) -> bool:
        engine = self.connection.engine
        return engine.takes_stream_messages and engine.unsent_of(self) < limits.STREAM_SEND_BUFFER_BYTES

    def _sending(self, messages: int, size: int) -> None:
        """Count messages that are about to be sent, after the headers."""
        connection = self.connection
        if not self._started:
            self._started = True
            connection.engine.send_headers(self, RESPONSE_HEADER_BLOCK)
        if connection.engine.send_budget <= 0:
            connection.engine.stream_credit -= size + MESSAGE_OVERHEAD * messages
        plan: CallPlan = self.request.plan
        plan.counters.sent += messages
        connection.call_counters.sent_bytes += size
        meter = self.chain.meter
        if meter.answers.skipped and size < LARGE_BYTES and not meter.sees_all:
            meter.answers.skipped -= 1
        else:
            weight = 1 if size >= LARGE_BYTES else meter.answers.weight()
            for interceptor in self.chain.all:
                interceptor.sent(self, size, weight)
        if not connection.flush_pending:
            connection.flush_soon()

    async def drained(self) -> None:
        """Wait until ``write_nowait`` may succeed."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._writers.append(waiter)
        self.connection.writers[self] = None
        await waiter

    async def wait_for_room(self) -> None:
        """Wait as ``drained`` does, unless there is room already."""
        if not self._has_room():
            await self.drained()

    async def caught_up(self) -> None:
        """Wait until the client has read its earlier answers, so that it may get another large one."""
        while self.phase == RUNNING:
            if self.is_congested:
                waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
                if not self.connection.defer(self, MESSAGE_OVERHEAD, partial(settle, waiter, None)):
                    raise EtcdError(RESOURCE_EXHAUSTED, TOO_MANY_WAITING)
                await waiter
            elif self._has_room():
                return
            else:
                await self.drained()

    @contextmanager
    def keeping(self, request_bytes: int) -> Iterator[None]:
        """Count a request as a buffer of the connection, while the handler keeps it and waits for the client.

        Raises:
            EtcdError: RESOURCE_EXHAUSTED: the connection holds too much.
        """
        if not self.connection.hold(request_bytes):
            raise EtcdError(RESOURCE_EXHAUSTED, TOO_MANY_WAITING)
        self.connection.flush_soon()  # which reports the size
        try:
            yield
        finally:
            self.connection.release(request_bytes)
            self.connection.flush_soon()

    def when_writable(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once, when ``write_nowait`` may succeed or the call has ended.

        This is for writers without a task; there is one at a time. The callback runs in the middle of
        sending, so it should only schedule work, or write.
        """
        assert self._on_writable is None, "a stream has one writer that waits"
        self._on_writable = callback
        self.connection.writers[self] = None

    def send_headers(self) -> None:
        """Send the response headers before the first message, for clients that wait for them."""
        if self.phase == RUNNING and not self._started:
            self._started = True
            self.connection.engine.send_headers(self, RESPONSE_HEADER_BLOCK)
            if not self.connection.flush_pending:
                self.connection.flush_soon()

    def fail(self, code: int, message: str) -> None:
        """End the call with a status other than OK."""
        if self.phase == RUNNING:
            self.finish(code, message)

    def close(self, code: int, message: str) -> None:
        """End the call from outside its handler, with a status. The handler's task is cancelled."""
        if self.phase == RUNNING:
            self.finish(code, message)
            self._cancel_handler()

    # -- from the engine -----------------------------------------------------------------------------------

    def opened(self) -> None:
        plan: CallPlan = self.request.plan
        handler = plan.stream_handler
        assert handler is not None
        self.phase = RUNNING
        plan.counters.started += 1
        plan.client.stream += 1
        if all(interceptor.begin(self, b"") for interceptor in self.chain.all):
            self.start(handler)

    def start(self, handler: StreamHandler) -> None:
        """Call a handler soon, unless the call has ended by then."""
        if self.phase == RUNNING:
            self._handler = handler
            self.connection.serve_soon(self)

    def serve(self) -> bool:
        """Call the handler, or a method of the listener. Returns whether the listener has more to read."""
        try:
            handler, self._handler = self._handler, None
            if handler is not None and (work := handler(self)) is not None:
                self.pause_for(work)
            listener = self._listener
            if listener is None:
                return False
            if self.phase == RUNNING and not self._is_paused:
                listener.readable()
            if self.phase != RUNNING:
                self._listener = None
                self.connection.handlers -= 1
                self.connection.do_not_serve(self)
                self.connection.flush_soon()  # which reports the memory
                listener.ended()
        except Exception as error:
            self._fail_with(error)
        return bool(self._messages) and not self._is_paused

    def serve_alone(self) -> bool:
        """Call ``serve`` as a step of its own, and not among the other streams of the connection."""
        self.connection.flush_soon()  # which counts the memory of a new handler, even if it has sent nothing
        return self.serve()

    def data(self, buffer: bytes, start: int, stop: int, ended: bool) -> None:
        """Handle content: queue the messages that are complete. An invalid message ends the call."""
        if self.phase != RUNNING:
            return
        connection = self.connection
        try:
            if not self.incomplete.body:
                start = self._queue_whole_messages(buffer, start, stop)
            if start < stop:
                self.incomplete.body += memoryview(buffer)[start:stop]
                connection.held += stop - start
                self._queue_messages(self.incomplete)
            if connection.held > limits.MAX_UNFINISHED_BYTES + connection.granted:
                raise StatusError(RESOURCE_EXHAUSTED, "grpc: too many unread messages on this connection")
            if ended and self.incomplete.body:
                raise StatusError(INTERNAL, "unexpected EOF")
        except StatusError as error:
            self.close(error.code, error.message)
            return
        self.is_half_closed = ended
        if not self._messages and not ended:
            return
        if self._listener is not None and not self._is_paused:
            connection.serve_soon(self)
        elif self._reader is not None and not self._reader.done():
            self._reader.set_result(None)

    def writable(self) -> None:
        """Resume the writers, because the queued data has shrunk."""
        if not self._writers and self._on_writable is None:
            return
        writers, self._writers = self._writers, []
        self.connection.writers.pop(self, None)
        for writer in writers:
            if not writer.done():
                writer.set_result(None)
        callback, self._on_writable = self._on_writable, None
        if callback is not None:
            self._call(callback)

    def _call(self, callback: Callable[[], None]) -> None:
        try:
            callback()
        except Exception as error:
            self.connection.handler_failed(self, error)
            self.fail(INTERNAL, "internal error")

    def aborted(self, code: int) -> None:
        """Cancel the call after a reset, an error or the loss of the connection."""
        if self.phase == RUNNING:
            self._note_end(CODE_CANCELLED, "context canceled")
            self.phase = CANCELLED
        self._cancel_handler()

    def expire(self) -> None:
        if self.phase == RUNNING:
            self.finish(DEADLINE_EXCEEDED, "context deadline exceeded")
            self.phase = CANCELLED
            self._cancel_handler()

    def finish(self, code: int, message: str) -> None:
        """Send the status, which ends the call."""
        if self.phase != RUNNING:
            return
        self.phase = ANSWERED
        self._note_end(code, message)
        connection = self.connection
        block = status_block(code, message, not self._started)
        if len(block) + 128 > connection.engine.peer_header_list:
            block = status_block(code, "", not self._started)
        connection.engine.send_trailers(self, block)
        self._release_unread()
        self.writable()
        if not connection.flush_pending:
            connection.flush_soon()

    # -- inside --------------------------------------------------------------------------------------------

    def _note_end(self, code: int, message: str) -> None:
        plan: CallPlan = self.request.plan
        plan.counters.handled[code] += 1
        self.pass_end(self.chain.all, code, message, NO_RESPONSE, 0)
        self._handler = None
        if self._listener is None:
            self.connection.do_not_serve(self)
        else:
            self.connection.serve_soon(self)

    async def _run(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
            if self._listener is None:
                self.finish(OK, "")
            else:
                self.resume()
        except Exception as error:
            self._fail_with(error)
        finally:
            self.task = None  # a cycle: the traceback of a task's exception refers to this call
            if self._is_paused:
                self.finish(CODE_CANCELLED, "context canceled")

    def _fail_with(self, error: Exception) -> None:
        if isinstance(error, (EtcdError, StatusError)):
            self.fail(error.code, error.message)
            drop_frames(error)
        else:
            self.connection.handler_failed(self, error)
            self.fail(INTERNAL, "internal error")

    def _queue_whole_messages(self, buffer: bytes, at: int, stop: int) -> int:
        """Queue the uncompressed messages that lie within a frame, and return the position after them.

        They need no check of their size, because the limit is at least that of a frame.
        """
        while at + PREFIX_BYTES <= stop and not (buffer[at] or buffer[at + 1] or buffer[at + 2]):
            end = at + PREFIX_BYTES + (buffer[at + 3] << 8 | buffer[at + 4])
            if end > stop:
                break
            self._queue(buffer[at + PREFIX_BYTES : end], end - at)
            at = end
        return at

    def _queue_messages(self, incomplete: IncompleteMessage) -> None:
        """Queue the messages that a frame completes.

        A frame is handled without a pause, and gzip can make 16 MB of it. So the messages that begin in it
        may together grow only by the size of the largest message.
        """
        connection = self.connection
        plan: CallPlan = self.request.plan
        limit = connection.max_message_bytes
        grown = 0
        while True:
            known = incomplete.need >= 0
            if not incomplete.read_prefix(plan.encoding, limit):
                return
            missing = incomplete.need - len(incomplete.body)
            if missing > 0:
                if not known:
                    connection.ask_grant(self, incomplete)
                connection.engine.expect(self, missing)
                return
            size = incomplete.need
            granted = incomplete.granted
            message = incomplete.take(limit)
            connection.end_grant(incomplete)
            connection.held -= size
            self._queue(message, size - granted)
            if not known:
                grown += len(message) - size
                if grown > limit:
                    text = f"grpc: messages of one frame after decompression larger than max {limit}"
                    raise StatusError(RESOURCE_EXHAUSTED, text)

    def _queue(self, message: bytes, window_bytes: int) -> None:
        connection = self.connection
        plan: CallPlan = self.request.plan
        self._messages.append(message)
        self._sizes.append(window_bytes)
        connection.held += len(message) + MESSAGE_OVERHEAD
        connection.call_counters.received_bytes += len(message)
        plan.counters.received += 1
        weight = self.chain.meter.weight(connection.tally, len(message))
        if weight or not self._has_received:
            self._has_received = True
            for interceptor in self.chain.all:
                interceptor.received(self, message, weight)

    def _release_unread(self) -> None:
        connection = self.connection
        held = len(self.incomplete.body)
        if not held and not self._messages:
            return
        for message in self._messages:
            held += len(message) + MESSAGE_OVERHEAD
        connection.release(held)
        connection.end_grant(self.incomplete)
        self._messages, self._sizes = [], []
        self.incomplete.body.clear()

    def _cancel_handler(self) -> None:
        self.connection.forget(self)
        self._release_unread()
        self.writable()
        callback, self.on_cancel = self.on_cancel, None
        if callback is not None:
            try:
                callback()
            except Exception as error:
                self.connection.handler_failed(self, error)
        task, self.task = self.task, None
        if task is not None:
            task.cancel()


def _close(work: Coroutine[Any, Any, None], _task: object) -> None:
    work.close()  # it has not begun if the task was cancelled at once
