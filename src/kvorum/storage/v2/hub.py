"""The watchers of the v2 API, and the last events.

A watcher gets events from index ``since`` on:

* changes of its own key;
* if it is recursive, changes of keys below it, except hidden ones, whose name begins with ``_``;
* the deletion of a directory that contained its key.

A one-shot watcher gets one event, a stream gets all. Events are added to a watcher while their log entry is
applied. ``wake`` then notifies the watcher's owner, which takes the events.

Two details differ from etcd 3.4.23 (``v2store/watcher_hub.go``, ``watcher.go``). A stream that starts in the
history gets all past events and then the new ones; etcd sends the first event and nothing more. A stream that
is too slow is closed; etcd leaves it open without events.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Final, final

from kvorum.base import limits
from kvorum.runtime.memory import Pool
from kvorum.storage.v2.errors import EVENT_INDEX_CLEARED, RAFT_INTERNAL, V2Error
from kvorum.storage.v2.event import DELETE, EXPIRE, V2Event
from kvorum.storage.v2.paths import is_hidden

_SCANNED_AT_ONCE: Final = 10_000
"""Events that are compared with watchers after a snapshot. Each takes up to 2 µs."""


@final
class EventHistory:
    """The last events, within V2_HISTORY_EVENTS and V2_HISTORY_CHARACTERS. Their indices are consecutive."""

    __slots__ = ("_characters", "events")

    def __init__(self) -> None:
        self.events: deque[V2Event] = deque()
        self._characters = 0

    @property
    def start_index(self) -> int:
        return self.events[0].index if self.events else 0

    @property
    def last_index(self) -> int:
        return self.events[-1].index if self.events else 0

    def add(self, event: V2Event) -> list[V2Event]:
        """Append an event, and drop the oldest ones if the history is full.

        Returns the events that were dropped for their size. The new event is never among them.
        """
        events = self.events
        assert not events or event.index == events[-1].index + 1, "indices follow each other"
        if len(events) == limits.V2_HISTORY_EVENTS:
            self._characters -= events.popleft().characters
        self._characters += event.characters
        dropped = []
        while events and self._characters > limits.V2_HISTORY_CHARACTERS:
            dropped.append(events.popleft())
            self._characters -= dropped[-1].characters
        events.append(event)
        return dropped

    def scan(self, key: str, recursive: bool, since: int, store_index: int) -> Iterator[V2Event]:
        """Return the events from index ``since`` on for a watcher of ``key``, oldest first.

        Hidden keys are included, unlike for new events, because etcd doesn't filter its history either.

        Raises:
            V2Error: EVENT_INDEX_CLEARED: the history no longer contains all of them.
        """
        start = self.start_index
        if since < start:
            cause = f"the requested history has been cleared [{start}/{since}]"
            raise V2Error(EVENT_INDEX_CLEARED, cause, store_index)
        if since > self.last_index:
            return iter(())
        return _concerning(islice(self.events, since - start, None), key, recursive)


def _concerning(events: Iterable[V2Event], key: str, recursive: bool) -> Iterator[V2Event]:
    """Yield the events for a watcher of ``key``. Most watchers take only the first."""
    for event in events:
        if not event.refresh and _concerns(event, key, recursive):
            yield event


def _bytes_of(event: V2Event) -> int:
    """Return the memory of an event's keys and values. A character may take four bytes."""
    nodes = (event.node,) if event.prev_node is None else (event.node, event.prev_node)
    texts = [text for node in nodes for text in (node.key, node.value or "")]
    return sum(len(text) if text.isascii() else 4 * len(text) for text in texts)


def _not_hidden(key: str, events: Iterable[V2Event]) -> Iterator[V2Event]:
    for event in events:
        if not is_hidden(key, event.node.key):
            yield event


def _concerns(event: V2Event, key: str, recursive: bool) -> bool:
    changed = event.node.key
    if changed == key or (recursive and changed.startswith(key if key.endswith("/") else key + "/")):
        return True
    if event.action not in (DELETE, EXPIRE):
        return False
    gone = event.prev_node
    # etcd compares plain prefixes, so a watcher of /foobar is notified if the directory /foo is deleted.
    return gone is not None and gone.dir and key.startswith(gone.key)


def _nothing() -> None:
    """Do nothing. The watcher has no owner yet."""


@final
class V2Watcher:
    """One watch of a client.

    ``start_index`` is the store's index when the watch began (header ``X-Etcd-Index``). ``wake`` is called
    while a log entry is applied, after an event was added or the watcher was closed. It must not raise. After
    ``closed``, no events are added to ``events``.
    """

    __slots__ = (
        "_hub",
        "closed",
        "events",
        "key",
        "last_index",
        "recursive",
        "since",
        "size_bytes",
        "start_index",
        "stream",
        "wake",
    )

    def __init__(
        self, hub: WatcherHub, key: str, recursive: bool, stream: bool, since: int, start_index: int
    ) -> None:
        self._hub: Final = hub
        self.key: Final = key
        self.recursive: Final = recursive
        self.stream: Final = stream
        self.since = since
        self.start_index: Final = start_index
        self.events: Final[deque[V2Event]] = deque()
        self.last_index = 0
        """The index of the last event that was added."""
        self.size_bytes = 0
        """The memory of all keys and values in these events, at most."""
        self.closed = False
        self.wake: Callable[[], None] = _nothing

    def add(self, events: Iterable[V2Event]) -> None:
        for event in events:
            self.events.append(event)
            self.last_index = event.index
            self.size_bytes += _bytes_of(event)

    def take(self) -> V2Event | None:
        if not self.events:
            return None
        event = self.events.popleft()
        self.size_bytes -= _bytes_of(event)
        return event

    def remove(self) -> None:
        """Stop watching. A second call has no effect."""
        self._hub.remove(self)
        self.wake = _nothing


