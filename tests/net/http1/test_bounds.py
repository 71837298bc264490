"""Hostile or broken clients: every wait and every size has a bound, and other clients are served."""

import asyncio
import http.client
import inspect
import random
import socket
import threading
import time
import tracemalloc
from collections import deque
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import ExitStack
from copy import copy
from itertools import pairwise
from typing import cast

import pytest

from kvorum.base import limits
from kvorum.net.http1.connection import HttpConnection
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.runtime import scheduler
from kvorum.runtime.memory import ConnectionPool, Pool
from tests.net.http1.serving import HOST, Serving, read_all, serving
from tests.support.lanes import one_step_a_turn

pytestmark = pytest.mark.long

PAGE = b"p" * 100_000
CLIENTS = 10


class Handlers:
    """Routes whose progress a test can observe. They run on the server's loop."""

    def __init__(self) -> None:
        self.started = 0
        self.cancelled = 0
        self.closed_streams = 0
        self.sent = 0

    async def forever(self, request: HttpRequest) -> HttpResponse:
        self.started += 1
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return HttpResponse()

    def never(self, request: HttpRequest) -> None:
        self.started += 1

        def on_cancel() -> None:
            self.cancelled += 1

        request.on_cancel = on_cancel

    def endless(self, request: HttpRequest) -> HttpResponse:
        async def stream() -> AsyncIterator[bytes]:
            try:
                while True:
                    self.sent += 1
                    yield PAGE
            finally:
                self.closed_streams += 1

        return HttpResponse(200, stream())

    def install(self, http: HttpServer) -> None:
        http.route("GET", "/ok", lambda request: HttpResponse(200, b"ok"))
        http.route("GET", "/page", lambda request: HttpResponse(200, PAGE))
        http.route("POST", "/body", lambda request: HttpResponse(200, b"%d" % len(request.body)))
        http.route("POST", "/small", lambda request: HttpResponse(), max_body_bytes=10)
        http.route("POST", "/pieces", self.forever, max_body_bytes=10, stream_body=True)
        http.route("GET", "/forever", self.forever)
        http.route("GET", "/poll", self.forever, long_poll=True)
        http.route("GET", "/never", self.never, long_poll=True)
        http.route("GET", "/endless", self.endless)


@pytest.fixture
def handlers() -> Handlers:
    return Handlers()


@pytest.fixture
def server(handlers: Handlers) -> Iterator[Serving]:
    with serving(
        handlers.install,
        header_bytes=4096,
        buffered=Pool(1_000_000),
        request_seconds=0.3,
        stall_seconds=0.3,
        half_closed_seconds=0.3,
        linger_seconds=0.2,
    ) as running:
        yield running


def assert_serves(server: Serving) -> None:
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=10)
    client.request("GET", "/ok")
    assert client.getresponse().read() == b"ok"
    client.close()


@pytest.mark.parametrize(
    "start",
    [
        b"G",
        b"GET /ok HTTP/1.1\r\n",
        b"GET /ok HTTP/1.1\r\nHost: x\r\nX: y",
        b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nab",
        b"POST /pieces HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nab",
        b"POST /body HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab",
        b"\r\n\r\n",
    ],
)
def test_an_unfinished_request_times_out(server: Serving, start: bytes) -> None:
    with server.connect() as client:
        client.sendall(start)
        assert_serves(server)
        assert read_all(client) == b""


def test_a_request_does_not_time_out_while_it_waits_for_a_busy_server() -> None:
    def busy(request: HttpRequest) -> HttpResponse:
        time.sleep(0.1)  # the loop stands still for longer than a request may take
        return HttpResponse(200, b"ok")

    with (
        serving(lambda http: http.route("GET", "/", busy), request_seconds=0.05) as server,
        ExitStack() as stack,
    ):
        clients = [stack.enter_context(server.connect()) for _ in range(4)]
        for client in clients:
            client.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        assert [read_all(client)[-2:] for client in clients] == [b"ok"] * 4


@pytest.mark.interpreted
def test_a_long_read_is_parsed_in_several_turns(handlers: Handlers, monkeypatch: pytest.MonkeyPatch) -> None:
    """Chunks of one byte take a hundred times as long to parse as a large one."""
    receive, turns = HttpConnection.receive_piece, 0

    def counted(connection: HttpConnection) -> bool:
        nonlocal turns
        turns += 1
        return receive(connection)

    monkeypatch.setattr(HttpConnection, "receive_piece", counted)
    monkeypatch.setattr(scheduler, "STEP_SECONDS", 0.0)
    head = b"POST /body HTTP/1.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n" + HOST + b"\r\n"
    chunks = b"1\r\nx\r\n" * 300_000
    with serving(handlers.install, plain=True) as server:
        assert server.talk(head + chunks + b"0\r\n\r\n").endswith(b"\r\n300000")
    assert turns >= len(chunks) // limits.HTTP1_PIECE_BYTES


