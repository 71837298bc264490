"""What the hub counts for its streams, and when it turns to them."""

import pytest

from kvorum import errors
from kvorum.base.limits import SHORT_REQUEST_BYTES
from kvorum.runtime import failpoint
from kvorum.state.watch.hub import WatchHub
from tests.state.watch.history import MemoryHistory
from tests.state.watch.invariants import check_hub
from tests.state.watch.reader import header
from tests.state.watch.test_hub import HubWithStore, keys, responses_of, watch


def test_the_memory_of_a_watch_belongs_to_its_client_until_it_ends():
    hub = HubWithStore().hub
    stream, memory, key = hub.open_stream(0.0, "client"), hub.memory, b"k" * SHORT_REQUEST_BYTES
    for end in (b"", b"l", b"lm"):
        watch(stream, key, range_end=end)
    assert memory.watchers.owners["client"] == 3 * (512 + len(key)) + 3
    assert memory.long_keys.used == 2 * len(key) + 3
    stream.cancel(1)
    assert memory.watchers.owners["client"] == 2 * (512 + len(key)) + 2
    assert memory.long_keys.used == len(key) + 2
    stream.close()
    assert (memory.watchers.used, memory.long_keys.used, memory.watch_queues.used) == (0, 0, 0)


@pytest.mark.parametrize("end", [b"", b"l"])
def test_more_watchers_of_the_same_keys_than_fit_in_a_step_catch_up(end):
    setup = HubWithStore(steps=2)
    hub, start = setup.hub, setup.put(b"k")
    stream = hub.open_stream(0.0)
    for _ in range(5):
        watch(stream, b"k", range_end=end, start_revision=start)
    assert [hub.catch_up.is_reading_before(start + later) for later in (0, 1)] == [False, True]
    synced = 0
    while hub.catch_up.has_work:
        hub.catch_up.step()
        check_hub(hub, [stream])
        assert hub.synced.size <= synced + 2
        synced = hub.synced.size
    setup.put(b"k")
    setup.catch_up()
    assert (synced, hub.events, hub.queued_events, hub.delivered_revision) == (5, 10, 10, start + 1)
    assert sorted(got.watch_id for got in responses_of(stream) if got.events) == sorted([*range(5)] * 2)


def test_a_queue_is_backlogged_at_its_bound_and_has_room_at_half_of_it():
    stream = HubWithStore(queue_bytes=400).hub.open_stream(0.0)
    for expected in ((True, False), (True, False), (False, False), (False, True)):
        stream.push(bytes(36))  # 100 bytes with its overhead
        assert (stream.has_room, stream.backlogged) == expected


def test_the_writer_is_woken_once_for_all_ready_streams():
    hub, woken = HubWithStore().hub, []
    streams = [hub.open_stream(0.0) for _ in range(2)]
    hub.on_ready = lambda: woken.append([stream.ready for stream in streams])
    for _ in range(2):
        for stream in streams * 2:
            watch(stream, b"k")
        assert hub.take_ready() == streams
    assert woken == [[True, False]] * 2


def test_progress_ticks_count_from_the_opening_of_the_stream_with_its_jitter():
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.5, progress_interval_seconds=100.0)
    stream = hub.open_stream(1000.0)
    assert hub.progress.next_tick_at is None
    for _ in range(2):
        watch(stream, b"k", 1250.0, progress_notify=True)
    assert (len(hub.progress), hub.progress.next_tick_at) == (1, 1000 + 3 * 105)
    responses_of(stream)
    for now, notified in ((1314.0, []), (1315.0, [0, 1]), (1419.0, []), (1420.0, [0, 1])):
        hub.progress.tick(now)
        assert [got.watch_id for got in responses_of(stream)] == notified


def test_unusual_requests_are_read_as_in_etcd():
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    assert watch(stream, b"k", start_revision=-1) == watch(stream, b"k", range_end=b"k") == -1
    assert responses_of(stream)[0].cancel_reason == errors.ERR_COMPACTED.message
    watch(stream, b"", filters=[9])
    for _ in range(2):
        setup.put(b"\0", b"k")
    found = responses_of(stream)
    assert (keys(found), found[-1].events[0].HasField("prev_kv")) == ([b"\0"] * 2, False)


@pytest.mark.parametrize("name", ["beforeMoveVictims", "beforeSyncWatchers", "beforeProgressIfSync"])
def test_a_slow_watcher_passes_the_failpoints_of_etcd(name):
    setup = HubWithStore(queue_bytes=1)
    watch(stream := setup.hub.open_stream(0.0), b"k")
    setup.put(b"k")
    calls = {
        "beforeMoveVictims": stream.advance,
        "beforeSyncWatchers": setup.catch_up,
        "beforeProgressIfSync": stream.request_progress,
    }
    failpoint.configure(f"{name}=panic")
    try:
        stream.answer_progress()  # without a request, it passes no failpoint
        with pytest.raises(failpoint.FailpointPanicError):
            calls[name]()
    finally:
        failpoint.configure("")


def test_late_ticks_do_not_lengthen_a_short_progress_interval():
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.5, progress_interval_seconds=0.1)
    stream = hub.open_stream(0.0)
    watch(stream, b"k", progress_notify=True)
    responses_of(stream)
    for tick in range(101):
        hub.progress.tick(tick / 10)
    assert len(responses_of(stream)) == 95
    hub.progress.tick(1000.0)
    assert len(responses_of(stream)) == 1
