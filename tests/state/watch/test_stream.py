"""What the API takes from a stream, and adds to it."""

from kvorum.proto.rpc_pb2 import WatchResponse
from kvorum.state.watch import response
from tests.state.watch.reader import header
from tests.state.watch.simulation import HubSimulation
from tests.state.watch.test_hub import HubWithStore, responses_of, watch


def test_a_batch_has_the_responses_that_fit_but_at_least_one():
    stream = HubWithStore().hub.open_stream(0.0)
    for key in (b"a", b"b", b"c"):
        watch(stream, key)
    queued = list(stream.queue)
    two = len(queued[0] + queued[1]) + 2 * 5  # with the prefixes of gRPC
    assert [stream.next_batch(size) for size in (0, two - 1, two)] == [queued[:1], queued[:1], queued[:2]]


def test_progress_at_once_leaves_out_a_watch_with_the_newest_event():
    setup = HubWithStore()
    stream = setup.hub.open_stream(0.0)
    for key in (b"a", b"b"):
        watch(stream, key, progress_notify=True)
        setup.put(key)
    responses_of(stream)
    setup.hub.progress.notify_now(stream)
    assert [(got.watch_id, got.header.revision) for got in responses_of(stream)] == [(0, 3)]


def test_a_failed_watch_is_canceled_with_its_reason():
    got = WatchResponse.FromString(response.canceled(header(3), 7, "why"))
    assert (got.header.revision, got.watch_id, got.canceled, got.cancel_reason) == (3, 7, True, "why")


def test_no_event_is_built_for_a_past_change_without_a_watch():
    setup = HubWithStore()
    setup.put(b"a", b"b", b"c")
    watch(setup.hub.open_stream(0.0), b"b", start_revision=2)
    setup.catch_up()
    assert setup.hub.events_built == 1


def test_no_event_of_a_large_revision_is_built_for_a_full_stream():
    setup = HubSimulation(queue_bytes=1, steps=4, matches=4)
    watch(setup.reader(0).stream, b"k", range_end=b"l")  # its response fills the queue
    setup.transact([(b"k%d" % number, b"v") for number in range(50)])
    while setup.hub.catch_up.step():
        pass
    assert (setup.hub.slow_watchers, setup.hub.events_built) == (1, 0)


def test_the_watches_of_a_stream_end_in_steps():
    stream = HubWithStore().hub.open_stream(0.0)
    for key in (b"a", b"b", b"c"):
        watch(stream, key)
    assert [(stream.end_some(2), len(stream.watchers)) for _ in range(2)] == [(True, 1), (False, 0)]
