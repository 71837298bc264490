"""The keys of a queue.

    <name>/items/<id>                       the items, in their order: <id> is <priority>-<revision>-<random>
    <name>/items/~<due>-<attempts>-<id>     postponed items, which have failed and sort after all others
    <name>/taken/<rest of the item's key>   a claim for each item that a worker has, with the worker's lease,
                                            or that is delayed, with a lease that expires
    <name>/aside/<id>                       the items that have used up their attempts
    <name>/.errors/<id>                     their last errors
    <name>/taken/.attempts/<id>             the earlier attempts at an item that is being retried
    <name>/.idle/<lease>                    the workers that wait: see ``idle.py``

An item is free if it has no claim. Only the worker that has the claim moves an item, and one transaction
moves both. Workers of earlier releases follow the same rule, and treat a postponed item like any other.

A postponed item returns to its first key for each attempt, because programs use that key to recognize a
repetition. <due> comes from the worker's clock, but only sorts the items: the lease ends the delay.

A worker counts an attempt by raising the item's version. A move resets the version, so it records the count.
Such a record, like an error, is ignored if it is older than the item's key.

The revision in a key is one that the store had before the put. So an item comes after all items whose put had
returned by then, whatever the clocks of the machines say, and workers find the first item without sorting.
"""

import asyncio
import os
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import PermissionDeniedError, RequestTooLargeError
from kvorum.client.keys import KeyRange, Text, encode, prefix
from kvorum.client.operations import (
    Comparison,
    Delete,
    Get,
    Operation,
    Put,
    Txn,
    exists,
    lease_of,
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
_TXN_OPERATIONS: Final = 32
"""The smallest ``--max-txn-ops`` that a queue supports. It applies to all nested levels together."""
_POSTPONED: Final = re.compile(rb"~[0-9a-f]+-([0-9]+)-(.+)")


@final
class Items:
    """The items of a queue, and which of them workers have."""

    def __init__(self, client: "AsyncClient", name: Text) -> None:
        self._client: Final = client
        self._all: Final = encode(name) + b"/"
        self._taken: Final = self._all + b"taken/"
        self.prefix: Final = self._all + b"items/"
        self.aside: Final = self._all + b"aside/"
        self.idle: Final = self._all + b".idle/"
        self._errors: Final = self._all + b".errors/"
        self._counters: Final = self._taken + b".attempts/"  # every worker has the permission for claims
        self.name: Final = shown(name)
        self.subject: Final = f"the queue {self.name}"

    def claim(self, item: bytes) -> bytes:
        """Return the key that a worker creates to have an item."""
        return self._taken + item.removeprefix(self.prefix)

    def held(self, item: bytes, lease: int) -> list[Comparison]:
        """Return the conditions that an item exists, and that the worker with this lease has it."""
        return [lease_of(self.claim(item)) == lease, exists(item)]

    def first_key(self, item: bytes) -> bytes:
        """Return the key with which an item was added."""
        return self.prefix + self._parse(item)[0]

    def counter(self, item: bytes) -> bytes:
        """Return the key that has the number of attempts before an item was brought back."""
        return self._counters + self._parse(item)[0]

    def attempts(self, item: KeyValue, counter: KeyValue | None = None) -> int:
        """Return how many attempts at an item were counted."""
        if counter is not None and counter.mod_revision >= item.create_revision:
            return int(counter.value) + item.version - 1
        return self._parse(item.key)[1] + item.version - 1

    def deletion(self, item: bytes) -> list[Operation]:
        """Return the operations that delete an item."""
        return [Delete(item), Delete(self.counter(item))]

    async def put(self, value: Text, priority: int) -> None:
        """Add an item."""
        if not -_MIDDLE <= priority < _MIDDLE:
            raise ValueError("the priority must have 32 bits")
        revision = (await self._client.range(self.prefix)).revision
        name = f"{priority + _MIDDLE:08x}-{revision:016x}-{os.urandom(4).hex()}"
        await self._client.put(self.prefix + name.encode(), value)

    async def postpone(
        self, client: "AsyncClient", item: KeyValue, lease: int, *, attempts: int, seconds: int, delay: int
    ) -> bytes | None:
        """Move an item behind the others, if the worker with ``lease`` has it. Return its key then.

        ``delay`` is a lease that expires after ``seconds``, or 0. An item that is too large for a transaction
        is delayed in its place, because two workers could get it while it is copied.
        """
        due = int((time.time() + seconds) * 1e6)
        key = self.prefix + b"~%016x-%d-%b" % (due, attempts, self._parse(item.key)[0])
        claim = [Put(self.claim(key), "", delay)] if delay else []
        move = [*claim, Put(key, item.value), *self.deletion(item.key), Delete(self.claim(item.key))]
        with suppress(RequestTooLargeError):
            if await client.txn(self._unchanged(item, lease), move):
                return key
        in_place = [Put(self.claim(item.key), "", delay)]
        return item.key if delay and await client.txn(self.held(item.key, lease), in_place) else None

    async def bring_back(self, client: "AsyncClient", item: KeyValue, lease: int) -> KeyValue | None:
        """Give a claimed item its first key, if possible. Return None if it was changed or the claim lost."""
        key = self.first_key(item.key)
        if key == item.key:
            return item
        move = [
            Put(self.claim(key), "", lease),
            Put(key, item.value),
            Put(self.counter(key), str(self.attempts(item))),
            Delete(item.key),
            Delete(self.claim(item.key)),
        ]
        try:
            done = await client.txn(
                self._unchanged(item, lease), [Txn([missing(key), missing(self.claim(key))], move)]
            )
        except RequestTooLargeError:
            return item
        if not done:
            return None
        return KeyValue(key, item.value, done.revision, done.revision, 1, 0) if done.results[0] else item

    async def set_aside(self, client: "AsyncClient", item: KeyValue, lease: int, error: str) -> bool:
        """Move an item out of the queue, if the worker with this lease has it."""
        key = self.aside + self._parse(item.key)[0]
        text = error.encode(errors="backslashreplace")[: limits.QUEUE_ERROR_BYTES]
        when, also = self._unchanged(item, lease), [Delete(self.counter(key))]
        with suppress(PermissionDeniedError):  # a role may cover only the items, the claims and ``aside``
            return await _move(client, item, key, when, [Put(self._error(key), text), *also])
        return await _move(client, item, key, when, also)

    async def failed(self) -> list[KeyValue]:
        """Return the items that are set aside, and delete the errors of those that were discarded."""
        items = [item async for item in self._client.scan(prefix(self.aside))]
        needed = {self._error(item.key) for item in items}
        with suppress(PermissionDeniedError):  # the user may only read
            unused = [
                Txn([missing(self.aside + error.key.removeprefix(self._errors))], [Delete(error.key)])
                async for error in self._client.scan(prefix(self._errors), keys_only=True)
                if error.key not in needed
            ]
            for start in range(0, len(unused), limits.QUEUE_CANDIDATES):
                await self._client.txn(then=unused[start : start + limits.QUEUE_CANDIDATES])
        return items

    async def last_error(self, item: KeyValue) -> str | None:
        """Return the error with which an item was set aside, if it is recorded."""
        error = await self._client.get(self._error(item.key))
        if error is None or error.mod_revision < item.create_revision:
            return None
        return error.value.decode(errors="ignore")  # the limit may have split the last character

    async def retry(self, item: KeyValue) -> bool:
        """Move an item back into the queue, if it is still set aside."""
        also = [Delete(self._error(item.key))]
        when = [mod_revision(item.key) == item.mod_revision]
        with suppress(PermissionDeniedError):
            return await _move(self._client, item, self.first_key(item.key), when, also)
        return await _move(self._client, item, self.first_key(item.key), when, ())

    async def free(self, client: "AsyncClient") -> tuple[Sequence[bytes], int]:
        """Return the first free items, and a revision. If there are none, only later changes can free one."""
        items, revision = await self._free_in_place(client)
        return (items or await self._free_postponed(client))[: limits.QUEUE_CANDIDATES], revision

    async def wait_freed(self, wait: Wait, revision: int) -> None:
        """Wait until an item may have become free after a revision."""
        await wait.change(prefix(self._all), revision, wanted=self._is_freed())

    async def take(
        self, client: "AsyncClient", items: Sequence[bytes], write: Callable[[bytes], Sequence[Operation]]
    ) -> KeyValue | None:
        """Return the first of some items that is still free, and execute ``write`` for it.

        One transaction tries them all. So several workers that have read the same items get one each.
        """
        choice: Sequence[Operation] = ()
        depth = (_TXN_OPERATIONS - 1) // (1 + len(write(items[0])))
        for item in reversed(items[:depth]):
            when = [exists(item), missing(self.claim(item))]
            choice = [Txn(when, [Get(item), *write(item)], choice)]
        found = await client.txn(then=choice)
        while found.results and isinstance(found.results[0], TxnResult):
            found = found.results[0]
        if not found.results:
            return None
        assert isinstance(found.results[0], KeyValues)
        return found.results[0][0]

    def _parse(self, item: bytes) -> tuple[bytes, int]:
        """Return the ID and the number of attempts in an item's key."""
        rest = item.removeprefix(self.aside if item.startswith(self.aside) else self.prefix)
        found = _POSTPONED.fullmatch(rest)
        return (found[2], int(found[1])) if found else (rest, 0)

    def _error(self, item: bytes) -> bytes:
        if not item.startswith(self.aside):
            raise ValueError(f"{shown(item)} is not a failed item of {self.subject}")
        return self._errors + item.removeprefix(self.aside)

    def _unchanged(self, item: KeyValue, lease: int) -> list[Comparison]:
        return [lease_of(self.claim(item.key)) == lease, mod_revision(item.key) == item.mod_revision]

    async def _free_in_place(self, client: "AsyncClient") -> tuple[Sequence[bytes], int]:
        """Return free items that are not postponed, and the revision of the first read."""
        start, end = self.prefix, self.prefix + b"~"
        first_revision, limit = 0, limits.QUEUE_PAGE_ITEMS
        while True:
            items, claims = await asyncio.gather(
                client.range(KeyRange(start, end), limit=limit, keys_only=True),
                client.range(KeyRange(self._taken, self.claim(end)), keys_only=True),
            )
            first_revision = first_revision or min(items.revision, claims.revision)
            taken = {kv.key for kv in claims}
            free = [kv.key for kv in items if self.claim(kv.key) not in taken]
            if free or not items.more:
                return free, first_revision
            start = items[-1].key + b"\0"
            limit = len(taken) + limits.QUEUE_PAGE_ITEMS  # older workers may have delayed thousands in place

    async def _free_postponed(self, client: "AsyncClient") -> Sequence[bytes]:
        """Return postponed items whose delay has ended.

        They are normally the first ones. Clocks differ and elections prolong leases, so the search continues
        until the items are not yet due, and the numbers of remaining items and claims are equal.
        """
        start, end = self.prefix + b"~", prefix(self.prefix).end
        limit = 1
        while True:
            items, claims = await ranges(
                client,
                Get(KeyRange(start, end), limit=limit, keys_only=True),
                Get(KeyRange(self.claim(start), prefix(self._taken).end), limit=limit, keys_only=True),
            )
            if limit == 1 and items.total - claims.total > 1:  # concurrent workers need several candidates
                limit = min(items.total - claims.total, limits.QUEUE_CANDIDATES)
                continue
            taken = {kv.key for kv in claims}
            known = [kv.key for kv in items if not claims.more or self.claim(kv.key) <= claims[-1].key]
            if free := [key for key in known if self.claim(key) not in taken]:
                return free
            are_paired = items.total == claims.total and len(known) == len(claims)
            now = self.prefix + b"~%016x" % int(time.time() * 1e6)
            if len(known) == items.total or (are_paired and known[-1] > now):
                return []
            start = known[-1] + b"\0" if known else items[0].key
            limit *= 4

    def _is_freed(self) -> Callable[[Event], bool]:
        """Return a function that tells whether an event frees an item: a new one, or one whose worker ended.

        The end of a job deletes first the item, and then the worker's claim. That frees nothing. Neither does
        a move that creates first the claim, and then the item.
        """
        finished = claimed = b""

        def is_freed(event: Event) -> bool:
            nonlocal finished, claimed
            if event.key.startswith(self._counters):
                return False
            if event.key.startswith(self._taken):
                claimed = b"" if event.deleted else event.key
                if claimed == finished:
                    finished = b""
                return event.deleted and event.key != finished
            if not event.key.startswith(self.prefix):
                return False
            if event.deleted:
                finished = self.claim(event.key)
                return False
            finished = b""  # it may be the same item again, which the end of its claim will free
            return event.kv.version == 1 and self.claim(event.key) != claimed  # others count an attempt

        return is_freed


async def ranges(client: "AsyncClient", *operations: Operation) -> list[KeyValues]:
    """Execute operations in one transaction, and return what they have read."""
    done = await client.txn(then=operations)
    found = [result for result in done.results if isinstance(result, KeyValues)]
    return [KeyValues(result, result.total, result.more, done.revision) for result in found]


async def _move(
    client: "AsyncClient", item: KeyValue, key: bytes, when: Sequence[Comparison], also: Sequence[Operation]
) -> bool:
    """Give an item another key. One that only just fits into a put is copied, so a crash may leave both."""
    try:
        return bool(await client.txn(when, [Put(key, item.value), Delete(item.key), *also]))
    except RequestTooLargeError:
        if not await client.txn(when):
            return False
    await client.put(key, item.value)
    await client.txn([mod_revision(item.key) == item.mod_revision], [Delete(item.key), *also])
    return True
