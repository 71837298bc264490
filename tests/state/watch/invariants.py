"""The invariants of the watch hub, as its module docstring states them."""

from collections.abc import Iterable

from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.stream import WatchStream


def check_hub(hub: WatchHub, streams: Iterable[WatchStream]) -> None:
    """Assert that every watcher is in one place that fits its revision, and that the totals are correct."""
    assert not hub.gathered.watchers, "events wait after the apply pass"
    hub.synced.check_invariants()
    hub.catch_up.unsynced.check_invariants()
    blocked = watchers = slow = queued = 0
    for stream in streams:
        _check_stream(hub, stream)
        assert not stream.blocked or stream.queue or stream in hub.catch_up.with_room, (
            "a blocked watcher is forgotten"
        )
        held = sum(not watcher.ended for watcher in stream.watchers.values())
        blocked += len(stream.blocked)
        watchers += held
        slow += stream.slow_watchers
        queued += stream.queued_bytes
    assert watchers == hub.watchers, "watchers are miscounted"
    in_large = sum(cohort.size for large in hub.catch_up.large for cohort in large.cohorts)
    partly_read = hub.catch_up.partly_read[1].size if hub.catch_up.partly_read is not None else 0
    placed = hub.synced.size + blocked + len(hub.catch_up.unsynced) + in_large + partly_read
    assert watchers == placed, "a watcher is lost"
    assert slow == hub.slow_watchers, "slow watchers are miscounted"
    assert queued == hub.memory.watch_queues.used, "queued bytes are miscounted"
    assert 0 <= hub.memory.watch_events.used <= queued, "long events are miscounted"
    for cursor, cohort in hub.catch_up.unsynced.cohorts():
        assert 0 <= cursor <= hub.revision + 1, "a cohort is ahead of the store"
        for subscribers in cohort.subscriber_lists():
            assert all(watcher.next_revision <= cursor for watcher in subscribers), (
                "a cohort is behind its watcher"
            )


def _check_stream(hub: WatchHub, stream: WatchStream) -> None:
    assert not stream.closed, "only open streams count"
    held = [watcher for watcher in stream.watchers.values() if not watcher.ended]
    assert len(held) == stream.live_watchers, "watchers are miscounted"
    behind = [watcher for watcher in held if not hub.is_synced(watcher)]
    assert len(behind) == stream.slow_watchers, "slow watchers are miscounted"
    assert {watcher for watcher in behind if watcher.group is None} == set(stream.blocked), (
        "a watcher is in no place"
    )
    assert all(watcher.next_revision <= hub.revision for watcher in stream.blocked), "blocked without reason"
    waits = stream.slow_watchers or stream in hub.waiting_for_delivery
    assert waits or not stream.progress_wanted, "a progress request is forgotten"
    assert all(stream.watchers[name] is watcher for name, watcher in stream.reporting.items()), (
        "a stale report"
    )
    assert not stream.queue or stream.queued_bytes > 0, "a queue without a size"
