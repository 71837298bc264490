"""Members and clients decide about chains and names as etcd 3.7 and its etcdctl do."""

import asyncio
import json
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from kvorum.client.address import parse_address
from kvorum.client.security import Tls, context_of, trusting
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.net.tls.channel import Channel
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.info import TlsInfo
from kvorum.telemetry.logging import Logger
from tests.net.tls.chain_cases import ACCEPTED, CASES, DNS, ONLY_GO_ACCEPTS, leaf, root, rsa_key, text
from tests.net.tls.test_verdicts import WAIT_SECONDS, knock
from tests.support import peers, process
from tests.support.process import Member

pytestmark = pytest.mark.long

VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
OPENSSL_REFUSES = "renewed, sent with the expired one"
"""OpenSSL follows the serial number to the expired certificate. See docs/reference/certificates.md."""


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """A directory with the chain and key of each case, and all their authorities in ``ca``."""
    directory, authorities = tmp_path_factory.mktemp("chains"), []
    for name, case in CASES.items():
        trusted, shown = case()
        authorities += trusted
        (directory / name).write_bytes(text(shown) + shown[0].key_text)
    (directory / "ca").write_bytes(text(authorities))
    return directory


def showing(path, side, version=ssl.TLSVersion.TLSv1_3):
    """Return a context that sends exactly these certificates, and accepts any peer."""
    context = ssl.SSLContext(side)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(path)
    return context


def serving(program, directory, own, ca, *flags):
    flags = [f"--cert-file={own}", f"--key-file={own}", f"--trusted-ca-file={ca}", *flags]
    return process.serving([Member(program, directory / "data", flags=flags, client_scheme="https")])


@pytest.mark.slow
@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_the_chains_of_clients(program, files, tmp_path):
    expected = (
        set(ACCEPTED) - {OPENSSL_REFUSES} if program is process.kvorum else {*ACCEPTED, *ONLY_GO_ACCEPTS}
    )
    with serving(program(), tmp_path, files / "usual", files / "ca") as (member,):
        for version in VERSIONS:
            contexts = {name: showing(files / name, ssl.PROTOCOL_TLS_CLIENT, version) for name in CASES}
            assert {name for name in CASES if knock(member.client_port, contexts[name])[0]} == expected
        assert all(json.loads(line) for line in member.log_lines), "Python warns about no certificate"


def test_a_key_exchange_with_rsa(files, tmp_path):
    own = leaf(None, key=rsa_key(2048))
    (tmp_path / "own").write_bytes(text([own]) + own.key_text)
    suite = "--cipher-suites=TLS_RSA_WITH_AES_128_GCM_SHA256"
    with serving(process.kvorum(), tmp_path, tmp_path / "own", files / "ca", suite) as (member,):
        contexts = {name: showing(files / name, ssl.PROTOCOL_TLS_CLIENT, VERSIONS[0]) for name in CASES}
        admitted = {name for name in CASES if knock(member.client_port, contexts[name])[0]}
    assert {"usual", "an intermediate"} <= admitted <= set(ACCEPTED)


# --- clients: each of them sends something if it accepts the server -----------------------------------------


@contextmanager
def etcdctl(endpoint, ca):
    command = [peers.program(peers.ETCDCTL_3_7), f"--endpoints={endpoint}", f"--cacert={ca}", "get", "a"]
    with subprocess.Popen([*command, "--dial-timeout=60s"], stderr=subprocess.DEVNULL) as running:
        try:
            yield
        finally:
            running.kill()


def in_thread(connect):
    @contextmanager
    def client(endpoint, ca):
        with ThreadPoolExecutor() as pool:
            ended = pool.submit(asyncio.run, connect(parse_address(endpoint), str(ca)))
            yield
            with suppress(OSError):
                ended.result()

    client.__name__ = connect.__name__
    return client


@in_thread
async def library(address, ca):
    await MemberConnection.open(address, ConnectionOptions(context_of(Tls(ca), [address])))


@in_thread
async def peer(address, ca):
    class Sender(asyncio.Protocol):
        def connection_made(self, transport):
            transport.write(b"a")
            transport.close()

    tls, loop = ClientTls.load(TlsInfo(trusted_ca_file=ca), Logger([])), asyncio.get_running_loop()
    handshake = await tls.new_handshake(address.host or address.path, str(address))
    if address.path:
        await loop.create_unix_connection(lambda: handshake, address.path)
    else:
        await loop.create_connection(lambda: handshake, address.host, address.port)
    await handshake.secured(Sender())


