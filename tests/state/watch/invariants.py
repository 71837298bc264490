"""The invariants of the watch hub and its parts, as their docstrings state them."""

from collections.abc import Iterable
from itertools import pairwise
from typing import Any

from kvorum.base.key_range import prefix_end
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.intervals import IntervalTree
from kvorum.state.watch.ranges import RangeIndex
from kvorum.state.watch.stream import WatchStream
from kvorum.state.watch.unsynced_watchers import UnsyncedWatchers
from kvorum.state.watch.watcher import WatcherGroup


def check_hub(hub: WatchHub, streams: Iterable[WatchStream]) -> None:
    """Assert that every watcher is in one place that fits its revision, and that the totals are correct."""
    assert not hub.gathered.watchers, "events wait after the apply pass"
    check_group(hub.synced)
    check_unsynced(hub.catch_up.unsynced)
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


def check_group(group: WatcherGroup) -> None:
    """Assert the invariants of its docstring; O(n)."""
    check_ranges(group._ranges)
    subscriber_lists = group.subscriber_lists()
    assert all(subscriber_lists), "an empty subscriber list"
    assert sum(map(len, subscriber_lists)) == group.size, "size differs from the subscriber lists"
    for subscribers in subscriber_lists:
        for place, watcher in enumerate(subscribers):
            assert watcher.place == place, "a wrong place"
            assert watcher.group is group, "a wrong group"
            own = (
                group._keys.get(watcher.key)
                if watcher.single
                else group._ranges.get(watcher.key, watcher.end)
            )
            assert own is subscribers, "a watcher is in a list of others"


def check_unsynced(unsynced: UnsyncedWatchers) -> None:
    """Assert the invariants of its module docstring; O(n)."""
    assert unsynced._cursors == sorted(unsynced._cohorts), "cursors differ from the cohorts"
    assert unsynced._joining.keys() <= unsynced._cohorts.keys(), "a cohort joins none"
    for _, cohort in unsynced.cohorts():
        check_group(cohort)


def check_ranges(index: RangeIndex[Any]) -> None:
    """Assert the invariants of its module docstring; O(n)."""
    check_tree(index._tree)
    assert index._from == sorted(start for start, end in index._values if end is None), "from-keys differ"
    assert all((start, prefix_end(start)) in index._values for start in index._prefixes), "a prefix too many"
    assert len(index._from) + len(index._prefixes) + len(index._tree) == len(index._values), "a range is lost"
    counts: dict[int, int] = {}
    for prefix in index._prefixes:
        counts[len(prefix)] = counts.get(len(prefix), 0) + 1
    assert counts == index._length_counts, "lengths are miscounted"
    assert index._lengths == sorted(counts), "lengths differ from the prefixes"


def check_tree(tree: IntervalTree[Any]) -> None:
    """Assert the invariants of its module docstring; O(n)."""
    names: list[tuple[bytes, bytes]] = []
    _check_node(tree._root, names)
    assert len(names) == tree._size, "size differs from the nodes"
    assert all(a < b for a, b in pairwise(names)), "nodes out of order"


def _check_node(node: Any, names: list[tuple[bytes, bytes]]) -> int:
    if node is None:
        return 0
    left = _check_node(node.left, names)
    names.append((node.start, node.end))
    right = _check_node(node.right, names)
    assert abs(left - right) <= 1, "a node is out of balance"
    assert node.height == max(left, right) + 1, "a wrong height"
    ends = [child.farthest for child in (node.left, node.right) if child is not None]
    assert node.farthest == max([node.end, *ends]), "a wrong farthest end"
    return node.height
