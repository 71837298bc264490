"""Clients over TLS: etcdctl, kvorumctl, gRPC and HTTP, on TCP and Unix sockets."""

import http.client
import json
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvorum import ETCD_VERSION
from tests.support import process
from tests.support.certificates import Authority, Pair
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.ports import free_port
from tests.support.process import Member, clean_environment

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def client(authority: Authority) -> Pair:
    return authority.issue("client")


METRICS_PORT = free_port()
KVORUMCTL = str(Path(sys.executable).parent / "kvorumctl")


@pytest.fixture(scope="module")
def member(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    server = authority.issue("server")
    data = tmp_path_factory.mktemp("member") / "data"
    flags = [
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
        f"--listen-metrics-urls=https://127.0.0.1:{METRICS_PORT}",
    ]
    with Member(process.kvorum(), data, flags=flags, client_scheme="https") as member:
        yield member


def test_etcdctl(member: Member, authority: Authority, client: Pair) -> None:
    etcdctl = Etcdctl(member.url, *authority.ctl_flags(client))
    assert etcdctl.run("put", "a", "b").stdout == "OK\n"
    assert etcdctl.run("get", "a").stdout == "a\nb\n"
    assert "is healthy" in etcdctl.run("endpoint", "health").stdout
    (listed,) = etcdctl.json("member", "list")["members"]
    assert listed["clientURLs"] == [member.url]
    assert ETCD_VERSION in etcdctl.run("endpoint", "status").stdout
    etcdctl.run("lock", "l", "echo", "locked")
    assert "1 keys" in etcdctl.run("del", "a").stdout or etcdctl.run("get", "a").stdout == ""


def test_etcdctl_prints_the_reason_of_a_refusal(member: Member, authority: Authority) -> None:
    """The alert of a refusal reaches the client. The TLS of asyncio and uvloop would lose it."""
    refused = Etcdctl(member.url, "--command-timeout=1s", *authority.ctl_flags()).run("get", "a", check=False)
    assert refused.status == 1
    assert "remote error: tls:" in refused.stderr
    member.wait_log("tls: client didn't provide a certificate")


def kvorumctl(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [KVORUMCTL, *arguments]
    return subprocess.run(
        command, env=clean_environment(), capture_output=True, text=True, timeout=60, check=False
    )


def test_kvorumctl(member: Member, authority: Authority, client: Pair) -> None:
    flags = authority.ctl_flags(client)
    unverified = [flag for flag in flags if "cacert" not in flag]
    for arguments, printed in (
        (("put", "k", "v", *flags), "OK\n"),
        (("get", "k", "--insecure-skip-tls-verify", *unverified), "k\nv\n"),
    ):
        done = kvorumctl(f"--endpoints={member.url}", *arguments)
        assert (done.stdout, done.returncode) == (printed, 0), done.stderr


@pytest.mark.slow
def test_kvorumctl_checks_certificates_as_etcdctl_does(authority: Authority, tmp_path: Path) -> None:
    """An intermediate may be trusted alone. A common name is no host name. A mirror has flags of its own."""
    intermediate = Authority(tmp_path, "intermediate", authority)
    server = intermediate.issue("localhost", hosts=["127.0.0.1"])
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}"]
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:
        put = ("put", "k", "v", "--dial-timeout=1s", "--command-timeout=1s")
        unverified = (f"--endpoints={member.endpoint}", "--insecure-skip-tls-verify")
        assert kvorumctl(*put, f"--endpoints={member.url}", *intermediate.ctl_flags()).stdout == "OK\n"
        assert kvorumctl(*put, *unverified).stdout == "OK\n", "this flag turns TLS on"
        mirror = [KVORUMCTL, "make-mirror", member.url, f"--dest-cacert={authority.path}", *unverified]
        with subprocess.Popen(mirror, env=clean_environment()) as copying:
            try:
                member.wait_log("rejected connection", 20)
            finally:
                copying.kill()
        by_name = kvorumctl(*put, f"--endpoints=localhost:{member.client_port}", *intermediate.ctl_flags())
        assert by_name.returncode == 1


def test_grpc(member: Member, authority: Authority, client: Pair) -> None:
    with Client(member.endpoint, credentials=authority.credentials(client)) as grpcio:
        large = b"x" * 1_400_000
        grpcio.put(b"large", large)
        assert grpcio.get(b"large") == large
    stranger = Client(member.endpoint, 2, wait_for_ready=False, credentials=authority.credentials())
    with stranger, pytest.raises(grpc.RpcError):
        stranger.get(b"large")


@pytest.mark.parametrize("port", ["client", "metrics"])
def test_http(member: Member, authority: Authority, client: Pair, port: str) -> None:
    number = member.client_port if port == "client" else METRICS_PORT
    connection = http.client.HTTPSConnection("127.0.0.1", number, context=authority.context(client))
    for path, text in (("/health", '"health":"true"'), ("/metrics", "etcd_server_has_leader 1")):
        connection.request("GET", path)
        answer = connection.getresponse()
        assert (answer.status, text in answer.read().decode()) == (200, True)
    connection.close()


def test_http_without_tls_is_refused_clearly(member: Member) -> None:
    for port in (member.client_port, METRICS_PORT):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
        connection.request("GET", "/health")
        answer = connection.getresponse()
        assert answer.status == 400
        assert answer.read() == b"Client sent an HTTP request to an HTTPS server.\n"
        connection.close()
    member.wait_log("tls: first record does not look like a TLS handshake")


def test_a_client_that_rejects_our_certificate_is_logged(member: Member) -> None:
    context = ssl.create_default_context()
    raw = socket.create_connection(("127.0.0.1", member.client_port), 20)
    own = raw.getsockname()[1]
    with pytest.raises(ssl.SSLCertVerificationError):
        context.wrap_socket(raw, server_hostname="localhost")
    line = json.loads(member.wait_log(f'"remote-addr":"127.0.0.1:{own}"'))
    assert line["server-name"] == "localhost"
    assert line["error"] == "remote error: tls: unknown certificate authority"


def test_unixs(authority: Authority, client: Pair, tmp_path: Path) -> None:
    server = authority.issue("unix")
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}",
             f"--trusted-ca-file={authority.path}",
             "--listen-client-urls=unixs://localhost:1"]  # fmt: skip
    directory = Path(shutil.copytree(tmp_path, tmp_path / "x"))
    with Member(process.kvorum(), directory / "data", flags=flags, client_scheme="https") as member:
        raw = socket.socket(socket.AF_UNIX)
        raw.connect(str(member.data_dir.parent / "localhost:1"))
        with authority.context(client).wrap_socket(raw, server_hostname="localhost") as connection:
            connection.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            answer = b"".join(iter(lambda: connection.recv(65536), b""))
        assert answer.startswith(b"HTTP/1.1 200 OK")


def test_cipher_suites_and_versions(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("strict")
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}", "--tls-max-version=TLS1.2",
             "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"]  # fmt: skip
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:

        def agreed(ciphers: str = "", lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2) -> str:
            context = authority.context()
            context.minimum_version = lowest
            if ciphers:
                context.set_ciphers(ciphers)
            raw = socket.create_connection(("127.0.0.1", member.client_port), 20)
            with context.wrap_socket(raw, server_hostname="localhost") as connection:
                cipher = connection.cipher()
                assert cipher is not None
                return str(cipher[0])

        assert agreed() == "ECDHE-ECDSA-AES256-GCM-SHA384"
        with pytest.raises(ssl.SSLError):
            agreed("ECDHE-ECDSA-AES128-GCM-SHA256")
        member.wait_log("tls: no cipher suite supported by both client and server")
        with pytest.raises(ssl.SSLError):
            agreed(lowest=ssl.TLSVersion.TLSv1_3)
        member.wait_log("tls: client offered only unsupported versions: [304]")
