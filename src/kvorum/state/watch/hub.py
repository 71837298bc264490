"""The watch hub: all watchers, synced or catching up, and the totals of the streams' response queues.

``notify`` queues the events of a transaction for the synced watchers. It is called for every transaction, in
the order of revisions, within the apply pass. So every queued event is durable in the log and readable. The
small revisions of one pass share a response (``gathered.py``), which is queued when the pass ends.

Watchers that start in the past, or whose stream's queue was full, are unsynced. They catch up from the
store's history, one slice at a time (``catch_up``), and become synced once they have reached the current
revision.

Every watcher receives each event of its range from its start revision on, exactly once and in order. For
this, a watcher is always in exactly one of these places, and each place records which revision it needs next:

    synced     has received every revision up to the hub's
    cohort     has received every revision before the cohort's cursor
    blocked    has received every revision before its ``next_revision``

A watcher keeps that position when it moves between places. If a compaction removes the revision it needs
next, the watch ends and the client is notified. Events of one revision are queued together, or all of them
wait if the queue is full.

A revision with very many changes is delivered in steps (``large_revisions.py``). So is a smaller one if very
many ranges match its keys. The watchers that need it form a separate cohort. Each one leaves when it has got
its events, and then catches up. New revisions do not wait for recent ones of the history, nor those for older
ones. Otherwise, clients that read old ones again and again could delay the events of all other watchers.

Events for very many watchers are also delivered in steps (``long_delivery.py``), but the watchers stay where
they are. The next revision waits for the last step, and so does the answer to a progress request.

etcd (``server/mvcc/watchable_store.go``) keeps responses that it cannot queue as "victims". Here such a
response is dropped and built again from the history, so a stalled reader never uses more memory than its
queue. But a queue takes a whole revision of any size, and each read of the history makes another copy. So no
large revision or long value is read while the hub is full (``is_full``). The API then ends the streams that
do not read.

``tests/state/watch/invariants.py`` checks those of the statements above that need no history.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, repeat
from operator import attrgetter
from typing import Final, final

from kvorum.base.limits import (
    WATCH_CATCH_UP_BYTES,
    WATCH_PROGRESS_INTERVAL_SECONDS,
    WATCH_RESPONSE_BYTES,
    WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE,
)
from kvorum.base.untracked import untracked
from kvorum.runtime import failpoint
from kvorum.runtime.memory import MemoryBudget
from kvorum.state.watch import response
from kvorum.state.watch.gathered import GATHERED_LISTS, GatheredEvents
from kvorum.state.watch.history import History, in_parts, read_changes, read_large
from kvorum.state.watch.large_revisions import (
    Change,
    LargeRevision,
    LargeRevisions,
    first_long_revision,
    is_first_alone,
)
from kvorum.state.watch.long_delivery import LongDelivery
from kvorum.state.watch.progress import ProgressTimer
from kvorum.state.watch.response import Event, EventBatch, LongResponse, match_events
from kvorum.state.watch.stream import WatchStream
from kvorum.state.watch.unsynced_watchers import UnsyncedWatchers
from kvorum.state.watch.watcher import PREV_KV, Watcher, WatcherGroup
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.scan import CompactedError

WATCH_STREAM_QUEUE_BYTES: Final = 4 * 1024 * 1024
"""Responses of one stream that wait for a slow client. Later events are not queued but read again from the
history (etcd ``watchable_store.go``: ``chanBufLen`` = 128 responses of any size)."""
WATCH_CATCH_UP_STEPS: Final = 1000
"""Records read or watchers moved in one slice of catching up: 2 to 5 ms (etcd ``watcher_group.go``:
``watchBatchMaxRevs`` = 1000 revisions in one response)."""
WATCH_MATCHES_AT_ONCE: Final = 10_000
"""Pairs of a change and a watched key or range that are delivered in one step, which takes some 10 ms."""

_revision_of: Final = attrgetter("revision")
_LIST_COST: Final = 4
_BLOCKING_COST: Final = 10
"""How long it takes to begin a subscriber list, or to block a watcher, compared with serving a watcher."""
_BYTES_PER_WATCHER: Final = 1024
"""Copying this many bytes into new memory takes as long as serving a watcher."""


def _nothing() -> None:
    """Do nothing: the default callback."""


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
        "_catch_up_steps",
        "_damage",
        "_failed",
        "_history",
        "_is_gathering",
        "_large_new",
        "_large_old",
        "_large_recent",
        "_matches_at_once",
        "_ready",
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
        "partly_read",
        "progress",
        "queue_bytes",
        "queued_events",
        "revision",
        "slow_watchers",
        "streams",
        "synced",
        "unsynced",
        "waiting_for_delivery",
        "watchers",
        "with_room",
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
        self._catch_up_steps: Final = catch_up_steps
        self._matches_at_once: Final = matches_at_once
        self.progress: Final = ProgressTimer(self, progress_interval_seconds, jitter)
        self.on_ready: Callable[[], None] = _nothing
        self.on_unsynced: Callable[[], None] = _nothing
        self.revision = revision
        """The last revision passed to ``notify``."""
        self.synced = WatcherGroup()
        self._damage = ""
        """The reason for the end of a watch, once a damaged previous value has been read."""
        self._failed: Final[dict[Watcher, None]] = {}
        """Watchers that need such a value, between ``_deliver`` and ``_block``."""
        self._is_gathering = False
        self.gathered: Final = GatheredEvents()
        self.unsynced: Final = UnsyncedWatchers()
        self._large_new: Final = LargeRevisions()
        """Large revisions for watchers that were synced. The next two are for those that read the history."""
        self._large_recent: Final = LargeRevisions()
        self._large_old: Final = LargeRevisions()
        self.delivery: LongDelivery | None = None
        """The last revision, while some synced watchers have not received it. Call ``notify`` after it."""
        self.waiting_for_delivery: dict[WatchStream, None] = {}
        """Streams with a progress request that is answered after it."""
        self.partly_read: tuple[LongDelivery, WatcherGroup] | None = None
        """A cohort, while some of its watchers have not received the history that was read last."""
        self.with_room: Final[dict[WatchStream, None]] = {}
        """Streams with blocked watchers and room in their queues."""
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
        self._mark_slow(watcher)
        if next_revision < self._history.compact_revision:
            self._end(watcher)
        else:
            self._add_unsynced(watcher, next_revision)

    def stop(self, watcher: Watcher) -> None:
        """Remove a watcher from its place."""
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

    def _mark_slow(self, watcher: Watcher) -> None:
        self.slow_watchers += 1
        watcher.stream.slow_watchers += 1

    def _take_synced(self) -> WatcherGroup:
        """Return all synced watchers as a cohort. None of them is visited, because there may be a million."""
        cohort, self.synced = self.synced, WatcherGroup()
        self.slow_watchers = self.watchers
        for stream in self.streams:
            stream.slow_watchers = stream.live_watchers
        return cohort

    def _mark_synced(self, watcher: Watcher) -> None:
        self.slow_watchers -= 1
        watcher.stream.slow_watchers -= 1

    def _add_unsynced(self, watcher: Watcher, cursor: int) -> None:
        """Let a watcher catch up from a revision on."""
        if not self.unsynced:
            self.on_unsynced()
        self.unsynced.add(watcher, cursor)

    def _end(self, watcher: Watcher, reason: str = "") -> None:
        """End a watch, and notify the client. Without a reason, its next revision was compacted."""
        stream = watcher.stream
        watcher.ended = True
        self.watchers -= 1
        stream.live_watchers -= 1
        self._mark_synced(watcher)
        if reason:
            stream.push(response.failed(self.current_header(), watcher.id, reason))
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
        self._deliver_gathered()
        if len(changes) > self._max_changes_at_once or sum(map(len, changes)) > 2 * WATCH_CATCH_UP_BYTES:
            self._notify_in_steps(revision, untracked(list(changes)))
            return
        events = [(revision, key_of(kv), kv) for kv in changes]
        if synced.count_within(events, self._matches_at_once) < len(events):
            self._notify_in_steps(revision, list(changes))
            return
        matched = self._match_events(synced, events)
        if self._read_previous(matched)[0]:
            self._notify_in_steps(revision, list(changes))
            return
        self._begin_delivery(matched)

    def _notify_change(self, revision: int, kv: bytes) -> None:
        """Gather or deliver the only change of a revision."""
        key = key_of(kv)
        subscriber_lists = self.synced.match_some(key, self._catch_up_steps + 1)
        if not subscriber_lists:
            return
        self.events_built += 1
        event = Event(revision, key, kv)
        watchers = 0
        for subscribers in subscriber_lists:
            watchers += len(subscribers)
        bound, gathered = self.queue_bound(), self.gathered
        is_small = watchers <= self._catch_up_steps and len(subscriber_lists) <= GATHERED_LISTS
        if self._is_gathering and is_small and bound == self.queue_bytes:  # not under memory pressure
            while gathered.watchers > self._catch_up_steps or not gathered.add(event, subscriber_lists, self):
                self._deliver_gathered()
            return
        self._deliver_gathered()
        batch = EventBatch(self.header(revision), [event], self)
        if watchers > self._catch_up_steps:
            self._begin_delivery(self._match_lazily(self.synced, batch))
            return
        for subscribers in subscriber_lists:
            self._block(self._deliver(subscribers, batch, revision, bound), revision)

    def begin_gathering(self) -> None:
        """Let the next revisions share responses. Until ``end_gathering``, only ``notify`` may be called."""
        self._is_gathering = True

    def end_gathering(self) -> None:
        """Queue the events that ``notify`` has gathered."""
        self._is_gathering = False
        self._deliver_gathered()

    def _deliver_gathered(self) -> None:
        if not self.gathered.watchers:
            return
        for subscribers, events in self.gathered.take():
            batch, first = EventBatch(self.header(events[-1].revision), events, self), events[0].revision
            self._block(self._deliver(subscribers, batch, first, self.queue_bound()), first)

    def _match_lazily(
        self, group: WatcherGroup, batch: EventBatch
    ) -> Iterator[tuple[list[Watcher], EventBatch]]:
        """Return the subscriber lists for a batch of one event. They are searched during the delivery."""
        (event,) = batch.events
        event.field(True, self)  # a compaction may remove the previous value
        # mypyc would evaluate a generator expression at once.
        return zip(group.match_lazily(event.key, self._catch_up_steps), repeat(batch))

    def _begin_delivery(self, matched: Iterable[tuple[list[Watcher], EventBatch]]) -> None:
        """Deliver the hub's revision to synced watchers, in steps if there are very many."""
        delivery = LongDelivery(matched, self.revision, self.revision + 1)
        self._continue(delivery)
        if not delivery.is_complete:
            self.delivery = delivery
            self.on_unsynced()

    def _end_delivery(self) -> None:
        """Deliver the hub's revision to the rest of the synced watchers."""
        while self.delivery is not None:
            self._continue_delivery()

    def _continue_delivery(self) -> None:
        """Do a step of the delivery to synced watchers, if there is one."""
        if self.delivery is None:
            return
        self._continue(self.delivery)
        if not self.delivery.is_complete:
            return
        self.delivery = None
        streams, self.waiting_for_delivery = self.waiting_for_delivery, {}
        for stream in streams:
            if not stream.closed:
                stream.answer_progress()

    def _continue(self, delivery: LongDelivery) -> int:
        """Serve the next watchers. Returns how much work it was, up to about ``matches_at_once``."""
        work = 0
        while work < self._matches_at_once:
            part = delivery.take(self._catch_up_steps)
            if part is None:
                break
            watchers, batch = part
            copied_before = batch.copied_bytes
            full = self._deliver(watchers, batch, delivery.revision, self.queue_bound())
            next_revision = delivery.next_revision
            for watcher in watchers:
                if watcher.next_revision < next_revision:
                    watcher.next_revision = next_revision
            self._block(full, batch.events[0].revision)
            work += _LIST_COST + len(watchers) + _BLOCKING_COST * len(full)
            work += (batch.copied_bytes - copied_before) // _BYTES_PER_WATCHER
        return work

    @property
    def delivered_revision(self) -> int:
        """The last revision that all synced watchers have received."""
        return self.revision if self.delivery is None else self.revision - 1

    @property
    def _max_changes_at_once(self) -> int:
        """How many changes of a revision are delivered in one step."""
        return 2 * self._catch_up_steps

    def _notify_in_steps(self, revision: int, changes: list[bytes]) -> None:
        """Deliver a revision with very many or long changes to the synced watchers in steps."""
        cohort = self._take_synced()
        parts = in_parts(revision, changes, self._catch_up_steps)
        large = LargeRevision(revision, cohort, parts, self, self._catch_up_steps)
        large.source = changes
        self._large_new.add(large)
        self.on_unsynced()

    def _read_in_steps(self, revision: int, cohort: WatcherGroup) -> None:
        """Deliver a large revision of the history to a cohort."""
        parts = read_large(self._history, revision, self._catch_up_steps)
        large = LargeRevision(revision, cohort, parts, self, self._catch_up_steps)
        (self._large_recent if revision >= self._first_recent else self._large_old).add(large)

    @property
    def large(self) -> list[LargeRevision]:
        """The revisions with very many changes that are not delivered yet."""
        return [*self._large_new, *self._large_recent, *self._large_old]

    @property
    def _first_recent(self) -> int:
        """The first revision near the hub's."""
        return self.revision - self._catch_up_steps

    def current_header(self) -> bytes:
        """Return the header of a response that is sent now (``large_revisions.Delivery``)."""
        return self.header(self.revision)

    def block_full(self, watchers: list[Watcher], revision: int) -> None:
        """Block those of the watchers whose queue is full (``large_revisions.Delivery``)."""
        bound = self.queue_bound()
        full = [
            watcher
            for watcher in watchers
            if watcher.stream.queued_bytes >= bound and watcher.next_revision <= revision
        ]
        self._block(full, revision)

    def serve(self, watchers: list[Watcher], batch: EventBatch | None, revision: int) -> None:
        """Deliver a large revision to some watchers of its cohort (``large_revisions.Delivery``)."""
        if batch is not None:
            self._block(self._deliver(watchers, batch, revision, self.queue_bound()), revision)
        for watcher in watchers:
            if watcher.group is None:  # it is blocked
                continue
            watcher.group.remove(watcher)
            if watcher.next_revision > self.revision:  # it begins in the future
                self.synced.add(watcher)
                self._mark_synced(watcher)
                watcher.stream.answer_progress()
            else:
                self._add_unsynced(watcher, max(watcher.next_revision, revision + 1))

    def _read_previous(self, matched: list[tuple[list[Watcher], EventBatch]]) -> tuple[int, int]:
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

    def _match_events(
        self, group: WatcherGroup, changes: list[tuple[int, bytes, bytes]]
    ) -> list[tuple[list[Watcher], EventBatch]]:
        matched, built = match_events(group, changes, self.header(self.revision), self)
        self.events_built += built
        return matched

    def _deliver(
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
        self.events += sent
        self.queued_events += sent
        self.memory.watch_queues.used += queued_bytes
        return full

    def _queue_with_options(self, watcher: Watcher, batch: EventBatch, events: int) -> int:
        """Queue events for a watcher that wants fragments or progress; return their size in the queue."""
        watcher.quiet, watcher.served_at = False, self.revision
        stream = watcher.stream
        if not watcher.fragment:
            return stream.enqueue(batch.message(watcher.variant, watcher.id_field), events)
        parts = batch.fragments(watcher.variant, watcher.id_field, self.max_response_bytes)
        return sum(stream.enqueue(part, count) for part, count in parts)

    def is_synced(self, watcher: Watcher) -> bool:
        """Return whether a watcher has received everything up to the hub's revision."""
        return watcher.group is self.synced

    def _block(self, watchers: list[Watcher], revision: int) -> None:
        """Block watchers whose queue is too full for the events of ``revision``, until it has space."""
        for watcher in watchers:
            assert watcher.group is not None, "only watchers of a group are offered events"
            if watcher.group is self.synced:
                self._mark_slow(watcher)
            watcher.group.remove(watcher)
            watcher.next_revision = revision
            if watcher in self._failed:
                del self._failed[watcher]
                self._end(watcher, self._damage)
            else:
                watcher.stream.blocked[watcher] = None

    def unblock(self, stream: WatchStream) -> None:
        """Let a stream's blocked watchers catch up, because its queue has room again."""
        if failpoint.enabled:
            failpoint.hit("beforeMoveVictims")
        self.with_room[stream] = None
        self.on_unsynced()

    def _unblock_some(self) -> None:
        """Let some blocked watchers catch up, if their streams have room.

        The next ones of a stream follow when some of these have caught up or are blocked again. Otherwise,
        very many watchers would begin each time when there is room for a few events.
        """
        left = most = self._catch_up_steps
        for stream in [*islice(self.with_room, left)]:
            del self.with_room[stream]
            blocked = stream.blocked
            # While the hub is full, those that catch up may make no progress. The others must not wait.
            catching_up = 0 if self.is_full else stream.slow_watchers - len(blocked)
            for watcher in [*islice(blocked, max(0, min(left, most - catching_up)))]:
                del blocked[watcher]
                self._add_unsynced(watcher, watcher.next_revision)
                left -= 1
            if blocked and stream.has_room:
                self.with_room[stream] = None

    # --- catching up ----------------------------------------------------------------------------------------

    def catch_up(self) -> bool:
        """Deliver a slice of the history to unsynced watchers; return True if there is more to do.

        A slice ends with a complete revision, so it may be somewhat longer than ``catch_up_steps``.
        """
        if failpoint.enabled:
            failpoint.hit("beforeSyncWatchers")
        self._continue_delivery()
        self._advance_large(self._large_new)
        if not self.is_full:
            self._advance_large(self._large_recent)
            self._advance_large(self._large_old)
        self._unblock_some()
        unsynced = self.unsynced
        steps = self._catch_up_steps
        unsynced.next_turn()
        if self.partly_read is not None:
            steps -= self._read_further(*self.partly_read)
        while steps > 0 and unsynced:
            cursor, cohort = unsynced.pop(self._first_recent)
            joined = unsynced.join_more(cohort, cursor, steps)
            steps -= joined or 1 + self._advance(cursor, cohort, steps)
        return self.catching_up

    @property
    def catching_up(self) -> bool:
        """Whether there is work for ``catch_up``."""
        large = [*self._large_new] if self.is_full else self.large
        return bool(self.unsynced or large or self.with_room or self.delivery or self.partly_read)

    def is_reading_before(self, revision: int) -> bool:
        """Return whether watchers that catch up, and are not blocked, need an earlier revision."""
        return (
            self.unsynced.next_cursor(0, revision) < revision
            or any(large.revision <= revision for large in self.large)  # for its previous values
            or (self.partly_read is not None and self.partly_read[0].next_revision <= revision)
        )

    def _advance_large(self, revisions: LargeRevisions) -> None:
        """Do a slice of a revision with very many changes, if there is one."""
        current = revisions.current()
        if current is None:
            return
        large, steps = current
        left = self._catch_up_steps
        try:
            while left > 0:
                left -= 1 + next(steps)
            return
        except StopIteration:
            self.events_built += large.events_built
            for cohort in large.cohorts:
                if cohort.size:  # the delivery has stopped early
                    self._read_in_steps(large.revision, cohort)
        except CompactedError:
            for cohort in large.cohorts:
                self.unsynced.add_cohort(cohort, large.revision, left)  # which ends them
        except DamagedDatabaseError as damage:
            for cohort in large.cohorts:
                self._end_cohort(large.revision, cohort, cohort.size, damage.go_text())
        revisions.end_current()

    def _advance(self, cursor: int, cohort: WatcherGroup, steps: int) -> int:
        """Move a cohort forward; return the number of steps used."""
        if not cohort.size:
            return 0
        if cursor < self._history.intact_revision:
            return self._end_cohort(cursor, cohort, steps)
        if cursor > self.revision:
            return self._join_synced(cursor, cohort, steps)
        try:
            return self._read_on(cursor, cohort, steps)
        except DamagedDatabaseError as error:
            return self._end_cohort(cursor, cohort, steps, error.go_text())

    def _read_on(self, cursor: int, cohort: WatcherGroup, steps: int) -> int:
        """Deliver history from the cohort's cursor on; return the number of steps used."""
        until = min(self.unsynced.next_cursor(cursor, self.revision + 1), self.revision + 1)
        changes, reached = read_changes(self._history, cursor, until, steps, self._max_changes_at_once)
        fitting = cohort.count_within(changes, self._matches_at_once)
        if not fitting and is_first_alone(changes):
            return self._read_widely_watched(changes[0], cohort)
        if fitting < len(changes):
            reached = changes[fitting][0]
            changes = [change for change in changes[:fitting] if change[0] < reached]
        matched = self._match_events(cohort, changes)
        too_long, size = self._read_previous(matched)
        if self.is_full:
            too_long = first_long_revision(matched, too_long or reached)
        if 0 < too_long < reached:
            reached = too_long
            matched = self._match_events(cohort, [change for change in changes if change[0] < reached])
        if reached == cursor:
            self._read_in_steps(cursor, cohort)
            return steps  # thousands of changes may have been read
        size += sum(len(kv) for _, _, kv in changes)
        used = len(changes)
        matches = sum(len(batch.events) for _, batch in matched)
        used += matches * self._catch_up_steps // self._matches_at_once
        used += size * self._catch_up_steps // WATCH_CATCH_UP_BYTES
        return used + self._read_further(LongDelivery(matched, cursor, reached), cohort)

    def _read_widely_watched(self, change: Change, cohort: WatcherGroup) -> int:
        """Deliver a revision whose only change lies in very many ranges; return the number of steps used."""
        event = Event(*change)
        if self.is_full and len(event.field(True, self)) > WATCH_CATCH_UP_BYTES:
            self._read_in_steps(event.revision, cohort)
        else:
            self.events_built += 1
            matched = self._match_lazily(cohort, EventBatch(self.current_header(), [event], self))
            self._read_further(LongDelivery(matched, event.revision, event.revision + 1), cohort)
        return self._catch_up_steps

    def _read_further(self, delivery: LongDelivery, cohort: WatcherGroup) -> int:
        """Deliver what was read to a cohort, or to a part of it. Returns the number of steps used."""
        work = self._continue(delivery)
        used = work * self._catch_up_steps // self._matches_at_once
        if delivery.is_complete:
            self.partly_read = None
            return used + self.unsynced.add_cohort(cohort, delivery.next_revision, self._catch_up_steps)
        self.partly_read = delivery, cohort
        return max(used, self._catch_up_steps)

    def _end_cohort(self, cursor: int, cohort: WatcherGroup, steps: int, reason: str = "") -> int:
        """End the watchers of a cohort as ``_end`` does; return the number of steps used.

        Watchers beyond the slice wait for the next one.
        """
        watchers = cohort.take(steps)
        for watcher in watchers:
            self._end(watcher, reason)
        if cohort.size:
            self.unsynced.add_cohort(cohort, cursor, steps)
        return len(watchers)

    def _join_synced(self, cursor: int, cohort: WatcherGroup, steps: int) -> int:
        """Move watchers that have caught up to the synced group; return the number of steps used.

        Watchers beyond the slice wait for the next one.
        """
        caught_up = cohort.take(steps)
        for watcher in caught_up:
            watcher.next_revision = cursor
            self.synced.add(watcher)
            self._mark_synced(watcher)
            watcher.stream.answer_progress()
        if cohort.size:
            self.unsynced.add_cohort(cohort, cursor, steps)
        return len(caught_up)

    def restore(self, revision: int) -> None:
        """Let synced watchers catch up after a snapshot at ``revision`` has replaced the store."""
        self._end_delivery()
        if revision > self.revision:
            # A revision without changes moves each watcher to its place in steps, also those of the future.
            self._notify_in_steps(self.revision, [])
        self.revision = revision

    def previous(self, key: bytes, revision: int) -> bytes | None:
        """Return the KeyValue of a key as of a revision (``response.PreviousValues``)."""
        try:
            return None if revision < self._history.intact_revision else self._history.kv_at(key, revision)
        except DamagedDatabaseError as error:
            self._damage = error.go_text()
            return b""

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
        """List a stream that has something to write."""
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
