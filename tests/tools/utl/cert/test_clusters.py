"""Clusters of Kvorum and etcd that run on the files of ``kvorumutl cert``."""

import http.client
import ssl
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import grpc
import pytest
from cryptography import x509

from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.load import Load
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until
from tests.tools.utl.cert.conftest import expire_everything, load

pytestmark = pytest.mark.long


def credentials():
    return grpc.ssl_channel_credentials(
        *(Path(name).read_bytes() for name in ("ca.crt", "root.key", "root.crt"))
    )


@contextmanager
def running(directory, programs):
    with closing(Cluster(directory, credentials=credentials())) as cluster:
        cluster.members.extend(map(cluster.make, programs))
        for member in cluster.members:
            member.initial_cluster = ",".join(f"{peer.name}={peer.peer_url}" for peer in cluster.members)
            folder = Path(member.name).absolute()
            for prefix, name in (("", "server"), ("peer-", "peer")):
                member.flags += (
                    f"--{prefix}cert-file={folder}/{name}.crt",
                    f"--{prefix}key-file={folder}/{name}.key",
                    f"--{prefix}trusted-ca-file={folder}/{prefix}ca.crt",
                    f"--{prefix}client-cert-auth",
                )
        cluster.restart_all()
        yield cluster


def served(port, ca="ca.crt", pair="root"):
    """Make a request with strict verification, and return the server's certificate."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{pair}.crt", f"{pair}.key")
    with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=context)) as connection:
        connection.connect()
        certificate = connection.sock.getpeercert(binary_form=True)
        connection.request("GET", "/version")
        assert b"etcdserver" in connection.getresponse().read()
    return x509.load_der_x509_certificate(certificate)


def check_clients(member):
    """Check that a member serves its current files, and that Python, etcdctl and curl accept them."""
    server, peer = load(f"{member.name}/server.crt"), load(f"{member.name}/peer.crt")
    wait_until(lambda: served(member.client_port) == server, "the current server certificate")
    wait_until(
        lambda: served(member.peer_port, "peer-ca.crt", "m1/peer") == peer, "the current peer certificate"
    )
    for name, words, expected in (
        (
            peers.ETCDCTL_3_7,
            f"--endpoints {member.url} --dial-timeout 60s --command-timeout 60s put a b",
            b"OK",
        ),
        ("curl", f"-sS --noproxy * {member.url}/version", b"etcdserver"),
    ):
        line = f"--cacert ca.crt --cert root.crt --key root.key {words}"
        assert expected in subprocess.check_output([peers.program(name), *line.split()], timeout=90)


@pytest.mark.slow
def test_a_renewal_under_load_beside_etcd(cert, created, tmp_path):
    with running(tmp_path, [process.kvorum(), process.kvorum(), process.etcd37()]) as cluster:
        for member in cluster.members:
            check_clients(member)
            with pytest.raises((ssl.SSLError, ConnectionError)):
                served(member.peer_port, "peer-ca.crt", "root")
        with Load(cluster, seed=1).running(0.02) as clients:
            for line in ("renew", "renew --ca"):
                clients.wait_acknowledged(20)
                old = load("m1/server.crt")
                cert(line)
                assert load("m1/server.crt") != old
                for member in cluster.members:
                    check_clients(member)
            cluster.followers()[0].restart()  # new connections between the members
            clients.wait_acknowledged(20)
        clients.check()


@pytest.mark.slow
def test_a_cluster_recovers_without_a_restart_after_everything_has_expired(cert, created, tmp_path):
    with running(tmp_path, [process.kvorum()] * 3) as cluster:
        cluster.client(cluster.wait_leader()).put(b"colour", b"green")
        cluster.kill_all()
        expire_everything()
        for member in cluster.members:
            member.start(wait=False)
        for member in cluster.members:
            member.wait_log("x509: certificate has expired")
        cert("renew --ca")
        for member in cluster.members:
            member.wait_ready()
            with closing(Client(member.endpoint, credentials=credentials())) as client:
                assert client.get(b"colour") == b"green"
            check_clients(member)


@pytest.mark.slow
def test_a_rotation_names_the_hosts_that_are_behind(cert, created, tmp_path):
    with running(tmp_path, [process.kvorum()] * 3) as cluster:
        for member in cluster.members:
            Path(member.name, "kvorum.env").write_text(
                f"ETCD_ADVERTISE_CLIENT_URLS={member.url}\nETCD_INITIAL_ADVERTISE_PEER_URLS={member.peer_url}\n"
            )
        # The members run on these files, and the operator has a copy.
        Path().copy(tmp_path / "copy")
        last = cluster.members[-1]
        for done, due in (("trust", "reissue"), ("reissue", "finish")):
            cert(f"rotate-ca {done} --certs-dir ../copy")
            for file in sorted((tmp_path / "copy").glob("m?/*.*")):
                if not (file.parent.name == last.name and file.name.startswith("peer")):
                    file.copy_into(file.parent.name)
            error = cert(f"rotate-ca {due} --certs-dir ../copy", refused=f"m3: {last.peer_url}: ").stderr
            assert error.count("https:") == 1
            for file in (tmp_path / "copy/m3").iterdir():
                file.copy_into("m3")
        cert("rotate-ca finish --certs-dir ../copy")
