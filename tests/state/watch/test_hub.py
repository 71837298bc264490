"""The responses of each watch, in order. Costs are measured in reads and built events, not in time."""

from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path

import pytest

from kvorum.proto.kv_pb2 import Event
from kvorum.proto.rpc_pb2 import WatchCreateRequest, WatchResponse
from kvorum.state.watch import response
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.stream import DUPLICATE_ID, EMPTY_RANGE, WatchStream
from kvorum.storage.mvcc.store import Store
from tests.state.watch.history import MemoryHistory
from tests.state.watch.invariants import check_hub
from tests.state.watch.reader import header
from tests.support.colliding import count_predictable_hashes
from tests.support.counting.work import count_lines
from tests.support.memory import limit_pool


class HubWithStore:
    """A watch hub with a small store."""

    def __init__(self, queue_bytes: int = 1 << 20, steps: int = 1000) -> None:
        self.history = MemoryHistory()
        self.hub = WatchHub(
            self.history,
            1,
            header,
            lambda: 0.0,
            queue_bytes=queue_bytes,
            catch_up_steps=steps,
            progress_interval_seconds=10.0,
        )

    def put(self, *keys: bytes, value: bytes = b"v") -> int:
        return self.apply([(key, value) for key in keys])

    def delete(self, key: bytes) -> int:
        return self.apply([(key, None)])

    def apply(self, operations: list[tuple[bytes, bytes | None]]) -> int:
        changes = self.history.apply(operations)
        self.hub.notify(self.history.revision, changes)
        return self.history.revision

    def catch_up(self) -> None:
        while self.hub.catch_up.step():
            pass


def responses_of(stream: WatchStream) -> list[WatchResponse]:
    responses = []
    while (message := stream.first()) is not None:
        responses.append(WatchResponse.FromString(bytes(message)))
        stream.advance()
    return responses


def watch(stream: WatchStream, key: bytes, now: float = 0.0, **options: object) -> int:
    request = WatchCreateRequest(key=key)
    request.MergeFrom(WatchCreateRequest(**options))  # type: ignore[arg-type]
    return stream.create(request, now)


def keys(responses: Iterable[WatchResponse]) -> list[bytes]:
    return [event.kv.key for got in responses for event in got.events]


def test_created_then_events_then_canceled() -> None:
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    assert watch(stream, b"k") == 0
    put = setup.put(b"k")
    assert setup.put(b"other") == put + 1
    delete = setup.delete(b"k")
    assert stream.cancel(0)
    assert not stream.cancel(0)
    setup.put(b"k")
    created, first, second, canceled = responses_of(stream)
    assert (created.created, created.canceled, created.header.revision) == (True, False, 1)
    assert (first.header.revision, first.events[0].kv.value, first.events[0].type) == (put, b"v", Event.PUT)
    assert (second.header.revision, second.events[0].type) == (delete, Event.DELETE)
    assert second.events[0].kv.mod_revision == delete
    assert (canceled.canceled, canceled.created, canceled.cancel_reason) == (True, False, "")


def test_ids_are_assigned_as_in_etcd() -> None:
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    assert [watch(stream, b"k") for _ in range(2)] == [0, 1]
    assert watch(stream, b"k", watch_id=2) == 2
    assert watch(stream, b"k", watch_id=-7) == -7
    assert watch(stream, b"k") == 3
    assert watch(stream, b"k", watch_id=3) == -1
    assert watch(stream, b"k", range_end=b"a") == -1
    stream.cancel(1)
    assert watch(stream, b"k") == 4
    assert watch(stream, b"k", watch_id=1) == 1
    refused = [got for got in responses_of(stream) if got.canceled and got.created]
    assert [(got.watch_id, got.cancel_reason) for got in refused] == [(-1, DUPLICATE_ID), (-1, EMPTY_RANGE)]


def test_chosen_ids_do_not_slow_a_stream_down() -> None:
    stream = HubWithStore(queue_bytes=1 << 30).hub.open_stream(0.0)
    for watch_id in range(1, 101):
        watch(stream, b"k", watch_id=watch_id)
    assert count_predictable_hashes(stream) < 10


