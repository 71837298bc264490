"""Requests that no gRPC library sends, over real sockets. Each answer is that of grpc-go."""

import gzip
import itertools
import random
import socket
import threading
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.net.grpc.messages import (
    MAX_STATUS_MESSAGE_BYTES,
    StatusError,
    decompress,
    encode_status_message,
    metadata_of,
    parse_timeout,
    unknown_method,
    unreadable_message,
)
from kvorum.net.http2 import frames
from tests.net.grpc.grpc_kit import SECONDS, RawClient, Running, prefixed, running
from tests.net.http2.engine_kit import parse_frames


@pytest.fixture(scope="module")
def server() -> Iterator[Running]:
    with running() as started:
        yield started


@pytest.fixture
def client(server: Running) -> Iterator[RawClient]:
    with RawClient(server) as opened:
        yield opened


ECHO = "/test.Svc/Echo"
NOT_GRPC = "invalid gRPC request content-type"
TIMEOUT = "malformed grpc-timeout: transport: timeout"


def test_the_frames_of_an_answer(client: RawClient) -> None:
    headers = client.finish(client.request(ECHO, prefixed(b"hi")))
    assert headers == {":status": "200", "content-type": "application/grpc", "grpc-status": "0"}
    assert client.bodies[1] == prefixed(b"hi")


@pytest.mark.parametrize(
    ("fields", "status", "code", "text"),
    [
        ({"content-type": None}, "415", "3", f'{NOT_GRPC} ""'),
        ({"content-type": "text/plain"}, "415", "3", f'{NOT_GRPC} "text/plain"'),
        (
            {"content-type": "application/grpcx"},
            "415",
            "3",
            'invalid gRPC request content-type "application/grpcx"',
        ),
        ({":method": "GET"}, "405", "13", 'Received a HEADERS frame with :method "GET" which should be POST'),
        (
            {"grpc-timeout": "1"},
            "400",
            "13",
            f'{TIMEOUT} string is too short: "1"',
        ),
        (
            {"grpc-timeout": "1x"},
            "400",
            "13",
            f'{TIMEOUT} unit is not recognized: "1x"',
        ),
        (
            {"grpc-timeout": "123456789S"},
            "400",
            "13",
            f'{TIMEOUT} string is too long: "123456789S"',
        ),
        (
            {"x-bin": "!"},
            "400",
            "13",
            'malformed binary metadata "!" in header "x-bin": illegal base64 data',
        ),
        ({"grpc-timeout": "0n"}, "200", "4", "context deadline exceeded"),
        (
            {"grpc-encoding": "snappy"},
            "200",
            "12",
            'grpc: Decompressor is not installed for grpc-encoding "snappy"',
        ),
    ],
)
def test_requests_without_a_handler(
    client: RawClient, fields: dict[str, str | None], status: str, code: str, text: str
) -> None:
    headers = client.finish(client.request(ECHO, prefixed(b"x"), fields))
    assert (headers[":status"], headers["grpc-status"], headers["grpc-message"]) == (status, code, text)
    assert headers["content-type"] == "application/grpc"
    assert ("grpc-accept-encoding" in headers) is ("Decompressor" in text)
    assert client.status(ECHO, prefixed(b"next")) == (0, "")


@pytest.mark.parametrize(
    "content_type", ["application/grpc+proto", "application/grpc;v=1", "Application/gRPC"]
)
def test_content_types_that_are_grpc(client: RawClient, content_type: str) -> None:
    assert client.status(ECHO, prefixed(b"x"), {"content-type": content_type}) == (0, "")


GZIPPED = gzip.compress(b"abc", mtime=0)  # else the time would change the test's name
MANY = "cardinality violation: received multiple request messages for non-client-streaming RPC"
NONE = "cardinality violation: received no request message from non-client-streaming RPC"


