"""One port for both protocols: its sockets and bounds."""

import errno
import resource
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import pytest

from kvorum.base import limits
from kvorum.base.urls import parse_url
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpResponse
from kvorum.net.listener import Listener
from kvorum.net.sockets import ListenError, listen_tcp
from kvorum.telemetry.logging import Logger
from tests.net.http1.serving import HOST, Serving, read_all, serving
from tests.support.certificates import Authority
from tests.support.ports import HAS_IPV6, OTHER_LOOPBACK, is_probed
from tests.support.waiting import wait_until

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\0\0\0\x04\0\0\0\0\0"


def routes(http: HttpServer) -> None:
    http.route("GET", "/ok", lambda request: HttpResponse(200, b"ok"))


def echo_server() -> GrpcServer:
    def echo(call: UnaryCall, body: bytes) -> None:
        call.reply(body)

    server = GrpcServer()
    server.unary("/test.Echo/Echo", echo)
    return server


@pytest.fixture(params=[False, True], ids=["uvloop", "asyncio"])
def server(request: pytest.FixtureRequest) -> Iterator[Serving]:
    with serving(routes, plain=request.param, grpc=echo_server()) as running:
        yield running


def ask(client: socket.socket) -> bytes:
    client.sendall(b"GET /ok HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n")
    return read_all(client)


def call(target: str, credentials: grpc.ChannelCredentials | None = None) -> bytes:
    options = (("grpc.ssl_target_name_override", "localhost"),) if credentials else ()
    make: Callable[[], grpc.Channel] = (
        (lambda: grpc.secure_channel(target, credentials, options))
        if credentials
        else (lambda: grpc.insecure_channel(target))
    )
    with make() as channel:
        reply: bytes = channel.unary_unary("/test.Echo/Echo")(b"hello", timeout=20, wait_for_ready=True)
        return reply


def test_both_protocols_on_one_port(server: Serving) -> None:
    assert call(f"127.0.0.1:{server.port}") == b"hello"
    with server.connect() as client:
        assert ask(client).endswith(b"ok")


def test_a_client_without_power_is_noticed(server: Serving) -> None:
    """It closes no connection. A watch of the v2 API would keep its connection forever."""
    with server.connect() as client:
        wait_until(lambda: is_probed(client), "the keepalive timer")


def test_the_preface_byte_by_byte(server: Serving) -> None:
    with server.connect() as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in PREFACE + SETTINGS:
            client.sendall(bytes([byte]))
        frame = client.recv(9)
        assert frame[3] == 4, "the server's first frame is SETTINGS"


@pytest.mark.parametrize("start", [b"P", b"PRI", b"PRI * HTTP/2.0\r"])
def test_an_http1_request_may_begin_like_the_preface(server: Serving, start: bytes) -> None:
    with server.connect() as client:
        client.sendall(start)
        server.wait_until(lambda: server.listener.accepted == 1)
        client.sendall(b"OST /ok HTTP/1.1\r\n" + HOST + b"Content-Length: 0\r\n\r\n")
        client.shutdown(socket.SHUT_WR)
        answer = read_all(client)
    assert answer.startswith(b"HTTP/1.1 405" if start == b"P" else b"HTTP/1.1 400")


def test_an_ipv6_address_is_served_or_else_named_in_the_error() -> None:
    if not HAS_IPV6:
        with pytest.raises(ListenError, match=r"listen tcp \[::1\]:0: (bind: cannot assign|socket: address)"):
            listen_tcp("::1", "0")
        return
    with serving(routes, url="http://[::1]:0", grpc=echo_server()) as server:
        assert str(server.urls[0]).startswith("http://[::1]:")
        with socket.create_connection(("::1", server.port), timeout=10) as client:
            assert ask(client).endswith(b"ok")
        assert call(f"[::1]:{server.port}") == b"hello"


def test_the_wildcard_serves_each_family_that_the_machine_has() -> None:
    with serving(routes, url="http://[::]:0") as server:
        for host in ("127.0.0.1", OTHER_LOOPBACK.strip("[]")):
            with socket.create_connection((host, server.port), timeout=10) as client:
                assert ask(client).endswith(b"ok")


def test_a_unix_socket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "localhost:1").write_text("left over from an earlier process")
    with serving(routes, url="unix://localhost:1", grpc=echo_server()):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect("localhost:1")
            assert ask(client).endswith(b"ok")
        assert call(f"unix:{tmp_path}/localhost:1") == b"hello"
    assert not (tmp_path / "localhost:1").exists()


