"""A member waits only as long as it must: for silent peers, and after a wrong address."""

import socket
import threading
from contextlib import suppress

import pytest

from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, REPAIR, read, started

pytestmark = [pytest.mark.long, pytest.mark.slow]


@pytest.mark.parametrize("flags", [FAST, REPAIR], ids=["default", "self-repair"])
def test_an_added_voter_replaces_a_dead_one_in_the_quorum_once_its_id_is_confirmed(form, flags):
    cluster, _ = started(form, 2, flags)
    survivor, dead = cluster.members
    added = cluster.announce(process.kvorum())
    cluster.client(survivor).put(b"later", b"write")
    dead.kill()
    added.data_dir.mkdir(0o700, exist_ok=True)
    (confirmation := added.data_dir / "never-served").touch()  # left from before a loss of the files
    advice = added.start(wait=False).wait_log("touch DATA_DIR/never-served")
    assert f"Bring back {dead.name}:" in advice
    assert not confirmation.exists()
    (volume := added.data_dir.with_name("volume")).mkdir(0o700)
    (volume / "never-served").touch()
    volume.rename(added.data_dir)  # as if it were mounted late
    wait_until(lambda: sum("deleted the file" in line for line in added.log_lines) == 2, "the deletion")
    confirmation.touch()
    added.wait_log("an operator has confirmed")
    assert read(cluster, added, b"later") == b"write"
    assert not confirmation.exists(), "it would be wrong after the next loss of the files"


def test_a_restart_beside_the_leader_waits_for_no_silent_peer(form):
    cluster, _ = started(form, 5, FAST)
    silent, restarted, *_ = cluster.followers()
    silent.pause()
    restarted.kill()
    with socket.create_server(("127.0.0.1", 0)) as mute:
        restarted.initial_cluster += f",former=http://127.0.0.1:{mute.getsockname()[1]}"
        restarted.flags += ("--election-timeout=50000",)
        restarted.start(wait=False).wait_ready(30)  # less than its election timeout
    assert read(cluster, restarted, b"account") == b"amount=1000"


class Forwarder:
    """An address whose new connections lead to ``port``. As after a change in DNS, older ones stay open."""

    def __init__(self, port):
        self.port, self.server = port, socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.server.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError), self.server:
            while True:
                threading.Thread(target=self._forward, args=(self.server.accept()[0],), daemon=True).start()

    def _forward(self, caller):
        with suppress(OSError), caller, socket.create_connection(("127.0.0.1", self.port)) as called:
            threading.Thread(target=self._copy, args=(called, caller), daemon=True).start()
            self._copy(caller, called)

    def _copy(self, source, target):
        with suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("wrong", ["another cluster", "the member itself"])
@pytest.mark.parametrize("flags", [FAST, REPAIR], ids=["default", "self-repair"])
def test_a_founder_continues_once_an_address_leads_to_the_right_member(form, tmp_path, flags, wrong):
    first, second = (Member(process.kvorum(), tmp_path / name, name=name, flags=flags) for name in ("a", "b"))
    target = form(2, FAST).members[0] if wrong == "another cluster" else first
    address = Forwarder(target.peer_port)
    second.flags += (f"--initial-advertise-peer-urls={address.url}",)
    first.initial_cluster = second.initial_cluster = f"a={first.peer_url},b={address.url}"
    try:
        first.start(wait=False).wait_log("waits to join")
        address.port = second.peer_port
        second.start()
        first.wait_ready()
    finally:
        address.server.shutdown(socket.SHUT_RDWR)
        first.close()
        second.close()
