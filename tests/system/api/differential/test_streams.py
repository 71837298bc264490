"""Streaming methods fail as in etcd 3.7, in gRPC and in JSON, also when their token expires."""

import http.client
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import product
from queue import SimpleQueue
from typing import Final

import grpc
import pytest
from google.protobuf.json_format import MessageToDict, MessageToJson
from google.protobuf.message_factory import GetMessageClass

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.pool import POOL
from kvorum.proto.v3election_pb2 import CampaignRequest, LeaderRequest
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.state.auth.users import Users
from tests.support import process
from tests.support.client import op_delete, op_put
from tests.support.ports import free_port
from tests.support.process import Member, serving
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

WATCH: Final = "etcdserverpb.Watch/Watch"
KEEP_ALIVE: Final = "etcdserverpb.Lease/LeaseKeepAlive"
RANGE: Final = "etcdserverpb.KV/RangeStream"
SNAPSHOT: Final = "etcdserverpb.Maintenance/Snapshot"
OBSERVE: Final = "v3electionpb.Election/Observe"
CAMPAIGN: Final = "v3electionpb.Election/Campaign"
LOCK: Final = "v3lockpb.Lock/Lock"
PATHS: Final = {
    WATCH: "/v3/watch",
    KEEP_ALIVE: "/v3/lease/keepalive",
    SNAPSHOT: "/v3/maintenance/snapshot",
    OBSERVE: "/v3/election/observe",
}
OWN, OTHERS, MISSING = 1, 2, 3
"""Leases: one with a key that alice may write, one with a key of root, and one that does not exist."""
WAIT_SECONDS: Final = 200.0
"""For the whole life of a stream, which may have to outlast a token."""
TOKEN_SECONDS: Final = 6
"""Long enough to open all streams on a busy machine."""
UNREADABLE: Final = b"{\xff}"
"""Neither protobuf nor JSON."""


def comparable(value):
    """Remove the IDs of a cluster, the fields of errors for older clients, and the texts of parsers."""
    if not isinstance(value, dict):
        return value
    if "code" in value:
        of_parser = value["message"].startswith(("grpc: failed to unmarshal", "proto:", "invalid character"))
        return {"code": value["code"], "message": "unreadable" if of_parser else value["message"]}
    return {name: comparable(item) for name, item in value.items() if name not in ("cluster_id", "member_id")}


class GrpcStream:
    """A call in gRPC. ``items`` yields its responses, and then its status."""

    def __init__(self, users: Users, method: str, metadata, requests, *, stays_open: bool = False) -> None:
        self._requests = SimpleQueue()
        kind = GetMessageClass(POOL.FindMethodByName(method.replace("/", ".")).output_type)
        stub = users.anonymous.channel.stream_stream(f"/{method}", response_deserializer=kind.FromString)
        for request in requests:
            self.send(request)
        if not stays_open:
            self._requests.put(None)
        self._call = stub(iter(self._requests.get, None), metadata=metadata, timeout=WAIT_SECONDS)
        self.items = self._read()

    def send(self, request) -> None:
        self._requests.put(request if isinstance(request, bytes) else request.SerializeToString())

    def _read(self):
        with suppress(grpc.RpcError):
            for response in self._call:
                yield {"result": MessageToDict(response, preserving_proto_field_name=True)}
        assert self._call.code() != grpc.StatusCode.DEADLINE_EXCEEDED
        yield {"code": self._call.code().name, "message": self._call.details() or ""}

    def close(self) -> None:
        self._call.cancel()
        self._requests.put(None)


