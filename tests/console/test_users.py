"""Users, roles, permissions, and the check of a user's access."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import Any

import pytest

from kvorum.client import Client, EtcdError, KeyRange, PermissionDeniedError, Tls, prefix
from kvorum.client.admin import Access
from kvorum.client.keys import intended
from kvorum.console import limits
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.go_strings import with_bytes
from tests.console.operating import CHEAP_PASSWORDS, enable_reader
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member

pytestmark = pytest.mark.long


@pytest.fixture(scope="module", params=process.RELEASES)
def guarded(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    """A member that checks permissions. Each test adds users and roles with names of its own."""
    with Member(
        request.param(), tmp_path_factory.mktemp("users") / "member.etcd", flags=CHEAP_PASSWORDS
    ) as member:
        enable_reader(member.endpoint)
        yield member


@pytest.fixture(scope="module")
def own(guarded: Member) -> Iterator[Console]:
    with Console("--endpoints", guarded.endpoint) as console:
        yield console


@pytest.fixture
def root(guarded: Member) -> Iterator[Client]:
    with Client(guarded.endpoint, user="root", password="secret") as client:
        yield client


def previewed(call: Callable[..., Any], name: str, **fields: object) -> None:
    call(name, shown=call("preview_access", change=name, **fields)["digest"], **fields)


def is_permitted(attempt: Callable[[], object]) -> bool:
    with suppress(PermissionDeniedError):
        attempt()
        return True
    return False


@pytest.mark.parametrize("seed", range(6))
def test_the_check_agrees_with_the_member(seed: int, guarded: Member, own: Console, root: Client) -> None:
    random, user = Random(seed), f"random{seed}"
    keys = [bytes(key) for size in (1, 2) for key in product(b"\0a\xff", repeat=size)]
    accesses: list[Access] = ["read", "write", "readwrite"]
    root.users.add(user, "secret")
    for role in (f"{user}a", f"{user}b"):
        root.roles.add(role)
        root.users.grant(user, role)
        for start in random.choices([b"", *keys], k=3):
            end = random.choice([b"", b"\0", prefix(start).end, *random.sample(keys, 2)])
            with suppress(EtcdError):  # some releases refuse a range without keys
                root.roles.grant(role, intended(KeyRange(start, end)), random.choice(accesses))
    login = own.log_in(user, "secret")
    with Client(guarded.endpoint, user=user, password="secret") as client:
        for key in keys:
            found = own.call("check_access", login=login, user=user, key=key)
            assert bool(found["read"]) == is_permitted(partial(client.get, key)), key
            assert bool(found["write"]) == is_permitted(partial(client.put, key, "")), key


def test_the_check_names_the_role_and_the_permission(own: Console) -> None:
    check = partial(own.call, "check_access", login=own.log_in("root", "secret"), key="app/x")
    reason = {"role": "reader", "kind": "prefix", "start": "app/", "end": "app0"}
    assert check(user="ann") == {"read": [reason], "write": []}
    assert [(one["role"], one["kind"]) for one in check(user="root")["write"]] == [("root", "all")]
    with pytest.raises(RefusedCallError, match="user name not found"):
        check(user="missing")


def test_a_user_without_the_role_root_sees_only_itself(own: Console) -> None:
    call = partial(own.call, login=own.log_in("ann", "secret"))
    found = call("users")
    assert (found["is_enabled"], found["may_change"], found["roles"]) == (True, False, ["reader"])
    assert found["users"] == [{"name": "ann", "cells": [True], "role_count": 1}]
    for name in ("check_access", "grant_role", "change_password"):
        with pytest.raises(RefusedCallError, match="403 denied"):
            call(name, user="root", role="root", key="a", password="mine")
    with pytest.raises(RefusedCallError, match="401 login"):
        own.call("users")


def test_the_pages_learn_what_a_user_may_do(own: Console, root: Client) -> None:
    def limits_of(user: str) -> object:
        about = own.call("about", login=user and own.log_in(user, "secret"))
        return about["lacks_root"], about["writable"]

    root.users.add("writer", "secret")
    root.roles.add("writer")
    root.roles.grant("writer", prefix("w/"), "write")
    for role in ("reader", "writer"):
        root.users.grant("writer", role)
    assert limits_of("writer") == (True, [{"start": "w/", "end": "w0"}])
    assert limits_of("ann") == (True, [])
    assert limits_of("root") == limits_of("") == (False, None)


def test_authentication_may_be_off(console: Console) -> None:
    found = console.call("users")
    assert (found["is_enabled"], found["may_change"], found["users"]) == (False, True, [])


def test_users_and_roles_are_changed(own: Console, root: Client) -> None:
    call = partial(own.call, login=own.log_in("root", "secret"), user="zoë".encode(), role="new")
    call("add_user", password="first")
    own.log_in("zoë", "first")
    call("change_password", password="sécond")
    own.log_in("zoë", "sécond")
    call("add_role")
    call("grant_role")
    assert root.users.roles("zoë") == ["new"]
    for name in ("revoke_role", "delete_role"):
        previewed(call, name)
        assert root.users.roles("zoë") == []
    previewed(call, "delete_user")
    assert not {"zoë", "new"} & {*root.users.list(), *root.roles.list()}


def test_a_narrower_permission_replaces_the_old_one(own: Console, root: Client) -> None:
    call = partial(own.call, login=own.log_in("root", "secret"), role="narrow", roles_filter="narrow")
    root.roles.add("narrow")
    kinds = ["all", "key", "from", "prefix", "range"]
    for access in ("readwrite", "read"):
        for kind in kinds:
            previewed(call, "set_permission", kind=kind, start="a", end="x", access=access)
    assert [one.access for one in root.roles.permissions("narrow")] == ["read"] * len(kinds)
    ranges = call("users")["ranges"]
    assert [(one["kind"], one["cells"]) for one in ranges] == [(kind, ["read"]) for kind in kinds]
    for one in ranges:
        previewed(call, "set_permission", access="none", **one)
    assert not root.roles.permissions("narrow")


def test_access_is_taken_only_as_it_was_shown(own: Console, root: Client) -> None:
    call = partial(own.call, login=own.log_in("root", "secret"), user="loser", role="lost")
    root.users.add("loser", None)
    root.roles.add("lost")
    for role in ("reader", "lost"):
        root.users.grant("loser", role)
    keys = {"kind": "prefix", "start": "app/", "access": "read"}
    afters = {"set_permission": "none", "revoke_role": "read", "delete_role": "none", "delete_user": "none"}
    for name, after in afters.items():
        root.roles.grant("lost", prefix("app/"), "readwrite")
        shown = call("preview_access", change=name, **keys)
        assert [(one["before"], one["after"]) for one in shown["ranges"]] == [("readwrite", after)]
        assert shown["users"] == (["loser"] if name == "delete_role" else [])
        root.roles.grant("lost", prefix("app/"), "read")
        with pytest.raises(RefusedCallError, match="409 outdated"):
            call(name, shown=shown["digest"], **keys)
    assert root.users.roles("loser") == ["lost", "reader"]


def test_a_user_without_a_password_does_not_seem_to_get_one(own: Console) -> None:
    call = partial(own.call, login=own.log_in("root", "secret"), user="certified")
    call("add_user")
    with pytest.raises(RefusedCallError, match=r"502 refused: .*added without a password"):
        call("change_password", password="new")


def test_nor_while_authentication_is_off(console: Console, client: Client) -> None:
    is_old = client.maintenance.status().version.startswith("3.4.")
    client.users.add("with", "old")
    client.users.add("without", None)
    try:
        with pytest.raises(RefusedCallError, match="does not tell" if is_old else "added without a password"):
            console.call("change_password", user="without", password="new")
        assert is_old or console.call("change_password", user="with", password="new") == {}
    finally:
        for user in ("with", "without"):
            client.users.remove(user)


def test_requests_that_harm_some_releases_are_not_sent(own: Console) -> None:
    call = partial(own.call, login=own.log_in("root", "secret"))
    for attempt in (
        partial(call, "add_user", user="x" * 40_000),
        partial(call, "add_role", role="x" * 40_000),
        partial(call, "change_password", user="ann", password=""),
        partial(call, "set_permission", role="reader", kind="range", start="b", end="a", access="read"),
        partial(call, "set_permission", role="reader", kind="prefix", start="", access="read"),
    ):
        with pytest.raises(RefusedCallError, match="400 invalid"):
            attempt()


def test_only_the_shown_users_are_read(own: Console, root: Client) -> None:
    names = [f"many{number:03}" for number in range(2 * limits.USERS + 1)]
    for name in names:
        root.users.add(name, None)
    login, before = own.log_in("root", "secret"), root.maintenance.status().raft_index
    found = own.call("users", login=login, users_filter="many", users_start=limits.USERS)
    assert [user["name"] for user in found["users"]] == names[limits.USERS : -1]
    assert found["parts"]["users"]["total"] == len(names)
    assert root.maintenance.status().raft_index - before < len(names)


def test_etcd_can_have_a_name_that_is_not_utf8(etcd: Member) -> None:
    with Client(etcd.endpoint) as client, Console("--endpoints", etcd.endpoint) as console:
        client.call("Auth/RoleAdd", with_bytes(pb.AuthRoleAddRequest)(name=b"a\xff"), pb.AuthRoleAddResponse)
        assert console.call("users")["roles"] == ["root", "a\xff"]
        previewed(console.call, "delete_role", role=b"a\xff")
        assert not client.roles.list()


def test_a_certificate_of_root_does_not_hide_that_authentication_is_on(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("root", common_name="root")
    flags = [
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
        f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    ]
    with (
        Member(process.kvorum(), tmp_path / "member.etcd", flags=flags, client_scheme="https") as member,
        Client(member.url, tls=Tls(str(authority.path), str(pair.cert), str(pair.key))) as client,
        Console("--endpoints", member.url, *authority.ctl_flags(pair)) as console,
    ):
        console.call("add_user", user="root")
        console.call("grant_role", user="root", role="root")
        client.users.enable_auth()
        assert console.call("users")["is_enabled"]
