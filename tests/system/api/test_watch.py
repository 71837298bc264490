"""Watch over gRPC: requests and their answers, the content of responses, and the cost of watchers.

The events for a given history are tested in ``tests/state/watch``. These tests cover the service and its
streams.
"""

import asyncio
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from kvorum.errors import CANCELLED, INTERNAL
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import Event
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.clients.streams import Bidi, WatchCall, metric
from tests.support.inside import running_inside
from tests.support.process import Member
from tests.support.waiting import wait_until

LEADER = (("hasleader", "true"),)
FLAGS = ["--watch-progress-notify-interval=100ms"]
ONLY_AT_A_MEMBER = pytest.mark.parametrize("via", ["member"], indirect=True)


def test_create_and_cancel(client: Client) -> None:
    revision = client.put(b"create/a", b"1").header.revision
    with WatchCall(client, metadata=LEADER) as watch:
        created = watch.create(b"create/", b"create0")
        assert created == pb.WatchResponse(header=created.header, watch_id=0, created=True)
        assert created.header.revision == revision
        assert created.header.member_id == client.status().header.member_id
        assert watch.create(b"other", watch_id=7).watch_id == 7
        put = client.put(b"create/b", b"2").header
        told = watch.take()
        assert told.header == put
        assert (told.watch_id, told.fragment, told.compact_revision) == (0, False, 0)
        event = told.events[0]
        assert (event.type, event.kv.key, event.kv.value) == (Event.PUT, b"create/b", b"2")
        assert event.kv.mod_revision == put.revision
        watch.cancel(0)
        canceled = watch.take()
        assert canceled == pb.WatchResponse(header=canceled.header, watch_id=0, canceled=True)
        client.put(b"create/b", b"3")
        watch.nothing_before_progress()


def test_refused_requests(client: Client) -> None:
    """A refusal is part of the response, and the stream continues. Unknown requests get no answer."""
    with WatchCall(client) as watch:
        for range_end in (b"a", b"b"):
            refused = watch.create(b"b", range_end)
            assert (refused.watch_id, refused.canceled) == (-1, True)
            assert refused.cancel_reason == "mvcc: watcher range is empty"
        assert watch.create(b"b").watch_id == 0
        assert watch.create(b"b", watch_id=5).watch_id == 5
        twice = watch.create(b"b", watch_id=5)
        assert (twice.watch_id, twice.canceled) == (-1, True)
        assert twice.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
        watch.cancel(99)
        watch.send(pb.WatchRequest())
        watch.nothing_before_progress()


def test_an_invalid_request_ends_the_stream(client: Client) -> None:
    with Bidi(client, "etcdserverpb.Watch/Watch", pb.WatchResponse) as call:
        # The length of field 1 exceeds the message.
        call.send(pb.PutRequest(key=b"\xff" * 3))
        assert call.status()[0] == INTERNAL


def test_half_closing_does_not_end_the_watches(client: Client) -> None:
    with WatchCall(client) as watch:
        watch.create(b"half")
        watch.half_close()
        client.put(b"half", b"1")
        assert watch.take().events[0].kv.value == b"1"


@pytest.mark.long
def test_watches_of_many_small_streams_do_not_end_in_one_turn(tmp_path: Path) -> None:
    async def end_calls() -> None:
        hub = inside.node.watch_hub
        for stream in hub.streams:
            stream.caller.close(CANCELLED, "context canceled")
        while before := hub.watchers:
            await asyncio.sleep(0)
            assert before - hub.watchers <= 400

    with running_inside(tmp_path / "m") as inside, Client(inside.endpoint) as client, ExitStack() as stack:
        for _ in range(4):
            watch = stack.enter_context(WatchCall(client))
            for _ in range(120):
                watch.create(b"key")
        inside.run(end_calls())


@ONLY_AT_A_MEMBER
def test_cancelled_streams_leave_no_watchers(member: Member, client: Client) -> None:
    with WatchCall(client) as other:
        other.create(b"leave/other")
        with WatchCall(client) as watch:
            watch.create(b"leave")
            watch.create(b"leave/", b"leave0", start_revision=1 << 40)
            assert metric(member.url, "etcd_debugging_mvcc_watcher_total") == 3
            watch.close()
            assert watch.status()[0] == CANCELLED
        client.put(b"leave/other", b"")  # the cancellation precedes it on the same connection
        assert other.take().events
        assert metric(member.url, "etcd_debugging_mvcc_watcher_total") == 1
        assert metric(member.url, "etcd_debugging_mvcc_watch_stream_total") == 1


