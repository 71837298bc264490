"""Connections to all ports together leave enough descriptors for files, other members and probes."""

import resource
import socket
import subprocess
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum.net.connection_limit import raise_descriptor_limit
from kvorum.net.overflow import REFUSAL
from tests.proxy.support import ask
from tests.state.auth.users import http_ask
from tests.support import peers
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.ports import free_port
from tests.support.process import Member
from tests.system.faults.test_disk import limited

pytestmark = pytest.mark.long

LIMIT: Final = 500
FLOOD: Final = 400
ETCD_WATCHES: Final = 1024 - 150
"""What etcd serves with 1,024 open files."""


def connect(port: int) -> socket.socket:
    """Connect and start a request, so that the connection isn't closed as an idle one."""
    client = socket.create_connection(("127.0.0.1", port), 20)
    client.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
    return client


def test_floods_on_two_ports_do_not_stop_the_member(tmp_path: Path) -> None:
    metrics = free_port()
    flags = ("--snapshot-count=20", f"--listen-metrics-urls=http://127.0.0.1:{metrics}")
    program = limited(f"--files={LIMIT}:{LIMIT}")
    with Member(program, tmp_path / "m.etcd", flags=flags) as member, Client(member.endpoint) as client:
        client.put(b"k", b"v")
        with ExitStack() as flood:
            for _ in range(FLOOD):
                for port in (member.client_port, metrics):
                    flood.enter_context(connect(port))
            for number in range(100):  # each snapshot opens files
                client.put(b"k", b"%d" % number)
            assert client.get(b"k") == b"99"
            assert http_ask("GET", f"{member.peer_url}/version")[0] == 200, "other members have a share"
        assert member.running


def test_the_soft_limit_is_raised(tmp_path: Path) -> None:
    hard = min(4096, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    with Member(limited(f"--files=300:{hard}"), tmp_path / "m.etcd") as member:
        assert resource.prlimit(member.pid, resource.RLIMIT_NOFILE) == (hard, hard)


def watch_as_json(port: int) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), 60)
    body = b'{"create_request":{"key":"YQ=="}}'
    client.sendall(b"POST /v3/watch HTTP/1.1\r\nHost: m\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
    return client


def read_until(client: socket.socket, *texts: bytes) -> bytes:
    received = b""
    while not any(text in received for text in texts):
        piece = client.recv(4096)
        assert piece, received
        received += piece
    return received


@pytest.mark.slow
def test_a_full_member_has_about_as_many_watches_as_etcd_and_answers_probes(tmp_path: Path) -> None:
    raise_descriptor_limit()
    metrics_port = free_port()
    metrics = f"http://127.0.0.1:{metrics_port}"
    program, flags = limited("--files=1024:1024"), [f"--listen-metrics-urls={metrics}"]
    with Member(program, tmp_path / "m.etcd", flags=flags) as member, Client(member.endpoint) as client:
        client.put(b"k", b"v")
        with ExitStack() as flood:
            watches = [flood.enter_context(watch_as_json(member.client_port)) for _ in range(950)]
            served = [one for one in watches if b"created" in read_until(one, b"created", REFUSAL.encode())]
            assert 0.94 * ETCD_WATCHES < len(served) <= ETCD_WATCHES
            for port in (member.client_port, metrics_port) * 50:  # the idle connections of a pool
                flood.enter_context(socket.create_connection(("127.0.0.1", port), 60))
            for url, path in product((member.url, metrics), ("/livez", "/readyz", "/health", "/metrics")):
                status, page, headers = ask(url + path, timeout=60)
                assert (status, headers["connection"]) == (200, "close"), (url, path, page)
            assert b'kvorum_problem{kind="connections"} 1' in page
            member.wait_log("has reached its connection limit")
            with (
                Client(member.endpoint, wait_for_ready=False) as late,
                pytest.raises(grpc.RpcError) as refused,
            ):
                late.get(b"k")
            assert refused.value.code() == grpc.StatusCode.UNAVAILABLE
            client.put(b"a", b"v")
            for one in served:
                read_until(one, b"events")
        member.wait_log("a problem has ended")
        with watch_as_json(member.client_port) as again:
            read_until(again, b"created")


@pytest.mark.long
def test_a_full_member_answers_probes_over_tls_only_with_a_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("localhost")
    plain = free_port()
    member = Member(limited("--files=200:200"), tmp_path / "m.etcd", client_scheme="https")
    member.flags = (
        f"--listen-client-urls={member.url},http://127.0.0.1:{plain}", "--client-cert-auth",
        f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}",
    )  # fmt: skip
    curl = [peers.program("curl"), "-sS", "--http2", "--cacert", authority.path, f"{member.url}/readyz"]
    with member, ExitStack() as flood:
        for _ in range(50):
            last = flood.enter_context(watch_as_json(plain))
        read_until(last, REFUSAL.encode())
        known = [*curl, "--cert", pair.cert, "--key", pair.key]
        assert subprocess.run(known, capture_output=True, timeout=60, check=True).stdout == b"ok\n"
        stranger = subprocess.run(curl, capture_output=True, timeout=60, check=False)
        assert (stranger.returncode != 0, stranger.stdout) == (True, b"")
