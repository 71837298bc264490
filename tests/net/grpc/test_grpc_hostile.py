"""Hostile clients cost a bounded amount of memory, are disconnected, and do not affect other clients."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from itertools import pairwise
from typing import Any, Final, final

import pytest

from kvorum.base import limits
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2 import frames
from kvorum.net.http2.frames import DEFAULT_WINDOW, ENHANCE_YOUR_CALM, MAX_WINDOW, PROTOCOL_ERROR, frame
from kvorum.runtime.scheduler import SHARES, scheduler_of
from tests.net.grpc.grpc_kit import SECONDS, RawClient, Running, channel, prefixed, running
from tests.net.http2.engine_kit import Frame, block, parse_frames
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long

WIDE: Final = frames.settings_frame({frames.SETTINGS_INITIAL_WINDOW_SIZE: MAX_WINDOW})


@pytest.fixture(params=["asyncio", "uvloop"])
def server(request: pytest.FixtureRequest) -> Iterator[Running]:
    with running(request.param) as started:
        yield started


@final
class Work:
    """Blocks the loop for a time. ``counts`` has the number of each run within its turn."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._in_this_turn: list[None] = []
        self.counts: list[int] = []

    def run(self) -> None:
        self._in_this_turn.append(None)
        self.counts.append(len(self._in_this_turn))
        asyncio.get_running_loop().call_soon(self._in_this_turn.clear)
        end = time.monotonic() + self._seconds
        while time.monotonic() < end:
            pass

    def answer(self, call: UnaryCall, _message: bytes) -> None:
        self.run()
        call.reply(b"")


@final
class Bare:
    """A socket that sends frames, and reads only when the test does."""

    def __init__(self, server: Running, settings: bytes = b"", *, greet: bool = True) -> None:
        self.server = server
        self.socket = socket.create_connection(("127.0.0.1", server.port), SECONDS)
        if greet:
            self.socket.sendall(frames.CLIENT_PREFACE + (settings or frames.settings_frame({})))

    def __enter__(self) -> Bare:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def headers(
        self, stream_id: int, path: str, more: Sequence[tuple[str, str]] = (), *, ended: bool = False
    ) -> bytes:
        fields = [(":method", "POST"), (":scheme", "http"), (":path", path), ("te", "trailers")]
        whole = block([*fields, ("content-type", "application/grpc"), *more])
        return frame(frames.HEADERS, frames.END_HEADERS | ended, stream_id, whole)

    def call(self, stream_id: int, path: str, message: bytes) -> bytes:
        return self.headers(stream_id, path) + frame(frames.DATA, 1, stream_id, prefixed(message))

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def until_closed(self) -> list[Frame]:
        """Return everything that the server sends until it closes."""
        received = b""
        while True:
            try:
                piece = self.socket.recv(1 << 16)
            except ConnectionResetError:
                piece = b""
            if not piece:
                return parse_frames(received)
            received += piece

    def goaway(self) -> Frame:
        """Return the GOAWAY that the server sends before it closes."""
        return [frame for frame in self.until_closed() if frame.kind == frames.GOAWAY][-1]

    def wait(self, condition: Callable[[Any], bool]) -> Any:
        """Wait until a condition is true for the server's side of this connection, and return that side."""
        peer = f"127.0.0.1:{self.socket.getsockname()[1]}"
        table = self.server.server.connections

        def find() -> Any:
            found = [connection for connection in table if connection.peer == peer]
            return found[0] if found and condition(found[0]) else None

        return wait_until(lambda: self.server.ask(find), poll_seconds=0.005)


def held(connection: Any) -> int:
    """Return the bytes of answers that the server buffers for a client."""
    engine = connection.engine
    transport = connection._transport
    return int(sum(len(part) for part in engine.out) + engine.unsent + transport.get_write_buffer_size())


def others_are_served(server: Running) -> None:
    with channel(server) as client:
        assert client.unary_unary("/test.Svc/Echo")(b"hello", timeout=SECONDS) == b"hello"


