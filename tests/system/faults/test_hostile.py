"""Hostile clients against a real member: it stays up, its memory is limited, and others are served.

``tests/net/grpc`` and ``tests/api/http`` test each limit. Here a client checks the whole member after each
attack.
"""

import http.client
import random
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import grpc
import h2.config
import h2.connection
import h2.settings
import pytest
from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import CampaignRequest
from kvorum.proto.v3lock_pb2 import LockRequest
from kvorum.proto.wire import delimited
from tests.conftest import StartMember
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client, op_range
from tests.support.clients.streams import Bidi
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.memory]

SEED = 20161121
MEBIBYTE = 1 << 20
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\0\0\0\4\0\0\0\0\0"


@pytest.fixture
def member(start_member: StartMember) -> Member:
    return start_member(process.kvorum())


@pytest.fixture
def honest(member: Member) -> Iterator[Client]:
    with Client(member.endpoint, timeout_seconds=30) as client:
        client.put(b"honest", b"0")
        yield client


def still_serves(client: Client, number: int) -> None:
    client.put(b"honest", b"%d" % number)
    assert client.get(b"honest") == b"%d" % number


def peak_bytes(member: Member) -> int:
    """Return the most memory that the member has used so far."""
    status = Path(f"/proc/{member.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


def connection_to(member: Member) -> socket.socket:
    return socket.create_connection(("127.0.0.1", member.client_port), 30)


def drained(connection: socket.socket) -> bytes:
    """Return everything that the server sends before it closes the connection."""
    parts = []
    try:
        while data := connection.recv(1 << 16):
            parts.append(data)
    except ConnectionResetError:
        pass
    return b"".join(parts)


def test_garbage(member: Member, honest: Client) -> None:
    chance = random.Random(SEED)
    before = member.rss_bytes()
    heads = (
        b"",
        PREFACE,
        PREFACE + SETTINGS,
        PREFACE + SETTINGS + b"\xff\xff\xff\1\4\0\0\0\1",
        b"GET / HTTP/1.1\r\n",
        b"POST /version HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"\0" * 100,
    )
    for number in range(200):
        with connection_to(member) as connection:
            try:
                connection.sendall(chance.choice(heads) + chance.randbytes(chance.randrange(1, 20_000)))
                connection.shutdown(socket.SHUT_WR)
            except OSError:
                continue  # the server has closed the connection already
            drained(connection)
        if number % 50 == 0:
            still_serves(honest, number)
    still_serves(honest, 200)
    assert member.rss_bytes() < before + 64 * MEBIBYTE


# Data that never becomes a request, for both protocols.
UNFINISHED = {
    "http1_request_line": b"GET /hea",
    "http1_headers": b"GET /health HTTP/1.1\r\nHost: x\r\nX-Slow: ",
    "http1_body": b"POST /health HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n",
    "http2_preface": PREFACE[:10],
    "http2_settings": PREFACE + SETTINGS[:5],
    "http2_header_block": PREFACE + SETTINGS + b"\0\0\1\1\0\0\0\0\1\x83" + b"\0\0\1\x09\0\0\0\0\1\x86",
    "http2_frame": PREFACE + SETTINGS + b"\0\x40\0\1\4\0\0\0\1",
}


def test_slow_loris_on_both_protocols(member: Member, honest: Client) -> None:
    before = member.rss_bytes()
    with ExitStack() as stack:
        slow = []
        for _ in range(40):
            for head in UNFINISHED.values():
                connection = stack.enter_context(connection_to(member))
                connection.sendall(head)
                slow.append(connection)
        for wave in range(20):
            for connection in slow:
                try:
                    connection.sendall(b"a")
                except BrokenPipeError, ConnectionResetError:
                    continue
            still_serves(honest, wave)
        assert member.rss_bytes() < before + 64 * MEBIBYTE
    still_serves(honest, 1000)


def test_a_long_request_for_a_hash_is_not_parsed(member: Member) -> None:
    """Parsing 3 MB of JSON takes 150 ms, and all clients would wait."""
    body = b"[" + b"{}," * MEBIBYTE + b"{}]"
    connection = http.client.HTTPConnection("127.0.0.1", member.peer_port, timeout=30)
    connection.request("GET", "/members/hashkv", body)
    assert connection.getresponse().status == 413
    connection.close()


# --- readers that do not read -----------------------------------------------------------------------------

VALUES = 100
CONNECTIONS = 4
EVERYTHING = prefixed(pb.RangeRequest(key=b"large/", range_end=b"large0").SerializeToString())


@contextmanager
def deaf(member: Member, method: str, streams: int, window: int) -> Iterator[socket.socket]:
    """Request everything on many streams of a connection, allow ``window`` bytes, and never read."""
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.settimeout(30)
        connection.connect(("127.0.0.1", member.client_port))
        config = h2.config.H2Configuration(client_side=True)
        engine = h2.connection.H2Connection(config)
        engine.local_settings[h2.settings.SettingCodes.INITIAL_WINDOW_SIZE] = window
        engine.initiate_connection()
        if window > 65_535:
            engine.increment_flow_control_window(window - 65_535)
        for _ in range(streams):
            stream_id = engine.get_next_available_stream_id()
            fields = [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", f"/etcdserverpb.KV/{method}"),
                (":authority", "x"),
                ("te", "trailers"),
                ("content-type", "application/grpc"),
            ]
            engine.send_headers(stream_id, fields)
            engine.send_data(stream_id, EVERYTHING, end_stream=True)
        connection.sendall(engine.data_to_send())
        yield connection


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "streams", "window"),
    [("Range", 50, 2**31 - 1), ("Range", 100, 65_535), ("Range", 100, 0), ("RangeStream", 100, 65_535)],
)
def test_readers_that_do_not_read(
    member: Member, honest: Client, method: str, streams: int, window: int
) -> None:
    for number in range(VALUES):
        honest.put(b"large/%d" % number, bytes([number]) * MEBIBYTE)
    before = member.rss_bytes()
    highest = [before]
    done = threading.Event()

    def watch() -> None:
        while not done.wait(0.02):
            highest.append(member.rss_bytes())

    watching = threading.Thread(target=watch)
    watching.start()
    try:
        with ExitStack() as stack:
            for number in range(CONNECTIONS):
                stack.enter_context(deaf(member, method, streams, window))
                for wave in range(5):
                    still_serves(honest, 10 * number + wave)
    finally:
        done.set()
        watching.join()
    still_serves(honest, 1000)
    # They requested 20 to 40 GB. Each connection may hold one answer of 100 MB, and a copy of it.
    assert max(highest) < before + CONNECTIONS * 2 * VALUES * MEBIBYTE


