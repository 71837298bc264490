"""Bounds over all HTTP/2 connections: unfinished requests, and answers that are not read.

Above the bound, the connections with the largest buffers are cut.
"""

import asyncio
import tracemalloc
from contextlib import ExitStack
from functools import partial
from typing import Final

import hpack
import pytest

from kvorum.base import limits
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.http2 import frames
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.net.http1.serving import Serving, serving
from tests.net.http2.engine_kit import REQUEST
from tests.support.memory import budget_with

pytestmark = pytest.mark.long

BOUND: Final = 500_000
CLIENTS: Final = 30


async def never_read(call: StreamCall) -> None:
    await asyncio.get_running_loop().create_future()


def echo_server() -> GrpcServer:
    server = GrpcServer(memory=budget_with(grpc_requests=BOUND))
    server.unary("/test.Svc/Echo", lambda call, message: call.reply(message))
    server.stream("/test.Svc/NeverRead", never_read)
    return server


def total(server: Serving) -> int:
    return server.thread.call(lambda: server.grpc.memory.grpc_requests.used)


@pytest.mark.parametrize(
    ("path", "body", "header"),
    [
        ("/test.Svc/Echo", prefixed(b"x" * 60_000)[:16_000], ""),  # a message that is not whole
        ("/test.Svc/NeverRead", prefixed(b"x" * 15_995), ""),  # one that is not read
        ("/test.Svc/NeverRead", b"", "x" * 16_000),  # an open stream keeps its headers
    ],
)
def test_unfinished_requests_are_bounded_together(path, body, header, monkeypatch):
    # On a busy machine, the small request would otherwise wait long enough to be closed as stalled.
    monkeypatch.setattr(limits, "QUIET_CONNECTION_SECONDS", 3600)
    with serving(grpc=echo_server()) as server, ExitStack() as clients:
        honest = clients.enter_context(RawClient(server.port))
        begun = honest.request("/test.Svc/Echo", prefixed(b"y" * 1000)[:500], ended=False)
        for _ in range(CLIENTS):
            client = clients.enter_context(RawClient(server.port))
            encoder = client.h2.encoder  # its Huffman code takes time in the square of the length
            encoder.encode = partial(encoder.encode, huffman=False)  # type: ignore[method-assign]
            for _ in range(3):
                client.request(path, body, {"x-long": header} if header else {}, ended=False)
            assert total(server) <= BOUND
        server.wait_until(lambda: len(server.grpc.connections) <= CLIENTS)
        honest.h2.send_data(begun, prefixed(b"y" * 1000)[500:], end_stream=True)
        honest.flush()
        assert honest.finish(begun)["grpc-status"] == "0"
        clients.close()
        server.wait_until(lambda: not server.grpc.connections)
        assert total(server) == 0


