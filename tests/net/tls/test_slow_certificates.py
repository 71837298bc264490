"""Slow certificates of a server, and slow clients, delay neither the event loop nor other handshakes."""

import asyncio
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from kvorum.net.tls.contexts import client_context
from kvorum.net.tls.dial import ClientTls, HandshakeError
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.telemetry.logging import Logger
from tests.net.http1.serving import read_all, serving
from tests.net.tls.test_connections import ASK, BOUND, client_hello, routes, secure
from tests.net.tls.test_parts import sized
from tests.support.certificates import Authority
from tests.support.waiting import NEVER_SECONDS, WAIT_SECONDS, wait_until

pytestmark = pytest.mark.long

PRIME: Final = next(p for k in range(2**15 + 1, 2**16, 2) if pow(3, (p := (k << 640) + 1) - 1, p) == 1)
"""A square root modulo this number takes very many steps."""


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 128:
        return bytes([tag]) + sized(1, content)
    length_bytes = (len(content).bit_length() + 7) // 8
    return bytes([tag, 0x80 + length_bytes]) + sized(length_bytes, content)


def slow_certificates() -> bytes:
    """Return a record of TLS 1.2 with a certificate that has a curve of its own, and compressed points."""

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
    return b"\x16\3\3" + sized(2, b"\x0b" + sized(3, sized(3, sized(3, certificate))))


def slow_answer() -> bytes:
    """Return a ServerHello for ECDHE-ECDSA-AES128-GCM-SHA256, and a slow certificate."""
    hello = b"\3\3" + bytes(33) + b"\xc0\x2b\0" + sized(2, b"\xff\1" + sized(2, b"\0"))
    return b"\x16\3\3" + sized(2, b"\2" + sized(3, hello)) + slow_certificates()


async def connect(tls: ClientTls, own: socket.socket, address: str) -> None:
    """Make a handshake, and close the connection."""
    handshake = await tls.new_handshake(address.partition(":")[0], address)
    transport, _ = await asyncio.get_running_loop().create_connection(lambda: handshake, sock=own)
    try:
        await handshake.secured(asyncio.Protocol())
    finally:
        transport.abort()


def observed_tls(authority: Authority, before_step: Callable[[str], None]) -> ClientTls:
    """Return settings that pass the server's name to a function before each step of OpenSSL's handshake."""

    class Observed(ssl.SSLObject):
        def do_handshake(self) -> None:
            before_step(self.server_hostname)
            super().do_handshake()

    context = authority.context()
    context.sslobject_class = Observed
    return ClientTls.of(context)


def test_from_a_server(tmp_path: Path) -> None:
    threads = []
    tls = observed_tls(Authority(tmp_path), lambda _: threads.append(threading.current_thread()))
    own, server = socket.socketpair()
    with server:
        server.sendall(slow_answer())
        with pytest.raises(HandshakeError, match="x509"):
            asyncio.run(connect(tls, own, "slow:1"))
    _, *after_hello = threads
    assert after_hello
    assert threading.current_thread() not in after_hello


def test_a_slow_server_has_one_thread_and_delays_no_other(tmp_path: Path) -> None:
    blocked, released, loop_thread = [], threading.Event(), threading.current_thread()

    def block(name: str) -> None:
        if name == "slow" and threading.current_thread() is not loop_thread:
            blocked.append(name)
            released.wait()

    authority = Authority(tmp_path)
    pair, tls = authority.issue("server"), observed_tls(authority, block)
    options = {"tls": ServerTls.load(TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key)), Logger([]))}

    async def dial(honest: socket.socket, stack: ExitStack) -> None:
        slow = []
        for _ in range(8):
            own, server = socket.socketpair()
            stack.enter_context(server).sendall(slow_answer()[:10])
            slow.append(asyncio.create_task(connect(tls, own, "slow:1")))
        await asyncio.to_thread(wait_until, lambda: bool(blocked), "a slow step")
        await asyncio.wait_for(connect(tls, honest, "localhost:2"), WAIT_SECONDS)
        assert len(blocked) == 1
        for task in slow:
            task.cancel()
        await asyncio.wait(slow)

    with serving(routes, url="https://127.0.0.1:0", listener_options=options) as server, ExitStack() as stack:
        stack.callback(released.set)
        asyncio.run(dial(server.connect(), stack))


def test_a_server_cannot_begin_another_handshake() -> None:
    """It would run on the event loop, between the records of data."""
    assert client_context(TlsInfo()).options & ssl.OP_NO_RENEGOTIATION


@pytest.mark.parametrize("plain", [False, True], ids=["uvloop", "asyncio"])
def test_unfinished_handshakes_delay_no_other(tmp_path: Path, plain: bool) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    hello, *_ = client_hello(authority.context())
    tls = ServerTls.load(TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key)), Logger([]))
    options = {"tls": tls, "handshakes": BOUND, "handshake_seconds": NEVER_SECONDS}
    with (
        serving(routes, url="https://127.0.0.1:0", plain=plain, listener_options=options) as server,
        server.connect(),
        server.connect() as dribbling,
        server.connect() as stalled,
    ):
        dribbling.sendall(hello[:7])
        stalled.sendall(hello)
        with secure(server, authority.context()) as honest:
            honest.sendall(ASK)
            assert read_all(honest).endswith(b"ok")
