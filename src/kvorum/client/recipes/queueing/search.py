"""Which items of a queue come next.

A queue has no process of its own. So a worker that looks for an item first returns to the waiting items those
whose delay has ended, and those whose worker has lost them.
"""

import logging
import math
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final, NamedTuple, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import NoSpaceError
from kvorum.client.keys import KeyRange, prefix
from kvorum.client.operations import Delete, Get, Put, Txn, exists
from kvorum.client.recipes.queueing.clock import Clock
from kvorum.client.recipes.queueing.old_items import OldItems
from kvorum.client.recipes.queueing.tickets import CLAIM, Ticket, Tickets, batches, reads_of
from kvorum.client.recipes.waiting import Wait
from kvorum.client.results import Event, KeyValue, KeyValues
from kvorum.client.transport.renewals import clock

_LOGGER: Final = logging.getLogger(__name__)
_LAST_PLACE: Final = 2**96 - 1
_ABANDONED: Final = "no exception was recorded: the worker may have died, or lost the item"


@final
class Found(NamedTuple):
    """The first free items. If there are none, only a change after ``revision`` or a delay can free one."""

    tickets: Sequence[Ticket]
    revision: int
    seconds: float
    """When to look again because of a delayed item."""


@final
class Search:
    def __init__(self, tickets: Tickets) -> None:
        self.tickets: Final = tickets
        self.clock: Final = Clock(tickets)
        self.old: Final = OldItems(tickets)

    async def free(self, client: CoreClient) -> Found:
        """Return the first free items. They are either all old or all new."""
        tickets, hints, may_move = self.tickets, self.tickets.hints, True
        while True:
            ready, running, old, delays = await self._read(client)
            free = await tickets.first(client, tickets.keys("ready"), ready)
            lost = await self._lost(client, running)
            due: list[Ticket] = []
            seconds = math.inf
            if delays and not (free and clock() < hints.delays_checked_until):
                due, seconds = await self._due(client, delays[0], is_idle=not free)
            if (lost or due) and (may_move or not free):
                moves = [(ticket, self._after_loss(ticket, ready.revision)) for ticket in lost]
                moves += [(ticket, tickets.ready(ticket)) for ticket in due]
                try:
                    for batch in batches(moves):
                        await client.txn(then=[Txn([at.unchanged], [Delete(at.key), to]) for at, to in batch])
                    may_move = False  # a flood of due items must not keep the worker from working
                    continue
                except NoSpaceError:  # ``get`` can take them from where they are
                    free += [ticket for ticket in lost if ticket.attempts < ticket.limit] + due
            free = sorted(free + await self.old.free(client, old.total), key=attrgetter("order"))
            kinds = [bool(ticket.item) for ticket in free]
            same = kinds.index(not kinds[0]) if len(set(kinds)) > 1 else len(free)
            return Found(free[: min(same, limits.QUEUE_CANDIDATES)], ready.revision, seconds)

    async def wait_freed(self, wait: Wait, found: Found) -> None:
        await wait.change(prefix(self.tickets.all), found.revision, found.seconds, wanted=self._is_freed())

    async def _read(self, client: CoreClient) -> list[KeyValues]:
        """Return the first waiting tickets, the running ones, the number of old items, and any delay."""
        tickets, hints = self.tickets, self.tickets.hints
        start, end = tickets.keys("ready")
        reads = [
            Get(KeyRange(start, hints.horizon or end), limit=hints.width),
            Get(tickets.keys("running"), keys_only=True),
            Get(self.old.items, count_only=True),
        ]
        horizon, reach, wanted = hints.horizon, hints.reach, limits.QUEUE_HORIZON_ITEMS
        with_clock, without = [*reads, Get(self.clock.key)], [*reads, Get(tickets.keys("later"), limit=1)]
        found = reads_of(await client.txn([exists(self.clock.key)], with_clock, without))
        last = tickets.parse(found[0][-1:])
        if horizon and not last:
            hints.horizon, hints.reach = b"", min(reach * wanted, _LAST_PLACE)
            return await self._read(client)
        if horizon:
            hints.reach = min(reach * wanted // found[0].total + limits.QUEUE_CANDIDATES, _LAST_PLACE)
        hints.horizon = self._horizon(last[0]) if last and (horizon or found[0].total > wanted) else b""
        if found[0].total <= wanted:  # an urgent item must not hide the others from the next read
            hints.horizon = max(hints.horizon, horizon)
        return found

    async def _lost(self, client: CoreClient, running: KeyValues) -> list[Ticket]:
        """Return the running tickets that have no claim. Their values are read only if there are any."""
        keys = {kv.key for kv in running}
        if not (lost := {key for key in keys if not key.endswith(CLAIM) and key + CLAIM not in keys}):
            return []
        return self.tickets.parse(
            [kv for kv in await client.range(self.tickets.keys("running")) if kv.key in lost]
        )

    def _horizon(self, last: Ticket) -> bytes:
        """Return where the next read of a long queue ends."""
        place = int(last.order[:25].replace("-", ""), 16)  # the priority and the revision
        end = f"{min(place + self.tickets.hints.reach, _LAST_PLACE):024x}"
        return self.tickets.key("ready", f"{end[:8]}-{end[8:]}")

    async def _due(self, client: CoreClient, found: KeyValue, *, is_idle: bool) -> tuple[list[Ticket], float]:
        """Return the first tickets whose delay has ended, and the seconds until the next may have."""
        tickets, stored = self.tickets, found if found.key == self.clock.key else None
        try:
            now = await self.clock.now(client, stored)
        except NoSpaceError:
            now = await self.clock.peek(client, stored) if stored else 0
        if due := await self._delayed(client, now, limits.QUEUE_PAGE_ITEMS):
            return due, 0
        tickets.hints.delays_checked_until = clock() + limits.QUEUE_DELAY_CHECK_SECONDS
        if is_idle and (soon := await self._delayed(client, now + int(limits.POLL_SECONDS), 1)):
            left = int(soon[0].key.rpartition(b"/")[2][:16], 16) - now
            return [], max(left - 1, limits.QUEUE_DELAY_CHECK_SECONDS)
        return [], math.inf

    async def _delayed(self, client: CoreClient, until: int, limit: int) -> list[Ticket]:
        keys = self.tickets.due(until)
        return await self.tickets.first(client, keys, await client.range(keys, limit=limit))

    def _after_loss(self, ticket: Ticket, revision: int) -> Put:
        """Return where a lost item goes. It keeps its place only once, since it may kill each worker."""
        if ticket.attempts >= ticket.limit:
            _LOGGER.warning("%s sets an item aside: %s", self.tickets.subject, _ABANDONED)
            return self.tickets.failed(ticket, _ABANDONED)
        return self.tickets.ready(ticket if ticket.attempts == 1 else ticket.behind(revision))

    def _is_freed(self) -> Callable[[Event], bool]:
        """Return a function that tells whether an event may free an item.

        The end of a job deletes first the ticket, and then the claim. That frees nothing.
        """
        tickets = self.tickets
        waiting, running = (tickets.key("ready", ""), tickets.key("later", "")), tickets.key("running", "")
        ended: set[bytes] = set()

        def is_freed(event: Event) -> bool:
            if event.deleted and event.key.startswith(running):
                if not event.key.endswith(CLAIM):
                    ended.add(event.key + CLAIM)
                return event.key.endswith(CLAIM) and event.key not in ended
            if self.old.kind(event.key) == (b"taken" if event.deleted else b"items"):
                tickets.hints.foreign_keys = (0, 0.0)
                return True
            return not event.deleted and event.key.startswith(waiting)

        return is_freed
