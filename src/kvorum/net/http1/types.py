"""HTTP/1.1 requests and responses, as handlers see them.

Nothing here uses a socket. Where clients can observe the rules of Go's ``net/http`` and ``net/url``, the same
rules are implemented: which pairs of a query count, for example, or how an error text is framed.
"""

import asyncio
import json
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, Final, Protocol, final

from kvorum.base import limits
from kvorum.base.urls import format_remote_address
from kvorum.net.calls import NO_RESPONSE, CallRecord, Chain
from kvorum.net.http1.forms import Values, parse_query
from kvorum.net.metering import LARGE_BYTES, Tally

_FIRST_FAILURE: Final = 429
"""Lower statuses are successes or mistakes of the client."""

TEXT_PLAIN: Final = ("Content-Type", "text/plain; charset=utf-8")
APPLICATION_JSON: Final = ("Content-Type", "application/json")
NO_SNIFF: Final = ("X-Content-Type-Options", "nosniff")

type Body = bytes | deque[bytes] | AsyncIterator[bytes | deque[bytes]]
type ExtraInfo = Callable[[str], Any]


class Exchange(Protocol):
    """The connection, as a request sees it. Responses may be sent in any turn of the event loop."""

    def respond(self, request: HttpRequest, response: HttpResponse) -> None:
        """Send the answer."""

    def begin(self, request: HttpRequest, response: HttpResponse) -> None:
        """Send the head of a stream."""

    def send(self, request: HttpRequest, piece: bytes) -> bool:
        """Send a piece of a stream. Returns False if the client should first read what it has."""

    def note_unsent(self, request: HttpRequest, size: int) -> None:
        """Note the memory that the handler holds for the next pieces of a stream."""

    def end(self, request: HttpRequest, piece: bytes = b"") -> None:
        """End a stream, with an optional last piece."""

    async def read_body(self, request: HttpRequest, max_bytes: int) -> bytes:
        """Return the next piece of a streamed body, or b"" at its end."""

    def extra_info(self, name: str) -> Any:
        """Return what the transport knows (``peername``, ``ssl_object``...), or None."""

    def take_over(self, request: HttpRequest, protocol: asyncio.Protocol) -> bool:
        """Hand the connection to another protocol. Returns False if bytes of the client were lost."""

    def attached(self, make: Callable[[ExtraInfo], object]) -> object:
        """Return the object that belongs to the connection."""

    def abort(self) -> None:
        """Drop the connection."""


@final
class HttpResponse:
    """An answer: status, headers in the order in which they are sent, and a body.

    ``body`` is bytes, or an async iterator for a stream, whose pieces are sent at once as chunks. A very
    large body is a deque of pieces. They are sent one by one as chunks, and removed from the deque. A
    stream may yield a deque, too, whose pieces form one chunk.

    The connection adds Date, Content-Length, Transfer-Encoding and Connection.

    ``held_bytes`` is the memory that an async iterator holds until its end. It counts as not sent.
    """

    __slots__ = ("body", "headers", "held_bytes", "status")

    def __init__(
        self,
        status: int = 200,
        body: Body = b"",
        headers: Sequence[tuple[str, str]] = (TEXT_PLAIN,),
        held_bytes: int = 0,
    ) -> None:
        self.status = status
        self.body = body
        self.headers = headers
        self.held_bytes = held_bytes


def error_response(status: int, text: str, headers: Sequence[tuple[str, str]] = ()) -> HttpResponse:
    """Return an error as Go's ``http.Error`` sends it: the text, a line end, and ``nosniff``."""
    return HttpResponse(
        status, text.encode("utf-8", "surrogateescape") + b"\n", (*headers, TEXT_PLAIN, NO_SNIFF)
    )


def json_response(value: object) -> HttpResponse:
    return HttpResponse(200, json.dumps(value, separators=(",", ":")).encode(), (APPLICATION_JSON,))


