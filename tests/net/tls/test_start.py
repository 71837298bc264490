"""Messages and errors about TLS when a member starts. They are etcd's."""

import json
import subprocess
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.config.settings import ConfigError
from kvorum.config.sources import load
from kvorum.member.security import Security, SecurityError
from kvorum.net.sockets import ListenError
from kvorum.telemetry.logging import Logger
from tests.support import process
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.process import Member, Program, clean_environment

pytestmark = pytest.mark.long

SERVED = ["--cert-file=server.pem", "--key-file=server-key.pem"]
PEERS = ["--listen-peer-urls=https://127.0.0.1:{peer}"]
PEER_SERVED = [*PEERS, "--peer-cert-file=server.pem", "--peer-key-file=server-key.pem"]


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create certificates, a key that does not match, and files that are neither."""
    directory = tmp_path_factory.mktemp("start")
    authority = Authority(directory)
    authority.issue("server")
    authority.issue("other")
    authority.revoke([], Encoding.PEM, "crl")
    (directory / "empty").write_bytes(b"")
    (directory / "odd").write_text("-----BEGIN THING-----\nAAAA\n-----END THING-----\n" * 2)
    (directory / "broken").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    (directory / "unreadable").mkdir()
    return directory


def standard(client: object, peer: object, data: Path) -> list[str]:
    return [
        f"--data-dir={data}",
        f"--listen-client-urls=https://127.0.0.1:{client}",
        f"--advertise-client-urls=https://127.0.0.1:{client}",
        f"--listen-peer-urls=http://127.0.0.1:{peer}",
    ]


def end_of(program: Program, flags: Sequence[str], directory: Path, data: Path) -> tuple[int, dict[str, Any]]:
    """Return exit status and last message of a member that cannot start."""
    client, peer = free_port(), free_port()
    given = [flag.format(client=client, peer=peer) for flag in flags]
    done = subprocess.run(
        [*program.command, *standard(client, peer, data), *given],
        cwd=directory,
        env=clean_environment(),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    lines = [json.loads(line) for line in done.stderr.splitlines() if line.startswith("{")]
    last = next(line for line in reversed(lines) if line["level"] == "fatal")
    error = last["error"].replace(str(client), "CLIENT").replace(str(peer), "PEER")
    return done.returncode, {"msg": last["msg"], "error": error}


MISTAKES = {
    "no certificate": [],
    "no key": ["--cert-file=server.pem"],
    "no certificate for the key": ["--key-file=server-key.pem"],
    "no such certificate": ["--cert-file=none.pem", "--key-file=server-key.pem"],
    "no such key": ["--cert-file=server.pem", "--key-file=none.pem"],
    "another key": ["--cert-file=server.pem", "--key-file=other-key.pem"],
    "two certificates": ["--cert-file=server.pem", "--key-file=server.pem"],
    "two keys": ["--cert-file=server-key.pem", "--key-file=server-key.pem"],
    "nothing in the certificate": ["--cert-file=empty", "--key-file=server-key.pem"],
    "nothing in the key": ["--cert-file=server.pem", "--key-file=empty"],
    "something else in the certificate": ["--cert-file=odd", "--key-file=server-key.pem"],
    "something else in the key": ["--cert-file=server.pem", "--key-file=odd"],
    "a folder": ["--cert-file=unreadable", "--key-file=server-key.pem"],
    "half a client certificate": [*SERVED, "--client-cert-file=server.pem"],
    "no such authority": [*SERVED, "--trusted-ca-file=none"],
    "no such cipher suite": [*SERVED, "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,SSLv2"],
    "no certificate for peers": [*SERVED, *PEERS],
    "half a certificate for peers": [*SERVED, *PEERS, "--peer-cert-file=server.pem"],
    "no such key for peers": [*SERVED, *PEERS, "--peer-cert-file=server.pem", "--peer-key-file=none"],
    "no such authority for peers": [*SERVED, *PEER_SERVED, "--peer-trusted-ca-file=none"],
    "no years": ["--auto-tls", "--self-signed-cert-validity=0"],
    "no years for peers": [*SERVED, "--peer-auto-tls", "--self-signed-cert-validity=0"],
}
FILES = {
    "another key": "other-key.pem", "two certificates": "server.pem", "two keys": "server-key.pem",
    "nothing in the certificate": "empty", "nothing in the key": "empty",
    "something else in the certificate": "odd", "something else in the key": "odd",
}  # fmt: skip
"""The file that Kvorum names before etcd's text."""


