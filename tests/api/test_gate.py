"""Every method and route has a rule, and unauthenticated or unauthorized clients are rejected by it."""

from collections.abc import Iterator
from typing import Any, Final, cast

import grpc
import pytest
from google.protobuf.message import Message

from kvorum import errors
from kvorum.api.gate import INNER_KEYS, KEYS, OPEN, ROOT, RPC_RULES, STREAM_KEYS, USER
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.proto import v3lock_pb2 as lock
from tests.api.route_rules import ROUTE_RULES, V2_KEYS, V2_ROOT
from tests.state.auth.users import Users, http_ask
from tests.support.inside import Inside, running_inside
from tests.support.waiting import NEVER_SECONDS

LEASE: Final = 77

REQUESTS: Final[dict[str, Message]] = {
    "/etcdserverpb.KV/Range": pb.RangeRequest(key=b"k"),
    "/etcdserverpb.KV/RangeStream": pb.RangeRequest(key=b"k"),
    "/etcdserverpb.KV/Put": pb.PutRequest(key=b"k"),
    "/etcdserverpb.KV/DeleteRange": pb.DeleteRangeRequest(key=b"k"),
    "/etcdserverpb.KV/Txn": pb.TxnRequest(compare=[pb.Compare(key=b"k")]),
    "/etcdserverpb.KV/Compact": pb.CompactionRequest(revision=1),
    "/etcdserverpb.Watch/Watch": pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")),
    "/etcdserverpb.Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=LEASE),
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=LEASE),
    "/etcdserverpb.Lease/LeaseTimeToLive": pb.LeaseTimeToLiveRequest(ID=LEASE),
    "/v3lockpb.Lock/Lock": lock.LockRequest(name=b"k", lease=LEASE),
    "/v3lockpb.Lock/Unlock": lock.UnlockRequest(key=b"k"),
    "/v3electionpb.Election/Campaign": election.CampaignRequest(name=b"k", lease=LEASE),
    "/v3electionpb.Election/Proclaim": election.ProclaimRequest(
        leader=election.LeaderKey(name=b"k", key=b"k/1", lease=LEASE, rev=1)
    ),
    "/v3electionpb.Election/Resign": election.ResignRequest(
        leader=election.LeaderKey(name=b"k", key=b"k/1", lease=LEASE, rev=1)
    ),
    "/v3electionpb.Election/Leader": election.LeaderRequest(name=b"k"),
    "/v3electionpb.Election/Observe": election.LeaderRequest(name=b"k"),
}
"""Requests for the methods that need one."""

STREAMS: Final = frozenset(
    {
        "/etcdserverpb.KV/RangeStream", "/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive",
        "/etcdserverpb.Maintenance/Snapshot", "/v3electionpb.Election/Observe", "/kvorumpb.Inspect/TraceRaft",
        "/kvorumpb.Space/Sizes", "/kvorumpb.Load/Top", "/kvorumpb.Scrub/Run",
    }
)  # fmt: skip


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("gate") / "d", ("--bcrypt-cost=4", "--enable-v2")) as running:
        yield running


@pytest.fixture(scope="module")
def users(inside: Inside) -> Iterator[Users]:
    """Users: root, one without permissions, and a lease with a key of root's."""
    users = Users(inside.endpoint)
    users.add("root", "root")
    users.add("nothing")
    users.enable()
    root = users.log_in("root")
    root.grant(3600, LEASE)
    root.put(b"k", b"v", lease=LEASE)
    yield users
    users.close()


def test_every_method_has_a_rule(inside: Inside) -> None:
    assert set(inside.member._ports.grpc.methods.paths) <= set(RPC_RULES)


def rule_of_route(path: str) -> str | None:
    """Return the rule of an HTTP route, or None."""
    rule = ROUTE_RULES.get(path)
    if rule is not None:
        return rule
    above = path.rstrip("/")
    while above := above.rpartition("/")[0]:
        rule = ROUTE_RULES.get(above + "/")
        if rule is not None:
            return rule
    return None


def test_every_route_of_every_port_has_a_rule(inside: Inside) -> None:
    ports = inside.member._ports
    for server in (ports.http, ports.metrics_http, ports.peer_http):
        assert [path for path in server.router.paths if rule_of_route(path) is None] == []


def test_a_method_without_a_rule_cannot_be_added(inside: Inside) -> None:
    from kvorum.api.gate import Gate
    from kvorum.api.v3.interceptors.request_checks import RequestChecks
    from kvorum.net.calls import Interceptors
    from kvorum.net.grpc.server import GrpcServer
    from kvorum.net.metering import Meter

    node = inside.node
    gate = Gate(node.auth, node.position, node.cluster, node.lessor, node.timers, inside.member.log)
    admission = GrpcServer()
    admission.methods.intercept(Interceptors(Meter(), [RequestChecks(node.position, node.cluster, gate)]))
    with pytest.raises(KeyError):
        admission.unary("/etcdserverpb.KV/Forgotten", lambda _call, _body: None)
    with pytest.raises(KeyError):
        admission.stream("/etcdserverpb.KV/Forgotten", cast("Any", None))


@pytest.mark.parametrize(
    ("path", "rule"),
    [("/livez/serializable_read", OPEN), ("/v2/keys/a/b", V2_KEYS), ("/nothing", None), ("/", OPEN)],
)
def test_a_routes_rule_applies_to_paths_below_it(path: str, rule: str | None) -> None:
    assert rule_of_route(path) == rule


