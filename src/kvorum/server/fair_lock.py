"""A lock for long work, for which clients take turns."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final


@final
class FairLock:
    """A lock that ``places`` tasks may hold at a time. A client delays others by one of its waiting tasks.

    Invariant: no place is free while tasks wait.
    """

    def __init__(self, places: int = 1) -> None:
        self._free = places
        self._waiting: Final[dict[object, OrderedDict[asyncio.Future[None], None]]] = {}
        """The waiting tasks by client, in the order of the clients' turns."""

    @asynccontextmanager
    async def held_for(self, client: object) -> AsyncIterator[None]:
        """Wait for the lock, and hold it while the block runs."""
        if self._free:
            self._free -= 1
        else:
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            queue = self._waiting.setdefault(client, OrderedDict())
            queue[turn] = None
            try:
                await turn
            except asyncio.CancelledError:
                if not turn.cancelled():  # the task got the lock just before it was cancelled
                    self._pass_on()
                elif turn in queue:
                    del queue[turn]
                    if not queue:
                        del self._waiting[client]
                raise
        try:
            yield
        finally:
            self._pass_on()

    def _pass_on(self) -> None:
        """Give the place to the next task that still waits, or free it."""
        while self._waiting:
            client = next(iter(self._waiting))
            queue = self._waiting.pop(client)
            turn = queue.popitem(last=False)[0]
            if queue:
                self._waiting[client] = queue  # behind the other clients
            if not turn.done():
                turn.set_result(None)
                return
        self._free += 1