class JsonStream:
    """A call through the gateway. ``items`` yields its lines, and then its HTTP status."""

    def __init__(self, users: Users, method: str, metadata, requests) -> None:
        self._connection = http.client.HTTPConnection(users.endpoint, timeout=WAIT_SECONDS)
        body = b"".join(one if isinstance(one, bytes) else MessageToJson(one).encode() for one in requests)
        headers = {f"Grpc-Metadata-{name}": value for name, value in metadata}
        headers["Connection"] = "close"  # or etcd discards the unread requests when it begins to respond
        self._connection.request("POST", PATHS[method], body, headers)
        self.items = self._read()

    def _read(self):
        with self._connection.getresponse() as response:
            for line in response:
                yield {**json.loads(line), "ends a line": line.endswith(b"\n")}
            yield {"status": response.status, "challenge": response.getheader("WWW-Authenticate")}

    def close(self) -> None:
        self.items.close()
        self._connection.close()


def take(stream, responses: int = -1) -> list:
    """Read a number of responses, or up to the end. Of a snapshot, only the last part is kept."""
    taken = []
    for item in stream.items:
        if "blob" in item.get("result", ()):
            taken = [{**item["result"], "blob": len(item["result"]["blob"])}]
        else:
            taken.append(comparable(item))
        if "result" in item and len(taken) == responses:
            break
    return taken


def watch(key: bytes, **fields) -> pb.WatchRequest:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


def renew(lease: int) -> pb.LeaseKeepAliveRequest:
    return pb.LeaseKeepAliveRequest(ID=lease)


def prepared(member: Member) -> Users:
    """Give a member keys, leases, root, and alice with the keys that begin with "a"."""
    users = Users(member.endpoint)
    for lease, key in ((OWN, b"a/1"), (OTHERS, b"secret/1")):
        users.anonymous.grant(600, lease)
        users.anonymous.put(key, b"", lease=lease)
    users.anonymous.call("etcdserverpb.KV/Compact", pb.CompactionRequest(revision=3), pb.CompactionResponse)
    users.role("a", ("READWRITE", b"a", b"b"))
    users.add("alice", "a")
    users.add("root", "root")
    users.enable()
    return users


def both(folder, *flags: str):
    programs = process.etcd37(), process.kvorum()
    return serving([Member(one, folder / one.name, flags=("--bcrypt-cost=4", *flags)) for one in programs])


def differences(expected: dict, found: dict) -> str:
    cases = [case for case in expected if expected[case] != found[case]]
    return "".join(f"\n{case}\n  etcd:   {expected[case]}\n  kvorum: {found[case]}" for case in cases)


# --- errors -------------------------------------------------------------------------------------------------

CALLS: Final = {
    "watch": (WATCH, [watch(b"a"), watch(b"secret"), watch(b"")], 3),
    "watch of an empty range": (WATCH, [watch(b"ab", range_end=b"aa")], 1),
    "watch of a negative revision": (WATCH, [watch(b"a", start_revision=-1)], 1),
    "watch with a used ID": (WATCH, [watch(b"a", watch_id=5)] * 2, 2),
    "keepalive": (KEEP_ALIVE, [renew(OWN), renew(MISSING), renew(OTHERS), renew(OWN)], -1),
    "keepalive of root's lease": (KEEP_ALIVE, [renew(OTHERS)], -1),
    "keepalive without a request": (KEEP_ALIVE, [], -1),
    "observe": (OBSERVE, [LeaderRequest(name=b"secret")], 1),
    "unreadable observe": (OBSERVE, [UNREADABLE], -1),
    "snapshot": (SNAPSHOT, [pb.SnapshotRequest()], -1),
    "unreadable snapshot": (SNAPSHOT, [UNREADABLE], -1),
    "keepalive and a brace": (KEEP_ALIVE, [renew(OWN), b"}"], -1),
    "keepalive and a zero": (KEEP_ALIVE, [renew(OWN), b"\0"], -1),
}
"""Method, requests, and the number of responses after which a stream may stay open."""
GRPC_CALLS: Final = {
    "unreadable keepalive": (KEEP_ALIVE, [UNREADABLE], -1),  # in JSON, etcd reports success
    "too large a watch": (WATCH, [watch(bytes(2 << 20))], -1),
    "unreadable watch": (WATCH, [UNREADABLE], -1),
    "unreadable range": (RANGE, [UNREADABLE], -1),
    **{f"{method} without a request": (method, [], -1) for method in (RANGE, OBSERVE, SNAPSHOT)},
    **{
        f"range with {fields}": (RANGE, [pb.RangeRequest(**{"key": b"a/1", **fields})], -1)
        for fields in (
            *({}, {"key": b""}, {"key": b"secret/1"}, {"revision": 2}, {"revision": 99}),
            *({"sort_order": "DESCEND"}, {"sort_order": 7}, {"min_mod_revision": 1}),
        )
    },
}


