"""A large response waits in the spool, so it needs little memory, and nothing waits for its client."""

import json
import re
import threading
from base64 import b64decode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.proto import auth_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.features.gateway.test_gateway import ask, asked, b64
from tests.features.gateway.test_websocket import dialled, hear, say
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client, op_put, op_range
from tests.support.inside import Inside, running_inside
from tests.support.memory import pool_metric
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.memory]

MIB: Final = 1 << 20
SMALL: Final = f"--memory-budget-bytes={32 * MIB}"
RANGE: Final = "/etcdserverpb.KV/Range"
STREAM: Final = "/etcdserverpb.KV/RangeStream"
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
    wait_until(lambda: not spooled(inside), "an empty spool")
    wait_until(lambda: not inside.call(lambda: inside.node.memory.responses.used), "an empty pool")


def fill(client: Client, count: int = 20, size: int = 120_000) -> list[bytes]:
    """Replace all keys. The values differ at their ends, and are not in the order of their keys."""
    client.delete(b"k", b"l")
    values = [bytes(size) + b"%03d" % (number * 7 % count) for number in range(count)]
    for number, value in enumerate(values):
        client.put(b"k%03d" % number, value)
    return values


def spooled(inside: Inside) -> int:
    spool = inside.node.reader.spool
    return inside.call(lambda: spool.used_bytes + spool.memory_bytes + spool.reserved_bytes)


def begun(inside: Inside, method: str = RANGE, request: bytes = b"", **fields: str) -> tuple[RawClient, int]:
    """Begin a call, and read only the first bytes of its response."""
    raw = RawClient(int(inside.endpoint.rpartition(":")[2]))
    stream = raw.request(method, prefixed(request or EVERYTHING.SerializeToString()), fields)
    while stream not in raw.headers:
        raw.pump()
    assert spooled(inside), "the rest of the response is in the spool"
    return raw, stream


def message_of(raw: RawClient, stream: int) -> bytes:
    assert raw.finish(stream)["grpc-status"] == "0"
    body = raw.bodies[stream]
    assert int.from_bytes(body[:5]) == len(body) - 5
    return body[5:]


def values_of(raw: RawClient, stream: int) -> list[bytes]:
    return [kv.value for kv in pb.RangeResponse.FromString(message_of(raw, stream)).kvs]


def streamed_values_of(raw: RawClient, stream: int) -> list[bytes]:
    assert raw.finish(stream)["grpc-status"] == "0"
    body, merged = raw.bodies[stream], pb.RangeStreamResponse()
    while body:
        end = 5 + int.from_bytes(body[:5])
        merged.MergeFromString(body[5:end])
        body = body[end:]
    return [kv.value for kv in merged.range_response.kvs]


both_methods = pytest.mark.parametrize(("method", "read"), [(RANGE, values_of), (STREAM, streamed_values_of)])


def erase(client: Client) -> None:
    """Return when the database has no trace of the keys."""
    client.delete(b"k", b"l")
    compaction = pb.CompactionRequest(revision=client.put(b"other", b"").header.revision, physical=True)
    client.call("etcdserverpb.KV/Compact", compaction, pb.CompactionResponse)


@both_methods
def test_compaction_and_defragmentation_neither_wait_for_a_response_nor_change_it(
    inside, client, method, read
):
    values = fill(client, 30)
    raw, stream = begun(inside, method)
    with raw:
        erase(client)
        client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        assert read(raw, stream) == values


def test_a_backup_that_is_not_read_holds_nothing_back(inside, client):
    fill(client)
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        stream = raw.request("/etcdserverpb.Maintenance/Snapshot", prefixed(b""))
        while stream not in raw.headers:
            raw.pump()
        erase(client)
        client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        assert raw.finish(stream)["grpc-status"] == "0"
        assert len(raw.bodies[stream]) > 2 * MIB


