"""Known ways around authentication, which must stay closed."""

import asyncio
import base64
import json
import threading
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import bcrypt
import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.features.locks.local_client import LocalClient
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission, Role
from kvorum.proto.v3lock_pb2 import LockRequest
from kvorum.server.auth import TOKEN_WAIT_SECONDS
from kvorum.server.proposals import Done
from kvorum.state import request_numbers
from tests.features.locks.turns import Party
from tests.state.auth.users import AuthClient, Users, http_ask, http_call
from tests.support.client import Client, op_put, refused_with
from tests.support.counting.turns import watched_turns
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long

FORGED: Final = {
    "user": "forged",
    "password": bcrypt.hashpw(b"known", bcrypt.gensalt(4, b"2a")).decode(),
    "roles": ["root"],
}


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    """A member with v2 users enabled, whose guests may write keys."""
    with running_inside(tmp_path_factory.mktemp("attacks") / "d", ("--bcrypt-cost=4",)) as running:
        url = f"http://{running.endpoint}/v2/auth"
        assert http_ask("PUT", f"{url}/users/root", json={"user": "root", "password": "r"})[0] == 201
        guests = {"role": "guest", "permissions": {"kv": {"read": ["/*"], "write": ["/*"]}}}
        assert http_ask("PUT", f"{url}/roles/guest", json=guests)[0] == 201
        assert http_ask("PUT", f"{url}/enable")[0] == 200
        yield running


def test_a_role_has_a_largest_size(tmp_path: Path) -> None:
    """Each change of a role parses and stores all of it."""
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        auth = AuthClient(client)
        auth.auth("RoleAdd", name="large")
        permissions = [Permission(key=b"%d" % number + bytes(1_000_000)) for number in range(5)]
        for permission in permissions[:4]:
            auth.auth("RoleGrantPermission", name="large", perm=permission)
        with refused_with(errors.ERR_REQUEST_TOO_LARGE()):
            auth.auth("RoleGrantPermission", name="large", perm=permissions[4])
        auth.auth("RoleRevokePermission", role="large", key=permissions[0].key)
        auth.auth("RoleGrantPermission", name="large", perm=permissions[4])


@pytest.mark.interpreted
def test_a_user_who_reads_a_very_large_role_does_not_block_the_loop(tmp_path: Path) -> None:
    permissions = [Permission(permType=Permission.READ, key=b"%d" % number) for number in range(20_000)]
    with running_inside(tmp_path / "member", ("--bcrypt-cost=4",)) as inside:
        users = Users(inside.endpoint)
        users.add("root", "root")
        users.role("many")
        users.add("user", "many")
        users.enable()
        user = users.log_in("user")
        store = inside.node.auth.store
        inside.call(lambda: store._put_role(Role(name=b"many", keyPermission=permissions)))
        assert inside.call(lambda: store.has_role("user", "many"))  # which merges the permissions
        with watched_turns(inside) as turns:
            assert len(user.auth("RoleGet", role="many").perm) == len(permissions)
        users.close()
    turns.check()


def test_a_call_that_waited_longer_than_its_token_leaves_the_queue_of_a_lock(tmp_path: Path) -> None:
    """No other client would otherwise get the lock before the lease ends."""
    with running_inside(tmp_path / "member", ("--bcrypt-cost=4",)) as inside:
        users = Users(inside.endpoint)
        users.add("root", "root")
        users.role("locks", ("READWRITE", b"l", b"m"))
        users.add("user", "locks")
        users.enable()
        user = users.log_in("user")
        lock = user.channel.unary_unary("/v3lockpb.Lock/Lock", LockRequest.SerializeToString)

        def queue() -> int:
            return inside.call(lambda: inside.node.reader.view().range(b"l/", b"l0").count)

        calls = []
        for lease in (1, 2):
            user.grant(10_000, lease)
            calls.append(lock.future(LockRequest(name=b"l", lease=lease), metadata=user.metadata))
            wait_until(lambda lease=lease: queue() == lease)  # type: ignore[misc]
        inside.skip(limits.SIMPLE_TOKEN_TTL_SECONDS + 1)
        calls[1].cancel()
        wait_until(lambda: queue() == 1)
        users.close()


