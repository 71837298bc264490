"""The request that an HTTP/1.1 connection is answering, and the run of its handler."""

import asyncio
from collections.abc import Callable, Coroutine
from math import inf
from typing import Any, Final, final

from kvorum.base import limits
from kvorum.net.calls import NO_RESPONSE
from kvorum.net.http1.router import Route
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.metering import Tally
from kvorum.runtime.memory import Pool
from kvorum.runtime.tasks import drop_cancellation
from kvorum.telemetry.logging import Logger

type Handling = Coroutine[Any, Any, HttpResponse | None]


def waits_for_events(request: HttpRequest) -> bool:
    """Return whether the answer to a request may take any time."""
    return request.waits or (isinstance(request.route, Route) and request.route.long_poll)


@final
class CurrentRequest:
    """Calls the handler of one request after the other, and owns its task and its share of memory.

    ``request`` is set from ``start`` until ``finish`` or ``cancel``. ``held_bytes`` is what the pool counts
    for it: its size, if it is long and its handler runs as a task.
    """

    __slots__ = ("_logger", "_loop", "_pool", "_started_at", "_tally", "_task", "held_bytes", "request")

    def __init__(self, pool: Pool, logger: Logger, loop: asyncio.AbstractEventLoop) -> None:
        self._pool: Final = pool
        self._logger: Final = logger
        self._loop: Final = loop
        self._tally: Final = Tally()
        self._task: asyncio.Task[None] | None = None
        self._started_at = inf
        self.request: HttpRequest | None = None
        self.held_bytes = 0

    def start(self, request: HttpRequest, now: float) -> HttpResponse | bytes | Handling | None:
        """Return the parser's answer to a request, or else call its interceptors and its handler."""
        self.request = request
        self._started_at = now
        if request.early_answer is not None:
            return request.early_answer
        route: Route = request.route
        try:
            if route.chain is None or request.pass_begin(route.chain, self._tally, self._loop.time()):
                return route.handler(request)
        except Exception as error:
            return self.failed(request, error)
        return None

    def run_handler(self, running: Coroutine[Any, Any, None], handling: Handling, size: int) -> None:
        """Run the task that awaits ``handling``, and count the memory of a long request meanwhile."""
        if size > limits.SHORT_REQUEST_BYTES:
            self.held_bytes = size
            self._pool.used += size
        self._task = self._loop.create_task(running)
        self._task.add_done_callback(lambda _: handling.close())  # a cancelled task may never begin
        self._task.add_done_callback(drop_cancellation)

    def run_stream(self, sending: Coroutine[Any, Any, None]) -> None:
        self._task = self._loop.create_task(sending)
        self._task.add_done_callback(drop_cancellation)

    def end_task(self) -> bool:
        """Forget the calling task. Returns False if a stream or the next request has replaced it."""
        if self._task is not asyncio.current_task():
            return False
        self._task = None
        return True

    def note_response(self, request: HttpRequest) -> None:
        """Note that the request does not wait for its response any more."""
        assert request is self.request, "answered twice"
        self._started_at = inf

    def waited_seconds(self, now: float) -> float:
        """Return for how long the request has waited for its response. It is negative after the response."""
        return now - self._started_at

    def is_long_poll(self) -> bool:
        """Return whether there is a request whose answer may take any time."""
        return self.request is not None and waits_for_events(self.request)

    def release(self) -> bool:
        """Stop counting the request's memory. Returns False if it was not counted."""
        size, self.held_bytes = self.held_bytes, 0
        self._pool.used -= size
        return size > 0

    def finish(self) -> None:
        self.request = None

    def cancel(self) -> None:
        """Tell the interceptors and the handler that the client does not wait any more."""
        request, self.request = self.request, None
        if request is not None:
            request.cancelled = True
            if request.chain is not None and not request.waits:
                request.pass_end(request.chain.all, 0, "", NO_RESPONSE, 0)
            request.on_writable = None  # a cycle, which would keep all that the handler has not sent
            if request.on_cancel is not None:
                self._call(request, request.on_cancel)
        task, self._task = self._task, None
        if task is not None and task is not asyncio.current_task():
            task.cancel()

    def resume(self) -> None:
        """Tell the handler of a stream that its client has read enough."""
        request = self.request
        if request is not None and request.on_writable is not None:
            self._call(request, request.on_writable)

    def failed(self, request: HttpRequest, error: Exception) -> HttpResponse:
        self._logger.error(
            "HTTP handler failed",
            error=error,
            method=request.method,
            path=request.path,
            remote_addr=request.peer,
        )
        return error_response(500, "Internal Server Error")

    def _call(self, request: HttpRequest, callback: Callable[[], None]) -> None:
        """Run a handler's callback. An exception is logged and does not affect the connection."""
        try:
            callback()
        except Exception as error:
            self.failed(request, error)
