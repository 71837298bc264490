"""The keys of a queue, below ``<name>/.q/``.

    data/<item>              the item's value. It never moves, and the item is done once this key is gone.
    ready/<order>-<item>     the ticket of an item that waits; <order> is <priority>-<revision>-<sequence>
    later/<due>-<item>       the ticket of a delayed item; <due> is a time of ``clock.py``
    running/<lease>          the ticket of an item that a worker has taken
    running/<lease>/claim    exists while that worker has it, because it belongs to the worker's lease
    failed/<item>            the ticket of an item that is set aside
    ids/<item>               the item's ID, or nothing from 0.4.0. It gets a lease when the item is done.
    clock, idle/<lease>      see ``clock.py`` and ``idle.py``

Each item has one ticket, and each change of its state is one transaction that moves the ticket. Programs may
delete the data key, so clients remove tickets that they find without one. <item> is random, or an ID's hash.

The revision in <order> is one that the store had before the put. So an item comes after all items whose put
had returned by then, whatever the clocks of the machines say, and workers find the first without sorting.
"""

import hashlib
import itertools
import os
import re
import weakref
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import LeaseNotFoundError, NoSpaceError, RequestTooLargeError
from kvorum.client.expiry import Seconds, grant, write_expiring
from kvorum.client.keys import KeyRange, Text, encode
from kvorum.client.operations import Comparison, Delete, Operation, Put, mod_revision
from kvorum.client.recipes.waiting import Wait, shown
from kvorum.client.results import KeyValue, KeyValues, TxnResult, key_value
from kvorum.client.transport.renewals import clock
from kvorum.client.transport.session import ClientSession
from kvorum.proto import rpc_pb2 as pb

ORDER: Final = "[0-9a-f]{8}-[0-9a-f]{16}-[0-9a-f]{8}"
CLAIM: Final = b"/claim"
_HASH_DIGITS: Final = 32
_ITEM: Final = "(?:[0-9a-f]{32}|[0-9a-f]{20})"
_TICKET: Final = re.compile(
    f"ready/{ORDER}-{_ITEM}|later/[0-9a-f]{{16}}-{_ITEM}|running/[0-9a-f]{{16}}|failed/{_ITEM}".encode()
)
_DATA: Final = re.compile(_ITEM.encode())
_MOD: Final = pb.Compare.MOD
_MIDDLE: Final = 2**31
"""Added to priorities, so that negative ones sort before positive ones."""
_SEQUENCE: Final = itertools.count()
"""Keeps the puts of one transaction in order, since they have the same revision."""


@final
class Ticket(NamedTuple):
    """The state of an item. The fields before ``key`` are stored, with spaces between them."""

    item: str
    order: str
    attempts: int = 0
    """The attempts that have begun."""
    limit: int = 0
    """How many attempts the last worker allows, so that another one knows what to do if it dies."""
    stops: int = 0
    """How often the item was given back without using up an attempt."""
    error: str = ""
    key: bytes = b""
    revision: int = 0
    id: bytes = b""
    """The ID, if the ticket is new or was just taken."""

    @property
    def value(self) -> str:
        """What the ticket's key holds."""
        return f"{self.item} {self.order} {self.attempts} {self.limit} {self.stops} {self.error}"

    @property
    def has_id(self) -> bool:
        return len(self.item) == _HASH_DIGITS

    @property
    def unchanged(self) -> Comparison:
        """The condition that no other worker has moved the ticket."""
        return mod_revision(self.key) == self.revision

    def started(self, limit: int, key: bytes) -> Ticket:
        """Return the ticket of the next attempt."""
        return Ticket(self.item, self.order, self.attempts + 1, limit, self.stops, "", key, 0, self.id)

    def behind(self, revision: int) -> Ticket:
        """Return the ticket with a place behind the items of its priority that were put before a revision."""
        return self._replace(order=order_of(int(self.order[:8], 16) - _MIDDLE, revision))


def order_of(priority: int, revision: int) -> str:
    """Return the place of an item."""
    return f"{priority + _MIDDLE:08x}-{revision:016x}-{next(_SEQUENCE) % 2**32:08x}"


def item_name(item_id: bytes = b"") -> str:
    """Return the last part of a new item's keys."""
    return hashlib.sha256(item_id).hexdigest()[:_HASH_DIGITS] if item_id else os.urandom(10).hex()


def id_text(item_id: bytes) -> str | None:
    return item_id.decode(errors="surrogateescape") or None


