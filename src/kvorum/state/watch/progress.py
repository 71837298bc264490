"""Periodic progress notifications for watches that requested them and had no events for an interval.

As in etcd (``v3rpc/watch.go``: sendLoop), a stream's ticks count from when it was opened. A watch is skipped
if it had events since the last tick, is unsynced, or begins after the next revision.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Final, final

from kvorum.state.watch import response

if TYPE_CHECKING:
    from kvorum.state.watch.hub import WatchHub
    from kvorum.state.watch.stream import WatchStream

MIN_WATCH_PROGRESS_INTERVAL_SECONDS: Final = 0.1
"""The smallest interval accepted (etcd ``v3rpc/watch.go``: ``minWatchProgressInterval``)."""
WATCH_PROGRESS_JITTER: Final = 0.1
"""Random share of the interval, different for each stream, so that clients that connected together are not
all notified at once."""

_NOTIFIED_AT_ONCE: Final = 5000
"""Watches that are notified in one turn. A hundred thousand would not fit into a stream's queue."""
_PAUSE_SECONDS: Final = 0.1
"""Time until the next ones of the same stream."""
_CLOSED_STREAMS_KEPT: Final = 100
"""So many closed streams are not worth a search."""


@final
class ProgressTimer:
    """A queue of streams whose watches have requested notifications, ordered by their next tick.

    Closed streams are removed at their next tick, or when they are half of the queue. Otherwise, a client
    could fill the memory with streams that it opens and closes.

    Args:
        interval_seconds: time between two ticks of a stream; raised to the allowed minimum.
        jitter: returns random numbers from [0, 1).
    """

    __slots__ = ("_closed", "_due", "_hub", "_interval", "_jitter", "_order")

    def __init__(self, hub: WatchHub, interval_seconds: float, jitter: Callable[[], float]) -> None:
        self._hub: Final = hub
        self._interval: Final = max(interval_seconds, MIN_WATCH_PROGRESS_INTERVAL_SECONDS)
        self._jitter: Final = jitter
        self._due: list[tuple[float, int, WatchStream]] = []
        self._order = 0
        self._closed = 0
        """How many streams of the queue are closed."""

    def __len__(self) -> int:
        return len(self._due)

    def __bool__(self) -> bool:
        return len(self._due) > 0

    def add(self, stream: WatchStream, now: float) -> None:
        """Begin a stream's ticks, if this is its first watch that requests notifications."""
        if stream.progress_interval:
            return
        interval = stream.progress_interval = self._interval * (1 + WATCH_PROGRESS_JITTER * self._jitter())
        ticks = int((now - stream.opened_at) / interval)
        self._schedule(stream, stream.opened_at + (ticks + 1) * interval)

    def _schedule(self, stream: WatchStream, at: float) -> None:
        self._order += 1
        heappush(self._due, (at, self._order, stream))

    def stream_closed(self) -> None:
        self._closed += 1
        if 2 * self._closed > len(self._due) + _CLOSED_STREAMS_KEPT:
            self._closed = 0
            self._due = [due for due in self._due if not due[2].closed]
            heapify(self._due)

    @property
    def next_tick_at(self) -> float | None:
        """When ``tick`` is due, None if no stream has ticks."""
        return self._due[0][0] if self._due else None

    def tick(self, now: float) -> None:
        """Queue some of the notifications that are due; ``now`` is the clock's time in seconds."""
        left = _NOTIFIED_AT_ONCE
        while self._due and self._due[0][0] <= now and left > 0:
            due, _, stream = heappop(self._due)
            left -= 1
            if stream.closed:
                self._closed -= 1
                continue
            if not stream.unreported:
                stream.unreported = [*reversed(stream.reporting.values())]
            left -= len(stream.unreported)
            self._notify(stream)
            if stream.unreported:
                self._schedule(stream, now + _PAUSE_SECONDS)
            else:  # a late call must not delay the next tick, but ticks that were missed are dropped
                interval = stream.progress_interval
                self._schedule(stream, (due if due + interval > now else now) + interval)

    def notify_now(self, stream: WatchStream) -> None:
        """Queue a notification for a stream's synced watches, even for those with recent events.

        Skips those with events of the newest revision, which old Go clients would request again.
        """
        if self._hub.gathered.watchers:  # it would overtake their events
            return
        stream.unreported = [*reversed(stream.reporting.values())]
        for watcher in stream.unreported:
            watcher.quiet = watcher.served_at < self._hub.delivered_revision
        while stream.unreported:
            self._notify(stream)

    def _notify(self, stream: WatchStream) -> None:
        hub = self._hub
        revision = hub.delivered_revision
        header = hub.header(revision)
        bound = hub.queue_bound()
        some = stream.unreported[-_NOTIFIED_AT_ONCE:]
        del stream.unreported[-_NOTIFIED_AT_ONCE:]
        for watcher in reversed(some):
            if stream.reporting.get(watcher.id_field) is not watcher:  # it was cancelled
                continue
            has_begun = watcher.next_revision <= revision + 1
            if watcher.quiet and has_begun and hub.is_synced(watcher) and stream.queued_bytes < bound:
                stream.push(response.progress(header, watcher.id))
            watcher.quiet = True
