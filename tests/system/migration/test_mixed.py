"""Clusters of Kvorum and etcd members: each joins the other, catches up and leads, and all data is equal.

``KVORUM_TEST_CLUSTER=etcd-3.4`` runs etcd 3.4.23 in place of Kvorum, to check the scenarios themselves.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Final

import grpc
import pytest
from google.protobuf.message import Message

from kvorum.errors import ERR_COMPACTED, ERR_KEY_NOT_FOUND, ERR_ROOT_ROLE_NOT_EXIST
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.wire import delimited, fields, varint
from tests.proxy.support import ask, grpc_proxy
from tests.state.auth.users import Users
from tests.support import process
from tests.support.client import Client, op_delete, op_put, op_range, refused_with
from tests.support.clients.workload import everything, many, same_everywhere
from tests.support.cluster import Cluster, once_in_sync
from tests.support.encodings import unusual_encodings
from tests.support.fixtures.clusters import Form, programs
from tests.support.process import Member, Program
from tests.system.migration.test_releases import wait_version

pytestmark = pytest.mark.long

BEHIND: Final = 6000
"""More entries than etcd 3.5.1 keeps for followers after a snapshot: 5,000, whatever its flags say."""
SNAPSHOTS: Final = ("--snapshot-count=500",)


def hosts_and_guest(
    host: str, release: Callable[[], Program] = process.killable_etcd
) -> tuple[list[Program], Program]:
    """Return the programs of three equal members, and the other program for the member that joins.

    Members of etcd 3.5 refuse to join a newer cluster, so Kvorum reports that release.
    """
    ours, etcd = programs(1)[0], release()
    if host == "etcd":
        return [etcd] * 3, ours
    return [process.kvorum_as("3.5.1") if release is process.killable_etcd else ours] * 3, etcd


def got_a_snapshot(member: Member) -> bool:
    """Return whether the member has installed a snapshot since it started."""
    return any(record["msg"] == "applied snapshot" for record in member.log_records())


def leads_well(cluster: Cluster, member: Member, seed: int) -> None:
    """Make a member the leader, run a workload, kill the member, and check that no data is lost."""
    cluster.lead(member)
    everything(cluster, seed)
    same_everywhere(cluster)
    assert cluster.leader() is member
    member.kill()
    cluster.wait_leader()
    everything(cluster, seed + 1, rounds=6)
    member.start()
    same_everywhere(cluster)


@pytest.mark.parametrize("host", ["etcd", "kvorum"])
def test_a_guest_catches_up_by_the_log_and_leads(form: Form, host: str) -> None:
    hosts, guest = hosts_and_guest(host)
    cluster = form(hosts)
    everything(cluster, seed=31)
    member = cluster.join(guest)
    assert not got_a_snapshot(member)
    everything(cluster, seed=32)
    same_everywhere(cluster)
    leads_well(cluster, member, seed=33)


@pytest.mark.slow
@pytest.mark.parametrize("host", ["etcd", "kvorum"])
def test_a_guest_catches_up_by_a_snapshot_and_leads(form: Form, host: str) -> None:
    hosts, guest = hosts_and_guest(host)
    cluster = form(hosts, SNAPSHOTS)
    everything(cluster, seed=34)
    many(cluster.wait_leader(), BEHIND)
    everything(cluster, seed=35)
    member = cluster.join(guest)
    same_everywhere(cluster)
    assert got_a_snapshot(member)
    leads_well(cluster, member, seed=36)


@pytest.mark.parametrize("release", [process.killable_etcd, process.etcd37])
@pytest.mark.parametrize("host", ["etcd", "kvorum"])
def test_a_guest_that_was_down_gets_a_snapshot(form: Form, host: str, release: Callable[[], Program]) -> None:
    hosts, guest = hosts_and_guest(host, release)
    cluster = form([*hosts[:2], guest], SNAPSHOTS)
    member = cluster.members[2]
    everything(cluster, seed=37)
    if cluster.wait_leader() is member:
        cluster.lead(cluster.members[0])
    member.kill()
    many(cluster.wait_leader(), BEHIND)
    everything(cluster, seed=38)
    member.start()
    same_everywhere(cluster)
    assert got_a_snapshot(member)
    cluster.lead(member)
    everything(cluster, seed=39, rounds=6)
    same_everywhere(cluster)


@pytest.mark.parametrize(
    "releases", [(process.etcd, process.etcd34), (process.etcd36, process.etcd37)], ids=["old", "new"]
)
def test_kvorum_and_two_etcd_versions_form_a_cluster(
    form: Form, releases: Sequence[Callable[[], Program]]
) -> None:
    """The members can form a cluster only if all of them compute the same IDs."""
    cluster = form([releases[0](), programs(1)[0], releases[1]()])
    everything(cluster, seed=40)
    same_everywhere(cluster)
    for member in cluster.members:
        cluster.lead(member)
        everything(cluster, seed=41, rounds=5)
    same_everywhere(cluster)
    assert len({status.header.cluster_id for status in cluster.statuses().values()}) == 1


def test_a_follower_forwards_the_token_with_a_promotion(form: Form) -> None:
    """A leader of etcd 3.7 checks that root has asked for it."""
    cluster = form([process.etcd37(), process.kvorum()], ["--bcrypt-cost=4"])
    leader, follower = cluster.members
    request = pb.MemberPromoteRequest(ID=cluster.id_of(cluster.join(process.kvorum(), learner=True)))
    cluster.lead(leader)
    cluster.wait_level()
    with closing(Users(follower.endpoint)) as users:
        users.add("root", "root")
        users.enable()
        root = users.log_in("root")
        with closing(Users(leader.endpoint)) as there:
            there.log_in("root")  # afterwards, the leader has applied the first login as well
        promoted = once_in_sync(
            lambda: root.call("etcdserverpb.Cluster/MemberPromote", request, pb.MemberPromoteResponse)
        )
    assert not any(member.isLearner for member in promoted.members)


@pytest.mark.parametrize("release", [process.etcd36, process.etcd37])
def test_requests_that_only_go_can_parse_are_applied(form: Form, release: Callable[[], Program]) -> None:
    """etcd copies unknown fields into the log as they are. A password's hash must be refused equally, too."""
    cluster = form([release(), process.kvorum()], ["--bcrypt-cost=4"])
    etcd, ours = map(cluster.client, cluster.members)
    long_length = varint(99 << 3 | 2) + b"\x81\x80\x80\x80\x80\x00x"
    deep_groups = varint(99 << 3 | 3) * 200 + varint(99 << 3 | 4) * 200
    for number, unknown in enumerate((long_length, deep_groups)):
        put = pb.PutRequest(key=b"k%d" % number, value=b"v").SerializeToString() + unknown
        operation = delimited(b"\x12", put) + unknown
        nested = delimited(b"\x22", delimited(b"\x12", operation) + unknown)
        compare = delimited(b"\x0a", pb.Compare(key=b"missing").SerializeToString() + unknown)
        for method, request in (
            ("KV/Put", put),
            ("KV/Txn", compare + delimited(b"\x12", nested) + unknown),
            (
                "Auth/UserAdd",
                pb.AuthUserAddRequest(name=f"u{number}", password="p").SerializeToString() + unknown,
            ),
        ):
            etcd.channel.unary_unary(f"/etcdserverpb.{method}")(request, timeout=20)
        assert ours.range(b"k%d" % number).kvs[0].version == 2
    for hashed in ("AAAA=", "AAAA====", "AAA", "AAAA", "AA=="):
        request = pb.AuthUserChangePasswordRequest(name="u0", hashedPassword=hashed).SerializeToString()
        with suppress(grpc.RpcError):
            ours.channel.unary_unary("/etcdserverpb.Auth/UserChangePassword")(request, timeout=20)
    status = "etcdserverpb.Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse
    assert etcd.call(*status).authRevision == ours.call(*status).authRevision == 5