def test_connections_share_the_time_of_a_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hundreds of clients can request a page that takes some milliseconds at the same time."""
    one_step_a_turn(monkeypatch, "requests")
    is_blocked, may_continue = threading.Event(), threading.Event()
    turn, answered_in = 0, list[int]()

    def next_turn() -> None:
        nonlocal turn
        turn += 1
        if len(answered_in) < 2 * CLIENTS:
            asyncio.get_running_loop().call_soon(next_turn)

    def block(request: HttpRequest) -> HttpResponse:
        next_turn()
        is_blocked.set()
        may_continue.wait(10)
        return HttpResponse()

    def answer(request: HttpRequest) -> HttpResponse:
        answered_in.append(turn)
        return HttpResponse()

    def install(http: HttpServer) -> None:
        http.route("GET", "/block", block)
        http.route("GET", "/answer", answer)

    get = b"GET /answer HTTP/1.1\r\n" + HOST + b"\r\n"
    with serving(install, plain=True) as server, ExitStack() as stack:
        clients = [stack.enter_context(server.connect()) for _ in range(CLIENTS)]
        for client in clients:
            client.sendall(get)
            assert client.recv(1000).startswith(b"HTTP/1.1 200 OK")
        blocking = stack.enter_context(server.connect())
        blocking.sendall(get.replace(b"/answer", b"/block"))
        assert is_blocked.wait(10)
        for client in clients:
            client.sendall(get)
        may_continue.set()
        for client in clients:
            assert client.recv(1000).startswith(b"HTTP/1.1 200 OK")
    assert len(set(answered_in[CLIENTS:])) == CLIENTS


def test_other_work_gets_turns_between_slow_pipelined_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    """A put needs several turns. It must not wait for pages of metrics in each of them."""
    monkeypatch.setattr(scheduler, "STEP_SECONDS", -1.0)
    monkeypatch.setattr(scheduler, "REST_SECONDS", 1000.0)
    one_step_a_turn(monkeypatch, "input", rest_turns=3)
    turn, answered_in = 0, list[int]()

    def next_turn() -> None:
        nonlocal turn
        turn += 1
        if len(answered_in) < CLIENTS:
            asyncio.get_running_loop().call_soon(next_turn)

    def answer(request: HttpRequest) -> HttpResponse:
        if not answered_in:
            next_turn()
        answered_in.append(turn)
        return HttpResponse()

    get = b"GET / HTTP/1.1\r\n" + HOST
    with serving(lambda http: http.route("GET", "/", answer), plain=True) as server:
        answers = server.talk((get + b"\r\n") * (CLIENTS - 1) + get + b"Connection: close\r\n\r\n")
    assert answers.count(b" 200 OK") == CLIENTS
    assert min(later - earlier for earlier, later in pairwise(answered_in[1:])) > 3


def test_an_idle_connection_is_closed(server: Serving) -> None:
    with server.connect() as client:
        client.sendall(b"GET /ok HTTP/1.1\r\n" + HOST + b"\r\n")
        assert read_all(client).endswith(b"ok")


@pytest.mark.parametrize(
    "head",
    [
        b"GET /ok HTTP/1.1\r\nHost: x\r\nX: " + b"a" * 200_000,
        b"GET /ok HTTP/1.1\r\nHost: x\r\n" + b"X: y\r\n" * 2000,
        b"GET /ok HTTP/1.1\r\nHost: x\r\n" + b"X:\r\n" * 100,  # each needs some 130 bytes of memory
        b"GET /" + b"a" * 200_000,
    ],
)
@pytest.mark.parametrize("piece", [1 << 20, 1000])
def test_a_head_that_is_too_large(server: Serving, head: bytes, piece: int) -> None:
    with server.connect() as client:
        try:
            for at in range(0, len(head), piece):
                client.sendall(head[at : at + piece])
        except ConnectionResetError, BrokenPipeError:
            pass
        assert read_all(client).startswith(b"HTTP/1.1 431 Request Header Fields Too Large\r\n")
    assert_serves(server)


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"POST /small HTTP/1.1\r\nHost: x\r\nContent-Length: 11\r\n\r\n",
        b"POST /small HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nb\r\nabcdefghijk\r\n",
        b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n",
        b"POST /nope HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\n\r\n" + b"x" * 5_000_000,
    ],
)
def test_a_body_that_is_too_large(server: Serving, request_bytes: bytes) -> None:
    with server.connect() as client:
        try:
            client.sendall(request_bytes)
        except ConnectionResetError, BrokenPipeError:
            pass
        assert read_all(client).startswith(b"HTTP/1.1 413 ")
    assert_serves(server)


@pytest.mark.parametrize("rest", [b"0\r\nX: ", b"1;x="])
def test_a_trailer_or_extension_that_is_too_long(server: Serving, rest: bytes) -> None:
    """httptools keeps an unfinished trailer, and copies it with each piece."""
    head = b"POST /body HTTP/1.1\r\nTransfer-Encoding: chunked\r\n" + HOST + b"\r\n1\r\na\r\n"
    assert server.talk(head + rest + b"x" * 50_000).startswith(b"HTTP/1.1 400 ")


def test_a_length_with_thousands_of_zeros(handlers: Handlers) -> None:
    """Python refuses to convert so many digits."""
    head = b"POST /body HTTP/1.1\r\nConnection: close\r\n" + HOST + b"Content-Length: " + b"0" * 5000
    with serving(handlers.install) as server:
        assert server.talk(head + b"2\r\n\r\nab").endswith(b"\r\n\r\n2")


def test_a_streamed_body_that_is_too_large_ends_the_connection(server: Serving) -> None:
    with server.connect() as client:
        client.sendall(
            b"POST /pieces HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nb\r\nabcdefghijk\r\n"
        )
        assert b"200" not in read_all(client)
    assert_serves(server)


def test_unfinished_bodies_are_bounded_together(server: Serving) -> None:
    clients = [server.connect() for _ in range(4)]
    for client in clients:
        try:
            client.sendall(
                b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 900000\r\n\r\n" + b"x" * 300_000
            )
        except ConnectionResetError, BrokenPipeError:
            pass
    assert read_all(clients[0]) == b""
    for client in clients:
        client.close()
    server.wait_until(lambda: not server.http.connections)
    assert server.http.buffered.used == 0


def test_requests_of_waiting_handlers_are_bounded_together(server: Serving, handlers: Handlers) -> None:
    """A handler may wait for a leader, or for its turn, and a request that needs no body can have one."""
    head = b"GET /forever HTTP/1.1\r\nContent-Length: 300000\r\n" + HOST + b"\r\n"
    with ExitStack() as stack:
        clients: list[socket.socket] = []
        for _ in range(4):
            clients.append(stack.enter_context(server.connect()))
            clients[-1].sendall(head + b"x" * 300_000)
            server.wait_until(lambda: handlers.started == len(clients))
        assert read_all(clients[0]) == b""
        assert handlers.cancelled == 1
        assert_serves(server)
    server.wait_until(lambda: not server.http.connections)
    assert server.http.buffered.used == 0


LARGE_HEAD = b"GET /ok HTTP/1.1\r\n" + HOST + b"X: y\r\n" * 500 + b"\r\n"
LARGE_BODY = b"POST /body HTTP/1.1\r\nContent-Length: 300000\r\n" + HOST + b"\r\n" + b"x" * 300_000


@pytest.mark.parametrize("large", [LARGE_HEAD * 5, LARGE_BODY])
def test_requests_behind_a_long_poll_are_bounded(handlers: Handlers, large: bytes) -> None:
    """A client can send further requests before the answer to the first one."""
    poll = b"GET /poll HTTP/1.1\r\n" + HOST + b"\r\n"
    with ExitStack() as stack:
        server = stack.enter_context(serving(handlers.install, buffered=Pool(800_000)))
        first, second, third = (stack.enter_context(server.connect()) for _ in range(3))
        first.sendall(poll + large)
        server.wait_until(lambda: server.http.buffered.used >= 300_000)
        connection = next(iter(server.http.unfinished))
        assert isinstance(connection, HttpConnection)
        assert connection.has_enough_queued
        second.sendall(poll + large)
        third.sendall(poll + large)
        assert read_all(first) == b""  # together they exceed the limit
        server.wait_until(lambda: 600_000 < server.http.buffered.used < 800_000)
        assert_serves(server)


def test_streamed_bodies_behind_a_long_poll_are_bounded(handlers: Handlers) -> None:
    """Each body is complete before its handler begins, and only both together exceed the limit."""
    streamed = b"POST /unread HTTP/1.1\r\nContent-Length: 10000\r\n%b\r\n%b" % (HOST, bytes(10_000))

    def install(http: HttpServer) -> None:
        handlers.install(http)
        http.route("POST", "/unread", handlers.forever, stream_body=True)

    with serving(install, buffered=Pool(20_000)) as server, server.connect() as client:
        client.sendall(b"GET /poll HTTP/1.1\r\n%b\r\n%b" % (HOST, streamed * 2))
        assert read_all(client) == b""
        server.wait_until(lambda: server.http.buffered.used == 0)


@pytest.mark.parametrize("path", [b"/body", b"/unread"])
def test_a_body_in_tiny_chunks_needs_no_more_memory(handlers: Handlers, path: bytes) -> None:
    """The limits count its bytes. An object for each chunk would need 28 times as much."""
    head = b"POST %b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n%b\r\n" % (path, HOST)

    def install(http: HttpServer) -> None:
        handlers.install(http)
        http.route("POST", "/unread", handlers.forever, stream_body=True)

    with serving(install) as server, server.connect() as client:
        tracemalloc.start()
        try:
            client.sendall(head + b"2\r\nab\r\n" * 50_000)
            server.wait_until(lambda: server.http.buffered.used >= 100_000)
            assert tracemalloc.get_traced_memory()[0] < 1_000_000
        finally:
            tracemalloc.stop()


def test_a_lost_request_frees_its_body(server: Serving) -> None:
    """The connection's objects refer to each other, so Python may free them only much later."""
    with server.connect() as client:
        client.sendall(b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nab")
        server.wait_until(lambda: server.http.buffered.used > 0)
        (connection,) = server.http.connections
        assert isinstance(connection, HttpConnection)
        body = connection._parser._body
        assert body == b"ab"
    server.wait_until(lambda: not server.http.connections)
    assert not body


def test_garbage_of_every_kind(server: Serving) -> None:
    chance = random.Random(7)
    for _ in range(150):
        data = chance.randbytes(chance.randrange(1, 400))
        if chance.random() < 0.5:
            data = b"GET /ok HTTP/1.1\r\nHost: x\r\n" + data + b"\r\n\r\n"
        assert b" 500 " not in server.talk(data)
    assert_serves(server)
    assert "connection failed" not in server.log.text()


@pytest.mark.parametrize("body", [bytes(30_000_000), deque([bytes(100_000)] * 300)])
def test_unread_answers_have_a_common_limit(body: bytes | deque[bytes]) -> None:
    """The connections that hold most are closed."""
    unsent = ConnectionPool(50_000_000)

    def setup(http: HttpServer) -> None:
        http.route("GET", "/large", lambda request: HttpResponse(200, copy(body)))

    with serving(setup, unsent=unsent) as server, ExitStack() as stack:
        for _ in range(4):
            client = stack.enter_context(server.connect())
            client.sendall(b"GET /large HTTP/1.1\r\n" + HOST + b"\r\n")
            assert client.recv(12) == b"HTTP/1.1 200"
        server.wait_until(lambda: 0 < len(server.http.connections) < 4)
        assert 0 < server.thread.call(lambda: unsent.used) <= 50_000_000
    assert unsent.used == 0


def test_no_answers_are_made_for_a_client_that_does_not_read(server: Serving) -> None:
    request = b"GET /page HTTP/1.1\r\n" + HOST + b"\r\n"
    with server.connect() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.settimeout(5)
        try:
            client.sendall(request * 5000)  # half a gigabyte of answers
        except TimeoutError, ConnectionResetError, BrokenPipeError:
            pass
        connections = cast("dict[HttpConnection, None]", server.http.connections)
        buffered = server.thread.call(
            lambda: max((c._output.buffered_bytes() for c in connections), default=0)
        )
        assert buffered < 2_000_000
        assert_serves(server)
        server.wait_until(lambda: not server.http.connections)  # in the end it is dropped


def test_a_stream_goes_no_faster_than_its_reader(server: Serving, handlers: Handlers) -> None:
    with server.connect() as client:
        client.sendall(b"GET /endless HTTP/1.1\r\n" + HOST + b"\r\n")
        for _ in range(20):
            assert client.recv(65536)
        assert_serves(server)
    server.wait_until(lambda: handlers.closed_streams == 1)
    assert handlers.sent < 200


@pytest.mark.parametrize("path", [b"/forever", b"/poll", b"/never"])
def test_a_reset_cancels_the_handler(server: Serving, handlers: Handlers, path: bytes) -> None:
    client = server.connect()
    client.sendall(b"GET %b HTTP/1.1\r\n%b\r\n" % (path, HOST))
    server.wait_until(lambda: handlers.started == 1)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\0\0\0\0\0\0\0")
    client.close()
    server.wait_until(lambda: handlers.cancelled == 1)
    server.wait_until(lambda: not server.http.connections)


def test_a_handler_that_is_cancelled_before_it_begins_is_closed(handlers: Handlers) -> None:
    """Otherwise Python warns that the coroutine was never awaited."""
    coroutines: list[Coroutine[None, None, HttpResponse]] = []

    def cancelled_at_once(request: HttpRequest) -> Coroutine[None, None, HttpResponse]:
        (connection,) = running.http.connections
        asyncio.get_running_loop().call_soon(connection.stop_gracefully)  # before the task's first step
        coroutines.append(handlers.forever(request))
        return coroutines[0]

    with (
        serving(lambda http: http.route("GET", "/poll", cancelled_at_once, long_poll=True)) as running,
        running.connect() as client,
    ):
        client.sendall(b"GET /poll HTTP/1.1\r\n" + HOST + b"\r\n")
        assert read_all(client) == b""
    assert handlers.started == 0
    assert inspect.getcoroutinestate(coroutines[0]) == inspect.CORO_CLOSED


@pytest.mark.parametrize("path", [b"/poll", b"/never"])
def test_a_long_poll_ends_when_its_client_closes(server: Serving, handlers: Handlers, path: bytes) -> None:
    client = server.connect()
    client.sendall(b"GET %b HTTP/1.1\r\n%b\r\n" % (path, HOST))
    server.wait_until(lambda: handlers.started == 1)
    client.close()
    server.wait_until(lambda: handlers.cancelled == 1)


def test_a_client_that_has_closed_its_side_does_not_wait_for_long(
    server: Serving, handlers: Handlers
) -> None:
    """It may be gone. Otherwise thousands of aborted requests would delay the requests of others."""
    client = server.connect()
    client.sendall(b"GET /forever HTTP/1.1\r\n" + HOST + b"\r\n")
    server.wait_until(lambda: handlers.started == 1)
    client.close()
    server.wait_until(lambda: handlers.cancelled == 1)


def test_a_long_poll_outlives_every_timeout(server: Serving, handlers: Handlers) -> None:
    with server.connect() as client:
        client.sendall(b"GET /poll HTTP/1.1\r\n" + HOST + b"\r\n")
        server.wait_until(lambda: handlers.started == 1)
        with server.connect() as idle:  # longer than all of the server's timeouts
            idle.sendall(b"GET /ok HTTP/1.1\r\n" + HOST + b"\r\n")
            read_all(idle)
        assert handlers.cancelled == 0


def test_shutdown_lets_answers_finish_and_ends_long_polls(handlers: Handlers) -> None:
    release = asyncio.Event()

    async def held(request: HttpRequest) -> HttpResponse:
        handlers.started += 1
        await release.wait()
        return HttpResponse(200, b"held")

    def setup(http: HttpServer) -> None:
        handlers.install(http)
        http.route("GET", "/held", held)

    with (
        serving(setup) as server,
        server.connect() as working,
        server.connect() as polling,
        server.connect() as idle,
    ):
        idle.sendall(b"GET /ok HTTP/1.1\r\n" + HOST + b"\r\n")
        working.sendall(b"GET /held HTTP/1.1\r\n" + HOST + b"\r\n")
        polling.sendall(b"GET /poll HTTP/1.1\r\n" + HOST + b"\r\n")
        server.wait_until(lambda: handlers.started == 2 and len(server.http.connections) == 3)

        async def shut_down() -> None:
            stopping = asyncio.ensure_future(server.listener.stop(10))
            await asyncio.sleep(0)
            asyncio.get_running_loop().call_later(0.05, release.set)
            await stopping

        server.thread.run(shut_down())
        assert handlers.cancelled == 1
        assert read_all(polling) == b""
        assert read_all(idle).endswith(b"ok")
        answer = read_all(working)
        assert answer.endswith(b"held")
        assert b"Connection: close\r\n" in answer
        with pytest.raises(ConnectionRefusedError):
            server.connect()
