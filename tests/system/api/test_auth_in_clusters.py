"""Users in a cluster: every member knows them, and a snapshot transfers them."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, cast

import grpc
import pytest

from kvorum import embed, errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.rpc_pb2 import StatusRequest
from tests.state.auth.users import AuthClient, Users, http_call
from tests.support import process
from tests.support.client import op_put, refused_with
from tests.support.clients.streams import Bidi
from tests.support.cluster import Cluster
from tests.support.fixtures.clusters import Form
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

CHEAP = "--bcrypt-cost=4"


class ClusterUsers:
    """The users of a cluster, as seen by each of its members."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self.cluster = cluster
        self._stack = stack
        first = Users(cluster.members[0].endpoint)
        stack.callback(first.close)
        first.role("a", ("READWRITE", b"a", b"b"))
        first.add("root", "root")
        first.add("alice", "a")
        first.enable()
        self.first = first
        for member in cluster.members[1:]:
            wait_until(partial(self._knows, member), "authentication at every member")

    def _knows(self, member: Member) -> bool:
        """Return whether a member has enabled authentication. Until then it ignores tokens."""
        other = Users(member.endpoint)
        try:
            other.anonymous.range(b"k", serializable=True)
        except grpc.RpcError:
            return True
        finally:
            other.close()
        return False

    def at(self, number: int) -> Users:
        """Return the users at another member, with the tokens from the first member."""
        users = self.first.at(self.cluster.members[number].endpoint)
        self._stack.callback(users.close)
        return users


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def test_every_member_accepts_a_new_token_at_once(form: Form, stack: ExitStack) -> None:
    users = ClusterUsers(form(3, [CHEAP]), stack)
    others = [users.at(1), users.at(2)]
    for turn in range(5):
        token = users.first.anonymous.auth("Authenticate", name="alice", password="alice").token
        for other in others:
            alice = other.with_metadata("token", token)
            key = f"a/{turn}".encode()
            alice.put(key, b"v")
            assert alice.range(key, serializable=True).kvs
            assert not alice.watch(key=b"a", range_end=b"b").canceled
            with refused_with(errors.ERR_PERMISSION_DENIED()):
                alice.range(b"b", serializable=True)
    # A change through one member applies at all members.
    root = users.first.log_in("root")
    users.first.log_in("alice")
    root.auth("RoleRevokePermission", role="a", key=b"a", range_end=b"b")
    late = users.at(2)
    late.log_in("root").range(b"a")  # returns once this member has applied the change
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        late.log_in("alice").put(b"a/late", b"v")
    root.auth("UserDelete", name="alice")
    with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
        users.at(0).log_in("alice").range(b"a")


def test_a_follower_that_is_behind_changes_no_members_without_credentials() -> None:
    async def run(leader: embed.Member, follower: embed.Member) -> None:
        async with leader.async_client() as root, follower.async_client() as stranger:
            learner = await root.members.add(["http://127.0.0.1:1"], learner=True)
            await root.users.add("root", "secret")
            await root.users.grant("root", "root")
            await stranger.get("applied")
            follower.set_failpoint("beforeApplyOneEntryNormal", "1*sleep(1000)")
            await root.users.enable_auth()
            refusals = await asyncio.gather(
                stranger.members.add(["http://127.0.0.1:2"]),
                stranger.members.update(learner.id, ["http://127.0.0.1:3"]),
                stranger.members.promote(learner.id),
                stranger.members.remove(learner.id),
                stranger.members.list(),
                asyncio.to_thread(
                    http_call, "DELETE", f"{follower.endpoint}/v2/members/{learner.id:x}", None, {}
                ),
                return_exceptions=True,
            )
        assert [str(refusal) for refusal in refusals[:5]] == [errors.ERR_USER_EMPTY.message] * 5
        assert refusals[5] == (401, b'{"message":"Insufficient credentials"}')

    with embed.Cluster(3, bcrypt_cost=4, strict_reconfig_check=False) as cluster:
        leader = cluster.leader()
        asyncio.run(run(leader, next(member for member in cluster.members if member is not leader)))


