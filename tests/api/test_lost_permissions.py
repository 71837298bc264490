"""Calls that stay open end when their users lose the permission, and only then."""

import base64
import http.client
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any, Final

import grpc
import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.client import Client as PythonClient
from kvorum.client import EtcdError
from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.v3election_pb2 import LeaderRequest, LeaderResponse
from kvorum.state.auth.store import AuthStore
from tests.proxy.support import grpc_proxy
from tests.state.auth.users import AuthClient, Users, http_ask
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.clients.console import Console
from tests.support.clients.streams import Bidi, KeepAliveCall, WatchCall
from tests.support.inside import Inside, running_inside
from tests.support.process import Member, kvorum

pytestmark = pytest.mark.long

DENIED: Final = errors.ERR_PERMISSION_DENIED()
NUMBERS: Final = count()
LOSSES: Final[dict[str, Callable[[AuthClient, str], object]]] = {
    "user": lambda root, name: root.auth("UserDelete", name=name),
    "granted role": lambda root, name: root.auth("UserRevokeRole", name=name, role=name),
    "role": lambda root, name: root.auth("RoleDelete", role=name),
    "permission": lambda root, name: root.auth("RoleRevokePermission", role=name, key=b"a", range_end=b"b"),
    "reading": lambda root, name: root.auth(
        "RoleGrantPermission", name=name, perm=Permission(permType="WRITE", key=b"a", range_end=b"b")
    ),
}


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("losses") / "d", ("--bcrypt-cost=4",)) as running:
        yield running


@pytest.fixture(scope="module")
def users(inside: Inside) -> Iterator[Users]:
    with closing(Users(inside.endpoint)) as users:
        users.add("root", "root")
        users.enable()
        yield users


@pytest.fixture
def root(users: Users) -> AuthClient:
    return users.log_in("root", "root")


@pytest.fixture
def name(users: Users, root: AuthClient) -> str:
    """A new user, whose role of the same name has the keys from a to b."""
    name = f"user{next(NUMBERS)}"
    users.role(name, ("READWRITE", b"a", b"b"))
    users.add(name, name)
    return name


@pytest.fixture
def client(inside: Inside) -> Iterator[Client]:
    with Client(inside.endpoint) as client:
        yield client


def open_http(endpoint: str, method: str, path: str, body: str | None = None, **headers: str) -> Any:
    connection = http.client.HTTPConnection(endpoint, timeout=60)
    connection.request(method, path, body, {"Connection": "close", **headers})
    response = connection.getresponse()
    assert response.status == 200
    return response


