"""The service ``grpc.health.v1.Health``: is the server ready?

etcd has one status, under the empty name, for all its services, and sets it to SERVING when it is ready. A
watch gets the current status at once, then each change. A slow watcher may miss statuses in between, but
never the latest one. Source of behaviour: grpc-go ``health/server.go``, etcd ``v3rpc/health.go``.
"""

import asyncio
from typing import Final, final

from kvorum.errors import INTERNAL, NOT_FOUND, EtcdError
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import grpc_health_v1_pb2 as pb

SERVING: Final = 1
NOT_SERVING: Final = 2
SERVICE_UNKNOWN: Final = 3

_RESPONSES: Final = {
    status: pb.HealthCheckResponse(
        status=pb.HealthCheckResponse.ServingStatus.Name(status)
    ).SerializeToString()
    for status in pb.HealthCheckResponse.ServingStatus.values()
}
_NO_QUESTION: Final = "cardinality violation: received no request message from non-client-streaming RPC"


@final
class HealthService:
    def __init__(self) -> None:
        self._status = SERVING
        self._changed: Final = asyncio.Event()
        self._shut_down = False

    def install(self, server: GrpcServer) -> None:
        server.unary("/grpc.health.v1.Health/Check", self._check)
        server.unary("/grpc.health.v1.Health/List", self._list)
        server.stream("/grpc.health.v1.Health/Watch", self._watch, "server_stream")

    def set_status(self, status: int) -> None:
        """Set the status and notify its watches. Does nothing after `stop`."""
        if not self._shut_down:
            self._status = status
            self._changed.set()
            self._changed.clear()

    def stop(self) -> None:
        """Set the status to NOT_SERVING, permanently."""
        self.set_status(NOT_SERVING)
        self._shut_down = True

    def _check(self, call: UnaryCall, body: bytes) -> None:
        if _names_service(body):
            call.fail(NOT_FOUND, "unknown service")
        else:
            call.reply(_RESPONSES[self._status])

    def _list(self, call: UnaryCall, body: bytes) -> None:
        listed = pb.HealthListResponse()
        listed.statuses[""].MergeFromString(_RESPONSES[self._status])
        call.reply(listed.SerializeToString())

    async def _watch(self, call: StreamCall) -> None:
        question = await call.read()
        if question is None:
            raise EtcdError(INTERNAL, _NO_QUESTION)
        is_unknown = _names_service(question)
        del question  # otherwise, thousands of calls could fill the memory with names
        sent = -1
        while True:
            status = SERVICE_UNKNOWN if is_unknown else self._status
            if status == sent:
                await self._changed.wait()
            else:
                sent = status
                await call.write(_RESPONSES[status])


def _names_service(body: bytes) -> bool:
    """Return whether a request asks about a single service. Raises EtcdError if it cannot be parsed."""
    return bool(parse_small(pb.HealthCheckRequest, body).service)
