"""Connections to all ports together leave enough descriptors for files and for other members."""

import resource
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.state.auth.users import http_ask
from tests.support.client import Client
from tests.support.ports import free_port
from tests.support.process import Member
from tests.system.e2e.test_disk import limited

LIMIT: Final = 500
FLOOD: Final = 400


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
