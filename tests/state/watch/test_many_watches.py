"""No request of a stream examines all of its watches."""

import asyncio
from contextlib import closing

import pytest

from kvorum.server.watch_driver import WatchDriver
from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.stream import WatchStream
from tests.state.watch.test_hub import HubWithStore, responses_of, watch


def test_an_id_is_not_searched_among_all_that_the_client_has_chosen() -> None:
    stream = HubWithStore(queue_bytes=1 << 30).hub.open_stream(0.0)
    for watch_id in (*range(1, 2000), 5000):
        watch(stream, b"k", watch_id=watch_id)
    assert [watch(stream, b"k") for _ in range(3)] == [0, 5001, 5002]
    for watch_id in (*range(5003, 6500), (1 << 63) - 1):
        watch(stream, b"k", watch_id=watch_id)
    assert [watch(stream, b"k") for _ in range(2)] == [-1, 6500]


def test_progress_is_answered_without_a_search_once_all_watches_have_begun() -> None:
    setup = HubWithStore(queue_bytes=1 << 30)
    stream = setup.hub.open_stream(0.0)
    for _ in range(3000):
        watch(stream, b"k", start_revision=setup.hub.revision + 2)
    setup.put(b"other")
    responses_of(stream)
    stream.request_progress()
    assert [one.watch_id for one in responses_of(stream)] == [-1]
    assert len(stream.later) == 3000


def reporting_streams() -> tuple[WatchHub, list[WatchStream]]:
    """Return a hub with four streams, each with 4,000 watches that ask for progress notifications."""
    hub = HubWithStore(queue_bytes=1 << 30).hub
    streams = [hub.open_stream(0.0) for _ in range(4)]
    for stream in streams:
        for _ in range(4000):
            watch(stream, b"k", progress_notify=True)
        responses_of(stream)
    return hub, streams


def test_a_tick_notifies_some_streams_and_stays_due() -> None:
    hub, streams = reporting_streams()
    hub.progress.tick(1e6)
    assert 0 < sum(len(stream.queue) for stream in streams) < 4 * 4000
    while (due := hub.progress.next_tick_at) is not None and due < 1e6 + 10:
        hub.progress.tick(max(due, 1e6))
    assert [len(responses_of(stream)) for stream in streams] == [4000] * 4


@pytest.mark.long
def test_one_tick_of_the_member_reaches_all_streams() -> None:
    hub, streams = reporting_streams()
    with closing(SimulatedLoop(lambda error: pytest.fail(repr(error)))) as loop:
        loop.now = 1e6
        WatchDriver(hub, loop, lambda work: work()).tick(loop.time())
        loop.run_until_complete(asyncio.sleep(0.01))
    assert [len(responses_of(stream)) for stream in streams] == [4000] * 4
