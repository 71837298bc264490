"""One HTTP/1.1 connection to a peer, the client side (RFC 9112; ``httptools`` parses the responses).

A connection carries one request at a time. ``write`` sends it, ``head`` waits for the status line and
headers, and the body is passed piece by piece to a *sink*. The messages of a stream are decoded in the turn
of the event loop in which their bytes arrive, unless that takes too long. ``pause`` stops reading when the
receiver has enough.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, cast, final

import httptools

from kvorum.base import limits
from kvorum.base.subclasses import mypyc_attr
from kvorum.net.paced_reading import PacedReading
from kvorum.runtime import failpoint
from kvorum.runtime.tasks import lanes

PEER_SNAPSHOT_PIECE_BYTES: Final = 256 * 1024
"""Bytes of an upload written before the connection's buffer is checked again."""

_PIECE_BYTES: Final = 16384
"""Bytes that are parsed at once. They can contain 300 heartbeats, which take 4 ms."""

type Headers = Sequence[tuple[str, str]]
type Sink = Callable[[bytes], None]
"""Receives a piece of a body."""
type Ended = Callable[[BaseException | None], None]
"""Called once when a body is complete (None) or has failed (the error)."""
_NO_PARSER: Final = httptools.HttpResponseParser(object())
"""Stands in before the first exchange and after the last one. A connection and its own parser are a cycle."""


@mypyc_attr(native_class=False)
class RequestError(ConnectionError):
    """A request got no complete answer. The text is one line with the reason."""


@mypyc_attr(native_class=False)
class NotSentError(RequestError):
    """There was no connection for the request, so the peer has not received it."""


@mypyc_attr(native_class=False)
class PortClosedError(NotSentError):
    """The peer's host has refused the connection."""


@final
class ResponseHead:
    """Status and headers of an answer. The names are in lower case."""

    def __init__(self, status: int, headers: Sequence[tuple[str, str]]) -> None:
        self.status: Final = status
        self.headers: Final = headers

    def header(self, name: str) -> str:
        wanted = name.lower()
        return next((value for key, value in self.headers if key == wanted), "")


@final
class Deadline:
    """When a request or an idle connection times out. In a transfer, progress starts the time again."""

    def __init__(self, seconds: float, is_transfer: bool = False) -> None:
        self._seconds: Final = seconds
        self.is_transfer: Final = is_transfer
        self.when = asyncio.get_running_loop().time() + seconds
        self.has_expired = False

    def progress(self) -> None:
        """Note that a piece of a body was sent or received."""
        if self.is_transfer:
            self.when = asyncio.get_running_loop().time() + self._seconds


