"""What both kinds of call share: their base class, buffer accounting, plans, and partial messages."""

import asyncio
import functools
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Mapping
from time import thread_time
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.base import limits
from kvorum.base.subclasses import mypyc_attr
from kvorum.errors import OK
from kvorum.net.calls import Caller, Chain
from kvorum.net.grpc.call_counters import ClientCounters, MethodCounters, RpcCounters
from kvorum.net.grpc.messages import (
    PREFIX_BYTES,
    check_prefix,
    decompress,
    encode_status_message,
    metadata_of,
)
from kvorum.net.grpc.windows import RequestWindows
from kvorum.net.http2.control_frames import ConnectionControl
from kvorum.net.http2.frames import DEFAULT_WINDOW, END_WINDOW, encode_fields
from kvorum.net.http2.streams import OPEN, Stream
from kvorum.net.metering import Meter, Tally

if TYPE_CHECKING:
    from kvorum.net.grpc.stream_call import StreamCall
    from kvorum.net.grpc.unary_call import UnaryCall

RECEIVING: Final = 0
RUNNING: Final = 1
ANSWERED: Final = 2
CANCELLED: Final = 3

RESPONSE_HEADERS: Final = [(":status", "200"), ("content-type", "application/grpc")]
RESPONSE_HEADER_BLOCK: Final = encode_fields(RESPONSE_HEADERS)
OK_TRAILER_BLOCK: Final = encode_fields([("grpc-status", "0")])
NO_DEADLINE: Final = float("inf")
MESSAGE_OVERHEAD: Final = 64
"""Bytes counted for each queued message beyond its size, so that many empty ones are bounded as well."""

_GRANT_SHARES: Final = 8
"""Large messages arrive a few at a time, so that several senders together do not fill the pool."""

TOO_MANY_WAITING: Final = "grpc: too many requests waiting on this connection"

type UnaryHandler = Callable[[UnaryCall, bytes], None]
type StreamHandler = Callable[[StreamCall], Coroutine[Any, Any, None] | None]
"""A coroutine function, or a function that calls ``StreamCall.listen``."""


@functools.lru_cache(maxsize=256)
def status_block(code: int, message: str, with_headers: bool, http_status: int = 200) -> bytes:
    """Return the trailer block for a status.

    With ``with_headers`` it is a complete answer (gRPC's "Trailers-Only").
    """
    fields = [(":status", str(http_status)), RESPONSE_HEADERS[1]] if with_headers else []
    fields.append(("grpc-status", str(code)))
    if message:
        fields.append(("grpc-message", encode_status_message(message)))
    return encode_fields(fields)


@final
class CallPlan:
    """How to handle a request: handler, interceptors and encoding. Calls with equal headers share a plan.

    ``timeout`` is in seconds, or NO_DEADLINE. It is for calls without HTTP/2: the engine passes each stream's
    own timeout, so that the plan can be shared. ``refusal`` is the complete answer for a request without a
    handler, and ``refusal_code`` its status. ``origin`` is the field that browsers send.
    """

    __slots__ = (
        "chain",
        "client",
        "counters",
        "encoding",
        "has_priority",
        "origin",
        "refusal",
        "refusal_code",
        "stream_handler",
        "timeout",
        "unary_handler",
    )

    def __init__(self) -> None:
        self.unary_handler: UnaryHandler | None = None
        self.stream_handler: StreamHandler | None = None
        self.chain: Chain = _NO_INTERCEPTORS
        self.counters: MethodCounters = _NOT_COUNTED
        self.client: ClientCounters = _NO_CLIENT
        self.timeout = NO_DEADLINE
        self.encoding = ""
        self.origin = ""
        self.has_priority = False
        self.refusal = b""
        self.refusal_code = OK


_NO_INTERCEPTORS: Final = Chain(Meter(), ())
_NOT_COUNTED: Final = MethodCounters("", "")
_NO_CLIENT: Final = ClientCounters()


