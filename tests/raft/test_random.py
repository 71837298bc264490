"""Random runs of clusters, reproducible by their seed: message loss, reordering, crashes, membership changes.

After each step, the judge (``cluster.Judge``) checks Raft Figure 3. At the end, the network is repaired, and
the cluster must agree and continue; otherwise doing nothing would pass as safe. A failure prints its seed.
"""

import random

import pytest

from kvorum.raft.core import ProposalDropped
from kvorum.raft.types import (
    CONF_CHANGE_ADD_LEARNER_NODE,
    CONF_CHANGE_ADD_NODE,
    CONF_CHANGE_REMOVE_NODE,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
)
from tests.raft.cluster import Cluster, Member

STEPS = 1500


class Storm:
    """One run. ``reads`` holds, for each read's context, the highest applied index at its request."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.cluster = Cluster(
            rng.choice((1, 2, 3, 3, 3, 4, 5, 5)),
            seed=seed,
            election_ticks=rng.choice((2, 4, 10)),
            pre_vote=rng.random() < 0.5,
            check_quorum=rng.random() < 0.5,
            max_size_per_message=rng.choice((1, 60, 1000)),
            max_committed_size_per_ready=rng.choice((1, 60, 1000)),
            max_inflight_messages=rng.choice((1, 2, 8)),
            max_inflight_bytes=0,
            max_uncommitted_size=rng.choice((20, 10_000)),
        )
        self.loss = rng.choice((0.0, 0.02, 0.2))
        self.duplication = rng.choice((0.0, 0.1))
        self.crashes = rng.random() < 0.7
        self.changes = rng.random() < 0.5
        self.reads: dict[bytes, int] = {}
        self.proposed = 0
        self.leader_removed = False

    def run(self) -> None:
        for _ in range(STEPS):
            self.step()
        # A removed leader may crash before the others know that its removal is committed. If they need its
        # vote, the cluster is safe but can't continue, as in etcd.
        if not self.leader_removed:
            self.recover()

    def step(self) -> None:
        rng = self.rng
        member = rng.choice(list(self.cluster.members.values()))
        draw = rng.random()
        if member.node is None:
            if draw < 0.1:
                member.restart()
                self.cluster.judge.look(member, self.cluster.members)
        elif draw < 0.40:
            for _ in range(rng.randint(1, 8)):
                self.network()
        elif draw < 0.70:
            self.disk(member)
        elif draw < 0.86:
            # Now and then, a member's clock advances faster; otherwise elections would be rare.
            for _ in range(rng.choice((1, 1, 1, 1, 1, 1, 1, 12))):
                member.raft.tick()
        elif draw < 0.93:
            self.propose(member)
        elif draw < 0.95:
            self.read(member)
        elif draw < 0.96:
            self.housekeeping(member)
        elif draw < 0.97:
            if self.changes:
                self.change(member)
        elif draw < 0.98:
            if self.crashes:
                self.crash(member)
        else:
            self.partition()
        self.cluster.judge.look(member, self.cluster.members)
        self.check_reads(member)
        if member.node is not None and member.raft.is_leader:
            self.leader_removed |= member.id not in member.raft._raft.config.all_voters

    def network(self) -> None:
        wire = self.cluster.wire
        if not wire:
            return
        # Messages mostly arrive in order, as on one connection, and sometimes in any order.
        at = 0 if self.rng.random() < 0.7 else self.rng.randrange(len(wire))
        message = wire[at] if self.rng.random() < self.duplication else wire.pop(at)
        if self.rng.random() >= self.loss and (message.from_, message.to) not in self.cluster.cuts:
            self.cluster.deliver(message)
        else:
            self.cluster.lose(message)

    def disk(self, member: Member) -> None:
        if member.write is not None and not (member.raft.has_ready() and self.rng.random() < 0.5):
            self.cluster.persist(member)
        elif member.has_work():
            self.cluster.take(member)

    def propose(self, member: Member) -> None:
        data = []
        for _ in range(self.rng.randint(1, 4)):
            self.proposed += 1
            data.append(b"%d" % self.proposed)
        try:
            member.raft.propose(data)
        except ProposalDropped:
            pass

    def read(self, member: Member) -> None:
        context = b"read %d" % len(self.reads)
        self.reads[context] = self.cluster.judge.last_applied
        member.raft.read_index(context)

    def check_reads(self, member: Member) -> None:
        """Check that a read sees everything that was applied anywhere before it (linearizability)."""
        for context, index in member.reads.items():
            assert index >= self.reads[context], (member.id, context, index, self.reads[context])

    def housekeeping(self, member: Member) -> None:
        draw = self.rng.random()
        log = member.raft._raft.log
        new = log.snapshot.metadata.index < member.machine.index <= log.durable
        if draw < 0.6 and new and member.write is None and not log.is_restoring():
            member.snapshot(keep=self.rng.choice((0, 0, 2)))
        elif draw < 0.8:
            member.raft.transfer_leadership(self.rng.choice(list(self.cluster.members)))
        else:
            member.raft.report_unreachable(self.rng.choice(list(self.cluster.members)))

    def change(self, member: Member) -> None:
        rng = self.rng
        if len(self.cluster.members) < 5 and rng.random() < 0.3:
            self.cluster.join(max(self.cluster.members) + 1)
        kinds = (
            CONF_CHANGE_ADD_NODE,
            CONF_CHANGE_ADD_NODE,
            CONF_CHANGE_ADD_LEARNER_NODE,
            CONF_CHANGE_REMOVE_NODE,
        )
        ids = list(self.cluster.members)
        try:
            if rng.random() < 0.6:
                member.raft.propose_conf_change(ConfChange(rng.choice(kinds), rng.choice(ids)))
            else:
                singles = tuple(
                    ConfChangeSingle(rng.choice(kinds), peer)
                    for peer in rng.sample(ids, rng.randint(0, len(ids)))
                )
                member.raft.propose_conf_change(ConfChangeV2(rng.choice((0, 1, 2)), singles))
        except ProposalDropped:
            pass

    def crash(self, member: Member) -> None:
        if member.write is not None and self.rng.random() < 0.5:
            # The write succeeded, but the responses were lost.
            member.disk.write(member.write)
        held = [
            i
            for i in member.machine.past
            if member.disk.snapshot.metadata.index <= i <= min(member.machine.index, member.durable())
        ]
        if not held:
            # The snapshot is on disk, but the state machine has not been restored from it.
            member.machine.restore(member.disk.snapshot)
            held = [member.machine.index]
        member.crash(self.rng.choice(held))
        self.cluster.judge.forget(member.id)

    def partition(self) -> None:
        if self.cluster.cuts and self.rng.random() < 0.5:
            self.cluster.heal()
        else:
            self.cluster.heal()
            ids = list(self.cluster.members)
            self.cluster.isolate(*self.rng.sample(ids, self.rng.randint(0, len(ids) - 1)))

    def recover(self) -> None:
        """Repair everything, and check that the cluster agrees and continues."""
        cluster = self.cluster
        cluster.heal()
        while cluster.wire:
            cluster.lose(cluster.wire.pop())
        for member in cluster.members.values():
            if member.node is None:
                member.restart()
        # A removed member that missed its removal may still disrupt the others for a while (thesis §4.2.3).
        for _ in range(400):
            cluster.tick()
            if self.has_agreed() and self.goes_on():
                return
        raise AssertionError(f"no agreement: {[m.raft.status() for m in cluster.members.values()]}")

    def has_agreed(self) -> bool:
        cluster = self.cluster
        if not cluster.leader():
            return False
        raft = cluster[cluster.leader()].raft._raft
        if raft.config.is_joint and not raft.config.auto_leave:
            try:
                cluster[raft.id].raft.propose_conf_change(ConfChangeV2())
            except ProposalDropped:
                pass
            return False
        machines = [cluster[i].machine for i in raft.config.members]
        if {machine.index for machine in machines} != {
            raft.log.last_index
        } or raft.log.last_term != raft.term:
            return False
        assert len({machine.digest for machine in machines}) == 1
        assert raft.uncommitted_size == 0
        if raft.id not in raft.config.members:
            # All members know of the removal, so the removed one is stopped.
            cluster.crash(raft.id)
            return False
        return True

    def goes_on(self) -> bool:
        cluster = self.cluster
        leader = cluster[cluster.leader()]
        before = leader.machine.index
        try:
            leader.raft.propose([b"after the storm"])
        except ProposalDropped:
            return False
        cluster.settle()
        return leader.machine.index > before


@pytest.mark.long
@pytest.mark.parametrize(
    "block", [*range(2), *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 40))]
)
def test_random_runs_are_safe(block: int) -> None:
    """Checks all properties of Raft Figure 3, and that reads are linearizable (§8)."""
    for seed in range(block * 30, block * 30 + 30):
        try:
            Storm(seed).run()
        except BaseException:
            print(f"seed {seed}")  # noqa: T201 - the seed is the bug report
            raise
