"""Lease holders, and the check of their guarantee: a lease lives while it is renewed, and expires otherwise.

A renewal guarantees the lease's TTL from the moment when a member receives it, minus the clock drift. A
member must not report an existing lease as missing, or renew a lease after its revocation was answered.
"""

import asyncio
import math
import random
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.errors import EtcdError
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest, PutRequest
from kvorum.server.node import Node
from kvorum.sim.clients.kv import REFUSED, UNKNOWN, Answered, Outcome
from kvorum.sim.trace import ViolationError
from kvorum.state.apply.alarms import CORRUPT
from tests.sim.storms.clients.kv import StormClient

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster

CHECKER: Final = "lease"
RENEWAL_SECONDS: Final = (0.3, 0.3, 15.0)
"""How long holders wait for a renewal before they ask another member."""

POLL_SECONDS: Final = 0.25
LATEST_SECONDS: Final = 4.0
"""How long a lease may outlive its TTL: its revocation must be proposed, written and applied."""


@final
class Holder:
    """A client that gets a lease, puts a key with it, renews it for a while, and revokes or abandons it."""

    def __init__(self, cluster: StormCluster, name: str, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self._client: Final = StormClient(cluster, name, dice)
        self._number = 0
        self._promised: Final[dict[int, float]] = {}
        """The time until which each lease must live."""
        self._ttl: Final[dict[int, int]] = {}
        self._asked: Final[dict[int, float]] = {}
        """When each lease was granted or last renewed; infinite during a renewal."""
        self._revoked_itself: Final[set[int]] = set()

    async def run(self) -> None:
        """Hold one lease after another until the storm is over."""
        while not self._cluster.is_closing:
            await asyncio.sleep(self._dice.expovariate(2.0))
            await self._hold()

    async def _hold(self) -> None:
        cluster, dice, client = self._cluster, self._dice, self._client
        self._number += 1
        lease = int.from_bytes(client.name.encode()[-2:], "big") * 1000 + self._number
        ttl = dice.choice((3, 4, 6))
        asked = cluster.loop.now
        outcome = await client.do("grant", LeaseGrantRequest(ID=lease, TTL=ttl))
        if not outcome.decided or outcome.refused or outcome.error:
            return
        self._ttl[lease] = ttl
        self._asked[lease] = cluster.loop.now
        self._promise(lease, asked)
        key = b"l/%d" % lease
        await client.do("put", PutRequest(key=key, value=b"held", lease=lease))
        until = cluster.loop.now + dice.choice((0.0, 2.0, 3.0 * ttl))
        while cluster.loop.now < until and not cluster.is_closing:
            self._asked[lease] = math.inf
            outcome, received = await self._renew(lease)
            self._asked[lease] = cluster.loop.now
            if outcome.decided and not outcome.refused:
                if not outcome.body:
                    return
                self._promise(lease, received)
            await asyncio.sleep(ttl / 6)
        if dice.random() < 0.3:
            self._revoked_itself.add(lease)
            outcome = await client.do("revoke", LeaseRevokeRequest(ID=lease))
            if outcome.decided and not (outcome.refused or outcome.error):
                outcome, _ = await self._renew(lease)
                if outcome.body:
                    raise ViolationError(CHECKER, f"lease {lease} was renewed after its revocation")

    async def _renew(self, lease: int) -> tuple[Outcome, float]:
        """Ask members until one is the leader.

        Returns the outcome, with the TTL as its body, and the time when that member was asked.
        """
        cluster = self._cluster
        working: list[asyncio.Task[None]] = []
        received = 0.0

        async def renew(node: Node, answered: Answered) -> None:
            nonlocal received
            ttl: int | None = None
            received = cluster.loop.now
            if cluster.profile.streams:
                with suppress(EtcdError):
                    (ttl,) = await node.leases.renewals.ask([lease])
            else:
                (ttl,) = await node.leases.renewals.answer_as_leader([lease]) or [None]
            if ttl == 0 and lease in cluster.oracle.model.leases:
                answered(Outcome(True, error=f"a member reports the existing lease {lease} as missing"))
            else:
                answered(REFUSED if ttl is None else Outcome(True, body=b"%d" % ttl if ttl else b""))

        def work(running: Running, answered: Answered) -> None:
            working.append(running.process.create_task(renew(running.node, answered)))

        for member in cluster.shuffled(self._dice):
            if member.running is None:
                continue
            outcome = await self._client.connection.ask(member, work, self._dice.choice(RENEWAL_SECONDS))
            while working:
                working.pop().cancel()
            if outcome.error:
                raise ViolationError(CHECKER, outcome.error)
            if outcome.decided and not outcome.refused:
                cluster.trace.note(
                    f"lease {lease} renewed at {member.name}: {outcome.body.decode() or 'gone'}"
                )
                return outcome, received
        return UNKNOWN, 0.0

    def _promise(self, lease: int, since: float) -> None:
        profile = self._cluster.profile
        seconds = self._ttl[lease] + profile.election_ms / 1000  # a new leader extends leases by this
        until = since + self._ttl[lease] - 2 * profile.clock_drift * seconds
        self._promised[lease] = max(self._promised.get(lease, 0.0), until)
        ended = self._cluster.lease_ends.get(lease)
        if ended is not None and lease not in self._revoked_itself and ended < self._promised[lease]:
            raise ViolationError(
                CHECKER, f"lease {lease} was renewed at {since:.3f}, having ended at {ended:.3f}"
            )

    def ended(self, lease: int, now: float) -> None:
        """Check that a lease that expired was not guaranteed to live longer."""
        promised = self._promised.get(lease)
        if promised is not None and now < promised and lease not in self._revoked_itself:
            raise ViolationError(
                CHECKER, f"lease {lease} ended at {now:.3f}, but was renewed until {promised:.3f}"
            )

    def latest_end(self, lease: int, elected: float) -> float:
        """Return when a lease must expire under a leader that was elected at the time ``elected``."""
        profile = self._cluster.profile
        asked, renewed = self._asked[lease], elected + profile.election_ms / 1000
        return max(asked, renewed) + self._ttl[lease] * (1 + 2 * profile.clock_drift)

    @property
    def leases(self) -> Iterable[int]:
        """All leases that this holder ever had."""
        return self._ttl

    def check_ended(self) -> None:
        """Check after the storm and the longest TTL that every lease is gone."""
        for lease in self._ttl:
            if lease in self._cluster.oracle.model.leases:
                raise ViolationError(CHECKER, f"lease {lease} never ended")


@final
class Inspector:
    """Looks for leases that live too long, even during the storm.

    A new leader renews all leases, and a leader that cannot commit cannot revoke any. The inspector therefore
    counts only time during which the same leader leads and has committed its whole log. It starts to count
    when the lease has expired by that leader's clock.
    """

    def __init__(self, cluster: StormCluster) -> None:
        self._cluster: Final = cluster
        self._overdue: Final[dict[int, float]] = {}
        """How long each lease has been overdue."""

    async def run(self) -> None:
        """Check all leases at regular intervals until the run is over."""
        cluster = self._cluster
        term, since = 0, 0.0
        while not cluster.is_over:
            await asyncio.sleep(POLL_SECONDS)
            leader = cluster.leader()
            if leader is None or not leader.require().node.lessor.primary:
                continue
            running = leader.require()
            status = running.parts.raft.status()
            if status.term != term:
                term, since = status.term, cluster.loop.now
                self._overdue.clear()
            if running.process.paused or status.commit < status.last_index:
                continue
            if running.node.alarms.is_raised(CORRUPT):  # no lease can be revoked
                self._overdue.clear()
                continue
            for holder in cluster.holders:
                for lease in holder.leases:
                    if lease not in cluster.oracle.model.leases:
                        self._overdue.pop(lease, None)
                    elif cluster.loop.now > holder.latest_end(lease, since):
                        self._add(lease)

    def _add(self, lease: int) -> None:
        overdue = self._overdue[lease] = self._overdue.get(lease, 0.0) + POLL_SECONDS
        if overdue > LATEST_SECONDS:
            raise ViolationError(CHECKER, f"lease {lease} has been overdue for {overdue:.1f} s")