def test_a_compacted_start_ends_with_the_compact_revision_and_keeps_its_id() -> None:
    setup = HubWithStore()
    for _ in range(5):
        setup.put(b"k")
    setup.history.compact(4)
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=3)
    created, canceled = responses_of(stream)
    assert created.created
    assert (canceled.canceled, canceled.compact_revision, canceled.header.revision) == (True, 4, 0)
    assert canceled.cancel_reason == ""
    assert watch(stream, b"k", watch_id=0) == 1
    stream.request_progress()
    assert responses_of(stream)[-1].watch_id == -1
    assert stream.cancel(0)
    assert responses_of(stream)[-1].canceled


@pytest.mark.parametrize("start", [-1, -5])
def test_a_negative_start_revision_is_rejected(start: int) -> None:
    setup = HubWithStore()
    setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    assert stream.create(WatchCreateRequest(key=b"k", watch_id=7, start_revision=start), 0.0) == -1
    setup.put(b"k")
    (got,) = responses_of(stream)
    assert (got.created, got.canceled, got.watch_id, got.compact_revision) == (True, True, -1, 0)
    assert got.cancel_reason == "etcdserver: mvcc: required revision has been compacted"
    assert setup.hub.watchers == 0


def test_a_watch_of_a_future_revision_gets_no_progress_before_it() -> None:
    setup = HubWithStore()
    setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    future = watch(stream, b"k", start_revision=6, progress_notify=True)
    now = watch(stream, b"k", progress_notify=True)
    responses_of(stream)
    stream.request_progress()
    setup.hub.progress.tick(1e6)
    assert [one.watch_id for one in responses_of(stream)] == [now]
    for _ in range(3):
        setup.put(b"other")
    stream.request_progress()
    setup.hub.progress.tick(2e6)
    assert [(one.watch_id, one.header.revision) for one in responses_of(stream)] == [
        (-1, 5),
        (future, 5),
        (now, 5),
    ]
    later = watch(stream, b"k", start_revision=100)
    responses_of(stream)
    stream.request_progress()
    assert not responses_of(stream)
    assert stream.cancel(later)
    stream.request_progress()
    assert [one.watch_id for one in responses_of(stream)] == [later, -1], "no watch begins later"


def test_a_progress_request_waits_for_unsynced_watchers() -> None:
    setup = HubWithStore(steps=2)
    for _ in range(5):
        setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=2)
    stream.request_progress()
    stream.request_progress()
    assert setup.hub.catch_up.step()
    assert [got.watch_id for got in responses_of(stream)] == [0, 0]
    setup.catch_up()
    *events, progress = responses_of(stream)
    assert keys(events) == [b"k"] * 3
    assert (progress.watch_id, progress.header.revision, len(progress.events)) == (-1, 6, 0)
    stream.request_progress()
    assert [got.watch_id for got in responses_of(stream)] == [-1]


@pytest.mark.interpreted
def test_a_progress_request_costs_the_same_for_any_number_of_watches() -> None:
    setup = HubWithStore(queue_bytes=1 << 30)
    stream = setup.hub.open_stream(0.0)
    for number in range(1000):
        watch(stream, b"k", start_revision=10 * (300 < number < 700))
    responses_of(stream)
    assert count_lines(stream.request_progress) < 50
    assert not responses_of(stream)
    for _ in range(10):
        setup.put(b"other")
    stream.request_progress()
    assert len(responses_of(stream)) == 1


def test_watchers_without_events_get_periodic_progress_if_requested() -> None:
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"quiet", progress_notify=True)
    watch(stream, b"busy", progress_notify=True)
    watch(stream, b"silent")
    responses_of(stream)
    setup.put(b"busy")
    setup.hub.progress.tick(9.9)
    assert keys(responses_of(stream)) == [b"busy"]
    setup.hub.progress.tick(10.0)
    assert [(got.watch_id, got.header.revision) for got in responses_of(stream)] == [(0, 2)]
    setup.hub.progress.tick(20.0)
    assert sorted(got.watch_id for got in responses_of(stream)) == [0, 1]
    late = setup.hub.open_stream(0.0)
    watch(late, b"k", now=25.0, progress_notify=True)
    responses_of(late)
    setup.hub.progress.tick(29.0)
    assert responses_of(late) == []
    setup.hub.progress.tick(30.0)
    assert len(responses_of(late)) == 1


@pytest.mark.long
def test_all_watchers_of_a_stream_get_periodic_progress() -> None:
    """The queue has room for some of them at a time."""
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    ids = {watch(stream, b"k", progress_notify=True) for _ in range(20_000)}
    responses_of(stream)
    assert stream.cancel(7)
    responses_of(stream)
    notified = []
    while (now := setup.hub.progress.next_tick_at) is not None and now < 15.0:
        setup.hub.progress.tick(now)
        notified += [response.watch_id for response in responses_of(stream)]
    assert notified == sorted(ids - {7})


