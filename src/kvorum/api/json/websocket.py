"""The methods of the gateway over WebSocket, which lets web pages use streams in both directions.

As in etcd (``github.com/tmc/grpc-websocket-proxy``), the client's messages are the lines of the request, and
each line of the answer is a message. A page cannot set headers, so it offers the subprotocols ``Bearer`` and
its token, or has a cookie.
"""

from contextlib import aclosing
from typing import Final

from kvorum.api.json.json_errors import error_text
from kvorum.api.json.json_stream import JsonStream
from kvorum.api.json.loopback import Metadata
from kvorum.net.http1.types import HttpRequest, error_response
from kvorum.net.http1.websocket import WebSocket

METHOD_NOT_ALLOWED: Final = error_response(405, "Method Not Allowed", (("Allow", "POST"),))
_BEARER: Final = "Bearer"
_COOKIE: Final = "token"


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
        stream.begin(socket)
        failed = await stream.first_error()
        if failed is not None:
            await socket.write(error_text(*failed))
            return
        async with aclosing(stream.answers()) as pieces:
            async for piece in pieces:
                await socket.write(piece.removesuffix(b"\n"), last=piece.endswith(b"\n"))
    finally:
        stream.close()
