"""Very many streams have a common bound, and what wakes or ends them takes several turns of the loop."""

import asyncio
import socket
import time
from collections import Counter
from contextlib import ExitStack
from typing import Final

from kvorum.base import limits
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.http2 import frames
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.net.http1.serving import Serving, serving
from tests.net.http2.engine_kit import REQUEST, block
from tests.support.memory import budget_with

PATH: Final = "/test.Svc/Stream"
STREAM_BYTES: Final = limits.CALL_BYTES + limits.STREAM_HANDLER_BYTES
NO_WINDOW: Final = {frames.SETTINGS_INITIAL_WINDOW_SIZE: 0}


async def wait_forever(call: StreamCall) -> None:
    await asyncio.Event().wait()


def open_streams(
    server: Serving,
    count: int,
    *fields: tuple[str, str],
    settings: dict[int, int] | None = None,
    body: bytes = b"",
) -> socket.socket:
    """Return a connection that has begun this many calls, and reads nothing. A ``body`` ends each request."""
    head = block([*REQUEST[:2], (":path", PATH), *REQUEST[3:], *fields])
    calls = (
        frames.frame(frames.HEADERS, frames.END_HEADERS, stream, head)
        + (body and frames.frame(frames.DATA, frames.END_STREAM, stream, body))
        for stream in range(1, 2 * count, 2)
    )
    connection = socket.create_connection(("127.0.0.1", server.port))
    connection.sendall(frames.CLIENT_PREFACE + frames.settings_frame(settings or {}) + b"".join(calls))
    return connection


def test_the_connections_with_most_streams_are_closed() -> None:
    grpc = GrpcServer(memory=budget_with(calls=1000 * STREAM_BYTES))
    grpc.stream(PATH, wait_forever)
    grpc.unary("/test.Svc/Echo", lambda call, message: call.reply(message))
    with serving(grpc=grpc) as server, ExitStack() as clients:
        honest = clients.enter_context(RawClient(server.port))
        honest.request(PATH, ended=False)
        for _ in range(5):
            clients.enter_context(open_streams(server, 300))
        server.wait_until(lambda: grpc.call_counters.connections == 6 and len(grpc.connections) <= 4)
        assert honest.finish(honest.request("/test.Svc/Echo", prefixed(b"")))["grpc-status"] == "0"
        assert 0 < server.thread.call(lambda: grpc.memory.calls.used) <= 1000 * STREAM_BYTES
        clients.close()
        server.wait_until(lambda: not grpc.connections)
        assert server.thread.call(lambda: grpc.memory.calls.used) == 0


def test_handlers_that_start_in_later_turns_are_counted() -> None:
    def start_slowly(call):
        time.sleep(0.005)  # uses up the turn
        return wait_forever(call)

    grpc = GrpcServer()
    grpc.stream(PATH, start_slowly)
    with serving(grpc=grpc) as server, open_streams(server, 10):
        server.wait_until(lambda: grpc.memory.calls.used == 10 * STREAM_BYTES)


def test_streams_that_have_ended_do_not_count() -> None:
    async def end(call: StreamCall) -> None:
        await call.write(b"")

    grpc = GrpcServer(memory=budget_with(calls=10 * STREAM_BYTES))
    grpc.stream(PATH, end)
    with serving(grpc=grpc) as server, RawClient(server.port) as client:
        for _ in range(30):
            assert client.finish(client.request(PATH, prefixed(b"")))["grpc-status"] == "0"


def test_a_small_window_wakes_few_writers_and_a_large_one_all() -> None:
    counts = Counter[str]()

    async def write(call: StreamCall) -> None:
        while not call.write_nowait(bytes(1000)):
            counts["waits"] += 1
            await call.drained()
        counts["written"] += 1

    grpc = GrpcServer()
    grpc.stream(PATH, write)
    with serving(grpc=grpc) as server, open_streams(server, 2000) as connection:
        server.wait_until(lambda: counts.total() == 2000)
        before = server.thread.call(counts.copy)
        assert before["waits"] > 1000
        connection.sendall(frames.window_update_frame(0, 2000))
        server.wait_until(lambda: counts["written"] > before["written"])
        assert server.thread.call(lambda: counts["waits"]) < before["waits"] + 100
        connection.sendall(frames.window_update_frame(0, 1 << 30))
        connection.settimeout(30)
        while counts["written"] < 2000:
            assert connection.recv(1 << 20)


def test_the_deadlines_of_many_connections_pass_in_several_turns() -> None:
    counts = Counter[str]()
    ended_in_turn: list[int] = []

    async def wait(call: StreamCall) -> None:
        def ended() -> None:
            counts["ended"] += 1
            time.sleep(0.0001)  # so that the calls of one connection fill a turn

        counts["begun"] += 1
        call.on_cancel = ended
        if counts["begun"] == 1000:
            asyncio.get_running_loop().call_soon(time.sleep, 1.0)  # so that all are late at once
        await wait_forever(call)

    def look() -> None:
        ended_in_turn.append(counts["ended"] - sum(ended_in_turn))
        if counts["ended"] < 1000:
            asyncio.get_running_loop().call_later(0.001, look)

    def begin() -> None:
        for _ in range(10):
            clients.enter_context(open_streams(server, 100, ("grpc-timeout", "1S")))
        look()

    grpc = GrpcServer()
    grpc.stream(PATH, wait)
    with serving(grpc=grpc) as server, ExitStack() as clients:
        server.thread.call(begin)  # in the server's thread, so that no call ends before the first look
        server.wait_until(lambda: sum(ended_in_turn) == 1000)
    assert max(ended_in_turn) <= 300


def test_answers_that_wait_for_a_window_count_as_open_calls() -> None:
    grpc = GrpcServer(memory=budget_with(calls=1000 * limits.CALL_BYTES))
    grpc.unary(PATH, lambda call, message: call.reply(message))
    with serving(grpc=grpc) as server, ExitStack() as clients:
        for _ in range(5):
            clients.enter_context(open_streams(server, 300, settings=NO_WINDOW, body=prefixed(b"")))
        server.wait_until(lambda: grpc.call_counters.connections == 5 and len(grpc.connections) <= 3)


def test_a_late_call_whose_data_is_not_read_is_reset() -> None:
    """Hundreds of them would otherwise be ended again and again, and later deadlines never."""

    async def write(call: StreamCall) -> None:
        await call.write(b"")
        await wait_forever(call)

    grpc = GrpcServer()
    grpc.stream(PATH, write)
    counters = grpc.call_counters
    with (
        serving(grpc=grpc) as server,
        open_streams(server, 600, ("grpc-timeout", "200m"), settings=NO_WINDOW),
    ):
        server.wait_until(lambda: counters.methods[PATH].started == 600)
        server.wait_until(lambda: not any(one.engine.streams for one in server.grpc.connections))
