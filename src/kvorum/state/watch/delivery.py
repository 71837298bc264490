"""Delivery: turns changes into events, and puts them into the queues of the watchers' streams.

New revisions (``hub.py``) and the history (``catch_up.py``) are both delivered here. Events of one revision
are queued together, or all of them wait if the queue is full. The watcher is then blocked.

etcd (``server/mvcc/watchable_store.go``) keeps responses that it cannot queue as "victims". Here such a
response is dropped and built again from the history, so a stalled reader never uses more memory than its
queue. But a queue takes a whole revision of any size, and each read of the history makes another copy. So no
large revision or long value is read while the hub is full (``is_full``). The API then ends the streams that
do not read.
"""

from collections.abc import Iterable, Iterator
from itertools import repeat
from operator import attrgetter
from typing import TYPE_CHECKING, Final, final

from kvorum.base.limits import WATCH_CATCH_UP_BYTES
from kvorum.state.watch.history import History
from kvorum.state.watch.response import EventBatch, match_events
from kvorum.state.watch.watcher import PREV_KV, Watcher, WatcherGroup
from kvorum.state.watch.work import WorkLimits, delivery_matches
from kvorum.storage.mvcc.errors import DamagedDatabaseError

if TYPE_CHECKING:
    from kvorum.state.watch.hub import WatchHub

_revision_of: Final = attrgetter("revision")


@final
class LongDelivery:
    """Subscriber lists, each with its events, which are delivered to very many watchers in steps.

    Between the steps, watches may begin and end. If a watcher is removed from a list, the last one takes its
    place. So each list is served from its end. A watcher that was served needs a later revision, so it is not
    served again after it has moved. The same holds for a new watcher.

    Args:
        matched: the lists of one group. They may be searched during the delivery.
        revision: a watcher is served if it needs this revision or an earlier one.
        next_revision: what the watchers need next after they were served.
    """

    __slots__ = ("_current", "_left", "_matched", "is_complete", "next_revision", "revision")

    def __init__(
        self, matched: Iterable[tuple[list[Watcher], EventBatch]], revision: int, next_revision: int
    ) -> None:
        self._matched: Final = iter(matched)
        self._current = next(self._matched, None)
        self.revision: Final = revision
        self.next_revision: Final = next_revision
        self.is_complete = False
        self._left = len(self._current[0]) if self._current is not None else 0
        """Number of watchers of the current list that were not served yet."""

    def take(self, most: int) -> tuple[list[Watcher], EventBatch] | None:
        """Return up to ``most`` watchers to serve now, with their events; None if all were served."""
        while self._current is not None:
            subscribers, batch = self._current
            end = min(self._left, len(subscribers))
            if end:
                self._left = max(end - most, 0)
                return subscribers[self._left : end], batch
            self._current = next(self._matched, None)
            self._left = len(self._current[0]) if self._current is not None else 0
        self.is_complete = True
        return None


