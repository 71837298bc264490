"""However the bytes are cut into reads and pieces, the engine handles the same frames."""

import random

import pytest

from kvorum.net.http2 import frames
from tests.net.http2.engine_kit import END_HEADERS, END_STREAM, REQUEST_BLOCK, Peer


def conversation(draw: random.Random) -> bytes:
    parts = [frames.CLIENT_PREFACE, frames.settings_frame({})]
    for stream_id in range(1, 60, 2):
        parts.append(frames.frame(frames.HEADERS, END_HEADERS, stream_id, REQUEST_BLOCK))
        for flags in draw.choice([[END_STREAM], [0, END_STREAM]]):
            content = draw.randbytes(draw.choice([0, 1, 300]))
            parts.append(frames.frame(frames.DATA, flags, stream_id, content))
    return b"".join(parts)


@pytest.mark.parametrize("seed", range(20))
def test_reads_and_pieces_of_any_size(seed: int) -> None:
    draw, whole, cut = random.Random(seed), Peer(settings=False), Peer(settings=False)
    data = conversation(draw)
    whole.raw(data)
    while data:
        size = draw.choice([1, 8, 9, 10, 100, 1000])
        read, data, at = data[:size], data[size:], 0
        while at < len(read):
            before = at
            at = cut.engine.receive(read, cut.now, lambda: draw.random() < 0.7, at, draw.choice([1, 50, 500]))
            assert at > before
    assert cut.recorder.events == whole.recorder.events
    assert len(cut.recorder.made) == 30
    assert (cut.received(), cut.engine.buffer) == (whole.received(), b"")


def test_a_piece_ends_with_a_whole_frame() -> None:
    peer = Peer()
    peer.open(1)
    frame = frames.frame(frames.DATA, 0, 1, bytes(10_000))
    assert peer.engine.receive(frame * 2, peer.now, piece_bytes=100) == len(frame)
    assert not peer.engine.buffer