@pytest.mark.parametrize("release", [process.etcd36, process.etcd37])
def test_kvorum_proposes_nothing_that_ends_etcd(form: Form, release: Callable[[], Program]) -> None:
    cluster = form([release(), process.kvorum()])
    etcd, ours = map(cluster.client, cluster.members)
    for request in (b"\x08\x01", varint(99 << 3) + b"\xff" * 9 + b"\x7f"):  # unknown fields that Go refuses
        nested = request
        for _ in range(40):
            nested = delimited(b"\x12", delimited(b"\x22", nested))
        ours.channel.unary_unary("/etcdserverpb.KV/Txn")(nested, timeout=20)
    ours.put(b"k", b"v")
    with refused_with(ERR_KEY_NOT_FOUND()):
        ours.txn(success=[op_delete(b"a", b"\0"), op_put(b"k", b"", ignore_value=True)])
    assert etcd.get(b"k") == b"v"


def unusual_writes() -> Iterator[tuple[str, Message]]:
    """Yield a request of each kind that a client can put into the log, except those for users and roles."""
    put, delete = pb.PutRequest(key=b"b"), pb.DeleteRangeRequest(key=b"b")
    branch = [op_delete(b"b"), op_put(b"a", b"1"), op_range(b"c")]
    yield "KV/Put", put
    yield "KV/Put", pb.PutRequest(key=b"c", value=b"v" * 200, lease=7, prev_kv=True)
    yield "KV/Put", pb.PutRequest(key=b"c", ignore_value=True, ignore_lease=True)
    yield "KV/DeleteRange", delete
    yield "KV/DeleteRange", pb.DeleteRangeRequest(key=b"a", range_end=b"c", prev_kv=True)
    yield "KV/Txn", pb.TxnRequest(success=branch)
    yield "KV/Txn", pb.TxnRequest(success=[{"request_txn": {"success": branch[:1]}}])
    for compare in ({"version": 0}, {"target": "VALUE", "result": "NOT_EQUAL", "value": b""}):
        yield "KV/Txn", pb.TxnRequest(compare=[{"key": b"bb", **compare}], failure=[{"request_put": put}])
    yield "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600)
    yield "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7)
    yield "Maintenance/Alarm", pb.AlarmRequest()
    yield "Maintenance/Alarm", pb.AlarmRequest(action="DEACTIVATE", memberID=5, alarm="NOSPACE")


