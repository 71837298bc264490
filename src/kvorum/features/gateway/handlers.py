"""The routes of the gateway, and its answers and errors.

Every method is a POST. Its body is the request, and headers become metadata: ``Authorization`` is the token,
and ``Grpc-Metadata-NAME`` sets other fields.
"""

import re
from collections.abc import Callable, Coroutine
from functools import lru_cache, partial
from typing import Any, Final, final

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from kvorum import errors
from kvorum.base.limits import GRPC_OVERHEAD_BYTES
from kvorum.features.gateway import openapi, to_json
from kvorum.features.gateway.direct import DirectConnection, prepare
from kvorum.features.gateway.from_json import JsonError, first_value, parse
from kvorum.features.gateway.json_errors import error_response
from kvorum.features.gateway.json_stream import JsonStream
from kvorum.features.gateway.loopback import LoopbackPool, Metadata
from kvorum.features.gateway.websocket import WebSocketImport, converse, converse_once, credentials
from kvorum.features.gateway.write_steps import write_in_steps
from kvorum.net.grpc.messages import StatusError
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.proto import rpc_pb2, v3election_pb2, v3lock_pb2
from kvorum.proto.pool import POOL
from kvorum.runtime.piece_reader import PieceReader
from kvorum.runtime.tasks import checkpoint, lanes

GATEWAY_REQUESTS_REMEMBERED: Final = 128
"""Pairs of method and metadata that the JSON gateway has checked. One may have 64 KiB."""

type Gate = Callable[[HttpRequest], HttpResponse | None]

PREFIX: Final = "/v3/"
OLD_PREFIXES: Final = ("/v3beta/", "/v3alpha/")
"""The prefixes of etcd 3.3 and 3.2."""
ROUTES: Final = {
    "etcdserverpb.KV": {
        "Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn",
        "Compact": "kv/compaction",
    },
    "etcdserverpb.Watch": {"Watch": "watch"},
    "etcdserverpb.Lease": {
        "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke kv/lease/revoke",
        "LeaseKeepAlive": "lease/keepalive", "LeaseTimeToLive": "lease/timetolive kv/lease/timetolive",
        "LeaseLeases": "lease/leases kv/lease/leases",
    },
    "etcdserverpb.Cluster": {
        "MemberAdd": "cluster/member/add", "MemberRemove": "cluster/member/remove",
        "MemberUpdate": "cluster/member/update", "MemberList": "cluster/member/list",
        "MemberPromote": "cluster/member/promote",
    },
    "etcdserverpb.Maintenance": {
        "Alarm": "maintenance/alarm", "Status": "maintenance/status",
        "Defragment": "maintenance/defragment", "Hash": "maintenance/hash", "HashKV": "maintenance/hashkv",
        "Snapshot": "maintenance/snapshot", "MoveLeader": "maintenance/transfer-leadership",
        "Downgrade": "maintenance/downgrade",
    },
    "etcdserverpb.Auth": {
        "AuthEnable": "auth/enable", "AuthDisable": "auth/disable", "AuthStatus": "auth/status",
        "Authenticate": "auth/authenticate", "UserAdd": "auth/user/add", "UserGet": "auth/user/get",
        "UserList": "auth/user/list", "UserDelete": "auth/user/delete",
        "UserChangePassword": "auth/user/changepw", "UserGrantRole": "auth/user/grant",
        "UserRevokeRole": "auth/user/revoke", "RoleAdd": "auth/role/add", "RoleGet": "auth/role/get",
        "RoleList": "auth/role/list", "RoleDelete": "auth/role/delete",
        "RoleGrantPermission": "auth/role/grant", "RoleRevokePermission": "auth/role/revoke",
    },
    "v3lockpb.Lock": {"Lock": "lock/lock", "Unlock": "lock/unlock"},
    "v3electionpb.Election": {
        "Campaign": "election/campaign", "Proclaim": "election/proclaim", "Leader": "election/leader",
        "Observe": "election/observe", "Resign": "election/resign",
    },
}  # fmt: skip
"""The paths of each method, by service."""
_WAITING: Final = ("Lock", "Campaign", "Authenticate")
"""Methods with one answer that may take any time. They end when the client closes its connection."""
_REGISTERED: Final = (rpc_pb2, v3lock_pb2, v3election_pb2)
"""Imported to add their services to the pool."""

