"""Calls with one answer, made on the gRPC server without HTTP/2.

Each is a ``UnaryCall`` of the server, so that the same checks, limits and counters apply as to any client's
call. Only the engine below it is different: it hands the answer to the gateway.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, cast, final
from urllib.parse import unquote

from kvorum.base.limits import MAX_HEADER_LIST_BYTES
from kvorum.base.pieces import Piece, joined
from kvorum.base.urls import format_remote_address
from kvorum.errors import OK, RESOURCE_EXHAUSTED
from kvorum.features.gateway.loopback import CLIENT_FACTS, TOO_LARGE, Metadata
from kvorum.features.gateway.to_json import STEP_BYTES
from kvorum.net.grpc.connection import NO_DEADLINE, CallConnection, CallPlan
from kvorum.net.grpc.messages import StatusError, check_prefix
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2 import frames
from kvorum.net.http2.control_frames import ConnectionControl
from kvorum.net.http2.header_blocks import ENTRY_OVERHEAD, HeaderDecoder
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.net.http2.streams import ResponseTemplate, Stream
from kvorum.runtime.piece_reader import PieceReader

type OnEnd = Callable[[int, str, bytes | PieceReader], None]
"""Gets the status code, the error text and the answer: its bytes, or a reader if it is large."""
_UNUSED_TEMPLATE: Final = ResponseTemplate(b"", b"", b"")


def prepare(server: GrpcServer, path: str, metadata: Metadata) -> Request:
    """Return the request for "/service/method". It serves any number of calls.

    Raises:
        StatusError: the metadata is too large.
    """
    if sum(len(name) + len(value) + ENTRY_OVERHEAD for name, value in metadata) > MAX_HEADER_LIST_BYTES:
        raise StatusError(RESOURCE_EXHAUSTED, TOO_LARGE)
    fields = [("content-type", "application/grpc"), *metadata]
    request = Request("POST", "http", path, "localhost", fields, NO_CONTENT_LENGTH)
    request.plan = server.methods.plan(request)
    return request


@lru_cache(maxsize=256)
def _status_of(block: bytes) -> tuple[int, str]:
    fields = {field.name: field.value for field in HeaderDecoder(MAX_HEADER_LIST_BYTES).decode(block) or ()}
    return int(fields["grpc-status"]), unquote(fields.get("grpc-message", ""))


@final
class _Answers(ConnectionControl):
    """The engine of a ``UnaryCall`` without HTTP/2. One answer at a time never causes congestion."""

    __slots__ = ()

    def respond(self, stream: Stream, message: bytes) -> None:
        if len(message) <= STEP_BYTES:
            _connection_of(stream).ended(OK, "", message)
        else:
            self.respond_in_pieces(stream, [message], len(message))

    def respond_in_pieces(self, stream: Stream, pieces: Sequence[Piece], length: int) -> None:
        answer = joined(list(pieces)) if length <= STEP_BYTES else PieceReader(pieces)
        _connection_of(stream).ended(OK, "", answer)

    def send_trailers(self, stream: Stream, block: bytes) -> None:
        _connection_of(stream).ended(*_status_of(block), b"")


def _connection_of(call: Stream) -> DirectConnection:
    return cast("DirectConnection", cast("UnaryCall", call).connection)


@final
class DirectConnection(CallConnection):
    """The calls of one HTTP/1.1 or WebSocket client, which has one at a time.

    Args:
        server: the gRPC server.
        client_info: returns what the client's transport knows. Its certificate does not count, as in etcd.
    """

    __slots__ = ("_answer", "_call", "_client_info", "_loop", "_on_end", "_server", "_timer")

    def __init__(self, server: GrpcServer, client_info: Callable[[str], Any]) -> None:
        super().__init__(
            server.call_counters, server.options.max_message_bytes, server.memory.grpc_requests.limit
        )
        self.peer = format_remote_address(client_info("peername"))
        self.flush_pending = True  # there is nothing to flush
        self.engine = _Answers(_UNUSED_TEMPLATE, 0.0, 0.0)
        self._answer: PieceReader | None = None
        self._server: Final = server
        self._client_info: Final = client_info
        self._loop: Final = asyncio.get_running_loop()
        self._call: UnaryCall | None = None
        self._on_end: OnEnd | None = None
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, request: Request, message: bytes, on_end: OnEnd) -> None:
        """Begin a call. ``on_end`` is called in a later turn of the loop, unless `cancel` is called."""
        self.engine.now = now = self._loop.time()
        self._on_end = on_end
        self._call = call = UnaryCall(1, request, 0, self)
        plan: CallPlan = request.plan
        if plan.unary_handler is None:
            call.opened()
            return
        if plan.timeout < NO_DEADLINE:
            call.deadline = now + plan.timeout
            self._timer = self._loop.call_at(call.deadline, call.expire)
        try:
            check_prefix(0, len(message), "", self.max_message_bytes)
        except StatusError as error:
            call.refuse(error.code, error.message)
        else:
            call.run(message)

    def cancel(self) -> None:
        """End the call, or drop the rest of its answer, because the client is gone."""
        if self._answer is not None:
            self._answer.close()
        call = self._call
        self._forget()
        if call is not None:
            call.aborted(frames.CANCEL)

    def ended(self, code: int, text: str, answer: bytes | PieceReader) -> None:
        """Pass on the answer, but not in the middle of the server's work."""
        if not isinstance(answer, bytes):
            self._answer = answer
        if self._on_end is not None:
            self._loop.call_soon(self._on_end, code, text, answer)
        self._forget()

    def _forget(self) -> None:
        self._call = self._on_end = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # --- what calls use -----------------------------------------------------------------------------------

    def flush_soon(self) -> None:
        """Do nothing: answers are passed on at once."""

    def handler_failed(self, call: UnaryCall | StreamCall, error: Exception) -> None:
        self._server.logger.error("handler failed", exc_info=error, extra={"method": call.method})

    def extra_info(self, name: str) -> Any:
        return self._client_info(name) if name in CLIENT_FACTS else None
