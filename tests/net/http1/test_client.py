"""The HTTP client for other members, with our server and with sockets that send any answer."""

import asyncio
import errno
import os
import random
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from kvorum.base import limits
from kvorum.base.urls import Url, parse_url
from kvorum.net import host_names
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.client import PEER_IDLE_CONNECTIONS, HttpClient
from kvorum.net.http1.client_connection import NotSentError, RequestError
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.listener import Listener
from kvorum.net.sockets import TCP_KEEPALIVE_SECONDS, TCP_STALL_SECONDS
from kvorum.telemetry.logging import Logger
from tests.cluster.peer.test_hostile import STREAM, chunk, peer_that, saying
from tests.cluster.peer.test_transport import Run, run
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

__all__ = ["run"]


def echo(request: HttpRequest) -> HttpResponse:
    """Return a summary of the request."""
    said = f"{request.method} {request.target.decode()} {request.header('x-more')} ".encode()
    return HttpResponse(200, said + request.body)


async def endless() -> AsyncIterator[bytes]:
    while True:
        yield bytes(100_000)


async def counted(pieces: int) -> AsyncIterator[bytes]:
    for n in range(pieces):
        yield b"%d," % n


@asynccontextmanager
async def serving(url: str = "http://127.0.0.1:0", **options) -> AsyncIterator[tuple[Url, HttpServer]]:
    """Run our server with a few routes."""
    log = Logger([])
    http = HttpServer(log, **options)
    http.route(("GET", "POST"), "/echo", echo)
    http.route("GET", "/endless", lambda _: HttpResponse(200, endless()))
    http.route("GET", "/counted", lambda _: HttpResponse(200, counted(1000)))
    http.route("GET", "/never", lambda _: None)
    http.route(
        "POST", "/refused", lambda _: HttpResponse(403, b"no"), stream_body=True, max_body_bytes=1 << 40
    )
    listener = Listener(log, http1=http, http2=GrpcServer(GrpcOptions()))
    bound = listener.bind([parse_url(url)])[0]
    listener.start()
    try:
        yield bound, http
    finally:
        await listener.stop(0.1)


@asynccontextmanager
async def asking(**options: bool | float | str) -> AsyncIterator[HttpClient]:
    client = HttpClient(**options)  # type: ignore[arg-type]
    try:
        yield client
    finally:
        client.close()
        await client.wait_closed()


