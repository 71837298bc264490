"""The wall clock for times that are stored. The monotonic clock shows when it steps."""

import time
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.telemetry.logging import Logger


class ClockReading(NamedTuple):
    """A moment, and its time since 1970."""

    monotonic: float
    time_ms: int
    steady_ms: int
    """The time for names and schedules. It ignores a leap forward for ``CLOCK_SETTLE_SECONDS``."""
    offset: int
    """The wall time minus the monotonic time, in milliseconds. Two readings differ in it only by steps."""

    def time_of(self, before: ClockReading) -> int:
        """Return the time of a former reading by the present clock."""
        return max(1, before.time_ms + self.offset - before.offset)


def _wall_seconds() -> float:
    return time.time_ns() / 1e9  # looked up at each call, because tests replace the function


def _uptime_seconds() -> float:
    """Return a monotonic time that goes on while the machine is suspended, where the system has one."""
    boot_clock = getattr(time, "CLOCK_BOOTTIME", None)
    return time.monotonic() if boot_clock is None else time.clock_gettime(boot_clock)


@final
class WallClock:
    """Reads both clocks. Slewing changes the rate of both, so only steps count, and small ones add up.

    A suspend of the host is not a step either, because ``_uptime_seconds`` continues through it.
    """

    def __init__(
        self,
        log: Logger,
        wall: Callable[[], float] = _wall_seconds,
        monotonic: Callable[[], float] = _uptime_seconds,
    ) -> None:
        self._log: Final = log
        self._wall: Final = wall
        self._monotonic: Final = monotonic
        now, wall_ms = self._read_both()
        self._offset = self._settled = wall_ms - int(1000 * now)
        self._settles_at = -inf

    def read(self) -> ClockReading:
        now, wall_ms = self._monotonic(), int(1000 * self._wall())
        if abs(wall_ms - 1000 * now - self._offset) > limits.CLOCK_TOLERANCE_MS:
            now, wall_ms = self._read_both()
            self._step(now, wall_ms - int(1000 * now))
        if now >= self._settles_at:
            self._settled = self._offset
        ahead_ms = self._offset - self._settled
        steady_ms = wall_ms - ahead_ms if ahead_ms > limits.CLOCK_LEAP_MS else wall_ms
        return ClockReading(now, max(1, wall_ms), max(1, steady_ms), self._offset)

    def may_have_stepped(self, since: ClockReading) -> bool:
        """Return whether a reading could now have another offset than an earlier one. This costs less."""
        return abs(1000 * (self._wall() - self._monotonic()) - since.offset) > limits.CLOCK_TOLERANCE_MS

    def _read_both(self) -> tuple[float, int]:
        """Return the closest of several pairs, because a pause between the two calls looks like a step."""
        samples = [(self._monotonic(), self._wall(), self._monotonic()) for _ in range(3)]
        now, wall, _ = min(samples, key=lambda each: each[2] - each[0])
        return now, int(1000 * wall)

    def _step(self, now: float, offset: int) -> None:
        if abs(offset - self._offset) > limits.CLOCK_TOLERANCE_MS:
            self._log.warn("the system clock has stepped", seconds=round((offset - self._offset) / 1000, 1))
            self._offset, self._settles_at = offset, now + limits.CLOCK_SETTLE_SECONDS
