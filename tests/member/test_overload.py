"""Priority requests pass none of the queues in which the others wait (``net/priority_calls.py``).

The tests stop those queues altogether, so they depend on no clock. ``tests/system/overload`` uses real loads.
"""

import base64
import json
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from math import inf

import pytest

from kvorum.cluster.remote_lease_renewal import BATCH_PATH, read_renewals
from kvorum.net.grpc import read_ahead
from kvorum.proto import checkup_pb2, grpc_health_v1_pb2
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime import scheduler
from tests.support.client import Client
from tests.support.clients.streams import KeepAliveCall
from tests.support.inside import running_inside
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ORDINARY = ("requests", "input", "events", "long")
LEASE, TTL = 7, 600


@pytest.fixture(scope="module")
def inside(tmp_path_factory):
    with (
        running_inside(tmp_path_factory.mktemp("overload") / "data") as member,
        Client(member.endpoint) as client,
    ):
        client.grant(TTL, LEASE)
        yield member


@contextmanager
def stopped_lanes(inside):
    """Let the ordinary lanes run no step during the block."""

    def occupy():
        one_step_a_turn(patch, *ORDINARY, rest_turns=1 << 40)
        patch.setattr(scheduler, "REST_SECONDS", inf)
        for lane in lanes:
            lane.later("first", lambda: None)
            lane.later("second", lambda: None)

    def release():
        patch.undo()
        for lane in lanes:
            lane._rest_turns = 0

    patch = pytest.MonkeyPatch()
    lanes = [getattr(scheduler.scheduler_of(inside.loop), name) for name in ORDINARY]
    inside.call(occupy)
    try:
        wait_until(lambda: all(lane._rest_turns for lane in lanes), "the lanes rest")
        yield
    finally:
        inside.call(release)


def fetch(url, body=None):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, 60) as response:
        return response.read()


def queued_calls(inside):
    return inside.call(lambda: sum(len(one.waiting) for one in inside.member._ports.grpc.connections))


def start_puts(client, count):
    put = client.channel.unary_unary("/etcdserverpb.KV/Put")
    return [put.future(pb.PutRequest(key=b"k", value=b"v").SerializeToString()) for _ in range(count)]


def test_priority_calls_overtake_the_others_even_on_the_same_connection(inside):
    with Client(inside.endpoint) as client:
        with stopped_lanes(inside):
            puts = start_puts(client, 100)
            wait_until(lambda: queued_calls(inside) == 100, "the puts are queued")
            with KeepAliveCall(client) as renewals:
                assert [renewals.renew(LEASE)[0].TTL for _ in range(2)] == [TTL, TTL]
            assert client.status().leader
            assert len(client.member_list().members) == 1
            assert client.get(b"health") is None
            health = grpc_health_v1_pb2.HealthCheckRequest(), grpc_health_v1_pb2.HealthCheckResponse
            assert client.call("grpc.health.v1.Health/Check", *health).status == health[1].SERVING
            vitals = checkup_pb2.VitalsRequest(), checkup_pb2.VitalsResponse
            assert next(client.stream("kvorumpb.Checkup/Vitals", *vitals)).quota_bytes
            assert not any(put.done() for put in puts)
        revisions = {pb.PutResponse.FromString(put.result(60)).header.revision for put in puts}
        assert len(revisions) == 100


def test_a_connection_stops_reading_ahead_instead_of_filling_the_memory(inside, monkeypatch):
    monkeypatch.setattr(calls := inside.member._ports.grpc.memory.calls, "limit", 1)
    monkeypatch.setattr(calls, "loan", lambda: 1 << 30)
    monkeypatch.setattr(read_ahead, "OVERDUE_SECONDS", 0.001)
    with Client(inside.endpoint) as busy, Client(inside.endpoint) as quiet:
        busy.status()
        with stopped_lanes(inside):
            puts = start_puts(busy, 100)
            wait_until(lambda: queued_calls(inside), "some puts are queued")
            with KeepAliveCall(quiet) as renewals:
                assert [renewals.renew(LEASE)[0].TTL for _ in range(20)] == [TTL] * 20
            assert queued_calls(inside) <= 4
        assert all(put.result(60) for put in puts)


def test_probes_and_json_renewals_overtake_other_http_requests(inside):
    url = f"http://{inside.endpoint}"
    with ThreadPoolExecutor(1) as pool:
        with stopped_lanes(inside):
            read = pool.submit(fetch, f"{url}/v3/kv/range", b'{"key": "%b"}' % base64.b64encode(b"k"))
            assert fetch(f"{url}/livez") == fetch(f"{url}/readyz") == b"ok\n"
            assert json.loads(fetch(f"{url}/health"))["health"] == "true"
            assert b"etcd_server_has_leader 1" in fetch(f"{url}/metrics")
            assert json.loads(fetch(f"{url}/v3/lease/keepalive", b'{"ID": 7}'))["result"]["TTL"] == str(TTL)
            assert json.loads(fetch(f"{url}/v3/maintenance/status", b"{}"))["leader"]
            assert not read.done()
        assert "header" in json.loads(read.result())


def test_a_renewal_keeps_its_priority_if_its_body_arrives_later(inside):
    host, port = inside.endpoint.split(":")
    with stopped_lanes(inside), closing(socket.create_connection((host, int(port)), 60)) as link:
        link.sendall(b"POST /v3/lease/keepalive HTTP/1.0\r\nContent-Length: 9\r\n\r\n")
        wait_until(lambda: any(one.current for one in [*inside.member._ports.http.connections]), "the head")
        link.sendall(b'{"ID": 7}')
        with link.makefile("rb") as response:
            assert b'"TTL":"600"' in response.read()


def test_the_renewals_of_followers_overtake_the_requests_of_clients(inside):
    request = pb.LeaseCheckpointRequest(checkpoints=[pb.LeaseCheckpoint(ID=LEASE)] * 5000)
    with stopped_lanes(inside):
        response = fetch(f"{inside.member._ports.peer_urls[0]}{BATCH_PATH}", request.SerializeToString())
    assert read_renewals(200, response, [LEASE] * 5000) == [TTL] * 5000


def test_a_login_overtakes_other_requests(tmp_path):
    def call(client, method, request):
        return client.call(f"etcdserverpb.Auth/{method}", request, pb.AuthenticateResponse)

    with running_inside(tmp_path / "data", ["--bcrypt-cost=4"]) as inside, Client(inside.endpoint) as client:
        call(client, "UserAdd", pb.AuthUserAddRequest(name="root", password="secret"))
        call(client, "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        call(client, "AuthEnable", pb.AuthEnableRequest())
        with stopped_lanes(inside):
            assert call(client, "Authenticate", pb.AuthenticateRequest(name="root", password="secret")).token