def test_requests_of_every_kind(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking() as client:
            answer = await client.get(url, "/echo?a=1", headers=(("X-More", "m"),))
            assert (answer.status, answer.body) == (200, b"GET /echo?a=1 m ")
            assert answer.header("Content-Type") == "text/plain; charset=utf-8"
            assert answer.header("none") == ""
            answer = await client.post(str(url), "/echo", b"body")
            assert answer.body == b"POST /echo None body"
            answer = await client.post(url, "/echo", counted(3))
            assert answer.body == b"POST /echo None 0,1,2,"
            answer = await client.request("POST", url, "/echo", body=counted(3), size=6)
            assert answer.body == b"POST /echo None 0,1,2,"
            assert (await client.get(url, "/none")).status == 404
            assert len(http.connections) == 4  # one connection for the GETs, and one for each POST

    run(talk())


def test_a_transfer_may_take_any_time_but_must_not_stall(run: Run) -> None:
    piece = bytes(limits.HTTP1_PROGRESS_BYTES)

    async def slowly(pause_seconds: float = 0.1) -> AsyncIterator[bytes]:
        for _ in range(25):
            yield piece
            await asyncio.sleep(pause_seconds)

    async def read_slowly(request: HttpRequest) -> HttpResponse:
        """Pause after each 2 MB, except in the last 40 MB, which the kernel may hide from the sender."""
        size = pauses = 0
        while data := await request.read():
            size += len(data)
            if pauses < min(size // 2_000_000, 25):
                pauses += 1
                await asyncio.sleep(0.1)
        return HttpResponse(200, b"")

    async def talk() -> None:
        async with serving(request_seconds=1.5) as (url, http), asking() as client:
            http.route("GET", "/slow", lambda _: HttpResponse(200, slowly()))
            http.route("GET", "/stalled", lambda _: HttpResponse(200, slowly(60)))
            http.route("POST", "/slow-reader", read_slowly, stream_body=True, max_body_bytes=1 << 30)
            http.route("POST", "/whole", echo, max_body_bytes=1 << 30)
            transfer = partial(client.request, timeout_seconds=1.5, is_transfer=True)
            *whole, stalled, call = await asyncio.gather(
                transfer("GET", url, "/slow"),
                transfer("POST", url, "/slow-reader", body=bytes(90_000_000)),
                client.post(url, "/whole", slowly(), timeout_seconds=60),
                transfer("GET", url, "/stalled"),
                client.get(url, "/slow", timeout_seconds=1.5),
                return_exceptions=True,
            )
            assert [getattr(each, "status", each) for each in whole] == [200] * 3
            assert all("deadline exceeded" in str(each) for each in (stalled, call))

    run(talk())


@pytest.mark.parametrize("working", [1, 3], ids=["the first is slow", "the first hangs"])
def test_a_request_takes_an_earlier_connection_attempt_or_its_own(run: Run, working: int) -> None:
    async def talk() -> None:
        may_connect, attempts = asyncio.Event(), []

        async def connect(*arguments: Any) -> Any:
            attempts.append(arguments)
            await (may_connect if len(attempts) == working else asyncio.Event()).wait()
            return await host_names.connect(*arguments)

        async with (
            serving() as (url, _),
            asking(connect=connect, connect_seconds=60, keeps_dialing=True) as client,
        ):
            for _ in range(2):
                with pytest.raises(RequestError, match="deadline exceeded"):
                    await client.get(url, "/echo", timeout_seconds=0.01)
            may_connect.set()
            assert (await client.get(url, "/echo", timeout_seconds=60)).status == 200

    run(talk())


@pytest.mark.parametrize("keeps_dialing", [False, True])
def test_a_kept_connection_serves_until_a_new_dial_has_ended(run: Run, keeps_dialing: bool) -> None:
    async def talk() -> None:
        async with serving() as (url, wrong), serving() as (corrected, right):
            may_connect, ports = asyncio.Event(), [int(url.port)]
            may_connect.set()

            async def connect(protocol: Any, host: str, *_: Any) -> Any:
                await may_connect.wait()
                return await host_names.connect(protocol, host, ports[-1])

            right.route("GET", "/right", echo)
            async with asking(connect=connect, connect_seconds=60, keeps_dialing=keeps_dialing) as client:
                await client.get(url, "/right")
                ports.append(int(corrected.port))
                may_connect.clear()
                client.redial()
                assert (await client.get(url, "/right")).status == 404
                may_connect.set()
                async with asyncio.timeout(30):
                    while (await client.get(url, "/right")).status != 200 or wrong.connections:
                        pass
                assert len(right.connections) == 1

    run(talk())


def test_a_lookup_that_hangs_does_not_hide_a_later_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    over, calls = threading.Event(), []
    monkeypatch.setattr("kvorum.net.host_names._SHARED_SECONDS", 0)

    def look_up() -> int:
        calls.append(None)
        return len(calls) if len(calls) > 1 else over.wait()

    async def twice() -> list[int]:
        async with asyncio.timeout(30):
            return await asyncio.gather(host_names.look_up(look_up), host_names.look_up(look_up))

    try:
        assert asyncio.run(twice()) == [2, 2]
    finally:
        over.set()


def test_without_keep_alive_each_request_has_its_connection(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking(keep_alive=False) as client:
            await client.get(url, "/echo")
            await client.get(url, "/echo")
            assert not client._open
            del http

    run(talk())


def test_a_name_without_an_answer_delays_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """The name server of one member's domain does not answer. The others must find each other again."""
    over = threading.Event()
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **more: Any) -> Any:
        if host == "lost.test" and more.get("flags") != socket.AI_NUMERICHOST:
            over.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return look_up(host, *arguments, **more)

    async def talk() -> None:
        async with serving() as (url, http), asking() as client, asking(connect_seconds=0.01) as hasty:
            try:
                for _ in range(40):
                    with pytest.raises(NotSentError, match=r"dial tcp lost.test:2380: i/o timeout"):
                        await hasty.get("http://lost.test:2380", "/echo")
                answer = await client.get(f"http://localhost:{url.port}", "/echo")
                assert (answer.status, len(http.connections)) == (200, 1)
            finally:
                over.set()

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    asyncio.run(talk())


def test_an_address_without_an_answer_delays_the_others_only_for_a_moment(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host has two addresses, and packets to the first one are lost, as with a broken route for IPv6."""
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **more: Any) -> Any:
        if host == "two.test" and more.get("flags") != socket.AI_NUMERICHOST:
            return look_up("127.0.0.2", *arguments) + look_up("127.0.0.1", *arguments)
        return look_up(host, *arguments, **more)

    async def talk() -> None:
        async with serving() as (url, http), asking() as client:
            with ExitStack() as stack:
                silent = stack.enter_context(socket.create_server(("127.0.0.2", int(url.port)), backlog=0))
                for _ in range(3):  # with a full queue, the kernel ignores further connections
                    waiting = stack.enter_context(socket.socket())
                    waiting.setblocking(False)
                    waiting.connect_ex(silent.getsockname())
                answer = await client.get(f"http://two.test:{url.port}", "/echo")
                assert (answer.status, len(http.connections)) == (200, 1)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    run(talk())


def test_a_link_local_address_keeps_its_interface(run: Run) -> None:
    async def talk() -> None:
        with pytest.raises(OSError) as refused:
            async with asyncio.timeout(0.1):
                await host_names.connect(asyncio.Protocol(), "fe80::1%lo", 9)
        assert refused.value.errno != errno.EINVAL, "the kernel got no interface"

    run(talk())


def test_lookups_of_closed_loops_do_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program runs a loop for each of its tasks, and a name server did not answer for a while."""
    over = threading.Event()
    monkeypatch.setattr("kvorum.net.host_names.MAX_LOOKUPS", 3)

    async def give_up() -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await host_names.look_up(over.wait)

    def look_up() -> str | None:
        try:
            return asyncio.run(host_names.look_up(str, 1))
        except OSError:
            return None

    for _ in range(3):
        asyncio.run(give_up())
    assert look_up() is None, "each lookup still has a thread"
    over.set()
    assert wait_until(look_up, "a lookup succeeds", 5.0) == "1"


def test_a_lookup_without_a_thread(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine has too many processes."""

    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async def talk() -> None:
        async with asking() as client:
            monkeypatch.setattr(threading.Thread, "start", start)
            with pytest.raises(NotSentError, match="dial tcp localhost:2380: can't start new thread"):
                await client.get("http://localhost:2380", "/echo")

    run(talk())


def test_internationalized_names(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking() as client:
            http.route(
                "GET", "/host", lambda request: HttpResponse(200, str(request.header("host")).encode())
            )
            answer = await client.get(
                f"http://\uff11\uff12\uff17.0.0.1:{url.port}", "/host", headers=[("X-PeerURLs", "\u4f8b")]
            )
            assert answer.body.decode() == url.address

    run(talk())


def test_connections_have_the_chosen_local_address(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking(local_host="127.0.0.9") as client:
            http.route("GET", "/who", lambda request: HttpResponse(200, request.peer.encode()))
            assert (await client.get(url, "/who")).body.startswith(b"127.0.0.9:")

    run(talk())


def connected_to(port: int) -> socket.socket:
    """Return this process's socket that is connected to a local port."""
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            found = socket.socket(fileno=os.dup(int(name)))
            with suppress(OSError):
                if found.getpeername()[1:2] == (port,):
                    return found
            found.close()
    raise AssertionError(f"no connection to port {port}")


def test_a_peer_without_power_is_noticed(run: Run) -> None:
    """It closes no connection. An upload would wait for its response, and the peer would get no other one."""

    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            await client.get(url, "/echo")
            with connected_to(int(url.port)) as connection:
                assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
                idle = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
                assert idle == TCP_KEEPALIVE_SECONDS
                with connected_to(connection.getsockname()[1]) as accepted:
                    for end, seconds in ((connection, TCP_STALL_SECONDS), (accepted, 0)):
                        timeout = end.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
                        assert timeout == seconds * 1000

    run(talk())


def test_a_connection_that_the_peer_has_closed_is_replaced(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking() as client:
            await client.get(url, "/echo")
            for connection in list(http.connections):
                connection.abort()
            assert (await client.get(url, "/echo")).status == 200
            await client.get(url, "/echo")
            for connection in list(http.connections):
                connection.abort()
            await asyncio.sleep(0)
            assert (await client.post(url, "/echo", b"x")).status == 200
            for connection in list(http.connections):
                connection.abort()
            assert (await client.post(url, "/echo", counted(2))).body == b"POST /echo None 0,1,"

    run(talk())


class Silent:
    """A peer that answers only its first request. ``read`` counts the others."""

    def __init__(self, *, resets: bool) -> None:
        self.read = 0
        self._resets = resets
        self._has_answered = False

    async def __call__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._has_answered:
            self._has_answered = True
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
            await reader.readuntil(b"\r\n\r\n")
        self.read += 1
        if not self._resets:
            await reader.read()


@pytest.mark.parametrize(
    ("method", "repeatable", "copies"),
    [("POST", False, 1), ("PUT", False, 1), ("POST", True, 2), ("GET", False, 2)],
)
def test_only_safe_requests_are_repeated(run: Run, method: str, repeatable: bool, copies: int) -> None:
    """The peer reads the request and resets the connection before it answers."""

    async def talk() -> None:
        peer = Silent(resets=True)
        async with peer_that(peer) as (url, _), asking() as client:
            assert (await client.get(url, "/first")).status == 204
            with pytest.raises(RequestError) as failed:
                await client.request(method, url, "/second", repeatable=repeatable)
            assert not isinstance(failed.value, NotSentError)
            assert peer.read == copies

    run(talk())


def test_a_timeout_does_not_repeat_the_request(run: Run) -> None:
    async def talk() -> None:
        peer = Silent(resets=False)
        async with peer_that(peer) as (url, _), asking() as client:
            assert (await client.get(url, "/first")).status == 204
            with pytest.raises(TimeoutError):
                await client.open("GET", url, "/second", answer_seconds=0.05)
            assert peer.read == 1

    run(talk())


@pytest.mark.parametrize(("first_seconds", "second_seconds"), [(3600, 0.05), (1, 1.1)])
def test_each_request_on_a_connection_has_its_own_timeout(
    run: Run, first_seconds: float, second_seconds: float
) -> None:
    async def talk() -> None:
        peer = Silent(resets=False)
        async with peer_that(peer) as (url, _), asking() as client, asyncio.timeout(20):
            assert (await client.get(url, "/first", timeout_seconds=first_seconds)).status == 204
            with pytest.raises(RequestError, match="/second: context deadline exceeded"):
                await client.get(url, "/second", timeout_seconds=second_seconds)
            assert peer.read <= 1

    run(talk())


def test_a_stream_outlasts_the_deadlines_of_earlier_requests(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking(idle_seconds=0.05) as client:
            await client.get(url, "/echo")
            async with await client.open("GET", url, "/endless") as response:
                await asyncio.sleep(0.1)
                assert not response.ended.done()

    run(talk())


def test_idle_connections_are_few_and_expire(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            await asyncio.gather(*(client.get(url, "/echo") for _ in range(20)))
            assert len(client._open) == PEER_IDLE_CONNECTIONS
        async with serving() as (url, http), asking(idle_seconds=0.05) as client:
            await client.get(url, "/echo")
            async with asyncio.timeout(10):
                await http._empty.wait()
            assert not client._open

    run(talk())


def test_pieces_are_read_as_they_come(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            async with await client.open("GET", url, "/counted") as response:
                whole = await response.read_all(1 << 20)
            assert whole == b"".join(b"%d," % n for n in range(1000))
            async with await client.open("GET", url, "/endless") as response:
                size = 0
                while size < 20_000_000:
                    size += len(await response.read())
                # while nothing is read, the buffer is bounded
                await asyncio.sleep(0.05)
                assert response._size < limits.PEER_STREAM_BUFFER_BYTES + 1_000_000
            assert (await client.get(url, "/echo")).status == 200

    run(talk())


def test_an_answer_that_is_too_long(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            with pytest.raises(OSError, match="longer than 1000 bytes"):
                await client.request("GET", url, "/counted", max_bytes=1000)

    run(talk())


def test_a_missing_answer_times_out(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, http), asking() as client:
            with pytest.raises(OSError, match="context deadline exceeded"):
                await client.get(url, "/never", timeout_seconds=0.05)
            assert not client._open
            del http

    run(talk())


def test_a_refusal_before_the_end_of_an_upload(run: Run) -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            answer = await client.request("POST", url, "/refused", body=endless(), size=1 << 39)
            assert (answer.status, answer.body) == (403, b"no")
            assert not client._open

    run(talk())


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        (b"", "EOF"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nshort", "EOF"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhel", "EOF"),
        (b"SSH-2.0\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999999\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 101 Switching\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n", "malformed HTTP response"),
        pytest.param(STREAM + b"1\r\na\r\n0\r\n" + b"a:b\r\n" * 40_000, "too large", id="many trailers"),
        pytest.param(STREAM + b"1\r\na\r\n0\r\na:" + b"b" * 200_000, "too large", id="long trailer"),
    ],
)
def test_answers_that_are_none(run: Run, answer: bytes, told: str) -> None:
    async def talk() -> None:
        async with peer_that(saying(answer)) as (url, _), asking() as client:
            with pytest.raises(RequestError, match=told):
                await client.get(url, "/")

    run(talk())


def test_a_long_read_is_handled_in_several_turns(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream of empty messages must not block the event loop."""
    one_step_a_turn(monkeypatch, "input", "consensus")
    body = random.Random(1).randbytes(2_000_000)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(STREAM + chunk(body) + chunk(b""))
        await reader.read()

    async def talk() -> None:
        received = bytearray()
        async with peer_that(answer) as (url, _), asking() as client:
            response = await client.open("GET", url, "/")
            for _ in range(200):
                await asyncio.sleep(0)
            response.into(received.extend)
            assert len(received) <= 100_000
            while not response.ended.done():
                before = len(received)
                await asyncio.sleep(0)
                assert len(received) - before <= 100_000
            assert received == body

    run(talk())


def test_a_connection_is_used_again_after_an_unread_body(run: Run) -> None:
    """The last piece of that body has paused the connection."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\n" + bytes(5000))
            await reader.readuntil(b"\r\n\r\n")

    async def talk() -> None:
        async with peer_that(answer) as (url, lines), asking() as client:
            async with await client.open("GET", url, "/") as response:
                await response.ended
            assert len((await client.get(url, "/")).body) == 5000
            assert len(lines) == 1

    run(talk())


def test_an_answer_that_ends_with_the_connection(run: Run) -> None:
    async def talk() -> None:
        async with peer_that(saying(b"HTTP/1.0 200 OK\r\n\r\nto the end")) as (url, _), asking() as client:
            assert (await client.get(url, "/")).body == b"to the end"

    run(talk())


def test_two_answers_to_one_request(run: Run) -> None:
    async def talk() -> None:
        two = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok" * 2
        async with peer_that(saying(two)) as (url, _), asking() as client:
            assert (await client.get(url, "/")).body == b"ok"
            assert (await client.get(url, "/")).body == b"ok"  # not the unsolicited one

    run(talk())


@pytest.mark.parametrize(
    ("url", "told"),
    [
        ("http://127.0.0.1:1", "dial tcp 127.0.0.1:1: connect: connection refused"),
        ("https://127.0.0.1:1", "no TLS configuration"),
        ("http://127.0.0.1:99999", "dial tcp 127.0.0.1:99999"),
        ("http://no-such-host.invalid:1", "dial tcp no-such-host.invalid:1"),
    ],
)
def test_a_port_without_a_listener(run: Run, url: str, told: str) -> None:
    async def talk() -> None:
        async with asking() as client:
            with pytest.raises(NotSentError, match=told):
                await client.get(url, "/")

    run(talk())


def test_unix_sockets(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    async def talk() -> None:
        async with serving("unix://sock:1") as (url, _), asking() as client:
            assert (await client.get(url, "/echo")).status == 200

    run(talk())


def test_a_line_end_in_a_header_is_an_assertion_error() -> None:
    async def talk() -> None:
        async with serving() as (url, _), asking() as client:
            with pytest.raises(AssertionError):
                await client.get(url, "/echo", headers=(("X", "a\r\nY: b"),))

    asyncio.run(talk())