def send_bytes(client: Client, method: str, body: bytes) -> bytes:
    return client.channel.unary_unary(f"/etcdserverpb.{method}")(body, timeout=20)


@pytest.mark.slow
@pytest.mark.parametrize("release", [process.etcd34, process.etcd36, process.etcd37])
def test_a_write_in_any_valid_encoding_has_the_same_effect_on_etcd(
    form: Form, release: Callable[[], Program]
) -> None:
    cluster = form([release(), process.kvorum()])
    etcd, ours = map(cluster.client, cluster.members)

    def state(client: Client) -> object:
        found = client.range(b"\0", b"\0")  # it is linearizable, so the leases are current too
        return found.header.revision, list(found.kvs), sorted(client.leases())

    for method, request in unusual_writes():
        for body in unusual_encodings(request):
            if 7 not in ours.leases():
                ours.grant(600, 7)
            ours.txn(success=[op_put(key, b"0", lease=7) for key in (b"a", b"b", b"c")])
            send_bytes(ours, method, body)
            assert state(etcd) == state(ours), (method, body)
    for number in itertools.count():
        revision = ours.put(b"a", b"").header.revision
        bodies = list(unusual_encodings(pb.CompactionRequest(revision=revision, physical=True)))
        if number == len(bodies):
            break
        send_bytes(ours, "KV/Compact", bodies[number])
        assert state(etcd) == state(ours)
        with refused_with(ERR_COMPACTED()):
            etcd.range(b"a", revision=revision - 1)


