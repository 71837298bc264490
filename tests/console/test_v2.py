"""Keys of the v2 API, with each server that has it."""

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path

import pytest

from kvorum.console import limits
from tests.conftest import StartMember
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, RefusedCallError
from tests.support.clients.v2_keys import enable_v2_users, v2_get, v2_set
from tests.support.process import Member

pytestmark = pytest.mark.long

FLAGS = ("--enable-v2", "--bcrypt-cost=4", "--unsafe-no-fsync")


@pytest.fixture(
    scope="module",
    params=[process.kvorum, process.etcd, pytest.param(process.etcd34, marks=pytest.mark.slow)],
)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(request.param(), tmp_path_factory.mktemp("v2") / "member.etcd", flags=FLAGS) as started:
        yield started


@pytest.fixture(scope="module")
def v2(server: Member) -> Iterator[Console]:
    """A console whose first endpoint accepts connections, and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoints = f"127.0.0.1:{silent.getsockname()[1]},{server.endpoint}"
        with Console("--endpoints", endpoints) as started:
            yield started


def test_writes_compare_the_index(server: Member, v2: Console) -> None:
    v2.call("v2_put", key="/k", value="ä&ttl=1;+%\r\n".encode(), modified=0, ttl=900)
    node = v2.call("v2_node", key="/k")["node"]
    assert node["value"].encode("latin-1").decode() == v2_get(server, "/k")["value"] == "ä&ttl=1;+%\r\n"
    assert 600 < node["ttl"] <= 900
    v2.call("v2_put", key="/k", value="", modified=node["modified"])
    for name, index in (("v2_put", 0), ("v2_put", node["modified"]), ("v2_delete", node["modified"])):
        with pytest.raises(RefusedCallError, match="409 conflict"):
            v2.call(name, key="/k", value="late", modified=index)
    node = v2.call("v2_node", key="/k")["node"]
    assert (node["value"], node["ttl"]) == ("", None)
    with pytest.raises(RefusedCallError, match="409 conflict"):
        v2.call("v2_delete", key="/k", is_directory=True, modified=node["modified"])
    v2.call("v2_delete", key="/k", modified=node["modified"])
    assert v2.call("v2_node", key="/k") == {"node": None}


def test_a_directory_is_followed_and_keeps_its_entries_unless_asked(server: Member, v2: Console) -> None:
    v2.call("v2_put", key="/d", is_directory=True, modified=0)
    with v2.stream("v2_node", key="/d/") as messages:
        index = next(messages)["node"]["modified"]
        v2_set(server, "/d/new", value="v")
        assert any(message["count"] == 1 for message in islice(messages, 5))
    with pytest.raises(RefusedCallError, match="Directory not empty"):
        v2.call("v2_delete", key="/d/", is_directory=True, modified=index)
    with pytest.raises(RefusedCallError, match="409 conflict"):
        v2.call("v2_delete", key="/d/", is_directory=True, modified=index - 1, recursive=True)
    v2.call("v2_delete", key="/d/", is_directory=True, modified=index, recursive=True)
    assert v2_get(server, "/d") is None


def test_a_key_ends_with_the_first_directory_above_it(server: Member, v2: Console) -> None:
    for path, ttl in (("/a", 5000), ("/a/b", 900), ("/a/b/c", 7000)):
        v2_set(server, path, dir="true", ttl=ttl)
    v2_set(server, "/a/b/c/k", value="v")
    above = v2.call("v2_node", key="/a/b/c/k")["above"]
    assert (above["path"], 600 < above["ttl"] <= 900) == ("/a/b/", True)
    assert v2.call("v2_node", key="/a/")["above"] is None


def test_the_ttl_of_a_directory_is_set_changed_and_removed(server: Member, v2: Console) -> None:
    v2_set(server, "/timed/k", value="v")
    for ttl in (900, 5000, None):
        node = v2.call("v2_node", key="/timed/")["node"]
        shown = {"modified": node["modified"], "expiration": node["expiration"] or ""}
        fields = shown | {"key": "/timed/", "is_directory": True, "value": "", "ttl": ttl, "seconds": 99}
        assert v2.call("v2_outcome", **fields) == {"outcome": "open"}
        if server.program == process.etcd():
            with pytest.raises(RefusedCallError, match="refused: this release of etcd cannot"):
                v2.call("v2_put", **fields)
            return
        v2.call("v2_put", **fields)
        assert v2.call("v2_outcome", **fields) == {"outcome": "written"}
        assert v2.call("v2_outcome", **fields | {"ttl": 2000}) == {"outcome": "unknown"}
        with pytest.raises(RefusedCallError, match="409 conflict"):
            v2.call("v2_put", **fields)
    node = v2_get(server, "/timed/k")
    with pytest.raises(RefusedCallError, match="409 conflict"):
        v2.call("v2_put", key="/timed/k", is_directory=True, expiration="", modified=node["modifiedIndex"])
    assert v2_get(server, "/timed/k")["value"] == "v"


def test_a_listing_that_is_too_long_is_cut_between_entries(server: Member, v2: Console) -> None:
    value = ',{"key":"' + "<" * (limits.HTTP_BYTES // 15)  # JSON has six bytes for each
    for name in "cba":
        v2_set(server, f"/huge/{name}", value=value, noValueOnSuccess="true")
    found = v2.call("v2_node", key="/huge/", offset=1000)
    assert found["is_cut"]
    shown = [(row["name"], row["size"], row["value"]) for row in found["rows"]]
    assert shown == [(name, len(value), value[: limits.PREVIEW_BYTES]) for name in "ab"]


def test_a_hostile_key_is_only_a_key(server: Member, v2: Console) -> None:
    names = sorted(
        ["%2e%2e", "..%2f..%2fmembers", "a?dir=true", "a#b", "..\\..", "a HTTP\r\nX: y\r\n\r\n", "\0", "..;"]
    )
    for name in names:
        v2.call("v2_put", key=f"/odd/{name}", value=name, modified=0)
        assert v2_get(server, f"/odd/{name}")["value"] == name
    assert [row["name"] for row in v2.call("v2_node", key="/odd")["rows"]] == names
    for key in (
        "/../members",
        "/a/../../auth/enable",
        "/..",
        "/../",
        "/.",
        "//",
        "/a//b",
        "x",
        "/" + "k" * 5000,
    ):
        assert v2.call("v2_node", key=key)["error"] == "invalid"
        for name in ("v2_put", "v2_delete"):
            with pytest.raises(RefusedCallError, match="400 invalid"):
                v2.call(name, key=key, value="", modified=1)


def test_values_that_the_api_would_damage_are_refused(v2: Console) -> None:
    for value in (b"\xff", b"x" * (limits.V2_VALUE_BYTES + 1)):
        with pytest.raises(RefusedCallError, match="400 invalid"):
            v2.call("v2_put", key="/refused", value=value, modified=0)


def test_each_call_has_the_permissions_of_its_v2_user(server: Member, start_member: StartMember) -> None:
    guarded = start_member(server.program, flags=FLAGS)
    enable_v2_users(guarded)
    with Console("--endpoints", guarded.endpoint) as own:
        own.call("v2_put", key="/app/k", value="v", modified=0, user="ada", password="sécret")
        assert own.call("v2_node", key="/app/", user="ada", password="sécret")["count"] == 1
        own.call("v2_put", key="/app/d/k", value="v", modified=0, user="ada", password="sécret")
        assert not own.call("v2_node", key="/app/d/k", user="ada", password="sécret")["is_above_denied"]
        for user in (None, "ada", "", "../../1/app/k"):
            assert own.call("v2_node", key="/app/", user=user, password="wrong")["error"] == "denied"
        with pytest.raises(RefusedCallError, match="403 denied"):
            own.call("v2_put", key="/k", value="v", modified=0, user="ada", password="sécret")


def test_a_member_without_the_api_is_recognised(member: Member, console: Console) -> None:
    expected = None if member.program == process.kvorum() else "no_v2"
    assert console.call("v2_node", key="/").get("error") == expected


def test_a_write_is_neither_redirected_nor_repeated() -> None:
    redirect = b"HTTP/1.1 307 Moved\r\nLocation: /v2/members\r\nContent-Length: 0\r\n\r\n"
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        Console("--endpoints", f"127.0.0.1:{listener.getsockname()[1]}") as own,
        ThreadPoolExecutor(1) as pool,
    ):
        listener.settimeout(60)
        for response, error in (
            (redirect, "refused: HTTP status 307"),
            (b"", "uncertain"),
            (b"?", "uncertain"),
        ):
            called = pool.submit(own.call, "v2_delete", key="/k", modified=1)
            with listener.accept()[0] as connection:
                assert connection.recv(4096).startswith(b"DELETE /v2/keys/k?prevIndex=1&")
                connection.sendall(response)
            assert error in str(called.exception())
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.mark.slow
def test_http_requests_use_and_check_certificates(server: Member, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("both")
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
    with Member(
        server.program, tmp_path / "d", flags=[*FLAGS, *flags, "--client-cert-auth"], client_scheme="https"
    ) as secured:
        own_flags = (f"--endpoints={secured.url}", f"--cert={pair.cert}", f"--key={pair.key}")
        with Console(*own_flags, f"--cacert={authority.path}") as own:
            own.call("v2_put", key="/k", value="v", modified=0)
        with Console(*own_flags) as own:
            assert "signed by unknown authority" in own.call("v2_node", key="/k")["message"]