def test_a_client_that_does_not_read_its_answers(server: Running) -> None:
    """The client asks for 300 answers of 1 MiB and reads nothing. A few are made, the rest waits."""
    with Bare(server, WIDE + frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW)) as bare:
        large = 1 << 20
        for number in range(300):
            bare.send(bare.call(2 * number + 1, "/test.Svc/Large", str(large).encode()))
        connection = bare.wait(lambda c: c.engine.paused and len(c.waiting) > 200)
        assert server.ask(lambda: held(connection)) < 2 * large + 2 * limits.SEND_BUFFER_BYTES
        others_are_served(server)
        received = 0
        while received < 300 * large:  # once the client reads, it gets all answers
            received += len(bare.socket.recv(1 << 20))
        bare.wait(lambda c: not c.waiting and c.held == 0 and not c.engine.streams)


def test_requests_that_waited_do_not_run_all_at_once(server: Running) -> None:
    """Thousands of them can wait until their client reads. Other clients are served in between."""
    turn = 0
    turns: list[int] = []

    def next_turn() -> None:
        nonlocal turn
        turn += 1
        if len(turns) < 100:
            server.loop.call_soon(next_turn)

    def work(call: UnaryCall, _message: bytes) -> None:
        turns.append(turn)
        time.sleep(SHARES["input"].most_seconds / 2)
        call.reply(b"")

    server.ask(lambda: server.server.unary("/test.Svc/Work", work))
    with Bare(server, WIDE + frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW)) as bare:
        bare.send(bare.call(1, "/test.Svc/Large", b"20000000"))
        bare.wait(lambda c: c.engine.paused)
        for number in range(1, 101):
            bare.send(bare.call(2 * number + 1, "/test.Svc/Work", b""))
        connection = bare.wait(lambda c: len(c.waiting) == 100)
        server.ask(next_turn)
        while server.ask(lambda: connection.engine.streams):
            assert bare.socket.recv(1 << 20)
    assert len(turns) == 100
    assert max(turns.count(each) for each in turns) <= 3


@pytest.mark.parametrize(("clients", "calls"), [(1, 40), (1, 120), (40, 1)])
def test_short_requests_with_much_work_do_not_run_all_at_once(
    server: Running, clients: int, calls: int
) -> None:
    work = Work(0.002)

    def send() -> None:
        for bare in bares:
            bare.send(b"".join(bare.call(2 * number + 1, "/test.Svc/Work", b"") for number in range(calls)))

    server.ask(lambda: server.server.unary("/test.Svc/Work", work.answer))
    with ExitStack() as stack:
        bares = [stack.enter_context(Bare(server)) for _ in range(clients)]
        assert all(bare.socket.recv(1) for bare in bares)
        server.ask(send)  # in the server's thread, so that all requests arrive in one turn
        wait_until(lambda: len(work.counts) == clients * calls, "all calls have run")
    assert max(work.counts) < 30


def test_slow_requests_that_end_together_run_in_different_turns(server: Running) -> None:
    work = Work(0.02)

    server.ask(lambda: server.server.unary("/test.Svc/Work", work.answer))
    with Bare(server) as bare:
        calls = [bare.call(stream_id, "/test.Svc/Work", b"") for stream_id in range(1, 16, 2)]
        last = frames.HEADER_SIZE + len(prefixed(b""))
        bare.send(b"".join([call[:-last] for call in calls] + [call[-last:] for call in calls]))
        wait_until(lambda: len(work.counts) == len(calls), "all calls have run")
    assert max(work.counts) <= 3


@pytest.mark.parametrize(("streams", "messages"), [(1, 40), (40, 1)])
def test_messages_of_streams_are_not_handled_all_at_once(
    server: Running, streams: int, messages: int
) -> None:
    work = Work(0.002)

    async def read(call: StreamCall) -> None:
        while await call.read() is not None:
            work.run()

    server.ask(lambda: server.server.stream("/test.Svc/Work", read))
    with Bare(server) as bare:
        calls = [
            bare.headers(stream_id, "/test.Svc/Work")
            + frame(frames.DATA, 0, stream_id, prefixed(b"") * messages)
            for stream_id in range(1, 2 * streams, 2)
        ]
        bare.send(b"".join(calls))
        wait_until(lambda: len(work.counts) == streams * messages, "all messages are handled")
    assert max(work.counts) < 20