@pytest.mark.slow
@pytest.mark.parametrize("release", [process.etcd36, process.etcd37])
def test_a_change_of_users_in_any_valid_encoding_has_the_same_effect_on_etcd(
    form: Form, release: Callable[[], Program]
) -> None:
    cluster = form([release(), process.kvorum()], ["--bcrypt-cost=4"])
    etcd, ours = map(cluster.client, cluster.members)
    story = [
        ("UserAdd", pb.AuthUserAddRequest(name="root", options={"no_password": True})),
        ("UserAdd", pb.AuthUserAddRequest(name="u", password="p")),
        ("UserChangePassword", pb.AuthUserChangePasswordRequest(name="u", password="q")),
        ("RoleAdd", pb.AuthRoleAddRequest(name="r")),
        ("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name="r", perm={"key": b"k"})),
        ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="r")),
        ("UserGet", pb.AuthUserGetRequest(name="u")),
        ("RoleGet", pb.AuthRoleGetRequest(role="r")),
        ("UserList", pb.AuthUserListRequest()),
        ("RoleList", pb.AuthRoleListRequest()),
        ("AuthEnable", pb.AuthEnableRequest()),  # it fails when it is applied, because root lacks its role
        ("AuthDisable", pb.AuthDisableRequest()),
        ("RoleRevokePermission", pb.AuthRoleRevokePermissionRequest(role="r", key=b"k")),
        ("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="u", role="r")),
        ("RoleDelete", pb.AuthRoleDeleteRequest(role="r")),
        ("UserDelete", pb.AuthUserDeleteRequest(name="u")),
        ("UserDelete", pb.AuthUserDeleteRequest(name="root")),
    ]
    encodings = [list(unusual_encodings(request)) for _, request in story]

    def state(client: Client) -> list[object]:
        found: list[object] = []
        for method, body in (("AuthStatus", b""), ("UserGet", b"\n\1u"), ("RoleGet", b"\n\1r")):
            with suppress(grpc.RpcError):
                found.append((method, list(fields(send_bytes(client, f"Auth/{method}", body)))[1:]))
        return found

    for number in range(max(map(len, encodings))):
        for (method, _), bodies in zip(story, encodings, strict=True):
            body = bodies[number % len(bodies)]
            with refused_with(ERR_ROOT_ROLE_NOT_EXIST()) if method == "AuthEnable" else nullcontext():
                send_bytes(ours, f"Auth/{method}", body)
            assert state(etcd) == state(ours), (method, body)


def test_a_delete_with_an_empty_range_end_deletes_one_key_on_etcd_too(form: Form, tmp_path: Path) -> None:
    cluster = form([process.etcd36(), process.kvorum()])
    etcd, ours = map(cluster.client, cluster.members)
    ours.txn(success=[op_put(key, b"") for key in (b"a", b"b", b"c", b"d")])
    send_bytes(ours, "KV/DeleteRange", b"\n\1a\x12\0")
    endpoint = cluster.members[1].endpoint
    with grpc_proxy(process.kvorum(), tmp_path, endpoint) as address, Client(address) as proxied:
        send_bytes(proxied, "KV/DeleteRange", b"\n\1b\x12\0")
    assert ask(f"http://{endpoint}/v3/kv/deleterange", "POST", b'{"key": "Yw==", "range_end": ""}')[0] == 200
    assert [kv.key for kv in etcd.range(b"\0", b"\0").kvs] == [b"d"]


@pytest.mark.slow
def test_a_reversed_range_among_many_permissions_is_checked_as_in_etcd(form: Form) -> None:
    """The range has no keys, but its check decides about the other operations of the transaction."""
    cluster = form([process.etcd37(), process.kvorum()], ["--bcrypt-cost=4"])
    with closing(Users(cluster.members[1].endpoint)) as users:
        users.role("many", *(("READWRITE", b"p%04d" % number + bytes(10), b"") for number in range(1010)))
        users.add("user", "many")
        users.add("root", "root")
        users.enable()
        user = users.log_in("user")
        outcomes = set()
        for number in range(0, 1010, 50):
            key = b"p%04d" % number + bytes(10)
            with suppress(grpc.RpcError):
                user.txn(op_put(key, b"v"), op_delete(key, b"a"))
            with closing(users.at(cluster.members[0].endpoint)) as there:
                written = there.log_in("user").range(key).count
            assert user.range(key).count == written
            outcomes.add(written)
        assert outcomes == {0, 1}


@pytest.mark.parametrize(("release", "is_permitted"), [(process.etcd36, False), (process.etcd37, True)])
def test_a_reversed_range_is_checked_as_in_the_oldest_release(
    form: Form, release: Callable[[], Program], is_permitted: bool
) -> None:
    """etcd 3.7 has changed the order of permissions with the same first key."""
    cluster = form([release(), process.kvorum()], ["--bcrypt-cost=4"])
    wait_version(cluster, "3.7.0" if is_permitted else "3.6.0")
    with closing(Users(cluster.members[1].endpoint)) as users:
        users.role("some", ("READWRITE", b"a", b"e"), ("READWRITE", b"a", b"b"), ("READWRITE", b"c", b"e"))
        users.add("user", "some")
        users.add("root", "root")
        users.enable()
        user = users.log_in("user")
        with suppress(grpc.RpcError):
            user.txn(op_put(b"b", b"v"), op_delete(b"b", b"a"))
        with closing(users.at(cluster.members[0].endpoint)) as there:
            assert user.range(b"b").count == there.log_in("user").range(b"b").count == is_permitted