@pytest.mark.parametrize(
    ("body", "fields", "expected"),
    [
        (b"", {}, (13, NONE)),
        (b"\0\0\0", {}, (13, "unexpected EOF")),
        (prefixed(b"abc")[:-1], {}, (13, "unexpected EOF")),
        (prefixed(b"abc") + b"\0", {}, (13, MANY)),
        (prefixed(b"abc") * 2, {}, (13, MANY)),
        (prefixed(b"abc", 2), {}, (13, "grpc: received unexpected payload format 2")),
        (prefixed(b"abc", 1), {}, (13, "grpc: compressed flag set with identity or empty encoding")),
        (
            prefixed(b"abc", 1),
            {"grpc-encoding": "gzip"},
            (13, "grpc: failed to decompress the message: unexpected EOF"),
        ),
        (
            prefixed(GZIPPED[:-1], 1),
            {"grpc-encoding": "gzip"},
            (13, "grpc: failed to read decompressed data: unexpected EOF"),
        ),
        (
            prefixed(gzip.compress(b"ab", mtime=0) + gzip.compress(b"c", mtime=0), 1),
            {"grpc-encoding": "gzip"},
            (0, ""),
        ),
        (prefixed(b"abc"), {"grpc-encoding": "gzip"}, (0, "")),
        (prefixed(b"abc"), {"grpc-encoding": "identity"}, (0, "")),
        (
            b"\0\xff\xff\xff\xff",
            {},
            (8, "grpc: received message larger than max (4294967295 vs. 2097152)"),
        ),
    ],
)
def test_bodies(
    client: RawClient, body: bytes, fields: dict[str, str | None], expected: tuple[int, str]
) -> None:
    assert client.status(ECHO, body, fields) == expected


@pytest.mark.parametrize("body", [b"\0\0\0", prefixed(b"abc")[:-1], prefixed(b"abc", 3)])
def test_bodies_of_streams(client: RawClient, body: bytes) -> None:
    assert client.status("/test.Svc/Bidi", body)[0] == 13


def test_an_invalid_message_ends_a_handler_that_does_not_read(server: Running, client: RawClient) -> None:
    """The handler may wait for a client that does not read, or prepare an answer that it cannot send."""
    server.service.started.clear()
    server.service.cancelled.clear()
    stream_id = client.request("/test.Svc/Hang", prefixed(b""), ended=False)
    assert server.service.started.wait(SECONDS)
    client.h2.send_data(stream_id, prefixed(b"", flag=7))
    client.flush()
    assert client.finish(stream_id)["grpc-status"] == "13"
    assert server.service.cancelled.is_set()


def test_a_too_large_message_is_refused_at_its_prefix(client: RawClient) -> None:
    stream_id = client.request(ECHO, b"\0\x7f\xff\xff\xff" + bytes(1000), ended=False)
    assert client.finish(stream_id)["grpc-status"] == "8"


def test_end_stream_may_come_in_a_later_frame(client: RawClient) -> None:
    stream_id = client.request(ECHO, prefixed(b"x"), ended=False)
    client.h2.end_stream(stream_id)
    client.flush()
    assert client.finish(stream_id)["grpc-status"] == "0"
    other = client.request(ECHO, prefixed(b"x"), ended=False)
    client.h2.send_headers(other, [("x-trailer", "1")], end_stream=True)
    client.flush()
    assert client.finish(other)["grpc-status"] == "0"


def test_the_server_enforces_deadlines(server: Running, client: RawClient) -> None:
    for method in ("Never", "Hang"):
        server.service.cancelled.clear()
        for timeout in ("30m", "30000u"):
            status = client.status(f"/test.Svc/{method}", prefixed(b""), {"grpc-timeout": timeout})
            assert status == (4, "context deadline exceeded")
        assert server.service.cancelled.is_set()
    unfinished = client.request(ECHO, b"\0\0", {"grpc-timeout": "30m"}, ended=False)
    assert client.finish(unfinished)["grpc-status"] == "4"
    assert not any(engine.streams for engine in server.engines())


def test_the_window_grows_for_a_large_message(client: RawClient) -> None:
    """h2 sends only as much as its window allows, so the server has to enlarge the window."""
    message = bytes(2 * 1024 * 1024)
    for path in (ECHO, "/test.Svc/Bidi"):
        stream_id = client.request(path, ended=False)
        left = memoryview(prefixed(message))
        while left:
            room = min(client.h2.local_flow_control_window(stream_id), 16_384, len(left))
            if room:
                client.h2.send_data(stream_id, bytes(left[:room]), end_stream=room == len(left))
                left = left[room:]
                client.flush()
            else:
                client.pump()
        assert client.finish(stream_id)["grpc-status"] == "0"
        assert len(client.bodies[stream_id]) == len(message) + 5


