"""Which clients each route accepts, while users of v3, of v2, or of both are enabled.

The routes are listed by the program itself, so a new route without a row here fails the test.
"""

import base64
import http.client
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, cast

import grpc
import pytest
from google.protobuf import json_format
from google.protobuf.message import Message
from websockets.exceptions import ConnectionClosed

from kvorum import errors
from kvorum.cluster.peer.snapshots import DIRECT_PATH
from kvorum.features.gateway.handlers import ROUTES
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from tests.api.test_gate import LEASE, REQUESTS
from tests.state.auth.users import AuthClient, Users, http_ask
from tests.support.clients.websocket import connect
from tests.support.inside import Inside, running_inside

STATES: Final = {"v3": (True, False), "v2": (False, True), "both": (True, True)}
"""Whether users of v3 and of v2 are enabled."""
CALLERS: Final = ("", "nothing", "root")
"""No user; a user of both APIs without permissions; a user of both APIs with the role root."""

# One column per state in STATES, with one sign per caller in CALLERS: "+" is accepted, "-" is rejected.
OPEN: Final = "+++ +++ +++"
MEMBERS: Final = "--+ --+ --+"
V2_ROOT: Final = "--+ --+ --+"
V2_KEYS: Final = V2_ROOT
V3_ROOT: Final = "--+ --+ --+"
V3_KEYS: Final = V3_ROOT
V3_USER: Final = "-++ --+ -++"
REPORTS: Final = "-++ +++ -++"

HTTP: Final = {
    "clients": {
        "* /": OPEN,
        "* /console": OPEN,
        "* /console/": OPEN,  # the console is a client of the other routes
        "* /metrics": OPEN,
        "* /v2/auth/enable": V2_ROOT,
        "* /v2/auth/roles": V2_ROOT,
        "* /v2/auth/roles/": V2_ROOT,
        "* /v2/auth/users": V2_ROOT,
        "* /v2/auth/users/": V2_ROOT,
        "DELETE /v2/keys": V2_KEYS,
        "DELETE /v2/keys/": V2_KEYS,
        "DELETE /v2/members": MEMBERS,
        "DELETE /v2/members/": MEMBERS,
        "GET /debug/vars": OPEN,
        "GET /health": OPEN,
        "GET /livez": OPEN,
        "GET /livez/serializable_read": OPEN,
        "GET /new": OPEN,
        "GET /openapi.json": OPEN,
        "GET /readyz": OPEN,
        "GET /readyz/data_corruption": OPEN,
        "GET /readyz/linearizable_read": OPEN,
        "GET /readyz/non_learner": OPEN,
        "GET /readyz/serializable_read": OPEN,
        "GET /self-repair": OPEN,
        "GET /stopz": OPEN,
        "GET /v2/keys": V2_KEYS,
        "GET /v2/keys/": V2_KEYS,
        "GET /v2/machines": OPEN,
        "GET /v2/members": OPEN,
        "GET /v2/members/": OPEN,
        "GET /v2/stats/leader": OPEN,
        "GET /v2/stats/self": OPEN,
        "GET /v2/stats/store": OPEN,
        "GET /version": OPEN,
        "HEAD /v2/keys": V2_KEYS,
        "HEAD /v2/keys/": V2_KEYS,
        "HEAD /v2/machines": OPEN,
        "POST /new": OPEN,
        "POST /v2/keys": V2_KEYS,
        "POST /v2/keys/": V2_KEYS,
        "POST /v2/members": MEMBERS,
        "POST /v2/members/": MEMBERS,
        "PUT /new": OPEN,
        "PUT /v2/keys": V2_KEYS,
        "PUT /v2/keys/": V2_KEYS,
        "PUT /v2/members": MEMBERS,
        "PUT /v2/members/": MEMBERS,
    },
    "metrics": {
        "* /metrics": OPEN,
        "GET /health": OPEN,
        "GET /livez": OPEN,
        "GET /livez/serializable_read": OPEN,
        "GET /readyz": OPEN,
        "GET /readyz/data_corruption": OPEN,
        "GET /readyz/linearizable_read": OPEN,
        "GET /readyz/non_learner": OPEN,
        "GET /readyz/serializable_read": OPEN,
        "GET /stopz": OPEN,
    },
    # Members have no users: --peer-client-cert-auth and the network decide who reaches this port.
    "peers": {
        "* /raft": OPEN,
        f"* {DIRECT_PATH}": OPEN,
        "* /raft/probing": OPEN,
        "* /raft/snapshot": OPEN,
        "* /raft/stream/": OPEN,
        "GET /downgrade/enabled": OPEN,
        "GET /members": OPEN,
        "GET /members/care": OPEN,
        "GET /members/digest": OPEN,
        "GET /members/hashkv": OPEN,
        "GET /members/kvorum/v2": OPEN,
        "GET /members/kvorum/v2/tree": OPEN,
        "GET /members/standing": OPEN,
        "GET /version": OPEN,
        "POST /leases": OPEN,
        "POST /leases/internal": OPEN,
        "POST /leases/kvorum": OPEN,
        "POST /leases/kvorum-ttl": OPEN,
        "POST /members/kvorum/v2/compare": OPEN,
        "POST /members/promote/": OPEN,
        "POST /members/standing": OPEN,
    },
}