def test_closed_streams_do_not_fill_the_memory() -> None:
    setup = HubWithStore()
    open_streams = []
    for number in range(5000):
        stream = setup.hub.open_stream(0.0)
        watch(stream, b"k", progress_notify=True)
        if number % 50:
            stream.close()
        else:
            responses_of(stream)
            open_streams.append(stream)
    assert len(setup.hub.progress) <= 400
    setup.hub.progress.tick(10.0)
    assert len(setup.hub.progress) == len(open_streams)
    assert all(len(responses_of(stream)) == 1 for stream in open_streams)


def test_responses_are_fragmented_as_in_etcd() -> None:
    setup = HubWithStore()
    past = setup.hub
    kvs = setup.history.apply([(b"k%d" % number, b"x" * 10 * number) for number in range(8)])
    events = [response.Event(2, kv[2 : 2 + kv[1]], kv) for kv in kvs]
    batch = response.EventBatch(header(2), events, past)
    whole = WatchResponse.FromString(bytes(batch.message(0, b"\x10\x03")))
    for limit in range(1, whole.ByteSize() + 3):
        parts = []
        for body, count in batch.fragments(0, b"\x10\x03", limit):
            parts.append(WatchResponse.FromString(bytes(body)))
            assert len(parts[-1].events) == count
        assert [list(part.events) for part in parts] == _cut(whole, limit)
        assert [part.fragment for part in parts] == [True] * (len(parts) - 1) + [False]
        assert {part.watch_id for part in parts} == {3}


def _cut(whole: WatchResponse, limit: int) -> list[list[Event]]:
    """Apply etcd's rule: fill a response until the next event would make it too large."""
    if whole.ByteSize() < limit or len(whole.events) < 2:
        return [list(whole.events)]
    parts: list[list[Event]] = [[]]
    for event in whole.events:
        trial = WatchResponse(header=whole.header, watch_id=whole.watch_id, fragment=True)
        trial.events.extend([*parts[-1], event])
        if parts[-1] and trial.ByteSize() >= limit:
            parts.append([])
        parts[-1].append(event)
    return parts


@pytest.mark.long
def test_an_event_for_ten_thousand_watchers_is_built_once() -> None:
    setup = HubWithStore()
    streams = [setup.hub.open_stream(0.0) for _ in range(10_000)]
    for stream in streams:
        watch(stream, b"a", range_end=b"z")
        responses_of(stream)
    setup.put(b"k", value=b"x" * 100)
    assert setup.hub.events_built == 1
    assert len({id(stream.first()) for stream in streams}) == 1
    assert setup.hub.events == 10_000
    late = setup.hub.open_stream(0.0)
    for _ in range(10):
        watch(late, b"a", range_end=b"z", start_revision=2)
    setup.catch_up()
    assert setup.hub.events_built == 2
    assert keys(responses_of(late)) == [b"k"] * 10


@pytest.mark.long
def test_an_event_for_very_many_watchers_is_delivered_in_steps() -> None:
    """Those that read history, too. Meanwhile a watch may begin or end, and the next events wait."""
    setup = HubWithStore(queue_bytes=1 << 26)
    live, late = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    for _ in range(15_000):
        watch(live, b"k")
    responses_of(live)
    setup.put(b"k", value=b"1")
    assert setup.hub.events < 12_000
    live.request_progress()
    for watch_id in range(0, 15_000, 5):
        live.cancel(watch_id)
    watch(live, b"k", watch_id=30_000)
    setup.catch_up()
    setup.put(b"k", value=b"2")
    setup.put(b"k", value=b"3")
    setup.catch_up()
    received: dict[int, list[bytes]] = {}
    for got in responses_of(live):
        if got.watch_id == -1:
            assert got.header.revision == 2
            assert len(received) == 15_001
        received.setdefault(got.watch_id, []).extend(event.kv.value for event in got.events)
    assert received.pop(-1) == []
    assert received.pop(30_000) == [b"2", b"3"]
    assert all(values in ([], [b"1"]) for watch_id, values in received.items() if watch_id % 5 == 0)
    assert all(values == [b"1", b"2", b"3"] for watch_id, values in received.items() if watch_id % 5)

    for _ in range(15_000):
        watch(late, b"k", start_revision=3)
    responses_of(late)
    before = setup.hub.events
    steps = [0]
    while setup.hub.catch_up.step():
        steps.append(setup.hub.events - before)
    assert max(after - step for step, after in pairwise(steps)) < 2 * 15_000
    assert [[event.kv.value for event in got.events] for got in responses_of(late)] == 15_000 * [[b"2", b"3"]]


