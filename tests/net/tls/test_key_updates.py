"""Clients that change their keys. A flood of such records would hold up everyone else for half a second."""

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Final, final

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA384
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpResponse
from kvorum.net.tls.channel import MAX_TLS_RECORDS_WITHOUT_DATA
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.telemetry.logging import Logger
from tests.net.http1.serving import HOST, Serving, read_until, serving
from tests.support.certificates import Authority

ASK: Final = b"GET /ok HTTP/1.1\r\n" + HOST + b"\r\n"
KEY_UPDATE: Final = b"\x18\0\0\1\1"
"""It asks for new keys in the other direction as well."""
HANDSHAKE: Final = 22
DATA: Final = 23


@final
class Writer:
    """The client's side of a TLS 1.3 session after the handshake, with TLS_AES_256_GCM_SHA384 (RFC 8446)."""

    def __init__(self, secret: bytes) -> None:
        self._begin(secret)

    def _begin(self, secret: bytes) -> None:
        self._secret = secret
        self._key = AESGCM(self._derive(b"key", 32))
        self._first_nonce = int.from_bytes(self._derive(b"iv", 12), "big")
        self._number = 0

    def _derive(self, label: bytes, size: int) -> bytes:
        label = b"tls13 " + label
        info = size.to_bytes(2, "big") + bytes((len(label),)) + label + b"\0"
        return HKDFExpand(SHA384(), size, info).derive(self._secret)

    def record(self, content: bytes, kind: int) -> bytes:
        """Return a record. The keys change after a KeyUpdate."""
        plain = content + bytes((kind,))
        head = b"\x17\x03\x03" + (len(plain) + 16).to_bytes(2, "big")
        nonce = (self._first_nonce ^ self._number).to_bytes(12, "big")
        record = head + self._key.encrypt(nonce, plain, head)
        self._number += 1
        if kind == HANDSHAKE:
            self._begin(self._derive(b"traffic upd", 48))
        return record


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
def server(authority: Authority) -> Iterator[Serving]:
    pair = authority.issue("server")
    tls = ServerTls.load(TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key)), Logger([]))

    def routes(http: HttpServer) -> None:
        http.route("GET", "/ok", lambda request: HttpResponse(200, b"ok"))

    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as running:
        yield running


@pytest.fixture
def client(server: Serving, authority: Authority, tmp_path: Path) -> Iterator[tuple[ssl.SSLSocket, Writer]]:
    context = authority.context()
    context.keylog_filename = str(tmp_path / "secrets")
    with context.wrap_socket(server.connect(), server_hostname="localhost") as connection:
        lines = (tmp_path / "secrets").read_text().splitlines()
        (secret,) = (line.split()[2] for line in lines if line.startswith("CLIENT_TRAFFIC_SECRET_0"))
        yield connection, Writer(bytes.fromhex(secret))


def ask(client: ssl.SSLSocket, writer: Writer, updates: int) -> None:
    """Change the keys some times, then send a request. This goes past the client's own TLS session."""
    changes = (writer.record(KEY_UPDATE, HANDSHAKE) for _ in range(updates))
    socket.socket.sendall(client, b"".join(changes) + writer.record(ASK, DATA))


def test_new_keys(client: tuple[ssl.SSLSocket, Writer]) -> None:
    ask(*client, updates=MAX_TLS_RECORDS_WITHOUT_DATA)
    assert read_until(client[0], b"ok").startswith(b"HTTP/1.1 200")


def test_too_many_new_keys_end_the_connection(client: tuple[ssl.SSLSocket, Writer], server: Serving) -> None:
    assert server.thread.call(lambda: server.listener.connections) == 1
    ask(*client, updates=MAX_TLS_RECORDS_WITHOUT_DATA + 1)
    server.wait_until(lambda: server.listener.connections == 0)
