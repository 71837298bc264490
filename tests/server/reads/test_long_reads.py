"""Reads of many keys block no other request, and each sees a single revision."""

import asyncio
import socket
import threading
import urllib.request
import weakref
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Any, Final

import pytest
from google.protobuf.message import Message
from h2.events import ResponseReceived

from kvorum import errors
from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as epb
from kvorum.proto.lease_pb2 import LeaseInternalRequest, LeaseInternalResponse
from kvorum.runtime import scheduler
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.scheduler import SHARES
from kvorum.server.reads.long_reads import (
    SHORT_READ_STEPS,
    LongReads,
)
from kvorum.state.apply import range as ranges
from kvorum.state.apply.decode import range_of
from kvorum.state.apply.range import STEP_KEYS
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support.client import Client, op_delete, op_put, op_range, refused_with
from tests.support.counting.turns import MB, watched_turns
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.lanes import most_steps, one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

KEYS: Final = 20_000
ORDER: Final = pb.RangeRequest.SortOrder
TARGET: Final = pb.RangeRequest.SortTarget
BIG: Final[dict[str, dict[str, Any]]] = {
    "everything": {},
    "keys": {"keys_only": True},
    "by value, one": {"sort_target": TARGET.VALUE, "sort_order": ORDER.ASCEND, "limit": 1},
    "newest first": {"sort_target": TARGET.MOD, "sort_order": ORDER.DESCEND},
    "nothing within bounds": {"min_mod_revision": 1 << 40},
    "an old revision": {"revision": KEYS // 128 // 2},
    "a count at an old revision": {"revision": KEYS // 128 // 2, "count_only": True},
}


def _filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    """A member with many keys; the value of key N is N."""
    with running_inside(tmp_path_factory.mktemp("long-reads")) as inside, Client(inside.endpoint) as client:
        for first in range(0, KEYS, 128):
            numbers = range(first, min(first + 128, KEYS))
            client.txn(success=[op_put(b"k/%06d" % number, b"%06d" % number) for number in numbers])
        yield inside


inside = pytest.fixture(_filled, name="inside", scope="module")
untouched = pytest.fixture(_filled, name="untouched")
"""Without the keys that other tests have deleted, which a read at an old revision must skip."""


def slow_down_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pause after each step, so that a read of all keys takes long on a fast machine too."""
    one_step_a_turn(monkeypatch, "long", rest_turns=10**9)
    monkeypatch.setattr(scheduler, "REST_SECONDS", 0.01)


@pytest.mark.interpreted
@pytest.mark.parametrize("fields", BIG.values(), ids=BIG)
def test_a_long_read_does_not_block_the_loop(inside: Inside, fields: dict[str, Any]) -> None:
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        client.range(b"k", b"l", **fields)
    turns.check(calls=30_000)


@pytest.mark.parametrize(("seconds", "distance"), [(1000.0, 1 + SHARES["long"].rest_turns), (0.0, 1)])
def test_other_work_gets_loop_turns_between_steps(
    monkeypatch: pytest.MonkeyPatch, seconds: float, distance: int
) -> None:
    """The pause ends early on a member whose turns are long."""
    monkeypatch.setattr(scheduler, "REST_SECONDS", seconds)
    turn = 0
    turns_with_steps = set()

    def steps() -> Steps[None]:
        for _ in range(10 * most_steps("long")):
            turns_with_steps.add(turn)
            yield

    async def read() -> None:
        nonlocal turn
        reads = LongReads(asyncio.get_running_loop(), MemoryBudget(), lambda: 0)
        reading = asyncio.ensure_future(reads.finish("client", steps))
        while not reading.done():
            turn += 1
            await asyncio.sleep(0)

    asyncio.run(read())
    assert {later - earlier for earlier, later in pairwise(sorted(turns_with_steps)[1:])} == {distance}


def test_a_cancelled_read_leaves_its_queue_at_once() -> None:
    """Behind thousands of others it would wait for hours, and no limit would count it."""

    def endless() -> Steps[None]:
        while True:
            yield

    async def read() -> None:
        reads = LongReads(asyncio.get_running_loop(), MemoryBudget(), lambda: 0)
        begins = [partial(endless) for _ in range(500)]
        tasks = [asyncio.ensure_future(reads.finish("client", begin)) for begin in begins]
        kept = weakref.WeakSet(begins[10:])
        for _ in range(3):
            await asyncio.sleep(0)
        for task in tasks[10:]:
            task.cancel()
        await asyncio.wait(tasks[10:])
        del begins[10:], tasks[10:], task
        await asyncio.sleep(0)
        assert not kept
        reads.stop()
        await asyncio.gather(*tasks, return_exceptions=True)

    asyncio.run(read())


def test_a_reset_call_leaves_the_queue_of_long_reads(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_down_reads(monkeypatch)
    reads = inside.node.background_jobs.reads
    queues = reads._new, reads._short.waiting, reads._long.waiting

    def waiting() -> int:
        return inside.call(lambda: sum(len(queue) for some in queues for queue in some.queues.values()))

    request = pb.RangeRequest(key=b"k", range_end=b"l", **BIG["by value, one"]).SerializeToString()
    with Client(inside.endpoint) as client:
        ask = client.channel.unary_unary("/etcdserverpb.KV/Range")
        calls = [ask.future(request) for _ in range(400)]
        wait_until(lambda: waiting() > 300, "the calls")
        for call in calls[200:]:
            call.cancel()
        wait_until(lambda: waiting() <= 200, "the end of the cancelled calls")
        assert sum(not call.done() for call in calls) > 100


def test_a_short_read_does_not_wait_for_the_end_of_long_ones() -> None:
    steps_run = 0

    def steps(number: int) -> Steps[None]:
        nonlocal steps_run
        while number > 0:
            number -= 1
            steps_run += 1
            yield

    async def read() -> None:
        reads = LongReads(asyncio.get_running_loop(), MemoryBudget(), lambda: 0)
        others = [asyncio.ensure_future(reads.finish(client, partial(steps, 10_000))) for client in range(50)]
        await asyncio.sleep(0)
        await reads.finish("client", partial(steps, SHORT_READ_STEPS - 1))
        reads.stop()
        await asyncio.gather(*others, return_exceptions=True)

    asyncio.run(read())
    # Each of the others has at most as many steps before it counts as long, and the long ones have as many.
    assert steps_run < 51 * (SHORT_READ_STEPS + 1) * 2


def test_a_read_does_not_wait_for_all_reads_of_another_client() -> None:
    begun = 0

    def count() -> Steps[None]:
        nonlocal begun
        begun += 1
        yield from ()

    async def read() -> None:
        reads = LongReads(asyncio.get_running_loop(), MemoryBudget(), lambda: 0)
        number = 10 * most_steps("requests")
        others = [asyncio.ensure_future(reads.finish("other", count)) for _ in range(number)]
        await asyncio.sleep(0)
        await reads.finish("client", count)
        assert begun <= 3 * most_steps("requests")
        await asyncio.gather(*others)

    asyncio.run(read())


@pytest.mark.interpreted
def test_an_election_among_all_keys_does_not_block_the_loop(inside: Inside) -> None:
    """Its leader is the oldest of all keys with the election's prefix."""
    request = epb.LeaderRequest(name=b"k")
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        leader = client.channel.unary_unary(
            "/v3electionpb.Election/Leader",
            request_serializer=epb.LeaderRequest.SerializeToString,
            response_deserializer=epb.LeaderResponse.FromString,
        )(request)
        observed = client.channel.unary_stream(
            "/v3electionpb.Election/Observe",
            request_serializer=epb.LeaderRequest.SerializeToString,
            response_deserializer=epb.LeaderResponse.FromString,
        )(request)
        assert next(observed).kv == leader.kv
        assert leader.kv.key == b"k/000000"
        observed.cancel()
    turns.check(calls=30_000)


def test_an_observer_of_a_large_election_is_answered_between_writes(inside: Inside) -> None:
    """A candidate changes its value all the time, while the member looks for the oldest candidate."""
    ended = threading.Event()

    def write() -> None:
        with Client(inside.endpoint) as writer:
            while not ended.is_set():
                writer.put(b"k/000001", b"000001")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        with Client(inside.endpoint) as client:
            observed = client.channel.unary_stream(
                "/v3electionpb.Election/Observe",
                request_serializer=epb.LeaderRequest.SerializeToString,
                response_deserializer=epb.LeaderResponse.FromString,
            )(epb.LeaderRequest(name=b"k"), timeout=WAIT_SECONDS)
            assert next(observed).kv.key == b"k/000000"
    finally:
        ended.set()
        thread.join()


def test_a_long_read_sees_one_revision(inside: Inside) -> None:
    """Writes continue between its steps, and a compaction covers the revision that it reads."""
    over = threading.Event()

    def write() -> None:
        with Client(inside.endpoint) as writer:
            number = 0
            while not over.is_set():
                number += 1
                revision = writer.txn(
                    success=[
                        op_put(b"k/%06d" % (number * 7919 % KEYS), b"new"),
                        op_delete(b"k/%06d" % (number * 104729 % KEYS)),
                        op_put(b"pairs/a", b"%d" % number),
                        op_put(b"pairs/z", b"%d" % number),
                    ]
                ).header.revision
                if number % 10 == 0:
                    writer.compact(revision)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        with Client(inside.endpoint) as client:
            for _ in range(5):
                found = client.range(b"k", b"q")
                assert found.count == len(found.kvs)
                assert max(kv.mod_revision for kv in found.kvs) <= found.header.revision
                values = {kv.value for kv in found.kvs if kv.key.startswith(b"pairs/")}
                assert len(values) <= 1, "two halves of different revisions"
                keys = [kv.key for kv in found.kvs]
                assert keys == sorted(keys)
    finally:
        over.set()
        thread.join()


def test_a_read_ends_when_its_call_is_cancelled(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_down_reads(monkeypatch)
    with Client(inside.endpoint) as client:
        client.timeout_seconds = 0.02
        for _ in range(5):
            with pytest.raises(Exception, match=r"(?i)deadline.exceeded"):
                client.range(b"k", b"l", sort_target=TARGET.VALUE, sort_order=ORDER.DESCEND)
    pinned = []

    def look() -> bool:
        """Take turns with the steps of the reads. A cancelled read ends at its next one."""
        pinned.append(bool(inside.node.store.compactions.pins))
        return pinned[-1]

    inside.call(lambda: scheduler.scheduler_of(inside.loop).long.later(look, look))
    wait_until(lambda: False in pinned, "the end of the reads")
    assert len(pinned) < 10 < KEYS // STEP_KEYS


@pytest.mark.interpreted
def test_a_client_that_does_not_read_gets_one_large_response_at_a_time(inside: Inside) -> None:
    """Its other calls wait, because all responses together would not fit into memory."""
    answered = 0
    port = int(inside.endpoint.rpartition(":")[2])
    with Client(inside.endpoint) as client, RawClient(port) as silent:
        for number in range(100):
            client.put(b"big/%d" % number, bytes(100_000))
        request = pb.RangeRequest(key=b"big/", range_end=b"big0").SerializeToString()

        headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/etcdserverpb.KV/Range"),
            (":authority", "test"),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
        ]
        for _ in range(50):
            stream_id = silent.h2.get_next_available_stream_id()
            silent.h2.send_headers(stream_id, headers)
            silent.h2.send_data(stream_id, prefixed(request), end_stream=True)
        with watched_turns(inside) as turns:
            silent.flush()  # sends all requests at once
            for _ in range(5):  # alternates with the other client
                assert len(client.range(b"big/", b"big0").kvs) == 100
        silent.socket.setblocking(False)
        with suppress(BlockingIOError):
            while data := silent.socket.recv(1 << 20):
                events = silent.h2.receive_data(data)
                answered += sum(isinstance(event, ResponseReceived) for event in events)
        client.delete(b"big/", b"big0")
    assert answered == 1
    turns.check(size=20 * MB)


def test_gets_wait_until_their_client_reads(inside: Inside) -> None:
    """Otherwise the linearizable reads of other clients would wait until all answers are built."""
    request = prefixed(pb.RangeRequest(key=b"big").SerializeToString())
    with Client(inside.endpoint) as client, RawClient(int(inside.endpoint.rpartition(":")[2])) as slow:
        client.put(b"big", bytes(100_000))
        before = inside.call(lambda: inside.node.store.counters.ranges)
        streams = [slow.add("/etcdserverpb.KV/Range", request) for _ in range(30)]
        slow.flush()
        wait_until(lambda: inside.call(lambda: inside.node.store.counters.ranges) > before)
        client.get(b"another")
        # Some responses fit into the buffer.
        assert inside.call(lambda: inside.node.store.counters.ranges) < before + 10
        assert all(slow.finish(stream)["grpc-status"] == "0" for stream in streams)
        client.delete(b"big")


def test_a_page_needs_one_step(untouched: Inside) -> None:
    """Clients that page through all keys use the revision of the first page."""
    with Client(untouched.endpoint) as client:
        revision = client.put(b"later", b"").header.revision - 1

    def steps(**fields: Any) -> int:
        request = pb.RangeRequest(key=b"k", range_end=b"l", limit=500, **fields)
        return sum(1 for _ in ranges.execute_in_steps(untouched.node.reader.view(), range_of(request)))

    newest = {"sort_target": TARGET.KEY, "sort_order": ORDER.DESCEND}
    for fields in ({}, {"revision": revision}, {"keys_only": True}, newest):
        assert untouched.call(partial(steps, **fields)) == 0


@pytest.mark.interpreted
def test_a_stream_of_ranges_alternates_with_others(inside: Inside) -> None:
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        parts = client.range_stream(b"k", b"l")
    assert sum(len(part.range_response.kvs) for part in parts) == parts[-1].range_response.count
    turns.check()


def test_a_stream_of_ranges_has_no_large_chunk_after_many_short_keys(inside: Inside) -> None:
    with Client(inside.endpoint) as client:
        for first in range(0, 1280, 128):
            client.txn(success=[op_put(b"r/%04d" % number, b"") for number in range(first, first + 128)])
        for number in range(1280, 1310):
            client.put(b"r/%04d" % number, bytes(1_000_000))
        names = [b"r/%04d" % number for number in range(1310)]
        for limit, has_more in ((0, False), (1300, True), (1310, False)):
            parts = [part.range_response for part in client.range_stream(b"r", b"s", limit=limit)]
            assert max(part.ByteSize() for part in parts) < 10_000_000
            assert [kv.key for part in parts for kv in part.kvs] == names[: limit or 1310]
            assert [part.more for part in parts] == [False] * (len(parts) - 1) + [has_more]
            assert parts[-1].count == 1310
        client.delete(b"r", b"s")


def test_a_transaction_does_not_read_more_than_can_be_sent(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What it writes is written all the same, as in etcd."""
    monkeypatch.setattr(limits, "MAX_SEND_BYTES", 1_000_000)
    ranges_before = inside.call(lambda: inside.node.store.counters.ranges)
    with Client(inside.endpoint) as client:
        with pytest.raises(Exception, match="trying to send message larger than max"):
            client.txn(success=[op_put(b"written", b""), *[op_range(b"k", b"l")] * 20])
        assert inside.call(lambda: inside.node.store.counters.ranges) - ranges_before < 10
        assert client.get(b"written") == b""


def test_a_delayed_time_to_live_outlasts_the_leadership(inside: Inside) -> None:
    """The TTL was read while the member led, and every member has the keys."""
    port = int(inside.endpoint.rpartition(":")[2])
    lessor = inside.node.lessor
    with Client(inside.endpoint) as client, RawClient(port) as slow:
        client.grant(600, 7)
        for first in range(0, 2 * STEP_KEYS, 128):
            client.txn(
                success=[op_put(b"mine/%d" % number, b"", lease=7) for number in range(first, first + 128)]
            )
        client.txn(success=[op_put(b"big/%d" % number, bytes(100_000)) for number in range(9)])
        assert slow.status("/etcdserverpb.Maintenance/Status", prefixed(b"")) == (0, "")
        # Both calls start together, and the response to the first one fills the client's window.
        range_ = prefixed(pb.RangeRequest(key=b"big/", range_end=b"big0").SerializeToString())
        look = prefixed(pb.LeaseTimeToLiveRequest(ID=7, keys=True).SerializeToString())
        slow.add("/etcdserverpb.KV/Range", range_)
        looking = slow.add("/etcdserverpb.Lease/LeaseTimeToLive", look)
        slow.flush()
        assert slow.socket.recv(50_000, socket.MSG_PEEK | socket.MSG_WAITALL)
        inside.call(lessor.demote)
        try:
            told = slow.finish(looking)
        finally:
            inside.call(lambda: lessor.promote(1.0, inside.node.leases.clock.time()))
        client.revoke(7)
        client.delete(b"big/", b"big0")
    assert int(told["grpc-status"]) == errors.OK


@pytest.mark.interpreted
@pytest.mark.parametrize(("number", "size"), [(30_000, 0), (20, 1_000_000)])
def test_a_followers_request_for_a_lease_with_many_keys_does_not_block(
    inside: Inside, number: int, size: int
) -> None:
    node = inside.node
    request = LeaseInternalRequest(LeaseTimeToLiveRequest=pb.LeaseTimeToLiveRequest(ID=8, keys=True))
    keys = [b"%d" % (at * 7919 % 30_000) + bytes(size) for at in range(number)]
    (url,) = node.cluster.members[node.position.member_id].peer_urls

    def attach() -> None:
        for key in keys:
            node.lessor.attach(key, 8)

    def detach() -> None:
        for key in keys:
            node.lessor.detach(key)

    with Client(inside.endpoint) as client:
        client.grant(600, 8)
        inside.call(attach)
        with watched_turns(inside) as turns:
            asked = urllib.request.Request(f"{url}/leases/internal", request.SerializeToString())
            with urllib.request.urlopen(asked, timeout=WAIT_SECONDS) as answer:
                body = answer.read()
        inside.call(detach)
        client.revoke(8)
    turns.check(size=16 * MB)
    lease = LeaseInternalResponse.FromString(body).LeaseTimeToLiveResponse
    assert (lease.ID, lease.grantedTTL, list(lease.keys)) == (8, 600, sorted(keys))


def test_long_requests_of_waiting_reads_have_a_bound(inside: Inside) -> None:
    """Thousands of reads may wait for their turn, and each may have a long key."""
    everything = pb.RangeRequest(key=b"\0", range_end=b"\xff" * 1_000_000, serializable=True, limit=1)
    everything.sort_target, everything.sort_order = TARGET.VALUE, ORDER.ASCEND
    requests: list[tuple[str, Message]] = [
        ("Range", everything),
        ("Txn", pb.TxnRequest(success=[pb.RequestOp(request_range=everything)])),
    ]
    pool = inside.node.memory.long_requests
    with Client(inside.endpoint) as client:
        for method, request in requests:
            stub = client.channel.unary_stream(f"/etcdserverpb.KV/{method}")
            with (
                pool.reserve(pool.limit - 500_000),
                refused_with(errors.ERR_REQUEST_TOO_MANY_REQUESTS()),
            ):
                list(stub(request.SerializeToString()))
            assert list(stub(request.SerializeToString()))
    with pool.reserve(pool.limit):
        pass  # no request is counted any more


def test_streams_that_are_not_read_count_only_against_their_connection(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They wait without a time limit, so they must not use up the room for the reads of others."""
    monkeypatch.setattr(inside.node.memory.long_requests, "limit", 15_000)
    end = b"\xff" * 10_000
    request = pb.RangeRequest(key=b"k", range_end=end, serializable=True).SerializeToString()
    connections = inside.member._ports.grpc.connections

    def held_bytes() -> int:
        return inside.call(lambda: sum(connection.held for connection in connections))

    with Client(inside.endpoint) as client, RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        for number in range(3):  # more than the buffers of a stream take
            client.put(b"k+%d" % number, bytes(1_000_000))
        stream = raw.request("/etcdserverpb.KV/RangeStream", prefixed(request))
        while stream not in raw.headers:
            raw.pump()
        assert client.txn(success=[op_range(end)]).succeeded
        assert held_bytes() >= len(request)
        assert raw.finish(stream)["grpc-status"] == "0"
        assert not held_bytes()
        client.delete(b"k+", b"k,")


def test_one_connection_gets_only_a_share_of_the_room_for_long_requests(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its reads wait behind each other, so they could keep that room for minutes."""
    monkeypatch.setattr(inside.node.memory.long_requests, "limit", 100_000)
    slow = pb.RangeRequest(key=b"k", range_end=b"\xff" * 10_000, serializable=True, limit=1)
    slow.sort_target, slow.sort_order = TARGET.VALUE, ORDER.ASCEND
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        for _ in range(2):  # the second time shows that finished reads count no longer
            calls = [raw.add("/etcdserverpb.KV/Range", prefixed(slow.SerializeToString())) for _ in range(3)]
            raw.flush()
            texts = [raw.finish(call).get("grpc-message", "") for call in calls]
            assert texts == ["", "", errors.ERR_REQUEST_TOO_MANY_REQUESTS.message]