def with_file(mistake: str, said: dict[str, Any]) -> dict[str, Any]:
    return said | {"error": f"{FILES[mistake]}: {said['error']}"} if mistake in FILES else said


@pytest.mark.parametrize("mistake", MISTAKES)
def test_configuration_errors_are_those_of_etcd(
    mistake: str, directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = MISTAKES[mistake]
    status, said = end_of(process.etcd(), flags, directory, tmp_path / "etcd")
    assert status == 1
    monkeypatch.chdir(directory)
    arguments = standard("CLIENT", "PEER", tmp_path / "kvorum")
    texts = [flag.format(client=1, peer=2) for flag in (*arguments, *flags)]
    config = load([text.replace("CLIENT", "1").replace("PEER", "2") for text in texts], {}, Logger([]))
    config.validate()
    with pytest.raises((SecurityError, ListenError)) as refusal:
        Security(config, Logger([]))
    error = str(refusal.value).replace("0.1:1", "0.1:CLIENT").replace("0.1:2", "0.1:PEER")
    message = getattr(refusal.value, "message", "discovery failed")
    assert {"msg": message, "error": error} == with_file(mistake, said)


@pytest.mark.parametrize("mistake", ["no certificate", "another key", "no years"])
def test_a_member_exits_as_etcd_does(mistake: str, directory: Path, tmp_path: Path) -> None:
    flags = MISTAKES[mistake]
    ours = end_of(process.kvorum(), flags, directory, tmp_path / "kvorum")
    status, said = end_of(process.etcd(), flags, directory, tmp_path / "etcd")
    assert ours == (status, with_file(mistake, said))
    assert not (tmp_path / "kvorum" / "member").exists(), "nothing was begun"


LATER = {
    "a version that is none": (
        ["--tls-min-version=TLS1.1"],
        'unexpected TLS version "TLS1.1" (must be one of: TLS1.2, TLS1.3)',
    ),
    "versions that exclude each other": (
        ["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
        "min version (TLS1.3) is greater than max version (TLS1.2)",
    ),
    "suites of no use": (
        ["--tls-min-version=TLS1.3", "--cipher-suites=TLS_AES_128_GCM_SHA256"],
        "cipher suites cannot be configured when only TLS1.3 is enabled",
    ),
    "names and hosts": (
        [*PEER_SERVED, "--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b,c"],
        'AllowedCNs and AllowedHostnames are mutually exclusive (cns=["a"], hostnames=["b" "c"])',
    ),
}
"""Flags that etcd 3.5 does not have, or not with a list; the texts are etcd 3.7's."""


@pytest.mark.parametrize("mistake", LATER)
def test_errors_of_flags_newer_than_etcd_3_5(
    mistake: str, directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags, error = LATER[mistake]
    monkeypatch.chdir(directory)
    given = [flag.format(peer=2) for flag in flags]
    config = load([f"--data-dir={tmp_path / 'd'}", *SERVED, *given], {}, Logger([]))

    def start() -> None:
        config.validate()
        Security(config, Logger([]))

    with pytest.raises((ConfigError, SecurityError)) as refusal:
        start()
    assert str(refusal.value) == error


TRUSTED = [*SERVED, "--trusted-ca-file=authority.pem"]
INSECURE_SETTINGS = [
    ([*SERVED, "--client-cert-auth"], "needs --trusted-ca-file"),
    (["--client-crl-file=crl"], "--client-crl-file needs --trusted-ca-file"),
    (["--client-cert-allowed-hostname=a"], "needs --trusted-ca-file"),
    ([*PEER_SERVED, "--peer-cert-allowed-cn=a"], "--peer-cert-allowed-cn needs --peer-trusted-ca-file"),
    (["--listen-client-urls=http://0.0.0.0:1"], "--cert-file has no effect"),
    (["--auto-tls", "--listen-client-urls=http://0.0.0.0:1"], "--auto-tls has no effect"),
    (["--auto-tls", "--client-cert-auth"], "needs --trusted-ca-file"),
    ([*PEER_SERVED, "--peer-client-cert-auth"], "needs --peer-trusted-ca-file"),
    (["--peer-client-cert-auth", "--peer-trusted-ca-file=authority.pem"], ""),
    (["--peer-client-cert-auth", "--listen-peer-urls=http://0.0.0.0:2"], "at http://0.0.0.0:2"),
    ([*TRUSTED, "--client-cert-auth", "--listen-client-urls=http://127.0.0.1:1"], ""),
    (["--client-cert-auth", "--listen-client-urls=http://0.0.0.0:1"], "at http://0.0.0.0:1"),
    ([*TRUSTED, "--client-cert-auth", "--listen-client-http-urls=http://0.0.0.0:3"], "at http://0.0.0.0:3"),
    (
        [*TRUSTED, "--client-cert-auth", "--listen-client-urls=https://0.0.0.0:1,http://10.0.0.1:3"],
        "at http://10.0.0.1:3",
    ),
    ([*TRUSTED, "--client-cert-auth", "--listen-client-urls=https://0.0.0.0:1,http://localhost:3"], ""),
    ([*TRUSTED, "--client-cert-auth", "--listen-client-urls=https://0.0.0.0:1,unix://socket:3"], ""),
    ([*TRUSTED, "--client-cert-auth", "--listen-metrics-urls=http://0.0.0.0:3"], ""),
    ([*TRUSTED, "--listen-client-urls=https://0.0.0.0:1,http://0.0.0.0:3"], ""),
]


@pytest.mark.parametrize(("flags", "error"), INSECURE_SETTINGS)
def test_a_demand_for_certificates_takes_effect_or_is_refused(flags, error, directory, tmp_path, monkeypatch):
    monkeypatch.chdir(directory)
    served = [] if "--auto-tls" in flags else SERVED
    given = [*standard(1, 2, tmp_path / "d"), *served, *(flag.format(peer=2) for flag in flags)]
    with pytest.raises(SecurityError, match=error) if error else nullcontext():
        assert Security(load(given, {}, Logger([])), Logger([])).to_peers


def warnings(member: Member) -> list[dict[str, object]]:
    """Return the warnings about TLS, without the parts that differ between runs."""
    found = []
    for record in member.log_records():
        about = ("scheme is HTTP", "starting with", "auto TLS", "private key", "check file permission")
        if str(record["msg"]).startswith(about) or any(word in str(record["msg"]) for word in about):
            text = json.dumps({k: v for k, v in record.items() if k not in ("ts", "caller")})
            for number in (member.client_port, member.peer_port):
                text = text.replace(str(number), "PORT")
            found.append(json.loads(text))
    return found


def test_http_urls_beside_certificates(directory: Path, tmp_path: Path) -> None:
    """An http URL beside certificates causes a warning, as in etcd."""
    authority = directory / "authority.pem"
    flags = [
        f"--{twin}{flag}"
        for twin in ("", "peer-")
        for flag in (
            f"cert-file={directory}/server.pem",
            f"key-file={directory}/server-key.pem",
            f"trusted-ca-file={authority}",
        )
    ] + ["--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]
    said = []
    for program in (process.etcd(), process.kvorum()):
        with Member(program, tmp_path / program.name, flags=flags) as member:
            said.append(warnings(member))
    assert said[0] == said[1]
    assert len(said[0]) == 4


def test_files_that_others_can_read(directory: Path, tmp_path: Path) -> None:
    """A key or data directory that others can read causes a warning. Created files are private."""
    key = directory / "server-key.pem"
    data = tmp_path / "deep" / "er" / "data"
    flags = [f"--cert-file={directory}/server.pem", f"--key-file={key}", "--auto-tls", f"--data-dir={data}"]
    with Member(process.kvorum(), tmp_path / "x", flags=flags, client_scheme="https") as member:
        assert [line["msg"] for line in warnings(member)] == [
            "ignoring client auto TLS since certs given",
            "starting with client TLS",
        ]
        member.pause()  # so that it renames no file meanwhile
        made = [tmp_path / "deep", data.parent, data, *(path for path in data.rglob("*") if path.is_dir())]
        assert {path.stat().st_mode & 0o777 for path in made} == {0o700}
        files = [path for path in data.rglob("*") if path.is_file()]
        assert {path.stat().st_mode & 0o077 for path in files} == {0}
        member.resume()
        member.stop()
        key.chmod(0o644)
        data.chmod(0o755)
        try:
            member.start()
            said = {line["msg"]: line for line in warnings(member)}
        finally:
            key.chmod(0o600)
    assert said["a private key is readable by all users of this machine"]["key-file"] == str(key)
    assert said["check file permission"]["error"] == (
        f'directory "{data}" exist, but the permission is "drwxr-xr-x". The recommended permission is'
        ' "-rwx------" to prevent possible unprivileged access to the data'
    )


def test_the_sections_of_a_file() -> None:
    """The keys of etcd 3.7's ``client-transport-security`` and ``peer-transport-security``."""
    text = """
    client-transport-security: {cert-file: a, key-file: b, client-cert-auth: true, trusted-ca-file: c,
      auto-tls: true, client-cert-file: d, client-key-file: e, allowed-hostname: [f]}
    peer-transport-security: {cert-file: g, key-file: h, client-cert-auth: true, trusted-ca-file: i,
      auto-tls: true, client-cert-file: j, client-key-file: k, allowed-cn: [l, m], allowed-hostname: [n],
      skip-client-san-verification: true}
    cipher-suites: [TLS_RSA_WITH_AES_128_GCM_SHA256]
    tls-max-version: TLS1.2
    """
    config = load(["--config-file=x"], {}, Logger([]), read_file=lambda _: text.encode())
    assert (config.cert_file, config.key_file, config.trusted_ca_file) == ("a", "b", "c")
    assert (config.client_cert_file, config.client_key_file) == ("d", "e")
    assert (config.peer_cert_file, config.peer_key_file, config.peer_trusted_ca_file) == ("g", "h", "i")
    assert (config.peer_client_cert_file, config.peer_client_key_file) == ("j", "k")
    assert config.client_cert_auth
    assert config.peer_client_cert_auth
    assert config.auto_tls
    assert config.peer_auto_tls
    assert config.peer_skip_client_san_verification
    assert config.client_cert_allowed_hostname == ("f",)
    assert (config.peer_cert_allowed_cn, config.peer_cert_allowed_hostname) == (("l", "m"), ("n",))
    assert config.cipher_suites == ("TLS_RSA_WITH_AES_128_GCM_SHA256",)
    assert config.tls_max_version == "TLS1.2"


def test_a_power_cut_that_empties_generated_certificates(tmp_path: Path) -> None:
    flags = ["--auto-tls", "--peer-auto-tls"]
    with Member(
        process.kvorum(), tmp_path / "x", flags=flags, client_scheme="https", peer_scheme="https"
    ) as member:
        member.stop()
        made = list(member.data_dir.rglob("*.pem"))
        assert len(made) == 4
        for path in made:
            path.write_bytes(b"")
        member.start()
