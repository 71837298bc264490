"""Certificates whose keys take long to decode delay neither the event loop nor other handshakes."""

import asyncio
import socket
import ssl
import time
from pathlib import Path
from typing import Final

import pytest

from kvorum.logging import Logger
from kvorum.tls import ServerTls, TlsInfo
from kvorum.tls.dial import ClientTls, HandshakeError
from tests.http.serving import read_all, serving
from tests.support.certificates import Authority
from tests.tls.test_connections import ASK, client_hello, routes, secure
from tests.tls.test_parts import sized

PRIME: Final = next(p for k in range(2**15 + 1, 2**16, 2) if pow(3, (p := (k << 640) + 1) - 1, p) == 1)
"""A square root modulo this number takes very many steps."""
LOOP_SECONDS: Final = 0.1
"""Processor time of the loop's thread. One such certificate took twice as much."""


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 128:
        return bytes([tag]) + sized(1, content)
    length_bytes = (len(content).bit_length() + 7) // 8
    return bytes([tag, 0x80 + length_bytes]) + sized(length_bytes, content)


def slow_certificates() -> bytes:
    """Return a record of TLS 1.2 with certificates that have a curve of their own, and compressed points."""

    def integer(number: int) -> bytes:
        return der(2, number.to_bytes(number.bit_length() // 8 + 1, "big"))

    x = next(x for x in range(2, 100) if pow(x**3 + x + 7, PRIME // 2, PRIME) == 1)
    point = b"\2" + x.to_bytes(82, "big")
    field = der(48, der(6, bytes.fromhex("2a8648ce3d0101")), integer(PRIME))
    equation = der(48, der(4, b"\1"), der(4, b"\7"))
    curve = der(48, integer(1), field, equation, der(4, point), integer(PRIME - 2), integer(1))
    key = der(48, der(48, der(6, bytes.fromhex("2a8648ce3d0201")), curve), der(3, b"\0", point))
    algorithm, date = der(48, der(6, bytes.fromhex("2a8648ce3d040302"))), der(23, b"250101000000Z")
    signed = der(48, integer(1), algorithm, der(48), der(48, date, date), der(48), key)
    certificate = der(48, signed, algorithm, der(3, b"\0"))
    return b"\x16\3\3" + sized(2, b"\x0b" + sized(3, sized(3, sized(3, certificate) * 5)))


def test_from_a_client(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    info = TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key), trusted_ca_file=str(authority.path))
    honest, hostile = authority.context(authority.issue("client")), authority.context()
    hostile.maximum_version = ssl.TLSVersion.TLSv1_2
    options = {"tls": ServerTls.load(info, Logger([]))}
    with (
        serving(routes, url="https://127.0.0.1:0", listener_options=options) as server,
        server.connect() as raw,
    ):
        before = server.thread.call(time.thread_time)
        raw.sendall(client_hello(hostile)[0] + slow_certificates())
        with secure(server, honest) as client:
            client.sendall(ASK)
            assert read_all(client).endswith(b"ok")
        read_all(raw)
        assert server.thread.call(time.thread_time) - before < LOOP_SECONDS


def test_from_a_server(tmp_path: Path) -> None:
    tls = ClientTls.of(Authority(tmp_path).context())
    # TLS 1.2, ECDHE-ECDSA-AES128-GCM-SHA256, and the extension for secure renegotiation
    hello = b"\3\3" + bytes(33) + b"\xc0\x2b\0" + sized(2, b"\xff\1" + sized(2, b"\0"))
    answer = b"\x16\3\3" + sized(2, b"\2" + sized(3, hello)) + slow_certificates()

    async def dial(own: socket.socket) -> None:
        handshake = await tls.new_handshake("localhost")
        await asyncio.get_running_loop().create_connection(lambda: handshake, sock=own)
        with pytest.raises(HandshakeError, match="x509"):
            await handshake.secured(asyncio.Protocol())

    own, server = socket.socketpair()
    with server:
        server.sendall(answer)
        before = time.thread_time()
        asyncio.run(dial(own))
        assert time.thread_time() - before < LOOP_SECONDS
