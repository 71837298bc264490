"""Calls that differ only in their timeout share a request, and all others do not."""

import base64
import random

import pytest
from hpack import Decoder, Encoder

from kvorum.net.grpc.messages import StatusError, parse_timeout
from kvorum.net.http2 import frames
from kvorum.net.http2.requests import Request
from tests.net.http2.engine_kit import END_HEADERS, REQUEST, Peer

TOKEN = base64.urlsafe_b64encode(random.Random(0).randbytes(600)).decode()
ODD_TIMEOUTS = ["", "0n", "S", "5", "5x", "-5S", "+5S", "1_0S", "123456789S", "\xb2S", "5S", "99999999H"]


def send(peer: Peer, block: bytes) -> tuple[Request, float] | None:
    """Open and end a stream. Returns its request and timeout, or None if the engine refuses it."""
    stream_id = peer.engine.last_id + 2 if peer.engine.last_id else 1
    peer.frame(frames.HEADERS, END_HEADERS, stream_id, block)
    stream = peer.recorder.made.get(stream_id)
    if stream is not None:
        peer.engine.reset(stream, frames.CANCEL)
    peer.received()
    return None if stream is None else (stream.request, peer.recorder.timeouts[stream_id])


def drawn_fields(draw: random.Random) -> list[tuple[str, str]]:
    """Return fields whose few values recur under several names, so that a wrong key would confuse them."""
    fields = [*REQUEST[:2], (":path", draw.choice(["/a", "/b"])), (":authority", draw.choice("aaab"))]
    fields.append(("content-type", draw.choice(["application/grpc"] * 5 + ["application/json"])))
    for _ in range(draw.choice([0, 1, 1, 2])):
        value = draw.choice(["a", "\x1f", "5S", TOKEN, TOKEN[:-1] + "!"])  # 1f is the Huffman code of "a"
        fields.append((draw.choice(["token", "authorization"]), value))
    for _ in range(draw.choice([0, 1, 1, 1, 2])):
        timeout = draw.choice(ODD_TIMEOUTS) if draw.random() < 0.3 else f"{draw.randrange(1, 10**8)}u"
        fields.insert(draw.choice([3, *[4, 5, 9] * 8]), ("grpc-timeout", timeout))
    return fields


def expected_of(fields: list[tuple[str, str]]) -> tuple[list[tuple[str, str]], float]:
    """Return the regular fields that a stream must get, and its timeout."""
    last = max((at for at, (name, _) in enumerate(fields) if name == "grpc-timeout"), default=None)
    if last is None or ("content-type", "application/grpc") not in fields:
        return fields, 0
    try:
        seconds = parse_timeout(fields[last][1])
    except StatusError:
        return fields, 0
    return ([*fields[:last], ("grpc-timeout", ""), *fields[last + 1 :]] if seconds else fields), seconds


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.long
def test_cached_requests_equal_those_that_hpack_decodes(seed: int) -> None:
    draw, peer, encoder, twin = random.Random(seed), Peer(), Encoder(), Decoder()
    calls, fields = 400, REQUEST
    for _ in range(calls):
        if draw.random() < 0.01:
            encoder.header_table_size = draw.choice([0, 200, 4096])
        if draw.random() < 0.5:
            fields = drawn_fields(draw)
        never_indexed = draw.random() < 0.3
        encoded = [(name.encode(), value.encode("latin-1"), never_indexed) for name, value in fields]
        block = bytes(encoder.encode(encoded, huffman=draw.random() < 0.5))
        decoded = [(str(name, "latin-1"), str(value, "latin-1")) for name, value in twin.decode(block, True)]
        found = send(peer, block)
        if decoded[3][0] != ":authority":  # a timeout among the pseudo-headers
            assert found is None
            continue
        assert found is not None
        request, seconds = found
        assert (request.path, request.authority) == (decoded[2][1], decoded[3][1])
        assert (request.fields, seconds) == expected_of(decoded[4:])
    assert peer.recorder.prepared < 0.8 * calls


def test_calls_with_a_token_and_new_timeouts_share_one_request_for_each_method() -> None:
    """As grpc-go sends them: each timeout enters the table, and in time pushes out all other fields."""
    peer, encoder = Peer(), Encoder()
    for number in range(1, 200):
        path = f"/svc/Method{number % 3}"
        fields = [
            *REQUEST[:2],
            (":path", path),
            *REQUEST[3:],
            ("grpc-timeout", f"{number}S"),
            ("token", TOKEN),
        ]
        found = send(peer, bytes(encoder.encode(fields)))
        assert found is not None
        assert (found[0].path, found[1]) == (path, number)
    assert peer.recorder.prepared == 3


def test_blocks_that_repeat_a_long_token_are_not_decoded_again() -> None:
    """As grpcio sends them: the token never enters the table, and the timeout is rounded."""
    peer = Peer()
    blocks = [frames.encode_fields([*REQUEST, ("grpc-timeout", t), ("token", TOKEN)]) for t in ("5S", "6S")]
    found = [send(peer, block) for block in blocks * 2]
    assert [one and one[1] for one in found] == [5, 6, 5, 6]
    assert (list(peer.engine.blocks), peer.recorder.prepared) == (blocks, 1)


def test_connections_share_no_request() -> None:
    block = frames.encode_fields([*REQUEST, ("grpc-timeout", "5S")])
    assert send(Peer(), block) != send(Peer(), block)