def send_within_windows(client: RawClient, stream_id: int, body: bytes, padding: int | None) -> None:
    """Send a body, and then an empty frame that ends the stream. Like Node, wait for a window even for it."""
    extra = 0 if padding is None else padding + 1
    left, is_ended = memoryview(body), False
    while not is_ended:
        room = min(client.h2.local_flow_control_window(stream_id), 16_384)
        if room < max(extra + bool(left), 1):
            client.pump()
            continue
        part, left, is_ended = left[: room - extra], left[room - extra :], not left
        client.h2.send_data(stream_id, bytes(part), end_stream=is_ended, pad_length=padding)
        client.flush()


@pytest.mark.parametrize("padding", [None, 0, 255])
@pytest.mark.parametrize("path", [ECHO, "/test.Svc/Sum"])
def test_the_window_leaves_room_for_the_end_of_a_request(client: RawClient, path: str, padding: int) -> None:
    for size in (65_279, 65_280, 65_534, 65_535, 65_536, 200_000):
        stream_id = client.request(path, ended=False)
        send_within_windows(client, stream_id, prefixed(bytes(size - 5)), padding)
        assert client.finish(stream_id)["grpc-status"] == "0"


@pytest.mark.parametrize("sizes", [(10, 200_000), (30_000, 40_000), (65_530,), (10, 65_515)])
def test_a_stream_goes_on_if_its_window_was_used_up_before_the_handler_read(sizes: tuple[int, ...]) -> None:
    body = b"".join(prefixed(bytes(size)) for size in sizes)
    at_first = max(65_535, sizes[-1] + 5)
    with running() as server, RawClient(server) as client:
        assert client.status(ECHO, prefixed(b""))[0] == 0  # so the connection's window is open
        stream_id = client.request("/test.Svc/Slow", ended=False)
        sent = 0
        while sent < at_first:
            if room := min(client.h2.local_flow_control_window(stream_id), 16_384):
                client.h2.send_data(stream_id, body[sent : sent + room])
                client.flush()
                sent += room
            else:
                client.pump()
        assert client.status(ECHO, prefixed(b""))[0] == 0  # so the server has handled all frames
        server.ask(server.service.gate.set)
        send_within_windows(client, stream_id, body[sent:], None)
        assert client.finish(stream_id)["grpc-status"] == "0"
        assert server.service.read == len(sizes)


def test_bytes_one_at_a_time(server: Running) -> None:
    with RawClient(server) as client:
        stream_id = client.h2.get_next_available_stream_id()
        client.h2.send_headers(
            stream_id,
            [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", ECHO),
                ("content-type", "application/grpc"),
            ],
        )
        client.h2.send_data(stream_id, prefixed(b"slow"), end_stream=True)
        client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in client.h2.data_to_send():
            client.socket.sendall(bytes((byte,)))
        assert client.finish(stream_id)["grpc-status"] == "0"


