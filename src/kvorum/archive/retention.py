"""Decides which snapshots have expired, so that no wrong clock removes history. It does no input or output.

A snapshot has expired when two measures of its age agree. One is the wall clock. The other is a lower bound
that no single wrong time can raise by much: the time for which the member has seen the snapshot, by its
monotonic clock, plus at most one snapshot interval for each snapshot that had followed it by then. No period
counts twice, because the times go back and forth if members whose clocks disagree take turns in uploading.

The same holds for ``archive prune``: one wrong time, on the machine or in a file's name, expires nothing, and
changes before a step of a clock count as no older than the step.
"""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, final

from kvorum.archive.names import FullSnapshot


@final
class Retention:
    """The snapshots of one timeline, with the monotonic times at which they expire."""

    def __init__(self, retention_seconds: float, snapshot_seconds: float) -> None:
        self._seconds: Final = retention_seconds or inf
        self._interval: Final = snapshot_seconds
        self._made_by: dict[FullSnapshot, float] = {}
        """For each snapshot, a monotonic time by which it had been made."""
        self._expiries: list[tuple[FullSnapshot, float]] = []
        self._oldest_kept: FullSnapshot | None = None
        """The snapshot before which this member has removed everything."""

    def listed(self, snapshots: Sequence[FullSnapshot], now: float, wall_ms: int) -> None:
        """Take the timeline's snapshots, in the order of the log."""
        made_by: dict[FullSnapshot, float] = {}
        bound = now
        for snapshot, pause in reversed(list(self._pauses(snapshots, wall_ms))):
            made_by[snapshot] = min(bound, self._made_by.get(snapshot, inf))
            bound = made_by[snapshot] - pause
        self._made_by = made_by
        self._expiries = [
            (each, max(made, now - (wall_ms - each.position.time_ms) / 1000) + self._seconds)
            for each, made in made_by.items()
        ]

    def _pauses(
        self, snapshots: Sequence[FullSnapshot], wall_ms: int
    ) -> Iterator[tuple[FullSnapshot, float]]:
        """Yield each snapshot with the seconds by which it advances the time. A future time is ignored."""
        reached_ms = None
        for snapshot in snapshots:
            time_ms, pause = snapshot.position.time_ms, 0.0
            if time_ms <= wall_ms and (reached_ms is None or time_ms > reached_ms):
                pause = 0.0 if reached_ms is None else min((time_ms - reached_ms) / 1000, self._interval)
                reached_ms = time_ms
            yield snapshot, pause

    def due(self, now: float) -> FullSnapshot | None:
        """Return the snapshot that the oldest retained moment needs, if files before it may be left."""
        kept = next((snapshot for snapshot, expiry in self._expiries if expiry <= now), None)
        if kept is None:
            return None
        has_older = self._expiries[-1][0].position.mark.entry < kept.position.mark.entry
        return kept if has_older or kept != self._oldest_kept else None

    def next_expiry(self, now: float) -> float:
        """Return when the next snapshot expires."""
        return min((expiry for _, expiry in self._expiries if expiry > now), default=inf)

    def removed_before(self, kept: FullSnapshot) -> None:
        """Record that a removal has ended."""
        self._oldest_kept = kept
