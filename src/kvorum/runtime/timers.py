"""The part of the event loop that members use, so that the simulator can replace it."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol
from weakref import WeakKeyDictionary

_EARLY_SECONDS: Final = 0.002
"""The loop rounds times to milliseconds, so a timer may fire this much before its time."""
_EXACT_SECONDS: Final = 1e-6
"""A smaller difference comes from the rounding of floats."""
_SHIFT_SHARE: Final = 0.1
"""A period is shortened by at most this share, because some jobs measure time by counting their checks."""


class Timers(Protocol):
    """The clock and the timers of an event loop, asyncio's or the simulator's."""

    def time(self) -> float:
        """Return the monotonic time in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        """Call ``callback`` after ``delay`` seconds."""


_origins: Final[WeakKeyDictionary[Timers, float]] = WeakKeyDictionary()
"""When the periods of each loop began. The members on one host thus do not act at the same moments."""


def until_next_period(timers: Timers, seconds: float) -> float:
    """Return the delay for a job that runs at this interval.

    A wake-up costs more CPU time than most checks do. So the delay is a little shorter than the interval
    until the job runs in the same turn of the loop as the other periodic jobs.
    """
    now = timers.time()
    elapsed = now - _origins.setdefault(timers, now)
    late = (elapsed + _EARLY_SECONDS) % (seconds if seconds % 1 else 1.0) - _EARLY_SECONDS
    return seconds - min(late, _SHIFT_SHARE * seconds) if abs(late) > _EXACT_SECONDS else seconds


def next_period(seconds: float, timers: Timers | None = None) -> asyncio.Future[None]:
    """Wait for ``until_next_period``, by default on the clock of the running loop."""
    loop = asyncio.get_running_loop()
    clock: Timers = loop if timers is None else timers
    over: asyncio.Future[None] = loop.create_future()
    clock.call_later(until_next_period(clock, seconds), partial(_wake, over))
    return over


async def pause(timers: Timers, seconds: float) -> None:
    """Wait for some seconds of the loop's clock."""
    over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    timers.call_later(seconds, partial(_wake, over))
    await over


def _wake(waiting: asyncio.Future[None]) -> None:
    if not waiting.done():
        waiting.set_result(None)
