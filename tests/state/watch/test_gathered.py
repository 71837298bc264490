"""The revisions of one apply pass share responses, within the bounds of a response and of the queues."""

from kvorum.proto.rpc_pb2 import WatchResponse
from kvorum.state.watch.gathered import GATHERED_BYTES
from tests.state.watch.simulation import HubSimulation


def _revisions(simulation: HubSimulation) -> list[list[int]]:
    """Return the revisions in each queued response with events, and check what the client then reads."""
    responses = [WatchResponse.FromString(bytes(body)) for body in simulation.reader(0).stream.queue]
    simulation.finish()
    with_events = [response for response in responses if response.events]
    assert all(one.header.revision == one.events[-1].kv.mod_revision for one in with_events)
    return [[event.kv.mod_revision for event in response.events] for response in with_events]


def _watching(**options: object) -> HubSimulation:
    simulation = HubSimulation(queue_bytes=1 << 30, steps=1000, matches=1000)
    simulation.reader(0).create(key=b"a", range_end=b"c", **options)
    return simulation


def test_small_revisions_of_a_pass_share_a_response() -> None:
    simulation = _watching()
    put, unwatched, two_puts = [(b"a", b"1")], [(b"z", b"1")], [(b"a", b"1"), (b"b", b"1")]
    simulation.apply_pass([put, unwatched, put, two_puts, put, put, unwatched])
    assert _revisions(simulation) == [[2, 4], [5, 5], [6, 7]]


def test_a_watch_can_begin_within_a_pass() -> None:
    simulation = _watching(start_revision=4)
    simulation.apply_pass([[(b"a", b"1")], [(b"a", b"2")], [(b"z", b"3")], [(b"a", b"4")], [(b"a", b"5")]])
    assert _revisions(simulation) == [[5, 6]]


def test_previous_values_count_towards_the_size_of_a_response() -> None:
    simulation = _watching(prev_kv=True)
    large = bytes(GATHERED_BYTES * 2 // 3)
    simulation.apply_pass([[(b"a", large)], [(b"b", large)], [(b"a", None)], [(b"b", None)], [(b"a", b"1")]])
    assert _revisions(simulation) == [[2], [3], [4], [5, 6]]


def test_nothing_is_gathered_under_memory_pressure() -> None:
    simulation = _watching()
    simulation.hub.memory.watch_queues.limit = 0
    simulation.apply_pass([[(b"a", b"1")], [(b"a", b"2")]])
    assert _revisions(simulation) == [[2], [3]]
