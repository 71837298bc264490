"""Counts and lists of a queue's items. A ticket whose data key is gone is not an item, and is removed."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Final, final

from kvorum.client.core import CoreClient
from kvorum.client.errors import CompactedError, PermissionDeniedError
from kvorum.client.operations import Get, Txn, missing
from kvorum.client.recipes.queueing.search import Search
from kvorum.client.recipes.queueing.tickets import CLAIM, Ticket, Tickets, batches, ranges
from kvorum.client.results import KeyValue

_RESTING: Final = ("ready", "later", "failed")


@final
@dataclass(frozen=True, slots=True)
class QueueCounts:
    """The number of a queue's items in each state, at one revision."""

    waiting: int
    """Items that a worker can take now."""
    delayed: int
    """Items that wait for the end of their ``delay``, or for their next attempt."""
    running: int
    """Items that a worker has."""
    failed: int
    """Items that are set aside."""


async def counts(client: CoreClient, search: Search) -> QueueCounts:
    """Count the items. That reads their keys only if a program has deleted some, or there are old ones."""
    with suppress(CompactedError):
        return await _counts(client, search)
    return await _counts(client, search)


async def _counts(client: CoreClient, search: Search) -> QueueCounts:
    tickets, old = search.tickets, search.old
    counted = (old.items, old.aside, *map(tickets.keys, ("data", *_RESTING)))
    reads = [Get(search.clock.key), Get(tickets.keys("running")), *(Get(k, count_only=True) for k in counted)]
    clocks, running, old_items, old_aside, data, *resting = await ranges(client, *reads)
    revision, claims = running.revision, {kv.key for kv in running}
    found = Counter({kind: result.total for kind, result in zip(_RESTING, resting, strict=True)})
    taken = await _with_data(client, tickets, tickets.parse(running), revision, keys_only=True)
    due = tickets.due(await search.clock.peek(client, clocks[0]) if clocks else 0)
    if data.total == found.total() + len(taken):
        overdue = await client.count(due, revision=revision) if found["later"] else 0
    else:
        names = client.scan(tickets.keys("data"), revision=revision, keys_only=True)
        items, overdue = {tickets.item_of(kv.key) async for kv in names}, 0
        for kind in _RESTING:
            listed = tickets.parse([kv async for kv in client.scan(tickets.keys(kind), revision=revision)])
            alive = [ticket for ticket in listed if ticket.item in items]
            found[kind] = len(alive)
            overdue += sum(due.start <= ticket.key < due.end for ticket in alive)
            await _remove(client, tickets, [ticket for ticket in listed if ticket.item not in items])
    found.update("running" if ticket.key + CLAIM in claims else "ready" for ticket in taken)
    if old_items.total or old_aside.total:
        found.update(await old.counts(client, revision))
    return QueueCounts(found["ready"] + overdue, found["later"] - overdue, found["running"], found["failed"])


async def failed(client: CoreClient, search: Search) -> list[KeyValue]:
    """Return the items that are set aside, in the order of the queue."""
    tickets = search.tickets
    listed = tickets.parse([kv async for kv in client.scan(tickets.keys("failed"))])
    items = await _with_data(client, tickets, sorted(listed, key=attrgetter("order")))
    await _remove(client, tickets, [ticket for ticket in listed if ticket not in items])
    return [*await search.old.failed(client), *items.values()]


async def _with_data(
    client: CoreClient,
    tickets: Tickets,
    listed: Sequence[Ticket],
    revision: int = 0,
    *,
    keys_only: bool = False,
) -> dict[Ticket, KeyValue]:
    items = {}
    for batch in batches(listed):
        reads = [Get(tickets.key("data", one.item), revision=revision, keys_only=keys_only) for one in batch]
        found = await ranges(client, *reads)
        items.update({ticket: data[0] for ticket, data in zip(batch, found, strict=True) if data})
    return items


async def _remove(client: CoreClient, tickets: Tickets, unused: Sequence[Ticket]) -> None:
    async def remove(batch: Sequence[Ticket], id_lease: int) -> None:
        each = []
        for one in batch:
            was_discarded = one.key == tickets.key("failed", one.item)  # then its ID is free at once
            writes = tickets.ending(one, 0 if was_discarded else id_lease)
            each.append(Txn([one.unchanged, missing(tickets.key("data", one.item))], writes))
        await client.txn(then=each)

    with suppress(PermissionDeniedError):  # the user may only read
        for batch in batches(unused):
            await tickets.end(client, batch, partial(remove, batch))
