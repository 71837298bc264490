"""A request on the fast path is read exactly as ``httptools`` reads it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.net.http1 import fast_path
from kvorum.net.http1.parser import RequestParser
from kvorum.net.http1.server import HttpServer
from kvorum.telemetry.logging import Logger

FIELDS = (
    "method", "target", "path", "query_string", "version", "headers", "body", "keep_alive", "size", "route",
    "early_answer", "expects_continue",
)  # fmt: skip
PUT = b"PUT /keys/a?b=c HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nConnection: Keep-Alive\r\n\r\nabc"
LINES = [
    b"Host: y", b"content-length: 3", b"Content-Length: 0", b"Content-Length: +3", b"Content-Length: 3, 3",
    b"Content-Length : 3", b"Transfer-Encoding: chunked", b"Connection: close", b"Proxy-Connection: close",
    b"Connection: keep-alive, upgrade", b"Upgrade: h2c", b"Expect: 100-continue", b"A: b ", b"A:  b", b"A:",
    b" folded", b"A: b\nContent-Length: 1", b"A: b\rB: c", b"A: b: c", b"Authorization: Basic eDp5", b"",
]  # fmt: skip


class Owner:
    """Collects the requests of a parser."""

    has_enough_queued = step_is_over = False

    def __init__(self):
        self.requests = []
        self.enqueue = self.requests.append
        self.start_request_timer = self.stop_request_timer = self.send_continue = lambda: None


def new_server():
    server = HttpServer(Logger([]), header_bytes=600)
    server.route("*", "/keys/", lambda _: None, max_body_bytes=3)
    return server


def is_fast(server, data):
    """Return whether the bytes take the fast path. The result must then equal what ``httptools`` reads."""
    parser = RequestParser(server, Owner())
    parser.ahead = data
    taken = parser.take_fast_path()
    if taken is None:
        assert parser.ahead == data
        return False
    twin = RequestParser(server, owner := Owner())
    twin.ahead = data
    twin.feed()
    assert not twin.has_more
    (expected,) = owner.requests
    assert [getattr(taken, name) for name in FIELDS] == [getattr(expected, name) for name in FIELDS]
    return True


@pytest.mark.long
def test_a_request_with_any_byte_changed_is_read_alike_or_left_to_httptools():
    server = new_server()
    assert is_fast(server, PUT)
    for at in range(len(PUT) + 1):
        assert at == len(PUT) or not is_fast(server, PUT[:at])
        for byte in range(256):
            is_fast(server, PUT[:at] + bytes([byte]) + PUT[at + 1 :])


@given(st.lists(st.sampled_from(LINES), max_size=4), st.sampled_from([b"", b"abc", b"abcd", PUT]))
def test_headers_about_framing_are_read_alike_or_left_to_httptools(lines, body):
    server, data = new_server(), b"\r\n".join([b"POST /keys/ HTTP/1.1", b"Host: x", *lines, b"", body])
    assert is_fast(server, data) == is_fast(server, data)


@pytest.mark.parametrize(
    "data", [PUT.replace(b": 3", b": 4") + b"d", PUT.replace(b"/a", b"/" + b"a" * 200), PUT + PUT]
)
def test_a_request_beyond_a_bound_or_before_another_is_not_fast(data):
    assert not is_fast(new_server(), data)


def test_a_server_keeps_few_blocks_and_no_credentials():
    server = new_server()
    for number in range(fast_path._KNOWN_BLOCKS + 1):
        for name in (b"Id", b"Authorization", b"Cookie"):
            assert is_fast(server, b"GET /keys/ HTTP/1.1\r\nHost: x\r\n%b: %d\r\n\r\n" % (name, number))
    assert list(server.fast_path._known) == [b"Host: x\r\nId: %d" % fast_path._KNOWN_BLOCKS]