@final
class Deliverer:
    """Queues events for watchers, and blocks or ends those that cannot take them."""

    __slots__ = ("_damage", "_failed", "_history", "_hub", "_work")

    def __init__(self, hub: WatchHub, history: History, work: WorkLimits) -> None:
        self._hub: Final = hub
        self._history: Final = history
        self._work: Final = work
        self._damage = ""
        """The reason for the end of a watch, once a damaged previous value has been read."""
        self._failed: Final[dict[Watcher, None]] = {}
        """Watchers that need such a value, between ``deliver`` and ``block``."""

    # --- matching changes with watchers ---------------------------------------------------------------------

    def match_events(
        self, group: WatcherGroup, changes: list[tuple[int, bytes, bytes]], revision: int
    ) -> list[tuple[list[Watcher], EventBatch]]:
        """Return the group's subscriber lists that match any of the changes, each with its events.

        The changes are all that the group lacks up to ``revision``, which the headers name.
        """
        matched, built = match_events(group, changes, self._hub.header(revision), self)
        self._hub.events_built += built
        return matched

    def match_lazily(
        self, group: WatcherGroup, batch: EventBatch
    ) -> Iterator[tuple[list[Watcher], EventBatch]]:
        """Return the subscriber lists for a batch of one event. They are searched during the delivery."""
        (event,) = batch.events
        event.field(True, self)  # a compaction may remove the previous value
        # mypyc would evaluate a generator expression at once.
        return zip(group.match_lazily(event.key, self._work.steps), repeat(batch))

    def read_previous(self, matched: list[tuple[list[Watcher], EventBatch]]) -> tuple[int, int]:
        """Read the previous values that watchers requested, as far as that is possible in one step.

        The deletion of a few keys may need hundreds of megabytes. A single value is always read.

        Returns:
            The first revision whose values do not fit into the step, or 0; and the number of bytes read.
        """
        events = {
            id(event): event
            for subscribers, batch in matched
            if any(watcher.variant & PREV_KV for watcher in subscribers)
            for event in batch.events
        }
        size = 0
        for event in sorted(events.values(), key=_revision_of):
            if size >= WATCH_CATCH_UP_BYTES:
                return event.revision, size
            size += len(event.field(True, self))
        return 0, size

    def previous(self, key: bytes, revision: int) -> bytes | None:
        """Return the KeyValue of a key as of a revision (``response.PreviousValues``)."""
        try:
            return None if revision < self._history.intact_revision else self._history.kv_at(key, revision)
        except DamagedDatabaseError as error:
            self._damage = error.go_text()
            return b""

    # --- queueing events ------------------------------------------------------------------------------------

    def serve_some(self, delivery: LongDelivery) -> int:
        """Serve the next watchers. Returns the cost in matches, which is at most about one slice."""
        work = 0
        while work < self._work.matches:
            part = delivery.take(self._work.steps)
            if part is None:
                break
            watchers, batch = part
            copied_before = batch.copied_bytes
            full = self.deliver(watchers, batch, delivery.revision, self._hub.queue_bound())
            next_revision = delivery.next_revision
            for watcher in watchers:
                if watcher.next_revision < next_revision:
                    watcher.next_revision = next_revision
            self.block(full, batch.events[0].revision)
            work += delivery_matches(len(watchers), len(full), batch.copied_bytes - copied_before)
        return work

    def deliver(
        self, subscribers: list[Watcher], batch: EventBatch, revision: int, bound: int
    ) -> list[Watcher]:
        """Queue a batch for watchers of the same key or range; return those that cannot take it.

        Watchers that start after ``revision`` are skipped.
        """
        full: list[Watcher] = []
        variant, is_damaged = -1, False
        sent = events = queued_bytes = 0
        for watcher in subscribers:
            if watcher.next_revision > revision:
                continue
            if watcher.variant != variant:
                variant = watcher.variant
                events = len(batch.fields(variant))
                messages = batch.messages(variant)
                is_damaged = bool(self._damage) and batch.is_damaged(variant)
            if not events:
                continue
            stream = watcher.stream
            if is_damaged:
                self._failed[watcher] = None
            if is_damaged or stream.queued_bytes >= bound:
                full.append(watcher)
                continue
            sent += events
            if watcher.plain:
                message = messages.get(watcher.id_field)
                if message is None:
                    message = batch.message(variant, watcher.id_field)
                queued_bytes += stream.enqueue(message, events)
            else:
                queued_bytes += self._queue_with_options(watcher, batch, events)
        hub = self._hub
        hub.events += sent
        hub.queued_events += sent
        hub.memory.watch_queues.used += queued_bytes
        return full

    def _queue_with_options(self, watcher: Watcher, batch: EventBatch, events: int) -> int:
        """Queue events for a watcher that wants fragments or progress; return their size in the queue."""
        watcher.quiet, watcher.served_at = False, self._hub.revision
        stream = watcher.stream
        if not watcher.fragment:
            return stream.enqueue(batch.message(watcher.variant, watcher.id_field), events)
        parts = batch.fragments(watcher.variant, watcher.id_field, self._hub.max_response_bytes)
        return sum(stream.enqueue(part, count) for part, count in parts)

    def block(self, watchers: list[Watcher], revision: int) -> None:
        """Block watchers whose queue is too full for the events of ``revision``, until it has space."""
        for watcher in watchers:
            assert watcher.group is not None, "only watchers of a group are offered events"
            if watcher.group is self._hub.synced:
                self._hub.mark_slow(watcher)
            watcher.group.remove(watcher)
            watcher.next_revision = revision
            if watcher in self._failed:
                del self._failed[watcher]
                self._hub.end(watcher, self._damage)
            else:
                watcher.stream.blocked[watcher] = None

    # --- for a large revision (``large_revisions.py``) ------ -----------------------------------------------

    def block_full(self, watchers: list[Watcher], revision: int) -> None:
        bound = self._hub.queue_bound()
        full = [
            watcher
            for watcher in watchers
            if watcher.stream.queued_bytes >= bound and watcher.next_revision <= revision
        ]
        self.block(full, revision)

    def serve(self, watchers: list[Watcher], batch: EventBatch | None, revision: int) -> None:
        """Deliver a large revision to some watchers of its cohort."""
        if batch is not None:
            self.block(self.deliver(watchers, batch, revision, self._hub.queue_bound()), revision)
        for watcher in watchers:
            if watcher.group is None:  # it is blocked
                continue
            watcher.group.remove(watcher)
            if watcher.next_revision > self._hub.revision:  # it begins in the future
                self._hub.join_synced(watcher)
            else:
                watcher.next_revision = max(watcher.next_revision, revision + 1)
                self._hub.catch_up.add(watcher, watcher.next_revision)
