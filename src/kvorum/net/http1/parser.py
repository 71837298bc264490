"""The reading side of an HTTP/1.1 connection: bytes to requests (RFC 9112 sections 2 to 7).

`RequestParser` uses ``httptools``. It hands each complete request to the connection. If a route streams
bodies, it does so when the headers are complete. An invalid request becomes a *refusal*: a last answer in the
queue, after which the parser ignores all bytes. The parser enforces every bound on what a client may send.
"""

import asyncio
import re
from typing import TYPE_CHECKING, Final, Protocol, cast, final

import httptools

from kvorum.base import limits
from kvorum.net.http1 import wire
from kvorum.net.http1.router import Route
from kvorum.net.http1.types import Exchange, HttpRequest, HttpResponse
from kvorum.telemetry.closed_connections import count_closed

if TYPE_CHECKING:
    from kvorum.net.http1.server import HttpServer

HTTP1_HEADER_OVERHEAD_BYTES: Final = 128
"""Memory that a header needs besides its text. It counts for HTTP1_HEADER_BYTES, because a header can have 4
bytes (Go ``net/textproto``: 100)."""

_UPGRADE_HEADERS: Final = frozenset((b"upgrade", b"connection", b"http2-settings"))
_TRAILER_BYTES: Final = 4096
"""Bytes of a chunked body without data: the trailers, or the extensions of a chunk (Go: the same)."""
_BEYOND_ASCII: Final = re.compile(rb"[\x80-\xff]")


class ParserOwner(Exchange, Protocol):
    """The connection, as its parser sees it."""

    def start_request_timer(self) -> None:
        """Start the timer for a request, or for the next piece of a streamed body."""

    def stop_request_timer(self) -> None:
        """Stop the timer, because the request is complete."""

    def enqueue(self, request: HttpRequest) -> None:
        """Queue a request, which is answered in its turn."""

    def count_queued_body(self, size: int) -> None:
        """Count the complete streamed body of the newest request, if that waits behind another one."""

    @property
    def has_enough_queued(self) -> bool:
        """Whether enough pipelined requests are queued."""

    @property
    def step_is_over(self) -> bool:
        """Whether other connections should be served before more bytes are parsed."""

    def send_continue(self) -> bool:
        """Send 100 Continue. Returns False if earlier answers have to be sent first."""

    def parser_failed(self, error: BaseException) -> None:
        """Handle an internal error, which is not the client's fault."""


class _RefusedError(Exception):
    """Raised in a callback to stop ``httptools``. The refusal is queued already."""