@pytest.fixture(scope="module")
def servers(tmp_path_factory) -> Iterator[list[Users]]:
    with both(tmp_path_factory.mktemp("streams")) as members, ExitStack() as stack:
        members[0].wait_log("updated storage version")  # which a snapshot names
        yield [stack.enter_context(closing(prepared(member))) for member in members]


@pytest.mark.parametrize("kind", [GrpcStream, JsonStream])
def test_streams_fail_alike(servers: list[Users], kind) -> None:
    def outcomes(users: Users) -> dict:
        callers = {name: users.log_in(name).metadata for name in ("root", "alice")}
        callers |= {"nobody": (), "a wrong token": (("token", "nonsense.1"),)}
        calls = CALLS | GRPC_CALLS if kind is GrpcStream else CALLS
        found = {}
        for (name, (method, requests, responses)), caller in product(calls.items(), callers):
            if method == SNAPSHOT and name != "snapshot" and caller != "root":
                continue  # as for unary calls, Kvorum checks the user before the form of the request
            with closing(kind(users, method, callers[caller], requests)) as stream:
                found[f"{name} by {caller}"] = take(stream, responses)
        return found

    if text := differences(*map(outcomes, servers)):
        pytest.fail(text)


def lose_the_leader(member: Member) -> dict:
    """Return how streams that require a leader end when it is lost, and how new ones do afterwards."""
    requests = {WATCH: watch(b"a"), KEEP_ALIVE: renew(OWN), OBSERVE: LeaderRequest(name=b"a")}
    with closing(prepared(member)) as users, ExitStack() as stack:
        root = users.log_in("root")

        def begin(kind, method, **options):
            metadata = (*root.metadata, ("hasleader", "true"))
            return stack.enter_context(
                closing(kind(users, method, metadata, [requests.get(method, b"")], **options))
            )

        streams = {method: begin(GrpcStream, method, stays_open=method != OBSERVE) for method in requests}
        streams |= {PATHS[method]: begin(JsonStream, method) for method in (WATCH, OBSERVE)}
        for stream in streams.values():
            take(stream, 1)
        absent = pb.MemberAddRequest(peerURLs=[f"http://127.0.0.1:{free_port()}"])
        root.call("etcdserverpb.Cluster/MemberAdd", absent, pb.MemberAddResponse)
        found = {name: take(stream) for name, stream in streams.items()}
        for kind, method in (*product((GrpcStream, JsonStream), PATHS), (GrpcStream, RANGE)):
            found[f"a new {kind.__name__} of {method}"] = take(begin(kind, method))
        return found


def test_streams_end_alike_without_a_leader(tmp_path) -> None:
    flags = ("--heartbeat-interval=30", "--election-timeout=300")
    with both(tmp_path, *flags) as members, ThreadPoolExecutor() as threads:
        if text := differences(*threads.map(lose_the_leader, members)):
            pytest.fail(text)


# --- tokens that expire -------------------------------------------------------------------------------------


def wait_for_expiry(users: Users) -> None:
    """Wait until all tokens have expired. Each question takes another token, because it prolongs that one."""
    for witness in [users.log_in("alice", "alice") for _ in range(8 * TOKEN_SECONDS)]:
        try:
            witness.range(b"a")
        except grpc.RpcError:
            return
        time.sleep(0.25)
    pytest.fail("no token has expired")