def test_puts_return_their_previous_values_from_the_spool(inside, client):
    values = fill(client, 4, 1_200_000)
    puts = [pb.PutRequest(key=b"k%03d" % number, prev_kv=True) for number in range(4)]
    raw, stream = begun(inside, "/etcdserverpb.KV/Put", puts[0].SerializeToString())
    with raw:
        assert pb.PutResponse.FromString(message_of(raw, stream)).prev_kv.value == values[0]
    request = pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts[1:]])
    raw, stream = begun(inside, "/etcdserverpb.KV/Txn", request.SerializeToString())
    with raw:
        erase(client)
        responses = pb.TxnResponse.FromString(message_of(raw, stream)).responses
    assert [one.response_put.prev_kv.value for one in responses] == values[1:]


def test_the_keys_of_a_lease_wait_in_the_spool(inside, client):
    client.grant(1000, 7)
    keys = [b"k%03d" % number + bytes(100_000) for number in range(30)]
    for key in keys:
        client.put(key, b"", lease=7)
    request = pb.LeaseTimeToLiveRequest(ID=7, keys=True).SerializeToString()
    raw, stream = begun(inside, "/etcdserverpb.Lease/LeaseTimeToLive", request)
    with raw:
        erase(client)
        assert pb.LeaseTimeToLiveResponse.FromString(message_of(raw, stream)).keys == keys


@pytest.mark.parametrize(
    ("limit", "size", "cause"),
    [("SPOOL_BYTES", 3 * MIB, "unread responses"), ("LOW_DISK_BYTES", 1 << 60, "disk is nearly full")],
)
def test_without_space_a_call_is_refused_before_its_first_byte_and_its_effect(
    inside, client, monkeypatch, limit, size, cause
):
    values = fill(client, 50)
    monkeypatch.setattr(limits, "SPOOL_DATABASES", 0)
    monkeypatch.setattr(limits, "LOW_DISK_SHARE", 1)
    monkeypatch.setattr(limits, limit, size)
    puts = [op_put(b"k%03d" % number, b"", prev_kv=True) for number in range(50)]
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        for method, request in (
            ("Range", EVERYTHING),
            ("RangeStream", EVERYTHING),
            ("DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True)),
            ("Txn", pb.TxnRequest(success=[op_range(b"k", b"l")])),
            ("Txn", pb.TxnRequest(success=[op_put(b"k", b""), op_range(b"k", b"l")])),
            ("Txn", pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest(success=puts))])),
        ):
            stream = raw.request(f"/etcdserverpb.KV/{method}", prefixed(request.SerializeToString()))
            status = raw.finish(stream)
            assert int(status["grpc-status"]) == errors.RESOURCE_EXHAUSTED
            assert cause in status["grpc-message"]
            assert not raw.bodies.get(stream)
            assert not spooled(inside)
    assert cause in ask(inside.endpoint, "/v3/kv/deleterange", {**AS_JSON, "prev_kv": True})[1]["message"]
    assert client.delete(b"k000", b"k001", prev_kv=True).prev_kvs[0].value == values[0]
    monkeypatch.undo()
    assert [kv.value for kv in client.range(b"k", b"l").kvs] == values[1:]


@pytest.fixture
def low_disk(monkeypatch):
    monkeypatch.setattr(limits, "LOW_DISK_SHARE", 1)
    monkeypatch.setattr(limits, "LOW_DISK_BYTES", 1 << 60)


def waiting_for_room(inside: Inside) -> int:
    return inside.call(lambda: len(inside.node.reader.long_reads._without_room))


@pytest.mark.usefixtures("low_disk")
def test_on_a_low_disk_responses_take_turns_in_memory(inside, client):
    values = fill(client, 30)
    first, unread = begun(inside)
    with first, RawClient(int(inside.endpoint.rpartition(":")[2])) as raw, ThreadPoolExecutor() as pool:
        stream = raw.request(STREAM, prefixed(EVERYTHING.SerializeToString()))
        streamed = pool.submit(streamed_values_of, raw, stream)
        reads = [pool.submit(client.range, b"k", b"l") for _ in range(3)]
        wait_until(lambda: waiting_for_room(inside) == 4, "all calls wait")
        assert not inside.call(lambda: inside.node.reader.spool.file_bytes)
        assert [kv.value for kv in pb.RangeResponse.FromString(message_of(first, unread)).kvs] == values
        assert streamed.result() == values
        assert all([kv.value for kv in read.result().kvs] == values for read in reads)