def test_an_address_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        listener = Listener(Logger([]), http1=HttpServer(Logger([])), http2=GrpcServer())
        with pytest.raises(ListenError) as error:
            listener.bind([parse_url("http://127.0.0.1:0"), parse_url(f"http://127.0.0.1:{port}")])
    assert str(error.value) == f"listen tcp 127.0.0.1:{port}: bind: address already in use"
    assert error.value.errno == errno.EADDRINUSE


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("http://192.0.2.1:2379", "listen tcp 192.0.2.1:2379: bind: cannot assign requested address"),
        ("unix://" + "a" * 200 + ":1", "listen unix " + "a" * 200 + ":1: bind: invalid argument"),
        (
            "https://127.0.0.1:0",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url"
            " https://127.0.0.1:0 with HTTPS scheme",
        ),
    ],
)
def test_invalid_addresses(url: str, text: str) -> None:
    listener = Listener(Logger([]), http1=HttpServer(Logger([])), http2=GrpcServer())
    with pytest.raises(ListenError) as error:
        listener.bind([parse_url(url)])
    assert str(error.value) == text


def test_of_too_many_silent_connections_the_oldest_is_dropped() -> None:
    with serving(routes, listener_options={"silent_connections": 4}) as server:
        clients = [server.connect() for _ in range(5)]
        assert read_all(clients[0]) == b""
        assert ask(clients[-1]).endswith(b"ok")
        for client in clients:
            client.close()


def test_connections_beyond_the_bound_wait_until_another_closes(monkeypatch) -> None:
    for name in ("UNUSED_CONNECTION_SECONDS", "QUIET_CONNECTION_SECONDS"):
        monkeypatch.setattr(limits, name, 3600)
    with serving(routes, listener_options={"max_connections": 2}) as server:
        first, second, third = (server.connect() for _ in range(3))
        server.wait_until(lambda: server.listener.connections == 2)
        third.sendall(b"GET /ok HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n")
        for _ in range(20):  # each call is a turn of the loop, in which the listener could accept
            assert server.thread.call(lambda: server.listener.connections) == 2
        third.setblocking(False)
        with pytest.raises(BlockingIOError):
            third.recv(1)
        third.settimeout(first.gettimeout())
        assert ask(first).endswith(b"ok")
        assert read_all(third).endswith(b"ok")
        for client in (first, second, third):
            client.close()


def test_accepting_pauses_while_descriptors_have_run_out(monkeypatch) -> None:
    for name in ("UNUSED_CONNECTION_SECONDS", "QUIET_CONNECTION_SECONDS"):
        monkeypatch.setattr(limits, name, 3600)
    with serving(routes) as server, server.connect() as established:
        established.sendall(b"G")
        server.wait_until(lambda: len(server.http.connections) == 1)
        clients = [socket.socket() for _ in range(3)]
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The lowest free descriptor is at the limit, so every accept fails until the limit is raised.
        with open("/dev/null") as probe:
            resource.setrlimit(resource.RLIMIT_NOFILE, (probe.fileno(), hard))
        try:
            for client in clients:
                client.connect(("127.0.0.1", server.port))
            server.wait_until(lambda: server.listener.accept_failures >= 1)
            established.sendall(b"ET /ok HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n")
            assert read_all(established).endswith(b"ok")
            failures = server.thread.call(lambda: server.listener.accept_failures)
            assert failures < 50
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        for client in clients:
            assert ask(client).endswith(b"ok")
            client.close()


@pytest.mark.parametrize("plain", [False, True], ids=["uvloop", "asyncio"])
def test_tls_and_alpn(tmp_path: Path, plain: bool) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("localhost")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pair.cert, pair.key)
    context.set_alpn_protocols(["h2", "http/1.1"])
    options = {"tls": context}
    url = "https://127.0.0.1:0"
    with serving(routes, url=url, plain=plain, grpc=echo_server(), listener_options=options) as server:
        with server.connect() as raw:
            raw.sendall(b"GET /ok HTTP/1.1\r\n\r\n")  # without TLS
            assert b"ok" not in read_all(raw)
        trusting = authority.context()
        for protocols in (["http/1.1"], []):
            if protocols:
                trusting.set_alpn_protocols(protocols)
            with server.connect() as raw, trusting.wrap_socket(raw, server_hostname="localhost") as client:
                assert ask(client).endswith(b"ok")
        assert call(f"127.0.0.1:{server.port}", authority.credentials()) == b"hello"
