"""The part of the event loop that members use, so that the simulator can replace it."""

import asyncio
from collections.abc import Callable
from typing import Protocol


class Timers(Protocol):
    """The clock and the timers of an event loop, asyncio's or the simulator's."""

    def time(self) -> float:
        """Return the monotonic time in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        """Call ``callback`` after ``delay`` seconds."""


async def pause(timers: Timers, seconds: float) -> None:
    """Wait for some seconds of the loop's clock."""
    over: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake() -> None:
        if not over.done():
            over.set_result(None)

    timers.call_later(seconds, wake)
    await over