GRPC: Final = {
    "/etcdserverpb.Auth/AuthDisable": V3_ROOT,
    "/etcdserverpb.Auth/AuthEnable": V3_ROOT,
    "/etcdserverpb.Auth/AuthStatus": OPEN,
    "/etcdserverpb.Auth/Authenticate": OPEN,
    "/etcdserverpb.Auth/RoleAdd": V3_ROOT,
    "/etcdserverpb.Auth/RoleDelete": V3_ROOT,
    "/etcdserverpb.Auth/RoleGet": V3_ROOT,
    "/etcdserverpb.Auth/RoleGrantPermission": V3_ROOT,
    "/etcdserverpb.Auth/RoleList": V3_ROOT,
    "/etcdserverpb.Auth/RoleRevokePermission": V3_ROOT,
    "/etcdserverpb.Auth/UserAdd": V3_ROOT,
    "/etcdserverpb.Auth/UserChangePassword": V3_ROOT,
    "/etcdserverpb.Auth/UserDelete": V3_ROOT,
    "/etcdserverpb.Auth/UserGet": V3_ROOT,
    "/etcdserverpb.Auth/UserGrantRole": V3_ROOT,
    "/etcdserverpb.Auth/UserList": V3_ROOT,
    "/etcdserverpb.Auth/UserRevokeRole": V3_ROOT,
    "/etcdserverpb.Cluster/MemberAdd": MEMBERS,
    "/etcdserverpb.Cluster/MemberList": REPORTS,
    "/etcdserverpb.Cluster/MemberPromote": MEMBERS,
    "/etcdserverpb.Cluster/MemberRemove": MEMBERS,
    "/etcdserverpb.Cluster/MemberUpdate": MEMBERS,
    "/etcdserverpb.KV/Compact": V3_ROOT,
    "/etcdserverpb.KV/DeleteRange": V3_KEYS,
    "/etcdserverpb.KV/Put": V3_KEYS,
    "/etcdserverpb.KV/Range": V3_KEYS,
    "/etcdserverpb.KV/RangeStream": V3_KEYS,
    "/etcdserverpb.KV/Txn": V3_KEYS,
    "/etcdserverpb.Lease/LeaseGrant": V3_USER,
    "/etcdserverpb.Lease/LeaseKeepAlive": V3_KEYS,
    "/etcdserverpb.Lease/LeaseLeases": V3_KEYS,
    "/etcdserverpb.Lease/LeaseRevoke": V3_KEYS,
    "/etcdserverpb.Lease/LeaseTimeToLive": V3_USER,
    "/etcdserverpb.Maintenance/Alarm": V3_USER,
    "/etcdserverpb.Maintenance/Defragment": V3_ROOT,
    "/etcdserverpb.Maintenance/Downgrade": V3_ROOT,
    "/etcdserverpb.Maintenance/Hash": V3_ROOT,
    "/etcdserverpb.Maintenance/HashKV": V3_ROOT,
    "/etcdserverpb.Maintenance/MoveLeader": V3_ROOT,
    "/etcdserverpb.Maintenance/Snapshot": V3_ROOT,
    "/etcdserverpb.Maintenance/Status": REPORTS,
    "/etcdserverpb.Watch/Watch": V3_KEYS,
    "/grpc.health.v1.Health/Check": OPEN,
    "/grpc.health.v1.Health/List": OPEN,
    "/grpc.health.v1.Health/Watch": OPEN,
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": OPEN,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": OPEN,
    "/kvorumpb.Audit/Search": V3_ROOT,
    "/kvorumpb.Checkup/Vitals": V3_USER,
    "/kvorumpb.Inspect/RevisionAt": V3_USER,
    "/kvorumpb.Inspect/Samples": V3_USER,
    "/kvorumpb.Inspect/TraceRaft": V3_USER,
    "/kvorumpb.Load/Top": V3_ROOT,
    "/kvorumpb.Scrub/Run": V3_ROOT,
    "/kvorumpb.Space/Sizes": V3_KEYS,
    "/kvorumpb.Timing/RevisionTimes": V3_USER,
    "/kvorumpb.Timing/Slow": V3_ROOT,
    "/kvorumpb.Versions/LastChange": V3_KEYS,
    "/v3electionpb.Election/Campaign": V3_KEYS,
    "/v3electionpb.Election/Leader": V3_KEYS,
    "/v3electionpb.Election/Observe": V3_KEYS,
    "/v3electionpb.Election/Proclaim": V3_KEYS,
    "/v3electionpb.Election/Resign": V3_KEYS,
    "/v3lockpb.Lock/Lock": V3_KEYS,
    "/v3lockpb.Lock/Unlock": V3_KEYS,
}

