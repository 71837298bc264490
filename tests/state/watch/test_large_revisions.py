"""Revisions with very many or long changes: short steps, and no wait for those of other clients."""

import gc
import sys
import tracemalloc
from collections.abc import Iterator
from itertools import count, pairwise

import pytest

from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import WatchCreateRequest
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.large_revisions import Change, LargeRevision
from kvorum.state.watch.response import Event, EventBatch
from kvorum.state.watch.watcher import encode_id
from kvorum.storage.mvcc.scan import CompactedError
from tests.state.watch.history import MemoryHistory
from tests.state.watch.invariants import check_hub
from tests.state.watch.reader import header
from tests.state.watch.test_hub import HubWithStore, keys, responses_of, watch
from tests.support.counting.work import count_calls, count_lines, peak_bytes

pytestmark = pytest.mark.long


def test_large_old_revisions_do_not_delay_a_recent_one() -> None:
    setup = HubWithStore(steps=10)
    old = setup.put(*(b"old%d" % number for number in range(1000)))
    for _ in range(20):
        setup.put(b"other")
    past, live = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(live, b"k")
    responses_of(live)
    for _ in range(50):
        watch(past, b"unused", start_revision=old)
        setup.hub.catch_up.step()
    setup.put(*(b"k%d" % number for number in range(30)))
    setup.put(b"k")
    for _ in range(20):
        setup.hub.catch_up.step()
    assert keys(responses_of(live)) == [b"k"]
    assert len(setup.hub.catch_up.large) == 2, "the first watch, and all others together"
    setup.catch_up()


@pytest.mark.parametrize("is_synced", [False, True])
def test_many_overlapping_ranges_do_not_delay_the_next_large_revision(is_synced: bool) -> None:
    """Each range needs work for each of its changes, even if a filter drops them."""
    setup = HubWithStore(steps=10)
    greedy, live = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    names = [b"a%03d" % number for number in range(200)]
    if not is_synced:
        setup.put(*names)
    for name in names:
        watch(greedy, name, range_end=b"b", start_revision=2, filters=[WatchCreateRequest.NOPUT])
    if is_synced:
        setup.put(*names)
    for _ in range(300):
        setup.hub.catch_up.step()
    watch(live, b"k")
    setup.put(*(b"k%d" % number for number in range(30)))
    setup.put(b"k")
    for _ in range(300):
        setup.hub.catch_up.step()
    assert keys(responses_of(live)) == [b"k"]
    setup.catch_up()
    check_hub(setup.hub, [greedy, live])
    assert setup.hub.slow_watchers == 0


@pytest.mark.parametrize("cancelled", [[0], [1], [0, 1]])
def test_reading_stops_when_the_last_watcher_is_cancelled(cancelled: list[int]) -> None:
    setup = HubWithStore(steps=10)
    revision = setup.put(*(b"k%d" % number for number in range(1000)))
    stream = setup.hub.open_stream(0.0)
    for key in (b"k0", b"k1"):
        watch(stream, key, start_revision=revision)
    for _ in range(10):
        setup.hub.catch_up.step()
    assert setup.hub.catch_up.large
    for watch_id in cancelled:
        stream.cancel(watch_id)
    for _ in range(10):
        setup.hub.catch_up.step()
    assert setup.hub.catch_up.has_work == (len(cancelled) == 1)
    setup.catch_up()
    assert keys(responses_of(stream)) == [b"k%d" % number for number in (0, 1) if number not in cancelled]
    check_hub(setup.hub, [stream])


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_new_revision_is_freed_in_steps(is_cancelled: bool) -> None:
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.0, catch_up_steps=50)
    stream = hub.open_stream(0.0)
    watch(stream, b"k")
    hub.notify(2, [KeyValue(key=b"%d" % number).SerializeToString() for number in range(50_000)])
    if is_cancelled:
        stream.cancel(0)
    gc.collect()
    blocks = [sys.getallocatedblocks()]
    while hub.catch_up.has_work:
        hub.catch_up.step()
        blocks.append(sys.getallocatedblocks())
    assert blocks[0] - blocks[-1] > 40_000
    assert max(before - after for before, after in pairwise(blocks)) < 10_000


def test_a_later_watch_does_not_end_with_a_large_revision_whose_delivery_has_stopped() -> None:
    setup = HubWithStore(steps=10)
    greedy, future, other = (setup.hub.open_stream(0.0) for _ in range(3))
    names = [b"a%03d" % number for number in range(100)]
    for name in names[1:]:
        watch(greedy, name, range_end=b"b", filters=[WatchCreateRequest.NOPUT])
    watch(future, b"a", range_end=b"b", start_revision=4)
    setup.put(*names)
    watch(other, b"k")
    setup.history.compact(setup.put(*(b"k%d" % number for number in range(30))))
    setup.catch_up()
    setup.put(b"a")
    assert responses_of(greedy)[-1].compact_revision == 3
    assert keys(responses_of(future)) == [b"a"]


