"""A listener with TLS on both event loops: handshakes, data, bounds, and the end of connections."""

import asyncio
import datetime
import os
import select
import socket
import ssl
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import product
from pathlib import Path
from random import randbytes
from typing import Final

import psutil
import pytest
import uvloop
from cryptography.hazmat.primitives.serialization import Encoding
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.base import limits
from kvorum.base.urls import Url, parse_url
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.listener import Listener
from kvorum.net.tls import handshake_queue
from kvorum.net.tls.channel import Channel
from kvorum.net.tls.dial import ClientTls, HandshakeError
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.identity import common_name
from kvorum.net.tls.info import TlsInfo
from kvorum.telemetry.logging import Logger
from tests.cluster.peer.test_transport import Run, run
from tests.net.http1.serving import HOST, Serving, read_all, serving
from tests.support.certificates import DAY, Authority, Pair
from tests.support.examples import examples
from tests.support.lanes import most_steps, one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

__all__ = ["run"]

BOUND: Final = 12
SECONDS: Final = 1.5
LARGE: Final = bytes(range(256)) * 8_000
ASK: Final = b"GET /ok HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def server_pair(authority: Authority) -> Pair:
    return authority.issue("server")


@pytest.fixture(scope="module")
def client_pair(authority: Authority) -> Pair:
    return authority.issue("client", common_name="alice")


@pytest.fixture
def server_context(server_pair: Pair) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server_pair.cert, server_pair.key)
    return context


@pytest.fixture
def one_piece_per_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    one_step_a_turn(monkeypatch, "input", "consensus")


def routes(http: HttpServer) -> None:
    def echo(request: HttpRequest) -> HttpResponse:
        return HttpResponse(200, request.body)

    http.route("GET", "/ok", lambda request: HttpResponse(200, b"ok"))
    http.route("GET", "/who", lambda request: HttpResponse(200, repr(common_name(request)).encode()))
    http.route("GET", "/large", lambda request: HttpResponse(200, LARGE))
    http.route("POST", "/echo", echo, max_body_bytes=1 << 25)


@pytest.fixture(params=[False, True], ids=["uvloop", "asyncio"])
def server(request: pytest.FixtureRequest, server_pair: Pair) -> Iterator[Serving]:
    tls = ServerTls.load(TlsInfo(cert_file=str(server_pair.cert), key_file=str(server_pair.key)), Logger([]))
    options = {"tls": tls, "handshakes": BOUND, "handshake_seconds": SECONDS}
    with serving(routes, url="https://127.0.0.1:0", plain=request.param, listener_options=options) as running:
        yield running
        running.wait_until(lambda: running.listener.connections == 0)


def secure(server: Serving, context: ssl.SSLContext) -> ssl.SSLSocket:
    return context.wrap_socket(server.connect(), server_hostname="localhost")


def exchange(client: ssl.SSLSocket, data: bytes) -> bytes:
    """Send data while reading, until the server closes. One thread does both: TLS sessions need that."""
    client.setblocking(False)
    unsent, received = memoryview(data), bytearray()
    while True:
        select.select([client], [client] if unsent else [], [])
        with suppress(ssl.SSLWantReadError, ssl.SSLWantWriteError):
            while unsent:
                unsent = unsent[client.send(unsent[:16384]) :]
        with suppress(ssl.SSLWantReadError, ssl.SSLWantWriteError):
            while piece := client.recv(65536):
                received += piece
            return bytes(received)


def client_hello(context: ssl.SSLContext) -> tuple[bytes, ssl.MemoryBIO, ssl.MemoryBIO, ssl.SSLObject]:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    session = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        session.do_handshake()
    return outgoing.read(), incoming, outgoing, session


def refusals(server: Serving, text: str, count: int = 1) -> None:
    server.wait_until(lambda: server.log.text().count(text) >= count)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def test_large_and_small_answers(server: Serving, authority: Authority, version: ssl.TLSVersion) -> None:
    context = authority.context()
    context.minimum_version = context.maximum_version = version
    with secure(server, context) as client:
        client.sendall(b"GET /large HTTP/1.1\r\n" + HOST + b"\r\n")
        time.sleep(0.05)  # the server's buffers fill and it stops writing, until the client reads
        length = b"POST /echo HTTP/1.1\r\nConnection: close\r\nContent-Length: %d\r\n" % len(LARGE)
        answers = exchange(client, length + HOST + b"\r\n" + LARGE)
    assert answers.count(LARGE) == 2