def test_unread_answers_are_bounded_together() -> None:
    grpc = GrpcServer(memory=budget_with(responses=10 * BOUND))
    grpc.unary("/test.Svc/Large", lambda call, message: call.reply(bytes(int(message))))
    with serving(grpc=grpc) as server, ExitStack() as clients:
        honest = clients.enter_context(RawClient(server.port))
        for _ in range(CLIENTS):
            silent = clients.enter_context(RawClient(server.port))
            silent.request("/test.Svc/Large", prefixed(b"%d" % BOUND))
        server.wait_until(lambda: len(server.grpc.connections) <= 11)
        assert server.thread.call(lambda: server.grpc.memory.responses.used) <= 10 * BOUND
        assert (
            honest.finish(honest.request("/test.Svc/Large", prefixed(b"%d" % (BOUND // 2))))["grpc-status"]
            == "0"
        )
        clients.close()
        server.wait_until(lambda: not server.grpc.connections)
        assert server.thread.call(lambda: server.grpc.memory.responses.used) == 0


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_message_that_calls_share_counts_once(is_shared: bool) -> None:
    """An event with a long value goes to all its watchers at the same time."""
    grpc = GrpcServer(memory=budget_with(responses=10 * BOUND))
    value = bytes(BOUND)

    async def send(call: StreamCall) -> None:
        assert call.write_pieces(b"head", [value if is_shared else bytes(BOUND)])

    grpc.stream("/test.Svc/Send", send)
    with serving(grpc=grpc) as server, ExitStack() as stack:
        clients = [stack.enter_context(RawClient(server.port)) for _ in range(CLIENTS)]
        calls = [client.request("/test.Svc/Send", b"") for client in clients]
        server.wait_until(lambda: grpc.call_counters.sent_bytes >= CLIENTS * BOUND)
        if is_shared:
            server.wait_until(lambda: BOUND < grpc.memory.responses.used < 1.1 * BOUND)
            for client, call in zip(clients[1:], calls[1:], strict=True):
                assert client.finish(call)["grpc-status"] == "0"
            assert server.thread.call(lambda: grpc.memory.responses.used) > BOUND, (
                "the first client has not read it"
            )
        else:
            server.wait_until(lambda: len(grpc.connections) <= 10)
        stack.close()
        server.wait_until(lambda: not grpc.connections)
        assert server.thread.call(lambda: grpc.memory.responses.used) == 0


@pytest.mark.parametrize("is_shared", [False, True])
def test_the_end_of_a_message_does_not_keep_all_of_it_in_memory(is_shared: bool) -> None:
    """The client's window ends just before the end of each answer."""
    grpc = GrpcServer()
    size, calls = 65_535, 200

    async def send(call: StreamCall) -> None:
        while not (call.write_pieces(b"", [bytes(size)]) if is_shared else call.write_nowait(bytes(size))):
            await call.drained()

    grpc.stream("/test.Svc/Send", send)
    with serving(grpc=grpc) as server, RawClient(server.port) as client:
        client.h2.increment_flow_control_window(size * calls)
        tracemalloc.start()
        try:
            for _ in range(calls):
                client.request("/test.Svc/Send", b"")
            left = size * calls
            while left > 0:
                left -= len(client.socket.recv(size))
            server.wait_until(lambda: grpc.memory.responses.used == 5 * calls)
            assert tracemalloc.get_traced_memory()[0] < size * calls // 4
        finally:
            tracemalloc.stop()


def requests_with_long_refusals() -> list[bytes]:
    """Return requests that refer to a long path in the HPACK table, which each refusal repeats."""
    encoder = hpack.Encoder()
    fields = [*REQUEST[:2], (":path", "/" + "x" * 3500), *REQUEST[3:]]
    first, later = (encoder.encode(fields, huffman=False) for _ in range(2))
    flags = frames.END_HEADERS | frames.END_STREAM
    return [frames.frame(frames.HEADERS, flags, 2 * at + 1, later if at else first) for at in range(5000)]


def test_refusals_that_a_client_does_not_read_stop_its_requests() -> None:
    requests = requests_with_long_refusals()
    grpc = GrpcServer()
    with serving(grpc=grpc) as server, RawClient(server.port) as client:
        client.socket.sendall(b"".join(requests))
        server.wait_until(lambda: any(connection.engine.stop_reading for connection in grpc.connections))
        (connection,) = grpc.connections
        assert server.thread.call(lambda: sum(map(len, connection.engine.out))) < BOUND
        left = 3500 * len(requests)
        while left > 0:
            left -= len(client.socket.recv(1 << 20))
        server.wait_until(lambda: connection.engine.requests == len(requests))


def test_a_client_that_reads_no_refusals_is_cut_off() -> None:
    grpc = GrpcServer(GrpcOptions(keepalive_interval=0.5, keepalive_timeout=0.5))
    with serving(grpc=grpc) as server, RawClient(server.port) as client:
        client.socket.sendall(b"".join(requests_with_long_refusals()))
        assert client.socket.recv(1), "the server has accepted the connection"
        server.wait_until(lambda: not grpc.connections)
