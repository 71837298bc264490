"""The console that a member serves on its client port."""

import json
import os
import pty
import shutil
import socket
import subprocess
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, chdir, closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Final

import psutil
import pytest

from kvorum.client import Client
from kvorum.console import limits
from kvorum.runtime.memory import SHARES
from tests.client.root import enable_root
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import RefusedCallError, ServedConsole, console_of, has_ended
from tests.support.cluster import forming
from tests.support.inside import running_inside
from tests.support.process import Member
from tests.support.waiting import wait_until

BROWSER: Final = {"Accept": "text/html,*/*", "Accept-Language": "en"}
PUT: Final = json.dumps({"key": "a", "value": "b", "mod_revision": 0}).encode()


def status(console: ServedConsole, path: str, headers: dict[str, str] = BROWSER) -> int:
    with console.request("GET", path, headers=headers) as response:
        return response.status


def console_processes(parent: int) -> list[psutil.Process]:
    children = (child.as_dict(["pid", "cmdline"]) for child in psutil.Process(parent).children())
    return [psutil.Process(one["pid"]) for one in children if "console.process" in str(one["cmdline"])]


def folder_of(child: psutil.Process) -> Path:
    """Return the folder with the sockets of a console's process."""
    return next(Path(word).parent for word in child.cmdline() if word.endswith("/member"))


def test_only_browsers_are_led_to_the_console(kvorum: Member) -> None:
    console = console_of(kvorum)
    assert json.loads(kvorum.wait_log("serving the console"))["address"] == console.address
    assert [status(console, "/", headers) for headers in (BROWSER, {"Accept": "*/*"})] == [302, 404]
    assert [status(console, path) for path in ("/console", "/other")] == [302, 404]
    assert not console_processes(kvorum.pid)
    with console.request("GET", "/console/", headers=BROWSER) as response:
        assert b"app.js" in response.read()
        assert response.headers["Content-Security-Policy"].startswith("default-src 'none'")
        assert "Access-Control-Allow-Origin" not in response.headers


@pytest.mark.long
def test_a_terminal_gets_the_address(tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "member.etcd", flags=["--log-format=console"])
    ours, theirs = pty.openpty()
    with open(ours) as terminal, subprocess.Popen(member.command(), stderr=theirs) as running:
        os.close(theirs)
        try:
            line = next(line for line in terminal if line.startswith("Open"))
        finally:
            running.kill()
    assert line == f"Open the console in a browser: {member.url}/console/\n"


