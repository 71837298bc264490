"""A request over HTTP/2 meets the handlers and limits of HTTP/1.1."""

from contextlib import ExitStack

import pytest

from kvorum.net.http1.types import HttpResponse
from kvorum.net.http2 import frames
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.info import TlsInfo
from tests.api.http.http2_client import Http2Client
from tests.net.http1.serving import serving
from tests.support.certificates import Authority

BODY = bytes(range(256)) * 2000


@pytest.fixture
def waiting():
    """The requests for /wait, which get no answer."""
    return []


@pytest.fixture
def start(tmp_path, waiting):
    """Return a function that starts a server, and returns it with a client."""
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    tls = server_context(TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key)))

    def echo(request):
        shown = [(f"Your-{name}", request.header(name) or "") for name in ("host", "cookie")]
        return HttpResponse(200, request.body, shown)

    async def endless():
        while True:
            yield b"x" * 10_000

    def routes(http):
        http.route("*", "/echo", echo, max_body_bytes=len(BODY))
        http.route("*", "/endless", lambda _: HttpResponse(200, endless()))
        http.route("*", "/empty", lambda _: HttpResponse(204))
        http.route("*", "/wait", waiting.append, long_poll=True, stream_body=True)

    with ExitStack() as stack:

        def start(max_connections=None, **options):
            listener = {"tls": tls, "max_connections": max_connections}
            server = stack.enter_context(
                serving(routes, url="https://127.0.0.1:0", listener_options=listener, **options)
            )
            return server, stack.enter_context(Http2Client(server.port, authority.context()))

        yield start


def assert_all_is_freed(server, client):
    assert client.ask("POST", "/echo", b"still open").body == b"still open"
    server.wait_until(lambda: not server.http.connections)
    server.wait_until(lambda: server.grpc.memory.grpc_requests.used == server.grpc.memory.responses.used == 0)
    assert server.http.buffered.used == server.http.unsent.used == 0
    (connection,) = server.grpc.connections
    server.thread.call(connection.engine.check_invariants)
    assert not connection.engine.streams


@pytest.mark.parametrize("is_declared", [False, True])
def test_a_body_may_have_the_size_that_its_route_allows(start, is_declared):
    server, client = start()
    for body, status, text in ((BODY, 200, BODY), (BODY + b"!", 413, b"http: request body too large\n")):
        answer = client.ask("POST", "/echo", body, [("content-length", str(len(body)))] * is_declared)
        assert (answer.statuses, answer.body, answer.is_complete) == ([status], text, True)
    assert_all_is_freed(server, client)


def test_a_refused_client_may_end_its_body_early(start, monkeypatch):
    """curl does so, and would lose the answer after a reset."""
    monkeypatch.setattr("kvorum.base.limits.HTTP1_LINGER_SECONDS", 3600)
    server, client = start()
    answer = client.begin("POST", "/echo", [("content-length", "9000000")], end=False)
    client.until(lambda: answer.body)
    client.h2.end_stream(answer.stream)
    assert_all_is_freed(server, client)
    assert (answer.statuses, answer.is_complete, answer.reset) == ([413], True, None)


@pytest.mark.long
def test_headers_may_be_longer_than_a_frame(start):
    _, client = start()
    long = "b=" + "x" * 40_000
    answer = client.ask("GET", "/echo", headers=[("host", "other"), ("cookie", "a=1"), ("cookie", long)])
    assert (answer.headers["your-host"], answer.headers["your-cookie"]) == ("localhost", f"a=1; {long}")


def test_answers_without_a_body_end_their_streams(start):
    server, client = start()
    for method, path, status in (("HEAD", "/endless", 200), ("HEAD", "/none", 404), ("GET", "/empty", 204)):
        answer = client.ask(method, path)
        assert (answer.statuses, answer.body, answer.is_complete) == ([status], b"", True)
    assert_all_is_freed(server, client)


def test_a_client_may_wait_for_100_continue(start):
    _, client = start()
    answer = client.begin("POST", "/echo", [("expect", "100-continue")], end=False)
    client.until(lambda: answer.statuses)
    client.send(answer, b"body")
    assert (client.finish(answer).statuses, answer.body) == ([100, 200], b"body")


def test_a_malformed_request_reaches_no_handler(start, waiting):
    server, client = start()
    for method, path in (("GET", "/wait HTTP/1.1"), ("GET /wait", "/echo"), ("GET", "wait")):
        assert client.ask(method, path).statuses == [400]
    assert client.ask("GET", "/wait", headers=[("a", "b\r\nc: d")]).reset == frames.PROTOCOL_ERROR
    second = b"GET /wait HTTP/1.1\r\nHost: x\r\n\r\n"
    assert (
        client.ask("POST", "/echo", b"1" + second, [("content-length", "1")]).reset == frames.PROTOCOL_ERROR
    )
    assert_all_is_freed(server, client)
    assert not waiting


def test_a_reset_cancels_one_request_and_a_lost_connection_all(start, waiting):
    server, client = start()
    first, _ = client.begin("GET", "/wait"), client.begin("GET", "/wait")
    server.wait_until(lambda: len(waiting) == 2)
    client.h2.reset_stream(first.stream)
    client.flush()
    server.wait_until(lambda: [one.cancelled for one in waiting] == [True, False])
    client.socket.close()
    server.wait_until(lambda: waiting[1].cancelled and not server.http.connections)


def test_each_request_counts_as_a_connection(start, waiting):
    server, client = start(max_connections=3)
    answers = [client.begin("GET", "/wait") for _ in range(3)]
    assert client.finish(answers[2]).reset == frames.REFUSED_STREAM
    server.wait_until(lambda: len(waiting) == 2)


def test_an_answer_is_written_no_faster_than_the_client_reads(start):
    server, client = start()
    answer = client.begin("GET", "/endless")
    client.until(lambda: len(answer.body) > 1_000_000)
    server.wait_until(lambda: 0 < server.grpc.memory.responses.used < 100_000)


def test_a_body_that_the_handler_does_not_read_closes_the_window(start):
    server, client = start()
    answer = client.begin("POST", "/wait", end=False)
    while window := client.h2.local_flow_control_window(answer.stream):
        client.send(answer, b"x" * window, end=False)
        client.ask("GET", "/empty")
        assert server.http.buffered.used < 500_000


def test_slow_requests_and_unread_answers_are_reset(start):
    server, client = start(request_seconds=0.3, stall_seconds=0.3)
    client.reads = False
    for answer in (client.begin("POST", "/echo", end=False), client.begin("GET", "/endless")):
        assert (client.finish(answer).reset, answer.is_complete) == (frames.INTERNAL_ERROR, False)
    server.wait_until(lambda: not server.http.connections and not server.grpc.memory.responses.used)


def test_a_shutdown_does_not_wait_for_a_long_poll(start, waiting):
    server, client = start()
    answer = client.begin("GET", "/wait")
    server.wait_until(lambda: bool(waiting))
    server.thread.run(server.http.stop(3600))
    assert not client.finish(answer).is_complete
