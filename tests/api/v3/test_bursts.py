"""Bursts and pauses of ordinary clients, which etcd serves, at a member with the smallest memory budget."""

from contextlib import ExitStack

import pytest

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.client import Client
from tests.support.clients.streams import KeepAliveCall, WatchCall
from tests.support.inside import running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

WATCH = "/etcdserverpb.Watch/Watch"
SECONDS = 120


@pytest.fixture
def inside(tmp_path):
    with running_inside(tmp_path, [f"--memory-budget-bytes={32 << 20}"], replay=False) as member:
        yield member


@pytest.fixture
def client(inside):
    with Client(inside.endpoint, SECONDS) as connected:
        yield connected


def begin(client, method, request):
    return client.channel.unary_unary(method).future(request.SerializeToString(), timeout=SECONDS)


def watch_of(key):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString()


def test_a_thousand_clients_log_in_through_one_connection(client):
    auth = "/etcdserverpb.Auth/"
    begin(client, auth + "UserAdd", pb.AuthUserAddRequest(name="root", password="secret")).result()
    begin(client, auth + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")).result()
    begin(client, auth + "AuthEnable", pb.AuthEnableRequest()).result()
    login = pb.AuthenticateRequest(name="root", password="secret")
    calls = [begin(client, auth + "Authenticate", login) for _ in range(1000)]
    assert len({pb.AuthenticateResponse.FromString(call.result()).token for call in calls}) == 1000


def test_a_thousand_streams_watch_while_calls_wait_for_a_lock(inside, client):
    streams = [client.channel.unary_stream(WATCH)(watch_of(b"k"), timeout=SECONDS) for _ in range(1000)]
    assert all(pb.WatchResponse.FromString(next(stream)).created for stream in streams)
    locks = [begin(client, "/v3lockpb.Lock/Lock", LockRequest(name=b"l")) for _ in range(300)]
    wait_until(lambda: client.range(b"l/", b"l0", count_only=True).count == len(locks))
    client.put(b"k", b"v")
    assert all(pb.WatchResponse.FromString(next(stream)).events for stream in streams)
    client.close()
    wait_until(lambda: inside.call(lambda: inside.node.memory.waiting_calls.used) == 0)


def test_suspended_watchers_of_large_values_continue(inside, client):
    events = inside.node.memory.watch_events
    with ExitStack() as stack:
        watchers = []
        for key in (b"a", b"b", b"c", b"d"):
            raw = stack.enter_context(RawClient(int(inside.endpoint.rpartition(":")[2])))
            stream = raw.request(WATCH, prefixed(watch_of(key)), ended=False)
            while stream not in raw.bodies:
                raw.pump()
            watchers.append((raw, stream))
            for _ in range(3):
                client.put(key, bytes(1_000_000))
        wait_until(lambda: events.used > events.limit)
        inside.skip(10)
        for raw, stream in watchers:
            while len(raw.bodies[stream]) < 3_000_000:
                raw.pump()
                assert not raw.closed
                assert stream not in raw.ended


def test_a_proxy_keeps_the_renewals_of_a_suspended_client(inside, tmp_path_factory):
    leases = range(1, 6001)
    body = b"".join(prefixed(pb.LeaseKeepAliveRequest(ID=lease).SerializeToString()) for lease in leases)
    with (
        grpc_proxy(process.kvorum(), tmp_path_factory.mktemp("proxy"), inside.endpoint) as address,
        RawClient(int(address.rpartition(":")[2])) as raw,
        Client(address, SECONDS) as other,
        KeepAliveCall(other) as renewals,
    ):
        stream = raw.add("/etcdserverpb.Lease/LeaseKeepAlive", ended=False)
        for at in range(0, len(body), 1000):
            raw.h2.send_data(stream, body[at : at + 1000], end_stream=at + 1000 >= len(body))
            raw.flush()
            renewals.renew(10_000 + at)  # its response follows those for the suspended client
        assert raw.finish(stream)["grpc-status"] == "0"
        answered, rest = [], raw.bodies[stream]
        while rest:
            end = 5 + int.from_bytes(rest[1:5])
            answered.append(pb.LeaseKeepAliveResponse.FromString(rest[5:end]).ID)
            rest = rest[end:]
        assert answered == list(leases)


def test_only_the_client_that_leaks_watches_through_a_proxy_is_refused(inside, client, tmp_path_factory):
    pool = inside.node.memory.watchers
    pool.limit, pool.loan = 1 << 20, lambda: 0
    with (
        grpc_proxy(process.kvorum(), tmp_path_factory.mktemp("proxy"), inside.endpoint) as address,
        Client(address, SECONDS) as leaker,
        Client(address, SECONDS) as other,
        WatchCall(leaker) as leaked,
        WatchCall(other) as watches,
    ):
        keys = [b"%3000d" % number for number in range(310)]
        for key in keys:
            leaked.ask(key)
        while not (response := leaked.take()).canceled:
            pass
        assert response.cancel_reason == "etcdserver: too many requests"
        for key in (b"a" * 3000, b"b" * 3000, b"c" * 3000):
            watches.create(key)
            client.put(key, b"v")
            assert watches.take().events[0].kv.key == key
        client.put(keys[0], b"v")
        while not (response := leaked.take()).events:
            assert not response.canceled or response.watch_id > 0
    wait_until(lambda: not pool.used)
