"""The console refuses strangers and bad input, and has no rights of its own."""

import json
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import pytest

from kvorum.client import Client, from_key, prefix
from kvorum.console import limits, table
from tests.client.root import enable_root
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

CALLS: Final = ("clusters", "about", "login", "logout", *table.READS, *table.WRITES, *table.FILES)
PUT: Final = json.dumps({"key": "a", "value": "b", "mod_revision": 0}).encode()


@pytest.fixture(scope="module")
def alone() -> Iterator[Console]:
    """A console without a cluster."""
    with Console("--endpoints=127.0.0.1:1", "--command-timeout=2s") as started:
        yield started


def refusal(console: Console, path: str, body: bytes, headers: dict[str, str]) -> tuple[int, str]:
    with console.request("POST", path, body, headers) as response:
        return response.status, json.load(response)["error"]


@pytest.mark.parametrize("name", CALLS)
def test_each_call_needs_the_access_key(name: str, alone: Console) -> None:
    for headers in ({}, {"Authorization": "Bearer "}, {"Authorization": "Bearer \xff"}):
        assert refusal(alone, f"/console/api/{name}", PUT, headers) == (401, "access")


@pytest.mark.parametrize("path", ["/console/%61pi/put", "/console%2fapi/put", "http://x/console/api/put"])
def test_another_spelling_of_a_path_needs_it_too(path: str, alone: Console) -> None:
    assert refusal(alone, path, PUT, {}) == (401, "access")


@pytest.mark.parametrize("origin", ["https://example.org", "http://127.0.0.1:1", "null", ""])
def test_a_foreign_page_is_refused_even_with_the_key(origin: str, alone: Console) -> None:
    assert refusal(alone, "/console/api/put", PUT, alone.headers | {"Origin": origin}) == (403, "origin")


def test_only_the_files_of_the_pages_are_served(alone: Console) -> None:
    statuses = {
        "/": 302,
        "/console": 302,
        "/console/": 200,
        "/console/app.js": 200,
        "/console/server.py": 404,
    }
    for path, status in (statuses | {"/console/..%2fserver.py": 307, "/console/..\\server.py": 404}).items():
        with alone.request("GET", path) as response:
            assert response.status == status, path
            assert response.headers["Content-Security-Policy"].startswith("default-src 'none';")
            assert "Access-Control-Allow-Origin" not in response.headers


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xff",
        b"[]",
        b"[" * 100_000,
        b'{"key": 1, "value": "", "mod_revision": 0}',
        b'{"key": "", "value": "", "mod_revision": 0}',
        b'{"key": "\\u0100", "value": "", "mod_revision": 0}',
        b'{"key": "a", "mod_revision": 0}',
        b'{"key": "a", "value": ""}',
        b'{"key": "a", "value": "", "mod_revision": -1}',
        b'{"key": "a", "value": "", "mod_revision": true}',
        b'{"key": "a", "value": "", "mod_revision": 9223372036854775808}',
        b'{"key": "a", "value": "", "mod_revision": %b}' % (b"9" * 10_000),
    ],
    ids=lambda body: repr(body[:60]),
)
def test_a_malformed_call_is_refused(body: bytes, alone: Console) -> None:
    assert refusal(alone, "/console/api/put", body, alone.headers) == (400, "invalid")


def test_connections_are_limited() -> None:
    def is_served(connection: socket.socket) -> bool:
        with suppress(ConnectionError):
            connection.sendall(b"HEAD /console/ HTTP/1.1\r\nHost: x\r\n\r\n")
            return connection.recv(4) == b"HTTP"
        return False

    with Console() as console, ExitStack() as held:
        host, _, port = console.authority.partition(":")

        def connect() -> socket.socket:
            return held.enter_context(socket.create_connection((host, int(port)), 30))

        assert all(is_served(connect()) for _ in range(limits.CONNECTIONS - 5))
        console.process.send_signal(signal.SIGSTOP)  # it accepts the next ones together
        burst = [connect() for _ in range(20)]
        console.process.send_signal(signal.SIGCONT)
        assert sum(map(is_served, burst)) == 5
        held.close()
        wait_until(lambda: is_served(connect()), "a free connection")