Outcome = tuple[str, str]


def outcome(client: Any, path: str) -> Outcome:
    """Return (code, text) of a failed call, or ("OK", ...) with the result."""
    body = REQUESTS[path].SerializeToString() if path in REQUESTS else b""
    metadata = client.metadata
    try:
        if path in STREAMS:
            call = client.channel.stream_stream(path)(iter([body]), metadata=metadata, timeout=10)
            first: bytes | None = next(call, None)
            call.cancel()
            if path == "/etcdserverpb.Watch/Watch":
                return "OK", pb.WatchResponse.FromString(first or b"").cancel_reason
            return "OK", "nothing" if first is None else "something"
        client.channel.unary_unary(path)(body, metadata=metadata, timeout=10)
    except grpc.RpcError as refusal:
        call = cast("grpc.Call", refusal)
        return call.code().name, call.details() or ""
    return "OK", ""


def served(rule: str | None = None) -> list[str]:
    unserved = ("/etcdserverpb.Maintenance/Defragment",)
    return [
        path
        for path, its in RPC_RULES.items()
        if its != OPEN and (rule is None or its == rule) and path not in unserved
    ]


@pytest.mark.parametrize("path", served())
def test_calls_without_a_user_are_rejected(users: Users, path: str) -> None:
    told = outcome(users.anonymous, path)
    text = errors.ERR_USER_EMPTY.message
    if path == "/etcdserverpb.Watch/Watch":
        assert told == ("OK", f"rpc error: code = InvalidArgument desc = {text}")
    elif path == "/v3electionpb.Election/Observe":
        assert told == ("OK", "nothing")
    elif RPC_RULES[path] == INNER_KEYS:
        assert told == ("UNKNOWN", text)
    else:
        assert told == ("INVALID_ARGUMENT", text)


@pytest.mark.parametrize("path", served())
@pytest.mark.parametrize("index", [1, 1 << 40], ids=["applied", "future"])
def test_calls_with_an_invalid_token_are_rejected(users: Users, path: str, index: int, monkeypatch) -> None:
    monkeypatch.setattr("kvorum.server.auth.TOKEN_WAIT_SECONDS", NEVER_SECONDS)
    told = outcome(users.with_metadata("token", f"abcdefghijklmnop.{index}"), path)
    text = errors.ERR_INVALID_AUTH_TOKEN.message
    if path == "/etcdserverpb.Watch/Watch":
        assert told == ("OK", f"rpc error: code = Unauthenticated desc = {text}")
    elif path == "/v3electionpb.Election/Observe":
        assert told == ("OK", "nothing")
    else:
        assert told[1] == text


@pytest.mark.parametrize("path", [*served(ROOT), *served(KEYS), *served(INNER_KEYS), *served(STREAM_KEYS)])
def test_calls_without_permission_are_rejected(users: Users, path: str) -> None:
    told = outcome(users.log_in("nothing"), path)
    text = errors.ERR_PERMISSION_DENIED.message
    if path == "/etcdserverpb.Watch/Watch":
        assert told == ("OK", f"rpc error: code = PermissionDenied desc = {text}")
    elif path == "/v3electionpb.Election/Observe":
        assert told == ("OK", "nothing")
    else:
        assert told == ("UNKNOWN" if RPC_RULES[path] == INNER_KEYS else "PERMISSION_DENIED", text)


@pytest.mark.parametrize("path", served(USER))
def test_methods_for_all_users_accept_any_user(users: Users, path: str) -> None:
    told = outcome(users.log_in("nothing"), path)
    if path.endswith(("/UserGet", "/RoleGet", "/LeaseLeases")):  # checked after decoding
        assert told[1] == errors.ERR_PERMISSION_DENIED.message
    else:
        assert told[0] == "OK"


def test_a_token_is_accepted_in_either_metadata_field(users: Users) -> None:
    token = users.token_of("root")
    for name, value in (("token", token), ("authorization", token), ("authorization", f"Bearer {token}")):
        assert outcome(users.with_metadata(name, value), "/etcdserverpb.KV/Range") == ("OK", "")


# --- v2 ---------------------------------------------------------------------------------------------------


def test_v2_routes_apply_their_rules(inside: Inside) -> None:
    """With v2 users enabled, and requests without a password."""
    url = f"http://{inside.endpoint}"
    root = {"user": "root", "password": "r"}
    assert http_ask("PUT", f"{url}/v2/auth/users/root", json=root, user="root:root")[0] == 201
    assert http_ask("PUT", f"{url}/v2/auth/enable", user="root:root")[0] == 200
    try:
        for path, rule in ROUTE_RULES.items():
            if rule == V2_KEYS:
                assert http_ask("GET", url + path)[0] == 401
                assert http_ask("PUT", f"{url}{path.rstrip('/')}/k", form={"value": "v"})[0] == 401
            elif rule == V2_ROOT:
                assert http_ask("DELETE" if path == "/v2/auth/enable" else "POST", url + path)[0] in (
                    401,
                    405,
                ), path
        assert http_ask("PUT", f"{url}/v2/auth/users/x", json={"user": "x", "password": "x"})[0] == 401
        assert http_ask("DELETE", f"{url}/v2/members/1")[0] == 401
    finally:
        assert http_ask("DELETE", f"{url}/v2/auth/enable", user="root:r")[0] == 200