GATEWAY: Final = {
    f"{method} /v3/{place}": f"/{service}/{name}"
    for method in ("GET", "POST")  # over WebSocket, and as one request
    for service, methods in ROUTES.items()
    for name, places in methods.items()
    for place in places.split()
}
"""The gRPC method of each route of the JSON gateway."""
HTTP["clients"].update({"* /v3/": OPEN, **{route: GRPC.get(path, OPEN) for route, path in GATEWAY.items()}})
HTTP["clients"].update({f"* {route.split()[1]}": OPEN for route in GATEWAY})  # other methods get 501

ASKED: Final[dict[str, Message]] = {
    **REQUESTS,
    "/etcdserverpb.Auth/UserAdd": pb.AuthUserAddRequest(name="new"),
    "/v3electionpb.Election/Observe": election.LeaderRequest(name=b"led"),
}
"""Requests for the methods, chosen so that each responds at once."""
USED_UP: Final = ("/etcdserverpb.KV/DeleteRange", "/etcdserverpb.Lease/LeaseRevoke")
"""Methods that remove the keys used by the other requests."""
METHODS: Final = {"/v2/auth/users": "GET", "/v2/auth/roles": "GET", "/v2/auth/enable": "DELETE"}
"""The HTTP method used for routes that accept any; PUT for the others."""
REFUSED: Final = frozenset(
    {
        errors.ERR_USER_EMPTY.message,
        errors.ERR_PERMISSION_DENIED.message,
        errors.ERR_INVALID_AUTH_TOKEN.message,
    }
)


