"""The items that release 0.3.0 and earlier ones have stored, below ``<name>/``.

    items/<order>                       an item
    items/~<due>-<attempts>-<order>     an item that has failed before
    taken/<rest of the item's key>      exists while an old worker has the item, or it is delayed
    taken/.attempts/<order>             earlier attempts, to which the item's version adds
    aside/<order>, .errors/<order>      an item that is set aside, and its error

When such an item is free and has its turn, one transaction deletes it and creates a new item. So old workers
can run beside new ones.
"""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.keys import KeyRange
from kvorum.client.operations import Comparison, Delete, Get, Operation, missing, mod_revision
from kvorum.client.recipes.queueing.tickets import ORDER, Ticket, Tickets, item_name, ranges
from kvorum.client.results import KeyValue
from kvorum.client.transport.renewals import clock

_KEY: Final = re.compile(f"(items|taken|aside)/(?:~[0-9a-f]+-([0-9]+)-)?({ORDER})".encode())


@final
class OldItems:
    """The old items of one queue. Their tickets are not stored, and have an empty ``item``."""

    def __init__(self, tickets: Tickets) -> None:
        self._tickets: Final = tickets
        self._all: Final = tickets.all
        self.items: Final = KeyRange(self._all + b"items/0", self._all + b"items/\x7f")
        self.aside: Final = KeyRange(self._all + b"aside/0", self._all + b"aside/g")

    def kind(self, key: bytes) -> bytes:
        """Return ``items``, ``taken`` or ``aside``, or nothing for a key that the queue has not written."""
        found = key.startswith(self._all) and _KEY.fullmatch(key, len(self._all))
        return found[1] if found else b""

    def ticket(self, item: KeyValue) -> Ticket:
        """Return a ticket for an old item."""
        found = _KEY.fullmatch(item.key, len(self._all))
        assert found is not None
        return Ticket("", found[3].decode(), int(found[2] or 0), key=item.key, revision=item.mod_revision)

    async def free(self, client: CoreClient, total: int) -> list[Ticket]:
        """Return the first free items of both kinds. ``total`` is the number of keys in ``items``."""
        hints, free, has_own = self._tickets.hints, [], False
        if not total or (total == hints.foreign_keys[0] and clock() < hints.foreign_keys[1]):
            return []
        middle = self._all + b"items/~"
        for start, end in ((self.items.start, middle), (middle, self.items.end)):
            after, limit = start, limits.QUEUE_PAGE_ITEMS
            while True:
                items, claims = await ranges(
                    client,
                    Get(KeyRange(after, end), limit=limit, keys_only=True),
                    Get(KeyRange(self._claim(after), self._claim(end)), limit=limit, keys_only=True),
                )
                own, taken = [kv for kv in items if self.kind(kv.key)], {kv.key for kv in claims}
                found = [self.ticket(kv) for kv in own if self._claim(kv.key) not in taken]
                has_own = has_own or bool(own)
                if claims.more and any(self._claim(ticket.key) > claims[-1].key for ticket in found):
                    limit *= 2  # claims without items have filled the page
                    continue
                free += found[: limits.QUEUE_CANDIDATES]
                if found or not items.more or (start == middle and items.total == claims.total):
                    break
                after, limit = items[-1].key + b"\0", limits.PAGE_KEYS
        hints.foreign_keys = (0, 0.0) if has_own else (total, clock() + limits.POLL_SECONDS)
        return free

    def taking(self, ticket: Ticket) -> tuple[list[Comparison], list[Operation]]:
        """Return the conditions and the writes that delete an item if it is free."""
        when = [ticket.unchanged, missing(self._claim(ticket.key))]
        return when, [Delete(ticket.key), Delete(self._counter(ticket))]

    async def convert(self, client: CoreClient, ticket: Ticket) -> None:
        """Replace an item by a new one with the same place and attempts, if it is still free."""
        items, counters = await ranges(client, Get(ticket.key), Get(self._counter(ticket)))
        for item in items:
            counted = [int(kv.value) for kv in counters if kv.mod_revision >= item.create_revision]
            attempts = (counted[0] if counted else ticket.attempts) + item.version - 1
            when, then = self.taking(self.ticket(item))
            await self._replace(client, item, attempts, when, then)

    async def counts(self, client: CoreClient, revision: int) -> Counter[str]:
        """Return the number of items in each state."""
        claims = KeyRange(self._claim(self.items.start), self._claim(self.items.end))
        taken = {kv.key async for kv in client.scan(claims, revision=revision, keys_only=True)}
        counts: Counter[str] = Counter()
        for keys in (self.items, self.aside):
            async for kv in client.scan(keys, revision=revision, keys_only=True):
                if self.kind(kv.key):
                    counts[self._state(kv.key, is_taken=self._claim(kv.key) in taken)] += 1
        return counts

    async def state(self, client: CoreClient, item: KeyValue) -> str:
        """Return under which name ``counts`` has an item."""
        return self._state(item.key, is_taken=await client.get(self._claim(item.key)) is not None)

    def _state(self, key: bytes, *, is_taken: bool) -> str:
        if self.kind(key) == b"aside":
            return "failed"
        return "ready" if not is_taken else "later" if key.startswith(self._all + b"items/~") else "running"

    async def failed(self, client: CoreClient) -> list[KeyValue]:
        """Return the items that are set aside."""
        return [kv async for kv in client.scan(self.aside) if self.kind(kv.key)]

    async def last_error(self, client: CoreClient, item: KeyValue) -> str | None:
        """Return the error with which an item was set aside, if it is recorded."""
        error = await client.get(self._error(item))
        if error is None or error.mod_revision < item.create_revision:
            return None
        return error.value.decode(errors="ignore")  # the limit may have split the last character

    async def retry(self, client: CoreClient, item: KeyValue) -> bool:
        """Replace an item by a new one, if it is still set aside."""
        when = [mod_revision(item.key) == item.mod_revision]
        return await self._replace(client, item, 0, when, [Delete(item.key), Delete(self._error(item))])

    async def _replace(
        self,
        client: CoreClient,
        item: KeyValue,
        attempts: int,
        when: list[Comparison],
        then: Sequence[Operation],
    ) -> bool:
        new = Ticket(item_name(), self.ticket(item).order, attempts)
        return await self._tickets.add(client, new.item, item.value, when, [self._tickets.ready(new), *then])

    def _claim(self, key: bytes) -> bytes:
        return self._all + b"taken/" + key.removeprefix(self._all + b"items/")

    def _counter(self, ticket: Ticket) -> bytes:
        return self._all + b"taken/.attempts/" + ticket.order.encode()

    def _error(self, item: KeyValue) -> bytes:
        return self._all + b".errors/" + self.ticket(item).order.encode()