@mypyc_attr(allow_interpreted_subclasses=True)
class GrpcCall(Stream):
    """The base class of unary and streaming calls. ``deadline`` is in the loop's seconds, or None."""

    __slots__ = ("connection", "deadline", "on_cancel", "phase")

    connection: CallConnection
    deadline: float | None
    on_cancel: Callable[[], None] | None
    phase: int

    @property
    def method(self) -> str:
        """The path, "/service/method"."""
        return self.request.path

    @property
    def peer(self) -> str:
        """The client's address as text."""
        return self.connection.peer

    @property
    def cancelled(self) -> bool:
        """Whether the client no longer waits for the answer."""
        return self.phase == CANCELLED

    @property
    def is_congested(self) -> bool:
        """Whether the client has too many unread answers on its connection."""
        return self.connection.engine.congested

    def metadata(self) -> Mapping[str, list[str]]:
        """Return the request's metadata by lower-case name. Values of "-bin" names are base64, as sent."""
        return metadata_of(self.request.fields, self.request.authority)


_SAME_WAIT_SECONDS: Final = 0.01
"""A call that is deferred again so soon continues its wait."""
_ABSTRACT: Final = "GrpcProtocol implements this"


@mypyc_attr(allow_interpreted_subclasses=True)
class CallConnection(asyncio.Protocol):
    """What a call needs from its connection. ``protocol.GrpcProtocol`` is the only implementation.

    ``held`` counts the bytes of messages that are incomplete or not read yet. ``grants`` are requests for
    larger stream windows that have to wait. ``granted`` counts the bytes that were granted to clients beyond
    their normal windows. When a congested client has read again, ``waiting`` is what to run for each call,
    with the size of its request, and ``writers`` are the streams to resume. Calls have last waited so from
    ``blocked_since`` to ``blocked_until``. ``handlers`` counts the tasks and listeners of streaming calls.

    Calls also wait there if they are parsed while the connection ``is_reading_ahead`` (``read_ahead.py``).
    That is not the client's fault, so the connection does not count as blocked (``is_blocked``) for it.
    """

    __slots__ = (
        "blocked_since",
        "blocked_until",
        "call_counters",
        "caller",
        "engine",
        "flush_pending",
        "granted",
        "grants",
        "handlers",
        "held",
        "is_blocked",
        "is_reading_ahead",
        "max_held",
        "max_message_bytes",
        "peer",
        "tally",
        "waiting",
        "windows",
        "writers",
    )

    engine: ConnectionControl
    call_counters: RpcCounters
    peer: str

    def __init__(self, call_counters: RpcCounters, max_message_bytes: int, pool_bytes: int) -> None:
        self.max_held = min(limits.MAX_UNFINISHED_BYTES, pool_bytes // 2)
        self.call_counters = call_counters
        self.max_message_bytes = max_message_bytes
        self.peer = ""
        self.caller: Caller | None = None  # of the last call that ``api/caller.py`` has identified
        self.tally = Tally()
        self.flush_pending = False
        self.is_blocked = self.is_reading_ahead = False
        self.blocked_since = self.blocked_until = 0.0
        self.held = 0
        self.handlers = 0
        self.granted = 0
        self.windows: RequestWindows | None = None
        self.grants: OrderedDict[IncompleteMessage, tuple[Stream, int]] = OrderedDict()
        self.waiting: OrderedDict[Stream, tuple[int, Callable[[], None]]] = OrderedDict()
        self.writers: dict[StreamCall, None] = {}

    def flush_soon(self) -> None:
        """Schedule a flush at the end of this turn of the loop."""
        raise AssertionError(_ABSTRACT)

    def handler_failed(self, call: UnaryCall | StreamCall, error: Exception) -> None:
        raise AssertionError(_ABSTRACT)

    def start(self, call: StreamCall, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a stream's handler as a task."""
        raise AssertionError(_ABSTRACT)

    def serve_soon(self, call: StreamCall) -> None:
        """Call ``call.serve`` after the frames that are being handled, or in a later turn."""
        raise AssertionError(_ABSTRACT)

    def do_not_serve(self, call: StreamCall) -> None:
        """Undo ``serve_soon``."""
        raise AssertionError(_ABSTRACT)

    def extra_info(self, name: str) -> Any:
        """Return what the transport knows (``peername``, ``ssl_object``...), or None."""
        raise AssertionError(_ABSTRACT)

    def hold(self, size: int) -> bool:
        """Count ``size`` buffered bytes. Returns False, without counting them, if they exceed the bound."""
        if self.held + size > self.max_held + self.granted:
            return False
        self.held += size
        return True

    def release(self, size: int) -> None:
        self.held -= size

    def defer(self, call: Stream, size: int, work: Callable[[], None]) -> bool:
        """Run ``work`` when the client has read its answers, unless the call has ended by then.

        ``size`` is the memory of the call's request. Returns False if too many requests wait.
        """
        if not self.hold(size):
            return False
        if not self.waiting:
            self.is_blocked = False
        if not self.is_blocked and not self.is_reading_ahead:
            self.is_blocked = True
            if (now := self.call_counters.clock()) > self.blocked_until + _SAME_WAIT_SECONDS:
                self.blocked_since = now
        self.waiting[call] = size, work
        self.flush_soon()  # which reports the size
        return True

    def forget(self, call: Stream) -> None:
        """Drop what ``defer`` has kept for a call, because the call has ended."""
        waiting = self.waiting.pop(call, None)
        if waiting is not None:
            self.release(waiting[0])

    def resume_first(self) -> None:
        """Run what has waited longest."""
        _, (size, work) = self.waiting.popitem(last=False)
        if self.is_blocked:
            self.blocked_until = self.call_counters.clock()
        self.release(size)
        work()

    def ask_grant(self, stream: Stream, incomplete: IncompleteMessage) -> None:
        """Request the window that a stream lacks for a message, and for the end that may follow it.

        Requests are granted in order, within the bound.
        """
        size = incomplete.need + END_WINDOW - DEFAULT_WINDOW
        if size > 0:
            self.grants[incomplete] = stream, size
            self.give_grants()

    def give_grants(self) -> None:
        """Open the windows that fit into the bound. One grant is always possible, whatever its size."""
        while self.grants:
            incomplete, (stream, size) = next(iter(self.grants.items()))
            if stream.state != OPEN:
                del self.grants[incomplete]
                continue
            if self.granted and self.granted + size > self.max_held // _GRANT_SHARES:
                return
            if self.windows is not None and not self.windows.take(self, size):
                return
            del self.grants[incomplete]
            self.granted += size
            incomplete.granted += size
            self.engine.grant(stream, size)

    def end_grant(self, incomplete: IncompleteMessage) -> None:
        """Release the grant of a message that is complete or abandoned, or its request for one."""
        if self.grants.pop(incomplete, None) is not None or incomplete.granted:
            size, incomplete.granted = incomplete.granted, 0
            self.granted -= size
            if self.windows is not None:
                self.windows.give_back(self, size)
            self.give_grants()


@final
class IncompleteMessage:
    """A message that arrives in several DATA frames.

    ``need`` is its size with the prefix, or -1 until the prefix has arrived. ``granted`` is the extra window
    that was opened for it.
    """

    __slots__ = ("body", "granted", "need")

    def __init__(self) -> None:
        self.body = bytearray()
        self.need = -1
        self.granted = 0

    def read_prefix(self, encoding: str, max_size: int) -> bool:
        """Return whether the prefix has arrived, and check it.

        Raises:
            StatusError: from ``check_prefix``.
        """
        if self.need >= 0:
            return True
        if len(self.body) < PREFIX_BYTES:
            return False
        length = int.from_bytes(self.body[1:PREFIX_BYTES], "big")
        check_prefix(self.body[0], length, encoding, max_size)
        self.need = length + PREFIX_BYTES
        return True

    def take(self, max_size: int) -> bytes:
        """Return the complete message, decompressed. Bytes after it stay in ``body``.

        Raises:
            StatusError: from ``decompress``.
        """
        content = bytes(memoryview(self.body)[PREFIX_BYTES : self.need])
        if self.body[0]:
            content = decompress(content, max_size, thread_time)
        del self.body[: self.need]
        self.need = -1
        return content