def test_a_revision_with_few_long_values_is_read_in_steps() -> None:
    setup = HubWithStore()
    revision = setup.put(*(b"%d" % number for number in range(20)), value=bytes(1 << 20))
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"\0", range_end=b"\0", start_revision=revision)
    more = True
    while more:
        before = setup.history.reads
        more = setup.hub.catch_up.step()
        assert setup.history.reads - before <= 4
    assert len(keys(responses_of(stream))) == 20


@pytest.mark.interpreted
def test_no_slice_of_a_large_revision_does_much_of_its_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.storage.mvcc.sorting.RUN_SIZE", 200)
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.0, max_response_bytes=1000, catch_up_steps=50)
    watch(hub.open_stream(0.0), b"a", range_end=b"b", fragment=True)
    changes = [KeyValue(key=b"a%06d" % n, mod_revision=2).SerializeToString() for n in range(5000)]
    lines = [count_lines(hub.notify, 2, changes)]
    while hub.catch_up.has_work:
        lines.append(count_lines(hub.catch_up.step))
    assert hub.events == len(changes)
    assert max(lines) < sum(lines) / 40


def test_a_revision_that_is_compacted_while_it_is_read_is_freed_in_steps() -> None:
    def parts() -> Iterator[list[Change]]:
        for part in range(100):
            yield [(2, b"%d/%d" % (part, number), b"") for number in range(500)]
        raise CompactedError

    hub = HubWithStore().hub
    watch(hub.open_stream(0.0), b"k")
    steps = LargeRevision(2, hub.synced, parts(), hub, 500).steps(lambda: False)
    blocks: list[int] = []
    with pytest.raises(CompactedError):
        blocks.extend(sys.getallocatedblocks() for _ in steps)
    assert blocks[-1] - blocks[0] < (max(blocks) - blocks[0]) / 10


@pytest.mark.interpreted
@pytest.mark.parametrize("is_synced", [False, True])
@pytest.mark.parametrize("end", [b"z", b"\0"])
def test_the_ranges_that_contain_a_key_are_searched_in_steps(end: bytes, is_synced: bool) -> None:
    history = MemoryHistory()
    hub = WatchHub(history, 1, header, lambda: 0.0, catch_up_steps=50, matches_at_once=200)
    changes = history.apply([(b"m", b"")])
    if not is_synced:
        hub.notify(2, changes)
    stream = hub.open_stream(0.0)
    for number in range(3000):
        watch(stream, b"a%05d" % number, range_end=end, start_revision=2)
    stream.advance(len(stream.queue))
    lines = [count_lines(hub.notify, 2, changes)] if is_synced else []
    while len(stream.queue) < 3000:
        lines.append(count_lines(hub.catch_up.step))
    assert lines[0] < sum(lines) / 20, "the first step"
    assert sorted(got.watch_id for got in responses_of(stream)) == list(range(3000))


@pytest.mark.interpreted
@pytest.mark.parametrize(("is_snapshot", "start"), [(False, 0), (True, 0), (True, 1000)])
def test_all_watchers_begin_to_catch_up_in_a_short_step(is_snapshot: bool, start: int) -> None:
    setup = HubWithStore(steps=10)
    stream = setup.hub.open_stream(0.0)
    for number in range(1000):
        watch(stream, b"%d" % number, start_revision=start)
    changes = setup.history.apply([(b"k%d" % number, b"") for number in range(30)])
    lines = count_lines(setup.hub.restore, 2) if is_snapshot else count_lines(setup.hub.notify, 2, changes)
    assert lines < 200
    assert stream.slow_watchers == 1000


def test_no_responses_are_built_for_watchers_whose_stream_is_full() -> None:
    """Each length of an ID has fragments of its own."""
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.0, max_response_bytes=100_000, queue_bytes=10_000)
    stream = hub.open_stream(0.0)
    for bits in range(0, 63, 7):
        watch(stream, b"a", range_end=b"b", fragment=True, watch_id=1 << bits)
    kvs = [KeyValue(key=b"a%d" % n, value=bytes(4000), version=1).SerializeToString() for n in range(1000)]
    tracemalloc.start()
    try:
        hub.notify(2, kvs)
        while hub.catch_up.step():
            pass
        assert tracemalloc.get_traced_memory()[1] < 5 * sum(map(len, kvs))
    finally:
        tracemalloc.stop()