@pytest.mark.long
def test_very_many_watches_are_blocked_in_steps() -> None:
    """To remove 20,000 overlapping ranges takes a fraction of a second."""
    setup = HubWithStore(queue_bytes=100_000)
    stream = setup.hub.open_stream(0.0)
    for number in range(6000):
        watch(stream, b"%05d" % number, range_end=b"z")
    responses_of(stream)
    setup.put(b"x")
    assert len(stream.blocked) < 3000
    setup.put(b"y")
    received: dict[int, list[bytes]] = {}
    while stream.queue or setup.hub.slow_watchers:
        for got in responses_of(stream):
            received.setdefault(got.watch_id, []).extend(event.kv.key for event in got.events)
        setup.hub.catch_up.step()
    assert received == {watch_id: [b"x", b"y"] for watch_id in range(6000)}


@pytest.mark.parametrize("fragment", [False, True])
def test_long_events_are_shared_by_watches_with_different_ids(fragment: bool) -> None:
    """Otherwise, a value of 1 MB would need 1 GB for a thousand watches."""
    setup = HubWithStore()
    streams = [setup.hub.open_stream(0.0) for _ in range(20)]
    for number, stream in enumerate(streams):
        watch(stream, b"a", range_end=b"z", watch_id=number, fragment=fragment)
        responses_of(stream)
    setup.put(*(b"k%d" % number for number in range(30)), value=bytes(100_000))
    setup.catch_up()
    events: set[int] = set()
    for number, stream in enumerate(streams):
        for message in stream.queue:
            assert isinstance(message, response.LongResponse)
            assert len(bytes(message)) == len(message)
            events.update(map(id, message.events))
        got = responses_of(stream)
        assert {part.watch_id for part in got} == {number}
        assert len(got) == (2 if fragment else 1)
        assert keys(got) == [b"k%d" % number for number in range(30)]
    assert len(events) == 30


def test_long_previous_values_are_read_in_steps() -> None:
    setup = HubWithStore()
    names = [b"%03d" % number for number in range(150)]
    values = [b"%d" % number * 40_000 for number in range(150)]
    for name, value in zip(names, values, strict=True):
        setup.put(name, value=value)
    live, late = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(live, b"0", range_end=b"9", prev_kv=True)
    before = setup.history.previous_bytes
    first = setup.apply([(name, None) for name in names[:100]])
    for name in names[100:]:
        setup.delete(name)
    watch(late, b"0", range_end=b"9", prev_kv=True, start_revision=first)
    received: dict[WatchStream, list[Event]] = {live: [], late: []}
    steps = [setup.history.previous_bytes - before]
    while setup.hub.slow_watchers:
        before = setup.history.previous_bytes
        setup.hub.catch_up.step()
        steps.append(setup.history.previous_bytes - before)
        for stream, events in received.items():
            events += [event for got in responses_of(stream) for event in got.events]
    assert max(steps) < 4 << 20
    for events in received.values():
        assert [event.kv.key for event in events] == names
        assert [event.prev_kv.value for event in events] == values


def test_history_with_long_values_is_read_in_steps() -> None:
    """Also for watchers that need none of it."""
    setup = HubWithStore()
    for _ in range(40):
        setup.put(b"k", value=bytes(500_000))
    watch(setup.hub.open_stream(0.0), b"other", start_revision=2)
    setup.history.reads = 0
    setup.hub.catch_up.step()
    assert setup.history.reads < 6


def test_many_watchers_of_large_revisions_begin_in_steps() -> None:
    setup = HubWithStore(steps=10)
    for _ in range(50):
        setup.put(*(b"%d" % number for number in range(30)))
    stream = setup.hub.open_stream(0.0)
    for revision in range(2, 52):
        watch(stream, b"0", start_revision=revision)
    setup.history.reads = 0
    setup.hub.catch_up.step()
    assert setup.history.reads < 50
    setup.catch_up()
    assert len(keys(responses_of(stream))) == 50 * 51 // 2


