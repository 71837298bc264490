"""The v3 proxy in front of a member with users."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvorum import errors
from tests.proxy.support import ask, grpc_proxy
from tests.state.auth.users import Users
from tests.support.client import Client, refused_with
from tests.support.clients.streams import WatchCall
from tests.support.cluster import forming
from tests.support.inside import running_inside
from tests.support.process import Member, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    """Users root and alice, who logged in at the member. Their calls go through the proxy."""
    directory = tmp_path_factory.mktemp("users")
    with (
        running_inside(directory / "member", ["--bcrypt-cost=4"]) as inside,
        grpc_proxy(kvorum(), directory, inside.endpoint) as address,
    ):
        direct = Users(inside.endpoint)
        direct.role("a", ("READWRITE", b"a", b"b"))
        direct.add("root", "root")
        direct.add("alice", "a")
        direct.enable()
        for name in ("root", "alice"):
            direct.log_in(name)
        proxied = direct.at(address)
        yield proxied
        proxied.close()
        direct.close()


def test_the_proxy_is_healthy_while_its_members_have_a_quorum(tmp_path: Path) -> None:
    with forming(tmp_path, [kvorum()] * 2, ["--bcrypt-cost=4"]) as cluster:
        first, second = cluster.members
        with closing(Users(first.endpoint)) as users:
            users.add("root", "root")
            users.enable()
        with grpc_proxy(kvorum(), tmp_path, first.endpoint) as address:

            def statuses() -> set[int]:
                return {ask(f"http://{address}{path}")[0] for path in ("/health", "/proxy/health")}

            wait_until(lambda: statuses() == {200}, "a healthy proxy")
            second.kill()
            wait_until(lambda: statuses() == {503}, "the loss of the quorum")
            first.kill()
            assert statuses() == {503}


def test_leases_are_renewed_with_the_permissions_of_the_client(users: Users) -> None:
    root, alice = users.log_in("root"), users.log_in("alice")
    root.grant(60, 1)
    root.put(b"secret", b"", lease=1)
    alice.grant(60, 2)
    assert alice.keep_alive(2).TTL == 60
    assert root.keep_alive(1).TTL == 60
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        alice.keep_alive(1)
    with refused_with(errors.ERR_USER_EMPTY()):
        users.anonymous.keep_alive(2)


def test_a_serializable_read_is_refused_as_soon_as_the_permission_is_lost(users: Users) -> None:
    root = users.log_in("root")
    root.auth("UserAdd", name="bob", password="bob")
    root.auth("UserGrantRole", user="bob", role="a")
    token = root.auth("Authenticate", name="bob", password="bob").token
    bob = users.with_metadata("token", token)
    bob.range(b"a", serializable=True)
    root.auth("UserRevokeRole", name="bob", role="a")
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        bob.range(b"a", serializable=True)


@pytest.mark.parametrize("field", ["token", "authorization"])
def test_a_watch_gets_events_with_either_field_for_the_token(users: Users, field: str) -> None:
    alice = users.log_in("alice")
    with (
        Client(users.endpoint) as client,
        WatchCall(client, metadata=[(field, users.token_of("alice"))]) as call,
    ):
        call.create(b"a")
        alice.put(b"a", field.encode())
        assert call.events(1)[0].kv.value == field.encode()


def test_a_watch_is_refused_as_by_a_member(users: Users) -> None:
    """Go's client logs in again after exactly this text. It would end another watch that has the ID."""
    refusal = users.with_metadata("token", "expired.1").watch(key=b"a")
    assert refusal.cancel_reason == "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    assert refusal.watch_id == -1


def test_a_client_can_resume_a_watch_whose_token_expired_before_its_member_failed(tmp_path: Path) -> None:
    with (
        Member(kvorum(), tmp_path / "member", flags=["--bcrypt-cost=4"]).start() as member,
        grpc_proxy(kvorum(), tmp_path, member.endpoint) as address,
        closing(Users(member.endpoint)) as direct,
        Client(address) as client,
    ):
        direct.add("root", "root")
        direct.enable()
        root = direct.log_in("root")
        with WatchCall(client, metadata=root.metadata) as call:
            call.create(b"k")
            root.put(b"k", b"")
            call.events(1)
            root.auth("UserChangePassword", name="root", password="new")
            member.restart()
            call.ends_with(
                errors.EtcdError(errors.UNAVAILABLE, "grpcproxy: the token of the watch has expired")
            )
