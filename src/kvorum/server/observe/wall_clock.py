"""The wall clock for times that are stored, with a bound on its error after a step.

The monotonic clock shows when the wall clock steps, but not whether the old or the new time is right. So for
``CLOCK_SETTLE_SECONDS`` after a step, a reading is a range that covers both, and then the new time is
accepted. A return to an earlier time is a step like any other, because that time may have been the wrong one.
``clock_periods.py`` deals with the times that were stored before a step.
"""

import os
import time
from collections.abc import Callable
from math import inf
from pathlib import Path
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
    offset: int
    lowest: int
    highest: int
    """The clock's offset, and the range of those that may be right."""

    def earliest_of(self, before: "ClockReading") -> int:
        """Return the earliest time of a former reading, in view of the steps since then."""
        return max(1, before.earliest_ms - max(0, before.lowest - self.lowest))


def _wall_seconds() -> float:
    return time.time_ns() / 1e9  # looked up at each call, because tests replace the function


def _uptime_seconds() -> float:
    """Return a monotonic time that goes on while the machine is suspended, where the system has one."""
    boot_clock = getattr(time, "CLOCK_BOOTTIME", None)
    return time.monotonic() if boot_clock is None else time.clock_gettime(boot_clock)


def _boot_id() -> str:
    """Return the name of the monotonic clock's origin. Without one, each start counts as a boot."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return str(time.time_ns())


def timesyncd_status() -> bool | None:
    """Return whether systemd-timesyncd has reached a time server, or None if it does not run.

    The kernel knows this for every time service, but the unit's ``ProtectClock=`` forbids the question.
    """
    folder = "/run/systemd/timesync"
    return os.path.exists(f"{folder}/synchronized") if os.access(folder, os.X_OK) else None


@final
class WallClock:
    """Reads both clocks. An *offset* is the wall time minus the monotonic time, in milliseconds.

    Slewing changes the rate of both clocks, so only steps change the offset, and small ones add up.
    """

    def __init__(
        self,
        log: Logger,
        wall: Callable[[], float] = _wall_seconds,
        monotonic: Callable[[], float] = _uptime_seconds,
        boot: str = "",
        is_synchronized: Callable[[], bool | None] = lambda: None,
    ) -> None:
        self.is_synchronized: Final = is_synchronized
        self._log: Final = log
        self._wall: Final = wall
        self._monotonic: Final = monotonic
        self.boot: Final = boot or _boot_id()
        now, wall_ms = self._read_both()
        self._offset = self._trusted = self._lowest = self._highest = wall_ms - int(1000 * now)
        self._doubt_ends = -inf

    def resume(self, highest: int) -> None:
        """Doubt the clock as after a step, if it is behind an offset with which the previous run ended."""
        if highest - self._highest > limits.CLOCK_TOLERANCE_MS:
            self._highest, self._doubt_ends = highest, self._monotonic() + limits.CLOCK_SETTLE_SECONDS

    def read(self) -> ClockReading:
        """Return the present."""
        now, wall_ms = self._monotonic(), int(1000 * self._wall())
        if abs(wall_ms - 1000 * now - self._offset) > limits.CLOCK_TOLERANCE_MS:
            now, wall_ms = self._read_both()
            self._step(now, wall_ms - int(1000 * now))
        if now >= self._doubt_ends:
            self._trusted = self._lowest = self._highest = offset = self._offset
            if wall_ms > 0:
                return ClockReading(now, wall_ms, wall_ms, wall_ms, offset, offset, offset)
        offset, lowest, highest = self._offset, self._lowest, self._highest
        earliest_ms, latest_ms = max(1, wall_ms + lowest - offset), max(1, wall_ms + highest - offset)
        steady_ms = max(1, wall_ms + min(0, self._trusted - offset))
        return ClockReading(now, earliest_ms, latest_ms, steady_ms, offset, lowest, highest)

    def may_have_stepped(self, since: ClockReading) -> bool:
        """Return whether a reading could now have other offsets than an earlier one. This costs less."""
        offset = 1000 * (self._wall() - self._monotonic())
        return since.lowest != since.highest or abs(offset - since.offset) > limits.CLOCK_TOLERANCE_MS

    def _read_both(self) -> tuple[float, int]:
        """Return the closest of several pairs, because a pause between the two calls looks like a step."""
        samples = [(self._monotonic(), self._wall(), self._monotonic()) for _ in range(3)]
        now, wall, _ = min(samples, key=lambda each: each[2] - each[0])
        return now, int(1000 * wall)

    def _step(self, now: float, offset: int) -> None:
        if abs(offset - self._offset) > limits.CLOCK_TOLERANCE_MS:
            self._log.warn("the system clock has stepped", seconds=round((offset - self._offset) / 1000, 1))
            self._lowest, self._highest = min(self._lowest, offset), max(self._highest, offset)
            self._offset, self._doubt_ends = offset, now + limits.CLOCK_SETTLE_SECONDS