@final
class RequestParser:
    """The request that is being read, if any.

    ``request`` is None between requests. ``refused`` is final: all later bytes are dropped. ``ahead`` are
    bytes that are not parsed yet.
    """

    __slots__ = (
        "_body",
        "_body_bytes",
        "_buffered",
        "_head_bytes",
        "_host_headers",
        "_in_head",
        "_owner",
        "_parser",
        "_reader",
        "_seen_bytes",
        "_server",
        "_trailer_bytes",
        "_upgrading",
        "ahead",
        "refused",
        "request",
    )

    def __init__(self, server: HttpServer, owner: ParserOwner) -> None:
        self._server: Final = server
        self._owner = owner
        self._parser = httptools.HttpRequestParser(self)
        self.request: HttpRequest | None = None
        self.refused = False
        self._reader: BodyReader | None = None
        self._in_head = False
        self._head_bytes = 0
        self._seen_bytes = 0
        """The size of the head with its unfinished header, which ``_head_bytes`` lacks."""
        self._host_headers = 0
        self._body: Final = bytearray()  # not a list, because a client can send a body in pieces of one byte
        self._body_bytes = 0
        self._trailer_bytes = 0
        self._buffered = 0
        self._upgrading = False
        self.ahead = b""

    # --- what the connection calls ------------------------------------------------------------------------

    def feed(self) -> None:
        """Parse the bytes in ``ahead``.

        They stay there while too many requests are queued, or if this turn of the loop has taken long.
        """
        data, self.ahead = self.ahead, b""
        for at in range(0, len(data), limits.HTTP1_PIECE_BYTES):
            if self._owner.has_enough_queued or (at and self._owner.step_is_over):
                self.ahead = data[at:]
                return
            self._feed_piece(data[at : at + limits.HTTP1_PIECE_BYTES])

    def _feed_piece(self, data: bytes) -> None:
        if self.refused:
            return
        if self.request is None and not data.isascii():
            data = _with_escaped_target(data)
        before, counted = self.request, max(self._head_bytes, self._seen_bytes)
        if before is not None and not self._in_head:
            self._trailer_bytes += len(data)  # until a piece of the body, or its end, resets the count
        rest = data
        while rest and not self.refused:
            rest = self._feed_some(rest)
        if self._trailer_bytes > _TRAILER_BYTES:
            self._refuse(wire.BAD_REQUEST)
        if self._in_head and self.request is before:
            # httptools reports only complete headers, so an unfinished one is counted here.
            self._seen_bytes = counted + len(data)
            if self._seen_bytes > self._server.header_bytes:
                self._refuse(wire.HEADERS_TOO_LARGE)
        if self._in_head:
            more = max(self._head_bytes, self._seen_bytes) - self._buffered
            self._buffered += more
            self._server.buffered.used += more

    def close(self) -> None:
        """Free all buffers, because no more bytes will come. A reader of a streamed body gets an error."""
        self._release_buffered()
        if self._reader is not None:
            self._reader.fail()

    def release(self) -> None:
        """Free everything: the connection is gone. This also ends the reference cycles with it."""
        self.close()
        self.request = None
        self._owner = cast("ParserOwner", None)
        self._parser = cast("httptools.HttpRequestParser", None)

    @property
    def is_full(self) -> bool:
        """Whether bytes wait already, or the handler of a streamed body reads too slowly."""
        return bool(self.ahead) or (self._reader is not None and self._reader.is_full)

    @property
    def has_more(self) -> bool:
        """Whether the client has sent bytes after its last complete request."""
        return bool(self.ahead) or self.refused or self.request is not None

    def ask_for_body(self) -> None:
        """Send 100 Continue if the client waits for it before it sends the current request's body."""
        request = self.request
        if request is not None and request.expects_continue and not self._in_head:
            request.expects_continue = not self._owner.send_continue()

    # --- what httptools calls -------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        self.request = HttpRequest(self._owner)
        self._in_head = True
        self._head_bytes = self._seen_bytes = self._host_headers = self._body_bytes = 0
        self._owner.start_request_timer()

    def on_url(self, piece: bytes) -> None:
        assert self.request is not None
        self.request.target += piece
        self._count_head(len(piece))

    def on_header(self, name: bytes, value: bytes) -> None:
        """Add a header. Trailers are dropped."""
        if self._in_head:
            assert self.request is not None
            name = name.lower()
            self.request.headers.append((name, value.rstrip(b" \t")))
            if name == b"host":
                self._host_headers += 1
            self._count_head(len(name) + len(value) + HTTP1_HEADER_OVERHEAD_BYTES)

    def on_headers_complete(self) -> None:
        """Find the route before the body comes."""
        request, parser = self.request, self._parser
        assert request is not None
        self._in_head = False
        request.method = parser.get_method().decode()
        request.version = parser.get_http_version()
        request.keep_alive = parser.should_keep_alive()
        if self._host_headers != 1 and request.version == "1.1":
            self._refuse_and_stop(wire.TOO_MANY_HOSTS if self._host_headers else wire.NO_HOST)
        self._find_route(request)
        declared = self._check_body_headers(request)
        if declared and parser.should_upgrade():
            self._upgrading = True  # httptools would treat the body as bytes of another protocol
            return
        route = request.route
        if isinstance(route, Route) and route.stream_body:
            self._reader = request.reader = BodyReader(self._server)
            if not declared:
                self._reader.end()
            request.size = self._head_bytes
            self._owner.enqueue(request)
        elif request.expects_continue and declared:
            self._answer_expect_header(request)

    def on_body(self, piece: bytes) -> None:
        """Add a piece of the body, or pass it to the handler of a streamed one."""
        request = self.request
        assert request is not None
        self._body_bytes += len(piece)
        self._trailer_bytes = 0
        route = request.route
        bound = route.max_body_bytes if isinstance(route, Route) else limits.HTTP1_BODY_BYTES
        if self._body_bytes > bound:
            self._refuse_and_stop(wire.BODY_TOO_LARGE)
        if self._reader is not None:
            self._owner.start_request_timer()
            self._reader.feed(piece)
        elif request.early_answer is None:
            if self._body_bytes % limits.HTTP1_PROGRESS_BYTES < len(piece):
                self._owner.start_request_timer()
            self._body.extend(piece)
            self._buffered += len(piece)
            self._server.buffered.used += len(piece)

    def on_message_complete(self) -> None:
        if self._upgrading:
            return
        request, self.request = self.request, None
        assert request is not None
        self._trailer_bytes = 0
        self._owner.stop_request_timer()
        if self._body:
            request.body = bytes(self._body)
        if self._buffered:
            self._release_buffered()
        if self._reader is not None:
            self._owner.count_queued_body(self._reader.held)
            self._reader.end()
            self._reader = None
        else:
            request.size = self._head_bytes + len(request.body)
            self._owner.enqueue(request)

    # --- within ---------------------------------------------------------------------------------------------

    def _feed_some(self, data: bytes) -> bytes:
        """Parse bytes up to a request that offers another protocol. Returns those to parse next."""
        rest: bytes | None = None
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            rest = data[upgrade.args[0] :]
        except httptools.HttpParserCallbackError as failure:
            cause = failure.__context__ or failure
            if not isinstance(cause, _RefusedError):
                self.refused = True
                self._owner.parser_failed(cause)
        except httptools.HttpParserError as error:
            self._refuse(wire.refusal_for(error))
        # Outside of the handler, so that later errors do not have its context.
        return b"" if rest is None else self._decline_upgrade(rest)

    def _decline_upgrade(self, rest: bytes) -> bytes:
        """Continue with HTTP/1.1 after a request that offered another protocol, as Go does.

        ``curl --http2`` sends such requests. Returns the bytes that should be parsed next.
        """
        request, upgrading = self.request, self._upgrading
        self._upgrading = False
        self._parser = httptools.HttpRequestParser(self)
        if upgrading and request is not None:
            if request.method == "CONNECT":  # for the parser, an upgrade even without these headers
                self._refuse(wire.BAD_REQUEST)
                return b""
            kept = [pair for pair in request.headers if pair[0] not in _UPGRADE_HEADERS]
            head = b"%b %b HTTP/1.1\r\n" % (request.method.encode(), request.target)
            rest = b"".join((head, *(b"%b: %b\r\n" % pair for pair in kept), b"\r\n", rest))
        return rest

    def _count_head(self, size: int) -> None:
        self._head_bytes += size
        if self._head_bytes > self._server.header_bytes:
            self._refuse_and_stop(wire.HEADERS_TOO_LARGE)

    def _find_route(self, request: HttpRequest) -> None:
        try:
            chosen = self._server.router.resolve(request)
        except ValueError:
            self._refuse_and_stop(wire.BAD_REQUEST)
            return
        gate = self._server.gate
        answer = gate(request) if gate is not None else None
        if answer is not None:
            request.early_answer = answer
        elif isinstance(chosen, HttpResponse):
            request.early_answer = chosen
        else:
            request.route = chosen

    def _check_body_headers(self, request: HttpRequest) -> bool:
        """Check the headers about the body. Returns whether there is a body."""
        declared = False
        for name, value in request.headers:
            if name == b"content-length":
                length = int(value.lstrip(b"0") or b"0")  # `int` refuses thousands of digits
                declared = length > 0
                route = request.route
                if isinstance(route, Route) and length > route.max_body_bytes:
                    self._refuse_and_stop(wire.BODY_TOO_LARGE)
            elif name == b"transfer-encoding":
                declared = True
                if value.lower() != b"chunked":
                    self._refuse_and_stop(wire.UNSUPPORTED_ENCODING)
            elif name == b"expect" and request.version != "1.0":
                if value.lower() != b"100-continue":
                    self._refuse_and_stop(wire.EXPECTATION_FAILED)
                request.expects_continue = True
        return declared

    def _answer_expect_header(self, request: HttpRequest) -> None:
        """Answer ``Expect: 100-continue``: ask for the body, unless the answer is known without it."""
        if request.early_answer is None:
            self.ask_for_body()
            return
        request.keep_alive = False
        self.request = None
        self.refused = True
        self._owner.enqueue(request)
        raise _RefusedError

    def _refuse_and_stop(self, answer: bytes) -> None:
        self._refuse(answer)
        raise _RefusedError

    def _refuse(self, answer: bytes) -> None:
        """Queue a last answer, and ignore all further bytes from this client."""
        if self.refused:
            return
        self.refused = True
        if answer == wire.HEADERS_TOO_LARGE:
            count_closed("header_size")
        elif answer == wire.BODY_TOO_LARGE:
            count_closed("body_size")
        request = self.request or HttpRequest(self._owner)
        self.request = None
        self._in_head = False
        self._release_buffered()
        request.early_answer = answer
        request.keep_alive = False
        if self._reader is None:
            self._owner.enqueue(request)
        else:  # the request is queued or being handled already
            self._reader.fail()
            self._reader = None

    def _release_buffered(self) -> None:
        self._server.buffered.used -= self._buffered
        self._buffered = 0
        self._body.clear()


