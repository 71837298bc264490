"""Limits how much work many tasks together do in one turn of the event loop."""

import asyncio
from collections import Counter
from collections.abc import Coroutine, Generator
from functools import partial
from heapq import heappop, heappush
from types import coroutine
from typing import Any, Final, TypeVar, cast, final

from kvorum.base.limits import READ_SECONDS_PER_TURN

T = TypeVar("T")


@final
class TurnSteps:
    """Gives each turn of the loop a few steps, fewer if they take long. Further ones wait in a queue.

    The queue has rounds, with one step of each owner. So a client with one step doesn't wait for the
    thousands of another one.
    """

    def __init__(self, per_turn: int) -> None:
        self._per_turn: Final = per_turn
        self._free = per_turn
        self._until = 0.0
        """When the turn starts no further step."""
        self._waiting: Final[list[tuple[int, int, asyncio.Future[None]]]] = []
        """A heap, by round and then by arrival."""
        self._round = self._arrivals = 0
        self._owners: Final[Counter[object]] = Counter()
        """How many steps of each owner wait."""
        self._woken_until: float | None = None
        """The same as ``_until`` for steps that have waited. None before the first of a turn."""

    async def next(self, owner: object = None) -> None:
        """Return when the next step may run. ``owner`` is the connection, if clients should take turns."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        if self._free == self._per_turn:
            self._until = now + READ_SECONDS_PER_TURN
            loop.call_soon(self._begin_turn)
        if self._free and now < self._until:
            self._free -= 1
            return
        self._owners[owner] += 1
        self._arrivals += 1
        own_round, arrival = self._round + self._owners[owner], self._arrivals
        try:
            while True:
                waiter = loop.create_future()
                heappush(self._waiting, (own_round, arrival, waiter))
                await waiter
                if self._woken_until is None or loop.time() <= self._woken_until:
                    break
        finally:
            self._owners[owner] -= 1
            if not self._owners[owner]:
                del self._owners[owner]
        self._round = max(self._round, own_round)
        if self._woken_until is None:
            self._woken_until = loop.time() + READ_SECONDS_PER_TURN

    async def run(self, work: Coroutine[Any, Any, T], owner: object = None) -> T:
        """Run a coroutine whose start is a step, as is its continuation after each wait.

        A thousand tasks may wait for the same event, such as the leader's confirmation of their reads.
        Without this, all would continue in the same turn. A cancellation or an error is passed on at once.
        """
        waiting = self.next(owner)
        while True:
            try:
                await waiting
            except BaseException as error:
                resume = partial(work.throw, error)
            else:
                resume = partial(work.send, None)
            try:
                waiting = self._next_after(resume(), owner)
            except StopIteration as end:
                return cast("T", end.value)
            finally:
                del resume  # an error in it would refer to this frame, and keep the request in a cycle

    async def _next_after(self, awaited: object, owner: object) -> None:
        await _suspend(awaited)
        await self.next(owner)

    def _begin_turn(self) -> None:
        loop = asyncio.get_running_loop()
        self._free = self._per_turn
        self._until = loop.time() + READ_SECONDS_PER_TURN
        self._woken_until = None
        while self._waiting and self._free:
            waiter = heappop(self._waiting)[2]
            if not waiter.done():  # a cancelled one needs no step
                waiter.set_result(None)
                self._free -= 1
        if self._free < self._per_turn:
            loop.call_soon(self._begin_turn)


@coroutine
def _suspend(awaited: object) -> Generator[object, None, None]:
    """Pass to the task what a coroutine has yielded: a future, or None for one turn of the loop."""
    yield awaited
