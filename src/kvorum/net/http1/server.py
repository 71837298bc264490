"""An HTTP/1.1 server for many small requests and for long polls (RFC 9112; behaves as Go's net/http).

`HttpServer` holds the routes and limits of its connections (``connection.py``). A connection answers
its requests one at a time and in order; pipelined requests wait in a queue. A handler may answer in four
ways:

* At once: a plain function returns the response. This costs no task and no future.
* Later: a plain function returns None, and calls ``request.respond`` in another turn of the event loop.
* As a coroutine, which runs as a task. It returns the response, or None to answer later.
* As a stream: the handler uses ``request.begin``, ``send`` and ``end`` in any turn.

Protection against hostile or broken clients:

* Every size has a bound (``base/limits.py``).
* A client may take any time, as in etcd, until descriptors or memory run short. Only `timed_server` and the
  overflow have timeouts. A sweep enforces them once a second, and rests while all connections are idle.
* The connection is not read while its queue or buffers are full, or while its client does not read.
* The rest of a refused request is read and dropped for a moment, so that a TCP reset does not overtake the
  answer.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from math import inf
from typing import Final, final

from kvorum.base import limits
from kvorum.net.http1.connection import HttpConnection
from kvorum.net.http1.router import Handler, Route, Router
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.http1.uncompiled import ServedConnection
from kvorum.net.priority_calls import PRIORITY_HTTP
from kvorum.net.sockets import wait_or_abort
from kvorum.runtime.memory import ConnectionPool, MemoryBudget, Pool
from kvorum.runtime.timers import until_next_period
from kvorum.telemetry.logging import Logger

HTTP1_HALF_CLOSED_SECONDS: Final = 5.0
"""Longest wait for an answer after the client has closed its side. Most such clients are gone (Go: none)."""

type Gate = Callable[[HttpRequest], HttpResponse | None]

_SWEEP_SECONDS: Final = 1.0


@final
class HttpServer:
    """Routes, limits and open connections.

    If ``gate`` is given, it is called first for every routed request. It may return a response, or set
    ``request.extra_head`` (complete header lines), which the response then includes. ``unsent`` counts the
    answers that clients have not read; other servers may share it. Requests that begin with one of
    ``priority_prefixes`` do not wait behind the others.
    """

    def __init__(
        self,
        logger: Logger,
        *,
        gate: Gate | None = None,
        unsent: ConnectionPool | None = None,
        clock: Callable[[], float] = time.time,
        header_bytes: int = limits.HTTP1_HEADER_BYTES,
        buffered: Pool | None = None,
        request_seconds: float = inf,
        stall_seconds: float = inf,
        half_closed_seconds: float = HTTP1_HALF_CLOSED_SECONDS,
        linger_seconds: float = limits.HTTP1_LINGER_SECONDS,
        priority_prefixes: tuple[bytes, ...] = PRIORITY_HTTP,
    ) -> None:
        self.priority_prefixes: Final = priority_prefixes
        self.logger: Final = logger
        self.gate: Final = gate
        self.unsent: Final = unsent or MemoryBudget().responses
        self.header_bytes: Final = header_bytes
        self.buffered: Final = buffered or MemoryBudget().http_requests
        """Requests that are unfinished, or whose handlers wait."""
        self.request_seconds: Final = request_seconds
        self.stall_seconds: Final = stall_seconds
        self.half_closed_seconds: Final = half_closed_seconds
        self.linger_seconds: Final = linger_seconds
        self.router: Final = Router()
        self.connections: Final[dict[ServedConnection, None]] = {}
        self.unfinished: Final[dict[ServedConnection, None]] = {}
        self.closing = False
        self.now = 0.0
        self._clock = clock
        self._date = b""
        self._date_second = -1
        self.sweeper: asyncio.TimerHandle | None = None
        self._sweep_seconds = min(_SWEEP_SECONDS, request_seconds, stall_seconds)
        self._empty = asyncio.Event()
        self._empty.set()

    def route(
        self,
        methods: str | Iterable[str],
        path: str,
        handler: Handler,
        *,
        max_body_bytes: int = limits.HTTP1_BODY_BYTES,
        long_poll: bool = False,
        stream_body: bool = False,
    ) -> None:
        """Register a handler.

        Args:
            methods: one method or several; ``"*"`` for all methods without a route of their own.
            path: an exact path, or with a slash at its end everything below it.
            handler: see the module's docstring.
            max_body_bytes: a larger body gets 413.
            long_poll: the answer may take any time. It is cancelled at shutdown and as soon as the client
                closes its sending side, while other handlers may still answer then.
            stream_body: call the handler when the headers are complete. It reads the body with
                ``request.read()``.
        """
        route = Route(handler, max_body_bytes=max_body_bytes, long_poll=long_poll, stream_body=stream_body)
        self.router.add(methods, path, route)

    @property
    def sockets(self) -> int:
        return len(self.connections)

    def protocol(self) -> HttpConnection:
        return HttpConnection(self, asyncio.get_running_loop())

    def date(self) -> bytes:
        """Return the line of the Date header. It is updated once a second."""
        second = int(self._clock())
        if second != self._date_second:
            self._date_second = second
            weekday, month, day, clock, year = time.asctime(time.gmtime(second)).split()  # in any locale
            self._date = f"Date: {weekday}, {day.zfill(2)} {month} {year} {clock} GMT\r\n".encode()
        return self._date

    async def stop(self, grace_seconds: float) -> None:
        """Close idle connections and long polls, and wait up to ``grace_seconds`` for the other answers."""
        self.closing = True
        for connection in list(self.connections):
            connection.stop_gracefully()
        await wait_or_abort(self.connections, self._empty, grace_seconds)

    def opened(self, connection: ServedConnection, loop: asyncio.AbstractEventLoop) -> None:
        self.connections[connection] = None
        self._empty.clear()
        self.start_sweeping(loop)

    def start_sweeping(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start the sweep, which also advances ``now``, unless it runs."""
        if self.sweeper is None:
            self.now = loop.time()
            self.sweeper = loop.call_later(self._sweep_seconds, self._sweep, loop)

    def closed(self, connection: ServedConnection) -> None:
        self.connections.pop(connection, None)
        self.unsent.forget(connection)
        self.unfinished.pop(connection, None)
        if not self.connections:
            self._empty.set()
            self._stop_sweeping()

    def has_unfinished(self, connection: ServedConnection) -> None:
        """Note a connection with an unfinished request.

        If their bodies are too large together, the oldest ones are dropped.
        """
        unfinished = self.unfinished
        unfinished.setdefault(connection)
        while unfinished and self.buffered.is_full:
            oldest = next(iter(unfinished))
            del unfinished[oldest]
            self.buffered.count_closed()
            oldest.abort()
            oldest.drop_body()

    def _sweep(self, loop: asyncio.AbstractEventLoop) -> None:
        self.now = loop.time()
        self.sweeper = loop.call_later(until_next_period(loop, self._sweep_seconds), self._sweep, loop)
        busy = sum(connection.sweep(self.now) for connection in list(self.connections))
        if not busy:
            self._stop_sweeping()

    def _stop_sweeping(self) -> None:
        if self.sweeper is not None:
            self.sweeper.cancel()
            self.sweeper = None


def timed_server(
    logger: Logger, gate: Gate | None = None, priority_prefixes: tuple[bytes, ...] = PRIORITY_HTTP
) -> HttpServer:
    """Return a server with timeouts, for other members or the console, which never pause for long."""
    return HttpServer(
        logger,
        gate=gate,
        request_seconds=limits.HTTP1_REQUEST_SECONDS,
        stall_seconds=limits.HTTP1_STALL_SECONDS,
        priority_prefixes=priority_prefixes,
    )
