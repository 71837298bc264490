"""Limits how much work many tasks together do in one turn of the event loop."""

import asyncio
from collections import deque
from typing import Final, final

from kvorum.limits import READ_SECONDS_PER_TURN


@final
class TurnSteps:
    """Gives each turn of the loop a few steps, fewer if they take long. Further ones wait in a queue."""

    def __init__(self, per_turn: int) -> None:
        self._per_turn: Final = per_turn
        self._free = per_turn
        self._until = 0.0
        """When the turn starts no further step."""
        self._waiting: Final[deque[asyncio.Future[None]]] = deque()
        self._woken_until: float | None = None
        """The same as ``_until`` for steps that have waited. None before the first of a turn."""
        self._postponed = 0
        """How many of them have returned to the front of the queue in this turn."""

    async def next(self) -> None:
        """Return when the next step may run."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        if self._free == self._per_turn:
            self._until = now + READ_SECONDS_PER_TURN
            loop.call_soon(self._begin_turn)
        if self._free and now < self._until:
            self._free -= 1
            return
        waiter = loop.create_future()
        self._waiting.append(waiter)
        await waiter
        while self._woken_until is not None and loop.time() > self._woken_until:
            waiter = loop.create_future()
            self._waiting.insert(self._postponed, waiter)
            self._postponed += 1
            await waiter
        if self._woken_until is None:
            self._woken_until = loop.time() + READ_SECONDS_PER_TURN

    def _begin_turn(self) -> None:
        loop = asyncio.get_running_loop()
        self._free = self._per_turn
        self._until = loop.time() + READ_SECONDS_PER_TURN
        self._woken_until, self._postponed = None, 0
        while self._waiting and self._free:
            waiter = self._waiting.popleft()
            if not waiter.done():  # a cancelled one needs no step
                waiter.set_result(None)
                self._free -= 1
        if self._free < self._per_turn:
            loop.call_soon(self._begin_turn)