def test_a_hello_in_two_records_may_use_any_curve(server: Serving, authority: Authority) -> None:
    def answer(curve: str) -> int:
        context = authority.context()
        context.set_ecdh_curve(curve)
        hello = client_hello(context)[0]
        parts = (hello[5:50], hello[50:])
        with server.connect() as raw:
            raw.sendall(b"".join(hello[:3] + len(part).to_bytes(2, "big") + part for part in parts))
            return raw.recv(1)[0]

    handshake = 22
    assert answer("secp384r1") == answer("prime256v1") == handshake


def test_a_hello_in_pieces(server: Serving, authority: Authority) -> None:
    hello, incoming, outgoing, session = client_hello(authority.context())
    with server.connect() as raw:
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for at in range(0, len(hello), 50):
            raw.sendall(hello[at : at + 50])
        while True:
            incoming.write(raw.recv(65536))
            try:
                session.do_handshake()
                break
            except ssl.SSLWantReadError:
                raw.sendall(outgoing.read())
        session.write(ASK)
        raw.sendall(outgoing.read())  # the end of the handshake and the request arrive together
        incoming.write(read_all(raw))
        assert session.read(65536).endswith(b"ok")


def test_close_notify_in_both_directions(server: Serving, authority: Authority) -> None:
    """close_notify is sent at the end of an answer, and ends an idle connection."""
    strict = authority.context().wrap_socket(
        server.connect(), server_hostname="localhost", suppress_ragged_eofs=False
    )
    with strict as client:
        client.sendall(ASK)
        assert read_all(client).endswith(b"ok")  # raises if the connection ends without close_notify
    with secure(server, authority.context()) as client:
        client.sendall(b"GET /ok HTTP/1.1\r\n" + HOST + b"\r\n")
        assert client.recv(65536).endswith(b"ok")
        client.unwrap()


def test_clients_without_tls(server: Serving) -> None:
    cases = {
        b"GET / HTTP/1.1\r\n\r\n": b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS"
        b" server.\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n": b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to"
        b" an HTTPS server.\n",
        b"SSH-2.0-x\r\n": b"",
        b"\x80\x2e\x01": b"",
        b"\x16\x03\x01\xff\xff": b"",
        b"\0": b"",
        b"\x16\x03\x01": b"",
    }
    for said, answer in cases.items():
        assert server.talk(said) == answer, said
    refusals(server, '"error":"tls: first record does not look like a TLS handshake"', 4)
    refusals(server, '"error":"tls: unsupported SSLv2 handshake received"')
    refusals(server, '"error":"tls: oversized record received with length 65535"')
    refusals(server, '"error":"EOF"')


def test_a_tcp_check_logs_no_warning(server: Serving) -> None:
    """A load balancer connects and closes. HAProxy resets the connection instead."""
    assert server.talk(b"") == b""
    with server.connect() as check:
        check.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    server.talk(b"SSH-2.0-x\r\n")
    refusals(server, "does not look like a TLS handshake")
    assert server.log.text().count('"level":"warn"') == 1


def test_garbage_after_a_hello(server: Serving, authority: Authority) -> None:
    """A failed handshake ends with an alert. The TLS of asyncio and uvloop would lose it."""
    hello, incoming, outgoing, session = client_hello(authority.context())
    with server.connect() as raw:
        raw.sendall(hello[:60] + bytes(len(hello) - 60))
        assert read_all(raw)[:1] == b"\x15"
    with server.connect() as raw:
        raw.sendall(hello)
        incoming.write(raw.recv(65536))
        session.do_handshake()
        raw.sendall(outgoing.read())
        session.write(ASK)
        raw.sendall(outgoing.read()[:-1] + b"?" * 5000)
        read_all(raw)
    refusals(server, "rejected connection on client endpoint")


