"""Watchers and their events, as in etcd 3.4.23 unless a test gives the reason for a difference."""

import pytest

from kvorum.base import limits
from kvorum.base.steps import finish
from kvorum.storage.v2.errors import EVENT_INDEX_CLEARED, V2Error
from kvorum.storage.v2.hub import V2Watcher
from kvorum.storage.v2.store import LoadedTree, V2Store
from tests.storage.v2.clock import Clock
from tests.support.tables import MemoryTables


@pytest.fixture
def store() -> V2Store:
    return V2Store(MemoryTables(), Clock())


def heard(watcher: V2Watcher) -> list[tuple[str, str, int]]:
    """Take a watcher's events as (action, key, index)."""
    events = []
    while (event := watcher.take()) is not None:
        events.append((event.action, event.node.key, event.index))
    return events


def test_a_one_shot_watcher_gets_one_event(store: V2Store) -> None:
    watcher = store.watch("/1/k")
    woken: list[int] = []
    watcher.wake = lambda: woken.append(store.index)
    store.set("/1/other", value="x")
    assert not woken
    assert store.hub.count == 1
    store.set("/1/k", value="1")
    store.set("/1/k", value="2")
    assert woken == [2], "the store is where the event says"
    assert heard(watcher) == [("set", "/1/k", 2)]
    assert watcher.closed
    assert store.hub.count == 0


def test_only_recursive_watchers_get_events_of_keys_below(store: V2Store) -> None:
    plain, recursive, root = store.watch("/1/d"), store.watch("/1/d", True), store.watch("/", True)
    store.set("/1/d/x/y", value="1")
    assert heard(plain) == []
    assert heard(recursive) == heard(root) == [("set", "/1/d/x/y", 1)]


def test_events_of_hidden_keys_go_only_to_their_watchers(store: V2Store) -> None:
    above, beside = store.watch("/1/d", True, True), store.watch("/1/d/_h", stream=True)
    inside = store.watch("/1/d/_h", True, True)
    store.set("/1/d/_h", value="1")
    store.set("/1/d/_g/x", value="1")
    assert heard(above) == []
    assert heard(beside) == heard(inside) == [("set", "/1/d/_h", 1)]
    store.set("/1/_h/deep/er", value="1")
    assert heard(above) == []


def test_deleting_a_directory_notifies_the_watchers_of_its_keys(store: V2Store) -> None:
    store.set("/1/d/x", value="1")
    store.set("/1/d/_h/y", value="1")
    in_it = store.watch("/1/d/x"), store.watch("/1/d/_h/y"), store.watch("/1/d/_h", True)
    absent, other = store.watch("/1/d/absent"), store.watch("/1/dx")
    store.delete("/1/d", recursive=True)
    for watcher in in_it:
        assert heard(watcher) == [("delete", "/1/d", 3)]
    assert heard(absent) == heard(other) == [], "etcd tells only those whose key was there"


def test_a_stream_gets_the_deletion_of_its_own_key_twice(store: V2Store) -> None:
    """etcd notifies for the removed node and for the requested one. Here they are the same."""
    stream, above = store.watch("/1/k", stream=True), store.watch("/", True, True)
    store.set("/1/k", value="1")
    store.delete("/1/k")
    assert heard(stream) == [("set", "/1/k", 1), ("delete", "/1/k", 2), ("delete", "/1/k", 2)]
    assert heard(above) == [("set", "/1/k", 1), ("delete", "/1/k", 2)]


def test_expiry_notifies_like_a_deletion(store: V2Store) -> None:
    store.create("/1/d", True, expires=2_000_000_000_000_000_000)
    store.set("/1/d/x", value="1")
    watcher = store.watch("/1/d/x")
    assert finish(store.expire_in_steps(1_999_999_999_999_999_999)) == 0
    assert finish(store.expire_in_steps(2_000_000_000_000_000_000)) == 1
    assert heard(watcher) == [("expire", "/1/d", 3)]