def test_goaway_when_the_server_shuts_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server sends GOAWAY twice, with a PING between.

    h2 would stop after the first one, so this client sends and reads frames itself.
    """
    monkeypatch.setattr(
        "kvorum.net.grpc.keepalive.GOAWAY_SECONDS", 2 * SECONDS
    )  # only the answer to the PING ends the wait
    with running() as server, socket.create_connection(("127.0.0.1", server.port), SECONDS) as bare:
        ping_ack = frames.frame(frames.SETTINGS, frames.ACK, 0)
        bare.sendall(frames.CLIENT_PREFACE + frames.settings_frame({}))
        bare.recv(9)
        closing = threading.Thread(target=lambda: server.do(server.server.stop(SECONDS)))
        closing.start()
        received = b""
        while b"drained?" not in received:
            received += bare.recv(1 << 16)
        ping_ack += frames.frame(frames.PING, frames.ACK, 0, b"drained?")
        bare.sendall(ping_ack)
        last = bare.recv(1 << 16)
        assert bare.recv(1) == b""
        closing.join(SECONDS)
    assert [frame.text for frame in parse_frames(last)] == ["GOAWAY 0 0"]
    assert int.from_bytes(last[9:13], "big") == 0  # no stream was ever handled


@given(st.text(max_size=200))
@pytest.mark.long
def test_status_messages_are_printable_ascii_and_decode_to_themselves(text: str) -> None:
    encoded = encode_status_message(text)
    assert encoded.isascii()
    assert encoded.isprintable()
    out = bytearray()
    at = 0
    while at < len(encoded):
        if encoded[at] == "%":
            out.append(int(encoded[at + 1 : at + 3], 16))
            at += 3
        else:
            out.append(ord(encoded[at]))
            at += 1
    assert bytes(out) == text.encode("utf-8", "replace")


def test_status_messages_are_bounded() -> None:
    for text in ("x" * 100_000, "é" * 100_000):
        assert len(encode_status_message(text)) <= MAX_STATUS_MESSAGE_BYTES


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1H", 3600),
        ("2M", 120),
        ("3S", 3),
        ("4m", 0.004),
        ("5u", 5e-6),
        ("6n", 6e-9),
        ("99999999H", 359999996400),
    ],
)
def test_timeouts(text: str, seconds: float) -> None:
    assert parse_timeout(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "S", "1", "1s", "-1S", "1.5S", "²S", "123456789S"])
def test_invalid_timeouts(text: str) -> None:
    with pytest.raises(StatusError) as failed:
        parse_timeout(text)
    assert failed.value.code == 13


@pytest.mark.long
def test_decompression_stops_at_its_bound() -> None:
    bomb = gzip.compress(bytes(100 * 1024 * 1024))
    with pytest.raises(StatusError) as failed:
        decompress(bomb, 1000, lambda: 0.0)
    assert failed.value.code == 8
    assert decompress(gzip.compress(bytes(1000)), 1000, lambda: 0.0) == bytes(1000)
    many = gzip.compress(b"") * 1000
    assert decompress(many, 1000, lambda: 0.0) == b""


def test_the_messages_of_one_frame_are_bounded_together(client: RawClient) -> None:
    message, fields = prefixed(gzip.compress(bytes(1_500_000)), 1), {"grpc-encoding": "gzip"}
    assert client.status("/test.Svc/Sum", message, fields) == (0, "")
    assert client.status("/test.Svc/Hang", message * 3, fields) == (
        8,
        "grpc: messages of one frame after decompression larger than max 2097152",
    )


def test_metadata_excludes_protocol_fields() -> None:
    fields = [
        ("te", "trailers"),
        ("user-agent", "x"),
        ("host", "h"),
        ("a", "1"),
        ("a", "2"),
        ("grpc-timeout", "1S"),
    ]
    assert metadata_of(fields, None) == {"user-agent": ["x"], ":authority": ["h"], "a": ["1", "2"]}
    assert metadata_of(fields, "auth")[":authority"] == ["auth"]


def test_texts_of_refusals() -> None:
    services = {"a.B"}
    assert unknown_method("/a.B/C", services).message == "unknown method C for service a.B"
    assert unknown_method("/x/C", services).message == "unknown service x"
    assert unknown_method("x/C", services).message == 'malformed method name: "x/C"'
    assert unreadable_message().code == 13


def test_gzip_that_takes_long_for_nothing_is_refused() -> None:
    """Each empty block has its own Huffman codes. Many of them must not block the event loop."""
    blocks = bytes.fromhex(
        "04c0818124310cc3b0fe2bfebf9d58041000070692c4300cc3faaff8ff76621140"
        "001c184812c3300cebbfe2ffdb89450001706020490cc330acff8aff6f271601"
    )
    clock = itertools.count(step=0.0003).__next__  # each piece of the input takes this long
    head, end = gzip.compress(b"", mtime=0)[:10], b"\3\0" + bytes(8)
    assert decompress(head + blocks + end, 100, clock) == b""
    with pytest.raises(StatusError, match="takes too long"):
        decompress(head + blocks * (4_000_000 // len(blocks)) + end, 100, clock)
    text = random.Random(1).randbytes(1_000_000).hex().encode()
    assert decompress(gzip.compress(text), len(text), clock) == text


def test_a_stream_does_not_wait_behind_large_answers(server: Running) -> None:
    """A watch shares its connection with large lists."""
    with RawClient(server) as client:
        echo = client.request("/test.Svc/Bidi", ended=False)
        large = client.request("/test.Svc/Large", prefixed(b"4000000"))
        while large not in client.bodies:
            client.pump()
        client.h2.send_data(echo, prefixed(b"event"))
        client.flush()
        while echo not in client.bodies:
            client.pump()
        assert client.bodies[echo] == prefixed(b"event")
        assert len(client.bodies[large]) < 1_000_000
