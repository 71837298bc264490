"""The part of the event loop that members use, so that the simulator can replace it."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

_EARLY_SECONDS: Final = 0.002
"""The loop rounds times to milliseconds, so a timer may fire this much before its time."""
_EXACT_SECONDS: Final = 1e-6
"""A smaller difference comes from the rounding of floats."""
_SHIFT_SHARE: Final = 0.1
"""A period is shortened by at most this share, because some jobs measure time by counting their checks."""


class Timer(Protocol):
    """What ``call_later`` of an event loop returns."""

    def cancel(self) -> None: ...


class Timers(Protocol):
    """The clock and the timers of an event loop, asyncio's or the simulator's."""

    def time(self) -> float:
        """Return the monotonic time in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> object: ...


def until_next_period(timers: Timers, seconds: float) -> float:
    """Return the delay for a job that runs at this interval.

    A wake-up costs more CPU time than most checks do, so periodic jobs should run in the same turn of the
    loop. Jobs with an interval of whole seconds are aligned to any full second, and the others to the
    multiples of their interval. A job that is behind such a boundary gets shorter delays until it is aligned.
    """
    now = timers.time()
    # Each loop has its own origin, so that the members on one host do not act at the same moments.
    origin: float = vars(timers).setdefault("_kvorum_origin", now)
    alignment = 1.0 if seconds == int(seconds) else seconds
    behind = (now - origin) % alignment
    if behind >= alignment - _EARLY_SECONDS:
        behind -= alignment  # the timer fired just before a boundary, so the next delay is a little longer
    if abs(behind) <= _EXACT_SECONDS:
        return seconds
    return seconds - min(behind, _SHIFT_SHARE * seconds)


def next_period(seconds: float, timers: Timers | None = None) -> asyncio.Future[None]:
    """Wait for ``until_next_period``, by default on the clock of the running loop."""
    loop = asyncio.get_running_loop()
    clock: Timers = loop if timers is None else timers
    over: asyncio.Future[None] = loop.create_future()
    clock.call_later(until_next_period(clock, seconds), partial(_wake, over))
    return over


async def pause(timers: Timers, seconds: float) -> None:
    over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    timers.call_later(seconds, partial(_wake, over))
    await over


def _wake(waiting: asyncio.Future[None]) -> None:
    if not waiting.done():
        waiting.set_result(None)