def test_a_call_that_ends_while_users_change_leaves_the_queue_of_a_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    delete = LocalClient.delete_as_root
    changes = [
        (request_numbers.AUTH_ROLE_ADD, pb.AuthRoleAddRequest(name="new")),
        (request_numbers.AUTH_ENABLE, pb.AuthEnableRequest()),
    ]

    def delete_after_a_change(
        client: LocalClient, key: bytes, conditions: list[pb.Compare], done: Done
    ) -> None:
        if changes:
            number, request = changes.pop()
            client.proposer.propose(
                number, request.SerializeToString(), lambda _result: None, None, client.proposer.root()
            )
        delete(client, key, conditions, done)

    monkeypatch.setattr(LocalClient, "delete_as_root", delete_after_a_change)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        users = Users(inside.endpoint)
        users.add("root", password="root")
        users.role("root")
        users.anonymous.auth("UserGrantRole", user="root", role="root")
        party = Party(client)
        party.grant(1, 2)
        party.lock(b"l", 1).answer()
        waiting = party.lock(b"l", 2)
        party.await_queue(b"l", 1, 2)
        waiting.cancel()
        wait_until(lambda: inside.call(lambda: inside.node.reader.view().range(b"l/", b"l0").count) == 1)
        assert not changes
        users.close()


@pytest.mark.parametrize(
    "name", ["../../1/forged", "../../../1/forged", "x/../../../1/forged", "..//../1/forged"]
)
def test_a_user_name_cannot_lead_to_a_key(inside: Inside, name: str) -> None:
    """A user name in Basic auth must not be a path that leaves the directory of users."""
    url = f"http://{inside.endpoint}/v2"
    assert http_ask("PUT", f"{url}/keys/forged", form={"value": json.dumps(FORGED)})[0] in (200, 201)
    assert http_ask("GET", f"{url}/auth/users", user=f"{name}:known")[0] == 401
    assert http_ask("GET", f"{url}/auth/users", user="root:r")[0] == 200


@pytest.mark.parametrize(
    "shown",
    [
        b":",
        b":x",
        b"root",
        b"root:",
        b"\0:x",
        b"root\0:r",
        b"\xff\xfe:x",
        b"\xed\xa0\x80:x",
        b"/:",
        b".:",
        b"a" * 5000 + b":",
    ],
)
def test_malformed_names_and_passwords_are_rejected(inside: Inside, shown: bytes) -> None:
    headers = {"Authorization": "Basic " + base64.b64encode(shown).decode()}
    for method, path in (("GET", "/v2/auth/users"), ("GET", "/v2/keys/"), ("POST", "/v2/members")):
        assert http_call(method, f"http://{inside.endpoint}{path}", None, headers)[0] == 401


def test_guests_need_a_permission_for_everything_below_a_key(inside: Inside) -> None:
    """A permission for only a key does not include the keys below it, for guests as for users."""
    url = f"http://{inside.endpoint}/v2"
    assert http_ask("PUT", f"{url}/keys/open/secret", form={"value": "x"}, user="root:r")[0] in (200, 201)
    everything = {"kv": {"read": ["/*"], "write": ["/*"]}}
    only_the_key = {"kv": {"read": ["/open"], "write": ["/open"]}}

    def change_guests(grant: object, revoke: object) -> None:
        change = {"role": "guest", "grant": grant, "revoke": revoke}
        assert http_ask("PUT", f"{url}/auth/roles/guest", json=change, user="root:r")[0] == 200

    change_guests(only_the_key, everything)
    try:
        for method, query in (
            ("GET", "recursive=true"),
            ("GET", "wait=true&recursive=true"),
            ("DELETE", "recursive=true"),
        ):
            assert http_ask(method, f"{url}/keys/open?{query}")[0] == 401
        assert http_ask("GET", f"{url}/keys/open")[0] == 200
    finally:
        change_guests(everything, only_the_key)


@pytest.fixture(scope="module")
def v3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    """A member with v3 users enabled: with and without a password, with and without the role root."""
    with running_inside(tmp_path_factory.mktemp("v3") / "d", ("--bcrypt-cost=4",)) as running:
        users = Users(running.endpoint)
        for name, password in (("root", "root"), ("empty", ""), ("plain", "plain")):
            users.anonymous.auth("UserAdd", name=name, password=password)
        users.add("certificate", no_password=True)
        for name in ("root", "certificate"):
            users.anonymous.auth("UserGrantRole", user=name, role="root")
        users.enable()
        yield running
        users.close()


