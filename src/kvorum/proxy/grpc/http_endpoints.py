"""HTTP/1.1 endpoints of the v3 proxy: health and metrics, of the cluster and of the proxy.

``/health`` reads a key through the members. ``/proxy/health`` reads and watches through the proxy's own
address. The proxy has no user, so a member may refuse these calls, and it does so without asking a quorum.
The read therefore requires a leader, which a member checks first.

``/metrics`` returns a member's metrics, ``/proxy/metrics`` the proxy's. Source of behaviour: etcd
``server/proxy/grpcproxy/health.go``, ``metrics.go``.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.client.transport.channel import MemberPool
from kvorum.errors import DEADLINE_EXCEEDED, EtcdError
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.http2.frames import encode_fields
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.upstream import HAS_LEADER, NEEDS_USER, WATCH, Upstream
from kvorum.telemetry.metrics import Metrics

_RANGE: Final = "/etcdserverpb.KV/Range"
_KEY: Final = b"a"
_READ_SECONDS: Final = 1.0
_WATCH_SECONDS: Final = 3.0
_PAGE: Final = (("Content-Type", "text/plain; version=0.0.4"),)


@final
class HttpEndpoints:
    """The request handlers. ``itself`` connects to the proxy's own address, and ``client`` to a member."""

    def __init__(
        self, upstream: Upstream, itself: MemberPool | None, client: HttpClient, metrics: Metrics
    ) -> None:
        self._upstream: Final = upstream
        self._itself: Final = itself
        self._client: Final = client
        self._metrics: Final = metrics

    def install(self, http: HttpServer) -> None:
        http.route("*", "/health", self._health)
        http.route("*", "/proxy/health", self._proxy_health)
        http.route("*", "/metrics", self._member_metrics)
        http.route("*", "/proxy/metrics", lambda _: HttpResponse(200, self._metrics.render(), _PAGE))

    async def _health(self, request: HttpRequest) -> HttpResponse:
        async def read(message: bytes) -> bytes:
            return await self._upstream.unary(
                _RANGE, message, (HAS_LEADER,), seconds=_READ_SECONDS, repeatable=True
            )

        return _health_response(request, await _read_failure(read))

    async def _proxy_health(self, request: HttpRequest) -> HttpResponse:
        itself = self._itself
        if itself is None:
            return _health_response(request, "no connection to proxy")

        async def read(message: bytes) -> bytes:
            fields = encode_fields([HAS_LEADER])
            return bytes(await itself.unary(_RANGE, message, metadata=fields, timeout_seconds=_READ_SECONDS))

        reason = await _read_failure(read)
        if not reason and not await _can_watch(itself):
            reason = "WATCH TIMEOUT"
        return _health_response(request, reason)

    async def _member_metrics(self, _: HttpRequest) -> HttpResponse:
        try:
            page = await self._client.get(self._upstream.url, "/metrics")
        except OSError:
            return error_response(500, "Internal server error")
        return HttpResponse(200, page.body, _PAGE)


async def _read_failure(read: Callable[[bytes], Awaitable[bytes]]) -> str:
    """Return why a key cannot be read, or an empty string if it can. A missing permission is no failure."""
    try:
        await read(rpc_pb2.RangeRequest(key=_KEY).SerializeToString())
    except EtcdError as error:
        if error.message in NEEDS_USER:
            return ""
        said = "context deadline exceeded" if error.code == DEADLINE_EXCEEDED else error.message
        return f"GET ERROR:{said}"
    return ""


async def _can_watch(itself: MemberPool) -> bool:
    """Return whether a watch is created, or refused for lack of a user."""
    create = rpc_pb2.WatchCreateRequest(key=_KEY)
    try:
        async with asyncio.timeout(_WATCH_SECONDS):
            stream = await itself.stream(WATCH)
            try:
                stream.write(rpc_pb2.WatchRequest(create_request=create).SerializeToString())
                return await stream.read() is not None
            finally:
                stream.cancel()
    except TimeoutError:
        return False
    except EtcdError as error:
        return error.message in NEEDS_USER


def _health_response(request: HttpRequest, reason: str) -> HttpResponse:
    if request.method != "GET":
        return error_response(405, "Method Not Allowed", (("Allow", "GET"),))
    health = {"health": "false" if reason else "true", "reason": reason}
    return HttpResponse(503 if reason else 200, json.dumps(health, separators=(",", ":")).encode())
