"""How the idle workers of a queue wait, so that a new item wakes only one of them.

Each idle worker has a key with a short lease. The worker with the oldest key watches the queue, and each of
the others watches the key before its own. These keys only save requests: the claims of ``items.py`` decide
who has an item. So a worker without such a key may always take an item.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import LeaseNotFoundError, NoSpaceError, PermissionDeniedError
from kvorum.client.keys import prefix
from kvorum.client.operations import Delete, Get, Operation, Put
from kvorum.client.recipes.items import Items, ranges
from kvorum.client.recipes.leases import revoke
from kvorum.client.recipes.waiting import Wait, is_deletion, now
from kvorum.client.results import KeyValues

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class IdleWorker:
    """One worker's wait for an item. It must end with ``leave``."""

    def __init__(self, client: "AsyncClient", items: Items, wait: Wait) -> None:
        self._client: Final = client
        self._items: Final = items
        self._wait: Final = wait
        self._lease = client.lease(limits.QUEUE_IDLE_TTL)
        self._key = b""
        self._create_revision = 0

    @property
    def leaving(self) -> list[Operation]:
        """What to execute together with taking an item, so that the next worker does not compete for it."""
        return [Delete(self._key)] if self._key else []

    async def free_items(self) -> Sequence[bytes]:
        """Wait for free items, and return their keys. A last read confirms an empty result."""
        wait, is_first = self._wait, False
        while True:
            items, revision = await wait.outlast(self._items.free)
            if items or wait.is_over:
                return items
            if is_first or not await self._wait_for_turn():
                await self._items.wait_freed(wait, revision)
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

    async def _position(self, client: "AsyncClient") -> KeyValues:
        """Return this worker's key, which is created if necessary, and the one before it."""
        if self._key:
            (keys,) = await ranges(client, self._last_two(self._create_revision))
            if keys and keys[0].key == self._key:
                return keys
        await self.leave(0)
        self._lease = client.lease(limits.QUEUE_IDLE_TTL)
        await self._lease.grant()
        key = self._items.idle + b"%x" % self._lease.id
        (keys,) = await ranges(client, Put(key, "", self._lease), self._last_two(0))
        self._key, self._create_revision = key, keys[0].create_revision
        return keys

    def _last_two(self, revision: int) -> Get:
        keys = prefix(self._items.idle)
        return Get(keys, limit=2, sort_by="create_revision", descending=True, max_create_revision=revision)
