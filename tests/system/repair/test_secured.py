"""Self-repair with authentication, and with client certificates on the client and peer ports."""

import json
import threading
from functools import partial
from urllib.request import urlopen

import pytest

from kvorum.client import Client, Tls
from tests.diagnosis.advice import wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import forming
from tests.support.waiting import wait_until
from tests.system.repair.support import REPAIR, flip, wipe
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long


def tls_flags(prefix, authority, pair):
    files = {"cert-file": pair.cert, "key-file": pair.key, "trusted-ca-file": authority.path}
    return (*(f"--{prefix}{flag}={path}" for flag, path in files.items()), f"--{prefix}client-cert-auth")


@pytest.fixture
def secured(tmp_path, kvorumctl):
    """Yield a cluster, the clients' authority and certificate, and the flags of kvorumctl for root."""
    authority, peers = Authority(tmp_path / "clients"), Authority(tmp_path / "peers")
    own = authority.issue("nobody")
    flags = (
        *REPAIR,
        "--bcrypt-cost=4",
        *tls_flags("", authority, authority.issue("server")),
        *tls_flags("peer-", peers, peers.issue("peer")),
    )
    with forming(tmp_path, [process.kvorum()] * 3, flags, credentials=authority.credentials(own)) as cluster:
        cluster.client(cluster.members[0]).put(b"account", b"amount=1000")
        cluster.wait_level()
        cluster.lead(cluster.members[0])
        for words in ("user add root:secret", "user grant-role root root", "auth enable"):
            done = kvorumctl(
                f"--endpoints={cluster.members[0].url}", *authority.ctl_flags(own), *words.split()
            )
            assert done.status == 0, done.error
        yield cluster, authority, own, (*authority.ctl_flags(own), "--user=root:secret")


def as_root(member, authority, own):
    tls = Tls(str(authority.path), str(own.cert), str(own.key))
    return Client(member.url, tls=tls, user="root", password="secret", timeout=60)


@pytest.mark.slow
def test_a_wiped_and_a_damaged_member_return_and_doctor_needs_no_login(secured, doctor):
    cluster, authority, own, root_flags = secured
    first, wiped, damaged = cluster.members
    written, failures, ends = [], [], threading.Event()
    with as_root(first, authority, own) as client:
        before = {one.name: one.id for one in client.members.list()}

        def write():
            try:
                while not ends.wait(0.02):
                    written.append(client.put("count", str(len(written))))
            except Exception as error:
                failures.append(error)

        def has_returned(member):
            listed = {one.name: one for one in client.members.list()}.get(member.name)
            return listed is not None and listed.id != before[member.name] and not listed.is_learner

        writer = threading.Thread(target=write)
        writer.start()
        try:
            wipe(wiped)
            wiped.start()
            wait_until(partial(has_returned, wiped), "the wiped member votes", 60)
            damaged.stop()
            flip(damaged)
            damaged.start()
            wait_until(partial(has_returned, damaged), "the damaged member votes", 60)
        finally:
            ends.set()
            writer.join()
    assert written
    assert not failures
    for member in (wiped, damaged):
        with as_root(member, authority, own) as client:
            assert client.get("account").value == b"amount=1000"
            assert int(client.get("count").value) == len(written) - 1

    for member in (wiped, damaged):
        wipe(member)
    for member in (wiped, damaged):
        member.start(wait=False)
    ask = partial(doctor, "--endpoints=" + ",".join(one.url for one in cluster.members), *root_flags)
    assert (
        wait_finding(ask, "survivor", "m2 has no data. m3 has no data.")["summary"]
        == "m1 is the best survivor"
    )
    with urlopen(first.url + "/self-repair", timeout=60, context=authority.context(own)) as response:
        status = json.load(response)
    assert status["name"] == "m1"
    assert "127.0.0.1" not in str(status)
    assert str(first.data_dir) not in str(status)


def test_a_blank_member_without_a_valid_peer_certificate_is_not_admitted(secured, tmp_path):
    cluster, authority, own, _ = secured
    first, _, member = cluster.members
    with as_root(first, authority, own) as client:
        before = list(client.members.list())
        wipe(member)
        pair = Authority(tmp_path / "other", "other").issue("peer")
        member.flags += (f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}")
        line = member.start(wait=False).wait_log("remote error: tls: unknown certificate authority")
        assert first.peer_url in line
        assert "The member waits to join its cluster" in line
        assert list(client.members.list()) == before
    assert not (member.data_dir / "member").exists()
