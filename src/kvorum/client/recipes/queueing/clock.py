"""The time by which the delays of a queue end, in seconds. It does not depend on the clocks of the clients.

The time is the age of one lease that is never renewed, which the leader measures. So delayed items need no
lease of their own, and are sorted by when they are due. The key ``clock`` holds the lease's ID, the time at
its grant, and a recent time. An election gives the lease its TTL again, so the clock seems to go back. A new
lease then continues from the recent time. Delays thus become longer, and never shorter.
"""

import math
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import LeaseNotFoundError
from kvorum.client.expiry import grant
from kvorum.client.operations import Delete, Put, missing, mod_revision
from kvorum.client.recipes.queueing.tickets import Tickets
from kvorum.client.results import KeyValue
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class Clock:
    """The clock of one queue. It exists only while items are delayed, and a little longer."""

    def __init__(self, tickets: Tickets) -> None:
        self.key: Final = tickets.root + b"clock"
        self._later: Final = tickets.keys("later")

    async def due(self, client: "AsyncClient", seconds: float) -> int:
        """Return when a delay ends that begins now, or 0 for no delay. A part of this second has passed."""
        if not seconds:
            return 0
        return await self.now(client, await client.get(self.key), is_needed=True) + math.ceil(seconds) + 1

    async def peek(self, client: "AsyncClient", stored: KeyValue) -> int:
        """Return the time without writing."""
        lease, start, recent = map(int, stored.value.split())
        return max(recent, start + await _age(client, lease))

    async def now(self, client: "AsyncClient", stored: KeyValue | None, *, is_needed: bool = False) -> int:
        """Return the time, and keep the clock going. Unless it ``is_needed``, remove one that is unused."""
        while True:
            # Any start would do. This one also suits a ticket whose put was so slow that its clock is gone.
            lease, start, recent = map(int, stored.value.split()) if stored else (0, 0, int(time.time()))
            age = await _age(client, lease)
            now = max(recent, start + age)
            runs = start + age >= recent and 0 <= age < limits.QUEUE_CLOCK_TTL // 2
            if runs and now - recent < limits.QUEUE_CLOCK_RECORD_SECONDS:
                return now
            unchanged = mod_revision(self.key) == (stored.mod_revision if stored else 0)
            if runs and not is_needed and not await client.count(self._later):
                is_unused = now - recent >= limits.QUEUE_CLOCK_UNUSED_SECONDS
                if is_unused and await client.txn([unchanged, missing(self._later)], [Delete(self.key)]):
                    await _revoke(client, lease)
                return now
            if runs:
                if await client.txn([unchanged], [Put(self.key, f"{lease} {start} {now}")]):
                    return now
            else:
                new = (await grant(client._session, limits.QUEUE_CLOCK_TTL, 0, client._timeout)).ID
                done = await client.txn([unchanged], [Put(self.key, f"{new} {now} {now}")])
                await _revoke(client, lease if done else new)
                if done:
                    return now
            stored = await client.get(self.key)


async def _age(client: "AsyncClient", lease: int) -> int:
    """Return the whole seconds since a lease was granted or a leader took it over, or -1 if it is gone."""
    if not lease:
        return -1
    request = pb.LeaseTimeToLiveRequest(ID=lease)
    found = await client.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse, repeatable=True)
    return -1 if found.TTL < 0 else max(0, found.grantedTTL - found.TTL - 1)


async def _revoke(client: "AsyncClient", lease: int) -> None:
    if lease:
        with suppress(LeaseNotFoundError):
            await client.leases.revoke(lease)
