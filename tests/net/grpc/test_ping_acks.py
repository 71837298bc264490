"""On a busy connection, the acknowledgement of a PING shares a write with the next response."""

import socket

import pytest

from kvorum.net.http2 import frames
from kvorum.net.http2.control_frames import GO_BANDWIDTH_PING
from tests.net.grpc.grpc_kit import SECONDS, prefixed, running
from tests.net.http2.engine_kit import Peer, block


@pytest.mark.parametrize(
    ("payload", "seconds", "responds", "waits"),
    [
        (GO_BANDWIDTH_PING, 0.2, True, True),
        (GO_BANDWIDTH_PING, 1, True, False),
        (GO_BANDWIDTH_PING, 0.01, False, False),
        (bytes(8), 0.01, True, False),
    ],
)
def test_only_frequent_bandwidth_pings_after_responses_wait(payload, seconds, responds, waits):
    peer = Peer()
    first, second = peer.open(1, ended=True), peer.open(3, ended=True)
    peer.frame(frames.PING, payload=payload)
    assert not peer.engine.can_postpone_output
    if responds:
        peer.engine.respond(first, b"")
    peer.received()
    peer.now += seconds
    peer.frame(frames.PING, payload=payload)
    assert peer.engine.can_postpone_output == waits
    peer.engine.respond(second, b"")
    assert not peer.engine.can_postpone_output
    ack = frames.frame(frames.PING, frames.ACK, 0, payload)
    assert peer.engine.take_output()[-1 if waits else 0] == ack


def test_an_acknowledgement_arrives_although_no_response_follows():
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": "/test.Svc/Echo",
        "content-type": "application/grpc",
    }
    call = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, block(list(fields.items())))
    call += frames.frame(frames.DATA, frames.END_STREAM, 1, prefixed(b"echoed"))
    greeting = frames.CLIENT_PREFACE + frames.settings_frame({}) + frames.frame(frames.PING, 0, 0, bytes(8))
    with running() as server, socket.create_connection(("127.0.0.1", server.port), SECONDS) as client:
        for sent, awaited in (
            (greeting + call, b"echoed"),
            (frames.frame(frames.PING, 0, 0, GO_BANDWIDTH_PING), GO_BANDWIDTH_PING),
        ):
            client.sendall(sent)
            received = b""
            while awaited not in received:
                piece = client.recv(4096)
                assert piece
                received += piece
