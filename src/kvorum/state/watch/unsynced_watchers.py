"""Watchers that are behind the store ("unsynced"), and the order in which they catch up.

Watchers that need the same revision next form a cohort: a group with a cursor. One scan of the history serves
a whole cohort, and a cohort that reaches another's cursor joins it. So each stretch of history is read once,
however many clients reconnect at the same time. (etcd instead reads everything from the oldest watcher's
revision to the head, for up to 512 watchers at a time: ``server/mvcc/watchable_store.go``, syncWatchers.)

``CatchUp`` scans the cohorts in round-robin order, from the oldest to the head (the newest revision). So
cohorts merge on the way, and new watchers of old revisions cannot starve the others. Every other scan serves
a cohort near the head, so that a watcher that is nearly synced does not wait for one with a long history.

Large cohorts merge in steps, so that the event loop is not blocked. Their scan continues after the merge.

Invariants: ``_cursors`` are the keys of ``_cohorts``, in order. The keys of
``_joining`` are among them.
"""

from bisect import bisect_left, bisect_right, insort
from typing import final

from kvorum.state.watch.watcher import Watcher, WatcherGroup


@final
class UnsyncedWatchers:
    """Cohorts by cursor. A cohort may be empty after its watchers were cancelled."""

    __slots__ = ("_cohorts", "_cursors", "_joining", "_near_position", "_near_turn", "_position")

    def __init__(self) -> None:
        self._cohorts: dict[int, WatcherGroup] = {}
        self._cursors: list[int] = []
        self._joining: dict[int, list[WatcherGroup]] = {}
        """By cursor: the rest of the cohorts that are joining the one at this cursor."""
        self._near_turn = False
        self._position = 0
        """The cursor of the last scan, apart from scans near the head."""
        self._near_position = 0
        """The cursor of the last scan near the head."""

    def __bool__(self) -> bool:
        return bool(self._cursors)

    def __len__(self) -> int:
        return sum(cohort.size for _, cohort in self.cohorts())

    def add(self, watcher: Watcher, cursor: int) -> None:
        """Add a watcher that needs the revision ``cursor`` next."""
        cohort = self._cohorts.get(cursor)
        if cohort is None:
            cohort = self._cohorts[cursor] = WatcherGroup()
            insort(self._cursors, cursor)
        cohort.add(watcher)

    def add_cohort(self, cohort: WatcherGroup, cursor: int, most: int) -> int:
        """Add a cohort, or merge it with one at the same cursor; return how many watchers were moved.

        At most ``most`` watchers are moved at once. The others follow with ``join_more``.
        """
        other = self._cohorts.get(cursor)
        if other is None:
            self._cohorts[cursor] = cohort
            insort(self._cursors, cursor)
            return 0
        if other.size < cohort.size:
            self._cohorts[cursor] = cohort
            cohort, other = other, cohort
        moved = cohort.take(most)
        for watcher in moved:
            other.add(watcher)
        if cohort.size:
            self._joining.setdefault(cursor, []).append(cohort)
        return len(moved)

    def join_more(self, cohort: WatcherGroup, cursor: int, most: int) -> int:
        """Continue to merge others with a cohort that ``pop`` has returned, and add it again.

        Returns how many steps this took. If there is nothing to merge, it returns 0 and does nothing.
        """
        joining = self._joining.pop(cursor, None)
        if joining is None:
            return 0
        self.add_cohort(cohort, cursor, most)
        rest = joining.pop()
        if joining:
            self._joining[cursor] = joining
        return 1 + self.add_cohort(rest, cursor, most)

    def next_turn(self) -> None:
        """Alternate between the cohorts far from the head and those near it."""
        self._near_turn = not self._near_turn

    def pop(self, near: int) -> tuple[int, WatcherGroup]:
        """Remove and return the cohort to scan next; ``near`` is the first cursor near the head."""
        first_near = bisect_left(self._cursors, near)
        if self._near_turn and first_near < len(self._cursors):
            at = bisect_right(self._cursors, self._near_position, first_near)
            if at == len(self._cursors):
                at = first_near
            self._near_position = self._cursors[at]
        else:
            at = bisect_right(self._cursors, self._position)
            if at >= first_near:
                at = 0
            self._position = self._cursors[at]
        cursor = self._cursors.pop(at)
        return cursor, self._cohorts.pop(cursor)

    def next_cursor(self, cursor: int, otherwise: int) -> int:
        """Return the smallest cursor above the given one, or ``otherwise`` if there is none."""
        at = bisect_right(self._cursors, cursor)
        return self._cursors[at] if at < len(self._cursors) else otherwise

    def cohorts(self) -> list[tuple[int, WatcherGroup]]:
        """Return all cohorts, the oldest first."""
        return [
            (cursor, cohort)
            for cursor in self._cursors
            for cohort in (self._cohorts[cursor], *self._joining.get(cursor, ()))
        ]
