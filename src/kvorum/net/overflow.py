"""Answers probes on a port that has reached the connection limit.

A probe waits in the kernel's queue behind all other new connections, so a member can reach it only by
accepting those, too. The overflow is a second, small listener for them. It answers one request on each
connection: a probe gets its response, and any other request gets 503 with the cause.

The overflow does not serve HTTP/2. A gRPC client whose connection fails backs off and tries another member,
whereas one that was accepted would reconnect at once. Probes that offer both protocols use HTTP/1.1.
"""

import asyncio
import ssl
from typing import Final, cast, final

from kvorum.base import limits
from kvorum.net.http1.server import Gate, HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.listener import Listener
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.runtime.memory import Pool
from kvorum.runtime.system.changing_files import FileSource
from kvorum.telemetry.logging import Logger

REFUSAL: Final = "too many connections: the member has reached its limit of open files"

_BUFFERED_BYTES: Final = 4 * 1024 * 1024
_STAGE_SECONDS: Final = 2.0
"""Time for the handshake, for the request and for reading the response. Other probes wait meanwhile."""
_SILENT_CONNECTIONS: Final = limits.PROBE_CONNECTIONS // 2
"""Idle connections of a client's pool must leave space for probes."""


def probe_server(log: Logger, gate: Gate) -> HttpServer:
    """Return the HTTP server of an overflow. It refuses all paths until the probes' routes are added."""

    def last_request(request: HttpRequest) -> HttpResponse | None:
        request.keep_alive = False
        return gate(request)

    http = HttpServer(
        log,
        gate=last_request,
        buffered=Pool(_BUFFERED_BYTES),
        request_seconds=_STAGE_SECONDS,
        stall_seconds=_STAGE_SECONDS,
    )
    http.router.fallback = lambda _: error_response(503, REFUSAL)
    return http


def overflow_listener(log: Logger, http: HttpServer, tls: ServerTls | None) -> Listener:
    """Return the overflow for a listener with the certificates ``tls``. Raises TlsError."""
    return Listener(
        log,
        http1=http,
        http2=_NoHttp2(),
        tls=None if tls is None else _without_http2(tls),
        max_connections=limits.PROBE_CONNECTIONS,
        silent_connections=_SILENT_CONNECTIONS,
        handshake_seconds=_STAGE_SECONDS,
    )


def _without_http2(tls: ServerTls) -> ServerTls:
    """Return the same certificates and checks, with only HTTP/1.1 on offer."""
    info = tls.info

    def load() -> ssl.SSLContext:
        context = server_context(info)
        context.set_alpn_protocols(["http/1.1"])
        return context

    files = (info.cert_file, info.key_file, info.trusted_ca_file)
    source = FileSource(files, load, lambda _: None)  # the port's own source logs files that are invalid
    return ServerTls(info, source, check_addresses=tls.check_addresses)


@final
class _NoHttp2(asyncio.Protocol):
    """Stands in for the server of HTTP/2, and closes each connection."""

    sockets: Final = 0
    connections: Final = ()

    def protocol(self) -> asyncio.Protocol:
        return self

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast("asyncio.Transport", transport).abort()

    async def stop(self, grace_seconds: float) -> None:
        """Do nothing: no connection stays open."""
