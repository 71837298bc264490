"""A quiet or slow client may take any time. Its connection is closed only to make room for others."""

import socket
from contextlib import ExitStack

import pytest

from kvorum.base import limits
from kvorum.net.connection_limit import SILENT_BYTES, ConnectionLimit
from kvorum.net.http2 import frames
from kvorum.telemetry.closed_connections import CLOSED
from tests.net.http1.serving import read_all, serving
from tests.net.test_listener import PREFACE, SETTINGS, ask, routes
from tests.proxy.support import ask as fetch
from tests.support.client import Client
from tests.support.inside import running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long  # a new member takes 15 s until it has no connection


def call(method, message, flags=frames.END_STREAM, stream=1):
    fields = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "m"}
    block = frames.encode_fields([*fields.items(), ("content-type", "application/grpc")])
    data = frames.frame(frames.DATA, flags, stream, len(message).to_bytes(5) + message)
    start = PREFACE + SETTINGS if stream == 1 else b""
    return start + frames.frame(frames.HEADERS, frames.END_HEADERS, stream, block) + data


def post(path, body):
    return b"POST /v3/%b HTTP/1.1\r\nHost: m\r\nContent-Length: %d\r\n\r\n%b" % (path, len(body), body)


GRPC_GET = call("KV/Range", b"\n\x01a")
JSON_GET = post(b"kv/range", b'{"key":"YQ=="}')
GRPC_WATCH = call("Watch/Watch", b"\n\x05\n\x01a\x18\x01", 0)
JSON_WATCH = post(b"watch", b'{"create_request":{"key":"YQ==","start_revision":1}}')


def receive(client, texts=(b"first!", b"Zmlyc3Qh")):
    received = b""
    while not any(text in received for text in texts):
        piece = client.recv(1 << 20)
        assert piece, received
        received = received[-20:] + piece


def put(inside, key, value):
    with Client(inside.endpoint) as client:
        client.put(key, value)


@pytest.fixture
def inside(tmp_path):
    with running_inside(tmp_path / "m", replay=False) as member:
        put(member, b"a", b"first!")
        wait_until(lambda: not member.member._ports.connection_limit.used)
        yield member


@pytest.fixture
def connect(inside):
    def connected(data=b""):
        host, port = inside.endpoint.split(":")
        client = stack.enter_context(socket.create_connection((host, int(port)), 30))
        client.sendall(data)
        return client

    with ExitStack() as stack:
        yield connected


def test_a_client_may_pause_at_any_byte(inside, connect):
    for number in range(6):
        put(inside, b"b%d" % number, bytes(1_400_000))
    paused = {connect(one[:at]): one[at:] for one in (GRPC_GET, JSON_GET) for at in range(0, len(one), 3)}
    idle, suspended = connect(JSON_GET), connect(post(b"kv/range", b'{"key":"Yg==","range_end":"Yw=="}'))
    receive(idle)
    assert suspended.recv(1)
    for _ in range(3):
        inside.skip(1000)
    for client, rest in (*paused.items(), (idle, JSON_GET)):
        client.sendall(rest)
        receive(client)
    receive(suspended, [b'"count":"6"'])
    ports = inside.member._ports
    for connection in inside.call(lambda: [*ports.http.connections, *ports.grpc.connections]):
        assert not connection.extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)


def test_an_idle_connection_needs_no_sweep(inside, connect):
    receive(connect(JSON_GET))
    inside.skip(2)
    wait_until(lambda: inside.member._ports.http.sweeper is None)


def fill(inside, connections):
    limit = inside.member._ports.connection_limit
    wait_until(lambda: limit.used == connections)
    limit.for_clients = connections
    for _ in range(2):
        inside.skip(10)
    return limit


def test_leaked_watches_do_not_displace_a_client_between_its_requests(inside, connect):
    receive(working := connect(JSON_GET))
    for _ in range(5):
        receive(connect(GRPC_WATCH))
    fill(inside, 6)
    assert b" 503 " in read_all(connect(JSON_WATCH))
    working.sendall(JSON_GET)
    receive(working)


def test_leaked_idle_connections_go_before_a_client_that_connects_early(inside, connect):
    for _ in range(5):
        receive(connect(JSON_GET))
    inside.skip(10)
    early = connect()
    fill(inside, 6)
    receive(connect(JSON_GET))
    early.sendall(GRPC_GET)
    receive(early)


