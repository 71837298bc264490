"""The memory budget: its size, its table, and the pools of a real member."""

import asyncio
import socket
from contextlib import ExitStack

import pytest
from grpc import insecure_channel

from kvorum.net.grpc.server import GrpcServer
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import LeaderRequest
from kvorum.runtime.memory import SHARES, ConnectionPool, MemoryBudget, default_budget
from kvorum.runtime.system.memory_limit import memory_limit
from kvorum.server.reads.long_reads import LongReads
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.net.http1.serving import serving
from tests.support import process
from tests.support.memory import budget_with, pool_metric
from tests.support.waiting import wait_until

MIB = 1 << 20
SMALL = f"--memory-budget-bytes={32 * MIB}"


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"memory.max": "1000\n"}, 1000),
        ("0::/a/b", {"a/b/memory.max": "max\n", "a/memory.max": "2000\n", "memory.max": "3000\n"}, 2000),
        ("5:cpu:/\n4:memory:/a\n0::/", {"memory/a/memory.limit_in_bytes": "4000\n"}, 4000),
        ("4:memory:/docker/id", {"memory/memory.limit_in_bytes": "5000\n"}, 5000),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712\n"}, None),
        ("0::/", {"memory.max": "max\n"}, None),
        ("nonsense", {}, None),
    ],
)
def test_the_limit_is_that_of_the_cgroup_or_the_machine(tmp_path, groups, files, expected):
    machine = memory_limit(tmp_path)
    files = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert memory_limit(tmp_path) == (expected or machine)


