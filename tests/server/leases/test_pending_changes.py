"""Leases keep their guarantees while a grant, a revocation or a checkpoint waits in the log.

Clients use the same few IDs again and again at all members, while the leader commits late, applies late or
is replaced. Each answer is then compared with the order and the times in which the entries took effect.
"""

import asyncio
import math
import random
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import pytest

from kvorum.errors import EtcdError
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest
from kvorum.raft.types import ENTRY_NORMAL
from kvorum.runtime.callbacks import settle
from kvorum.server import options
from kvorum.sim.checkers.responses import request_of
from kvorum.state.auth.identity import Identity
from kvorum.state.request_numbers import LEASE_GRANT, LEASE_REVOKE
from tests.support.simulated import simulate

pytestmark = [pytest.mark.long, pytest.mark.interpreted]

LEASES = range(1, 9)
TTLS = (3, 4, 5, 8)
SECONDS = 60
CHECKPOINT_SECONDS = (0.3, 300.0, 2.0)
"""For the seeds in turn. Some need none, because the wait for a reset hides other faults."""
MARGIN_SECONDS = 1.0
"""A renewal that is sent so long before the deadline reaches a leader in time, despite each fault here."""
CLIENT = Identity("client", 0).encode()
"""It tells a client's revocation from an expiry."""


@dataclass
class Life:
    """One lease, from the moment when the first member applies its grant."""

    ttl: int
    began: float
    ended: float = math.inf
    has_expired: bool = False
    checkpoints: list[tuple[float, int]] = field(default_factory=list)
    """When each checkpoint was applied, and the seconds that a later leader then gives the lease."""
    promises: list[tuple[float, float]] = field(default_factory=list)
    """When the grant and each renewal were answered, and until when they let the lease live."""

    def promised(self, at):
        return max((until for answered, until in self.promises if answered <= at), default=0.0)

    def check(self):
        assert self.ended < math.inf, "the lease never expires"
        assert not self.has_expired or self.ended >= self.promised(math.inf), "the lease expires early"
        for at, _ in (*self.promises, *self.checkpoints):
            left = [self.ttl, *(left for applied, left in self.checkpoints if applied <= at)][-1]
            assert at >= self.ended or at + left >= self.promised(at), "a new leader would end it early"