@pytest.mark.long
def test_ranges_that_do_not_overlap_are_served_at_once() -> None:
    """Only the ranges that match a change count, not all that exist."""
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    for number in range(12_000):
        watch(stream, b"%05d" % number, range_end=b"%05d5" % number)
    responses_of(stream)
    setup.put(b"00000", b"07000", b"z")
    assert setup.hub.slow_watchers == 0
    assert keys(responses_of(stream)) == [b"00000", b"07000"]


def test_history_is_read_once_for_all_returning_watchers() -> None:
    setup = HubWithStore(queue_bytes=1 << 24)
    for _ in range(200):
        setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    for number in range(1000):
        watch(stream, b"k", start_revision=2 + number % 150)
    setup.history.reads = 0
    setup.catch_up()
    # Each scan between two start revisions reads one record too many.
    assert setup.history.reads <= 200 + 150
    assert setup.hub.events_built == 200


def test_a_stalled_reader_uses_bounded_memory_and_delays_no_other() -> None:
    setup = HubWithStore(queue_bytes=10_000)
    stalled, healthy = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(stalled, b"k")
    watch(healthy, b"k")
    responses_of(healthy)
    for number in range(500):
        setup.put(b"k", value=b"%0200d" % number)
        assert keys(responses_of(healthy)) == [b"k"]
        assert stalled.queued_bytes < 10_000 + 400
    assert setup.hub.slow_watchers == 1
    received: list[bytes] = []
    while stalled.queue or setup.hub.slow_watchers:
        received += [event.kv.value for got in responses_of(stalled) for event in got.events]
        setup.catch_up()
    assert received == [b"%0200d" % number for number in range(500)]


def test_blocked_watchers_return_a_few_at_a_time() -> None:
    """A client may block very many watchers, and read just enough to let them begin again."""
    setup = HubWithStore(queue_bytes=1000, steps=10)
    stream = setup.hub.open_stream(0.0)
    for _ in range(100):
        watch(stream, b"k")
    responses_of(stream)
    setup.put(b"k", value=bytes(1000))
    setup.put(b"k", value=bytes(1000))
    assert len(stream.blocked) == 100
    received = len(keys(responses_of(stream)))
    setup.hub.catch_up.step()
    assert len(stream.blocked) >= 90
    while setup.hub.slow_watchers:
        setup.catch_up()
        received += len(keys(responses_of(stream)))
    assert received == 200


def test_a_blocked_watcher_does_not_wait_for_a_long_read_of_its_stream() -> None:
    setup = HubWithStore(queue_bytes=1000, steps=10)
    for _ in range(500):
        setup.put(b"old")
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k")
    responses_of(stream)
    setup.put(b"k", value=bytes(1000))
    setup.put(b"k")
    assert stream.blocked
    watch(stream, b"other", start_revision=2)
    assert keys(responses_of(stream)) == [b"k"]
    for _ in range(4):
        setup.hub.catch_up.step()
    assert keys(responses_of(stream)) == [b"k"]
    assert setup.hub.slow_watchers == 1


def test_watches_of_future_revisions_are_moved_in_steps() -> None:
    setup = HubWithStore(steps=10)
    stream = setup.hub.open_stream(0.0)
    for number in range(100):
        watch(stream, b"a", range_end=b"z", start_revision=3 + number % 3)
    responses_of(stream)
    setup.put(*(b"k%d" % number for number in range(30)))
    assert setup.hub.synced.size == 0
    setup.hub.catch_up.step()
    setup.put(b"l")
    setup.catch_up()
    setup.put(b"m")
    assert setup.hub.synced.size == 100
    received: dict[int, list[bytes]] = {}
    for got in responses_of(stream):
        received.setdefault(got.watch_id, []).extend(keys([got]))
    assert received == {number: [b"l", b"m"][number % 3 :] for number in range(100) if number % 3 < 2}


@pytest.mark.long
def test_watchers_of_two_revisions_meet_in_steps() -> None:
    setup = HubWithStore(steps=10)
    for _ in range(100):
        setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    for number in range(1000):
        watch(stream, b"%d" % number if number % 100 else b"k", start_revision=2 + number % 2 * 60)
    watchers = [*stream.watchers.values()]
    most = 0
    while setup.hub.catch_up.unsynced:
        before = [watcher.group for watcher in watchers]
        setup.hub.catch_up.step()
        check_hub(setup.hub, [stream])
        moved = sum(old is not watcher.group for old, watcher in zip(before, watchers, strict=True))
        most = max(most, moved)
    assert 0 < most <= 20
    assert setup.hub.synced.size == 1000
    assert len(keys(responses_of(stream))) == 10 * 100