def test_a_write_that_was_not_sent_differs_from_one_without_an_answer(kvorum: Member, alone: Console) -> None:
    with pytest.raises(RefusedCallError, match=r"503 unavailable: .*connection refused"):
        alone.call("put", key="a", value="b", mod_revision=0)
    with Console("--endpoints", kvorum.endpoint, "--command-timeout=2s") as console:
        console.call("get", key="a")
        kvorum.pause()
        with pytest.raises(RefusedCallError, match="503 uncertain"):
            console.call("put", key="a", value="b", mod_revision=0)


def test_a_read_only_console_changes_nothing(member: Member, client: Client) -> None:
    revision = client.put("colour", "green").revision
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        for name in ("put", "delete"):
            with pytest.raises(RefusedCallError, match="403 read_only"):
                console.call(name, key="colour", value="red", mod_revision=revision)
        assert console.call("get", key="colour")["kv"]["value"] == "green"


@pytest.fixture(scope="module", params=process.RELEASES)
def guarded(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Console]:
    """The console of a member with users. Its environment has root's password, which it must not use."""
    directory = tmp_path_factory.mktemp("guarded") / "member.etcd"
    with Member(request.param(), directory, flags=["--bcrypt-cost=4"]) as member:
        with Client(member.endpoint) as client:
            client.put("app/colour", "green")
            client.put("secret", "42")
            client.roles.add("reader")
            client.roles.grant("reader", prefix("app/"), "read")
            client.roles.grant("reader", from_key("x"), "readwrite")
            client.roles.grant("reader", "inbox", "write")
            client.users.add("ada", "pässword")
            client.users.grant("ada", "reader")
        enable_root(member.endpoint)
        with Console("--endpoints", member.endpoint, env={"ETCDCTL_USER": "root:secret"}) as started:
            yield started


def test_keys_need_a_login(guarded: Console) -> None:
    with pytest.raises(RefusedCallError, match="401 login"):
        guarded.call("get", key="secret")
    with pytest.raises(RefusedCallError, match="401 login"):
        guarded.call("get", key="secret", login="made-up")
    with pytest.raises(RefusedCallError, match="401 login: etcdserver: authentication failed"):
        guarded.log_in("root", "wrong")
    assert guarded.call("changes", prefix="")["error"] in ("login", "denied")  # releases differ


def test_each_login_has_the_permissions_of_its_user(guarded: Console) -> None:
    root, ada = guarded.log_in("root", "secret"), guarded.log_in("ada", "pässword")
    assert guarded.call("about", login=ada)["user"] == "ada"
    assert guarded.call("get", key="secret", login=root)["kv"]["value"] == "42"
    assert guarded.call("list", prefix="app/", separator="/", login=ada)["rows"] == [{"key": "app/colour"}]
    for name in ("get", "history", "list", "put", "delete"):
        with pytest.raises(RefusedCallError, match="403 denied"):
            guarded.call(
                name, key="secret", prefix="", separator="", value="", revision=0, mod_revision=3, login=ada
            )
    assert guarded.call("changes", prefix="", login=ada)["error"] == "denied"
    assert guarded.call("readable", login=ada)["ranges"] == [
        {"start": "app/", "end": "app0", "is_prefix": True},
        {"start": "x", "end": "\0", "is_prefix": False},
    ]


def test_a_logout_ends_the_calls_of_its_login(guarded: Console) -> None:
    login = guarded.log_in("root", "secret")
    with guarded.stream("changes", prefix="", login=login) as messages:
        assert "since" in next(messages)
        guarded.call("logout", login=login)
        assert "error" in list(messages)[-1]
    with pytest.raises(RefusedCallError, match="401 login: the login has ended"):
        guarded.call("get", key="secret", login=login)


def test_too_many_logins_end_the_oldest(guarded: Console) -> None:
    oldest, second, *_ = [guarded.log_in("root", "secret") for _ in range(limits.LOGINS + 1)]
    assert guarded.call("about", login=second)["user"] == "root"
    with pytest.raises(RefusedCallError, match="401 login"):
        guarded.call("about", login=oldest)


def test_a_cluster_that_asks_for_certificates(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    own = authority.issue("member")
    flags = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    with (
        Member(process.kvorum(), tmp_path / "member.etcd", flags=flags, client_scheme="https") as member,
        Console("--endpoints", member.endpoint, *authority.ctl_flags(authority.issue("console"))) as console,
    ):
        assert console.call("put", key="a", value="b", mod_revision=0) == {"revision": 2}
        assert console.call("members")["members"][0]["status"]["is_leader"]