@final
@dataclass(slots=True)
class Hints:
    """What a client remembers of a queue to save work. Programs often create the queue anew for each job."""

    has_worked: bool = False
    """Whether a worker has taken an item or waited for one, so that its settings are right."""
    width: int = 1
    """How many candidates a worker tries at once, which depends on how many others compete for them."""
    horizon: bytes = b""
    """Where the read of a long queue ends. etcd counts all keys of a range, whatever its limit."""
    reach: int = limits.QUEUE_HORIZON_ITEMS
    """How far that is behind the first items, in revisions."""
    delays_checked_until: float = 0.0
    foreign_keys: tuple[int, float] = (0, 0.0)
    """How many keys among the old items were not the queue's, if all were, and until when that is trusted."""
    id_lease: int = 0
    id_lease_uses: int = 0
    id_lease_until: float = 0.0


_HINTS: Final[weakref.WeakKeyDictionary[ClientSession, dict[bytes, Hints]]] = weakref.WeakKeyDictionary()


@final
class Tickets:
    def __init__(self, client: CoreClient, name: Text) -> None:
        if not name or b"/.q/" in encode(name):
            raise ValueError(f'a queue needs a name without "/.q/", as in queue("mails"), not {name!r}')
        self.all: Final = encode(name) + b"/"
        self.root: Final = self.all + b".q/"
        self.name: Final = shown(name)
        self.subject: Final = f"the queue {self.name}"
        known = _HINTS.setdefault(client._session, {})
        if len(known) > limits.QUEUE_HINTS:
            known.clear()
        self.hints: Final = known.setdefault(self.all, Hints())

    def wait(self, client: CoreClient, seconds: Seconds | None = None) -> Wait:
        return Wait(client, self.subject, seconds, has_worked=self.hints.has_worked)

    def keys(self, kind: str) -> KeyRange:
        """Return the range of the keys of a kind, such as ``ready``."""
        start = self.root + kind.encode()
        return KeyRange(start + b"/0", start + b"/g")

    def key(self, kind: str, rest: str) -> bytes:
        return self.root + f"{kind}/{rest}".encode()

    def due(self, time: int) -> KeyRange:
        """Return the range of the tickets whose delay has ended at a time of the queue's clock."""
        return KeyRange(self.keys("later").start, self.key("later", f"{time + 1:016x}"))

    def item_of(self, key: bytes) -> str:
        """Return the item that has a data key, or an empty string for any other key."""
        start = self.key("data", "")
        return (
            key[len(start) :].decode() if key.startswith(start) and _DATA.fullmatch(key, len(start)) else ""
        )

    def parse(self, found: Sequence[KeyValue]) -> list[Ticket]:
        """Return the tickets among some keys."""
        tickets = []
        for kv in found:
            if _TICKET.fullmatch(kv.key, len(self.root)):
                item, order, attempts, limit, stops, error = kv.value.decode().split(" ", 5)
                counts = int(attempts), int(limit), int(stops)
                tickets.append(Ticket(item, order, *counts, error, kv.key, kv.mod_revision))
        return tickets

    async def first(self, client: CoreClient, keys: KeyRange, page: KeyValues) -> list[Ticket]:
        """Return the tickets in the first page of a range. If it has only other keys, read on."""
        while not (tickets := self.parse(page)) and page.more:
            page = await client.range(KeyRange(page[-1].key + b"\0", keys.end), limit=limits.QUEUE_PAGE_ITEMS)
        return tickets

    def ready(self, ticket: Ticket, due: int = 0) -> Put:
        """Return the write that lets an item wait for a worker, or first for a time of the queue's clock."""
        kind, place = ("later", f"{due:016x}") if due else ("ready", ticket.order)
        return Put(self.key(kind, f"{place}-{ticket.item}"), ticket.value)

    def failed(self, ticket: Ticket, error: str) -> Put:
        """Return the write that sets an item aside."""
        text = error.encode(errors="backslashreplace")[: limits.QUEUE_ERROR_BYTES].decode(errors="ignore")
        return Put(self.key("failed", ticket.item), ticket._replace(error=text).value)

    def creation(self, ticket: Ticket, due: int = 0) -> list[Put]:
        """Return the writes for a new item, without its value."""
        ids = [Put(self.key("ids", ticket.item), ticket.id)] if ticket.has_id else []
        return [self.ready(ticket, due), *ids]

    async def add(
        self,
        client: CoreClient,
        item: str,
        value: bytes,
        when: list[Comparison],
        then: Sequence[Operation],
    ) -> bool:
        """Write an item's value together with other operations. Return whether the conditions were true.

        A value that only just fits into a request is written first, with a lease that removes it unless the
        transaction follows. That could replace the value of an item with the same ID, so it is refused there.
        """
        key = self.key("data", item)
        try:
            return bool(await client.txn(when, [Put(key, value), *then]))
        except RequestTooLargeError:
            if len(item) == _HASH_DIGITS:
                raise

        async def write(leases: Mapping[int, int]) -> bool:
            (lease,) = leases.values()
            await client.put(key, value, lease=lease)
            keep = Put(key, None, keep_value=True)
            return bool(await client.txn(when, [keep, *then]))

        return await write_expiring(client._session, [limits.QUEUE_STAGING_TTL], write, client._timeout)

    def ending(self, ticket: Ticket, id_lease: int) -> list[Operation]:
        """Return the writes that remove an item. Its ID stays for as long as a lease from ``end``."""
        writes: list[Operation] = [Delete(self.key("data", ticket.item)), Delete(ticket.key)]
        if ticket.has_id:
            key = self.key("ids", ticket.item)
            writes.append(Put(key, "", id_lease) if id_lease else Delete(key))
        return writes

    async def end[T](
        self, client: CoreClient, tickets: Sequence[Ticket], write: Callable[[int], Awaitable[T]]
    ) -> T:
        """Call ``write`` with the lease for ``ending``. It is 0 in a full store, which accepts no put."""
        hints = self.hints
        while any(ticket.has_id for ticket in tickets):
            is_new = clock() >= hints.id_lease_until or hints.id_lease_uses >= limits.QUEUE_IDS_PER_LEASE
            try:
                if is_new:
                    until = clock() + limits.QUEUE_ID_LEASE_SECONDS
                    ttl = limits.QUEUE_ID_SECONDS + limits.QUEUE_ID_LEASE_SECONDS
                    hints.id_lease = (await grant(client._session, ttl, 0, client._timeout)).ID
                    hints.id_lease_until, hints.id_lease_uses = until, 0
                hints.id_lease_uses += 1
                return await write(hints.id_lease)
            except LeaseNotFoundError:
                if is_new:
                    raise
                hints.id_lease_until = 0.0
            except NoSpaceError:
                break
        return await write(0)

    def offer(
        self,
        request: pb.TxnRequest,
        tickets: Sequence[Ticket],
        write: Callable[[Ticket, pb.TxnRequest], None],
    ) -> None:
        """Let a request read the first item that is still free, and execute what ``write`` adds for it.

        So several workers that have read the same tickets get one each. ``--max-txn-ops`` limits the sum of
        the widest lists on the way to an operation, so the writes have a level of their own. The message is
        built in place, because this is most of what competing workers cost.
        """
        branch, data = request.success, self.key("data", "")
        for ticket in tickets:
            choice = branch.add().request_txn
            choice.compare.add(key=ticket.key, target=_MOD, mod_revision=ticket.revision)
            taking = choice.success.add().request_txn
            taking.success.add().request_range.key = data + ticket.item.encode()
            if ticket.has_id:
                taking.success.add().request_range.key = self.key("ids", ticket.item)
            write(ticket, taking)
            branch = choice.failure

    def chosen(
        self, tickets: Sequence[Ticket], response: pb.TxnResponse
    ) -> tuple[Ticket, KeyValue | None] | None:
        """Return the ticket of an ``offer`` that was taken, with its ID, and its data."""
        hints, position = self.hints, 0
        hints.has_worked = True
        while response.responses:
            response = response.responses[-1].response_txn
            if response.succeeded:
                hints.width = min(
                    limits.QUEUE_CANDIDATES, max(hints.width - 1, position + 1 + 3 * bool(position))
                )
                ticket, reads = tickets[position], response.responses[0].response_txn.responses
                if ticket.has_id and (ids := reads[1].response_range.kvs):
                    ticket = ticket._replace(id=ids[0].value)
                return ticket, key_value(data[0]) if (data := reads[0].response_range.kvs) else None
            position += 1
        hints.width = limits.QUEUE_CANDIDATES
        return None


def reads_of(done: TxnResult) -> list[KeyValues]:
    found = [result for result in done.results if isinstance(result, KeyValues)]
    return [KeyValues(result, result.total, result.more, done.revision) for result in found]


async def ranges(client: CoreClient, *operations: Operation) -> list[KeyValues]:
    """Execute operations in one transaction, and return what they have read."""
    return reads_of(await client.txn(then=operations))


def batches[T](items: Sequence[T]) -> list[Sequence[T]]:
    """Return items in parts that fit into a transaction."""
    size = limits.QUEUE_CANDIDATES
    return [items[start : start + size] for start in range(0, len(items), size)]
