"""After v2's ``auth enable``, a client without credentials gets only what the role guest was granted."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from kvorum import errors
from kvorum.client import AuthenticationError, Client
from tests.state.auth.users import Users, http_ask
from tests.support import process
from tests.support.client import Client as RawClient
from tests.support.client import refused_with
from tests.support.clients.streams import WatchCall
from tests.support.cluster import forming
from tests.support.inside import Inside, running_inside

FLAGS = ("--bcrypt-cost=4", "--enable-v2")
ALL = {"kv": {"read": ["/*"], "write": ["/*"]}}


def as_root(endpoint: str, method: str, path: str, **body: Any) -> int:
    return http_ask(method, f"http://{endpoint}/v2/auth/{path}", json=body or None, user="root:root")[0]


def enable(endpoint: str) -> None:
    assert as_root(endpoint, "PUT", "users/root", user="root", password="root") == 201
    assert as_root(endpoint, "PUT", "enable") == 200


def anonymous_statuses(endpoint: str) -> list[int]:
    """Return the statuses of a read and a write of v2 keys."""
    return [http_ask(method, f"http://{endpoint}/v2/keys/k?value=v")[0] for method in ("GET", "PUT")]


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    with running_inside(tmp_path / "d", FLAGS) as running:
        yield running


@pytest.fixture
def users(inside: Inside) -> Iterator[Users]:
    with closing(Users(inside.endpoint)) as users:
        yield users


def test_a_guest_has_only_what_was_granted(inside: Inside, users: Users) -> None:
    enable(inside.endpoint)

    def change(**body: Any) -> int:
        return as_root(inside.endpoint, "PUT", "roles/guest", role="guest", **body)

    assert anonymous_statuses(inside.endpoint) == [401, 401]
    for permissions in ({"kv": {"write": ["/*"]}}, {"kv": {"read": ["/*"]}}, ALL):  # as scripts for etcd do
        assert change(revoke=permissions) == 200
    assert change(grant={"kv": {"read": ["/*"]}}) == 200
    assert anonymous_statuses(inside.endpoint) == [404, 401]
    with refused_with(errors.ERR_USER_EMPTY()):
        users.anonymous.range(b"k")
    assert change(grant={"kv": {"write": ["/*"]}}) == 200
    assert anonymous_statuses(inside.endpoint) == [404, 201]
    users.anonymous.put(b"k", b"v")
    assert as_root(inside.endpoint, "DELETE", "roles/guest") == 200
    assert anonymous_statuses(inside.endpoint) == [401, 401]
    with refused_with(errors.ERR_USER_EMPTY()):
        users.anonymous.range(b"k")


def test_v3_stays_closed_when_the_v2_api_is_turned_off(tmp_path: Path) -> None:
    with running_inside(tmp_path, FLAGS) as first:
        enable(first.endpoint)
    with running_inside(tmp_path, ["--enable-v2=false"]) as inside, closing(Users(inside.endpoint)) as users:
        with refused_with(errors.ERR_USER_EMPTY()):
            users.anonymous.put(b"k", b"v")
        with RawClient(inside.endpoint) as client, refused_with(errors.ERR_PERMISSION_DENIED()):
            client.member_add("http://127.0.0.1:1", learner=True)
        users.log_in("root", "root").put(b"k", b"v")


def test_a_token_lasts_as_long_as_the_password_and_the_role(inside: Inside, users: Users) -> None:
    enable(inside.endpoint)

    def change(**body: Any) -> None:
        assert as_root(inside.endpoint, "PUT", "users/ada", user="ada", **body) in (200, 201)

    change(password="ada")
    for name, password in (("ada", "ada"), ("root", "wrong"), ("nobody", "x")):
        with refused_with(errors.ERR_AUTH_FAILED()):
            users.log_in(name, password)
    change(grant=["root"])
    for loss in ({"password": "ada"}, {"revoke": ["root"]}):
        ada = users.log_in("ada", "ada")
        ada.put(b"k", b"v")
        change(**loss)
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            ada.range(b"k")
    for forged in ("", "-", "ff-", b"root".hex(), b"root".hex() + users.token_of("ada")[6:]):
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            users.with_metadata("token", forged).range(b"k")


def test_an_open_watch_ends_unless_its_client_can_log_in(inside: Inside) -> None:
    with (
        closing(RawClient(inside.endpoint)) as raw,
        WatchCall(raw) as anonymous,
        Client(inside.endpoint, user="root", password="root") as root,
        root.watch("a") as watch,
    ):
        anonymous.create(b"a")
        enable(inside.endpoint)
        root.put("a", "later")
        assert next(watch).value == b"later"
        anonymous.ends_with(errors.EtcdError(errors.UNAVAILABLE, errors.ERR_USER_EMPTY.message))


def test_the_root_of_v2_manages_the_cluster_until_v3_has_its_own(inside: Inside) -> None:
    enable(inside.endpoint)
    with Client(inside.endpoint, user="root", password="root") as root:
        root.members.add(["http://127.0.0.1:1"], learner=True)
        root.users.add("root", "of v3")
        root.users.grant("root", "root")
        root.users.enable_auth()
        with pytest.raises(AuthenticationError):
            root.put("a", "1")


@pytest.mark.long
def test_members_of_etcd_agree_and_a_restart_opens_nothing(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum(), process.kvorum(), process.etcd34()], FLAGS) as cluster:
        first, second, etcd = cluster.members
        enable(first.endpoint)
        assert http_ask("GET", f"{etcd.url}/v2/keys/?quorum=true", user="root:root")[0] == 200
        assert anonymous_statuses(etcd.endpoint) == [401, 401]
        assert http_ask("GET", f"{second.url}/v2/keys/?quorum=true")[0] == 401
        second.restart()
        with closing(Users(first.endpoint)) as here:
            here.log_in("root")
            with closing(here.at(second.endpoint)) as there:
                there.log_in("root").range(b"k", serializable=True)
                with refused_with(errors.ERR_USER_EMPTY()):
                    there.anonymous.range(b"k")