def test_very_many_watchers_of_compacted_revisions_end_in_steps() -> None:
    setup = HubWithStore(steps=10)
    for _ in range(100):
        setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    for _ in range(1000):
        watch(stream, b"k", start_revision=2)
    setup.history.compact(50)
    setup.hub.catch_up.step()
    assert 980 <= setup.hub.watchers < 1000
    check_hub(setup.hub, [stream])
    setup.catch_up()
    assert setup.hub.watchers == 0
    assert sum(got.compact_revision == 50 for got in responses_of(stream)) == 1000


@pytest.mark.interpreted
def test_very_many_watchers_continue_quickly_after_a_snapshot() -> None:
    setup = HubWithStore()
    streams = [setup.hub.open_stream(0.0) for _ in range(1000)]
    for number, stream in enumerate(streams):
        watch(stream, b"%d" % (number // 3), start_revision=0 if number % 100 else 9)
    setup.catch_up()
    setup.history.apply([(b"%d" % number, b"v") for number in range(100)])
    assert count_lines(setup.hub.restore, setup.history.revision) < 3 * len(streams)
    check_hub(setup.hub, streams)
    setup.catch_up()
    assert setup.hub.events == 300 - 3
    check_hub(setup.hub, streams)


def test_a_blocked_watcher_ends_when_its_history_is_compacted() -> None:
    setup = HubWithStore(queue_bytes=500)
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k")
    for _ in range(10):
        setup.put(b"k", value=b"x" * 200)
    setup.history.compact(9)
    got = responses_of(stream)
    setup.catch_up()
    got += responses_of(stream)
    assert (got[-1].canceled, got[-1].compact_revision) == (True, 9)
    assert setup.hub.watchers == 0


def test_a_nearly_synced_watcher_does_not_wait_for_a_long_read() -> None:
    setup = HubWithStore(steps=10)
    for _ in range(1000):
        setup.put(b"k")
    far, near = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(far, b"k", start_revision=2)
    watch(near, b"k", start_revision=998)
    for _ in range(4):
        setup.hub.catch_up.step()
    assert len(keys(responses_of(near))) == 4
    assert len(keys(responses_of(far))) < 1000
    setup.catch_up()
    assert far.slow_watchers == 0


def test_new_watchers_of_old_revisions_do_not_hold_up_a_returning_one() -> None:
    setup = HubWithStore(steps=10)
    for number in range(500):
        setup.put(b"%d" % number)
    past, returning = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(returning, b"300", start_revision=250)
    responses_of(returning)
    for _ in range(200):
        watch(past, b"unused", start_revision=2)
        setup.hub.catch_up.step()
    assert keys(responses_of(returning)) == [b"300"]
    setup.catch_up()


def test_new_watchers_near_the_head_do_not_hold_up_a_nearer_one() -> None:
    setup = HubWithStore(steps=10)
    for _ in range(8):
        head = setup.put(*(b"%d" % number for number in range(10)))
    past, near = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(near, b"0", start_revision=head)
    for _ in range(30):
        watch(past, b"unused", start_revision=2)
        setup.hub.catch_up.step()
    assert keys(responses_of(near)) == [b"0"]


def test_all_watches_together_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first watches of a stream or a connection are not refused, so one client cannot exclude others."""
    limit_pool(monkeypatch, "watchers", 4000)
    monkeypatch.setattr("kvorum.state.watch.stream._ASSURED_BYTES", 3500)
    setup = HubWithStore()
    one, other = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    assert [watch(one, b"k" * 1000) for _ in range(3)] == [0, 1, -1]
    assert [watch(other, b"k" * 1000) for _ in range(2)] == [0, -1]
    of_another_client = setup.hub.open_stream(0.0, object())
    assert [watch(of_another_client, b"k" * 1000) for _ in range(3)] == [0, 1, -1]
    of_another_client.close()
    one.close()
    assert watch(other, b"k" * 1000) == 1
    other.close()
    assert (setup.hub.memory.watchers.used, setup.hub.memory.watchers.owners) == (0, {})


def test_long_keys_of_all_watches_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_pool(monkeypatch, "long_keys", 35_000)
    setup = HubWithStore()
    one, other = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    long = b"k" * 10_000
    assert [watch(one, long) for _ in range(2)] == [0, 1]
    assert watch(other, b"k", range_end=long) == 0
    assert watch(other, long) == -1
    assert watch(other, b"k" * 1000) == 1
    assert one.cancel(0)
    assert watch(other, long) == 2
    one.close()
    other.close()
    assert setup.hub.memory.long_keys.used == 0


def test_all_queues_together_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_pool(monkeypatch, "watch_queues", 20_000)
    monkeypatch.setattr("kvorum.state.watch.hub.WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE", 1_000)
    setup = HubWithStore(queue_bytes=10_000)
    streams = [setup.hub.open_stream(0.0) for _ in range(50)]
    for stream in streams:
        watch(stream, b"k")
    for number in range(200):
        setup.put(b"k", value=b"%0200d" % number)
    assert setup.hub.memory.watch_queues.used < 20_000 + 50 * 1_400
    for _ in range(200):
        for stream in streams:
            responses_of(stream)
        setup.catch_up()
    assert setup.hub.events == 50 * 200


def test_answers_to_requests_count_towards_all_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client without credentials gets refusals, and may leave them unread on thousands of streams."""
    limit_pool(monkeypatch, "watch_queues", 20_000)
    monkeypatch.setattr("kvorum.state.watch.hub.WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE", 1_000)
    hub = HubWithStore(queue_bytes=10_000).hub
    for stream in [hub.open_stream(0.0) for _ in range(50)]:
        while not stream.backlogged:
            watch(stream, b"z", range_end=b"a")
    assert hub.memory.watch_queues.used < 20_000 + 50 * 1_400


def test_watchers_read_the_real_store(tmp_path: Path) -> None:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0, map_bytes=1 << 24, headroom_bytes=1 << 20)
    hub = WatchHub(store, store.revision, header, lambda: 0.0)
    live = hub.open_stream(0.0)
    watch(live, b"\0", range_end=b"\0", prev_kv=True)
    for number in range(50):
        with store.write() as txn:
            txn.put(b"k%d" % (number % 7), b"%d" % number, 0)
            if number % 5 == 4:
                txn.delete_range_count(b"k3")
        hub.notify(store.revision, txn.changes)
    late = hub.open_stream(0.0)
    watch(late, b"\0", range_end=b"\0", start_revision=2, prev_kv=True)
    while hub.catch_up.step():
        pass
    from_live = [event for got in responses_of(live) for event in got.events]
    from_history = [event for got in responses_of(late) for event in got.events]
    assert len(from_live) > 50
    assert any(event.type == Event.DELETE and event.prev_kv.value for event in from_live)
    assert from_live == from_history
    store.backend.abandon()


def spans(responses: Iterable[WatchResponse]) -> list[tuple[int, int]]:
    """Return the revision of the last event and that of the header, for each response with events."""
    return [(got.events[-1].kv.mod_revision, got.header.revision) for got in responses if got.events]


def test_a_header_names_the_revision_that_a_watch_has_caught_up_to() -> None:
    setup = HubWithStore(steps=2)
    for key in (b"k", b"k", b"k", b"other", b"k", b"other"):
        setup.put(key)
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=2)
    setup.catch_up()
    assert spans(responses_of(stream)) == [(3, 3), (4, 5), (6, 7)]


def test_the_header_of_a_large_revision_names_no_later_one() -> None:
    setup = HubWithStore(steps=2)
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", range_end=b"l")
    setup.put(*(b"k%d" % number for number in range(100)))
    setup.put(b"k")
    setup.catch_up()
    assert spans(responses_of(stream)) == [(2, 2), (3, 3)]


def test_fragments_name_no_revision_after_their_response() -> None:
    setup = HubWithStore(steps=3)
    setup.hub.max_response_bytes = 300
    for _ in range(4):
        setup.put(b"k", value=b"v" * 100)
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=2, fragment=True)
    setup.catch_up()
    responses = responses_of(stream)[1:]
    assert spans(responses) == [(3, 4), (4, 4), (5, 5)]
    assert [got.fragment for got in responses] == [True, False, False]


def test_the_end_of_a_watch_that_is_behind_names_no_revision_that_it_has_missed() -> None:
    setup = HubWithStore()
    for _ in range(5):
        setup.put(b"k")
    stream = setup.hub.open_stream(0.0)
    stream.cancel(watch(stream, b"k", start_revision=4))
    assert responses_of(stream)[-1].header.revision == 3