def test_watchers_get_no_refreshes_neither_new_nor_past_ones(store: V2Store) -> None:
    store.set("/1/k", value="1")
    stream = store.watch("/1/k", stream=True)
    store.update("/1/k", expires=2_000_000_000_000_000_000, refresh=True)
    store.set("/1/k", expires=2_000_000_000_000_000_000, refresh=True)
    store.compare_and_swap("/1/k", "1", expires=2_000_000_000_000_000_000, refresh=True)
    assert heard(stream) == []
    assert heard(store.watch("/1/k", since=2)) == []
    assert store.get("/1/k").node.value == "1"
    store.set("/1/k", value="2")
    assert heard(store.watch("/1/k", since=2)) == [("set", "/1/k", 5)]


def test_a_watch_from_the_past_gets_the_first_event_from_its_index_on(store: V2Store) -> None:
    for value in "abc":
        store.set("/1/k", value=value)
        store.set("/1/other", value=value)
    assert heard(store.watch("/1/k", since=1)) == [("set", "/1/k", 1)]
    assert heard(store.watch("/1/k", since=2)) == [("set", "/1/k", 3)]
    assert store.watch("/1/k", since=2).start_index == 6
    assert heard(store.watch("/1", True, since=6)) == [("set", "/1/other", 6)]
    ahead = store.watch("/1/k", since=8)
    store.set("/1/k", value="d")
    assert heard(ahead) == [], "index 7 is before what it asked for"
    store.set("/1/k", value="e")
    assert heard(ahead) == [("set", "/1/k", 8)]


def test_past_events_include_hidden_keys_and_directories_with_the_same_prefix(store: V2Store) -> None:
    """Two of etcd's rules for past events differ from those for new ones."""
    store.set("/1/d/_h", value="1")
    assert heard(store.watch("/1", True, since=1)) == [("set", "/1/d/_h", 1)]
    store.delete("/1/d", recursive=True)
    assert heard(store.watch("/1/dx", since=2)) == [("delete", "/1/d", 2)]


def test_a_stream_from_the_past_gets_all_past_and_new_events(store: V2Store) -> None:
    """etcd sends the first event and nothing more, which is useless."""
    for value in "abc":
        store.set("/1/k", value=value)
    stream = store.watch("/1/k", stream=True, since=2)
    store.set("/1/k", value="d")
    assert heard(stream) == [("set", "/1/k", index) for index in (2, 3, 4)]


def test_a_cleared_index_is_refused_with_the_oldest_available_one(store: V2Store) -> None:
    for number in range(limits.V2_HISTORY_EVENTS + 5):
        store.set("/1/k", value=str(number))
    with pytest.raises(V2Error) as caught:
        store.watch("/1/k", since=5)
    assert (caught.value.code, caught.value.index) == (EVENT_INDEX_CLEARED, 1005)
    assert caught.value.cause == "the requested history has been cleared [6/5]"
    assert heard(store.watch("/1/k", since=6)) == [("set", "/1/k", 6)]
    assert len(heard(store.watch("/1/k", stream=True, since=6))) == limits.V2_HISTORY_EVENTS


def test_a_slow_stream_is_closed_when_its_queue_is_full(store: V2Store) -> None:
    stream, other = store.watch("/1/k", stream=True), store.watch("/1/never", stream=True)
    for number in range(limits.V2_WATCHER_QUEUE_EVENTS):
        store.set("/1/k", value=str(number))
    closed_before = stream.closed
    store.set("/1/k", value="too much")
    assert (closed_before, stream.closed) == (False, True)
    assert store.hub.count == 1
    assert heard(stream)[-1] == ("set", "/1/k", limits.V2_WATCHER_QUEUE_EVENTS)
    assert not other.closed


