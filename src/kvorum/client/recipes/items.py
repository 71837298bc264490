"""The keys of a queue.

    <name>/items/<priority>-<revision>-<random>     the items, in their order
    <name>/taken/<priority>-<revision>-<random>     one for each item that a worker has, with the worker's
                                                    lease, or that is delayed, with a lease that expires
    <name>/aside/<priority>-<revision>-<random>     the items that have used up their attempts

A worker counts an attempt by raising the item's version. So there is no counter that could outlive an item.

The revision in a key is one that the store had before the put. So an item comes after all items whose put had
returned by then, whatever the clocks of the machines say, and workers find the first item without sorting.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import RequestTooLargeError
from kvorum.client.keys import KeyRange, Text, encode, prefix
from kvorum.client.operations import (
    Comparison,
    Delete,
    Get,
    Operation,
    Put,
    Txn,
    exists,
    missing,
    mod_revision,
)
from kvorum.client.recipes.waiting import Wait, shown
from kvorum.client.results import KeyValue, KeyValues, TxnResult
from kvorum.client.watch import Event

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient

_MIDDLE: Final = 2**31
"""Added to priorities, so that negative ones sort before positive ones."""


@final
class Items:
    """The items of a queue, and which of them workers have."""

    def __init__(self, client: "AsyncClient", name: Text) -> None:
        self._client: Final = client
        self._all: Final = encode(name) + b"/"
        self._taken: Final = self._all + b"taken/"
        self.prefix: Final = self._all + b"items/"
        self.aside: Final = self._all + b"aside/"
        self.name: Final = shown(name)
        self.subject: Final = f"the queue {self.name}"

    def claim(self, item: bytes) -> bytes:
        """Return the key that a worker creates to have an item."""
        return self._taken + item.removeprefix(self.prefix)

    async def put(self, value: Text, priority: int) -> None:
        """Add an item."""
        if not -_MIDDLE <= priority < _MIDDLE:
            raise ValueError("the priority must have 32 bits")
        revision = (await self._client.range(self.prefix)).revision
        name = f"{priority + _MIDDLE:08x}-{revision:016x}-{os.urandom(4).hex()}"
        await self._client.put(self.prefix + name.encode(), value)

    async def set_aside(self, client: "AsyncClient", item: KeyValue, when: Sequence[Comparison]) -> bool:
        """Move an item out of the queue, if the conditions are true."""
        return await _move(client, item, self.aside + item.key.removeprefix(self.prefix), when)

    async def retry(self, item: KeyValue) -> bool:
        """Move an item back into the queue, if it is still set aside."""
        if not item.key.startswith(self.aside):
            raise ValueError(f"{shown(item.key)} is not a failed item of {self.subject}")
        key = self.prefix + item.key.removeprefix(self.aside)
        return await _move(self._client, item, key, [mod_revision(item.key) == item.mod_revision])

    async def free(self, wait: Wait) -> Sequence[bytes]:
        """Return the keys of the first items that no worker has. Wait for one, if necessary."""
        while True:
            items, revision = await wait.outlast(self._free)
            if items or wait.is_over:
                return items
            await wait.change(prefix(self._all), revision, wanted=self._is_freed())

    async def take(
        self, client: "AsyncClient", items: Sequence[bytes], write: Callable[[bytes], Operation]
    ) -> KeyValue | None:
        """Return the first of some items that is still free, and execute ``write`` for it.

        One transaction tries them all. So several workers that have read the same items get one each.
        """
        choice: Sequence[Operation] = ()
        for item in reversed(items):
            when = [exists(item), missing(self.claim(item))]
            choice = [Txn(when, [Get(item), write(item)], choice)]
        found = await client.txn(then=choice)
        while found.results and isinstance(found.results[0], TxnResult):
            found = found.results[0]
        if not found.results:
            return None
        assert isinstance(found.results[0], KeyValues)
        return found.results[0][0]

    async def _free(self, client: "AsyncClient") -> tuple[Sequence[bytes], int]:
        """Return free items, and a revision. If all items are taken, only later changes can free one."""
        start, end = prefix(self.prefix)
        first_revision, limit = 0, limits.QUEUE_PAGE_ITEMS
        while True:
            items, claims = await asyncio.gather(
                client.range(KeyRange(start, end), limit=limit, keys_only=True),
                client.range(prefix(self._taken), keys_only=True),
            )
            first_revision = first_revision or min(items.revision, claims.revision)
            taken = {kv.key for kv in claims}
            free = [kv.key for kv in items if self.claim(kv.key) not in taken]
            if free or not items.more:
                return free[: limits.QUEUE_CANDIDATES], first_revision
            start = items[-1].key + b"\0"
            limit = len(taken) + limits.QUEUE_PAGE_ITEMS  # thousands may be delayed

    def _is_freed(self) -> Callable[[Event], bool]:
        """Return a function that tells whether an event frees an item: a new one, or one whose worker ended.

        The end of a job deletes first the item, and then the worker's claim. That frees nothing.
        """
        finished = b""

        def is_freed(event: Event) -> bool:
            nonlocal finished
            if event.key.startswith(self._taken):
                return event.deleted and event.key != finished
            if not event.key.startswith(self.prefix):
                return False
            if event.deleted:
                finished = self.claim(event.key)
            return not event.deleted and event.kv.version == 1  # a higher one counts an attempt

        return is_freed


async def _move(client: "AsyncClient", item: KeyValue, key: bytes, when: Sequence[Comparison]) -> bool:
    """Give an item another key. One that only just fits into a put is copied, so a crash may leave both."""
    try:
        return bool(await client.txn(when, [Put(key, item.value), Delete(item.key)]))
    except RequestTooLargeError:
        if not await client.txn(when):
            return False
    await client.put(key, item.value)
    await client.txn([mod_revision(item.key) == item.mod_revision], [Delete(item.key)])
    return True
