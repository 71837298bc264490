"""A closed connection is freed at once, without the garbage collector, which would block the event loop."""

import gc
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from google.protobuf.message import Message

from kvorum.features.gateway.direct import DirectConnection
from kvorum.features.gateway.json_stream import JsonStream
from kvorum.features.gateway.loopback import LoopbackConnection
from kvorum.net.grpc.protocol import GrpcProtocol
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.connection import HttpConnection
from kvorum.net.http1.types import HttpRequest
from kvorum.net.http1.websocket import WebSocket
from kvorum.net.http2 import frames
from kvorum.proto.rpc_pb2 import LeaseKeepAliveRequest, WatchCreateRequest, WatchRequest
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.net.grpc.grpc_kit import prefixed
from tests.net.http2.engine_kit import REQUEST, block
from tests.support.client import Client
from tests.support.clients.websocket import connect
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

KINDS = (
    HttpConnection, HttpRequest, GrpcProtocol, StreamCall, UnaryCall, DirectConnection, LoopbackConnection,
    JsonStream, WebSocket,
)  # fmt: skip
GRPC, HTTP1 = b"application/grpc", b"HTTP/1.1 "


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("closed-connections")) as inside:
        gc.collect()
        gc.disable()
        try:
            yield inside
        finally:
            gc.enable()


def call(path: str, message: Message, flags: int = 0) -> bytes:
    """Return the bytes of a connection with one call."""
    fields = block([*REQUEST[:2], (":path", path), *REQUEST[3:]])
    return (
        frames.CLIENT_PREFACE
        + frames.settings_frame({})
        + frames.frame(frames.HEADERS, frames.END_HEADERS, 1, fields)
        + frames.frame(frames.DATA, flags, 1, prefixed(message.SerializeToString()))
    )


def post(path: str, body: bytes) -> bytes:
    """Return a request of the JSON gateway."""
    return b"POST %b HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%b" % (path.encode(), len(body), body)


def left() -> list[str]:
    """Return the types of the connections and calls that are still in memory."""
    return [type(found).__name__ for found in gc.get_objects() if type(found) in KINDS]


@pytest.mark.parametrize(
    ("sent", "received"),
    [
        (call("/etcdserverpb.Watch/Watch", WatchRequest(create_request=WatchCreateRequest(key=b"k"))), GRPC),
        (call("/etcdserverpb.Lease/LeaseKeepAlive", LeaseKeepAliveRequest(ID=1)), GRPC),
        (call("/v3lockpb.Lock/Lock", LockRequest(name=b"k"), frames.END_STREAM), GRPC),
        (b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n", HTTP1),
        (b"GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: a\r\n\r\n", HTTP1),
        (post("/v3/kv/range", b'{"key":"aa"}'), HTTP1),
        (post("/v3/kv/range", b'{"key":"YWE="}'), b'"header"'),
        (post("/v3/watch", b'{"create_request":{"key":"aa"}}'), b'"created"'),
        (b"PUT /v2/keys/k HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n", HTTP1),
    ],
    ids=[
        "watch",
        "keepalive",
        "lock",
        "http1",
        "long poll",
        "json",
        "json range",
        "json watch",
        "unfinished",
    ],
)
def test_a_closed_connection_is_freed(inside: Inside, sent: bytes, received: bytes) -> None:
    host, _, port = inside.endpoint.partition(":")
    with socket.create_connection((host, int(port)), 30) as client:
        client.sendall(sent)
        answer = b""
        while received not in answer:
            answer += client.recv(65536)
        assert inside.call(left)
    wait_until(lambda: not inside.call(left), "no connection or call in memory")


def test_a_closed_websocket_is_freed(inside: Inside) -> None:
    with connect(f"ws://{inside.endpoint}/v3/watch") as client:
        client.send('{"create_request":{"key":"aa"}}')
        assert "created" in client.recv(timeout=30)
        assert "WebSocket" in inside.call(left)
    wait_until(lambda: not inside.call(left), "no connection or call in memory")


def test_a_json_stream_is_freed_after_a_reset(inside: Inside) -> None:
    """The task that reads the request is cancelled. Its exception refers to the stream."""
    host, _, port = inside.endpoint.partition(":")
    with socket.create_connection((host, int(port)), 30) as client:
        body = b'1f\r\n{"create_request":{"key":"aa"}}\r\n'  # without an end
        client.sendall(b"POST /v3/watch HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + body)
        assert client.recv(65536)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    wait_until(lambda: not inside.call(left), "no connection or call in memory")


def test_a_refused_stream_is_freed(tmp_path: Path) -> None:
    """Its request may be long."""
    flags = ["--strict-reconfig-check=false"]
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        client.member_add("http://127.0.0.1:1")  # without this member there is no majority
        gc.collect()
        gc.disable()
        try:
            with pytest.raises(grpc.RpcError):
                client.range_stream(b"k")
            wait_until(lambda: "StreamCall" not in inside.call(left), "no call in memory")
        finally:
            gc.enable()