def test_from_the_past_with_previous_values_and_filters(client: Client) -> None:
    first = client.put(b"past", b"1").header.revision
    client.put(b"past", b"2")
    client.delete(b"past")
    last = client.put(b"past", b"3").header.revision
    everything = [(Event.PUT, b"1", b""), (Event.PUT, b"2", b"1"), (Event.DELETE, b"", b"2")]
    everything.append((Event.PUT, b"3", b""))

    def watched(**fields: Any) -> list[tuple[int, bytes, bytes]]:
        with WatchCall(client) as watch:
            watch.create(b"past", start_revision=first, **fields)
            response = watch.take()
            assert response.header.revision == last
            return [(event.type, event.kv.value, event.prev_kv.value) for event in response.events]

    assert watched(prev_kv=True) == everything
    assert watched() == [(kind, value, b"") for kind, value, _ in everything]
    assert watched(prev_kv=True, filters=[pb.WatchCreateRequest.NODELETE]) == [*everything[:2], everything[3]]
    assert watched(prev_kv=True, filters=[pb.WatchCreateRequest.NOPUT]) == [everything[2]]


def test_from_the_future(client: Client) -> None:
    revision = client.put(b"future", b"0").header.revision
    with WatchCall(client) as watch:
        watch.create(b"future", start_revision=revision + 2)
        client.put(b"future", b"1")
        client.put(b"future", b"2")
        assert [event.kv.value for event in watch.events(1)] == [b"2"]


def test_a_compacted_start_is_canceled_with_the_compact_revision(client: Client) -> None:
    old = client.put(b"compacted", b"1").header.revision
    client.put(b"compacted", b"2")
    last = client.put(b"compacted", b"3").header.revision
    client.compact(last)
    with WatchCall(client) as watch:
        watch.create(b"compacted", start_revision=old)
        canceled = watch.take()
        assert (canceled.canceled, canceled.compact_revision) == (True, last)
        assert (canceled.cancel_reason, canceled.header.revision) == ("", 0)
        watch.create(b"compacted", start_revision=last)
        assert watch.events(1)[0].kv.value == b"3"


def test_fragments(client: Client) -> None:
    """A response above the request limit is split between events, if the client allows it."""
    large = b"x" * 900_000
    first = client.put(b"fragment", large).header.revision
    client.put(b"fragment", large)
    with WatchCall(client) as watch:
        watch.create(b"fragment", start_revision=first, prev_kv=True, fragment=True)
        parts = [watch.take(), watch.take()]
        assert [part.fragment for part in parts] == [True, False]
        assert [len(part.events) for part in parts] == [1, 1]
        assert parts[0].header == parts[1].header
        watch.cancel(0)
        assert watch.take().canceled
        watch.create(b"fragment", start_revision=first, prev_kv=True)
        assert len(watch.take().events) == 2


def test_idle_watches_get_progress_responses(client: Client) -> None:
    """Only idle watches that asked for progress responses get them."""
    revision = client.put(b"elsewhere", b"").header.revision
    with WatchCall(client) as watch:
        watch.create(b"progress", watch_id=3, progress_notify=True)
        watch.create(b"silent", watch_id=4)
        for _ in range(2):
            told = watch.take()
            assert told == pb.WatchResponse(header=told.header, watch_id=3)
            assert told.header.revision >= revision


def test_events_of_many_streams_on_one_connection(client: Client) -> None:
    watches = [WatchCall(client) for _ in range(200)]
    try:
        for watch in watches:
            watch.create(b"many/", b"many0")
        client.txn(success=[op_put(b"many/%d" % n, b"") for n in range(5)])
        assert all(len(watch.take().events) == 5 for watch in watches)
    finally:
        for watch in watches:
            watch.close()


@pytest.mark.slow
def test_four_thousand_watchers_share_the_cost_of_an_event(tmp_path: Path) -> None:
    """An event is encoded once for all watchers. Watches of other keys cost nothing."""
    streams, each = 4, 1000
    with running_inside(tmp_path / "m.etcd") as inside, Client(inside.endpoint) as client:
        calls = [WatchCall(client) for _ in range(streams)]
        for call in calls:
            for _ in range(each):
                call.ask(b"shared/", b"shared0")
            for _ in range(each):
                assert call.take().created
        hub = inside.node.watch_hub
        before = inside.call(lambda: (hub.events_built, hub.events))
        client.txn(success=[op_put(b"shared/a", b"1"), op_put(b"shared/b", b"1"), op_put(b"other", b"1")])
        client.put(b"shared/a", b"2")
        for call in calls:
            responses = [call.take() for _ in range(2 * each)]
            assert sorted(response.watch_id for response in responses) == sorted([*range(each)] * 2)
            assert sum(len(response.events) for response in responses) == 3 * each
            call.close()
        after = inside.call(lambda: (hub.events_built, hub.events))
        assert after[0] - before[0] == 3
        assert after[1] - before[1] == 3 * streams * each