@final
class HttpRequest(CallRecord):
    """A complete request (if its route streams bodies, only the headers).

    ``path`` is decoded and begins with ``/``. ``query_string`` is the text after the question mark, as sent.
    ``headers`` are pairs of lower-case name and value, in their order.

    ``cancelled`` becomes True when the client no longer waits for the answer. Then ``on_cancel``, if set, is
    called once, and answers are dropped. ``waits`` is True while a stream of events is the answer (`begin`).
    If `send` returned False, ``on_writable``, if set, is called when the client has read enough. Each piece
    is one chunk, unless the handler sets ``chunk_size``: then the next pieces of that total size form one.

    ``chain`` has the interceptors of the route, if there are any, until they have seen the response. The
    handler may leave them its ``outcome``, and whether a read ``is_linearizable``.
    """

    __slots__ = (
        "_exchange",
        "_query",
        "body",
        "by_console",
        "cancelled",
        "chain",
        "chunk_rest",
        "chunk_size",
        "early_answer",
        "expects_continue",
        "extra_head",
        "headers",
        "is_linearizable",
        "keep_alive",
        "method",
        "on_cancel",
        "on_writable",
        "outcome",
        "path",
        "query_string",
        "reader",
        "request_bytes",
        "route",
        "size",
        "target",
        "version",
        "waits",
    )

    def __init__(self, exchange: Exchange) -> None:
        super().__init__()
        self._exchange: Final = exchange
        self._query: Values | None = None
        self.method = ""
        self.target = b""
        self.path = ""
        self.query_string = ""
        self.version = "1.1"
        self.headers: list[tuple[bytes, bytes]] = []
        self.body = b""
        self.keep_alive = False
        self.cancelled = False
        self.on_cancel: Callable[[], None] | None = None
        self.on_writable: Callable[[], None] | None = None
        self.waits = False
        self.chunk_size = 0
        self.chain: Chain | None = None
        self.is_linearizable = False
        self.outcome: object = None
        # Recorded for the load, because handlers free the content.
        self.request_bytes = 0
        self.by_console = False
        # Used by the connection only.
        self.chunk_rest = 0  # the bytes that the open chunk still needs
        self.size = 0  # the memory of headers and body
        self.route: Any = None
        self.reader: Any = None
        self.early_answer: HttpResponse | bytes | None = None
        self.extra_head = b""
        self.expects_continue = False

    def pass_begin(self, chain: Chain, tally: Tally, now: float) -> bool:
        """Show the request to the interceptors of its route. Returns False if one of them has answered it."""
        self.chain, self.started = chain, now
        self.weight = chain.meter.weight(tally, len(self.body))
        for interceptor in chain.all if self.weight or chain.meter.sees_all else chain.at_begin:
            if not interceptor.begin(self, b""):
                return False
        return True

    def pass_response(self, chain: Chain, status: int, size: int) -> None:
        """Show the response to the interceptors, also one that is dropped, or the head of a stream."""
        is_unusual = status >= _FIRST_FAILURE or size >= LARGE_BYTES
        if self.cancelled:
            self.pass_late_end(chain, status, "", NO_RESPONSE, size)
        elif self.weight or self.is_charged or is_unusual or self.started < chain.meter.slow_before:
            self.pass_end(chain.all, status, "", NO_RESPONSE, size)
        elif chain.at_end:
            self.pass_end(chain.at_end, status, "", NO_RESPONSE, size)
        self.outcome = None
        if not self.waits:
            self.chain = None

    def pass_piece(self, size: int) -> None:
        """Show a piece of a stream to the interceptors, if it is sampled."""
        weight = 1 if size >= LARGE_BYTES else self.weight
        if weight and self.chain is not None:
            for interceptor in self.chain.all:
                interceptor.sent(self, size, weight)

    def header(self, name: str) -> str | None:
        """Return the first value of a header, or None. The case of the name does not matter."""
        wanted = name.lower().encode()
        for key, value in self.headers:
            if key == wanted:
                return value.decode("latin-1")
        return None

    def query(self) -> Values:
        """Return the query's values by name. Badly encoded pairs are left out, as in Go."""
        if self._query is None:
            self._query = parse_query(self.query_string)
        return self._query

    def free_content(self) -> None:
        """Free headers, query and body. Handlers call it after reading them: an answer can take long."""
        self.headers, self.body = [], b""
        self.target, self.query_string, self._query = b"", "", None

    @property
    def peer(self) -> str:
        """The client's address as ``host:port`` (IPv6 in brackets), or ``@`` for a Unix socket."""
        return format_remote_address(self._exchange.extra_info("peername"))

    def extra_info(self, name: str) -> Any:
        """Return what the transport knows (``peername``, ``ssl_object``...), or None."""
        return self._exchange.extra_info(name)

    def respond(self, response: HttpResponse) -> None:
        """Send the answer, from a handler that returned None. It is dropped if the request was cancelled."""
        self._exchange.respond(self, response)

    def begin(self, response: HttpResponse) -> None:
        """Send the status and headers of a stream, not the response's body. Pieces follow with `send`."""
        self._exchange.begin(self, response)

    def send(self, piece: bytes) -> bool:
        """Send a piece of a stream. It is dropped if the request was cancelled.

        Returns False if the client should first read what it has; ``on_writable`` is called when it has done
        so.
        """
        return self._exchange.send(self, piece)

    def note_unsent(self, size: int) -> None:
        """Note the memory that the handler holds for the next pieces of a stream. It counts as not sent."""
        self._exchange.note_unsent(self, size)

    def end(self, piece: bytes = b"") -> None:
        self._exchange.end(self, piece)

    def take_over(self, protocol: asyncio.Protocol) -> bool:
        """Hand the connection to ``protocol``, which writes the answer itself (Go's ``http.Hijacker``).

        The handler must call this before it returns None. Returns False if the client has sent more bytes
        already. They are lost.
        """
        return self._exchange.take_over(self, protocol)

    def attached(self, make: Callable[[ExtraInfo], object]) -> object:
        """Return the object that belongs to the client's connection.

        The first call makes it, with the function that returns what the transport knows.
        """
        return self._exchange.attached(make)

    def abort(self) -> None:
        self._exchange.abort()

    async def read(self, max_bytes: int = limits.HTTP1_PIECE_BYTES) -> bytes:
        """Return the next piece of the body on a route that streams bodies, or b"" at the end.

        Raises:
            ConnectionError: the client disconnected.
        """
        return await self._exchange.read_body(self, max_bytes)

    def hold(self, more: int) -> None:
        """Count bytes that the handler keeps of a body, or frees if the number is negative."""
        if self.reader is not None:
            self.reader.hold(more)