def test_the_default_budget_leaves_room_for_the_program():
    budgets = {limit: default_budget(limit * MIB) // MIB for limit in (96, 128, 256, 360, 4096)}
    assert budgets == {96: 24, 128: 32, 256: 110, 360: 180, 4096: 2048}


def test_the_shares_add_up_to_the_budget():
    assert sum(share.percent for share in SHARES.values()) == 100
    assert 1023 * MIB < sum(pool.limit for pool in MemoryBudget(1024 * MIB).pools.values()) <= 1024 * MIB


def test_pools_borrow_only_what_is_unused_and_keep_their_shares():
    memory = MemoryBudget(1000 * MIB)
    assert (memory.watchers.ceiling(), memory.calls.ceiling()) == (560 * MIB, 288 * MIB)
    memory.watchers.used = 550 * MIB
    assert not memory.watchers.is_full
    assert memory.calls.ceiling() == 90 * MIB
    for name in ("grpc_requests", "responses", "proposals", "calls"):
        memory.pools[name].used = memory.pools[name].limit
    assert memory.watchers.is_full
    assert memory.reads.has_room(40 * MIB)
    assert not memory.reads.has_room(40 * MIB + 1)


def test_only_one_connection_may_exceed_a_pool():
    class Connection:
        def abort(self):
            closed.append(self)

    closed, pool = [], ConnectionPool(100, lone_limit=1000)
    first, small, second = Connection(), Connection(), Connection()
    pool.note(first, 500)
    pool.note(small, 20)
    assert not closed
    pool.note(second, 400)
    assert closed == [first]
    pool.note(second, 1001)
    assert (closed, pool.used, pool.closed_total) == ([first, second], 20, 2)


def test_large_ranges_wait_for_each_other_while_their_pool_is_full():
    memory, used = budget_with(partial_responses=20), []

    def read():
        for _ in range(100):  # each step fetches one byte
            used.append(memory.partial_responses.used)
            yield
        return "done"

    async def run():
        reads = LongReads(asyncio.get_running_loop(), memory, lambda: len(used))
        return await asyncio.gather(*(reads.finish(client, read) for client in range(10)))

    assert asyncio.run(run()) == ["done"] * 10
    assert 99 <= max(used) <= 20 + 100 + 17, "the pool, one long read and one short read"
    assert (memory.partial_responses.used, memory.partial_responses.owners) == (0, {})


def test_a_tiny_budget_is_refused(start_member):
    with pytest.raises(process.MemberError, match="must be 0, or at least 33554432"):
        start_member(process.kvorum(), flags=["--memory-budget-bytes=256"])


@pytest.mark.slow
def test_a_lone_request_or_response_may_be_larger_than_the_budget(start_member, connect):
    client = connect(start_member(process.kvorum(), flags=[SMALL, f"--max-request-bytes={40 * MIB}"]))
    value = bytes(34 * MIB)
    client.put(b"a", value)
    client.put(b"b", b"small")
    assert [kv.value for kv in client.range(b"a", b"c").kvs] == [value, b"small"]


def test_a_client_that_hangs_is_closed_before_those_that_read(start_member, connect):
    member = start_member(process.kvorum(), flags=[SMALL, f"--max-request-bytes={17 * MIB}"])
    client = connect(member)
    client.put(b"half", bytes(8_000_000))  # the response for a single key is always in memory
    client.put(b"whole", bytes(16_000_000))
    with RawClient(member.client_port) as hanging:
        half = pb.RangeRequest(key=b"half")
        hanging.request("/etcdserverpb.KV/Range", prefixed(half.SerializeToString()))
        wait_until(lambda: pool_metric(member.url, "used_bytes")["responses"] > 0)
        assert len(client.get(b"whole")) == 16_000_000
        assert '"pool":"responses"' in member.wait_log("--memory-budget-bytes is too small")


@pytest.mark.long
def test_large_requests_of_many_connections_wait_for_their_windows():
    grpc = GrpcServer(memory=budget_with(grpc_requests=12 * MIB))
    grpc.unary("/test.Svc/Size", lambda call, message: call.reply(b"%d" % len(message)))
    with serving(grpc=grpc) as server, ExitStack() as stack:
        for _ in range(3):  # these get windows, and hang
            hanging = stack.enter_context(RawClient(server.port))
            hanging.request("/test.Svc/Size", prefixed(bytes(MIB))[:9000], ended=False)
        alone = [("grpc.use_local_subchannel_pool", 1)]
        channels = [
            stack.enter_context(insecure_channel(f"127.0.0.1:{server.port}", alone)) for _ in range(30)
        ]
        calls = [one.unary_unary("/test.Svc/Size").future(bytes(MIB), timeout=60) for one in channels]
        assert {call.result() for call in calls} == {b"%d" % MIB}
        calls = [
            one.unary_unary("/test.Svc/Size").future(bytes(MIB), timeout=60) for one in channels[:6] * 40
        ]
        assert {call.details() for call in calls if call.exception()} <= {"etcdserver: too many requests"}


def test_client_pools_are_empty_after_the_last_connection_has_closed(start_member, connect):
    member = start_member(process.kvorum(), flags=[SMALL])
    client = connect(member)

    def in_use():
        return {pool for pool, used in pool_metric(member.url, "used_bytes").items() if used} - {"raft_log"}

    def begin(method, request):
        raw = clients.enter_context(RawClient(member.client_port))
        raw.request(method, prefixed(request.SerializeToString()))
        return raw

    with ExitStack() as clients:
        watch = pb.WatchCreateRequest(key=b"k", range_end=b"l" * 5000, start_revision=1)
        begin("/etcdserverpb.Watch/Watch", pb.WatchRequest(create_request=watch))
        raw = begin("/v3electionpb.Election/Observe", LeaderRequest(name=b"k"))
        raw.request("/etcdserverpb.KV/Put", prefixed(bytes(9000))[:8000], ended=False)
        http = clients.enter_context(socket.create_connection(("127.0.0.1", member.client_port)))
        http.sendall(b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9000\r\n\r\n{")
        held = {"grpc_requests", "http_requests", "calls", "responses", "long_keys", "watchers"}
        held |= {"watch_queues", "watch_events", "election_values", "waiting_calls"}
        wait_until(lambda: client.put(b"k/1", bytes(200_000)) and in_use() >= held)
        for number in range(50):
            client.put(b"r%d" % number, bytes(100_000))
        for _ in range(6):
            begin("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"r", range_end=b"s" * 5000))
        client.put(b"large", bytes(1_500_000))
        for _ in range(18):
            begin("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"large"))
        wait_until(lambda: pool_metric(member.url, "closed_connections_total")["responses"] > 0)
    client.close()
    wait_until(lambda: not in_use())
    assert (
        pool_metric(member.url, "used_bytes")["raft_log"] < pool_metric(member.url, "limit_bytes")["raft_log"]
    )