def test_a_full_hub_delays_only_large_revisions_of_the_history() -> None:
    setup = HubWithStore(steps=10)
    setup.hub.memory.watch_events.limit = 150_000
    stalled = [setup.hub.open_stream(0.0) for _ in range(20)]
    for number, stream in enumerate(stalled):
        watch(stream, b"a", range_end=b"b%d" % number)
    setup.put(b"a", value=bytes(100_000))
    assert not setup.hub.is_full, "all streams share the event"
    setup.put(b"a", value=bytes(100_000))
    live, past = setup.hub.open_stream(0.0), setup.hub.open_stream(0.0)
    watch(live, b"k")
    large = setup.put(*(b"k%d" % number for number in range(30)))
    setup.put(b"k")
    watch(past, b"k0", start_revision=large)
    setup.catch_up()
    assert (keys(responses_of(live)), keys(responses_of(past))) == ([b"k"], [])
    for stream in stalled:
        stream.close()
    setup.catch_up()
    assert keys(responses_of(past)) == [b"k0"]


def full_hub() -> HubWithStore:
    """Return a hub that a stream without a reader has filled."""
    setup = HubWithStore(queue_bytes=1000, steps=10)
    setup.hub.memory.watch_events.limit = 50_000
    watch(setup.hub.open_stream(0.0), b"a")
    setup.put(b"a", value=bytes(100_000))
    return setup


def test_a_blocked_watcher_does_not_wait_for_those_that_a_full_hub_delays() -> None:
    setup = full_hub()
    large = setup.put(*(b"k%d" % number for number in range(30)))
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"b")
    for _ in range(20):
        watch(stream, b"k0", start_revision=large)
    setup.catch_up()
    setup.put(b"b")  # the responses to the requests have filled the queue
    responses_of(stream)
    assert not all(setup.hub.catch_up.step() for _ in range(100))
    assert keys(responses_of(stream)) == [b"b"]


def test_a_full_hub_copies_no_long_values_of_the_history() -> None:
    setup = full_hub()
    revision = setup.put(b"long", value=bytes(1_500_000))
    for _ in range(5):
        stream = setup.hub.open_stream(0.0)
        watch(stream, b"long", start_revision=revision)
        setup.catch_up()
        assert not keys(responses_of(stream))
        stream.close()
    assert [len(large.cohorts) for large in setup.hub.catch_up.large] == [1], "empty cohorts are dropped"


def test_a_full_hub_delays_no_watcher_for_long_values_of_other_keys() -> None:
    setup = full_hub()
    first = setup.put(b"k")
    for _ in range(3):
        setup.put(b"other", value=bytes(600_000))
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=first)
    setup.put(b"k")
    setup.catch_up()
    assert keys(responses_of(stream)) == [b"k", b"k"]


@pytest.mark.parametrize("prev_kv", [False, True])
def test_a_full_hub_delivers_a_long_history_of_short_values(prev_kv: bool) -> None:
    setup = full_hub()
    first = min(setup.put(b"k", value=bytes(300_000)) for _ in range(8))
    stream = setup.hub.open_stream(0.0)
    watch(stream, b"k", start_revision=first, prev_kv=prev_kv)
    received = []
    for _ in range(50):
        setup.hub.catch_up.step()
        received += keys(responses_of(stream))
    assert len(received) == 8


@pytest.mark.parametrize("values", [[1_000_000], 70 * [15_000]], ids=["long", "short"])
def test_overlapping_ranges_copy_little_in_one_step(values: list[int]) -> None:
    """Each range has other events, so they share no response. Their cost must stay bounded."""
    setup = HubWithStore(queue_bytes=1 << 30)
    stream = setup.hub.open_stream(0.0)
    names = [b"a%02d" % number for number in range(60)]
    for name in names:
        watch(stream, name, range_end=b"z")
    responses_of(stream)
    large = [(b"m%02d" % number, bytes(size)) for number, size in enumerate(values)]
    tracemalloc.start()
    try:
        setup.apply([*((name, b"") for name in names), *large])
        assert tracemalloc.get_traced_memory()[1] < 25_000_000
    finally:
        tracemalloc.stop()
    setup.catch_up()
    counts = sorted(len(one.events) - len(values) for one in responses_of(stream))
    assert counts == list(range(1, 61))


@pytest.mark.interpreted
@pytest.mark.parametrize("fragment", [False, True])
def test_a_large_response_is_measured_once_for_all_watchers(fragment: bool) -> None:
    """So a response in 500 pieces costs each further watcher no more than one in four pieces."""
    event = Event(2, b"k", KeyValue(key=b"k", value=bytes(20_000), mod_revision=2).SerializeToString())

    def further_watcher(events: int):
        batch = EventBatch(b"", [event] * events, HubWithStore().hub)
        ids = map(encode_id, count(1000))

        def respond():
            return batch.fragments(0, next(ids), events * 15_000) if fragment else batch.message(0, next(ids))

        respond()
        return respond

    large, small = further_watcher(500), further_watcher(4)
    assert count_lines(large) == count_lines(small)
    assert peak_bytes(large) < peak_bytes(small) + 2000
    assert "sum" not in count_calls(large)