@pytest.mark.parametrize(
    ("flags", "on_loopback", "elsewhere"),
    [
        ((), 200, 404),
        (("--console",), 200, 200),
        (("--console=false",), 404, 404),
        (("--enable-grpc-gateway=false",), 404, 404),
        (("--enable-grpc-gateway=false", "--console"), 200, 200),
    ],
)
@pytest.mark.long
def test_the_flag_decides(flags: tuple[str, ...], on_loopback: int, elsewhere: int, tmp_path: Path) -> None:
    """A Unix socket stands for the other listeners, because tests open no port to the network."""
    member = Member(process.kvorum(), tmp_path / "member.etcd")
    member.flags = (f"--listen-client-urls={member.url},unix://other:1", *flags)
    with member, socket.socket(socket.AF_UNIX) as other, chdir(tmp_path):
        assert status(console_of(member), "/console/") == on_loopback
        other.connect("other:1")
        other.sendall(b"GET /console/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert int(other.recv(1000).split()[1]) == elsewhere


def test_other_pages_cannot_write(start_member: Callable[..., Member]) -> None:
    console = console_of(start_member(process.kvorum(), flags=["--cors=http://friend.example:81"]))
    for headers, expected in (
        ({"Origin": "http://friend.example:81"}, 403),
        ({"Origin": "http://127.0.0.1:8000", "X-Forwarded-Host": "127.0.0.1:8000"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": "http://rebound.example", "Host": "rebound.example"}, 403),
        ({"Origin": f"http://{console.authority}"}, 200),
    ):
        with console.request("POST", "/console/api/put", PUT, headers) as response:
            assert response.status == expected, headers


def test_it_reaches_v2_keys_despite_a_whitelist_of_hosts(start_member: Callable[..., Member]) -> None:
    console = console_of(start_member(process.kvorum(), flags=["--enable-v2", "--host-whitelist=127.0.0.1"]))
    console.call("v2_put", key="/a", value="b", modified=0)
    assert status(console, "/console/", {"Host": "localhost"}) == 421


def test_it_has_only_the_rights_of_its_user(kvorum: Member) -> None:
    enable_root(kvorum.endpoint)
    console, value = console_of(kvorum), "\xff" * 1_000_000
    with pytest.raises(RefusedCallError, match="401 login"):
        console.call("get", key="a")
    login = console.log_in("root", "secret")
    console.call("put", key="a", value=value, mod_revision=0, login=login)
    assert console.call("get", key="a", login=login)["kv"]["value"] == value


def test_it_can_be_read_only(start_member: Callable[..., Member]) -> None:
    console = console_of(start_member(process.kvorum(), flags=["--console-read-only"]))
    with pytest.raises(RefusedCallError, match="403 read_only"):
        console.call("put", key="a", value="b", mod_revision=0)


def test_it_works_on_a_port_that_asks_for_certificates(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    own = authority.issue("member")
    flags = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    with Member(process.kvorum(), tmp_path / "member.etcd", flags=flags, client_scheme="https") as member:
        context = authority.context(authority.issue("browser"))
        with urllib.request.urlopen(f"{member.url}/console/api/put", PUT, context=context) as response:
            assert json.load(response) == {"revision": 2}
        command = json.loads(member.wait_log("the console needs a client certificate"))["command"]
        assert command.startswith(f"kvorum console --endpoints {member.url} --cacert ")
        for headers, expected in ((BROWSER, True), ({}, False)):
            with console_of(member).request("GET", "/", headers=headers) as refusal:  # without TLS
                assert (refusal.status, command in refusal.read().decode()) == (400, expected)


def test_the_v2_user_of_a_certificate_cannot_become_a_guest(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    own, context = authority.issue("member"), authority.context(authority.issue("ada"))
    files = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    flags = (*files, "--client-cert-auth", "--enable-v2")
    with Member(process.kvorum(), tmp_path / "member.etcd", flags=flags, client_scheme="https") as member:

        def send(method: str, path: str, **fields: object) -> int:
            with closing(HTTPSConnection(console_of(member).authority, context=context)) as connection:
                connection.request(method, path, json.dumps(fields))
                return connection.getresponse().status

        put = partial(send, "POST", "/console/api/v2_put", value="", modified=0)
        assert put(key="/before") == 200
        with urllib.request.urlopen(f"{member.url}/console/api/clusters", b"{}", context=context) as response:
            assert json.load(response)["certificate_endpoint"] == ""
        for user in ("root", "ada"):
            send("PUT", f"/v2/auth/users/{user}", user=user, password="secret")
        send(
            "PUT", "/v2/auth/roles/guest", role="guest", permissions={"kv": {"read": ["/*"], "write": ["/*"]}}
        )
        send("PUT", "/v2/auth/enable")
        assert send("PUT", "/v2/keys/after") == 401
        assert put(key="/after") == 403
        assert put(key="/after", user="root", password="secret") == 200


def test_it_reaches_the_other_members(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum(), process.kvorum(), process.etcd()]) as cluster:
        console = console_of(cluster.members[0])
        wait_until(lambda: all("status" in one for one in console.call("members")["members"]), "all statuses")


def test_a_killed_process_starts_again(kvorum: Member) -> None:
    console = console_of(kvorum)
    console.call("about")
    (child,) = console_processes(kvorum.pid)
    folder = folder_of(child)
    assert folder.stat().st_mode & 0o777 == 0o700
    child.kill()
    kvorum.wait_log("the console has ended")
    assert console.call("get", key="a") == {"kv": None}
    assert not folder.exists()


@pytest.mark.parametrize("end", [Member.stop, Member.kill])
def test_the_process_ends_with_the_member(end: Callable[[Member], object], kvorum: Member) -> None:
    with console_of(kvorum).stream("changes", prefix="") as messages:
        next(messages)
        (child,) = console_processes(kvorum.pid)
        folder = folder_of(child)
        end(kvorum)
    wait_until(lambda: has_ended(child) and not folder.exists(), "the end of the process")


def test_it_starts_again_if_its_sockets_are_removed(kvorum: Member) -> None:
    console = console_of(kvorum)
    console.call("about")
    (child,) = console_processes(kvorum.pid)
    shutil.rmtree(folder_of(child))
    assert console.call("get", key="a") == {"kv": None}
    assert has_ended(child)


@pytest.mark.long
def test_an_idle_process_ends(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member.etcd") as inside:
        console = ServedConsole(inside.member.running.console.address)
        console.call("about")
        (child,) = console_processes(os.getpid())
        inside.skip(limits.IDLE_SECONDS + 1)
        wait_until(lambda: has_ended(child), "the end of the process")
        assert console.call("get", key="a") == {"kv": None}


def test_open_requests_are_bounded(kvorum: Member) -> None:
    console = console_of(kvorum)
    with ExitStack() as streams, Client(kvorum.endpoint) as client:
        for _ in range(limits.RELAYED_REQUESTS):
            streams.enter_context(console.stream("changes", prefix=""))
        assert status(console, "/console/") == 503
        client.put("a", "b")
    wait_until(lambda: status(console, "/console/") == 200, "room for a request")


def test_large_calls_do_not_displace_the_request_of_another_client(kvorum: Member) -> None:
    console = console_of(kvorum)
    console.call("about")
    (child,) = console_processes(kvorum.pid)
    with ExitStack() as stack:

        def begin(path: str, size: int) -> HTTPConnection:
            connection = stack.enter_context(closing(HTTPConnection(console.authority, timeout=60)))
            connection.request("POST", path, headers={"Content-Length": str(size)})
            return connection

        child.suspend()
        stack.callback(child.resume)
        other = begin("/v3/maintenance/status", 2)
        for _ in range(SHARES["http_requests"].max_bytes // limits.CALL_BYTES + 2):
            call = begin("/console/api/get", limits.CALL_BYTES)
            call.sock.settimeout(0.2)
            with suppress(TimeoutError):
                call.send(bytes(limits.CALL_BYTES))
        other.send(b"{}")
        assert other.getresponse().status == 200


@pytest.mark.long
def test_a_failed_start_is_explained(tmp_path: Path) -> None:
    (folder := tmp_path / ("long" * 30)).mkdir()
    with Member(process.kvorum(), tmp_path / "member.etcd", env={"TMPDIR": str(folder)}) as member:
        assert status(console_of(member), "/console/") == 503
        member.wait_log("TMPDIR")
    assert not list(folder.iterdir())