def test_a_follower_that_is_behind_applies_the_newest_users_of_v2() -> None:
    with embed.Cluster(3, bcrypt_cost=4) as cluster, ThreadPoolExecutor(2) as threads:
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)

        def ask(member: embed.Member, method: str, path: str, body: bytes = b"") -> int:
            return http_call(method, f"{member.endpoint}/v2/{path}", body, {})[0]

        assert ask(leader, "PUT", "auth/users/root", b'{"user":"root","password":"secret"}') == 201
        assert ask(leader, "PUT", "auth/roles/guest", b'{"role":"guest"}') == 201
        assert ask(follower, "GET", "keys/?quorum=true") == 200
        follower.set_failpoint("beforeApplyOneEntryNormal", "1*sleep(1000)")
        assert ask(leader, "PUT", "auth/enable") == 200
        evil = b'{"user":"evil","password":"p","roles":["root"]}'
        answers = [
            threads.submit(ask, follower, "GET", "keys/?quorum=true"),
            threads.submit(ask, follower, "PUT", "auth/users/evil", evil),
        ]
        assert [answer.result() for answer in answers] == [401, 401]


def test_a_v2_password_that_waits_for_its_hash_is_not_stored_after_authentication_is_enabled() -> None:
    with embed.Member() as member, ThreadPoolExecutor(20) as threads:

        def put(path: str, body: bytes = b"") -> int:
            return http_call("PUT", f"{member.endpoint}/v2/auth/{path}", body, {})[0]

        assert put("users/root", b'{"user":"root","password":"secret"}') == 201
        users = [b'{"user":"u%d","password":"p","roles":["root"]}' % number for number in range(20)]
        answers = [threads.submit(put, f"users/u{number}", user) for number, user in enumerate(users)]
        next(as_completed(answers))  # the others wait for their hashes, 60 ms each
        assert put("enable") == 200
        assert 401 in [answer.result() for answer in answers]


def test_a_change_of_v2_users_is_one_entry_also_after_a_restart() -> None:
    """With other entries before it, the permission would be outdated when the change is proposed."""
    with embed.Member(bcrypt_cost=4) as member:
        url = f"{member.endpoint}/v2/auth/roles"
        assert http_call("PUT", f"{url}/a", b'{"role":"a"}', {})[0] == 201
        client = member.restart().client()
        client.put("applied", "1")
        before = client.maintenance.status(member.endpoint).raft_index
        assert http_call("PUT", f"{url}/b", b'{"role":"b"}', {})[0] == 201
        assert client.maintenance.status(member.endpoint).raft_index == before + 1


def test_a_v2_update_that_is_repeated_is_checked_again() -> None:
    with embed.Member() as member, ThreadPoolExecutor(20) as threads:

        def put(path: str, body: bytes = b"") -> int:
            return http_call("PUT", f"{member.endpoint}/v2/auth/{path}", body, {})[0]

        assert put("users/root", b'{"user":"root","password":"secret"}') == 201
        member.slow_disk(0.05)
        grants = [b'{"user":"root","grant":["r%d"]}' % number for number in range(20)]
        answers = [threads.submit(put, "users/root", grant) for grant in grants]
        next(as_completed(answers))  # one succeeds in each round, and the others are repeated
        assert put("enable") == 200
        assert 401 in [answer.result() for answer in answers]


@pytest.mark.parametrize("status", [403, 410])
def test_a_web_server_at_a_peer_url_does_not_stop_the_cluster(form: Form, status: int) -> None:
    asked = threading.Semaphore(0)

    class Refusing(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_error(status)
            if (self.command == "POST") == (status == 403):
                asked.release()

        do_POST = do_GET  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Refusing) as server, ThreadPoolExecutor(1) as threads:
        threads.submit(server.serve_forever, 0.01)
        try:
            cluster = form(1)
            client = cluster.client(cluster.members[0])
            client.member_add(f"http://127.0.0.1:{server.server_port}", learner=True)
            assert all(asked.acquire(timeout=20) for _ in range(6))
        finally:
            server.shutdown()
    assert "permanently removed" not in cluster.tails(200)
    client.put(b"k", b"still serves")


def test_a_stream_from_before_authentication_gets_no_snapshot(form: Form, stack: ExitStack) -> None:
    cluster = form(1, [CHEAP])
    client = cluster.client(cluster.members[0])
    held = Bidi(client, "etcdserverpb.Maintenance/Snapshot", pb.SnapshotResponse)
    client.status()  # on the same connection, so the stream is open now
    ClusterUsers(cluster, stack)
    held.send(pb.SnapshotRequest())
    held.half_close()
    held.ends_with(errors.ERR_USER_EMPTY())


