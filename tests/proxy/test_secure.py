"""Proxies with TLS on both sides, and users whose tokens are forwarded."""

import os
import socket
import ssl
import subprocess
import tempfile
from functools import partial
from pathlib import Path

import grpc
import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.errors import ERR_PERMISSION_DENIED
from kvorum.proto import rpc_pb2 as pb
from tests.proxy.support import PROGRAMS, ask, gateway, grpc_proxy, http_proxy
from tests.support import peers
from tests.support.certificates import Authority
from tests.support.clients.etcdctl import Etcdctl
from tests.support.ports import free_port
from tests.support.process import Member, Program, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    authority = Authority(tmp_path_factory.mktemp("pki"))
    authority.issue("server")
    authority.issue("client", common_name="")
    return authority


def secure_member(authority: Authority, tmp_path: Path, *flags: str) -> tuple[Member, str]:
    """Start a member that requires TLS and client certificates. Yields it with its endpoint."""
    files = authority.directory
    endpoint = f"127.0.0.1:{free_port()}"
    member = Member(
        Program("kvorum", kvorum().command, ("serving client traffic securely",)),
        tmp_path / "member.etcd",
        flags=(
            f"--cert-file={files / 'server.pem'}", f"--key-file={files / 'server-key.pem'}",
            "--client-cert-auth", f"--trusted-ca-file={authority.path}", "--enable-v2=true",
            "--bcrypt-cost=4",
            f"--listen-client-urls=https://{endpoint}", f"--advertise-client-urls=https://{endpoint}", *flags,
        ),
    )  # fmt: skip
    return member, endpoint


def refused_watch(address: str, authority: Authority) -> str:
    """Return the error of a watch without permission. (etcdctl 3.5.1 panics on that error.)"""
    credentials = grpc.ssl_channel_credentials(authority.path.read_bytes())
    with grpc.secure_channel(address, credentials) as channel:
        asked = pb.AuthenticateRequest(name="u", password="pw").SerializeToString()
        answer = channel.unary_unary("/etcdserverpb.Auth/Authenticate")(asked, timeout=20)
        token = pb.AuthenticateResponse.FromString(answer).token
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"theirs")).SerializeToString()
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")
        answers = watch(iter([create]), metadata=(("token", token),), timeout=20)
        response = pb.WatchResponse.FromString(next(answers))
        answers.cancel()
    assert response.created
    assert response.canceled
    return str(response.cancel_reason)


@pytest.mark.slow
def test_the_v3_proxy(authority: Authority, tmp_path: Path) -> None:
    """TLS to the members and to the clients, with users."""
    files = authority.directory
    upstream = (
        f"--cacert={authority.path}", f"--cert={files / 'client.pem'}", f"--key={files / 'client-key.pem'}",
    )  # fmt: skip
    served = (f"--cert-file={files / 'server.pem'}", f"--key-file={files / 'server-key.pem'}")
    secured, endpoint = secure_member(authority, tmp_path)
    with secured:
        for at, program in enumerate(PROGRAMS):
            with grpc_proxy(program, tmp_path, f"https://{endpoint}", *upstream, *served) as address:
                ctl = Etcdctl(f"https://{address}")
                tls = ("--cacert", str(authority.path))
                if at == 0:
                    ctl.run(*tls, "user", "add", "root:pw")
                    ctl.run(*tls, "user", "grant-role", "root", "root")
                    ctl.run(*tls, "user", "add", "u:pw")
                    ctl.run(*tls, "role", "add", "r")
                    ctl.run(*tls, "role", "grant-permission", "r", "readwrite", "mine", "--prefix")
                    ctl.run(*tls, "user", "grant-role", "u", "r")
                    ctl.run(*tls, "auth", "enable")
                as_user = (*tls, "--user", "u:pw")
                assert ctl.run(*as_user, "put", "mine", str(at)).stdout == "OK\n"
                for consistency in ("l", "s", "s"):
                    got = ctl.run(*as_user, "get", "mine", f"--consistency={consistency}")
                    assert got.stdout == f"mine\n{at}\n"
                refused = ctl.run(*as_user, "put", "theirs", "1", check=False)
                assert "permission denied" in refused.stderr
                if at == 0:
                    assert refused_watch(address, authority) == ERR_PERMISSION_DENIED().go_text()
                    # etcd's proxy returns cached responses to every user
                    nobody = ctl.run(*tls, "get", "mine", "--consistency=s", check=False)
                    assert nobody.stdout == ""
                    assert "permission denied" in nobody.stderr


