"""The methods of the gateway over WebSocket, which lets web pages use streams in both directions.

As in etcd (``github.com/tmc/grpc-websocket-proxy``), the client's messages are the lines of the request, and
each line of the answer is a message. A page cannot set headers, so it offers the subprotocols ``Bearer`` and
its token, or has a cookie.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import aclosing
from importlib import import_module
from typing import Any, Final, final

from google.protobuf.descriptor import MethodDescriptor

from kvorum.errors import OK
from kvorum.features.gateway import to_json
from kvorum.features.gateway.direct import DirectConnection, prepare
from kvorum.features.gateway.json_errors import error_text
from kvorum.features.gateway.json_stream import JsonStream, read_requests
from kvorum.features.gateway.loopback import Metadata
from kvorum.features.gateway.write_steps import write_in_steps
from kvorum.net.grpc.messages import StatusError
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.runtime.callbacks import settle
from kvorum.runtime.piece_reader import PieceReader
from kvorum.runtime.system.own_thread import in_own_thread
lazy from kvorum.net.http1.websocket import WebSocket

_BEARER: Final = "Bearer"
_COOKIE: Final = "token"


@final
class WebSocketImport:
    """Imports ``websockets`` for its first client, in a thread, so that no other client waits."""

    def __init__(self) -> None:
        self._import: asyncio.Future[Any] | None = None

    def before(
        self, handler: Callable[[HttpRequest], HttpResponse | None], request: HttpRequest
    ) -> Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None:
        """Call a handler, after the import if the request asks for another protocol."""
        if request.header("upgrade") is None:
            return handler(request)
        if self._import is None or (self._import.done() and self._import.exception()):
            self._import = in_own_thread(lambda: import_module("kvorum.net.http1.websocket"), "kvorum-import")
        elif self._import.done():
            return handler(request)

        async def wait_for(imported: asyncio.Future[Any]) -> HttpResponse | None:
            await asyncio.shield(imported)
            return handler(request)

        return wait_for(self._import)


def credentials(request: HttpRequest) -> tuple[str, Metadata]:
    """Return the subprotocol to accept, and the login as metadata. A cookie takes precedence."""
    offered = request.header("sec-websocket-protocol") or ""
    _, has_token, token = offered.partition(_BEARER + ",")
    for part in (request.header("cookie") or "").split(";"):
        name, has_value, value = part.strip().partition("=")
        if name == _COOKIE and has_value:
            has_token, token = has_value, value.strip('"')
            break
    login = (("authorization", f"{_BEARER} {token.strip(' ')}"),) if has_token and token.isascii() else ()
    return _BEARER if offered.startswith(_BEARER) else "", login


async def converse(socket: WebSocket, stream: JsonStream) -> None:
    """Pass on the messages of both sides, until one of them ends the call."""
    try:
        failed = await stream.first_error()
        if failed is not None:
            assert isinstance(failed.body, bytes), "an error is not streamed"
            await socket.write(failed.body.removesuffix(b"\n"))
            return
        async with aclosing(stream.answers(whole_lines=False)) as pieces:
            async for piece in pieces:
                assert isinstance(piece, bytes), "pieces come singly"
                await socket.write(piece.removesuffix(b"\n"), last=piece.endswith(b"\n"))
    finally:
        stream.close()


async def converse_once(
    socket: WebSocket,
    grpc: GrpcServer,
    method: MethodDescriptor,
    metadata: Metadata,
    max_request_bytes: int,
) -> None:
    """Call a method with one answer. That answer has no ``result`` around it, and may have any size."""
    connection = DirectConnection(grpc, socket.extra_info)
    ended: asyncio.Future[tuple[int, str, bytes | PieceReader]] = asyncio.get_running_loop().create_future()

    async def begin(message: bytes) -> None:
        connection.begin(request, message, lambda *end: settle(ended, end))

    try:
        request = prepare(grpc, f"/{method.containing_service.full_name}/{method.name}", metadata)
        failed = await read_requests(socket, method, max_request_bytes, begin)
        code, text, answer = (*failed, b"") if failed else await ended
        if code != OK:
            await socket.write(error_text(code, text))
        elif isinstance(answer, bytes):
            await socket.write(to_json.write_small(method.output_type, answer))
        else:
            pieces = write_in_steps(method.output_type, answer, grpc.memory.responses, socket)
            async with aclosing(pieces):
                async for piece in pieces:
                    await socket.write(piece, last=False)
            await socket.write(b"")
    except StatusError as refusal:
        await socket.write(error_text(refusal.code, refusal.message))
    finally:
        connection.cancel()
