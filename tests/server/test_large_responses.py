"""A large response is read from the store as its client takes it, so it needs little memory."""

import json
import re
import threading
from base64 import b64decode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import IncompleteRead
from pathlib import Path
from typing import Final

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.proto import auth_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.api.json.test_gateway import ask, asked, b64
from tests.api.json.test_websocket import dialled, hear, say
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client, op_put, op_range
from tests.support.inside import Inside, running_inside
from tests.support.memory import pool_metric
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

MIB: Final = 1 << 20
SMALL: Final = f"--memory-budget-bytes={32 * MIB}"
RANGE: Final = "/etcdserverpb.KV/Range"
EVERYTHING: Final = pb.RangeRequest(key=b"k", range_end=b"l")
AS_JSON: Final = {"key": b64(b"k"), "range_end": b64(b"l")}


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("large"), [SMALL]) as running:
        yield running


@pytest.fixture
def client(inside: Inside) -> Iterator[Client]:
    with Client(inside.endpoint) as connected:
        yield connected
    wait_until(lambda: not pins(inside), "the release of all revisions")
    wait_until(lambda: not inside.call(lambda: inside.node.memory.responses.used), "an empty pool")


def fill(client: Client, count: int = 20, size: int = 120_000) -> list[bytes]:
    """Replace all keys. The values differ at their ends, and are not in the order of their keys."""
    client.delete(b"k", b"l")
    values = [bytes(size) + b"%03d" % (number * 7 % count) for number in range(count)]
    for number, value in enumerate(values):
        client.put(b"k%03d" % number, value)
    return values


def pins(inside: Inside) -> int:
    return inside.call(lambda: len(inside.node.store.pinned_revisions))


def begun(inside: Inside, method: str = RANGE, request: bytes = b"", **fields: str) -> tuple[RawClient, int]:
    """Begin a call, and read only the first bytes of its response."""
    raw = RawClient(int(inside.endpoint.rpartition(":")[2]))
    stream = raw.request(method, prefixed(request or EVERYTHING.SerializeToString()), fields)
    while stream not in raw.headers:
        raw.pump()
    assert pins(inside), "the rest of the response is in the store"
    return raw, stream


def message_of(raw: RawClient, stream: int) -> bytes:
    assert raw.finish(stream)["grpc-status"] == "0"
    body = raw.bodies[stream]
    assert int.from_bytes(body[:5]) == len(body) - 5
    return body[5:]


def values_of(raw: RawClient, stream: int) -> list[bytes]:
    return [kv.value for kv in pb.RangeResponse.FromString(message_of(raw, stream)).kvs]


def is_compacting(inside: Inside) -> bool:
    return inside.call(lambda: inside.node.store.compacting)


def test_a_slow_client_gets_its_revision_in_spite_of_writes_compaction_and_defragmentation(
    inside: Inside, client: Client
) -> None:
    values = fill(client, 30)
    raw, stream = begun(inside)
    with raw:
        client.put(b"k019", b"new")
        client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        client.compact(client.delete(b"k", b"k019").header.revision)
        for _ in range(2):  # together longer than the limit for a client that does not read
            received = len(raw.bodies.get(stream, b""))
            while len(raw.bodies.get(stream, b"")) < received + 1_300_000:
                raw.pump()
            inside.skip(limits.STALLED_RESPONSE_SECONDS * 0.6)
        assert is_compacting(inside)
        assert values_of(raw, stream) == values
    wait_until(lambda: not is_compacting(inside), "the compaction")


def test_a_compaction_that_waits_for_long_is_a_problem(inside, client, monkeypatch):
    monkeypatch.setattr("kvorum.member.job_checks.HELD_COMPACTION_SECONDS", 0.5)

    def is_reported():
        return inside.call(
            lambda: any(one.kind == "compaction-held" for one in inside.node.problems.current())
        )

    values = fill(client)
    raw, stream = begun(inside)
    with raw:
        client.compact(client.put(b"other", b"").header.revision)
        wait_until(is_reported, "the problem")
        assert values_of(raw, stream) == values
    wait_until(lambda: not is_reported(), "the end of the problem")


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_client_that_stops_reading_does_not_hold_back_compactions(
    inside: Inside, client: Client, is_removed: bool
) -> None:
    """Its call fails only if the compaction removes a part of its response."""
    values = fill(client)
    raw, stream = begun(inside)
    with raw:
        client.compact(client.put(b"k015" if is_removed else b"other", b"").header.revision)
        assert is_compacting(inside)
        keepalive = inside.member._ports.grpc.options.keepalive_interval
        assert keepalive > 10 * limits.STALLED_RESPONSE_SECONDS, "else the member closes the connection"
        inside.skip(limits.STALLED_RESPONSE_SECONDS + 1)
        wait_until(lambda: not is_compacting(inside), "the compaction")
        if is_removed:
            status, body = raw.finish(stream), raw.bodies[stream]
            assert int(status["grpc-status"]) == errors.ERR_COMPACTED.code
            assert status["grpc-message"] == errors.ERR_COMPACTED.message
            assert int.from_bytes(body[:5]) > len(body) - 5, "no client can take it for a whole message"
        else:
            assert values_of(raw, stream) == values


