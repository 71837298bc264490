"""Logins at members that have many entries to apply: prompt, and never against a faster member's answer."""

import json
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import grpc
import pytest

from kvorum import embed
from kvorum.proto import rpc_pb2 as pb
from tests.state.auth.users import AuthClient, Users
from tests.support.client import Client

pytestmark = pytest.mark.long

SLOW = "beforeApplyOneEntryNormal"
ENTRIES = 600
"""They take a minute at a slow member, unless the test ends the delay."""


def log_in(users: Users, name: str, password: str) -> str:
    return str(users.anonymous.auth("Authenticate", name=name, password=password).token)


def log_in_by_json(member: embed.Member, name: str) -> str:
    body = json.dumps({"name": name, "password": name}).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{member.endpoint}/v3/auth/authenticate", body, 20) as response:
        return str(json.load(response)["token"])


def test_a_jwt_from_a_member_that_is_a_little_behind_is_not_too_old(tmp_path: Path) -> None:
    """On a busy machine, the member may need longer than the login waits. So some attempts may fail."""
    (key := tmp_path / "key").write_text("k" * 64)
    with embed.Cluster(3, bcrypt_cost=4, auth_token=f"jwt,sign-method=HS256,priv-key={key}") as cluster:
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        endpoints = (member.endpoint.removeprefix("http://") for member in (leader, follower))
        with closing(Users(next(endpoints))) as fast, closing(Users(next(endpoints))) as slow:
            fast.add("root", "root")
            fast.enable()
            log_in(slow, "root", "root")
            follower.set_failpoint(SLOW, "sleep(10)")
            for attempt in range(10):
                root = fast.log_in("root", "root")
                with ThreadPoolExecutor(30) as pool:
                    list(pool.map(root.put, [b"backlog"] * 30, [b""] * 30))
                root.auth("RoleAdd", name=f"other{attempt}")
                token = slow.log_in("root", "root")
                with suppress(grpc.RpcError):
                    token.put(b"key", b"")
                    return
    pytest.fail("every token was too old")


@pytest.mark.parametrize("kind", ["simple", "jwt"])
def test_a_login_waits_only_for_changes_of_its_user(tmp_path: Path, kind: str) -> None:
    (key := tmp_path / "key").write_text("k" * 64)
    tokens = f"jwt,sign-method=HS256,priv-key={key}" if kind == "jwt" else kind
    with embed.Cluster(3, bcrypt_cost=4, auth_token=tokens) as cluster, ExitStack() as stack:
        leader = cluster.leader()
        follower, fast = (member for member in cluster.members if member is not leader)
        slow = leader, follower
        endpoints = {member: member.endpoint.removeprefix("http://") for member in cluster.members}
        users = {member: stack.enter_context(closing(Users(at))) for member, at in endpoints.items()}
        pool = stack.enter_context(ThreadPoolExecutor(50))
        users[fast].add("root", "root")
        users[fast].anonymous.auth("RoleAdd", name="granted")
        for name in ("app", "changed", "deleted"):
            users[fast].add(name)
        users[fast].add("promoted", "granted")
        users[fast].enable()
        root = users[fast].log_in("root")
        root.grant(600, 7)
        for member in slow:
            log_in(users[member], "root", "root")  # it has applied all of this
            member.set_failpoint(SLOW, "sleep(100)")
            stack.callback(member.set_failpoint, SLOW, "off")
        list(pool.map(lambda _: root.put(b"backlog", b""), range(ENTRIES)))
        root.auth("UserChangePassword", name="changed", password="new")
        root.auth("UserDelete", name="deleted")
        root.auth("UserAdd", name="added", password="added")
        root.auth("RoleGrantPermission", name="granted", perm={"key": b"backlog"})

        def using(token: str, member: embed.Member) -> AuthClient:
            return AuthClient(stack.enter_context(Client(endpoints[member])), (("token", token),))

        refused = [
            pool.submit(log_in, users[member], name, name)
            for member in slow
            for name in ("changed", "deleted")
        ]
        accepted = [
            pool.submit(log_in, users[member], *pair)
            for member in slow
            for pair in (("changed", "new"), ("added", "added"), ("promoted", "promoted"))
        ]
        issued = [log_in(users[member], "app", "app") for member in cluster.members]
        issued += [log_in_by_json(member, "app") for member in slow]
        for member in slow:
            assert {using(token, member).keep_alive(7).TTL for token in issued} == {600}
            with pytest.raises(grpc.RpcError, match="authentication failed"):
                log_in(users[member], "app", "wrong")
            status = using(issued[0], member).call(
                "etcdserverpb.Maintenance/Status", pb.StatusRequest(), pb.StatusResponse
            )
            assert status.raftAppliedIndex < ENTRIES
        assert not any(login.done() for login in refused + accepted)

        for member in slow:
            member.set_failpoint(SLOW, "off")
        assert all("authentication failed" in str(login.exception()) for login in refused)
        assert all(login.result() for login in accepted)
        assert using(accepted[-1].result(), fast).range(b"backlog").count == 1
        root.auth("UserChangePassword", name="app", password="new")
        for member in slow:
            log_in(users[member], "app", "new")
            with pytest.raises(grpc.RpcError, match="invalid auth token"):
                using(issued[0], member).keep_alive(7)
