"""Users of a member for tests: create them, enable authentication, log in."""

import base64
import http.client
import json as jsons
import urllib.parse
from typing import Any, Final, Literal, final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission, UserAddOptions
from tests.support.client import Client

type Kind = Literal["READ", "WRITE", "READWRITE"]


@final
class AuthClient:
    """A client that sends the same metadata with every call."""

    def __init__(self, client: Client, metadata: tuple[tuple[str, str], ...] = ()) -> None:
        self._client: Final = client
        self.metadata: Final = metadata
        self.channel: Final = client.channel

    def call[R: Message](self, method: str, request: Message, response: type[R]) -> R:
        """Make a unary call. Raises grpc.RpcError."""
        return self._client.call(method, request, response, self.metadata)

    def auth(self, name: str, /, **fields: Any) -> Any:
        """Call a method of the Auth service by its name, with the fields of its request."""
        prefix = "" if name.startswith("Auth") else "Auth"
        request = getattr(pb, f"{prefix}{name}Request")(**fields)
        return self.call(f"etcdserverpb.Auth/{name}", request, getattr(pb, f"{prefix}{name}Response"))

    def put(self, key: bytes, value: bytes, **fields: Any) -> pb.PutResponse:
        """KV.Put."""
        return self.call("etcdserverpb.KV/Put", pb.PutRequest(key=key, value=value, **fields), pb.PutResponse)

    def range(self, key: bytes, range_end: bytes = b"", **fields: Any) -> pb.RangeResponse:
        """KV.Range."""
        request = pb.RangeRequest(key=key, range_end=range_end, **fields)
        return self.call("etcdserverpb.KV/Range", request, pb.RangeResponse)

    def txn(self, *success: pb.RequestOp, compare: tuple[pb.Compare, ...] = ()) -> pb.TxnResponse:
        """KV.Txn."""
        request = pb.TxnRequest(compare=compare, success=success)
        return self.call("etcdserverpb.KV/Txn", request, pb.TxnResponse)

    def grant(self, ttl: int, lease_id: int) -> pb.LeaseGrantResponse:
        """Lease.LeaseGrant."""
        request = pb.LeaseGrantRequest(TTL=ttl, ID=lease_id)
        return self.call("etcdserverpb.Lease/LeaseGrant", request, pb.LeaseGrantResponse)

    def keep_alive(self, *lease_ids: int) -> pb.LeaseKeepAliveResponse:
        """Lease.LeaseKeepAlive, once for each lease. Returns the first response. Raises grpc.RpcError."""
        stub = self.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )
        requests = [pb.LeaseKeepAliveRequest(ID=lease_id) for lease_id in lease_ids]
        call = stub(iter(requests), metadata=self.metadata, timeout=20)
        first: pb.LeaseKeepAliveResponse = next(call)
        call.cancel()
        return first

    def watch(self, **fields: Any) -> pb.WatchResponse:
        """Create a watch and return the response."""
        stub = self.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=pb.WatchRequest.SerializeToString,
            response_deserializer=pb.WatchResponse.FromString,
        )
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields))
        call = stub(iter([request]), metadata=self.metadata, timeout=20)
        first: pb.WatchResponse = next(call)
        call.cancel()
        return first


@final
class Users:
    """The users of a member that has none yet. A user's password is its name."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint: Final = endpoint
        self._client: Final = Client(endpoint)
        self.anonymous: Final = AuthClient(self._client)
        self._known: Final[dict[str, AuthClient]] = {}

    def close(self) -> None:
        """Close the connection."""
        self._client.close()

    def at(self, endpoint: str) -> Users:
        """Return the same users, already logged in, at another member."""
        other = Users(endpoint)
        for name, known in self._known.items():
            other._known[name] = AuthClient(other._client, known.metadata)
        return other

    def add(self, name: str, *roles: str, password: str | None = None, no_password: bool = False) -> None:
        """Create a user with existing roles."""
        options = UserAddOptions(no_password=True) if no_password else None
        maker = self._known.get("root", self.anonymous)
        maker.auth("UserAdd", name=name, password=password or name, options=options)
        for role in roles:
            maker.auth("UserGrantRole", user=name, role=role)

    def role(self, name: str, *permissions: tuple[Kind, bytes, bytes]) -> None:
        """Create a role with READ, WRITE or READWRITE permissions."""
        maker = self._known.get("root", self.anonymous)
        maker.auth("RoleAdd", name=name)
        for kind, key, range_end in permissions:
            perm = Permission(permType=kind, key=key, range_end=range_end)
            maker.auth("RoleGrantPermission", name=name, perm=perm)

    def enable(self) -> None:
        """Enable authentication."""
        self.anonymous.auth("AuthEnable")

    def log_in(self, name: str, password: str = "") -> AuthClient:
        """Return a client of a user, who logs in only once."""
        if password or name not in self._known:
            token = self.anonymous.auth("Authenticate", name=name, password=password or name).token
            self._known[name] = self.with_metadata("token", token)
        return self._known[name]

    def token_of(self, name: str) -> str:
        """Return the token of a user."""
        return self.log_in(name).metadata[0][1]

    def with_metadata(self, name: str, value: str) -> AuthClient:
        """Return a client that sends a token as metadata."""
        return AuthClient(self._client, ((name, value),))


def http_call(method: str, url: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
    """Make an HTTP request; return status and body."""
    parts = urllib.parse.urlsplit(url)
    assert parts.hostname
    connection = http_client(parts.hostname, parts.port)
    try:
        target = f"{parts.path}?{parts.query}" if parts.query else parts.path
        connection.request(method, target, body, headers)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def http_client(host: str, port: int | None) -> http.client.HTTPConnection:
    """Open a connection."""
    return http.client.HTTPConnection(host, port, timeout=20)


def http_ask(
    method: str,
    url: str,
    *,
    json: Any = None,
    form: dict[str, str] | None = None,
    user: str = "",
) -> tuple[int, bytes]:
    """Make an HTTP request with JSON or a form, and a user's name and password."""
    headers: dict[str, str] = {}
    body: bytes | None = None
    if json is not None:
        body = jsons.dumps(json).encode()
        headers["Content-Type"] = "application/json"
    elif form is not None:
        body = urllib.parse.urlencode(form).encode()
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    if user:
        headers["Authorization"] = "Basic " + base64.b64encode(user.encode()).decode()
    return http_call(method, url, body, headers)