def test_a_watcher_can_be_removed_during_a_notification(store: V2Store) -> None:
    first, second = store.watch("/1/k", stream=True), store.watch("/1/k", stream=True)
    first.wake = second.remove
    store.set("/1/k", value="1")
    assert heard(second) == []
    assert store.hub.count == 1
    second.remove()
    first.remove()
    assert store.hub.count == 0


def test_a_watch_can_start_during_a_notification(store: V2Store) -> None:
    later: list[V2Watcher] = []
    watcher = store.watch("/1/k")
    watcher.wake = lambda: later.append(store.watch("/1/k"))
    store.set("/1/k", value="1")
    assert heard(later[0]) == []
    store.set("/1/k", value="2")
    assert heard(later[0]) == [("set", "/1/k", 2)]


def test_watchers_survive_a_snapshot_that_replaces_the_store() -> None:
    """They get the events that they missed. If the snapshot doesn't have those, they are closed."""
    ahead, tables = MemoryTables(), MemoryTables()
    leader, follower = V2Store(ahead, Clock()), V2Store(tables, Clock())
    for store in (leader, follower):
        store.set("/1/k", value="0")
    poll, stream = follower.watch("/1/k"), follower.watch("/1/k", stream=True)
    idle, future = follower.watch("/1/idle"), follower.watch("/1/k", since=5)
    leader.set("/1/k", value="1")
    leader.set("/1/k", value="2")
    follower.reload(ahead, LoadedTree(ahead))
    follower.check_invariants()
    assert heard(poll) == [("set", "/1/k", 2)]
    assert heard(stream) == [("set", "/1/k", 2), ("set", "/1/k", 3)]
    assert heard(idle) == heard(future) == []
    assert [w.closed for w in (poll, stream, idle, future)] == [True, False, False, False]
    follower.set("/1/k", value="3")
    assert heard(stream) == [("set", "/1/k", 4)]
    late = MemoryTables()
    leader = V2Store(late, Clock())
    for number in range(limits.V2_HISTORY_EVENTS + 6):
        leader.set("/1/k", value=str(number))
    follower.reload(late, LoadedTree(late))
    assert [w.closed for w in (stream, idle, future)] == [True, True, True]
    assert follower.hub.count == 0


def test_few_watchers_search_the_history_of_a_snapshot() -> None:
    """The clients of the others start again, in many turns of the event loop."""
    ahead = MemoryTables()
    leader, follower = V2Store(ahead, Clock()), V2Store(MemoryTables(), Clock())
    watchers = [follower.watch("/1/a", recursive=True, stream=True) for _ in range(1000)]
    leader.set("/1/a/_hidden", value="")
    for number in range(500):
        leader.set("/1/a/k", value=str(number))
    follower.reload(ahead, LoadedTree(ahead))
    follower.check_invariants()
    assert {(watcher.closed, len(watcher.events)) for watcher in watchers} == {(False, 500), (True, 0)}
    assert sum(len(watcher.events) for watcher in watchers) < 20_000


@pytest.mark.long
def test_a_snapshot_during_a_deletion_does_not_repeat_its_event() -> None:
    ahead = MemoryTables()
    leader, follower = V2Store(ahead, Clock()), V2Store(MemoryTables(), Clock())
    for store in (leader, follower):
        for number in range(2000):
            store.set(f"/1/dir/{number}", value="")
    finish(leader.delete_in_steps("/1/dir", True, True))
    first, last = (follower.watch(f"/1/dir/{number}", stream=True) for number in (0, 1999))
    assert any(first.events for _ in follower.delete_in_steps("/1/dir", True, True))
    assert not last.events
    follower.reload(ahead, LoadedTree(ahead))
    assert heard(first) == heard(last) == [("delete", "/1/dir", 2001)]


def test_a_watcher_can_be_removed_while_all_are_closed(store: V2Store) -> None:
    first, second = store.watch("/1/k"), store.watch("/1/k")
    first.wake = second.remove
    store.hub.close_watchers()
    assert store.hub.count == 0
