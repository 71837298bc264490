"""Lists a queue's items in pages, and removes one by its ID."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.keys import KeyRange
from kvorum.client.operations import Delete, Get, exists, missing
from kvorum.client.recipes.queueing.search import Search
from kvorum.client.recipes.queueing.tickets import CLAIM, Ticket, Tickets, batches, id_text, ranges
from kvorum.client.results import KeyValue, KeyValues

type State = Literal["waiting", "delayed", "running", "failed"]
_OLD_STATES: Final = {"ready": "waiting", "later": "delayed"}


@final
@dataclass(frozen=True, slots=True)
class QueuedItem:
    """An item in a page of a queue's ``items``."""

    item: KeyValue
    """The value, and the key that holds it."""
    id: str | None
    """The ID with which it was put."""
    attempts: int
    """How many attempts have begun."""
    error: str
    """Why a failed item was set aside."""
    position: str = field(repr=False)
    """Pass this as ``after`` for the next page."""


async def items(client: CoreClient, search: Search, state: State, limit: int, after: str) -> list[QueuedItem]:
    """Return the items of a state, in the order of their tickets' keys."""
    tickets, old, found = search.tickets, search.old, list[QueuedItem]()
    stored = await client.get(search.clock.key)
    due = tickets.due(await search.clock.peek(client, stored) if stored else 0)
    places = {
        "waiting": (due, tickets.keys("ready"), tickets.keys("running"), old.items),
        "delayed": (KeyRange(due.end, tickets.keys("later").end), old.items),
        "running": (tickets.keys("running"), old.items),
        "failed": (tickets.keys("failed"), old.aside),
    }
    if state not in places:
        raise ValueError(f"the state is one of {', '.join(places)}, not {state!r}")
    for keys in places[state]:
        start, has_more = max(keys.start, tickets.all + after.encode() + b"\0"), True
        while has_more and start < keys.end and len(found) < limit:
            page = await client.range(KeyRange(start, keys.end), limit=limits.QUEUE_PAGE_ITEMS)
            if keys in (old.items, old.aside):
                found += await _old_items(client, search, state, page)
            else:
                found += await _new_items(client, tickets, state, page, limit - len(found))
            start, has_more = page[-1].key + b"\0" if page else start, page.more
    return found[:limit]


async def _new_items(
    client: CoreClient, tickets: Tickets, state: State, page: KeyValues, limit: int
) -> list[QueuedItem]:
    listed, found = tickets.parse(page), list[QueuedItem]()
    if listed and listed[0].key.startswith(tickets.key("running", "")):  # one without its claim is free again
        claims = await client.range(
            KeyRange(listed[0].key, listed[-1].key + CLAIM + b"\0"), revision=page.revision
        )
        held = {kv.key for kv in claims}
        listed = [one for one in listed if (one.key + CLAIM in held) == (state == "running")]
    for batch in batches(listed):
        if len(found) >= limit:
            break
        keys = (tickets.key(kind, one.item) for one in batch for kind in ("data", "ids"))
        reads = await ranges(client, *(Get(key, revision=page.revision) for key in keys))
        for one, data, ids in zip(batch, reads[::2], reads[1::2], strict=True):
            item_id = id_text(ids[0].value) if ids else None
            found += (
                QueuedItem(kv, item_id, one.attempts, one.error, _position(tickets, one.key)) for kv in data
            )
    return found


async def _old_items(
    client: CoreClient, search: Search, state: State, page: Sequence[KeyValue]
) -> list[QueuedItem]:
    old, found = search.old, []
    for kv in (kv for kv in page if old.kind(kv.key)):
        stored = await old.state(client, kv)
        if _OLD_STATES.get(stored, stored) == state:
            error = await old.last_error(client, kv) if state == "failed" else None
            found.append(
                QueuedItem(kv, None, old.ticket(kv).attempts, error or "", _position(search.tickets, kv.key))
            )
    return found


def _position(tickets: Tickets, key: bytes) -> str:
    return key.removeprefix(tickets.all).decode()


async def cancel(client: CoreClient, tickets: Tickets, item: str) -> bool:
    """Remove an item that no worker has. Its ticket goes too, or it would serve a new item with that ID."""
    data, known = tickets.key("data", item), tickets.key("ids", item)
    while found := await client.range(data, keys_only=True):
        if (ticket := await _ticket_of(client, tickets, item, found.revision)) is None:
            return False
        claim = ticket.key + CLAIM
        when = [ticket.unchanged, exists(data), missing(claim)]
        done = await client.txn(when, [Delete(data), Delete(ticket.key), Delete(known)], [Get(claim)])
        if done or done.results[0]:
            return bool(done)
    return False


async def _ticket_of(client: CoreClient, tickets: Tickets, item: str, revision: int) -> Ticket | None:
    """Find an item's ticket. Those of waiting items are sorted by their turn, so this reads their keys."""
    few = await ranges(
        client,
        Get(tickets.keys("running"), revision=revision),
        Get(tickets.key("failed", item), revision=revision),
    )
    for ticket in tickets.parse([*few[0], *few[1]]):
        if ticket.item == item:
            return ticket
    for kind in ("later", "ready"):
        async for kv in client.scan(tickets.keys(kind), revision=revision, keys_only=True):
            if kv.key.endswith(item.encode()):
                return Ticket(item, "", key=kv.key, revision=kv.mod_revision)
    return None
