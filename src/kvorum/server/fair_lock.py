"""A lock for long work, for which clients take turns."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final

from kvorum.base.round_robin import RoundRobin


@final
class FairLock:
    """A lock that ``places`` tasks may hold at a time. A client delays others by one of its waiting tasks.

    Invariant: no place is free while tasks wait.
    """

    def __init__(self, places: int = 1) -> None:
        self._free = places
        self.waiting: Final[RoundRobin[asyncio.Future[None]]] = RoundRobin()

    @asynccontextmanager
    async def held_for(self, client: object) -> AsyncIterator[None]:
        if self._free:
            self._free -= 1
        else:
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.waiting.add(client, turn)
            try:
                await turn
            except asyncio.CancelledError:
                if not turn.cancelled():  # the task got the lock just before it was cancelled
                    self._pass_on()
                self.waiting.remove(client, turn)
                raise
        try:
            yield
        finally:
            self._pass_on()

    def _pass_on(self) -> None:
        while self.waiting.queues:
            _, turn = self.waiting.pop()
            if not turn.done():
                turn.set_result(None)
                return
        self._free += 1