def _with_escaped_target(data: bytes) -> bytes:
    """Escape the bytes beyond ASCII in the first line. curl sends them, and httptools refuses them."""
    line = data.split(b"\r\n", 1)[0]
    if line.isascii():
        return data
    return _BEYOND_ASCII.sub(lambda found: b"%%%02X" % found[0][0], line) + data[len(line) :]


@final
class BodyReader:
    """A streamed request body, between the parser and the handler.

    ``held`` counts the bytes of an incomplete body that are in memory. The server bounds their sum over all
    connections.
    """

    __slots__ = ("_ended", "_failed", "_server", "_unread", "_waiter", "held")

    def __init__(self, server: HttpServer) -> None:
        self._server: Final = server
        self.held = 0
        self._unread: Final = bytearray()
        self._ended = False
        self._failed = False
        self._waiter: asyncio.Future[None] | None = None

    @property
    def is_full(self) -> bool:
        """Whether the handler has enough unread bytes."""
        return len(self._unread) > limits.HTTP1_WRITE_BYTES

    def feed(self, piece: bytes) -> None:
        self._unread.extend(piece)
        self.hold(len(piece))
        self._wake()

    def hold(self, more: int) -> None:
        """Count bytes that are in memory, but not in this queue; a negative number when they are freed."""
        if not self._ended and not self._failed:
            self.held += more
            self._server.buffered.used += more

    def end(self) -> None:
        self.hold(-self.held)
        self._ended = True
        self._wake()

    def fail(self) -> None:
        """Mark the body as incomplete: the rest will not come."""
        self.hold(-self.held)
        self._failed = not self._ended
        self._wake()

    async def read(self, max_bytes: int = limits.HTTP1_PIECE_BYTES) -> bytes:
        """Return the next piece, or b"" at the end. Raises ConnectionError if the rest will not come."""
        while not self._unread and not self._ended:
            if self._failed:
                raise ConnectionError("the client disconnected during its request")
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        piece = bytes(memoryview(self._unread)[:max_bytes])
        del self._unread[:max_bytes]
        self.hold(-len(piece))
        return piece

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
