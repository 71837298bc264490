"""A stream or connection that waits for its client keeps no long request or answer in memory."""

import socket
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final, cast

import grpc
import pytest
from google.protobuf.descriptor import Descriptor
from h2.settings import SettingCodes

from kvorum.base.limits import STREAM_MEMORY_SHARE
from kvorum.features.gateway import to_json
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import grpc_reflection_v1_pb2 as reflection
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.wire import delimited
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.net.http1.serving import serving
from tests.support.client import Client
from tests.support.clients.websocket import connect
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LONG: Final = 1_000_000
CLIENTS: Final = 8
PADDED: Final = b'{"create_request":{"key":"aa"}' + b" " * LONG + b"}"


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("idle-memory")) as inside, Client(inside.endpoint) as client:
        for number in range(12):
            client.put(b"k%d" % number, bytes(LONG))
        yield inside


@pytest.fixture
def clients() -> Iterator[ExitStack]:
    """Closes the clients. Memory is traced meanwhile."""
    tracemalloc.start()
    with ExitStack() as stack:
        stack.callback(tracemalloc.stop)
        yield stack


def wait_until_freed(allowed_bytes: float = 0) -> None:
    most = allowed_bytes + CLIENTS * LONG / 2
    wait_until(lambda: tracemalloc.get_traced_memory()[0] < most, "little memory in use", 10)


def port_of(inside: Inside) -> int:
    return int(inside.endpoint.partition(":")[2])


@pytest.mark.parametrize(
    ("body", "size"),
    [(PADDED, 100), (b'{"create_request":{"key":"azA=","start_revision":1}}', LONG * 4 // 3)],
    ids=["request", "answer"],
)
def test_a_json_stream(inside: Inside, clients: ExitStack, body: bytes, size: int) -> None:
    head = b"POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (len(body) + 1)
    for _ in range(CLIENTS):
        client = clients.enter_context(socket.create_connection(("127.0.0.1", port_of(inside)), 30))
        client.sendall(head + body)
        left = size
        while left > 0:
            left -= len(client.recv(65536))
    wait_until_freed()


def test_a_websocket(inside: Inside, clients: ExitStack) -> None:
    for _ in range(CLIENTS):
        client = clients.enter_context(connect(f"ws://{inside.endpoint}/v3/watch"))
        client.send(PADDED)
        assert "created" in str(client.recv(timeout=30))
    wait_until_freed()


def test_a_range_stream_between_two_chunks(inside: Inside, clients: ExitStack) -> None:
    """The window ends shortly before the end of the first chunk. Further chunks may stay in memory."""
    with Client(inside.endpoint) as reader:
        window = reader.range_stream(b"k", b"l")[0].ByteSize() - 70_000
    request = prefixed(pb.RangeRequest(key=b"k", range_end=b"l").SerializeToString())
    client = clients.enter_context(RawClient(port_of(inside)))
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
    client.h2.increment_flow_control_window(CLIENTS * window)
    for _ in range(CLIENTS):
        client.request("/etcdserverpb.KV/RangeStream", request)
        left = window
        while left > 0:
            left -= len(client.socket.recv(65536))
    wait_until_freed(STREAM_MEMORY_SHARE * inside.node.memory.responses.limit)


def test_a_call_whose_answer_waits(inside: Inside, clients: ExitStack) -> None:
    client = clients.enter_context(RawClient(port_of(inside)))
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
    request = prefixed(delimited(b"\x7a", bytes(16_000)))
    for _ in range(CLIENTS * LONG // len(request)):
        call = client.request("/grpc.health.v1.Health/Check", request)
        while call not in client.headers:
            client.pump()
    wait_until_freed()


def test_reflection_refuses_long_requests(inside: Inside) -> None:
    question = reflection.ServerReflectionRequest(host="h" * LONG, list_services="").SerializeToString()
    with Client(inside.endpoint) as client, pytest.raises(grpc.RpcError, match="too large"):
        next(
            client.channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")(
                iter([question])
            )
        )


def test_a_nested_answer_is_not_copied_at_each_level(clients: ExitStack) -> None:
    answer = pb.TxnResponse()
    inner = answer
    for _ in range(20):
        inner = inner.responses.add().response_txn
    inner.responses.add().response_range.kvs.extend(KeyValue(value=bytes(LONG // 10)) for _ in range(10))
    for _ in to_json.write(cast("Descriptor", answer.DESCRIPTOR), answer.SerializeToString(), []):
        wait_until_freed()


def test_long_requests_of_many_waiting_calls_are_not_kept(clients: ExitStack) -> None:
    waiting: list[UnaryCall] = []
    grpc_server = GrpcServer()
    grpc_server.unary("/test.Svc/Wait", lambda call, _: waiting.append(call))
    grpc_server.unary("/test.Svc/Echo", lambda call, message: call.reply(message))
    server = clients.enter_context(serving(grpc=grpc_server))
    client = clients.enter_context(RawClient(server.port))
    client.status("/test.Svc/Echo", prefixed(b""))  # the server's window has arrived
    for _ in range(50):
        client.request("/test.Svc/Wait", prefixed(bytes(16_000)))
    server.wait_until(lambda: len(waiting) == 50)
    assert sum(bool(call.message) for call in waiting) == 16
