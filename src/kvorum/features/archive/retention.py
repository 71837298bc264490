"""Decides which snapshots have expired, for members and ``archive prune``. It does no input or output.

A snapshot expires when it is old enough and enough newer ones exist: the retention divided by the snapshot
interval. The number protects the files from a wrong clock, which can make all of them look old at once.
"""

from collections.abc import Sequence
from math import inf
from typing import Final, final

from kvorum.features.archive.names import FullSnapshot

_MOST_NEEDED: Final = 1000
"""No more newer snapshots are needed, because a member cannot keep up with a very short interval."""


def seconds_left(
    snapshots: Sequence[FullSnapshot], wall_ms: int, retention: float, interval: float, since_last: float
) -> list[tuple[FullSnapshot, float]]:
    """Return the seconds until each snapshot is older than the retention, newest first.

    ``snapshots`` are in the order of the log. ``since_last`` is the time that is known to have passed since
    the last one. It counts in place of newer snapshots, of which a full store gets none.

    A snapshot that came early counts only for its share of an interval, so a clock that jumps ahead, however
    far, gains at most one snapshot. One whose time is in the future, or before that of an earlier one, does
    not count, and is removed when a later one has expired.
    """
    dated: list[FullSnapshot] = []
    for each in snapshots:
        if (dated[-1].position.time_ms if dated else 0) <= each.position.time_ms <= wall_ms:
            dated.append(each)
    left: list[tuple[FullSnapshot, float]] = []
    counted = since_last
    for each in reversed(dated):
        time_ms = each.position.time_ms
        if left:
            pause = (left[-1][0].position.time_ms - time_ms) / 1000
            counted += min(pause, max(interval, retention / _MOST_NEEDED))
        left.append((each, retention - min(counted, (wall_ms - time_ms) / 1000)))
    return left


@final
class Retention:
    """The snapshots of a member's timeline, with the monotonic times at which they expire."""

    def __init__(self, retention_seconds: float, snapshot_seconds: float) -> None:
        self._seconds: Final = retention_seconds or inf
        self._interval: Final = snapshot_seconds
        self._snapshots: Sequence[FullSnapshot] = []
        self._last_seen_at = 0.0
        """When the newest snapshot was first listed."""
        self._expiries: list[tuple[FullSnapshot, float]] = []
        self._oldest_kept: FullSnapshot | None = None
        """The snapshot before which this member has removed everything."""

    def listed(self, snapshots: Sequence[FullSnapshot], now: float, wall_ms: int) -> None:
        """Take the timeline's snapshots, in the order of the log."""
        if snapshots[-1:] != self._snapshots[-1:]:
            self._last_seen_at = now
        self._snapshots = snapshots
        left = seconds_left(snapshots, wall_ms, self._seconds, self._interval, now - self._last_seen_at)
        self._expiries = [(each, now + seconds) for each, seconds in left]

    def due(self, now: float) -> FullSnapshot | None:
        """Return the snapshot that the oldest retained moment needs, if files before it may be left."""
        kept = next((snapshot for snapshot, expiry in self._expiries if expiry <= now), None)
        if kept is None:
            return None
        has_older = self._snapshots[0].position.mark.entry < kept.position.mark.entry
        return kept if has_older or kept != self._oldest_kept else None

    def next_expiry(self, now: float) -> float:
        return min((expiry for _, expiry in self._expiries if expiry > now), default=inf)

    def removed_before(self, kept: FullSnapshot) -> None:
        """Record that a removal has ended."""
        self._oldest_kept = kept