def test_a_message_does_not_wait_for_all_streams_of_another_connection(server: Running) -> None:
    work = Work(0.005)
    handled: list[bytes | None] = []

    async def read(call: StreamCall) -> None:
        started.append(call)
        await begin.wait()
        handled.append(await call.read())
        work.run()

    started: list[StreamCall] = []
    begin = asyncio.Event()
    server.ask(lambda: server.server.stream("/test.Svc/Work", read))
    with Bare(server) as busy, Bare(server) as other:
        busy.send(b"".join(busy.call(stream_id, "/test.Svc/Work", b"") for stream_id in range(1, 60, 2)))
        wait_until(lambda: len(started) == 30, "the calls have started")
        other.send(other.call(1, "/test.Svc/Work", b"other"))
        wait_until(lambda: len(started) == 31, "the last call has started")
        server.ask(begin.set)
        wait_until(lambda: len(handled) == 31, "all messages are handled")
    assert handled.index(b"other") < 15


def test_batches_of_messages_are_not_handled_all_at_once(server: Running) -> None:
    work = Work(0.002)
    sizes: list[int] = []

    async def read(call: StreamCall) -> None:
        while (first := await call.read()) is not None:
            messages = [first, *call.take_some(299)]
            work.run()
            sizes.append(len(messages))

    server.ask(lambda: server.server.stream("/test.Svc/Work", read))
    with Bare(server) as bare:
        bare.send(b"".join(bare.call(stream_id, "/test.Svc/Work", b"") for stream_id in range(1, 80, 2)))
        bare.send(bare.headers(81, "/test.Svc/Work") + frame(frames.DATA, 0, 81, prefixed(b"") * 1000))
        wait_until(lambda: sum(sizes) == 1040, "all messages are handled")
    assert max(work.counts) < 20
    assert max(sizes) == 300


