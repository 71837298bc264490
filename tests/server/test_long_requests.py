"""Expensive requests do not block the requests of other clients."""

import gzip
import json
import socket
import threading
from collections.abc import Iterator
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

import grpc
import pytest

from kvorum import ETCD_VERSION, errors
from kvorum.api.http.peers import LEASE_BODY_BYTES
from kvorum.base import limits
from kvorum.cluster.remote_lease_renewal import BATCH_PATH
from kvorum.net.http2 import frames
from kvorum.proto import rpc_pb2 as pb
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.net.http2.engine_kit import block
from tests.support.client import Client, refused_with
from tests.support.clients.streams import WatchCall
from tests.support.counting.turns import MB, watched_turns
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOST: Final = b" HTTP/1.1\r\nHost: 127.0.0.1\r\n"


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("long-requests")) as inside:
        yield inside


def talk(inside: Inside, request: bytes, answers: int) -> bytes:
    """Send bytes, and read until this many responses have begun. Returns the last bytes received."""
    host, _, port = inside.endpoint.partition(":")
    with socket.create_connection((host, int(port)), 30) as client:
        client.sendall(request)
        read = b""
        while read.count(b"HTTP/1.1 ") < answers:
            piece = client.recv(65536)
            assert piece, read[-1000:]
            read += piece
        return read


@pytest.mark.interpreted
def test_pipelined_requests_alternate_with_others(inside: Inside) -> None:
    talk(inside, b"HEAD /metrics" + HOST + b"\r\n", 1)  # the first answer formats all labels
    with watched_turns(inside) as turns:
        talk(inside, (b"HEAD /metrics" + HOST + b"\r\n") * 20, 20)
    turns.check(calls=40_000)


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("body", "told"),
    [
        (b"[" * 3_000_000, b"http: request body too large"),
        (b"[" * 15_000, b"invalid character '[' exceeded max depth"),
        (b"[1," * 5_000, b"unexpected end of JSON input"),
        (b"[" * 7_000 + b"]" * 7_000, b"json: cannot unmarshal array"),
    ],
)
def test_a_body_that_is_not_a_member_is_refused_quickly(inside: Inside, body: bytes, told: bytes) -> None:
    head = b"POST /v2/members" + HOST + b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n"
    with watched_turns(inside) as turns:
        assert told in talk(inside, head % len(body) + body, 1)
    turns.check(calls=60_000)  # three for each byte of the longest body that is parsed


LONG_NUMBER: Final = b"%de-1075" % (3 * 5**1075)
"""A number that is hard to round: exactly between two floats."""


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("target", "header", "body", "told"),
    [
        (b"POST /v3/kv/range", b"", b'{"x":[%b]}' % b",".join([LONG_NUMBER] * 4500), b"invalid number"),
        (b"POST /v3/kv/range", b"", b'{"x":[%b]}' % b",".join([b"9" * 4300] * 800), b"invalid number"),
        (
            b"PUT /v2/keys/a",
            b"Content-Type: a/b" + b";a=b" * 15_000 + b"\r\n",
            b"",
            b'"action":"set"',
        ),
        (b"GET /health?" + b"%&" * 60_000, b"", b"", b'"health":"true"'),
    ],
    ids=["fractions", "integers", "type", "query"],
)
def test_a_request_that_takes_long_to_parse_is_refused_quickly(
    inside: Inside, target: bytes, header: bytes, body: bytes, told: bytes
) -> None:
    head = target + HOST + header + b"Content-Length: %d\r\n\r\n" % len(body)
    with watched_turns(inside) as turns:
        assert told in talk(inside, head + body, 1)
    turns.check(size=10 * MB)


@pytest.mark.interpreted
def test_listing_very_many_v2_nodes_alternates_with_others(inside: Inside) -> None:
    store = inside.node.v2.store

    def fill() -> None:
        for number in range(10_000):
            store.create(f"/1/many/{number % 50}/{number}", value="v")
        store.create("/1/many/_hidden/x", value="v")

    inside.call(fill)
    expected = inside.call(lambda: store.get("/1/many", recursive=True, ordered=True).to_json("/1"))
    with watched_turns(inside) as turns:
        url = f"http://{inside.endpoint}/v2/keys/many?recursive=true&sorted=true"
        with urlopen(url, timeout=30) as answer:
            body = answer.read()
    assert body == expected + b"\n"
    turns.check()


@pytest.mark.interpreted
def test_listing_a_v2_directory_alternates_with_writes_to_it(inside: Inside) -> None:
    store = inside.node.v2.store
    keys = [f"/wide/{number * 7919 % 10_000:05}" for number in range(10_000)]

    def fill() -> None:
        for key in keys:
            store.create(f"/1{key}", value="v")

    inside.call(fill)
    base = f"http://{inside.endpoint}/v2/keys"
    written = 0

    def write() -> None:
        """Change the directory in each turn of the listing."""
        nonlocal written
        if store.listings:
            store.create(f"/1/wide/new{written}", value="w")
            store.delete(f"/1{keys[written * 101 % len(keys)]}", False, False)
            written += 1
        if not listed.is_set():
            inside.loop.call_soon(write)

    listed = threading.Event()
    inside.call(write)
    try:
        with watched_turns(inside) as turns, urlopen(f"{base}/wide?sorted=true", timeout=30) as answer:
            nodes = json.load(answer)["node"]["nodes"]
    finally:
        listed.set()
    assert [node["key"] for node in nodes] == sorted(keys), "the listing shows the state at its start"
    assert written > 5
    turns.check()


