"""The wall clock for times that are stored, with a bound on its error after a step.

The monotonic clock shows when the wall clock steps, but not whether the old or the new time is right. So for
``CLOCK_SETTLE_SECONDS`` after a step, a reading is a range that covers both. The doubt ends at once if the
clock returns to the old time, and otherwise the new time is accepted.

A clock that steps soon after the start has probably been wrong since the start, because that is when a time
server corrects it. So the times that were stored before such a step must be widened too (``early_step``).
"""

import time
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.telemetry.logging import Logger


class ClockReading(NamedTuple):
    """A moment. Its time since 1970 lies from ``earliest_ms`` to ``latest_ms``."""

    monotonic: float
    earliest_ms: int
    latest_ms: int
    steady_ms: int
    """One time for names and schedules. It follows a step forward only when the step is accepted."""


def _wall_seconds() -> float:
    return time.time_ns() / 1e9  # looked up at each call, because tests replace the function


def _uptime_seconds() -> float:
    """Return a monotonic time that goes on while the machine is suspended, where the system has one."""
    boot_clock = getattr(time, "CLOCK_BOOTTIME", None)
    return time.monotonic() if boot_clock is None else time.clock_gettime(boot_clock)


@final
class WallClock:
    """Reads both clocks. An *offset* is the wall time minus the monotonic time."""

    def __init__(
        self,
        log: Logger,
        wall: Callable[[], float] = _wall_seconds,
        monotonic: Callable[[], float] = _uptime_seconds,
    ) -> None:
        self._log: Final = log
        self._wall: Final = wall
        self._monotonic: Final = monotonic
        self._started: Final = monotonic()
        self._offset = self._trusted = self._lowest = self._highest = wall() - self._started
        self._doubt_ends = -inf
        self.early_step: tuple[int, int] | None = None
        """After such a step: the earliest time of the start, and the latest time of the step."""

    def read(self) -> ClockReading:
        """Return the present."""
        now, wall = self._monotonic(), self._wall()
        offset = wall - now
        if 1000 * abs(offset - self._offset) > limits.CLOCK_TOLERANCE_MS:
            self._step(now, offset)
        self._offset = offset
        if now >= self._doubt_ends:
            self._trusted = self._lowest = self._highest = offset
            earliest_ms = latest_ms = steady_ms = int(1000 * wall)
        else:
            earliest_ms = int(1000 * (now + min(self._lowest, offset)))
            latest_ms = int(1000 * (now + max(self._highest, offset)))
            steady_ms = int(1000 * (now + min(self._trusted, offset)))
        return ClockReading(now, max(1, earliest_ms), max(1, latest_ms), max(1, steady_ms))

    def _step(self, now: float, offset: float) -> None:
        self._log.warn("the system clock has stepped", seconds=round(offset - self._offset, 1))
        has_returned = 1000 * abs(offset - self._trusted) <= limits.CLOCK_TOLERANCE_MS
        is_early = now - self._started < limits.CLOCK_SETTLE_SECONDS
        self._lowest, self._highest = min(self._lowest, offset), max(self._highest, offset)
        self._doubt_ends = -inf if has_returned else now + limits.CLOCK_SETTLE_SECONDS
        if is_early and not has_returned:
            self.early_step = (
                max(1, int(1000 * (self._started + self._lowest))),
                int(1000 * (now + self._highest)),
            )