def test_handshakes_time_out(server: Serving, authority: Authority) -> None:
    """Silent, slow or stalled clients are disconnected after the timeout."""
    hello, *_ = client_hello(authority.context())
    begun = time.monotonic()
    silent, dribbling, stalled = server.connect(), server.connect(), server.connect()
    dribbling.sendall(hello[:7])
    stalled.sendall(hello)
    for client in (silent, dribbling, stalled):
        read_all(client)
        client.close()
    assert time.monotonic() - begun >= SECONDS
    refusals(server, ': i/o timeout"', 3)


def test_too_many_bytes_before_the_handshake(server: Serving, authority: Authority) -> None:
    """A client has no reason to send more than its hello before the answer. Further bytes are not read."""
    hello, *_ = client_hello(authority.context())
    with server.connect() as raw:
        try:
            raw.sendall(hello[:-1] + bytes(8_000_000))
        except OSError:
            pass
        read_all(raw)
    refusals(server, "rejected connection on client endpoint")


@pytest.mark.parametrize("expiring", ["own", "intermediate"])
def test_an_expired_certificate_ends_session_resumption(
    authority: Authority, server_pair: Pair, expiring: str, tmp_path: Path
) -> None:
    """TLS 1.2 resumes a session without verifying the certificates again, but we check their dates."""
    ends = {"own": DAY, "intermediate": DAY, expiring: datetime.timedelta(seconds=4)}
    intermediate = Authority(tmp_path, "intermediate", authority, ends["intermediate"])
    pair = intermediate.issue("brief", ends=ends["own"])
    unused = Authority(tmp_path, "expired long ago", ends=-DAY / 2)
    pair.cert.write_bytes(pair.cert.read_bytes() + intermediate.path.read_bytes() + unused.path.read_bytes())
    brief = pair if expiring == "own" else intermediate
    tls = ServerTls.load(info(authority, server_pair), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        context = authority.context(pair)
        context.maximum_version = ssl.TLSVersion.TLSv1_2

        def come(session: ssl.SSLSession | None) -> tuple[ssl.SSLSession | None, bool, bytes]:
            raw = server.connect()
            with context.wrap_socket(raw, server_hostname="localhost", session=session) as client:
                client.sendall(ASK)
                return client.session, bool(client.session_reused), read_all(client)

        session, _, answer = come(None)
        assert answer.endswith(b"ok")
        session, reused, answer = come(session)
        assert answer.endswith(b"ok")
        assert reused
        left = brief.certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)
        time.sleep(max(0.0, left.total_seconds()) + 0.1)
        assert come(session)[1:] == (True, b"")
        refusals(server, "x509: certificate has expired")