@pytest.mark.usefixtures("low_disk")
def test_a_write_waits_for_room_until_its_deadline_and_then_has_no_effect(inside, client):
    values = fill(client, 30)
    delete = prefixed(pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True).SerializeToString())
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        with begun(inside)[0]:
            expiring = raw.request("/etcdserverpb.KV/DeleteRange", delete, {"grpc-timeout": "20S"})
            patient = raw.request("/etcdserverpb.KV/DeleteRange", delete)
            wait_until(lambda: waiting_for_room(inside) == 2, "both calls wait")
            inside.skip(21)
            assert int(raw.finish(expiring)["grpc-status"]) == errors.DEADLINE_EXCEEDED
            assert waiting_for_room(inside) == 1
        assert [
            kv.value for kv in pb.DeleteRangeResponse.FromString(message_of(raw, patient)).prev_kvs
        ] == values


@pytest.mark.parametrize("size", [10_000, 120_000])
def test_applied_deletes_are_not_refused_on_a_full_connection(inside, client, monkeypatch, size):
    values = fill(client, 20, size)
    monkeypatch.setattr(limits, "MAX_UNSENT_BYTES", 0)
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        deletes = [pb.DeleteRangeRequest(key=b"k%03d" % number, prev_kv=True) for number in range(20)]
        streams = [
            raw.add("/etcdserverpb.KV/DeleteRange", prefixed(one.SerializeToString())) for one in deletes
        ]
        raw.flush()  # in one write, because a request that arrives after the first answers would be deferred
        wait_until(lambda: not client.range(b"k", b"k007", count_only=True).count, "a full window")
        responses = [pb.DeleteRangeResponse.FromString(message_of(raw, one)) for one in streams]
    assert [one.prev_kvs[0].value for one in responses] == values


@pytest.mark.parametrize("method", [RANGE, STREAM])
def test_a_low_disk_ends_an_unread_response_and_is_reported(inside, client, monkeypatch, method):
    def reported() -> str:
        problems = inside.call(inside.node.problems.current)
        return "".join(one.cause for one in problems if one.kind == "response-space")

    fill(client, 50)
    raw, stream = begun(inside, method)
    with raw:
        monkeypatch.setattr(limits, "LOW_DISK_SHARE", 1)
        monkeypatch.setattr(limits, "LOW_DISK_BYTES", 1 << 60)
        wait_until(lambda: "dropped" in reported(), "the problem")
        assert not inside.call(lambda: inside.node.reader.spool.file_bytes)
        assert re.search("not read for .* disk is nearly full", raw.finish(stream)["grpc-message"])
    inside.skip(61)
    wait_until(lambda: not reported(), "the end of the problem")


def test_the_unread_streams_of_a_connection_leave_space_for_others(inside, client, monkeypatch):
    values = fill(client, 30)
    monkeypatch.setattr(limits, "MAX_UNSENT_BYTES", MIB)
    monkeypatch.setattr(limits, "SPOOL_DATABASES", 0)
    monkeypatch.setattr(limits, "SPOOL_BYTES", 12 * MIB)
    raw, first = begun(inside, STREAM)
    with raw:
        streams = [first] + [raw.request(STREAM, prefixed(EVERYTHING.SerializeToString())) for _ in range(6)]
        assert client.range(b"k", b"l").count == len(values)
        assert all(streamed_values_of(raw, stream) == values for stream in streams)


@pytest.mark.parametrize("method", [RANGE, STREAM])
@pytest.mark.parametrize("end", ["reset", "deadline", "disconnect"])
def test_a_call_that_ends_releases_its_space(inside: Inside, client: Client, method: str, end: str) -> None:
    fill(client)
    raw, stream = begun(inside, method, **{"grpc-timeout": "40S"})
    with raw:
        if end == "reset":
            raw.h2.reset_stream(stream)
            raw.flush()
        elif end == "deadline":
            inside.skip(41)
        else:
            raw.socket.close()
        wait_until(lambda: not spooled(inside), "the release")