def basic(user: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()


@pytest.mark.parametrize("loss", LOSSES)
def test_a_loss_ends_watches_and_observers(
    users: Users, root: AuthClient, name: str, client: Client, loss: str
) -> None:
    login = users.log_in(name).metadata
    root.put(b"a/1", b"before")
    request = '{"create_request": {"key": "YS8x"}}'
    with (
        WatchCall(client, metadata=login) as watch,
        Bidi(client, "v3electionpb.Election/Observe", LeaderResponse, login) as observer,
        open_http(users.endpoint, "POST", "/v3/watch", request, Authorization=login[0][1]) as lines,
    ):
        watch.create(b"a", b"b")
        observer.send(LeaderRequest(name=b"a"))
        observer.half_close()
        assert observer.take().kv.value == b"before"
        assert json.loads(lines.readline())["result"]["created"]
        LOSSES[loss](root, name)
        root.put(b"a/1", b"after")
        watch.ends_with(DENIED)
        observer.ends_with(DENIED)
        assert json.loads(lines.read())["error"]["message"] == DENIED.message


def test_permitted_watches_of_the_stream_go_on(
    users: Users, root: AuthClient, name: str, client: Client
) -> None:
    root.auth("RoleGrantPermission", name=name, perm=Permission(key=b"x", range_end=b"\0"))
    with WatchCall(client, metadata=users.log_in(name).metadata) as watch:
        lost, kept = watch.create(b"a").watch_id, watch.create(b"x", b"\0").watch_id
        LOSSES["permission"](root, name)
        root.put(b"a", b""), root.put(b"y", b"")
        end, event = watch.take(), watch.take()
        assert (end.watch_id, end.canceled, end.cancel_reason) == (lost, True, DENIED.go_text())
        assert (event.watch_id, event.events[0].kv.key) == (kept, b"y")


def test_other_changes_and_the_end_of_the_token_end_no_watch(
    inside: Inside, users: Users, name: str, client: Client
) -> None:
    with WatchCall(client, metadata=users.log_in(name).metadata, timeout_seconds=600) as watch:
        watch.create(b"a")
        inside.skip(limits.SIMPLE_TOKEN_TTL_SECONDS + 1)
        root = users.log_in("root", "root")
        root.auth("UserChangePassword", name=name, password="new")
        users.role(f"{name}-too", ("READ", b"a", b""))
        root.auth("UserGrantRole", user=name, role=f"{name}-too")
        LOSSES["role"](root, name)
        root.auth("AuthDisable")
        watch.create(b"ab"), watch.cancel(1), watch.take()
        users.enable()
        users.log_in("root", "root").put(b"a", b"later")
        assert watch.events(1)[0].kv.value == b"later"


def test_a_loss_in_a_snapshot_ends_a_watch(inside: Inside, users: Users, name: str, client: Client) -> None:
    with WatchCall(client, metadata=users.log_in(name).metadata) as watch:
        watch.create(b"a")
        inside.call(lambda: AuthStore(inside.node.store).revoke_role(name, name))
        inside.call(inside.node.auth.reload)
        watch.ends_with(DENIED)


def test_the_other_streams_of_a_deleted_user_end(
    users: Users, root: AuthClient, name: str, client: Client
) -> None:
    root.auth("UserGrantRole", user=name, role="root")
    for number in range(16):  # more than the client reads ahead
        root.put(b"large/%d" % number, bytes(1 << 20))
    user = users.log_in(name)
    lease = user.grant(600, 0).ID
    with KeepAliveCall(client, metadata=user.metadata) as renewals, Client(users.endpoint) as other:
        renewals.renew(lease)
        trace = other.channel.unary_stream("/kvorumpb.Inspect/TraceRaft")(b"", 60, user.metadata)
        snapshot = client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", 60, user.metadata)
        next(snapshot), next(trace)
        LOSSES["user"](root, name)
        renewals.ends_with(DENIED)
        for stream in (snapshot, trace):
            with pytest.raises(grpc.RpcError, match=r"permission denied|user name not found"):
                list(stream)


def test_the_python_client_raises_the_reason(users: Users, root: AuthClient, name: str) -> None:
    with PythonClient(users.endpoint, user=name, password=name) as python, python.watch("a") as watch:
        LOSSES["permission"](root, name)
        with pytest.raises(EtcdError, match=DENIED.message):
            next(watch)


def test_a_proxy_ends_only_the_watch_of_that_user(
    users: Users, root: AuthClient, name: str, tmp_path: Path
) -> None:
    with (
        grpc_proxy(kvorum(), tmp_path, users.endpoint) as address,
        Client(address) as client,
        WatchCall(client, metadata=root.metadata) as first,
        WatchCall(client, metadata=users.log_in(name).metadata) as second,
    ):
        first.create(b"a"), second.create(b"a")
        root.put(b"a", b"before")
        first.events(1), second.events(1)
        LOSSES["permission"](root, name)
        root.put(b"a", b"after")
        assert first.events(1)[0].kv.value == b"after"
        second.ends_with(DENIED)


def test_enabling_authentication_ends_anonymous_streams(tmp_path: Path) -> None:
    with (
        running_inside(tmp_path / "d", ("--bcrypt-cost=4",)) as inside,
        closing(Users(inside.endpoint)) as users,
        Client(inside.endpoint) as client,
        WatchCall(client) as anonymous,
        open_http(inside.endpoint, "GET", "/v2/keys/a?wait=true") as poll,
    ):
        users.add("root", "root")
        anonymous.create(b"a")
        with (
            PythonClient(inside.endpoint, user="root", password="root") as python,
            python.watch("a") as watch,
        ):
            users.enable()
            users.log_in("root").put(b"a", b"later")
            assert next(watch).value == b"later"  # it has logged in
        anonymous.ends_with(errors.EtcdError(errors.UNAVAILABLE, errors.ERR_USER_EMPTY.message))
        assert poll.read() == b""


def test_long_polls_end_with_the_permissions_of_v2(tmp_path: Path) -> None:
    with running_inside(tmp_path / "d", ("--bcrypt-cost=4",)) as inside, ExitStack() as stack:

        def change(method: str, path: str, **body: Any) -> None:
            url = f"http://{inside.endpoint}/v2/{path}"
            assert http_ask(method, url, user="root:root", **body)[0] in (200, 201)

        def poll(**headers: str) -> Any:
            path = "/v2/keys/a?wait=true&stream=true"
            return stack.enter_context(open_http(inside.endpoint, "GET", path, **headers))

        guest = poll()
        change("PUT", "auth/users/root", json={"user": "root", "password": "root"})
        for name in ("kept", "revoked", "deleted"):
            change("PUT", f"auth/roles/{name}", json={"role": name, "permissions": {"kv": {"read": ["/a"]}}})
            change("PUT", f"auth/users/{name}", json={"user": name, "password": name, "roles": [name]})
        change("PUT", "auth/roles/guest", json={"role": "guest", "permissions": {"kv": {"read": ["/a"]}}})
        change("PUT", "auth/enable")
        kept, revoked, deleted = (poll(Authorization=basic(name)) for name in ("kept", "revoked", "deleted"))
        change("PUT", "keys/a", form={"value": "before"})
        assert all(b"before" in each.readline() for each in (guest, kept, revoked, deleted))
        change("PUT", "auth/users/kept", json={"user": "kept", "password": "new"})
        change("PUT", "auth/roles/revoked", json={"role": "revoked", "revoke": {"kv": {"read": ["/a"]}}})
        change("DELETE", "auth/roles/guest")
        change("DELETE", "auth/users/deleted")
        change("PUT", "keys/a", form={"value": "after"})
        assert [each.read() for each in (guest, revoked, deleted)] == [b""] * 3
        assert b"after" in kept.readline()
        change("DELETE", "auth/enable")
        change("PUT", "keys/a", form={"value": "open"})
        assert b"open" in kept.readline()


def test_the_user_of_a_certificate_keeps_a_watch_until_it_is_deleted(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair, own = authority.issue("root", common_name="root"), authority.issue("ann", common_name="ann")
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
    with (
        Member(
            kvorum(), tmp_path / "d", flags=[*flags, "--client-cert-auth"], client_scheme="https"
        ) as member,
        Client(member.endpoint, credentials=authority.credentials(pair)) as roots,
        Client(member.endpoint, credentials=authority.credentials(own)) as anns,
        WatchCall(anns) as watch,
    ):
        root = AuthClient(roots)
        for name in ("root", "ann"):
            root.auth("UserAdd", name=name, options={"no_password": True})
            root.auth("UserGrantRole", user=name, role="root")
        watch.create(b"a")
        root.auth("AuthEnable")
        root.put(b"a", b"before")
        watch.events(1)
        LOSSES["user"](root, "ann")
        watch.ends_with(DENIED)


def test_the_console_shows_the_end(users: Users, root: AuthClient, name: str) -> None:
    with (
        Console("--endpoints", users.endpoint) as console,
        console.stream("events", login=console.log_in(name, name), prefix="a") as messages,
    ):
        next(messages)
        LOSSES["permission"](root, name)
        assert list(messages)[-1]["error"] == "denied"
