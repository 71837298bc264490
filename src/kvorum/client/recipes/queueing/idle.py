"""How the idle workers of a queue wait, so that a new item wakes only one of them, and how they are stopped.

Each idle worker has a key with a short lease. The worker with the oldest key watches the queue, and each of
the others watches the key before its own. These keys only save requests: the claims of ``claim.py`` decide
who has an item. So a worker without such a key may always take an item.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import LeaseNotFoundError, NoSpaceError, PermissionDeniedError
from kvorum.client.operations import Delete, Get, Operation, Put
from kvorum.client.recipes.leases import revoke
from kvorum.client.recipes.queueing.search import Search
from kvorum.client.recipes.queueing.tickets import Ticket, ranges
from kvorum.client.recipes.waiting import Wait, is_deletion, now
from kvorum.client.results import KeyValues


@final
class QueueStoppedError(Exception):
    """``stop`` was called, so this object takes no more items from its queue."""


@final
class Stop:
    """Ends the waits of a queue's workers. It uses no lock, so that a signal handler can call it."""

    def __init__(self) -> None:
        self.is_set = False
        self._waits: Final[dict[object, Callable[[], object]]] = {}

    def set(self) -> None:
        """End the present and all later waits. Any thread may call this."""
        self.is_set = True
        for end in self._waits.copy().values():
            with suppress(RuntimeError):  # the loop is closed
                end()

    @asynccontextmanager
    async def waiting(self, seconds: float = 0) -> AsyncIterator[None]:
        """Cancel the block after ``set`` and some more seconds, and raise QueueStoppedError."""

        def expire() -> None:
            if key in self._waits and scope.when() is None and seconds < math.inf:
                scope.reschedule(now() + seconds)

        key = object()  # ``expire`` must not refer to itself, or only the garbage collector frees the task
        end = partial(asyncio.get_running_loop().call_soon_threadsafe, expire)
        try:
            async with asyncio.timeout(None) as scope:
                self._waits[key] = end
                if self.is_set:
                    expire()
                if seconds or not self.is_set:
                    yield
                    return
        except TimeoutError:
            if not scope.expired():
                raise
        finally:
            self._waits.pop(key, None)
        raise QueueStoppedError("`stop` was called for this queue object, so it takes no more items")


@final
class IdleWorker:
    """One worker's wait for an item. It must end with ``leave``."""

    def __init__(self, client: CoreClient, search: Search, wait: Wait) -> None:
        self._client: Final = client
        self._search: Final = search
        self._wait: Final = wait
        self._lease = client.lease(limits.QUEUE_IDLE_TTL)
        self._key = b""
        self._create_revision = 0

    @property
    def leaving(self) -> list[Operation]:
        """What to execute together with taking an item, so that the next worker does not compete for it."""
        return [Delete(self._key)] if self._key else []

    async def free_items(self) -> Sequence[Ticket]:
        """Wait for free items, and return their tickets. A last read confirms an empty result."""
        wait, is_first = self._wait, False
        while True:
            found = await wait.outlast(self._search.free)
            if found.tickets or wait.is_over:
                return found.tickets
            wait.has_worked = self._search.tickets.hints.has_worked = True
            if is_first or not await self._wait_for_turn():
                await self._search.wait_freed(wait, found)
            is_first = True

    async def leave(self, seconds: float) -> None:
        """Revoke the key's lease. With 0 seconds this does not suspend, so it cannot be cancelled."""
        self._key = b""
        await revoke(self._client, self._lease, seconds)

    async def _wait_for_turn(self) -> bool:
        """Wait until this worker should watch the queue. Return whether there was another one before it."""
        wait, has_waited = self._wait, False
        if wait.until - now() <= limits.QUEUE_SHORT_WAIT_SECONDS:
            return False
        with suppress(NoSpaceError, PermissionDeniedError, LeaseNotFoundError):  # then it waits without a key
            while not wait.is_over:
                keys = await wait.outlast(self._position)
                if len(keys) == 1 or not keys[1].lease:  # a copy, as by make-mirror, would never expire
                    break
                has_waited = True
                await wait.change(keys[1].key, keys.revision, wanted=is_deletion)
        return has_waited

    async def _position(self, client: CoreClient) -> KeyValues:
        """Return this worker's key, which is created if necessary, and the one before it."""
        if self._key:
            (keys,) = await ranges(client, self._last_two(self._create_revision))
            if keys and keys[0].key == self._key:
                return keys
        await self.leave(0)
        self._lease = client.lease(limits.QUEUE_IDLE_TTL)
        await self._lease.grant()
        key = self._search.tickets.key("idle", f"{self._lease.id:x}")
        (keys,) = await ranges(client, Put(key, "", self._lease), self._last_two(0))
        self._key, self._create_revision = key, keys[0].create_revision
        return keys

    def _last_two(self, revision: int) -> Get:
        keys = self._search.tickets.keys("idle")
        return Get(keys, limit=2, sort_by="create_revision", descending=True, max_create_revision=revision)