_HEADERS: Final = (APPLICATION_JSON, ("Grpc-Metadata-Content-Type", "application/grpc"))
_ANY_SIZE: Final = 1 << 62
"""Each object of a stream has a limit, but not all of them together."""
_METADATA_PREFIX: Final = b"grpc-metadata-"
_RESERVED_PREFIX: Final = b"grpc-"
_RESERVED: Final = frozenset(
    (
        b"content-length", b"content-type", b"keep-alive", b"origin", b"proxy-connection",
        b"te", b"transfer-encoding", b"upgrade",
    )
)  # fmt: skip
"""Fields of the protocol, which a client cannot set as metadata."""


_TIMEOUT: Final = re.compile(r"([+-]?[0-9]{1,19})([HMSmun])")
_UNIT_NANOSECONDS: Final = {
    "n": 1, "u": 10**3, "m": 10**6, "S": 10**9, "M": 60 * 10**9, "H": 3600 * 10**9,
}  # fmt: skip


def _timeout(text: str) -> str | None:
    """Return the ``grpc-timeout`` for a ``Grpc-Timeout`` header, or None for no timeout.

    grpc-gateway accepts more than gRPC does: a sign, more than 8 digits, and 0 for no timeout.

    Raises:
        StatusError: the header is invalid.
    """
    found = _TIMEOUT.fullmatch(text)
    if found is None:
        raise StatusError(errors.INVALID_ARGUMENT, f"invalid grpc-timeout: {text}")
    nanoseconds = int(found[1]) * _UNIT_NANOSECONDS[found[2]]
    if nanoseconds < 0:
        return "0n"
    for unit, size in _UNIT_NANOSECONDS.items():
        if 0 < nanoseconds < 10**8 * size:
            return f"{nanoseconds // size}{unit}"
    return None


def _metadata(request: HttpRequest) -> Metadata:
    """Return the metadata that the request's headers describe.

    Raises:
        StatusError: ``Grpc-Timeout`` is invalid, or the metadata has a field that HTTP/2 forbids.
    """
    found = []
    wanted = request.header("grpc-timeout")  # the first one counts
    timeout = _timeout(wanted) if wanted else None
    if timeout is not None:
        found.append(("grpc-timeout", timeout))
    for name, value in request.headers:
        if name.startswith(_METADATA_PREFIX):
            name = name[len(_METADATA_PREFIX) :]
            if name == b"connection":
                raise StatusError(
                    errors.INTERNAL, "stream terminated by RST_STREAM with error code: PROTOCOL_ERROR"
                )
            if not name or name in _RESERVED or name.startswith(_RESERVED_PREFIX):
                continue
        elif name != b"authorization":
            continue
        if value.isascii():
            found.append((name.decode("ascii"), value.decode("ascii")))
    return tuple(found)


