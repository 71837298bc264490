"""WebSocket connections with hostile and broken clients. The server echoes each message."""

import random
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress

import pytest

from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.http1.websocket import WebSocket, handshake_refusal
from kvorum.runtime.memory import ConnectionPool
from tests.net.http1.serving import Serving, read_all, read_until, serving

MAX_BYTES = 100_000
HANDSHAKE = (
    b"GET /echo HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: YWFhYWFhYWFhYWFhYWFhYQ==\r\n\r\n"
)
TEXT, CLOSE, PING, PONG = 1, 8, 9, 10
FINAL, MASKED = 0x80, 0x80
PROTOCOL_ERROR, TOO_BIG = 1002, 1009


async def echo(client: WebSocket) -> None:
    while True:
        piece = await client.read()
        await client.write(piece.removesuffix(b"\n"), last=piece.endswith(b"\n"))


@pytest.fixture(scope="module")
def server() -> Iterator[Serving]:
    def accept(request: HttpRequest) -> HttpResponse | None:
        refusal = handshake_refusal(request)
        if refusal is None:
            WebSocket(http, echo, MAX_BYTES).accept(request)
        return refusal

    http: HttpServer

    def setup(made: HttpServer) -> None:
        nonlocal http
        http = made
        http.route("GET", "/echo", accept)

    with serving(setup, unsent=ConnectionPool(1 << 30), linger_seconds=0.2) as running:
        yield running


def frame(first: int, data: bytes = b"") -> bytes:
    """Return a frame of a client. The mask is zero, which leaves the data as it is."""
    size = len(data)
    length = bytes([MASKED | size]) if size < 126 else struct.pack("!BH", MASKED | 126, size)
    return bytes([first]) + length + bytes(4) + data


def opened(server: Serving) -> socket.socket:
    client = server.connect()
    client.sendall(HANDSHAKE)
    assert read_until(client, b"\r\n\r\n").startswith(b"HTTP/1.1 101 ")
    return client


def assert_echoes(server: Serving) -> None:
    with opened(server) as client:
        client.sendall(frame(FINAL | TEXT, b"hello"))
        assert read_until(client, b"hello") == b"\x81\x05hello"
        client.sendall(frame(FINAL | CLOSE))
        assert read_all(client) == b"\x88\x00"


def test_control_frames_between_fragments(server: Serving) -> None:
    with opened(server) as client:
        client.sendall(frame(TEXT, b"a") + frame(FINAL | PING, b"?") + frame(0, b"b") + frame(FINAL | PONG))
        client.sendall(frame(FINAL, b"c"))
        received = read_until(client, b"c")
    before, pong, answer = received.partition(b"\x8a\x01?")
    assert pong
    answer, text = before + answer, b""
    while answer:
        size = answer[1]
        text, answer = text + answer[2 : 2 + size], answer[2 + size :]
    assert text == b"abc"


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (b"\x81\x01a", PROTOCOL_ERROR),  # without a mask
        (frame(FINAL | 0x40 | TEXT), PROTOCOL_ERROR),  # a reserved bit
        (frame(FINAL | 3), PROTOCOL_ERROR),  # an unknown kind
        (frame(FINAL, b"a"), PROTOCOL_ERROR),  # a continuation of nothing
        (frame(TEXT, b"a") + frame(FINAL | TEXT), PROTOCOL_ERROR),
        (frame(PING), PROTOCOL_ERROR),  # control frames are never fragmented
        (frame(FINAL | PING, bytes(126)), PROTOCOL_ERROR),
        (frame(FINAL | CLOSE, b"\0"), PROTOCOL_ERROR),
        (struct.pack("!BBQ", FINAL | TEXT, MASKED | 127, 1 << 62), TOO_BIG),
        (frame(TEXT, bytes(MAX_BYTES // 4)) + frame(0, bytes(MAX_BYTES // 4)) * 4, TOO_BIG),
    ],
)
def test_an_invalid_frame_ends_the_connection(server: Serving, data: bytes, code: int) -> None:
    with opened(server) as client:
        client.sendall(data)
        head, _, _ = read_all(client).rpartition(struct.pack("!H", code))
    assert head[-2:-1] == bytes([FINAL | CLOSE])
    assert_echoes(server)


def test_a_client_that_does_not_wait_for_the_handshake(server: Serving) -> None:
    assert frame(FINAL | TEXT, b"a") not in server.talk(HANDSHAKE + frame(FINAL | TEXT, b"a"))
    assert_echoes(server)


def test_garbage(server: Serving) -> None:
    chance = random.Random(3)
    for _ in range(100):
        with opened(server) as client:
            garbage = chance.randbytes(chance.randrange(1, 300))
            client.sendall(frame(TEXT, b"a") * chance.randrange(2) + garbage)
            client.shutdown(socket.SHUT_WR)
            read_all(client)
    assert_echoes(server)
    assert "failed" not in server.log.text()


@pytest.mark.long
def test_a_client_that_reads_nothing_is_dropped_if_memory_is_short(server: Serving) -> None:
    """It is not read in the meantime, because each ping needs an answer."""
    server.http.unsent.limit = 1000
    with opened(server) as client:
        client.settimeout(0.5)
        sent, pings = 0, frame(FINAL | PING, bytes(125)) * 1000
        with suppress(ConnectionError):  # the connection is dropped
            while sent < 100_000_000:
                with suppress(TimeoutError):
                    sent += client.send(pings)
        assert sent < 50_000_000
        assert_echoes(server)
        server.wait_until(lambda: not server.http.connections)


def test_a_client_that_does_not_answer_a_close_frame_is_dropped(server: Serving) -> None:
    with opened(server) as client:
        (connection,) = server.http.connections
        server.thread.call(connection.stop_gracefully)
        assert read_all(client) == b"\x88\x02" + struct.pack("!H", 1001)
        server.wait_until(lambda: not server.http.connections)