@pytest.mark.interpreted
def test_a_grpc_request_with_very_many_fields_is_refused_quickly(inside: Inside) -> None:
    filters = pb.WatchRequest()
    filters.create_request.filters.extend([pb.WatchCreateRequest.FilterType.NOPUT] * 2_000_000)
    urls = [f"http://a:{port}" for port in range(1, 60_000)]
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        with refused_with(errors.ERR_TOO_MANY_OPS()):
            client.txn(success=[pb.RequestOp()] * 1_000_000)
        with refused_with(errors.ERR_REQUEST_TOO_LARGE()):
            next(client.stream("etcdserverpb.Watch/Watch", filters, pb.WatchResponse))
        too_long = f"http://{'a' * limits.MAX_PEER_URL_CHARACTERS}:1"
        for refused in (urls, urls[: limits.MAX_PEER_URLS + 1], [too_long]):
            request = pb.MemberAddRequest(peerURLs=refused)
            with pytest.raises(grpc.RpcError):
                client.call("etcdserverpb.Cluster/MemberAdd", request, pb.MemberAddResponse)
    turns.check(calls=200_000)  # the fields are counted only up to their limit


@pytest.mark.interpreted
def test_a_request_of_very_many_gzip_members_is_refused_quickly(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.net.grpc.connection.thread_time", lambda: 0.0)  # the other limit is a time
    body = prefixed(gzip.compress(b"") * 100_000, 1)
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as client, watched_turns(inside) as turns:
        stream_id = client.request("/etcdserverpb.KV/Put", fields={"grpc-encoding": "gzip"}, ended=False)
        while body:
            room = min(client.h2.local_flow_control_window(stream_id), client.h2.max_outbound_frame_size)
            if room:
                client.h2.send_data(stream_id, body[:room], end_stream=len(body) <= room)
                client.flush()
                body = body[room:]
            else:
                client.pump()
        answer = client.finish(stream_id)
    assert (answer["grpc-status"], answer["grpc-message"]) == (
        "8",
        "grpc: received message has too many gzip members",
    )
    turns.check()


@pytest.mark.interpreted
def test_a_long_version_is_refused(inside: Inside) -> None:
    request = pb.DowngradeRequest(version="3.6.0-" + "a" * 1_400_000 + "!")
    refused = refused_with(errors.ERR_WRONG_DOWNGRADE_VERSION_FORMAT())
    with Client(inside.endpoint) as client, watched_turns(inside) as turns, refused:
        client.call("etcdserverpb.Maintenance/Downgrade", request, pb.DowngradeResponse)
    turns.check()


@pytest.mark.interpreted
def test_a_member_cannot_renew_very_many_leases_at_once(inside: Inside) -> None:
    peer = inside.call(lambda: inside.node.cluster.listed()[0].peer_urls[0])
    renewals = b"\x0a\x00" * (LEASE_BODY_BYTES // 2)
    with watched_turns(inside) as turns, pytest.raises(HTTPError, match="413") as refusal:
        urlopen(f"{peer}{BATCH_PATH}", renewals, timeout=30)
    refusal.value.close()
    turns.check()


def test_clients_cannot_raise_alarms_without_limit(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_ALARMS", 2)
    actions = pb.AlarmRequest.AlarmAction

    def change(client: Client, action: pb.AlarmRequest.AlarmAction, member: int) -> None:
        request = pb.AlarmRequest(action=action, alarm=pb.AlarmType.NOSPACE, memberID=member)
        client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)

    with Client(inside.endpoint) as client:
        change(client, actions.ACTIVATE, 1)
        change(client, actions.ACTIVATE, 2)
        with refused_with(errors.ERR_REQUEST_TOO_MANY_REQUESTS()):
            change(client, actions.ACTIVATE, 3)
        change(client, actions.DEACTIVATE, 1)
        change(client, actions.DEACTIVATE, 2)


@pytest.mark.interpreted
def test_thousands_of_calls_in_one_read_alternate_with_others(inside: Inside) -> None:
    fields = block(
        [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/etcdserverpb.Maintenance/Status"),
            (":authority", "x"),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
        ]
    )
    sent = [frames.CLIENT_PREFACE, frames.settings_frame({}), frames.window_update_frame(0, 1 << 30)]
    for stream_id in range(1, 2000, 2):
        sent.append(frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, fields))
        sent.append(frames.frame(frames.DATA, frames.END_STREAM, stream_id, prefixed(b"")))
    host, _, port = inside.endpoint.partition(":")
    with socket.create_connection((host, int(port)), 30) as client, watched_turns(inside) as turns:
        client.sendall(b"".join(sent))
        read = b""
        while read.count(ETCD_VERSION.encode()) < 1000:  # each answer has the version
            piece = client.recv(65536)
            assert piece
            read += piece
    turns.check()


@pytest.mark.interpreted
def test_closing_a_stream_with_very_many_watches_alternates_with_others(inside: Inside) -> None:
    hub = inside.node.watch_hub
    with Client(inside.endpoint) as client:
        watches = WatchCall(client)
        for number in range(2000):
            watches.ask(b"%07d" % number, b"x")
        wait_until(lambda: inside.call(lambda: hub.watchers) == 2000)
        with watched_turns(inside) as turns:
            watches.close()
            wait_until(lambda: inside.call(lambda: hub.watchers + len(hub.streams)) == 0)
    turns.check()