@in_thread
async def blocking(address, ca):
    raw = socket.create_connection((address.host, address.port))
    with trusting(ca).wrap_socket(raw, server_hostname=address.host) as connection:
        connection.send(b"a")


def accepts(client, directory, case, endpoint="", version=ssl.TLSVersion.TLSv1_3):
    """Return whether a client talks to a server, which listens on a free port or on a Unix socket."""
    trusted, shown = case
    (directory / "ca").write_bytes(text(trusted))
    (directory / "own").write_bytes(text(shown) + shown[0].key_text)
    context = showing(directory / "own", ssl.PROTOCOL_TLS_SERVER, version)
    context.num_tickets = 0
    context.set_alpn_protocols(["h2"])
    with socket.socket(socket.AF_UNIX if endpoint else socket.AF_INET) as listener:
        listener.bind(parse_address(endpoint).path if endpoint else ("127.0.0.1", 0))
        listener.listen()
        listener.settimeout(WAIT_SECONDS)
        with client(endpoint or f"https://127.0.0.1:{listener.getsockname()[1]}", directory / "ca"):
            raw = listener.accept()[0]
            with suppress(OSError), context.wrap_socket(raw, server_side=True) as connection:
                return bool(connection.recv(1))
    return False


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "version"),
    [(etcdctl, VERSIONS[1]), (library, VERSIONS[1]), (peer, VERSIONS[0]), (blocking, VERSIONS[1])],
)
def test_the_chains_of_servers(client, version, tmp_path):
    expected = set(ACCEPTED | ONLY_GO_ACCEPTS if client is etcdctl else ACCEPTED)
    assert {name for name in CASES if accepts(client, tmp_path, CASES[name](), version=version)} == expected


NAMES = [
    ("*.kvorum-peers", "kvorum-0.kvorum-peers", True),
    ("*.kvorum-peers", "a.b.kvorum-peers", False),
    ("*.kvorum-peers", "kvorum-peers", False),
    ("*.my_net.local", "etcd_1.my_net.local", True),
    ("*.a.b", "-c.a.b", False),
    ("Etcd.a", "etcd.A.", True),
    ("etcd.a.", "etcd.a.", True),
    ("etcd.a.", "etcd.a", False),
    ("*.a.", "etcd.a.", False),
    ("*", "etcd", False),
    ("e*.a.b", "etcd.a.b", False),
    ("a.*.b", "a.c.b", False),
    ("other", "127.0.0.1", True),
    ("other", "[::ffff:127.0.0.1]", True),
    ("127.0.0.2", "127.0.0.2", False),
    ("*.0.0.2", "127.0.0.2", False),
]
"""A DNS name beside the address 127.0.0.1, the host of an endpoint, and whether they match."""


@pytest.mark.parametrize("client", [etcdctl, library, peer])
def test_names(client, tmp_path, monkeypatch):
    """The name of a Unix socket counts as a host, so this needs no DNS."""
    monkeypatch.chdir(tmp_path)
    authority, found = root(), []
    for port, (name, host, _) in enumerate(NAMES, 1):
        case = [authority], [leaf(authority, names=[DNS(name)])]
        found.append((name, host, accepts(client, tmp_path, case, f"unixs://{host}:{port}")))
    assert found == NAMES


@pytest.mark.parametrize("client", [etcdctl, library])
@pytest.mark.parametrize("name", ["etcd.sock", "localhost", "other"])
def test_the_name_of_a_unix_socket(client, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    case = [authority := root()], [leaf(authority, names=[DNS(name)])]
    expected = name == "etcd.sock" or (name, client) == ("localhost", library)
    assert accepts(client, tmp_path, case, "unixs:./etcd.sock") == expected


@pytest.mark.slow
def test_no_refusal_depends_on_the_private_callback_of_python(files):
    context = server_context(TlsInfo(*[str(files / "usual")] * 2, trusted_ca_file=str(files / "ca")))
    context._msg_callback = None
    admitted = set()
    for name in CASES:
        server = Channel(context, server_side=True)
        client = Channel(showing(files / name, ssl.PROTOCOL_TLS_CLIENT), server_side=False)
        with suppress(ssl.SSLError):
            while not server.handshake(client.take_output()):
                client.handshake(server.take_output())
            admitted.add(name)
    assert {"usual", "an intermediate"} <= admitted <= set(ACCEPTED)
