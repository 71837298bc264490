"""One worker's hold on one item of a queue.

The keys of a claim are named after its lease, which serves for one item only. So after a lost response, the
worker sees whether its transaction was executed. No other worker can have the item while the ticket is there.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import EtcdError, LeaseNotFoundError, NoSpaceError
from kvorum.client.expiry import Ttl
from kvorum.client.interruptions.background import linger
from kvorum.client.operations import Comparison, Delete, Get, Operation, Put, Txn, lease_of, missing, version
from kvorum.client.recipes.leases import revoke
from kvorum.client.recipes.queueing.tickets import CLAIM, Ticket, Tickets, ranges, reads_of
from kvorum.client.recipes.waiting import is_deletion
from kvorum.client.results import KeyValue, txn_result
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger(__name__)
type Outcome = Callable[[CoreClient, Ticket, int], Awaitable[Put]]
"""Returns the next place of a running ticket. The number is the present revision."""


@final
class Claim:
    """A lease, and the item that is taken with it. It must end with ``close``."""

    def __init__(self, client: CoreClient, tickets: Tickets, ttl: Ttl) -> None:
        self._client: Final = client
        self._tickets: Final = tickets
        self.lease: Final = client.lease(ttl)
        self.ticket: Ticket | None = None
        self.may_have_item = False
        self.is_finished = False
        """Whether the work is complete, so that the item is done if the claim still exists."""
        self._is_in_doubt = False
        self._requests = 0
        self._watching: asyncio.TimerHandle | asyncio.Task[None] | None = None

    @property
    def held(self) -> Comparison:
        """The condition that the worker has the item."""
        return lease_of(self._key + CLAIM) == self.lease.id

    @property
    def _key(self) -> bytes:
        return self._tickets.key("running", f"{self.lease.id % 2**64:016x}")

    async def take(
        self, client: CoreClient, free: Sequence[Ticket], limit: int, also: Sequence[Operation]
    ) -> tuple[Ticket, KeyValue | None] | None:
        """Take the first of some items that is still free, and count the attempt. It may be repeated.

        Returns:
            The ticket and the data, unless a program has deleted that. None if other workers were faster.
        """
        tickets, key = self._tickets, self._key

        def write(ticket: Ticket, taking: pb.TxnRequest) -> None:
            taking.success.add().request_delete_range.key = ticket.key
            put = taking.success.add().request_put
            put.key, put.value = key, ticket.started(limit, key).value.encode()

        # The claim's version counts the requests that were executed, so none is executed twice.
        once = [missing(key), version(key + CLAIM) == self._requests]
        request = Txn(once, [Put(key + CLAIM, "", self.lease), *also], [Get(key), Get(key + CLAIM)]).message()
        tickets.offer(request, free, write)
        self.may_have_item = True
        done = await client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)
        if done.succeeded:
            self._requests += 1
            if chosen := tickets.chosen(free, done):
                self.ticket = chosen[0].started(limit, key)
                return self.ticket, chosen[1]
        else:
            running, claims = reads_of(txn_result(done))
            self._requests = claims[0].version if claims else 0
            if running and not claims:
                self._lose()
            for self.ticket in tickets.parse(running):
                data, ids = await ranges(
                    client, *(Get(tickets.key(k, self.ticket.item)) for k in ("data", "ids"))
                )
                return self.ticket._replace(id=ids[0].value if ids else b""), next(iter(data), None)
        self.may_have_item = False
        return None

    def guard(self) -> None:
        """Lose the lease if someone deletes the claim. Most jobs end sooner, and save the watch."""

        def start() -> None:
            self._watching = self._client._session.renewals.spawn(self._watch())

        self._watching = asyncio.get_running_loop().call_later(limits.UNWATCHED_SECONDS, start)

    async def finish(self, client: CoreClient) -> bool:
        """Delete the item if it is this worker's. The claim stays, so a repetition has the same result."""
        ticket = self.ticket
        assert ticket is not None

        async def write(id_lease: int) -> bool:
            request = Txn([self.held], self._tickets.ending(ticket, id_lease)).message()
            return (await client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)).succeeded

        is_done = await self._tickets.end(client, [ticket], write)
        self.may_have_item = not is_done
        return is_done

    async def give_up(self, client: CoreClient, outcome: Outcome) -> bool:
        """Move the ticket on. Return False if another worker has certainly done so."""
        if self.ticket is None:  # ``take`` may be under way, and this write lets it fail unless it is applied
            with suppress(LeaseNotFoundError, NoSpaceError):  # then it fails as well
                await client.put(self._key + CLAIM, "", lease=self.lease.id)
        found = await client.range(self._key)
        is_done = self._is_in_doubt
        for ticket in self._tickets.parse(found):
            moved = await outcome(client, ticket, found.revision)
            writes = [Delete(ticket.key), Delete(ticket.key + CLAIM), moved]
            self._is_in_doubt = True
            is_done = bool(await client.txn([ticket.unchanged], writes)) or is_done
        self.may_have_item = False
        return is_done

    async def close(self, outcome: Outcome, seconds: float) -> None:
        """Give up the item if the worker still has it, and revoke the lease.

        After ``seconds``, that continues in the background. If it fails, the item is found as after a crash.
        """
        if self.lease._inherited:
            return
        if self._watching is not None:
            self._watching.cancel()
        if not self.may_have_item or self._client.closed:
            await revoke(self._client, self.lease, seconds)
            return
        closing = self._client._session.renewals.spawn(self._close(outcome))
        try:
            await linger(closing, seconds)
        finally:
            self._lose()

    async def _close(self, outcome: Outcome) -> None:
        try:
            wait = self._tickets.wait(self._client)
            if not (self.is_finished and await wait.outlast(self.finish)):
                await wait.outlast(lambda one: self.give_up(one, outcome))
        except EtcdError as error:  # it must not replace the exception of the block
            _LOGGER.warning("cannot give back an item of %s: %s", self._tickets.subject, error)
        await revoke(self._client, self.lease)

    async def _watch(self) -> None:
        wait, key = self._tickets.wait(self._client), self._key + CLAIM
        while not self.lease.lost:
            try:
                found = await wait.client.range(key)
                if not found or await wait.change(key, found.revision, wanted=is_deletion):
                    self._lose()
            except EtcdError:
                await asyncio.sleep(limits.LONGEST_CALL_RETRY_SECONDS)

    def _lose(self) -> None:
        if self.lease._grant is not None:
            self._client._session.renewals.remove(self.lease._grant)