@pytest.mark.parametrize(
    "shown",
    [
        b"root:", b"root:x", b"root:root\0", b"root\0:root", b"ROOT:root", b" root:root", b"root :root",
        b"empty:", b"certificate:", b"gone:gone", b"plain:plain", b":", b"\xff:x", b"\xed\xa0\x80:x",
    ],
)  # fmt: skip
def test_only_v3s_root_can_change_members_through_v2(v3: Inside, shown: bytes) -> None:
    url = f"http://{v3.endpoint}/v2/members"
    headers = {
        "Authorization": "Basic " + base64.b64encode(shown).decode(),
        "Content-Type": "application/json",
    }
    assert http_call("POST", url, b'{"peerURLs":["http://192.0.2.1:1"]}', headers)[0] == 401
    root = headers | {"Authorization": "Basic " + base64.b64encode(b"root:root").decode()}
    assert http_call("POST", url, b'{"peerURLs":[]}', root)[0] == 400


@pytest.mark.parametrize("count_only", [True, False])
def test_a_stream_that_waited_checks_the_permission_again(
    v3: Inside, monkeypatch: pytest.MonkeyPatch, count_only: bool
) -> None:
    """A read may wait for earlier ones. Then it would return keys that were written after the revocation."""
    users = Users(v3.endpoint)
    root = users.log_in("root")
    role = f"reader-{count_only}"
    users.role(role, ("READ", b"k", b"l"))
    root.auth("UserGrantRole", user="plain", role=role)
    plain = users.log_in("plain")
    reads = v3.node.background_jobs.reads
    finish = reads.finish

    async def wait_and_finish(client: object, begin: Callable[[], Any]) -> Any:
        await asyncio.to_thread(root.auth, "UserRevokeRole", name="plain", role=role)
        return await finish(client, begin)

    monkeypatch.setattr(reads, "finish", wait_and_finish)
    stub = plain.channel.unary_stream(
        "/etcdserverpb.KV/RangeStream",
        request_serializer=pb.RangeRequest.SerializeToString,
        response_deserializer=pb.RangeStreamResponse.FromString,
    )
    request = pb.RangeRequest(key=b"k", range_end=b"l", count_only=count_only)
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        list(stub(request, metadata=plain.metadata, timeout=20))
    users.close()


def test_the_gateway_refuses_a_token_from_before_a_restore_without_waiting(v3: Inside, monkeypatch) -> None:
    monkeypatch.setattr("kvorum.server.auth.TOKEN_WAIT_SECONDS", NEVER_SECONDS)
    headers = {"Authorization": f"{'x' * 16}.{1 << 40}"}
    status, body = http_call("POST", f"http://{v3.endpoint}/v3/cluster/member/list", b"{}", headers)
    assert (status, json.loads(body)["message"]) == (401, errors.ERR_INVALID_AUTH_TOKEN.message)


