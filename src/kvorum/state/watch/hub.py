"""The watch hub: all watchers, the new revisions for those that are synced, and the totals of the queues.

``notify`` queues the events of a transaction for the synced watchers. It is called for every transaction, in
the order of revisions, within the apply pass. So every queued event is durable in the log and readable. The
small revisions of one pass share a response (``gathered.py``), which is queued when the pass ends.

Watchers that start in the past, or whose stream's queue was full, are unsynced, and read the store's history
(``catch_up.py``). Both kinds get their events from ``delivery.py``, in slices whose size ``work.py`` sets.

Every watcher receives each event of its range from its start revision on, exactly once and in order. For
this, a watcher is always in exactly one of these places, and each place records which revision it needs next:

    synced     has received every revision up to the hub's
    cohort     has received every revision before the cohort's cursor
    blocked    has received every revision before its ``next_revision``

A watcher keeps that position when it moves between places. Clients resume after the revision in a header, so
the headers of a watch name this position and not the hub's. Only the response that creates a watch names the
hub's, as in etcd.

Events for very many synced watchers are delivered in steps (``LongDelivery``), but the watchers stay where
they are. The next revision waits for the last step, and so does the answer to a progress request.

``tests/state/watch/invariants.py`` checks those of the statements above that need no history.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, final

from kvorum.base.limits import (
    WATCH_CATCH_UP_BYTES,
    WATCH_PROGRESS_INTERVAL_SECONDS,
    WATCH_RESPONSE_BYTES,
    WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE,
)
from kvorum.base.untracked import untracked
from kvorum.runtime.memory import MemoryBudget
from kvorum.state.watch import response
from kvorum.state.watch.catch_up import CatchUp
from kvorum.state.watch.delivery import Deliverer, LongDelivery
from kvorum.state.watch.gathered import GATHERED_LISTS, GatheredEvents
from kvorum.state.watch.history import History
from kvorum.state.watch.progress import ProgressTimer
from kvorum.state.watch.response import Event, EventBatch, LongResponse
from kvorum.state.watch.stream import WatchStream
from kvorum.state.watch.watcher import Watcher, WatcherGroup
from kvorum.state.watch.work import WATCH_CATCH_UP_STEPS, WATCH_MATCHES_AT_ONCE, WorkLimits
from kvorum.storage.mvcc.keyvalue import key_of

WATCH_STREAM_QUEUE_BYTES: Final = 4 * 1024 * 1024
"""Responses of one stream that wait for a slow client. Later events are not queued but read again from the
history (etcd ``watchable_store.go``: ``chanBufLen`` = 128 responses of any size)."""


@final
class WatchHub:
    """All watch streams of a member.

    The hub keeps a list of streams that have something to write. ``on_ready`` is called when the first stream
    enters the empty list; the owner then calls ``take_ready``. ``on_unsynced`` is called when ``catch_up``
    has work to do. Both are called during other operations of the hub, so they must only schedule work.

    Args:
        history: the store.
        revision: the store's current revision.
        header: encodes the response header for a revision, as field 1 of a response.
        jitter: returns random numbers from [0, 1), to spread the streams' progress notifications.
        max_response_bytes: larger responses are split for watchers that requested fragments.
        queue_bytes: how much a stream's queue may hold before events must wait.
        catch_up_steps: how many records are read, or watchers moved, in a slice of ``catch_up``.
        matches_at_once: how many pairs of a change and a subscriber list are delivered in one step.
        progress_interval_seconds: time between progress notifications for watchers without events.
    """

    __slots__ = (
        "_history",
        "_is_gathering",
        "_ready",
        "_work",
        "catch_up",
        "deliverer",
        "delivery",
        "events",
        "events_built",
        "gathered",
        "header",
        "max_response_bytes",
        "memory",
        "on_failed",
        "on_ready",
        "on_unsynced",
        "progress",
        "queue_bytes",
        "queued_events",
        "revision",
        "slow_watchers",
        "streams",
        "synced",
        "waiting_for_delivery",
        "watchers",
    )

    def __init__(
        self,
        history: History,
        revision: int,
        header: Callable[[int], bytes],
        jitter: Callable[[], float],
        *,
        memory: MemoryBudget | None = None,
        max_response_bytes: int = WATCH_RESPONSE_BYTES,
        queue_bytes: int = WATCH_STREAM_QUEUE_BYTES,
        catch_up_steps: int = WATCH_CATCH_UP_STEPS,
        matches_at_once: int = WATCH_MATCHES_AT_ONCE,
        progress_interval_seconds: float = WATCH_PROGRESS_INTERVAL_SECONDS,
    ) -> None:
        self._history: Final = history
        self.header: Final = header
        self.max_response_bytes = max_response_bytes
        self.queue_bytes = queue_bytes
        self.memory: Final = memory or MemoryBudget()
        self._work: Final = WorkLimits(catch_up_steps, matches_at_once)
        self.deliverer: Final[Deliverer] = Deliverer(self, history, self._work)
        self.catch_up: Final[CatchUp] = CatchUp(self, history, self.deliverer, self._work)
        self.progress: Final = ProgressTimer(self, progress_interval_seconds, jitter)
        self.on_ready: Callable[[], None] = lambda: None
        self.on_unsynced: Callable[[], None] = lambda: None
        self.revision = revision
        """The last revision passed to ``notify``."""
        self.synced = WatcherGroup()
        self._is_gathering = False
        self.gathered: Final = GatheredEvents()
        self.delivery: LongDelivery | None = None
        """The last revision, while some synced watchers have not received it. Call ``notify`` after it."""
        self.waiting_for_delivery: dict[WatchStream, None] = {}
        """Streams with a progress request that is answered after it."""
        self._ready: list[WatchStream] = []
        self.queued_events = 0
        """Number of events in all streams' queues."""
        self.on_failed: Callable[[WatchStream, str], None] = lambda *_: None  # not for mistakes of clients
        self.streams: Final[dict[WatchStream, None]] = {}
        self.watchers = self.slow_watchers = 0
        """How many there are. Slow watchers are blocked or catching up."""
        self.events = 0
        """Number of events queued for watchers; an event counts once per watcher."""
        self.events_built = 0
        """Number of events created; only changes that match a watcher become events."""

    # --- streams and their watchers -----------------------------------------------------------------------

    def open_stream(self, now: float, client: object = None) -> WatchStream:
        """Return a new stream of the connection ``client``; ``now`` is the clock's time in seconds."""
        stream = WatchStream(self, now, client)
        self.streams[stream] = None
        return stream

    def start(self, watcher: Watcher) -> None:
        """Add a new watcher to the place where its start revision belongs."""
        self.watchers += 1
        watcher.stream.live_watchers += 1
        next_revision = watcher.next_revision
        if next_revision > self.revision:
            self.synced.add(watcher)
            return
        self.mark_slow(watcher)
        if next_revision < self._history.compact_revision:
            self.end(watcher)
        else:
            self.catch_up.add(watcher, next_revision)

    def stop(self, watcher: Watcher) -> None:
        if watcher.ended:
            return
        if watcher.group is not self.synced:
            self._mark_synced(watcher)
        if watcher.group is not None:
            watcher.group.remove(watcher)
        else:
            del watcher.stream.blocked[watcher]
        self.watchers -= 1
        watcher.stream.live_watchers -= 1

    def mark_slow(self, watcher: Watcher) -> None:
        """Count a watcher that is no longer synced, or starts in the past."""
        self.slow_watchers += 1
        watcher.stream.slow_watchers += 1

    def take_synced(self) -> WatcherGroup:
        """Return all synced watchers as a cohort. None of them is visited, because there may be a million."""
        cohort, self.synced = self.synced, WatcherGroup()
        self.slow_watchers = self.watchers
        for stream in self.streams:
            stream.slow_watchers = stream.live_watchers
        return cohort

    def _mark_synced(self, watcher: Watcher) -> None:
        self.slow_watchers -= 1
        watcher.stream.slow_watchers -= 1

    def join_synced(self, watcher: Watcher) -> None:
        """Add a watcher that has caught up, and has left its cohort, to the synced ones."""
        self.synced.add(watcher)
        self._mark_synced(watcher)
        watcher.stream.answer_progress()

    def is_synced(self, watcher: Watcher) -> bool:
        """Return whether a watcher has received everything up to the hub's revision."""
        return watcher.group is self.synced

    def end(self, watcher: Watcher, reason: str = "") -> None:
        """End a watch, and notify the client. Without a reason, its next revision was compacted."""
        stream = watcher.stream
        watcher.ended = True
        self.watchers -= 1
        stream.live_watchers -= 1
        self._mark_synced(watcher)
        if reason:
            stream.push(response.canceled(self.header(self.sent_revision(watcher)), watcher.id, reason))
            self.on_failed(stream, reason)
        else:
            stream.push(response.compacted(self.header(0), watcher.id, self._history.compact_revision))
        stream.answer_progress()

    # --- what was applied -----------------------------------------------------------------------------------

    def notify(self, revision: int, changes: Sequence[bytes]) -> None:
        """Queue the events of the transaction that created ``revision``, the one after the hub's.

        Args:
            changes: one KeyValue per change, in order. A deletion's has only key and mod_revision.
        """
        assert revision == self.revision + 1, "a revision was skipped"
        if self.delivery is not None:
            self._end_delivery()
        self.revision = revision
        synced = self.synced
        if not synced.size:
            return
        if len(changes) == 1:
            self._notify_change(revision, changes[0])
            return
        self.deliver_gathered()
        if len(changes) > self._work.changes or sum(map(len, changes)) > 2 * WATCH_CATCH_UP_BYTES:
            self.catch_up.add_new_revision(revision, untracked(list(changes)))
            return
        events = [(revision, key_of(kv), kv) for kv in changes]
        if synced.count_within(events, self._work.matches) < len(events):
            self.catch_up.add_new_revision(revision, list(changes))
            return
        matched = self.deliverer.match_events(synced, events, revision)
        if self.deliverer.read_previous(matched)[0]:
            self.catch_up.add_new_revision(revision, list(changes))
            return
        self._begin_delivery(matched)

    def _notify_change(self, revision: int, kv: bytes) -> None:
        key = key_of(kv)
        subscriber_lists = self.synced.match_some(key, self._work.steps + 1)
        if not subscriber_lists:
            return
        self.events_built += 1
        event = Event(revision, key, kv)
        watchers = 0
        for subscribers in subscriber_lists:
            watchers += len(subscribers)
        bound, gathered, deliverer = self.queue_bound(), self.gathered, self.deliverer
        most = self._work.steps
        is_small = watchers <= most and len(subscriber_lists) <= GATHERED_LISTS
        if self._is_gathering and is_small and bound == self.queue_bytes:  # not under memory pressure
            while gathered.watchers > most or not gathered.add(event, subscriber_lists, deliverer):
                self.deliver_gathered()
            return
        self.deliver_gathered()
        batch = EventBatch(self.header(revision), [event], deliverer)
        if watchers > most:
            self._begin_delivery(deliverer.match_lazily(self.synced, batch))
            return
        for subscribers in subscriber_lists:
            deliverer.block(deliverer.deliver(subscribers, batch, revision, bound), revision)

    def begin_gathering(self) -> None:
        """Let the next revisions share responses. Call ``deliver_gathered`` before all but ``notify``."""
        self._is_gathering = True

    def end_gathering(self) -> None:
        self._is_gathering = False
        self.deliver_gathered()

    def deliver_gathered(self) -> None:
        if not self.gathered.watchers:
            return
        deliverer = self.deliverer
        for subscribers, events in self.gathered.take():
            batch = EventBatch(self.header(events[-1].revision), events, deliverer)
            first = events[0].revision
            deliverer.block(deliverer.deliver(subscribers, batch, first, self.queue_bound()), first)

    def _begin_delivery(self, matched: Iterable[tuple[list[Watcher], EventBatch]]) -> None:
        """Deliver the hub's revision to synced watchers, in steps if there are very many."""
        delivery = LongDelivery(matched, self.revision, self.revision + 1)
        self.deliverer.serve_some(delivery)
        if not delivery.is_complete:
            self.delivery = delivery
            self.on_unsynced()

    def _end_delivery(self) -> None:
        """Deliver the hub's revision to the rest of the synced watchers."""
        while self.delivery is not None:
            self.continue_delivery()

    def continue_delivery(self) -> None:
        """Do a step of the delivery to synced watchers, if there is one."""
        if self.delivery is None:
            return
        self.deliverer.serve_some(self.delivery)
        if not self.delivery.is_complete:
            return
        self.delivery = None
        streams, self.waiting_for_delivery = self.waiting_for_delivery, {}
        for stream in streams:
            if not stream.closed:
                stream.answer_progress()

    @property
    def delivered_revision(self) -> int:
        """The last revision that all synced watchers have received."""
        return self.revision if self.delivery is None else self.revision - 1

    def sent_revision(self, watcher: Watcher) -> int:
        """Return the revision after which a client would have to resume a watch."""
        group, sent = watcher.group, watcher.next_revision - 1
        if group is not None:
            sent = max(sent, self.delivered_revision if group is self.synced else group.sent_revision)
        return min(sent, self.revision)

    def restore(self, revision: int) -> None:
        """Let synced watchers catch up after a snapshot at ``revision`` has replaced the store."""
        self._end_delivery()
        if revision > self.revision:
            # A revision without changes moves each watcher to its place in steps, also those of the future.
            self.catch_up.add_new_revision(self.revision, [])
        self.revision = revision

    # --- queues -------------------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether the long events in all queues take too much memory."""
        return self.memory.watch_events.is_full

    def release(self, message: LongResponse) -> None:
        """Subtract a long response that leaves its queue."""
        pool = self.memory.watch_events
        was_above_share = pool.used > pool.limit
        pool.unshare(message.events)
        if was_above_share and not self.is_full:
            self.on_unsynced()

    def queue_bound(self) -> int:
        """Return how much a stream's queue may hold before events must wait; less under memory pressure."""
        if self.memory.watch_queues.used >= self.memory.watch_queues.limit:
            return min(self.queue_bytes, WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE)
        return self.queue_bytes

    def responses_written(self, size: int, events: int) -> None:
        """Subtract responses that have left a stream's queue."""
        self.memory.watch_queues.used -= size
        self.queued_events -= events

    def stream_closed(self, stream: WatchStream, events: int) -> None:
        """Remove a closed stream, and subtract the contents of its queue."""
        del self.streams[stream]
        self.responses_written(stream.queued_bytes, events)

    def note_ready(self, stream: WatchStream) -> None:
        stream.ready = True
        self._ready.append(stream)
        if len(self._ready) == 1:
            self.on_ready()

    def take_ready(self) -> list[WatchStream]:
        """Return and clear the list of streams with something to write; some may be closed by now."""
        ready, self._ready = self._ready, []
        for stream in ready:
            stream.ready = False
        return ready
