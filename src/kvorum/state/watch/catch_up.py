"""Catching up: watchers that are behind read the store's history, one slice at a time.

These are the watchers that start in the past, and those whose stream's queue was full and has room again.
They become synced once they have reached the hub's revision. If a compaction has removed the revision that a
watcher needs next, the watch ends and the client is notified.

A revision with very many changes is delivered in steps (``large_revisions.py``). So is a smaller one if very
many ranges match its keys. The watchers that need it form a separate cohort. Each one leaves when it has got
its events, and then catches up. New revisions do not wait for recent ones of the history, nor those for older
ones. Otherwise, clients that read old ones again and again could delay the events of all other watchers.
"""

from itertools import islice
from typing import TYPE_CHECKING, Final, final

from kvorum.base.limits import WATCH_CATCH_UP_BYTES
from kvorum.runtime import failpoint
from kvorum.state.watch.delivery import Deliverer, LongDelivery
from kvorum.state.watch.history import History, in_parts, read_changes, read_large
from kvorum.state.watch.large_revisions import (
    Change,
    LargeRevision,
    LargeRevisions,
    first_long_revision,
    is_first_alone,
)
from kvorum.state.watch.response import Event, EventBatch
from kvorum.state.watch.stream import WatchStream
from kvorum.state.watch.unsynced_watchers import UnsyncedWatchers
from kvorum.state.watch.watcher import Watcher, WatcherGroup
from kvorum.state.watch.work import WorkLimits
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.scan import CompactedError

if TYPE_CHECKING:
    from kvorum.state.watch.hub import WatchHub