class MemberWithUsers:
    """A member with the same users in both APIs, which can be enabled and disabled."""

    def __init__(self, inside: Inside) -> None:
        self.inside: Final = inside
        self.users: Final = Users(inside.endpoint)
        self._url: Final = f"http://{inside.endpoint}"
        for name in ("root", "nothing"):
            self.users.add(name)
            account = {"user": name, "password": name}
            assert http_ask("PUT", f"{self._url}/v2/auth/users/{name}", json=account)[0] == 201
        self.users.anonymous.auth("UserGrantRole", user="root", role="root")
        guests = {"role": "guest", "permissions": {"kv": {"read": [], "write": []}}}
        assert http_ask("PUT", f"{self._url}/v2/auth/roles/guest", json=guests)[0] == 201

        self.put_keys(self.users.anonymous)

    def put_keys(self, by: AuthClient) -> None:
        """Create the keys and the lease of the requests if they do not exist."""
        if LEASE not in self.inside.node.lessor:
            by.grant(3600, LEASE)
        by.put(b"k", b"v", lease=LEASE)
        by.put(b"led/1", b"leader")

    def set(self, v3: bool, v2: bool) -> None:
        """Enable the users of each API, or disable them."""
        if v3 != self.inside.node.auth.store.enabled:
            if v3:
                self.users.with_metadata(*self.metadata("root")[0]).auth("AuthEnable")
            else:
                self.users.log_in("root", "root").auth("AuthDisable")
        if (self.inside.node.v2.peek("/2/enabled") == "true") != v2:
            method = "PUT" if v2 else "DELETE"
            assert http_ask(method, f"{self._url}/v2/auth/enable", user="root:root")[0] == 200

    def http(self, port: str, route: str, caller: str) -> str:
        """Return "+" if a route accepts a caller, otherwise "-"."""
        if route in GATEWAY:
            return self.gateway(route, caller)
        ports = self.inside.member._ports
        urls = {"clients": ports.client_urls, "metrics": ports._metrics_urls, "peers": ports.peer_urls}
        address = urls[port][0].address
        method, path = route.split(" ")
        if method == "*":
            method = METHODS.get(path, "PUT")
        if path.endswith("/") and path != "/":
            path += "x"
        status = http_ask(method, f"http://{address}{path}", user=f"{caller}:{caller}" if caller else "")[0]
        return "-" if status == 401 else "+"

    def metadata(self, caller: str) -> tuple[tuple[str, str], ...]:
        """Return the credentials of a caller."""
        if caller and self.inside.node.auth.store.enabled:
            return self.users.log_in(caller, caller).metadata
        if caller == "root" and self.inside.node.v2.peek("/2/enabled") == "true":
            return self.users.log_in(caller, caller).metadata
        if caller:
            shown = base64.b64encode(f"{caller}:{caller}".encode()).decode()
            return (("authorization", f"Basic {shown}"),)
        return ()

    def gateway(self, route: str, caller: str) -> str:
        """Return "+" if a route of the JSON gateway accepts a caller, otherwise "-"."""
        path, metadata = GATEWAY[route], self.metadata(caller)
        headers = {f"Grpc-Metadata-{name}": value for name, value in metadata}
        body = json_format.MessageToJson(ASKED[path]) if path in ASKED else "{}"
        method, _, place = route.partition(" ")
        ask = self.first_message if method == "GET" else self.first_line
        first = ask(place, body, headers)
        if not first or any(text in first for text in REFUSED):
            return "-"  # Observe ends without a response
        if path in USED_UP:
            self.put_keys(self.users.with_metadata(*metadata[0]) if metadata else self.users.anonymous)
        return "+"

    def first_line(self, path: str, body: str, headers: dict[str, str]) -> str:
        connection = http.client.HTTPConnection(self.inside.endpoint, timeout=10)
        connection.request("POST", path, body, headers)
        with connection.getresponse() as response:
            first = response.readline().decode()
        connection.close()
        return first

    def first_message(self, path: str, body: str, headers: dict[str, str]) -> str:
        url = f"ws://{self.inside.endpoint}{path}"
        with connect(url, additional_headers=headers, max_size=None) as client:
            with suppress(ConnectionClosed):  # the call may be refused before it sends anything
                client.send(body)
            with suppress(ConnectionClosed):
                return str(client.recv(timeout=10))
        return ""

    def grpc(self, path: str, caller: str) -> str:
        """Return "+" if a gRPC method accepts a caller, otherwise "-"."""
        metadata = self.metadata(caller)
        body = ASKED[path].SerializeToString() if path in ASKED else b""
        channel = self.users.anonymous.channel
        try:
            if path in self.inside.member._ports.grpc.methods._streams:
                call = channel.stream_stream(path)(iter([body]), metadata=metadata, timeout=10)
                first: bytes | None = next(call, None)
                call.cancel()
                refused = first is None or any(text.encode() in first for text in REFUSED)
            else:
                channel.unary_unary(path)(body, metadata=metadata, timeout=10)
                refused = False
                if path in USED_UP:
                    self.put_keys(
                        self.users.with_metadata(*metadata[0]) if metadata else self.users.anonymous
                    )
        except grpc.RpcError as error:
            refused = cast("grpc.Call", error).details() in REFUSED
        return "-" if refused else "+"


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MemberWithUsers]:
    flags = ("--bcrypt-cost=4", "--enable-discovery-service", "--listen-metrics-urls=http://127.0.0.1:0")
    with running_inside(tmp_path_factory.mktemp("routes") / "d", flags) as inside:
        member = MemberWithUsers(inside)
        yield member
        member.users.close()


def test_every_route_has_a_row(member: MemberWithUsers) -> None:
    ports = member.inside.member._ports
    servers = {"clients": ports.http, "metrics": ports.metrics_http, "peers": ports.peer_http}
    for port, server in servers.items():
        assert [" ".join(route) for route in server.router.routes] == sorted(HTTP[port])
    assert ports.grpc.methods.paths == sorted(GRPC)
    assert ports._peer_grpc.methods is ports.grpc.methods


@pytest.mark.long
@pytest.mark.parametrize("state", range(3), ids=STATES)
def test_every_route_accepts_the_callers_of_its_row(member: MemberWithUsers, state: int) -> None:
    enabled = list(STATES.values())[state]
    wrong = {}
    for caller, name in enumerate(CALLERS):
        for port, table in HTTP.items():
            for route, row in table.items():
                member.set(*enabled)
                if member.http(port, route, name) != row.split()[state][caller]:
                    wrong[f"{port} {route}", name] = row
        for path, row in GRPC.items():
            member.set(*enabled)
            if member.grpc(path, name) != row.split()[state][caller]:
                wrong[path, name] = row
    assert wrong == {}