def test_a_full_member_closes_unused_then_idle_connections_but_no_watch(inside, connect):
    before = CLOSED["open_files"]
    used = []
    for request in (GRPC_WATCH, JSON_WATCH, GRPC_GET, JSON_GET):
        used.append(connect(request))
        receive(used[-1])
        inside.skip(limits.FORGOTTEN_CONNECTION_SECONDS)
    unused = []
    for start in (b"", PREFACE, b"GET /"):
        unused.append(connect(start))
        wait_until(lambda: inside.member._ports.connection_limit.used == 4 + len(unused))
        inside.skip(10)
    limit = fill(inside, 7)
    for victims in (unused[:2], used[2:3], used[3:], unused[2:]):  # one of seven is no flood
        for _ in victims:
            receive(connect(GRPC_WATCH))
        for victim in victims:
            read_all(victim)
    page = fetch(f"http://{inside.endpoint}/metrics")[1]  # the overflow closes this connection, too
    assert b'kvorum_closed_connections_total{limit="open_files"} %d\n' % (before + 6) in page
    limit.for_clients = 8
    put(inside, b"a", b"second")
    for watch in used[:2]:
        receive(watch, (b"second", b"c2Vjb25k"))


def test_a_client_that_connects_while_the_member_starts_is_served_later(inside, connect):
    ports = inside.member._ports
    inside.call(ports.serve_only_probes)
    early = [connect() for _ in range(2 * limits.PROBE_CONNECTIONS)]
    assert fetch(f"http://{inside.endpoint}/livez")[2]["connection"] == "close"
    inside.skip(60)
    inside.call(ports.serve_clients)
    for client in early:
        client.sendall(GRPC_GET)
        receive(client)


def test_stalled_requests_give_their_memory_to_new_ones(inside, connect):
    pool = inside.node.memory.grpc_requests
    start = (
        call("KV/Put", b"", 0)[:-5] + (40_000).to_bytes(5) + frames.frame(frames.DATA, 0, 1, bytes(10_000))
    )
    oldest = connect(start + call("Watch/Watch", b"", 0, stream=3))
    wait_until(lambda: pool.used >= 10_000)
    connect(start)
    wait_until(lambda: pool.used >= 20_000)
    inside.skip(60)
    pool.limit = pool.used * 3 // 2
    connect(GRPC_GET[:-1])
    assert b"no room for a quiet connection" in read_all(oldest)
    assert pool.closed_total == 1


@pytest.mark.parametrize("plain", [False, True], ids=["uvloop", "asyncio"])
def test_a_flood_of_silent_connections_locks_nobody_out(plain):
    with (
        serving(routes, plain=plain, listener_options={"max_connections": 4}) as server,
        ExitStack() as stack,
    ):
        clients = [stack.enter_context(server.connect()) for _ in range(400)]
        assert ask(clients[-1]).endswith(b"ok")
        assert read_all(clients[0]) == b""


def test_silent_connections_have_a_limit_of_memory():
    options = {"bound": ConnectionLimit(quiet_bytes=4 * SILENT_BYTES)}
    with serving(routes, listener_options=options) as server, ExitStack() as stack:
        clients = [stack.enter_context(server.connect()) for _ in range(6)]
        assert [read_all(client) for client in clients[:2]] == [b"", b""]
        assert ask(clients[2]).endswith(b"ok")


@pytest.mark.parametrize(
    ("leak", "other"), [(GRPC_WATCH, JSON_WATCH), (JSON_WATCH, GRPC_WATCH)], ids=["grpc", "json"]
)
def test_a_client_that_leaks_connections_with_watches_loses_its_newest(inside, connect, leak, other):
    clients = []
    for request in (JSON_GET, *[leak] * 12, other):
        clients.append(connect(request))
        receive(clients[-1])
    limit = inside.member._ports.connection_limit
    limit._quiet_bytes, limit._all_bytes = 50_000, 150_000
    receive(connect(GRPC_GET))
    for newest in clients[9:13]:
        read_all(newest)
    put(inside, b"a", b"second")
    clients[0].sendall(JSON_GET)
    for kept in (*clients[:4], clients[-1]):
        receive(kept, (b"second", b"c2Vjb25k"))


def test_leaked_quiet_connections_do_not_displace_the_watches_of_others(inside, connect):
    clients = []
    for request in (GRPC_WATCH, JSON_WATCH, *[JSON_GET] * 12):
        clients.append(connect(request))
        receive(clients[-1])
    limit = inside.member._ports.connection_limit
    limit._quiet_bytes, limit._all_bytes = 170_000, 170_000
    receive(connect(GRPC_GET))
    read_all(clients[-1])
    put(inside, b"a", b"second")
    for kept in clients[:2]:
        receive(kept, (b"second", b"c2Vjb25k"))