@pytest.mark.parametrize("end", ["reset", "deadline", "disconnect"])
def test_a_call_that_ends_releases_its_revision(inside: Inside, client: Client, end: str) -> None:
    fill(client)
    raw, stream = begun(inside, **{"grpc-timeout": "40S"})
    with raw:
        if end == "reset":
            raw.h2.reset_stream(stream)
            raw.flush()
        elif end == "deadline":
            inside.skip(41)
        else:
            raw.socket.close()
        wait_until(lambda: not pins(inside), "the release")


def test_other_calls_and_events_of_the_connection_do_not_wait_for_it(inside: Inside, client: Client) -> None:
    values = fill(client)
    raw, stream = begun(inside)
    with raw:
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"w")).SerializeToString()
        watch = raw.request("/etcdserverpb.Watch/Watch", prefixed(create), ended=False)
        while watch not in raw.bodies:
            raw.pump()
        put = pb.PutRequest(key=b"w", value=b"an event").SerializeToString()
        assert raw.status("/etcdserverpb.KV/Put", prefixed(put)) == (0, "")
        while b"an event" not in raw.bodies[watch]:
            raw.pump()
        assert stream not in raw.ended
        assert values_of(raw, stream) == values


def test_a_connection_sends_only_a_few_such_responses_at_once(inside: Inside, client: Client) -> None:
    values = fill(client, 15)
    raw, first = begun(inside)
    with raw:
        streams = [first] + [raw.request(RANGE, prefixed(EVERYTHING.SerializeToString())) for _ in range(9)]
        while not raw.ended:
            raw.pump()
        assert len(raw.headers) < 8
        assert all(values_of(raw, stream) == values for stream in streams)


def test_a_transaction_keeps_the_older_revision_of_its_range(inside: Inside, client: Client) -> None:
    values = fill(client)
    old = client.delete(b"k", b"l").header.revision - 1
    gets = [op_range(b"k%03d" % number, revision=old) for number in range(20)]
    request = pb.TxnRequest(success=[op_range(b"k", b"l", revision=old), *gets]).SerializeToString()
    raw, stream = begun(inside, "/etcdserverpb.KV/Txn", request)
    with raw:
        client.compact(old + 1)
        responses = pb.TxnResponse.FromString(message_of(raw, stream)).responses
    assert [kv.value for one in responses for kv in one.response_range.kvs] == values * 2


def test_a_write_returns_the_values_that_it_has_deleted(inside: Inside, client: Client) -> None:
    values = fill(client)
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True))
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[op_range(b"k", b"l"), delete]))
    request = pb.TxnRequest(success=[op_put(b"other", b""), nested]).SerializeToString()
    raw, stream = begun(inside, "/etcdserverpb.KV/Txn", request)
    with raw:
        client.compact(client.range(b"other").header.revision)
        read, deleted = pb.TxnResponse.FromString(message_of(raw, stream)).responses[1].response_txn.responses
    assert [kv.value for kv in read.response_range.kvs] == values
    assert [kv.value for kv in deleted.response_delete_range.prev_kvs] == values
    assert deleted.response_delete_range.deleted == len(values)


def test_the_gateway_sends_json_as_the_client_reads(inside: Inside, client: Client) -> None:
    values = fill(client, 12, 1_000_000)  # more than the sockets hold
    with ExitStack() as stack:
        slow, stalled = (stack.enter_context(asked(inside.endpoint, "/v3/kv/range", AS_JSON)) for _ in "ab")
        with asked(inside.endpoint, "/v3/kv/range", AS_JSON):
            pass  # this client hangs up
        client.compact(client.delete(b"k", b"l").header.revision)
        answer = json.loads(slow.read())
        assert ([b64decode(kv["value"]) for kv in answer["kvs"]], answer["count"]) == (values, "12")
        inside.skip(limits.STALLED_RESPONSE_SECONDS + 1)
        wait_until(lambda: not is_compacting(inside), "the compaction")
        with pytest.raises((IncompleteRead, ConnectionError)):
            stalled.read()


