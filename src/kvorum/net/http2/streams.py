"""HTTP/2 streams, as shared by the engine and the gRPC calls.

Calls derive from :class:`Stream`, so a call, its record and its stream are one object.
"""

import struct
from collections import deque
from typing import Final, Protocol, final

from kvorum.base.subclasses import mypyc_attr
from kvorum.net.calls import CallRecord
from kvorum.net.http2 import frames
from kvorum.net.http2.frames import DEFAULT_WINDOW
from kvorum.net.http2.requests import Request

OPEN: Final = 0
HALF_CLOSED: Final = 1
"""Half-closed (remote): the client has sent END_STREAM."""
CLOSED: Final = 2


@final
class ReceiveWindow:
    """The receive window of a stream that sent more than one DATA frame.

    ``window`` is how many bytes the client may still send. ``unopened`` bytes were consumed, but their
    WINDOW_UPDATE is not sent yet. ``total`` is the size of the content so far.
    """

    __slots__ = ("total", "unopened", "window")

    def __init__(self) -> None:
        self.window: int = DEFAULT_WINDOW
        self.unopened = 0
        self.total = 0


@final
class SendQueue:
    """A stream's data that is not sent yet.

    ``shared`` is None, or describes the last message if other streams may share it: its pieces, their size,
    and the memory that this queue needs besides them.
    """

    __slots__ = ("chunks", "shared", "size", "trailers")

    def __init__(self) -> None:
        self.chunks: deque[bytes | memoryview] = deque()
        self.size = 0
        self.trailers: bytes | None = None
        self.shared: tuple[list[bytes], int, int] | None = None


@mypyc_attr(allow_interpreted_subclasses=True)
class Stream(CallRecord):
    """A stream of the engine, and the base class of calls, which override the methods.

    ``send_window`` may be negative (RFC 9113 6.9.2). ``state`` is OPEN, HALF_CLOSED or CLOSED. A stream is
    CLOSED as soon as we have ended it. If the client had not ended it, the engine sends RST_STREAM(NO_ERROR)
    (8.1).
    """

    __slots__ = ("id", "incoming", "outgoing", "request", "send_window", "state")

    def __init__(self, stream_id: int, request: Request, send_window: int) -> None:
        super().__init__()
        self.id = stream_id
        self.request = request
        self.state: int = OPEN
        self.send_window = send_window
        self.incoming: ReceiveWindow | None = None
        self.outgoing: SendQueue | None = None

    def opened(self) -> None:
        """Handle the request's headers; called only if ``request.announce``."""

    def data(self, buffer: bytes, start: int, stop: int, ended: bool) -> None:
        """Handle the content ``buffer[start:stop]``. ``ended``: the client sends no more."""

    def writable(self) -> None:
        """Continue to send: the queued data fell below STREAM_SEND_BUFFER_BYTES."""

    def aborted(self, code: int) -> None:
        """Handle the end of the stream by RST_STREAM, from either side, or by the loss of the connection.

        ``Engine.reset`` does not call this.
        """


class StreamFactory(Protocol):
    def prepare(self, request: Request) -> None:
        """Set ``plan`` and ``announce`` of a newly decoded request.

        All streams of the connection that repeat its fields share the request.
        """

    def new_stream(
        self, stream_id: int, request: Request, send_window: int, timeout_seconds: float
    ) -> Stream:
        """Return the stream of a new request. ``timeout_seconds`` is its ``grpc-timeout``, or 0."""

    def lost(self, streams: list[Stream]) -> None:
        """Call ``aborted`` of streams, because the connection is lost. They are closed already."""


@final
class ResponseTemplate:
    """The header block and trailer block of a successful answer, fixed for a connection.

    Such an answer is HEADERS, one DATA frame with one length-prefixed message, and HEADERS with END_STREAM.
    ``overflow`` is the block of an answer without a message. It is sent when MAX_UNSENT_BYTES are queued
    already, but only for the paths in ``refusable``, because any other call may have had an effect.
    """

    __slots__ = (
        "head_start",
        "headers",
        "overflow",
        "pack_head",
        "pack_tail",
        "refusable",
        "tail_start",
        "trailers",
    )

    def __init__(
        self, headers: bytes, trailers: bytes, overflow: bytes, refusable: tuple[str, ...] = ()
    ) -> None:
        self.headers: Final = headers
        self.trailers: Final = trailers
        self.overflow: Final = overflow
        self.refusable: Final = refusable
        head = frames.frame(frames.HEADERS, frames.END_HEADERS, 0, headers)
        tail = frames.frame(frames.HEADERS, frames.END_HEADERS | frames.END_STREAM, 0, trailers)
        self.head_start: Final = head[:5]
        self.tail_start: Final = tail[:5]
        # HEADERS: frame header up to the id, id, block.
        # DATA: length << 8 | type, flags, id, compressed flag, message length.
        self.pack_head: Final = struct.Struct(f">5sI{len(headers)}sIBIBI").pack
        self.pack_tail: Final = struct.Struct(f">5sI{len(trailers)}s").pack