def _long_size(key: str) -> int:
    """Return the length of a key if it is long, else 0."""
    return len(key) if len(key) > limits.SHORT_REQUEST_BYTES else 0


@final
class WatcherHub:
    """All watchers by key, in order of creation, and the history.

    Invariants: every key in ``_watchers`` has a watcher, and ``count`` is their total number. ``long_keys``
    counts their long keys. No key has more than ``most_parts`` parts.
    """

    __slots__ = (
        "_watchers",
        "count",
        "deletion",
        "history",
        "long_keys",
        "most_parts",
        "on_users_changed",
        "requests_total",
    )

    def __init__(self, long_keys: Pool | None = None) -> None:
        self.history = EventHistory()
        self.count = 0
        self.long_keys: Final = long_keys or Pool()
        self.most_parts = 0
        self.deletion: V2Event | None = None
        """A deletion whose watchers are being notified in steps. It is not in the history yet."""
        self.requests_total = 0
        self.on_users_changed: Callable[[], None] = _nothing
        """Called when the users or roles may have changed while there are watchers. It must not raise."""
        self._watchers: Final[dict[str, dict[V2Watcher, None]]] = {}

    def watch(self, key: str, recursive: bool, stream: bool, since: int, store_index: int) -> V2Watcher:
        """Start to watch ``key`` from index ``since`` on.

        Raises:
            V2Error: EVENT_INDEX_CLEARED: the history doesn't reach back that far; RAFT_INTERNAL: the keys of
                all watchers are too long.
        """
        self.requests_total += 1
        long_key = _long_size(key)
        if not self.long_keys.has_room(long_key):
            raise V2Error(RAFT_INTERNAL, "etcdserver: too many requests")
        watcher = V2Watcher(self, key, recursive, stream, since, store_index)
        past = self.history.scan(key, recursive, since, store_index)
        deletion = self.deletion
        if deletion and since <= deletion.index and _concerns(deletion, key, recursive):
            past = chain(past, (deletion,))
        watcher.add(past if stream else islice(past, 1))
        if watcher.events:
            watcher.since = watcher.last_index + 1  # the store's index may be of an unfinished deletion
            if not stream:
                watcher.closed = True
                return watcher
        self.most_parts = max(self.most_parts if self.count else 0, key.count("/"))
        self._watchers.setdefault(key, {})[watcher] = None
        self.count += 1
        self.long_keys.used += long_key
        return watcher

    def remove(self, watcher: V2Watcher) -> None:
        watcher.closed = True
        at_key = self._watchers.get(watcher.key)
        if at_key is not None and watcher in at_key:
            del at_key[watcher]
            self.count -= 1
            self.long_keys.used -= _long_size(watcher.key)
            if not at_key:
                del self._watchers[watcher.key]

    def notify(self, event: V2Event) -> None:
        """Add an event to the watchers of its key and of all directories above."""
        self.notify_at("/", event, False)
        key = event.node.key
        end = 0
        for _ in range(self.most_parts):  # all paths above a very deep key would have gigabytes
            end = key.find("/", end + 1)
            if end < 0:
                break
            self.notify_at(key[:end], event, False)
        self.notify_at(key, event, False)

    def notify_at(self, path: str, event: V2Event, deleted: bool) -> None:
        """Add an event to the watchers of ``path``. ``deleted``: the event has deleted ``path``, too.

        A watcher that is no stream ends with its first event. A stream whose queue is full is ended, because
        its client would not notice a skipped event.
        """
        at_path = self._watchers.get(path)
        if at_path is None:
            return
        is_own = event.node.key == path
        if not is_own and is_hidden(path, event.node.key):
            return
        for watcher in list(at_path):
            if not (watcher.recursive or is_own or deleted) or event.index < watcher.since:
                continue
            if watcher.closed:
                continue
            if not watcher.stream:
                self.remove(watcher)
                watcher.add((event,))
            elif len(watcher.events) < limits.V2_WATCHER_QUEUE_EVENTS:
                watcher.add((event,))
            else:
                self.remove(watcher)
            watcher.wake()

    def close_watchers(self) -> None:
        """Close all watchers, so that their clients start again."""
        for watcher in [watcher for at_key in self._watchers.values() for watcher in at_key]:
            self.remove(watcher)
            watcher.wake()

    def resume(self, history: EventHistory, store_index: int) -> None:
        """Continue after a snapshot has replaced the store. Watchers get the events that they missed.

        If the new history no longer contains them, the watcher is closed, so that its client starts again.
        So are the watchers for which the search would take too long.
        """
        seen = self.history.last_index
        self.history = history
        self.deletion = None
        left = _SCANNED_AT_ONCE
        for watcher in [watcher for at_key in self._watchers.values() for watcher in at_key]:
            since = max(watcher.since, seen + 1, watcher.last_index + 1)
            if since > history.last_index:
                continue
            left -= history.last_index + 1 - since
            if since < history.start_index or left < 0:
                self.remove(watcher)
            else:
                past = history.scan(watcher.key, watcher.recursive, since, store_index)
                shown = _not_hidden(watcher.key, past)
                missed = list(shown if watcher.stream else islice(shown, 1))
                watcher.add(missed)
                if not missed:
                    continue
                if not watcher.stream:
                    self.remove(watcher)
            watcher.wake()
        self.on_users_changed()