@pytest.mark.parametrize(("connections", "size"), [(100, 200_000), (600, 1)])
@pytest.mark.long
def test_an_event_reaches_many_connections_in_several_turns(
    tmp_path: Path, connections: int, size: int
) -> None:
    request = prefixed(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")).SerializeToString())
    sent: list[int] = []
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client, ExitStack() as stack:
        for _ in range(connections):
            raw = stack.enter_context(RawClient(int(inside.endpoint.rpartition(":")[2])))
            raw.request("/etcdserverpb.Watch/Watch", request, ended=False)
        counters = inside.member._ports.grpc.call_counters.methods["/etcdserverpb.Watch/Watch"]
        wait_until(lambda: counters.sent == connections, "the watches")

        def look() -> None:
            sent.append(counters.sent)
            if sent[-1] < 2 * connections:
                inside.loop.call_soon(look)

        inside.call(look)
        client.put(b"k", bytes(size))
        wait_until(lambda: sent[-1] == 2 * connections, "the events")
    assert max(later - earlier for earlier, later in pairwise(sent)) < 0.7 * connections


@pytest.mark.slow
@ONLY_AT_A_MEMBER
def test_a_slow_client_costs_only_its_queue_and_delays_nobody_else(member: Member, client: Client) -> None:
    """It misses sixteen times its queue while others get all events at once. Then it gets all of them."""
    size, count = 256 * 1024, 256
    with Client(member.endpoint) as slow, WatchCall(slow) as stalled, WatchCall(client) as other:
        stalled.create(b"stalled")
        other.create(b"stalled")
        value = b"x" * size
        queued = metric(member.url, "etcd_debugging_mvcc_events_total")
        for n in range(count):
            client.put(b"stalled", value)
            assert other.events(1)[0].kv.version == n + 1
            if n % 32 == 31:
                pending = metric(member.url, "etcd_debugging_mvcc_pending_events_total")
                assert pending * size <= 4 * 1024 * 1024 + size
        assert metric(member.url, "etcd_debugging_mvcc_slow_watcher_total") == 1
        assert metric(member.url, "etcd_debugging_mvcc_events_total") - queued < 2 * count
        assert [event.kv.version for event in stalled.events(count)] == list(range(1, count + 1))
        assert metric(member.url, "etcd_debugging_mvcc_slow_watcher_total") == 0
        client.put(b"stalled", b"last")
        assert stalled.events(1)[0].kv.value == b"last"


@pytest.mark.long
def test_a_compaction_just_after_a_large_revision_ends_no_watch(client: Client) -> None:
    """Such a revision is delivered in steps, and the watchers then read on in the history."""
    for first in range(0, 20_000, 125):
        client.txn(success=[op_put(b"large/%d" % n, b"old") for n in range(first, first + 125)])
    client.put(b"after large", b"0")
    with WatchCall(client) as quiet, WatchCall(client) as affected:
        quiet.create(b"after large", prev_kv=True)
        affected.create(b"large/", b"large0", prev_kv=True)
        client.compact(client.delete(b"large/", b"large0").header.revision - 2)  # the next one follows it
        for value in (b"1", b"2", b"3"):
            revision = client.put(b"after large", value).header.revision
        client.compact(revision, physical=True)
        assert [event.prev_kv.value for event in quiet.events(3)] == [b"0", b"1", b"2"]
        assert {event.prev_kv.value for event in affected.events(20_000)} == {b"old"}


@pytest.mark.long
def test_streams_that_do_not_read_a_large_revision_are_ended_and_others_are_not(tmp_path: Path) -> None:
    """A queue takes a whole revision of any size. Its fragments do not reach the connection."""
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client, ExitStack() as stack:
        hub = inside.node.watch_hub
        hub.memory.watch_events.limit = 20 << 20
        for number in range(16):
            client.put(b"%d" % number, bytes(1 << 20))
        readers = [stack.enter_context(WatchCall(client)) for _ in range(4)]
        for reader in readers:
            reader.create(b"\0", b"\0", prev_kv=True, fragment=True)
        revision = client.delete(b"\0", b"\0").header.revision
        assert [len(reader.events(16)) for reader in readers] == [16] * 4
        create = pb.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=revision, prev_kv=True, fragment=True
        )
        for count in (5, 6):
            raw = stack.enter_context(RawClient(int(inside.endpoint.rpartition(":")[2])))
            request = pb.WatchRequest(create_request=create).SerializeToString()
            raw.request("/etcdserverpb.Watch/Watch", prefixed(request), ended=False)
            wait_until(lambda: hub.events == 16 * count, "the events")  # noqa: B023
        readers[0].create(b"\0", b"\0", start_revision=revision, prev_kv=True, fragment=True)
        assert len(readers[0].events(16)) == 16
        assert len(hub.streams) < 6, "the revision was not read again before a stream had ended"


@pytest.mark.long
def test_a_stopping_member_ends_its_watches(tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "m.etcd")
    with member, Client(member.endpoint) as client, WatchCall(client) as watch:
        watch.create(b"a")
        member.stop(deadline_seconds=4)  # less than the grace period for running calls
        code, text = watch.status()
        assert (code, text) == (14, "etcdserver: server stopped")