@final
class CatchUp:
    """A hub's cohorts. After ``WatchHub.on_unsynced``, call ``step`` until it returns False."""

    __slots__ = (
        "_deliverer",
        "_history",
        "_hub",
        "_large_new",
        "_large_old",
        "_large_recent",
        "_work",
        "partly_read",
        "unsynced",
        "with_room",
    )

    def __init__(self, hub: WatchHub, history: History, deliverer: Deliverer, work: WorkLimits) -> None:
        self._hub: Final = hub
        self._history: Final = history
        self._deliverer: Final = deliverer
        self._work: Final = work
        self.unsynced: Final = UnsyncedWatchers()
        self._large_new: Final = LargeRevisions()
        """Large revisions for watchers that were synced. The next two are for those that read the history."""
        self._large_recent: Final = LargeRevisions()
        self._large_old: Final = LargeRevisions()
        self.partly_read: tuple[LongDelivery, WatcherGroup] | None = None
        """A cohort, while some of its watchers have not received the history that was read last."""
        self.with_room: Final[dict[WatchStream, None]] = {}
        """Streams with blocked watchers and room in their queues."""

    def add(self, watcher: Watcher, cursor: int) -> None:
        if not self.unsynced:
            self._hub.on_unsynced()
        self.unsynced.add(watcher, cursor)

    def add_new_revision(self, revision: int, changes: list[bytes]) -> None:
        """Deliver a revision with very many or long changes to the synced watchers in steps."""
        cohort = self._hub.take_synced()
        cohort.sent_revision = revision - 1 if changes else revision
        parts = in_parts(revision, changes, self._work.steps)
        large = LargeRevision(revision, cohort, parts, self._hub, self._work.steps)
        large.source = changes
        self._large_new.add(large)
        self._hub.on_unsynced()

    def _read_in_steps(self, revision: int, cohort: WatcherGroup) -> None:
        parts = read_large(self._history, revision, self._work.steps)
        large = LargeRevision(revision, cohort, parts, self._hub, self._work.steps)
        (self._large_recent if revision >= self._first_recent else self._large_old).add(large)

    def unblock(self, stream: WatchStream) -> None:
        """Let a stream's blocked watchers catch up, because its queue has room again."""
        if failpoint.enabled:
            failpoint.hit("beforeMoveVictims")
        self.with_room[stream] = None
        self._hub.on_unsynced()

    def step(self) -> bool:
        """Deliver a slice of the history to unsynced watchers; return True if there is more to do.

        A slice ends with a complete revision, so it may be somewhat longer than ``WorkLimits.steps``.
        """
        if failpoint.enabled:
            failpoint.hit("beforeSyncWatchers")
        self._hub.continue_delivery()
        self._advance_large(self._large_new)
        if not self._hub.is_full:
            self._advance_large(self._large_recent)
            self._advance_large(self._large_old)
        self._unblock_some()
        unsynced = self.unsynced
        steps = self._work.steps
        unsynced.next_turn()
        if self.partly_read is not None:
            steps -= self._read_further(*self.partly_read)
        while steps > 0 and unsynced:
            cursor, cohort = unsynced.pop(self._first_recent)
            joined = unsynced.join_more(cohort, cursor, steps)
            steps -= joined or 1 + self._advance(cursor, cohort, steps)
        return self.has_work

    @property
    def has_work(self) -> bool:
        large = [*self._large_new] if self._hub.is_full else self.large
        return bool(self.unsynced or large or self.with_room or self._hub.delivery or self.partly_read)

    def is_reading_before(self, revision: int) -> bool:
        """Return whether watchers that catch up, and are not blocked, need an earlier revision."""
        return (
            self.unsynced.next_cursor(0, revision) < revision
            or any(large.revision <= revision for large in self.large)  # for its previous values
            or (self.partly_read is not None and self.partly_read[0].next_revision <= revision)
        )

    @property
    def large(self) -> list[LargeRevision]:
        """The revisions with very many changes that are not delivered yet."""
        return [*self._large_new, *self._large_recent, *self._large_old]

    @property
    def _first_recent(self) -> int:
        """The first revision near the hub's."""
        return self._hub.revision - self._work.steps

    def _unblock_some(self) -> None:
        """Let some blocked watchers catch up, if their streams have room.

        The next ones of a stream follow when some of these have caught up or are blocked again. Otherwise,
        very many watchers would begin each time when there is room for a few events.
        """
        left = most = self._work.steps
        for stream in [*islice(self.with_room, left)]:
            del self.with_room[stream]
            blocked = stream.blocked
            # While the hub is full, those that catch up may make no progress. The others must not wait.
            catching_up = 0 if self._hub.is_full else stream.slow_watchers - len(blocked)
            for watcher in [*islice(blocked, max(0, min(left, most - catching_up)))]:
                del blocked[watcher]
                self.add(watcher, watcher.next_revision)
                left -= 1
            if blocked and stream.has_room:
                self.with_room[stream] = None

    def _advance_large(self, revisions: LargeRevisions) -> None:
        """Do a slice of a revision with very many changes, if there is one."""
        current = revisions.current()
        if current is None:
            return
        large, steps = current
        left = self._work.steps
        try:
            while left > 0:
                left -= 1 + next(steps)
            return
        except StopIteration:
            self._hub.events_built += large.events_built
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
        if cursor > self._hub.revision:
            return self._join_synced(cursor, cohort, steps)
        try:
            return self._read_on(cursor, cohort, steps)
        except DamagedDatabaseError as error:
            return self._end_cohort(cursor, cohort, steps, error.go_text())

    def _read_on(self, cursor: int, cohort: WatcherGroup, steps: int) -> int:
        """Deliver history from the cohort's cursor on; return the number of steps used."""
        end = self._hub.revision + 1
        until = min(self.unsynced.next_cursor(cursor, end), end)
        changes, reached = read_changes(self._history, cursor, until, steps, self._work.changes)
        fitting = cohort.count_within(changes, self._work.matches)
        if not fitting and is_first_alone(changes):
            return self._read_widely_watched(changes[0], cohort)
        if fitting < len(changes):
            reached = changes[fitting][0]
            changes = [change for change in changes[:fitting] if change[0] < reached]
        matched = self._deliverer.match_events(cohort, changes, reached - 1)
        too_long, size = self._deliverer.read_previous(matched)
        if self._hub.is_full:
            too_long = first_long_revision(matched, too_long or reached)
        if 0 < too_long < reached:
            reached = too_long
            earlier = [change for change in changes if change[0] < reached]
            matched = self._deliverer.match_events(cohort, earlier, reached - 1)
        if reached == cursor:
            self._read_in_steps(cursor, cohort)
            return steps  # thousands of changes may have been read
        size += sum(len(kv) for _, _, kv in changes)
        matches = sum(len(batch.events) for _, batch in matched)
        used = self._work.steps_for_reading(len(changes), matches, size)
        return used + self._read_further(LongDelivery(matched, cursor, reached), cohort)

    def _read_widely_watched(self, change: Change, cohort: WatcherGroup) -> int:
        """Deliver a revision whose only change lies in very many ranges; return the number of steps used."""
        event = Event(*change)
        if self._hub.is_full and len(event.field(True, self._deliverer)) > WATCH_CATCH_UP_BYTES:
            self._read_in_steps(event.revision, cohort)
        else:
            self._hub.events_built += 1
            batch = EventBatch(self._hub.header(event.revision), [event], self._deliverer)
            matched = self._deliverer.match_lazily(cohort, batch)
            self._read_further(LongDelivery(matched, event.revision, event.revision + 1), cohort)
        return self._work.steps

    def _read_further(self, delivery: LongDelivery, cohort: WatcherGroup) -> int:
        """Deliver what was read to a cohort, or to a part of it. Returns the number of steps used."""
        used = self._work.steps_for_matches(self._deliverer.serve_some(delivery))
        if delivery.is_complete:
            self.partly_read = None
            return used + self.unsynced.add_cohort(cohort, delivery.next_revision, self._work.steps)
        self.partly_read = delivery, cohort
        return max(used, self._work.steps)

    def _end_cohort(self, cursor: int, cohort: WatcherGroup, steps: int, reason: str = "") -> int:
        """End the watchers of a cohort as ``WatchHub.end`` does; return the number of steps used.

        Watchers beyond the slice wait for the next one.
        """
        watchers = cohort.take(steps)
        for watcher in watchers:
            watcher.next_revision = max(watcher.next_revision, cursor)
            self._hub.end(watcher, reason)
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
            self._hub.join_synced(watcher)
        if cohort.size:
            self.unsynced.add_cohort(cohort, cursor, steps)
        return len(caught_up)