@final
class JsonGateway:
    """Serves the methods of a gRPC server as JSON.

    ``gate`` may refuse a request before it is read.
    """

    def __init__(self, grpc: GrpcServer, gate: Gate, max_request_bytes: int) -> None:
        self._grpc: Final = grpc
        self._gate: Final = gate
        self._loopbacks: Final = LoopbackPool(grpc)
        self._max_request_bytes: Final = 2 * max_request_bytes + GRPC_OVERHEAD_BYTES
        """Base64 takes a third more than the data."""
        self._prepare: Final = lru_cache(GATEWAY_REQUESTS_REMEMBERED)(partial(prepare, grpc))
        self._methods: Final[dict[str, MethodDescriptor]] = {}
        self._document: HttpResponse | None = None

    def install(self, http: HttpServer) -> None:
        late_import = WebSocketImport()
        for service, methods in ROUTES.items():
            found = POOL.FindServiceByName(service)
            for name, paths in methods.items():
                method = found.methods_by_name[name]
                path = f"/{service}/{name}"
                streams = method.client_streaming or method.server_streaming
                handler = (
                    partial(self._stream, method, path)
                    if streams
                    else partial(self._unary, method, GetMessageClass(method.input_type), path)
                )
                over_websocket = partial(late_import.before, partial(self._websocket, http, method, path))
                for place in paths.split():
                    self._methods[PREFIX + place] = method
                    http.route("GET", PREFIX + place, over_websocket)
                    http.route("*", PREFIX + place, over_websocket)
                    http.route(
                        "POST",
                        PREFIX + place,
                        handler,
                        max_body_bytes=_ANY_SIZE if streams else self._max_request_bytes,
                        long_poll=streams or name in _WAITING,
                        stream_body=streams,
                    )
        http.route("*", PREFIX, _not_found)
        http.route("GET", openapi.PATH, self._openapi)
        for prefix in OLD_PREFIXES:
            http.router.add_alias(prefix, PREFIX)

    def _openapi(self, _: HttpRequest) -> HttpResponse:
        if self._document is None:
            self._document = HttpResponse(200, openapi.document(self._methods), (APPLICATION_JSON,))
        return self._document

    # --- one request, one answer --------------------------------------------------------------------------

    def _unary(
        self, method: MethodDescriptor, kind: type[Message], path: str, request: HttpRequest
    ) -> Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None:
        refusal = self._gate(request)
        if refusal is not None:
            return refusal
        if len(request.body) > to_json.STEP_BYTES:
            return self._call_in_turn(method, kind, path, request)
        return self._call(method, kind, path, request)

    async def _call_in_turn(
        self, method: MethodDescriptor, kind: type[Message], path: str, request: HttpRequest
    ) -> HttpResponse | None:
        """Begin one call with a large request in each turn of the loop."""
        await checkpoint(lanes().long)
        lanes().long.spend()  # parsing takes up to 30 ms
        return self._call(method, kind, path, request)

    def _call(
        self, method: MethodDescriptor, kind: type[Message], path: str, request: HttpRequest
    ) -> HttpResponse | None:
        try:
            message = parse(kind, first_value(request.body)).SerializeToString()
            prepared = self._prepare(path, _metadata(request))
        except JsonError as error:
            return error_response(errors.INVALID_ARGUMENT, f"proto: {error}")
        except StatusError as refusal:
            return error_response(refusal.code, refusal.message)
        request.free_content()
        connection = request.attached(partial(DirectConnection, self._grpc))
        assert isinstance(connection, DirectConnection)
        request.on_cancel = connection.cancel
        connection.begin(prepared, message, partial(self._answer, method, request))
        return None

    def _answer(
        self,
        method: MethodDescriptor,
        request: HttpRequest,
        code: int,
        text: str,
        answer: bytes | PieceReader,
    ) -> None:
        if isinstance(answer, bytes):
            request.on_cancel = None
            request.respond(
                _small_response(method, answer) if code == errors.OK else error_response(code, text)
            )
        else:
            pieces = write_in_steps(method.output_type, answer, self._grpc.memory.responses, request)
            request.respond(HttpResponse(200, pieces, _HEADERS))

    # --- streams ------------------------------------------------------------------------------------------

    async def _stream(self, method: MethodDescriptor, path: str, request: HttpRequest) -> HttpResponse:
        """Answer with a stream. If its first event is an error, that is the whole answer."""
        refusal = self._gate(request)
        if refusal is not None:
            return refusal
        try:
            metadata = _metadata(request)
        except StatusError as error:
            return error_response(error.code, error.message)
        stream = JsonStream(method, self._loopbacks, path, metadata, request, self._max_request_bytes)
        request.on_cancel = stream.close
        is_answering = False
        try:
            failed = await stream.first_error()
            if failed is not None:
                return failed
            is_answering = True
            return HttpResponse(200, stream.answers(whole_lines=True), _HEADERS)
        finally:
            if not is_answering:
                stream.close()

    def _websocket(
        self, http: HttpServer, method: MethodDescriptor, path: str, request: HttpRequest
    ) -> HttpResponse | None:
        """Serve a method over WebSocket. Refuse all other requests that are not a POST."""
        if request.method != "GET" or request.header("upgrade") is None:
            return error_response(errors.UNIMPLEMENTED, "Method Not Allowed")
        from kvorum.net.http1.websocket import WebSocket, handshake_refusal, wants_websocket  # noqa: PLC0415

        if not wants_websocket(request):
            return error_response(errors.UNIMPLEMENTED, "Method Not Allowed")
        refusal = self._gate(request) or handshake_refusal(request)
        if refusal is not None:
            return refusal
        subprotocol, login = credentials(request)
        try:
            metadata = (*login, *_metadata(request))
        except StatusError as error:
            return error_response(error.code, error.message)

        async def conversation(socket: WebSocket) -> None:
            if method.client_streaming or method.server_streaming:
                stream = JsonStream(method, self._loopbacks, path, metadata, socket, self._max_request_bytes)
                await converse(socket, stream)
            else:
                await converse_once(socket, self._grpc, method, metadata, self._max_request_bytes)

        WebSocket(http, conversation, self._max_request_bytes).accept(request, subprotocol)
        return None


def _small_response(method: MethodDescriptor, message: bytes) -> HttpResponse:
    try:
        return HttpResponse(200, to_json.write_small(method.output_type, message), _HEADERS)
    except DecodeError as error:  # for example, a transaction's answer is nested deeper than its request
        return error_response(errors.INTERNAL, f"grpc: failed to unmarshal the received message: {error}")


def _not_found(_: HttpRequest) -> HttpResponse:
    return error_response(errors.NOT_FOUND, "Not Found")