@final
class ClientConnection(asyncio.Protocol):
    """A connection, and the exchange on it.

    Invariant: ``_ended`` is None exactly when no exchange is running. ``reusable`` then says whether another
    one may follow. ``failure`` is set once, when the connection has failed.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, lost: Callable[[ClientConnection], None], address: str
    ) -> None:
        """``lost`` is called when the connection, once established, is lost. ``address`` is the peer's."""
        self._address: Final = address
        self._clock: Final = loop.time
        self._loop: Final = loop
        self._lost: Final = lost
        self._transport: asyncio.Transport | None = None
        self._reading: PacedReading | None = None
        self._received = b""
        self._parsed = 0
        """How much of the last read is parsed."""
        self._parser = _NO_PARSER
        self._head: asyncio.Future[ResponseHead] | None = None
        self._headers: list[tuple[str, str]] = []
        self._bytes_without_body = 0
        """The size of the headers so far, or of what follows the last piece of the body: trailers."""
        self._informational = False
        self._until_eof = False
        self._pieces: list[bytes] = []
        self.sink: Sink | None = None
        self._ended: Ended | None = None
        self._deadline: Deadline | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._write_paused = False
        self._writable: asyncio.Future[None] | None = None
        self.failure: BaseException | None = None
        self.reusable = False
        self.spoiled = False
        """Whether a request was not sent completely, so that no other can follow it."""
        self.answered = False
        """Whether any byte of an answer to the current exchange has arrived."""
        self.received_at = loop.time()
        """When the last bytes arrived, by the loop's clock."""

    # --- what the transport calls -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = stream = cast("asyncio.Transport", transport)
        stream.set_write_buffer_limits(high=PEER_SNAPSHOT_PIECE_BYTES)
        self._reading = PacedReading(stream, lanes().consensus, self._parse_piece)

    def data_received(self, data: bytes) -> None:
        assert self._reading is not None
        self.received_at = self._clock()
        self.answered = True
        self._wake()
        self._received, self._parsed = data, 0
        self._reading.received()

    def eof_received(self) -> bool:
        """End the response if its body has no length; otherwise fail the exchange."""
        if self._until_eof and self._ended is not None:
            self._finish(None)
        self.fail(RequestError("EOF"))
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost(self)
        if self._reading is not None:
            self._reading.release()
        self.fail(exc or RequestError("EOF"))
        self._parser = _NO_PARSER

    def pause_writing(self) -> None:
        self._write_paused = True

    def resume_writing(self) -> None:
        self._write_paused = False
        self._wake()

    # --- what httptools calls -------------------------------------------------------------------------------

    def on_header(self, name: bytes, value: bytes) -> None:
        """Add a header. Trailers are dropped."""
        if self._head is not None and not self._head.done():
            self._headers.append((name.lower().decode("latin-1"), value.decode("latin-1")))

    def on_headers_complete(self) -> None:
        """Resolve ``head``, unless this is a 1xx status, which a final answer follows."""
        status = self._parser.get_status_code()
        self._informational = status < 200
        if self._informational:
            self._headers = []
            return
        self._bytes_without_body = 0
        self.reusable = self._parser.should_keep_alive()
        framed = any(name in ("content-length", "transfer-encoding") for name, _ in self._headers)
        self._until_eof = not framed and status not in (204, 304)
        if self._head is not None and not self._head.done():
            self._head.set_result(ResponseHead(status, self._headers))

    def on_body(self, piece: bytes) -> None:
        """Keep a piece until the parser returns."""
        self._bytes_without_body = 0
        self._pieces.append(piece)

    def on_message_complete(self) -> None:
        if not self._informational:
            self._deliver()
            self._finish(None)

    # --- what the client calls ----------------------------------------------------------------------------

    def begin(self, sink: Sink, ended: Ended) -> None:
        """Start an exchange. Pieces of the body are passed to ``sink``, and its end to ``ended``."""
        assert self._ended is None, "an exchange is under way"
        self._parser = httptools.HttpResponseParser(self)
        self.sink, self._ended = sink, ended
        self._headers, self._bytes_without_body, self._pieces = [], 0, []
        self.answered = self.reusable = self._until_eof = False
        self._head = self._loop.create_future()
        if self.failure is not None:
            self._ended = None
            self._head.set_exception(self.failure)

    def set_deadline(self, deadline: Deadline | None) -> None:
        """Replace the time at which the connection fails. Timers are costly, so an earlier one is kept."""
        self._deadline = deadline
        if deadline is None or self.failure is not None:
            return
        if self._timer is not None:
            if self._timer_at <= deadline.when:
                return
            self._timer.cancel()
        self._timer, self._timer_at = self._loop.call_at(deadline.when, self._check_deadline), deadline.when

    async def head(self) -> ResponseHead:
        """Wait for status and headers. Raises OSError if they do not come."""
        assert self._head is not None
        return await self._head

    def write(self, data: bytes) -> None:
        if self._transport is not None and self.failure is None:
            self._transport.write(data)

    async def drain(self, stall_seconds: float) -> None:
        """Wait while the write buffer is full, but not after the peer has begun to answer.

        Raises:
            RequestError: the peer read nothing for ``stall_seconds``, or the connection is lost.
        """
        while self._write_paused and self.failure is None and not self.answered:
            before = self.unsent
            self._writable = self._loop.create_future()
            try:
                await asyncio.wait_for(self._writable, stall_seconds)
            except TimeoutError:
                if self.unsent >= before:
                    raise RequestError("write: i/o timeout") from None
        if self.failure is not None and not self.answered:
            raise RequestError(str(self.failure))

    @property
    def unsent(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    @property
    def usable(self) -> bool:
        """Whether another exchange may begin."""
        return self.reusable and not self.spoiled and self.failure is None and self._ended is None

    def pause(self) -> None:
        if self._reading is not None and self.failure is None:
            self._reading.pause()

    def resume(self) -> None:
        if self._reading is not None and self.failure is None:
            self._reading.resume()

    def extra_info(self, name: str) -> Any:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def hand_over(self, protocol: asyncio.Protocol) -> asyncio.Transport:
        """Give a tunnel to a protocol that sends first. Raises OSError if the connection has failed."""
        if self.failure is not None or self._transport is None:
            raise RequestError(str(self.failure))
        transport, self._transport = self._transport, None
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        return transport

    def fail(self, error: BaseException) -> None:
        """Drop the connection. Only the first error is reported."""
        if self.failure is None:
            self.failure = error
            self.reusable = False
            if self._timer is not None:
                self._timer.cancel()
            if self._transport is not None:
                self._transport.abort()
            self._wake()
            self._finish(error)

    # --- within -------------------------------------------------------------------------------------------

    def _check_deadline(self) -> None:
        self._timer = None
        if self._deadline is not None and self._deadline.when <= self._timer_at:
            self._deadline.has_expired = True
            self.fail(RequestError("i/o timeout"))
        self.set_deadline(self._deadline)

    def _parse_piece(self) -> bool:
        """Parse some bytes, and pass their part of the body to the sink. Returns whether there are more."""
        piece, start = self._received, self._parsed
        self._parsed = start + _PIECE_BYTES
        has_more = self._parsed < len(piece)
        if start or has_more:
            piece = piece[start : self._parsed]
        if not has_more:
            self._received = b""
        if self._ended is None:
            self.fail(RequestError("unsolicited response from peer"))
            return False
        self._bytes_without_body += len(piece)
        try:
            self._parser.feed_data(piece)
            if self._bytes_without_body and self._bytes_without_body > limits.PEER_RESPONSE_HEADER_BYTES:
                raise RequestError("response headers are too large")
            self._deliver()
        except httptools.HttpParserCallbackError as wrapper:
            self.fail(wrapper.__context__ or wrapper)
        except httptools.HttpParserError as reason:
            self.fail(RequestError(f"malformed HTTP response: {reason}"))
        except httptools.HttpParserUpgrade:
            self.fail(RequestError("malformed HTTP response: it switches to another protocol"))
        except Exception as error:
            self.fail(error)
        return has_more

    def _deliver(self) -> None:
        if self._pieces:
            pieces, self._pieces = self._pieces, []
            if failpoint.enabled and failpoint.listed("peerUnreachable", self._address):
                self.fail(RequestError("no route to host"))
            elif self.sink is not None:
                self.sink(pieces[0] if len(pieces) == 1 else b"".join(pieces))

    def _finish(self, error: BaseException | None) -> None:
        ended, self._ended, self.sink = self._ended, None, None
        head = self._head
        if head is not None and not head.done():
            head.set_exception(error or RequestError("no response"))
            head.exception()  # mark it as retrieved, as no task may be waiting
        if ended is not None:
            ended(error)

    def _wake(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)