def outlive_a_token(member: Member) -> dict:
    """Open streams of all kinds, let their token expire, and return what they deliver afterwards."""
    with closing(prepared(member)) as users, ExitStack() as stack:

        def write(*operations: pb.RequestOp) -> None:
            users.log_in("root", "root").txn(*operations)

        def begin(kind, method, request, responses=1, **options):
            stream = stack.enter_context(closing(kind(users, method, login, [request], **options)))
            assert not responses or "code" not in take(stream, responses)[0]
            return stream

        for number in range(8):  # more than a client reads ahead
            write(op_put(b"large/%d" % number, bytes(1 << 20)))
        write(op_put(b"lock/0", b""), op_put(b"campaign/0", b""))
        root = users.log_in("root", "root")
        login, kinds = root.metadata, (GrpcStream, JsonStream)
        vacant = [begin(kind, OBSERVE, LeaderRequest(name=b"vacant"), 0) for kind in kinds]
        observers = [begin(kind, OBSERVE, LeaderRequest(name=b"a")) for kind in kinds]
        watches = [begin(GrpcStream, WATCH, watch(b"a/1"), stays_open=True)]
        watches.append(begin(JsonStream, WATCH, watch(b"a/1")))
        renewals = begin(GrpcStream, KEEP_ALIVE, renew(OWN), stays_open=True)
        waiting = [begin(GrpcStream, LOCK, LockRequest(name=b"lock", lease=OWN), 0)]
        wait_until(lambda: root.range(b"lock/1").count > 0, "the key of the lock")
        waiting.append(begin(GrpcStream, CAMPAIGN, CampaignRequest(name=b"campaign", lease=OWN), 0))
        wait_until(lambda: root.range(b"campaign/1").count > 0, "the key of the campaign")
        snapshots = []
        for kind in kinds:
            login = users.log_in("root", "root").metadata
            snapshots.append(begin(kind, SNAPSHOT, pb.SnapshotRequest()))
        wait_for_expiry(users)

        found = {"snapshots": [take(stream)[1:] for stream in snapshots]}
        write(op_put(b"a/1", b"later"), op_put(b"a/2", b"next"))
        found["events"] = [take(stream, 1) for stream in (*watches, *observers)]
        for name, request in {
            "a new watch": watch(b"a/2"),
            "progress": pb.WatchRequest(progress_request={}),
            "a cancellation": pb.WatchRequest(cancel_request={}),
        }.items():
            watches[0].send(request)
            found[name] = take(watches[0], 1)
        renewals.send(renew(OWN))
        found["a renewal"] = take(renewals, 1)
        write(op_put(b"vacant/1", b"first"))
        found["the first leader"] = [take(stream, 1) for stream in vacant]
        write(op_put(b"vacant/1", b"second"))
        found["a value of the first leader"] = [take(stream, 1) for stream in vacant]
        write(op_delete(b"a/1"), op_delete(b"lock/0"), op_delete(b"campaign/0"))
        found["the next leader"] = [take(stream, 1) for stream in observers]
        found["waiting calls"] = [take(stream) for stream in waiting]
        return found


@pytest.mark.slow
@pytest.mark.parametrize("tokens", ["simple", "jwt"])
def test_streams_outlive_their_token_alike(tmp_path, tokens: str) -> None:
    (tmp_path / "key").write_text("the key that both servers sign their tokens with")
    flag = {
        "simple": f"--auth-token-ttl={TOKEN_SECONDS}",
        "jwt": f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path}/key,ttl={TOKEN_SECONDS}s",
    }[tokens]
    with both(tmp_path, flag) as members, ThreadPoolExecutor() as threads:
        expected, found = threads.map(outlive_a_token, members)
    assert expected["a renewal"] == [{"code": "UNAUTHENTICATED", "message": "etcdserver: invalid auth token"}]
    if text := differences(expected, found):
        pytest.fail(text)
