"""The time by which the delays of a queue end, in seconds.

The time is the age of one lease that is never renewed, which the leader measures. So delayed items need no
lease of their own, are sorted by when they are due, and do not depend on the clocks of the clients.

An election or a restart gives the lease its TTL again, so its age is lost. A new lease then continues from
the last recorded time, plus what has passed since that record by the clients' clocks. Without that, a program
that starts its member for each run would never see a delay end.
"""

import math
import time
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.client import limits
from kvorum.client.admin import AsyncLeases
from kvorum.client.core import CoreClient
from kvorum.client.errors import LeaseNotFoundError
from kvorum.client.expiry import grant
from kvorum.client.operations import Delete, Put, missing, mod_revision
from kvorum.client.recipes.queueing.tickets import Tickets
from kvorum.client.results import KeyValue
from kvorum.proto import rpc_pb2 as pb


@final
class _Record(NamedTuple):
    """The value of the key ``clock``, with spaces between the fields."""

    lease: int
    start: int
    """The time at the lease's grant."""
    recent: int
    """The time at which this was written."""
    term: int
    """The Raft term at the lease's grant."""
    unix_seconds: int
    """What the writer's own clock showed."""

    @staticmethod
    def of(stored: KeyValue | None) -> _Record:
        """Return a stored record. The first also suits a put that was so slow that its clock is gone."""
        now = int(time.time())
        return _Record(*map(int, stored.value.split())) if stored else _Record(0, now, now, 0, now)

    def at(self, now: int) -> str:
        """Return the value that records a time."""
        return f"{self.lease} {self.start} {now} {self.term} {math.ceil(time.time())}"

    async def read(self, client: CoreClient) -> tuple[int, bool]:
        """Return the time, and whether the lease goes on measuring it."""
        age, term = await _age(client, self.lease)
        if age >= 0 and term == self.term and self.start + age >= self.recent:
            return self.start + age, age < limits.QUEUE_CLOCK_TTL // 2
        return self.recent + max(0, int(time.time()) - self.unix_seconds), False


@final
class Clock:
    """The clock of one queue. It exists only while items are delayed, and a little longer."""

    def __init__(self, tickets: Tickets) -> None:
        self.key: Final = tickets.root + b"clock"
        self._later: Final = tickets.keys("later")

    async def due(self, client: CoreClient, seconds: float) -> int:
        """Return when a delay ends that begins now, or 0 for no delay. A part of this second has passed."""
        if not seconds:
            return 0
        return await self.now(client, await client.get(self.key), is_needed=True) + math.ceil(seconds) + 1

    async def peek(self, client: CoreClient, stored: KeyValue) -> int:
        """Return the time without writing."""
        return (await _Record.of(stored).read(client))[0]

    async def now(self, client: CoreClient, stored: KeyValue | None, *, is_needed: bool = False) -> int:
        """Return the time, and keep the clock going. Unless it ``is_needed``, remove one that is unused."""
        while True:
            record = _Record.of(stored)
            lease, recent, (now, runs) = record.lease, record.recent, await record.read(client)
            if runs and now - recent < limits.QUEUE_CLOCK_RECORD_SECONDS:
                return now
            # Each write requires the record that was read, so of several clients, only one sets the clock.
            unchanged = mod_revision(self.key) == (stored.mod_revision if stored else 0)
            if runs and not is_needed and not await client.count(self._later):
                is_unused = now - recent >= limits.QUEUE_CLOCK_UNUSED_SECONDS
                if is_unused and await client.txn([unchanged, missing(self._later)], [Delete(self.key)]):
                    await _revoke(client, lease)
                return now
            if runs:
                if await client.txn([unchanged], [Put(self.key, record.at(now))]):
                    return now
            else:
                new = await grant(client._session, limits.QUEUE_CLOCK_TTL, 0, client._timeout)
                record = record._replace(lease=new.ID, start=now, term=new.header.raft_term)
                done = await client.txn([unchanged], [Put(self.key, record.at(now))])
                await _revoke(client, lease if done else new.ID)  # the one that no record names
                if done:
                    return now
            stored = await client.get(self.key)


async def _age(client: CoreClient, lease: int) -> tuple[int, int]:
    """Return the whole seconds since a leader has granted or taken over a lease, or -1, and the Raft term."""
    if not lease:
        return -1, 0
    request = pb.LeaseTimeToLiveRequest(ID=lease)
    found = await client.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse, repeatable=True)
    return -1 if found.TTL < 0 else max(0, found.grantedTTL - found.TTL - 1), found.header.raft_term


async def _revoke(client: CoreClient, lease: int) -> None:
    if lease:
        with suppress(LeaseNotFoundError):
            await AsyncLeases(client._session, client._timeout).revoke(lease)