class Run:
    def __init__(self, cluster, seed):
        self.cluster, self.dice = cluster, random.Random(seed)
        self.lives = {lease: [] for lease in LEASES}
        self.answers = []
        self.seen = Counter()
        """The kinds of calls that began while the log had a change of their lease."""
        self._expiries = set()
        self._until = cluster.loop.now + SECONDS
        self._oracle_applied, cluster.oracle.applied = cluster.oracle.applied, self._applied

    def _applied(self, entry):
        if entry.type == ENTRY_NORMAL and entry.data:
            request, now = request_of(entry), self.cluster.loop.now
            grant = request.lease_grant
            if grant.ID and not self._current(grant.ID):
                self.lives[grant.ID].append(Life(grant.TTL, now, promises=[(now, now + grant.TTL)]))
                self._expiries = {each for each in self._expiries if each[0] != grant.ID}
            if request.lease_revoke.ID and not request.header.username:
                expiry = request.lease_revoke.ID, entry.term
                assert expiry not in self._expiries, "a leader proposes an expiry twice"
                self._expiries.add(expiry)
            if life := self._current(request.lease_revoke.ID):
                life.ended, life.has_expired = now, not request.header.username
            for checkpoint in request.lease_checkpoint.checkpoints:
                if life := self._current(checkpoint.ID):
                    life.checkpoints.append((now, checkpoint.remaining_TTL or life.ttl))
        return self._oracle_applied(entry)

    def _current(self, lease):
        return next((life for life in self.lives.get(lease, ())[-1:] if life.ended == math.inf), None)

    async def repeat(self, mean_seconds, action, *arguments):
        while self.cluster.loop.now < self._until:
            await asyncio.sleep(self.dice.expovariate(1 / mean_seconds))
            await action(*arguments)

    async def change(self, lease):
        """Propose a grant, a revocation or both, without waiting for their results."""
        running = self.dice.choice(self.cluster.up).require()
        grant = LEASE_GRANT, LeaseGrantRequest(ID=lease, TTL=self.dice.choice(TTLS))
        revoke = LEASE_REVOKE, LeaseRevokeRequest(ID=lease)
        for number, request in self.dice.choice(([grant], [grant], [revoke], *[[revoke, grant]] * 2)):
            propose = partial(running.node.proposer.propose, number, request.SerializeToString())
            running.process.run(partial(propose, lambda _: None, identity=CLIENT))

    async def ask(self, kind, lease):
        """Renew or query a lease at any member. Some clients give up early, which cancels their call."""
        running, sent = self.dice.choice(self.cluster.up).require(), self.cluster.loop.now
        self.seen.update((kind, change) for change in self._pending(lease))
        answer = self.cluster.loop.create_future()

        async def work():
            with suppress(EtcdError):
                (result,) = await getattr(running.node.leases, kind).ask([lease])
                self.answers.append((kind, lease, sent, self.cluster.loop.now, result))
            settle(answer, None)

        task = running.process.create_task(work())
        await asyncio.wait([answer], timeout=self.dice.choice((0.3, 20, 20)))
        task.cancel()

    def _pending(self, lease):
        """Yield the changes of a lease that the leader has in its log and has not applied."""
        if leader := self.cluster.leader():
            running = leader.require()
            for entry in running.parts.raft.entries_after(running.node.position.applied_index):
                request = request_of(entry)
                changes = request.lease_grant, request.lease_revoke, *request.lease_checkpoint.checkpoints
                yield from (type(change).__name__ for change in changes if lease == change.ID)

    async def disturb(self):
        cluster, dice = self.cluster, self.dice
        if (leader := cluster.leader()) is None:
            return
        running, fault = leader.require(), dice.choice(("applies", "disks", "cut", "transfer"))
        if fault == "applies":  # as it does while the syncs of its database are behind
            running.node.store.backend.holds += 1
            await asyncio.sleep(dice.uniform(0.2, 5))
            running.node.store.backend.holds -= 1
        elif fault == "disks":  # heartbeats still confirm the leader, but entries are committed late
            usual, slow = leader.machine.sync_seconds, dice.uniform(0.1, 0.6)
            for seconds in (slow, usual):
                for member in cluster.members:
                    member.machine.sync_seconds = seconds
                await asyncio.sleep(8 * seconds)
        elif fault == "cut":  # for less than an election timeout
            cluster.network.cuts |= {(leader.address, member.address) for member in cluster.members}
            await asyncio.sleep(dice.uniform(0.2, 0.5))
            cluster.network.cuts.clear()
        else:
            running.process.run(partial(running.parts.raft.transfer_leadership, dice.choice(cluster.up).id))

    def check(self):
        for kind, lease, sent, answered, result in sorted(self.answers, key=lambda answer: answer[3]):
            call = f"{kind} of lease {lease} from {sent:.3f} to {answered:.3f}"
            lives = [life for life in self.lives[lease] if life.began <= answered and life.ended >= sent]
            ttl = result if kind == "renewals" else result.grantedTTL
            if not ttl:
                assert all(life.began >= sent or life.ended <= answered for life in lives), f"{call}: missing"
                if kind == "renewals" and lives and lives[0].has_expired:
                    assert lives[0].promised(sent) < sent + MARGIN_SECONDS, f"{call}: expired as it waited"
                continue
            lives = [life for life in lives if life.ttl == ttl]
            assert lives, f"{call}: no such lease had the TTL {ttl}"
            if len(lives) == 1 and kind == "renewals":
                lives[0].promises.append((answered, sent + ttl))
            elif len(lives) == 1:
                assert answered + result.TTL + 1.01 >= lives[0].promised(sent), f"{call}: too little is left"
        for lives in self.lives.values():
            for life in lives:
                life.check()


@pytest.mark.parametrize(
    "seed", [seed if seed < 6 else pytest.param(seed, marks=pytest.mark.slow) for seed in range(24)]
)
def test_answers_and_expiries_agree_with_the_log(tmp_path, monkeypatch, seed):
    async def scenario(cluster):
        run = Run(cluster, seed)
        clients = [run.repeat(1.0, run.disturb)]
        for lease in LEASES:
            renew = (0.7, 2.0, 6.0)[lease % 3], run.ask, "renewals", lease
            clients += [run.repeat(4.0, run.change, lease), run.repeat(2.0, run.ask, "queries", lease)]
            clients += [run.repeat(*renew), run.repeat(*renew)]
        await asyncio.gather(*clients)
        await asyncio.sleep(max(TTLS) + 5)
        run.check()
        changes = 3 if interval < max(TTLS) else 2
        assert len(run.seen) == 2 * changes, "each kind of call has met each kind of pending change"
        assert any(life.has_expired for lives in run.lives.values() for life in lives[:-1])

    interval = CHECKPOINT_SECONDS[seed % 3]
    monkeypatch.setattr(options, "LEASE_CHECKPOINT_INTERVAL_SECONDS", interval)
    simulate(scenario, tmp_path, members=5 if seed % 4 == 3 else 3, streams=True, seed=seed)
