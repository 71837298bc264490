"""A member whose TLS handshakes are slow, as on a busy machine or behind a proxy."""

import selectors
import socket
import socketserver
import threading
from contextlib import closing, suppress

import pytest

from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.load import Load
from tests.support.clients.workload import many
from tests.support.cluster import Cluster
from tests.support.ports import free_port

pytestmark = pytest.mark.long

DELAY_SECONDS = 3.0
"""Longer than a member waits for a TCP connection: one second and one election timeout."""


class SlowRelay(socketserver.ThreadingTCPServer):
    """Accepts connections at once, and passes them to another port after a delay."""

    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, port, target):
        super().__init__(("127.0.0.1", port), socketserver.BaseRequestHandler)
        self.target = target
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever).start()

    def finish_request(self, request, client_address):
        self.closed.wait(DELAY_SECONDS)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as member:
            selector = selectors.PollSelector()
            selector.register(request, selectors.EVENT_READ, member)
            selector.register(member, selectors.EVENT_READ, request)
            while not self.closed.is_set():
                for ready, _ in selector.select(0.1):
                    if not (data := ready.fileobj.recv(65536)):
                        return
                    ready.data.sendall(data)

    def close(self):
        self.closed.set()
        self.shutdown()
        self.server_close()


@pytest.mark.slow
@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_a_member_with_slow_handshakes_gets_its_snapshot_under_load(tmp_path, program):
    authority = Authority(tmp_path)
    pair = authority.issue("member")
    flags = [
        "--snapshot-count=100", "--snapshot-catchup-entries=100",
        f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}",
        f"--peer-trusted-ca-file={authority.path}", "--peer-client-cert-auth",
    ]  # fmt: skip
    with closing(Cluster(tmp_path)) as cluster:
        cluster.members.extend(
            process.Member(program(), tmp_path / name, flags=flags, name=name, peer_scheme="https")
            for name in ("m1", "m2", "m3")
        )
        for member in cluster.members:
            member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in cluster.members)
        cluster.restart_all()
        member, port = cluster.followers()[0], free_port()
        member.kill()
        member.flags += (f"--listen-peer-urls=https://127.0.0.1:{port}",)
        many(cluster.wait_leader(), 1000)
        load = Load(cluster, seed=64)
        with closing(SlowRelay(member.peer_port, port)):
            with load.running():
                member.start()
                member.wait_log("applied snapshot")
                load.wait_acknowledged(20)
            load.check()
            cluster.check_equal()