def test_waiting_calls_do_not_keep_unknown_fields(member: Member, honest: Client) -> None:
    """The memory for waiting calls is limited by their number and their names."""
    unknown = delimited(b"\xfa\x7f", bytes(MEBIBYTE))
    honest.grant(1000, 1)
    before = member.rss_bytes()
    with Client(member.endpoint) as client:
        lock = client.channel.unary_unary("/v3lockpb.Lock/Lock")
        lock(LockRequest(name=b"taken", lease=1).SerializeToString())
        waiting = []
        for lease in range(2, 202):
            honest.grant(1000, lease)
            waiting.append(lock.future(LockRequest(name=b"taken", lease=lease).SerializeToString() + unknown))
        wait_until(lambda: honest.range(b"taken/", b"taken0", count_only=True).count == 201, "all wait")
        assert not any(call.done() for call in waiting)
        assert member.rss_bytes() < before + 100 * MEBIBYTE


def test_idle_streams_do_not_keep_their_last_request(member: Member, honest: Client) -> None:
    unknown = delimited(b"\xfa\x7f", bytes(MEBIBYTE))
    progress = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()
    watched = pb.WatchRequest.FromString(progress + unknown)
    renewed = pb.LeaseKeepAliveRequest.FromString(unknown)
    before = member.rss_bytes()
    with ExitStack() as stack:
        for _ in range(100):
            watch = stack.enter_context(Bidi(honest, "etcdserverpb.Watch/Watch", pb.WatchResponse))
            watch.send(watched)
            watch.take()
            lease = stack.enter_context(
                Bidi(honest, "etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse)
            )
            lease.send(renewed)
            lease.take()
        assert member.rss_bytes() < before + 50 * MEBIBYTE


@pytest.mark.slow
def test_calls_without_a_leader_do_not_keep_unknown_fields(start_member: StartMember) -> None:
    unknown = delimited(b"\xfa\x7f", bytes(MEBIBYTE))
    member = start_member(process.kvorum(), flags=["--strict-reconfig-check=false"])
    with Client(member.endpoint) as client:
        client.grant(1000, 1)
        client.member_add("http://127.0.0.1:1")  # without this member there is no majority
        requests: list[tuple[str, Message]] = [
            ("KV/Put", pb.PutRequest(key=b"k")),
            ("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=1)),
            ("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=1)),
            (
                "Maintenance/Downgrade",
                pb.DowngradeRequest(action=pb.DowngradeRequest.DowngradeAction.CANCEL),
            ),
        ]
        calls = [
            client.channel.unary_unary(f"/etcdserverpb.{name}").future(request.SerializeToString() + unknown)
            for name, request in requests
            for _ in range(120)
        ]
        for call in calls:
            assert call.code() is grpc.StatusCode.UNAVAILABLE
    assert peak_bytes(member) < 150 * MEBIBYTE


def test_waiting_transactions_do_not_keep_replaced_operations(start_member: StartMember) -> None:
    """Of the fields of an operation, the last one counts. The parser allocates memory for all of them."""
    member = start_member(process.kvorum(), flags=["--strict-reconfig-check=false"])
    empty_range, empty_put = b"\x0a\0", b"\x12\0"
    request = delimited(b"\x12", 1000 * (empty_range + empty_put) + op_range(b"k").SerializeToString())
    with Client(member.endpoint) as client:
        client.member_add("http://127.0.0.1:1")  # without this member there is no majority
        before = member.rss_bytes()
        txn = client.channel.unary_unary("/etcdserverpb.KV/Txn")
        waiting = [txn.future(request) for _ in range(300)]
        client.get(bytes(len(request)), serializable=True)  # arrives after them
        assert member.rss_bytes() < before + 20 * MEBIBYTE
        for call in waiting:
            call.cancel()


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        ("/v3lockpb.Lock/Lock", LockRequest(name=b"k", lease=1)),
        ("/v3electionpb.Election/Campaign", CampaignRequest(name=b"k", lease=1)),
    ],
)
def test_calls_that_put_their_key_again_do_not_keep_its_old_value(
    member: Member, honest: Client, path: str, request_: LockRequest | CampaignRequest
) -> None:
    honest.grant(1000, 1)
    honest.put(b"k/1", bytes(MEBIBYTE))
    honest.member_add("http://127.0.0.1:1", learner=True)  # in a member that is alone, Lock puts nothing
    before = member.rss_bytes()
    with RawClient(member.client_port) as raw:
        streams = [raw.add(path, prefixed(request_.SerializeToString())) for _ in range(200)]
        raw.flush()
        assert all(raw.finish(stream)["grpc-status"] == "0" for stream in streams)
    assert peak_bytes(member) < before + 80 * MEBIBYTE