def test_other_calls_and_events_of_the_connection_do_not_wait_for_it(inside: Inside, client: Client) -> None:
    values = fill(client)
    raw, stream = begun(inside)
    with raw:
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"w")).SerializeToString()
        watch = raw.request("/etcdserverpb.Watch/Watch", prefixed(create), ended=False)
        while watch not in raw.bodies:
            raw.pump()
        put = pb.PutRequest(key=b"w", value=b"an event").SerializeToString()
        write = raw.request("/etcdserverpb.KV/Put", prefixed(put))
        # A congested connection begins a call only as its client reads. But nothing is read during the
        # sync, which can take longer than the rest of the response.
        while client.get(b"w") is None:
            if not inside.call(lambda: inside.node.proposer.proposals.has_unanswered):
                raw.pump()
        assert raw.finish(write)["grpc-status"] == "0"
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
        erase(client)
        responses = pb.TxnResponse.FromString(message_of(raw, stream)).responses
    assert [kv.value for one in responses for kv in one.response_range.kvs] == values * 2


def test_a_write_returns_the_values_that_it_has_deleted(inside: Inside, client: Client) -> None:
    values = fill(client)
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True))
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[op_range(b"k", b"l"), delete]))
    request = pb.TxnRequest(success=[op_put(b"other", b""), nested]).SerializeToString()
    raw, stream = begun(inside, "/etcdserverpb.KV/Txn", request)
    with raw:
        erase(client)
        read, deleted = pb.TxnResponse.FromString(message_of(raw, stream)).responses[1].response_txn.responses
    assert [kv.value for kv in read.response_range.kvs] == values
    assert [kv.value for kv in deleted.response_delete_range.prev_kvs] == values
    assert deleted.response_delete_range.deleted == len(values)


def test_the_gateway_sends_json_as_the_client_reads(inside: Inside, client: Client) -> None:
    values = fill(client, 12, 1_000_000)  # more than the sockets hold
    with ExitStack() as stack:
        slow = stack.enter_context(asked(inside.endpoint, "/v3/kv/range", AS_JSON))
        with asked(inside.endpoint, "/v3/kv/range", AS_JSON):
            pass  # this client hangs up
        delete = stack.enter_context(
            asked(inside.endpoint, "/v3/kv/deleterange", {**AS_JSON, "prev_kv": True})
        )
        erase(client)
        answer = json.loads(slow.read())
        assert ([b64decode(kv["value"]) for kv in answer["kvs"]], answer["count"]) == (values, "12")
        assert [b64decode(kv["value"]) for kv in json.loads(delete.read())["prev_kvs"]] == values


@both_methods
def test_a_permission_is_checked_when_the_read_begins(tmp_path: Path, method, read) -> None:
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
        raw, stream = begun(inside, method, token=reader)
        with raw, RawClient(int(inside.endpoint.rpartition(":")[2])) as other:
            # While it waited for this write, ``raw`` would read the rest of the response.
            revoke = prefixed(pb.AuthUserRevokeRoleRequest(name="reader", role="reader").SerializeToString())
            assert other.status("/etcdserverpb.Auth/UserRevokeRole", revoke, {"token": root})[0] == 0
            again = other.status(RANGE, prefixed(EVERYTHING.SerializeToString()), {"token": reader})
            assert again[0] == errors.PERMISSION_DENIED
            assert spooled(inside), "the response has not been sent yet"
            inside.skip(2 * limits.SIMPLE_TOKEN_TTL_SECONDS)
            assert read(raw, stream) == values
            again = raw.status(RANGE, prefixed(EVERYTHING.SerializeToString()), {"token": reader})
            assert again[0] == errors.UNAUTHENTICATED


def anonymous_bytes(pid: int) -> int:
    found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found
    return int(found[1]) << 10


@pytest.mark.slow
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
