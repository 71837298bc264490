"""The member's recent past, for the console: samples of some metrics, and the time of revisions.

A timer reads counters that exist anyway, so requests cost nothing more. Both records are only in memory.
They use the uptime, so a step of the wall clock does not change their order.
"""

import time
from bisect import bisect_right
from collections import deque
from collections.abc import Callable
from operator import itemgetter
from typing import Final, final

from kvorum.proto.inspect_pb2 import Sample, SamplesResponse
from kvorum.runtime.timers import Timers

SAMPLE_MS: Final = 5000
"""Time between two samples. A chart of an hour has about one pixel for each."""
SAMPLES: Final = 721
"""Samples that are kept: one hour, in about 200 KB."""
REVISION_LEVELS: Final = ((1000, 3600), (60_000, 1440), (3_600_000, 720))
"""Milliseconds of a period, and the number of periods with changes that are kept: an hour of seconds, then a
day of minutes, then a month of hours. That takes 700 KB."""


def _elapsed_ms() -> int:
    """Return a monotonic time that continues while the machine sleeps."""
    return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)) // 1_000_000


@final
class RevisionTimes:
    """Pairs of time and revision. Only the last pair of each period is kept, and older periods are longer."""

    def __init__(self) -> None:
        self._levels: Final[list[deque[tuple[int, int]]]] = [deque() for _ in REVISION_LEVELS]

    def add(self, time_ms: int, revision: int) -> None:
        """Record a revision, unless it is the last recorded one. Times must not decrease."""
        if self._levels[0] and self._levels[0][-1][1] == revision:
            return
        pair = time_ms, revision
        for level, (period_ms, most) in zip(self._levels, REVISION_LEVELS, strict=True):
            if len(level) > 1 and level[-1][0] // period_ms == pair[0] // period_ms:
                level.pop()
            level.append(pair)
            if len(level) <= most:
                return
            pair = level.popleft()

    def find(self, time_ms: int) -> tuple[int, int]:
        """Return the newest pair at or before a time. Without one, return the first recorded time and 0."""
        first_ms = 0
        for level in filter(None, self._levels):
            if after := bisect_right(level, time_ms, key=itemgetter(0)):
                return level[after - 1]
            first_ms = level[0][0]
        return first_ms, 0


@final
class RecentPast:
    """Records the results of ``revision`` and ``sample``, from ``start`` to ``stop``."""

    def __init__(
        self,
        timers: Timers,
        revision: Callable[[], int],
        sample: Callable[[], Sample],
        clock_ms: Callable[[], int] = _elapsed_ms,
    ) -> None:
        self._timers: Final = timers
        self._revision: Final = revision
        self._sample: Final = sample
        self._clock_ms: Final = clock_ms
        self._began_ms: Final = clock_ms()
        self._run: Final = time.time_ns() % (1 << 64)
        self._revisions: Final = RevisionTimes()
        self._samples: Final[deque[tuple[int, bytes]]] = deque(maxlen=SAMPLES)
        """The uptime of each sample, and the sample as a field of SamplesResponse."""
        self._stopped = False

    def start(self) -> None:
        """Begin to record. The member must have caught up, or old revisions would get the present time."""
        self._tick()

    def stop(self) -> None:
        """Stop the timer."""
        self._stopped = True

    def samples(self, run: int, after_ms: int) -> bytes:
        """Return the SamplesResponse for the fields of a request."""
        fields = [field for uptime_ms, field in self._samples if uptime_ms > after_ms or run != self._run]
        rest = SamplesResponse(run=self._run, uptime_ms=self._uptime_ms())
        return b"".join((*fields, rest.SerializeToString()))

    def revision_at(self, time_ms: int) -> tuple[int, int]:
        """Return what ``RevisionTimes.find`` does, with times of the wall clock."""
        now_ms = time.time_ns() // 1_000_000
        if time_ms >= now_ms:
            return now_ms, self._revision()
        began_ms = now_ms - self._uptime_ms()
        uptime_ms, revision = self._revisions.find(time_ms - began_ms)
        return began_ms + uptime_ms, revision

    def _uptime_ms(self) -> int:
        return self._clock_ms() - self._began_ms

    def _tick(self) -> None:
        if self._stopped:
            return
        self._timers.call_later(1.0, self._tick)
        now_ms = self._uptime_ms()
        self._revisions.add(now_ms, self._revision())
        if not self._samples or now_ms - self._samples[-1][0] > SAMPLE_MS - 500:  # a timer may be early
            sample = self._sample()
            sample.uptime_ms = now_ms
            self._samples.append((now_ms, SamplesResponse(samples=[sample]).SerializeToString()))