def test_a_refused_session_cannot_be_resumed(authority: Authority, server_pair: Pair, tmp_path: Path) -> None:
    """The revocation list is checked after the handshake. A ticket of TLS 1.2 would lack the intermediate."""
    intermediate = Authority(tmp_path, "intermediate", authority)
    pair = intermediate.issue("client")
    pair.cert.write_bytes(pair.cert.read_bytes() + intermediate.path.read_bytes())
    revoked = authority.revoke([intermediate], Encoding.DER, "intermediate.crl")
    tls = ServerTls.load(info(authority, server_pair, crl_file=str(revoked)), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        context = authority.context(pair)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        session = None
        for attempt in (1, 2):
            with context.wrap_socket(
                server.connect(), server_hostname="localhost", session=session
            ) as client:
                session = client.session
                refusals(server, " revoked", attempt)


@pytest.mark.parametrize(
    "end", ["by the server", "with close_notify", "inside a record", "refused name", "revoked"]
)
def test_few_sessions_are_cached(
    authority: Authority, server_pair: Pair, client_pair: Pair, end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client of TLS 1.2 without tickets could fill OpenSSL's cache with 3 GiB of certificates."""
    limit = 8
    monkeypatch.setattr("kvorum.net.tls.channel.MAX_CACHED_SESSIONS", limit)
    context = authority.context(client_pair)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_TICKET
    names = ("another",) if end == "refused name" else ()
    crl = str(authority.revoke([client_pair], Encoding.DER, "cached.crl")) if end == "revoked" else ""
    tls = ServerTls.load(info(authority, server_pair, allowed_cns=names, crl_file=crl), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        for _ in range(limit + 50):
            if end == "by the server":
                assert who(server, context) == b"None"
                continue
            with suppress(OSError), secure(server, context) as connection:
                if end == "inside a record":
                    os.write(connection.fileno(), b"\x17\x03\x03\x10\x00half")
                else:
                    connection.unwrap()
        wait_until(lambda: tls.context.latest.session_stats()["number"] < limit + 10)


def test_a_further_certificate_that_cannot_be_parsed(authority: Authority, server_pair: Pair) -> None:
    der = authority.issue("c").certificate.public_bytes(Encoding.DER)
    name_as_bit_string = der.replace(b"\x55\x04\x03\x0c\x01c", b"\x55\x04\x03\x03\x01\0")
    pair = authority.issue("with-another")
    pair.cert.write_text(pair.cert.read_text() + ssl.DER_cert_to_PEM_cert(name_as_bit_string))
    tls = ServerTls.load(info(authority, server_pair), Logger([]))
    with (
        serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server,
        secure(server, authority.context(pair)),
    ):
        refusals(server, "x509: malformed certificate")


def test_a_stalled_handshake_gives_its_place_to_a_waiting_one(authority, server_context, monkeypatch):
    monkeypatch.setattr(handshake_queue, "_STALLED_SECONDS", 0.06)
    hello, *_ = client_hello(authority.context())
    options = {"tls": server_context, "handshakes": BOUND, "handshake_seconds": 600}
    with serving(routes, url="https://127.0.0.1:0", listener_options=options) as server, ExitStack() as stack:
        for _ in range(3 * BOUND):
            stack.enter_context(server.connect()).sendall(hello)
        refusals(server, '"error":"too many handshakes"', 2 * BOUND)
        assert server.thread.call(lambda: len(server.listener._handshake_queue.pending)) == BOUND
        assert who(server, authority.context()) == b"None"


def test_of_too_many_connections_without_a_hello_the_oldest_is_dropped(authority, server_context):
    options = {"tls": server_context, "silent_connections": BOUND, "handshake_seconds": 600}
    with serving(routes, url="https://127.0.0.1:0", listener_options=options) as server, ExitStack() as stack:
        silent = [stack.enter_context(server.connect()) for _ in range(BOUND)]
        server.wait_until(lambda: len(server.listener._handshake_queue.pending) == BOUND)
        assert who(server, authority.context()) == b"None"
        assert read_all(silent[0]) == b""
        assert server.thread.call(lambda: server.listener._handshake_queue.refused) == 1


@pytest.mark.parametrize("plain", [False, True], ids=["uvloop", "asyncio"])
def test_a_burst_of_clients_waits_and_none_is_dropped(
    authority, server_pair, client_pair, monkeypatch, plain
):
    """A third of them begin, a third wait with their hellos, and a third stay in the kernel's backlog."""
    monkeypatch.setattr(handshake_queue, "_STALLED_SECONDS", 600)
    monkeypatch.setattr(handshake_queue, "_WAITING_HELLOS", BOUND)
    tls, context = ServerTls.load(info(authority, server_pair), Logger([])), authority.context(client_pair)
    options = {"tls": tls, "handshakes": BOUND, "handshake_seconds": 600}
    with (
        serving(routes, url="https://127.0.0.1:0", plain=plain, listener_options=options) as server,
        ExitStack() as stack,
    ):
        queue, clients = server.listener._handshake_queue, {}
        for number in range(1, 3 * BOUND + 1):
            raw = stack.enter_context(server.connect())
            clients[raw] = channel = Channel(context, server_side=False, server_name="localhost")
            channel.handshake(b"")
            raw.sendall(channel.take_output())
            if number == 2 * BOUND:
                server.wait_until(lambda: len(queue._begun) == len(queue._hellos) == BOUND)
        assert server.thread.call(lambda: server.listener.accepted) == 2 * BOUND
        while clients:
            raw = select.select(list(clients), [], [], 60)[0][0]
            data = raw.recv(65536)
            assert data
            if clients[raw].handshake(data):
                channel = clients.pop(raw)
                raw.sendall(channel.encrypt(ASK))
                channel.add(read_all(raw))
                assert channel.decrypt().endswith(b"ok")
        assert queue.refused == 0


def test_only_a_batch_of_hellos_overtakes_a_begun_handshake(server, authority, monkeypatch):
    monkeypatch.setattr(handshake_queue, "_HELLO_BATCH", 1)
    monkeypatch.setattr(handshake_queue, "_HELLO_BATCH_SECONDS", 600)
    queue = server.listener._handshake_queue
    assert queue is not None
    hello, *_ = client_hello(authority.context())
    with server.connect() as begun, server.connect() as new, server.connect() as newer:
        begun.sendall(hello)
        assert begun.recv(1)
        server.thread.call(lambda: setattr(queue, "_is_reloading", True))  # the queue stands still
        new.sendall(hello)
        newer.sendall(hello)
        server.wait_until(lambda: len(queue._hellos) == 2)
        begun.sendall(b"\x14")
        server.wait_until(lambda: len(queue._ready) == 1)
        order = server.thread.call(lambda: [queue._next() for _ in range(3)])
        assert [one._channel is not None for one in order] == [False, True, False]


def test_few_handshakes_begin_in_one_turn(server: Serving, authority: Authority) -> None:
    """Only a few handshakes begin in one turn of the loop, however many hellos arrive at once."""
    queue = server.listener._handshake_queue
    assert queue is not None
    queue._seconds = 600  # no handshake may expire before it has begun
    most: list[int] = []
    begun = [0]
    proceed, turn = queue._proceed, 0

    def next_turn() -> None:
        nonlocal turn
        turn += 1
        if begun[0] < BOUND:
            asyncio.get_running_loop().call_soon(next_turn)

    def counted() -> bool:
        before = len(queue._hellos)
        has_more = proceed()
        most.extend([turn] * (before - len(queue._hellos)))
        begun[0] = len(most)
        return has_more

    hello, *_ = client_hello(authority.context())
    clients = [server.connect() for _ in range(BOUND)]
    server.wait_until(lambda: len(queue.pending) == BOUND)

    def block() -> None:
        queue._proceed = counted
        next_turn()
        for client in clients:
            client.sendall(hello)
        time.sleep(0.05)  # all of them have arrived when the loop continues

    server.thread.call(block)
    server.wait_until(lambda: begun[0] == BOUND)
    assert max(map(most.count, most)) <= most_steps("handshakes") < BOUND
    for client in clients:
        client.close()


def test_shutdown_during_handshakes(authority: Authority, server_pair: Pair) -> None:
    """A listener that is shut down drops all pending handshakes."""
    tls = ServerTls.load(TlsInfo(cert_file=str(server_pair.cert), key_file=str(server_pair.key)), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        hello, *_ = client_hello(authority.context())
        clients = [server.connect() for _ in range(5)]
        for client in clients[:3]:
            client.sendall(hello)
        server.wait_until(lambda: len(server.listener._handshake_queue.pending) == 5)
    for client in clients:
        read_all(client)
        client.close()


def info(authority: Authority, pair: Pair, **more: object) -> TlsInfo:
    given = {"cert_file": str(pair.cert), "key_file": str(pair.key), "trusted_ca_file": str(authority.path)}
    return TlsInfo(**(given | more))  # type: ignore[arg-type]


def who(server: Serving, context: ssl.SSLContext) -> bytes:
    with secure(server, context) as client:
        client.sendall(b"GET /who HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n")
        return read_all(client).rpartition(b"\r\n")[2]


@pytest.mark.parametrize(("asked", "name"), [(True, b"'alice'"), (False, b"None")])
def test_names_count_only_with_client_cert_auth(
    authority: Authority, server_pair: Pair, client_pair: Pair, asked: bool, name: bytes
) -> None:
    """With an authority, certificates are required. Their names count only with --client-cert-auth."""
    tls = ServerTls.load(info(authority, server_pair, client_cert_auth=asked), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        assert who(server, authority.context(client_pair)) == name
        nameless = authority.issue("nobody", common_name="")
        assert who(server, authority.context(nameless)) == (b"''" if asked else b"None")
        with pytest.raises(ssl.SSLError):
            who(server, authority.context()) or read_all(server.connect())


@pytest.mark.parametrize(
    ("more_bytes", "allowed"), [(limits.TLS_HANDSHAKE_BYTES // 2, True), (65_536, False)]
)
def test_many_certificates(
    authority: Authority, server_pair: Pair, client_pair: Pair, tmp_path: Path, more_bytes: int, allowed: bool
) -> None:
    """Reading a thousand certificates would take longer than other clients should wait."""
    other = authority.issue("other")
    count = more_bytes // len(other.certificate.public_bytes(Encoding.DER))
    chain = tmp_path / "chain.pem"
    chain.write_bytes(client_pair.cert.read_bytes() + other.cert.read_bytes() * count)
    tls = ServerTls.load(info(authority, server_pair, client_cert_auth=True), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        context = authority.context()
        context.load_cert_chain(chain, client_pair.key)
        if allowed:
            assert who(server, context) == b"'alice'"
        else:
            with suppress(OSError):
                who(server, context)
            refusals(server, '"error":"tls: excessive message size"')


def test_a_server_may_send_more_in_its_handshake(authority: Authority, server_pair: Pair) -> None:
    """Servers with a large file of trusted authorities send the names of all of them."""
    chain = authority.directory / "long-chain.pem"
    chain.write_bytes(server_pair.cert.read_bytes() + authority.path.read_bytes() * 80)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(chain, server_pair.key)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = context.wrap_bio(incoming, outgoing, server_side=True)
    client = Channel(authority.context(), server_side=False, server_name="localhost")
    assert not client.handshake(b"")
    incoming.write(client.take_output())
    with pytest.raises(ssl.SSLWantReadError):
        server.do_handshake()
    assert outgoing.pending > limits.TLS_HANDSHAKE_BYTES
    assert client.handshake(outgoing.read())


def test_a_session_keeps_no_buffer_for_its_longest_write(authority: Authority, server_pair: Pair) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(server_pair.cert, server_pair.key)
    trusting, data, servers = authority.context(), bytes(2_000_000), []
    before = psutil.Process().memory_info().rss
    for _ in range(60):
        server = Channel(context, server_side=True)
        client = Channel(trusting, server_side=False, server_name="localhost")
        while not client.handshake(server.take_output()):
            server.handshake(client.take_output())
        assert server.handshake(client.take_output())
        client.add(server.encrypt(data))
        assert b"".join(iter(client.decrypt, b"")) == data
        servers.append(server)
    assert psutil.Process().memory_info().rss - before < 20 * len(data)


def test_parts_are_encrypted_into_full_records(authority: Authority, server_pair: Pair) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(server_pair.cert, server_pair.key)
    server = Channel(context, server_side=True)
    client = Channel(authority.context(), server_side=False, server_name="localhost")
    while not client.handshake(server.take_output()):
        server.handshake(client.take_output())
    assert server.handshake(client.take_output())
    for sizes in product((0, 1, 16383, 16384, 16385, 40000), repeat=3):
        first, second, third = map(randbytes, sizes)
        records = server.records_of([first, memoryview(second), third])
        assert len(records) == -(-sum(sizes) // 16384)
        client.add(b"".join(records))
        assert client.decrypt() == first + second + third


def test_without_tls_there_is_no_name() -> None:
    with serving(routes) as server:
        answer = server.talk(b"GET /who HTTP/1.1\r\nConnection: close\r\n" + HOST + b"\r\n")
        assert answer.endswith(b"None")


@settings(max_examples=examples(60))
@given(noise=st.binary(max_size=300), cut=st.integers(0, 400), insert=st.booleans())
def test_changed_hellos(noise_server: tuple[Serving, bytes], noise: bytes, cut: int, insert: bool) -> None:
    """Each connection ends, and the server continues."""
    server, hello = noise_server
    server.talk(hello[:cut] + noise + (hello[cut:] if insert else b""))


@pytest.fixture(scope="module")
def noise_server(
    authority: Authority, server_pair: Pair, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Serving, bytes]]:
    tls = ServerTls.load(TlsInfo(cert_file=str(server_pair.cert), key_file=str(server_pair.key)), Logger([]))
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        yield server, client_hello(authority.context())[0]
        server.wait_until(lambda: server.listener.connections == 0)
        with secure(server, authority.context()) as honest:
            honest.sendall(ASK)
            assert read_all(honest).endswith(b"ok")
        assert "HTTP handler failed" not in server.log.text()
        assert "panic" not in server.log.text()


def test_keys_are_checked_before_anything_runs(authority: Authority, tmp_path: Path) -> None:
    encrypted = tmp_path / "key.pem"
    encrypted.write_text(
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIGjMF8GCSqGSIb3\n-----END ENCRYPTED PRIVATE KEY-----\n"
    )
    pair = authority.issue("encrypted")
    with pytest.raises(Exception, match=r"key\.pem: the key is encrypted"):
        ServerTls.load(TlsInfo(cert_file=str(pair.cert), key_file=str(encrypted)), Logger([]))


async def dial(server: Serving, tls: ClientTls, server_name: str) -> None:
    """Make a handshake as a member does. Raises HandshakeError."""
    handshake = await tls.new_handshake(server_name, server_name)
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(lambda: handshake, "127.0.0.1", int(server.urls[0].port))
    try:
        await handshake.secured(asyncio.Protocol())
    finally:
        transport.abort()
        await asyncio.sleep(0)  # the transport closes in the next turn


def test_a_server_name_with_a_final_dot(server: Serving, authority: Authority) -> None:
    """Such a name is not looked up in search domains. Certificates contain it without the dot."""
    asyncio.run(dial(server, ClientTls.of(authority.context()), "localhost."))


@pytest.mark.parametrize(("option", "name"), [("allowed_cns", "server"), ("allowed_hostnames", "localhost")])
def test_allowed_names_apply_to_outgoing_connections(
    server: Serving, authority: Authority, client_pair: Pair, option: str, name: str
) -> None:
    """A member reads Raft's messages from the connections that it opens."""

    def allowing(allowed: str) -> ClientTls:
        return ClientTls.load(info(authority, client_pair, **{option: (allowed,)}), Logger([]))

    asyncio.run(dial(server, allowing(name), "localhost"))
    with pytest.raises(HandshakeError, match="client certificate authentication failed"):
        asyncio.run(dial(server, allowing("another"), "localhost"))
    refusals(server, '"error":"remote error: tls: bad certificate"')


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def test_a_client_with_a_refused_name_gets_an_alert(
    authority: Authority, server_pair: Pair, client_pair: Pair, version: ssl.TLSVersion
) -> None:
    """The refused member logs "remote error: tls: bad certificate", as etcd does, and not only "EOF"."""
    tls = ServerTls.load(info(authority, server_pair, allowed_cns=("alice",)), Logger([]))
    stranger = authority.context(authority.issue("eve", hosts=["eve.test"], common_name="eve"))
    friend = authority.context(client_pair)
    stranger.maximum_version = friend.maximum_version = version
    with serving(routes, url="https://127.0.0.1:0", listener_options={"tls": tls}) as server:
        with pytest.raises(ssl.SSLError, match="ALERT_BAD_CERTIFICATE"), secure(server, stranger) as client:
            client.recv(1)
        refusals(server, '"dns-names":["eve.test"],"error":"client certificate authentication failed"')
        assert who(server, friend) == b"None"


def test_a_unix_socket_has_no_address(
    authority: Authority,
    server_pair: Pair,
    client_pair: Pair,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The certificate is not compared with an address. All other checks apply."""
    monkeypatch.chdir(tmp_path)
    tls = ServerTls.load(info(authority, server_pair), Logger([]), check_addresses=True)
    with serving(routes, url="unixs://localhost:1", listener_options={"tls": tls}) as server:
        for pair in (client_pair, None):
            raw = socket.socket(socket.AF_UNIX)
            raw.connect("localhost:1")
            with authority.context(pair).wrap_socket(raw, server_hostname="localhost") as client:
                if pair is not None:
                    client.sendall(ASK)
                    assert read_all(client).endswith(b"ok")
        refusals(server, '"remote-addr":"@"')


def test_an_ipv4_address_at_a_listener_for_all_addresses(authority: Authority, server_pair: Pair) -> None:
    """The kernel reports 127.0.0.1 as ::ffff:127.0.0.1. The certificate is valid for 127.0.0.1 only."""
    tls = ServerTls.load(info(authority, server_pair), Logger([]), check_addresses=True)
    with serving(routes, url="https://[::]:0", listener_options={"tls": tls}) as server:
        raw = socket.create_connection(("127.0.0.1", int(server.urls[0].port)), 10)
        pair = authority.issue("ipv4", hosts=["127.0.0.1"])
        with authority.context(pair).wrap_socket(raw, server_hostname="localhost") as client:
            client.sendall(ASK)
            assert read_all(client).endswith(b"ok")


def test_http_and_https_on_one_port(authority: Authority, server_pair: Pair) -> None:
    """http and https URLs with the same address, as etcd supports for clients."""
    tls = ServerTls.load(TlsInfo(cert_file=str(server_pair.cert), key_file=str(server_pair.key)), Logger([]))
    for first in ("http", "https"):
        with serving(routes, url=f"{first}://127.0.0.1:0", listener_options={"tls": tls}) as server:
            other = "https" if first == "http" else "http"
            address = server.urls[0].address

            def share(listener: Listener = server.listener, url: str = f"{other}://{address}") -> list[Url]:
                listener.stop_accepting()
                both = [parse_url(f"{first}://{address}"), parse_url(url)]  # noqa: B023
                bound = listener.bind(both)
                assert bound == both
                listener.start()
                return bound

            server.thread.call(share)
            assert server.talk(ASK).endswith(b"ok")
            with secure(server, authority.context()) as client:
                client.sendall(ASK)
                assert read_all(client).endswith(b"ok")
            assert server.thread.call(lambda: server.listener._handshake_queue.refused) == 0
            server.talk(b"\x16\x03\x01\0\x01\0")
            refusals(server, "rejected connection on client endpoint")


def test_a_server_that_resets_before_the_last_message_of_the_client(
    authority: Authority, server_context: ssl.SSLContext
) -> None:
    """uvloop raises RuntimeError at each use of that transport, which ended a starting member."""

    async def dial(own: socket.socket, server: socket.socket) -> None:
        handshake = await ClientTls.of(authority.context()).new_handshake("localhost", "localhost:1")
        await asyncio.get_running_loop().create_connection(lambda: handshake, sock=own)
        channel = Channel(server_context, server_side=True)
        channel.handshake(server.recv(65536))
        server.sendall(channel.take_output())
        server.close()
        with pytest.raises(HandshakeError):
            await handshake.secured(asyncio.Protocol())

    uvloop.run(dial(*socket.socketpair()))


@pytest.mark.usefixtures("one_piece_per_turn")
def test_a_response_is_complete_although_its_server_closes_at_once(
    authority: Authority, server_context: ssl.SSLContext, run: Run
) -> None:
    """The last read has the close_notify, and more bytes than the client parses in one turn."""
    body = LARGE[:30_000]

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n" + body)
        writer.close()

    async def ask() -> None:
        client = HttpClient(tls=authority.context())
        async with await asyncio.start_server(answer, "127.0.0.1", 0, ssl=server_context) as server:
            got = await client.get(f"https://localhost:{server.sockets[0].getsockname()[1]}", "/")
            client.close()
            await client.wait_closed()
        assert got.body == body

    run(ask())


@pytest.mark.usefixtures("one_piece_per_turn")
def test_records_of_one_byte_are_decrypted_in_several_turns(
    authority: Authority, server_context: ssl.SSLContext, run: Run
) -> None:
    """One read has 11,000 of them. Fifty such connections blocked a member for a second."""
    data, server = LARGE[:3000], Channel(server_context, server_side=True)

    async def receive(own: socket.socket, other: socket.socket) -> None:
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(limit=50)  # it pauses often
        handshake = await ClientTls.of(authority.context()).new_handshake("localhost", "localhost:1")
        await loop.create_connection(lambda: handshake, sock=own)
        with other:
            other.setblocking(False)
            while not server.handshake(await loop.sock_recv(other, 65536)):
                other.sendall(server.take_output())
            await handshake.secured(asyncio.StreamReaderProtocol(reader))
            other.sendall(b"".join(server.encrypt(bytes((byte,))) for byte in data))
        pieces = []
        while piece := await reader.read(len(data)):
            pieces.append(piece)
        assert b"".join(pieces) == data
        assert max(map(len, pieces)) <= 500

    run(receive(*socket.socketpair()))