def answers(ctl: Etcdctl) -> bool:
    return ctl.run("get", "a", check=False).stdout != ""


@pytest.mark.parametrize("flags", [(), ("--insecure-skip-tls-verify",)])
def test_the_v3_proxy_uses_a_renewed_certificate(flags: tuple[str, ...], tmp_path: Path) -> None:
    """Members refuse the old one, here because it is revoked, and elsewhere because it has expired."""
    authority = Authority(tmp_path / "pki")
    authority.issue("server")
    revoked = authority.revoke([], Encoding.DER, "revoked")
    secured, endpoint = secure_member(authority, tmp_path, f"--client-crl-file={revoked}")
    with secured:
        for program in PROGRAMS:
            old = authority.issue("proxy", common_name="")
            files = (f"--cacert={authority.path}", f"--cert={old.cert}", f"--key={old.key}")
            with grpc_proxy(program, tmp_path, f"https://{endpoint}", *files, *flags) as address:
                ctl = Etcdctl(address)
                assert ctl.run("put", "a", program.name).stdout == "OK\n"
                authority.issue("proxy", common_name="")
                authority.revoke([old], Encoding.DER, "revoked")
                secured.restart()
                wait_until(partial(answers, ctl), "a call with the new certificate")


def test_certificates_of_members_need_not_be_checked(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The proxy does not have the authority of the member. It still shows its own certificate."""
    temporary = tempfile.mkdtemp()  # a socket's path may not be long
    monkeypatch.setenv("TMPDIR", temporary)
    files = authority.directory
    flags = (
        "--insecure-skip-tls-verify",
        f"--cert={files / 'client.pem'}",
        f"--key={files / 'client-key.pem'}",
    )
    secured, endpoint = secure_member(authority, tmp_path)
    with secured:
        for program in PROGRAMS:
            with grpc_proxy(program, tmp_path, endpoint, *flags) as address:
                ctl = Etcdctl(address)
                assert ctl.run("put", "a", program.name).stdout == "OK\n"
                assert ctl.run("get", "a").stdout == f"a\n{program.name}\n"
                assert ask(f"http://{address}/health")[1] == b'{"health":"true","reason":""}'
    os.rmdir(temporary)  # it is empty


def test_the_scheme_of_an_endpoint_decides_on_tls(authority: Authority, tmp_path: Path) -> None:
    """``--cacert`` alone would make the proxy connect with TLS. Its own port has other rules."""
    files = authority.directory
    flags = (
        f"--cacert={authority.path}", f"--cert-file={files / 'server.pem'}",
        f"--key-file={files / 'server-key.pem'}", "--tls-max-version=TLS1.2",
    )  # fmt: skip
    with (
        Member(kvorum(), tmp_path / "plain.etcd") as member,
        grpc_proxy(kvorum(), tmp_path, member.url, *flags) as address,
    ):
        ctl = Etcdctl(f"https://{address}")
        assert ctl.run("--cacert", str(authority.path), "put", "a", "b").stdout == "OK\n"
        host, _, port = address.partition(":")
        newer = authority.context()
        newer.minimum_version = ssl.TLSVersion.TLSv1_3
        with (
            socket.create_connection((host, int(port)), 10) as connected,
            pytest.raises(ssl.SSLError, match="protocol version"),
        ):
            newer.wrap_socket(connected, server_hostname=host)


def test_a_certificate_with_a_user_name_is_refused(authority: Authority, tmp_path: Path) -> None:
    """Members would treat all clients of the proxy as that user."""
    files = authority.directory
    authority.issue("somebody")
    command = [
        "grpc-proxy", "start", "--listen-addr=127.0.0.1:0", f"--cacert={authority.path}",
        f"--cert={files / 'somebody.pem'}", f"--key={files / 'somebody-key.pem'}",
    ]  # fmt: skip
    said = []
    for program in PROGRAMS:
        peers.program(program.command[0])
        done = subprocess.run(
            [*program.command, *command],
            capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path,
        )  # fmt: skip
        said.append((done.returncode, done.stderr.splitlines()[-1]))
    assert said[0] == said[1]
    assert "cert has non empty Common Name (somebody)" in said[0][1]


def test_the_v2_proxy_and_the_gateway(authority: Authority, tmp_path: Path) -> None:
    files = authority.directory
    secured, endpoint = secure_member(authority, tmp_path)
    with secured as member:
        shown = (
            f"--cert-file={files / 'client.pem'}", f"--key-file={files / 'client-key.pem'}",
            f"--trusted-ca-file={authority.path}",
        )  # fmt: skip
        with http_proxy(kvorum(), tmp_path, f"default={member.peer_url}", *shown) as url:
            assert ask(f"{url}/v2/keys/secure", "PUT", b"value=1")[0] == 201
            assert ask(f"{url}/v2/keys/secure")[0] == 200
        with gateway(kvorum(), tmp_path, f"https://{endpoint}") as address:
            pair = ("--cert", str(files / "client.pem"), "--key", str(files / "client-key.pem"))
            ctl = Etcdctl(f"https://{address}")
            assert ctl.run("--cacert", str(authority.path), *pair, "put", "a", "b").stdout == "OK\n"


def test_a_certificate_of_its_own(tmp_path: Path) -> None:
    with Member(kvorum(), tmp_path / "plain.etcd") as member:
        flags = ("--auto-tls", f"--data-dir={tmp_path / 'auto'}")
        with grpc_proxy(kvorum(), tmp_path, member.endpoint, *flags) as address:
            ctl = Etcdctl(f"https://{address}")
            assert (
                ctl.run("--insecure-transport=false", "--insecure-skip-tls-verify", "put", "a", "b").stdout
                == "OK\n"
            )
            assert (tmp_path / "auto/fixtures/proxy/cert.pem").exists()


def test_the_v2_proxy_serves_only_the_allowed_versions(authority: Authority, tmp_path: Path) -> None:
    files, port = authority.directory, free_port()
    flags = (
        f"--cert-file={files / 'server.pem'}", f"--key-file={files / 'server-key.pem'}",
        f"--listen-client-urls=https://127.0.0.1:{port}", "--tls-min-version=TLS1.3",
    )  # fmt: skip
    context = authority.context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with (
        Member(kvorum(), tmp_path / "plain.etcd") as member,
        http_proxy(kvorum(), tmp_path, f"default={member.peer_url}", *flags),
        socket.create_connection(("127.0.0.1", port), 20) as raw,
        pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"),
    ):
        context.wrap_socket(raw, server_hostname="localhost")


@pytest.mark.parametrize("flag", ["--tls-min-version=TLS13", "--listen-cipher-suites=x"])
def test_the_v3_proxy_refuses_an_unknown_option(authority: Authority, tmp_path: Path, flag: str) -> None:
    files = authority.directory
    command = [
        *kvorum().command, "grpc-proxy", "start", "--listen-addr=127.0.0.1:0", flag,
        f"--cert-file={files / 'server.pem'}", f"--key-file={files / 'server-key.pem'}",
    ]  # fmt: skip
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path)
    assert (done.returncode, done.stderr.splitlines()[-1][:14]) == (1, "unexpected TLS")