@pytest.fixture
def failing_reads(v3: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """Fill the queue of reads, so that the member cannot confirm that it is up to date."""
    monkeypatch.setattr(v3.node.memory.reads, "limit", 0)
    monkeypatch.setattr(v3.node.memory.reads, "used", 1 << 20)
    monkeypatch.setattr(v3.node.reader.linearizable, "_priority_count", 1 << 20)  # the reserved places too


@pytest.mark.usefixtures("failing_reads")
def test_long_requests_with_invented_tokens_have_a_bound(v3: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_UNFINISHED_BYTES", 2_500_000)
    metadata = (("token", f"{'x' * 16}.{1 << 40}"),)
    with Client(v3.endpoint) as client:
        put = client.channel.unary_unary("/etcdserverpb.KV/Put")
        invented = [put.future(bytes(1_000_000), metadata=metadata) for _ in range(5)]
        wait_until(lambda: sum(call.done() for call in invented) == 3)
        v3.skip(TOKEN_WAIT_SECONDS)
        wait_until(lambda: all(call.done() for call in invented))


def test_the_headers_of_a_waiting_status_call_count(v3: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """It needs no user, and the queue of reads keeps it also after a reset."""
    monkeypatch.setattr(v3.node.memory.reads, "limit", 6000)
    with Client(v3.endpoint) as client:
        status = client.channel.unary_unary("/etcdserverpb.Auth/AuthStatus")
        assert status(b"", timeout=WAIT_SECONDS)
        with refused_with(errors.ERR_REQUEST_TOO_MANY_REQUESTS()):
            status(b"", timeout=WAIT_SECONDS, metadata=(("padding", 5000 * "x"),))


def test_a_client_without_a_user_writes_no_log_entry(v3: Inside) -> None:
    """Members of etcd 3.4 panic at the entry of an AuthStatus request."""
    with Client(v3.endpoint) as client:
        index = v3.node.position.applied_index
        status = client.call("etcdserverpb.Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse)
        assert status.enabled
        assert status.authRevision == v3.node.auth.store.revision
        assert v3.node.position.applied_index == index


@pytest.mark.usefixtures("failing_reads")
def test_calls_with_invented_tokens_keep_no_others_out(v3: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """A call waits if its token comes from a log entry that the member has not applied yet."""
    monkeypatch.setattr(limits, "MAX_UNFINISHED_BYTES", 4 * limits.WAITING_CALL_BYTES)
    client = Client(v3.endpoint)
    put = client.channel.unary_unary("/etcdserverpb.KV/Put")
    invented = [put.future(b"\x0a\x01k", metadata=(("token", f"{'x' * 16}.{1 << 40}"),)) for _ in range(3)]
    wait_until(lambda: v3.call(lambda: len(v3.node.auth._waiting)) == 3)
    applied = threading.Event()
    v3.call(lambda: v3.node.auth.when_applied(v3.node.position.applied_index, applied.set))
    assert applied.wait(WAIT_SECONDS)
    assert sum(call.done() for call in invented) <= 1
    client.close()


@pytest.mark.slow
def test_waiting_logins_keep_no_long_passwords(tmp_path: Path) -> None:
    slow = ["--bcrypt-cost=13"]  # so that passwords arrive faster than the member checks them
    with running_inside(tmp_path, slow) as inside, Client(inside.endpoint, 4 * WAIT_SECONDS) as client:
        anonymous = AuthClient(client)
        anonymous.auth("UserAdd", name="root", password="root")
        anonymous.auth("UserGrantRole", user="root", role="root")
        anonymous.auth("AuthEnable")
        queue = inside.member._passwords._turns.waiting.queues
        body = pb.AuthenticateRequest(name="root", password="p" * 500_000).SerializeToString()
        login = client.channel.unary_unary("/etcdserverpb.Auth/Authenticate")
        tracemalloc.start()
        try:
            calls = [login.future(body, timeout=4 * WAIT_SECONDS) for _ in range(30)]
            wait_until(lambda: inside.call(lambda: sum(map(len, queue.values()))) >= 20)
            assert tracemalloc.get_traced_memory()[0] < 5_000_000
        finally:
            tracemalloc.stop()
        assert calls[0].code().value[0] == errors.ERR_AUTH_FAILED.code
        for call in calls:  # all passwords together would take half a minute
            call.cancel()


def test_a_deleted_users_token_is_rejected(v3: Inside) -> None:
    url = f"http://{v3.endpoint}/v2/members"
    users = Users(v3.endpoint)
    root = users.log_in("root")
    users.add("gone", "root")
    gone = users.log_in("gone").metadata[0][1]
    assert http_call("DELETE", f"{url}/1", None, {"Authorization": gone})[0] == 404
    root.auth("UserDelete", name="gone")
    users.close()
    for token in (gone, f"Bearer {gone}", "abcdefghijklmnop.1", "", "Bearer", "Bearer x"):
        assert http_call("DELETE", f"{url}/1", None, {"Authorization": token})[0] == 401
    assert len(v3.node.cluster.listed()) == 1


@pytest.mark.parametrize(
    "path", ["/v2/admin", "/v2/admin/members", "/v2", "/v2/", "/debug", "/config", "/v2/keys/../members"]
)
def test_old_and_invented_routes_do_not_exist(v3: Inside, path: str) -> None:
    for method in ("GET", "POST", "PUT", "DELETE"):
        assert http_call(method, f"http://{v3.endpoint}{path}", b"{}", {})[0] in (307, 404, 405)


@pytest.mark.interpreted
def test_renewals_of_a_large_lease_do_not_block_the_loop(tmp_path: Path) -> None:
    """At each renewal, the member checks whether the user may write all keys of the lease."""
    request = pb.LeaseKeepAliveRequest(ID=7)
    with (
        running_inside(tmp_path / "member", ("--bcrypt-cost=4",)) as inside,
        Client(inside.endpoint) as client,
    ):
        client.grant(600, 7)
        for first in range(0, 5120, 128):
            client.txn(
                success=[op_put(b"k%d" % number, b"", lease=7) for number in range(first, first + 128)]
            )
        users = Users(inside.endpoint)
        users.add("root", "root")
        users.role("all", ("READWRITE", b"k", b"l"))
        users.add("user", "all")
        users.enable()
        renew = client.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )
        metadata = users.log_in("user").metadata
        with watched_turns(inside) as turns:
            answers = list(renew(iter([request] * 200), metadata=metadata))
        users.close()
    assert [answer.TTL for answer in answers] == [600] * 200
    turns.check()