def test_a_permission_is_checked_when_the_read_begins(tmp_path: Path) -> None:
    """As in etcd, which has built the whole response by then."""
    with running_inside(tmp_path, [SMALL, "--bcrypt-cost=4"]) as inside, Client(inside.endpoint) as client:
        values = fill(client)
        for name in ("root", "reader"):
            client.call(
                "etcdserverpb.Auth/UserAdd",
                pb.AuthUserAddRequest(name=name, password="p"),
                pb.AuthUserAddResponse,
            )
            client.call("etcdserverpb.Auth/RoleAdd", pb.AuthRoleAddRequest(name=name), pb.AuthRoleAddResponse)
            grant = pb.AuthUserGrantRoleRequest(user=name, role=name)
            client.call("etcdserverpb.Auth/UserGrantRole", grant, pb.AuthUserGrantRoleResponse)
        permit = pb.AuthRoleGrantPermissionRequest(
            name="reader", perm=auth_pb2.Permission(key=b"k", range_end=b"l")
        )
        client.call("etcdserverpb.Auth/RoleGrantPermission", permit, pb.AuthRoleGrantPermissionResponse)
        client.call("etcdserverpb.Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
        root, reader = (
            client.call(
                "etcdserverpb.Auth/Authenticate",
                pb.AuthenticateRequest(name=name, password="p"),
                pb.AuthenticateResponse,
            ).token
            for name in ("root", "reader")
        )
        raw, stream = begun(inside, token=reader)
        with raw:
            revoke = pb.AuthUserRevokeRoleRequest(name="reader", role="reader").SerializeToString()
            assert raw.status("/etcdserverpb.Auth/UserRevokeRole", prefixed(revoke), {"token": root})[0] == 0
            assert stream not in raw.ended
            assert values_of(raw, stream) == values
            again = raw.status(RANGE, prefixed(EVERYTHING.SerializeToString()), {"token": reader})
            assert again[0] == errors.PERMISSION_DENIED


def anonymous_bytes(pid: int) -> int:
    found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found
    return int(found[1]) << 10


def test_the_budget_holds_for_responses_that_are_larger(start_member, connect) -> None:
    member = start_member(process.kvorum(), flags=[SMALL])
    client = connect(member)
    values = fill(client, 40, 1_000_000)
    idle, samples, over = anonymous_bytes(member.pid), [], threading.Event()

    def sample() -> None:
        while not over.wait(0.005):
            samples.append(anonymous_bytes(member.pid))

    def listed(**fields: object) -> list[bytes]:
        with Client(member.endpoint) as own:
            return [kv.value[-3:] for kv in own.range(b"k", b"l", **fields).kvs]

    ends = [value[-3:] for value in values]
    by_value = {"sort_target": "VALUE", "sort_order": "ASCEND"}
    cases = [
        ({}, ends),
        ({"sort_order": "DESCEND", "limit": 35}, ends[::-1][:35]),
        ({"sort_target": "MOD", "sort_order": "DESCEND"}, ends[::-1]),
        (by_value, sorted(ends)),
        ({**by_value, "limit": 35}, sorted(ends)[:35]),
    ]
    with ThreadPoolExecutor(1 + len(cases)) as threads, ExitStack() as stack:
        threads.submit(sample)
        stack.callback(over.set)
        for _ in range(4):  # these never read
            raw = stack.enter_context(RawClient(member.client_port))
            raw.request(RANGE, prefixed(EVERYTHING.SerializeToString()))
        running = [threads.submit(listed, **fields) for fields, _ in cases]
        assert [one.result() for one in running] == [expected for _, expected in cases]
        assert len(ask(member.endpoint, "/v3/kv/range", AS_JSON)[1]["kvs"]) == len(values)
        with dialled(member.endpoint, "/v3/kv/range", max_size=None) as websocket:
            say(websocket, AS_JSON)
            assert [b64decode(kv["value"]) for kv in hear(websocket)["kvs"]] == values
        (chunk,) = client.range_stream(b"k", b"l", sort_target="MOD")
        assert len(chunk.range_response.kvs) == len(values)
        assert [kv.value for kv in client.delete(b"k", b"l", prev_kv=True).prev_kvs] == values
    assert max(samples) - idle < 32 * MIB
    assert not any(pool_metric(member.url, "closed_connections_total").values())