def test_requests_whose_large_answers_must_wait_have_a_bound(
    server: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server keeps such a request until the client has read its earlier answers."""
    length, bound = 10_000, 500_000
    monkeypatch.setattr(limits, "MAX_UNFINISHED_BYTES", bound)
    with Bare(server, WIDE) as bare:
        for number in range(100):
            bare.send(bare.call(2 * number + 1, "/test.Svc/Together", b"1000000".rjust(length)))
        connection = bare.wait(lambda c: c.waiting)
        assert bound - 2 * length < server.ask(lambda: connection.held) <= bound
        assert len(connection.waiting) == connection.held // length
        bare.send(frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW))
        while server.ask(lambda: connection.engine.streams):
            assert bare.socket.recv(1 << 20)
        assert connection.held == 0


def test_calls_that_have_ended_do_not_wait_for_their_client_to_read(server: Running) -> None:
    """A client could otherwise make any number of them, with short deadlines."""
    with Bare(server, WIDE + frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW)) as bare:
        bare.send(bare.call(1, "/test.Svc/Large", b"20000000"))
        connection = bare.wait(lambda c: c.engine.paused)
        for stream_id in range(3, 203, 4):
            bare.send(bare.call(stream_id, "/test.Svc/Echo", bytes(1000)))
            late = bare.headers(stream_id + 2, "/test.Svc/Echo", [("grpc-timeout", "50m")])
            bare.send(late + frame(frames.DATA, 1, stream_id + 2, prefixed(bytes(1000))))
        bare.wait(lambda c: len(c.waiting) == 50 and c.engine.last_id == 201)
        for stream_id in range(3, 203, 4):
            bare.send(frames.rst_stream_frame(stream_id, frames.CANCEL))
        bare.wait(lambda c: not c.waiting)
        assert server.ask(lambda: connection.engine.paused)
        assert connection.held == 0


def test_cancelled_calls_do_not_begin_to_wait_for_their_client_to_read(server: Running) -> None:
    """Their large answers become possible only after the client has reset them."""
    with Bare(server, WIDE + frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW)) as bare:
        for number in range(99):
            bare.send(bare.call(2 * number + 1, "/test.Svc/Together", b"1000000"))
        for number in range(50, 99):
            bare.send(frames.rst_stream_frame(2 * number + 1, frames.CANCEL))
        bare.send(bare.call(199, "/test.Svc/Together", b"1000000"))
        connection = bare.wait(lambda c: c.waiting)
        assert not any(call.cancelled for call in server.ask(lambda: list(connection.waiting)))


def test_large_answers_are_made_one_after_another(server: Running) -> None:
    """100 answers of 1 MiB become possible with one event, as after a ReadIndex."""
    large = 1 << 20
    with Bare(server, WIDE) as bare:
        for number in range(100):
            bare.send(bare.call(2 * number + 1, "/test.Svc/Together", str(large).encode()))
        connection = bare.wait(lambda c: len(c.waiting) > 90)
        assert server.ask(lambda: held(connection)) < 2 * large + limits.SEND_BUFFER_BYTES
        assert server.service.written < 10
        bare.send(frames.rst_stream_frame(199, frames.CANCEL))
        bare.send(frames.window_update_frame(0, MAX_WINDOW - DEFAULT_WINDOW))
        received = 0
        while received < 99 * large:
            received += len(bare.socket.recv(1 << 20))
        bare.wait(lambda c: not c.waiting and not c.engine.streams)
        assert server.service.written == 99


def test_a_stream_that_is_not_read_waits_for_its_reader(server: Running) -> None:
    with Bare(server, WIDE) as bare:
        bare.send(bare.call(1, "/test.Svc/Count", b"100000 10000"))
        connection = bare.wait(lambda c: c.engine.send_window == 0)
        others_are_served(server)
        written = server.service.written
        assert written * 10_000 < limits.SEND_BUFFER_BYTES + limits.STREAM_SEND_BUFFER_BYTES + DEFAULT_WINDOW
        bare.send(frames.window_update_frame(0, 10_000_000))
        bare.wait(lambda c: c.engine.paused or c.engine.send_window == 0)
        assert server.ask(lambda: held(connection)) < 2 * limits.SEND_BUFFER_BYTES + 2 * DEFAULT_WINDOW


def test_a_blocked_stream_does_not_block_others(server: Running) -> None:
    """A stream without a window holds 64 KiB and does not block the other streams."""
    with Bare(server) as bare:
        bare.send(frames.window_update_frame(0, 10_000_000) + bare.call(1, "/test.Svc/Count", b"1000 10000"))
        connection = bare.wait(
            lambda c: c.engine.streams and c.engine.unsent >= limits.STREAM_SEND_BUFFER_BYTES
        )
        assert server.ask(lambda: connection.engine.unsent) < limits.STREAM_SEND_BUFFER_BYTES + 20_000
        bare.send(bare.call(3, "/test.Svc/Large", b"50000"))
        bare.wait(lambda c: c.engine.last_id == 3 and 3 not in c.engine.streams)


def test_unread_messages_are_bounded_by_the_window(server: Running) -> None:
    with RawClient(server) as client:
        stream_id = client.request("/test.Svc/Slow", ended=False)
        assert server.service.started.wait(SECONDS)
        sent = 0
        message = prefixed(bytes(995))
        while client.h2.local_flow_control_window(stream_id) >= len(message):
            client.h2.send_data(stream_id, message)
            client.flush()
            sent += 1
        assert sent == DEFAULT_WINDOW // 1000
        server.ask(server.service.gate.set)
        for _ in range(1000):
            while client.h2.local_flow_control_window(stream_id) < len(message):
                client.pump()
            client.h2.send_data(stream_id, message)
            client.flush()
        client.h2.end_stream(stream_id)
        client.flush()
        assert client.finish(stream_id)["grpc-status"] == "0"
        assert server.service.read == sent + 1000
        assert all(connection.held == 0 for connection in server.server.connections)


def test_requests_that_never_finish_are_bounded_in_memory(server: Running) -> None:
    """64 KiB of each of 2,000 requests are 128 MiB: half of them are refused."""
    with Bare(server) as bare:
        piece = bytes(16_000)
        for number in range(2000):
            stream_id = 2 * number + 1
            start = frame(frames.DATA, 0, stream_id, b"\0\0\0\xfe\0" + piece)
            bare.send(bare.headers(stream_id, "/test.Svc/Echo") + start)
            bare.send(frame(frames.DATA, 0, stream_id, piece) * 3)
        connection = bare.wait(lambda c: c.engine.last_id == 3999 and not c.engine.buffer)
        kept, refused = server.ask(lambda: (connection.held, server.server.call_counters.failed[8]))
        assert limits.MAX_UNFINISHED_BYTES - 70_000 < kept <= limits.MAX_UNFINISHED_BYTES
        assert 500 < refused < 1500
        others_are_served(server)


def test_windows_of_large_messages_are_granted_in_turn(server: Running) -> None:
    size, bound = 320 * 1024, limits.MAX_UNFINISHED_BYTES // 8
    with Bare(server) as bare:
        for number in range(40):
            stream_id = 2 * number + 1
            announced = frame(frames.DATA, 0, stream_id, b"\0" + size.to_bytes(4, "big"))
            bare.send(bare.headers(stream_id, "/test.Svc/Echo") + announced)
        connection = bare.wait(lambda c: len(c.engine.streams) == 40)
        granted, waiting = server.ask(lambda: (connection.granted, len(connection.grants)))
        assert bound - size < granted <= bound
        assert waiting == 40 - granted // (size + 5 - DEFAULT_WINDOW)
        bare.send(frames.rst_stream_frame(79, frames.CANCEL))
        bare.wait(lambda c: len(c.engine.streams) == 39)
        assert server.ask(lambda: len(connection.grants)) == waiting - 1, "no limit counts a reset call"
        for number in range(20):
            bare.send(frames.rst_stream_frame(2 * number + 1, frames.CANCEL))
        bare.wait(lambda c: not c.grants)
        bare.send(b"".join(frames.rst_stream_frame(2 * number + 1, 8) for number in range(20, 40)))
        bare.wait(lambda c: c.granted == 0 and c.held == 0)


def test_many_late_calls_end_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.net.grpc.protocol._LATE_CALLS_AT_ONCE", 4)
    fields = [("grpc-timeout", "300m")]
    ended = threading.Event()
    with running() as server, Bare(server) as bare:
        connection = bare.wait(lambda c: c.engine.seen_settings)
        open_calls: list[int] = []

        def look() -> None:
            open_calls.append(len(connection.engine.streams))
            if open_calls[-1] or connection.engine.last_id < 39:
                server.loop.call_soon(look)
            else:
                ended.set()

        server.ask(look)  # before the calls, which could end during a pause of this thread
        bare.send(b"".join(bare.headers(stream, "/test.Svc/Never", fields) for stream in range(1, 40, 2)))
        assert ended.wait(SECONDS)
    # Without steps, all 20 would end at once. After a pause of the process, one turn can have a step that has
    # waited, and two ticks of the timer.
    assert max(one - following for one, following in pairwise(open_calls)) <= 3 * 4


def test_too_many_pings_over_a_socket(server: Running) -> None:
    with Bare(server) as bare:
        bare.send(frame(frames.PING, 0, 0, bytes(8)) * 4)
        goaway = bare.goaway()
        assert (goaway.code, goaway.payload[8:]) == (ENHANCE_YOUR_CALM, b"too_many_pings")
    others_are_served(server)


def test_a_client_that_does_not_answer_keepalive_is_cut_off() -> None:
    options = GrpcOptions(keepalive_interval=0.1, keepalive_timeout=0.2)
    with running(options=options) as server, Bare(server) as bare, channel(server) as client:
        pending = client.unary_unary("/test.Svc/Never").future(b"")
        kinds = [sent.kind for sent in bare.until_closed()]
        assert kinds.count(frames.PING) == 1
        assert not pending.done()  # grpcio answers pings, so its call continues
        pending.cancel()


@final
class Busy:
    """A connection with a long read, each piece of which takes 10 ms."""

    def __init__(self, pieces: int) -> None:
        self.pieces = pieces

    def receive_piece(self) -> bool:
        time.sleep(0.01)
        self.pieces -= 1
        return self.pieces > 0


def test_a_client_is_not_cut_off_while_its_bytes_wait_to_be_handled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.net.grpc.protocol.RECEIVE_PIECE_BYTES", 50)
    one_step_a_turn(monkeypatch, "input")

    options = GrpcOptions(keepalive_interval=0.1, keepalive_timeout=1.0)
    with running(options=options) as server, RawClient(server) as client:
        server.ask(lambda: scheduler_of(server.loop).input.submit(None, Busy(200).receive_piece))
        client.socket.sendall(frame(0xFF, 0, 0, bytes(41)) * 160)  # a piece each, which the server ignores
        echo = client.request("/test.Svc/Echo", prefixed(b""))
        assert client.finish(echo)["grpc-status"] == "0"


def test_a_shutdown_does_not_reset_a_connection_with_unread_requests(
    server: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reset would discard answers that the client has not received yet."""
    monkeypatch.setattr("kvorum.net.grpc.protocol.RECEIVE_PIECE_BYTES", 4096)
    one_step_a_turn(monkeypatch, "input")
    # The connection must close within its first read, because the server knows of no input between two reads.
    monkeypatch.setattr("kvorum.net.grpc.keepalive.GOAWAY_SECONDS", 0.0)
    monkeypatch.setattr("kvorum.net.grpc.read_ahead.OVERDUE_SECONDS", NEVER_SECONDS)

    async def stop_at_the_first_call() -> None:
        while not any(one.is_used() for one in server.server.connections):  # noqa: ASYNC110 - in that turn
            await asyncio.sleep(0)
        scheduler_of(server.loop).input.submit(None, Busy(20).receive_piece)
        await server.server.stop(SECONDS)

    with Bare(server) as bare:
        stopping = asyncio.run_coroutine_threadsafe(stop_at_the_first_call(), server.loop)
        bare.send(b"".join(bare.call(number, "/test.Svc/Sum", bytes(3000)) for number in range(1, 181, 2)))
        while bare.socket.recv(1 << 16):
            pass  # a reset raises ConnectionResetError
        stopping.result(SECONDS)


def test_no_keepalive_ping_follows_a_connection_error() -> None:
    options = GrpcOptions(keepalive_interval=0.1, keepalive_timeout=SECONDS)
    with running("asyncio", options) as server, Bare(server) as bare:
        bare.send(frame(frames.DATA, 0, 0, b""))
        assert bare.goaway().code == PROTOCOL_ERROR
        wait_until(lambda: not server.engines())  # the client doesn't close its side


def test_garbage_ends_its_connection_only(server: Running) -> None:
    for garbage in (b"GET / HTTP/1.1\r\n\r\n", bytes(100), frames.CLIENT_PREFACE + bytes(range(256)) * 2):
        with Bare(server, greet=False) as bare:
            bare.send(garbage)
            assert bare.goaway().code in (PROTOCOL_ERROR, frames.FRAME_SIZE_ERROR)
    others_are_served(server)
    assert not server.ask(lambda: any(len(engine.streams) for engine in server.engines_now()))


def test_a_flood_is_cut_off(server: Running) -> None:
    with Bare(server) as bare:
        flood = frames.settings_frame({frames.SETTINGS_ENABLE_PUSH: 0}) * 1000
        with pytest.raises(ConnectionError):
            keep_sending(bare, flood)
    others_are_served(server)


def keep_sending(bare: Bare, data: bytes) -> None:
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        bare.send(data)