def test_leases_expire_while_authentication_is_enabled(form: Form, stack: ExitStack) -> None:
    cluster = form(3, [CHEAP])
    users = ClusterUsers(cluster, stack)
    alice = users.first.log_in("alice")
    alice.grant(1, 5)
    alice.put(b"a/brief", b"v", lease=5)
    root = users.first.log_in("root")
    wait_until(lambda: not root.range(b"a/brief").kvs, "the end of the lease")


def test_a_member_that_was_down_gets_the_users_with_a_snapshot(form: Form, stack: ExitStack) -> None:
    cluster = form(3, [CHEAP, "--snapshot-count=20", "--experimental-snapshot-catchup-entries=5"])
    behind = 1 if cluster.leader() is not cluster.members[1] else 2
    users = ClusterUsers(cluster, stack)
    cluster.members[behind].kill()
    alice = users.first.log_in("alice")
    for number in range(80):
        alice.put(b"a/%d" % number, b"v")
    root = users.first.log_in("root")
    root.auth("UserChangePassword", name="alice", password="new")
    root.auth("RoleAdd", name="late")
    users.first.log_in("alice", "new")
    cluster.members[behind].start()
    cluster.members[behind].wait_log("applied snapshot")
    late = users.at(behind)
    with refused_with(errors.ERR_USER_EMPTY()):
        late.anonymous.range(b"a", serializable=True)
    with refused_with(errors.ERR_AUTH_FAILED()):
        late.anonymous.auth("Authenticate", name="alice", password="alice")
    fresh = late.log_in("alice", "new")
    assert fresh.range(b"a/79", serializable=True).kvs
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        fresh.range(b"b", serializable=True)


@pytest.mark.parametrize("release", [process.etcd, process.etcd36, process.etcd37])
def test_kvorum_and_etcd_members_share_their_users(
    form: Form, stack: ExitStack, release: Callable[[], Program]
) -> None:
    """Two members run Kvorum and one runs etcd: all accept the same tokens and refuse the same calls."""
    cluster = form([process.kvorum(), release(), process.kvorum()], [CHEAP])
    users = ClusterUsers(cluster, stack)
    members = [users.first, users.at(1), users.at(2)]
    for number, given in enumerate(members):
        token = given.anonymous.auth("Authenticate", name="alice", password="alice").token
        for other in members:
            alice = other.with_metadata("token", token)
            if other is members[1]:  # etcd only waits for the log entry before the login
                wait_until(partial(accepts, alice))
            alice.put(b"a/%d" % number, b"v")
            alice.txn(op_put(b"a/t", b"v"))
            with refused_with(errors.ERR_PERMISSION_DENIED()):
                alice.put(b"b", b"v")
    root = members[1].log_in("root", "root")
    root.auth("UserAdd", name="bob", password="bob")
    root.auth("UserGrantRole", user="bob", role="a")
    for other in members:
        token = other.anonymous.auth("Authenticate", name="bob", password="bob").token
        other.with_metadata("token", token).put(b"a/bob", b"v")
    revisions = {_auth_revision(users.at(number).log_in("root", "root")) for number in range(3)}
    assert len(revisions) == 1
    assert root.call("etcdserverpb.Maintenance/Status", StatusRequest(), pb.StatusResponse).leader


def test_members_agree_about_invalid_permissions(form: Form, stack: ExitStack) -> None:
    """A member that accepted one would have a higher revision of users, and ignore the writes of others."""
    cluster = form([process.kvorum(), process.etcd37(), process.kvorum()], [CHEAP])
    users = ClusterUsers(cluster, stack)
    for member in (users.first, users.at(1)):
        root = member.log_in("root")
        for key, end in ((b"b", b"a"), (b"b", b"b"), (b"", b"b"), (b"", b"")):
            permission = Permission(permType=Permission.Type.READ, key=key, range_end=end)
            with refused_with(errors.ERR_INVALID_AUTH_MGMT()):
                root.auth("RoleGrantPermission", name="a", perm=permission)
    users.at(1).log_in("alice").put(b"a/late", b"v")
    alice = users.at(2).log_in("alice")
    assert alice.range(b"a/late").kvs


def accepts(user: AuthClient) -> bool:
    """Return whether a member accepts a user's token."""
    try:
        user.range(b"a/")
    except grpc.RpcError as refusal:
        if cast("grpc.Call", refusal).details() != errors.ERR_INVALID_AUTH_TOKEN.message:
            raise
        return False
    return True


def _auth_revision(root: Any) -> int:
    return int(root.auth("AuthStatus").authRevision)
