"""Membership changes during the storm.

Members are added, removed, and replaced through joint consensus. New members are voters, or learners that are
promoted later. A new member starts once some member has applied its addition. It knows only the cluster's ID
and its own data. A removed member stops when it learns of its removal: from the log, or because the other
members reject its messages.
"""

import json
import random
from contextlib import suppress
from typing import Final

from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import Change, MemberInfo
from kvorum.errors import EtcdError
from kvorum.raft.core import ProposalDropped
from kvorum.raft.types import (
    CONF_CHANGE_ADD_NODE,
    CONF_CHANGE_REMOVE_NODE,
    TRANSITION_AUTO,
    TRANSITION_JOINT_IMPLICIT,
    ConfChangeSingle,
    ConfChangeV2,
)
from kvorum.sim.member import Running, SimulatedMember
from kvorum.sim.parts import InjectedMemoryError
lazy from kvorum.sim.cluster import SimulatedCluster

MOST_MEMBERS: Final = 5
MOST_EVER: Final = 9
FEWEST_VOTERS: Final = 3
"""No removal with fewer voters.

One of two could remove the other, or itself, and be cut off before the other learns of it. Then no member
could lead.
"""
REST_SECONDS: Final = 4.0
"""Pause between two removals, so that the members know how many voters are left."""
POLL_SECONDS: Final = 0.2


class MembershipFaults:
    """Proposes random membership changes during the storm."""

    def __init__(self, cluster: SimulatedCluster, dice: random.Random) -> None:
        self._cluster = cluster
        self._dice: Final = dice
        self._waiting: Final[dict[int, tuple[SimulatedMember, MemberInfo]]] = {}
        """New members that were proposed and have not started yet."""
        self._rests_until = 0.0

    # --- proposals ------------------------------------------------------------------------------------------

    def add(self) -> None:
        """Propose a new member, or promote a learner."""
        at = self._random_run()
        if at is None:
            return
        learners = [member for member in at.node.cluster.listed() if member.is_learner]
        if learners and self._dice.random() < 0.7:
            leader = self._cluster.leader()
            if self._cluster.profile.streams:  # a follower forwards this
                self.promote(at, learners[0].id)
            elif leader is not None:
                self.promote(leader.require(), learners[0].id)
            return
        self._add_newcomer(at)

    def _add_newcomer(self, at: Running) -> bool:
        """Propose a new member. Returns False if the cluster has no room for one."""
        newcomer = self._newcomer(at, is_learner=self._dice.random() < 0.6)
        if newcomer is not None:
            self.propose(at, conf_changes.adding(newcomer))
        return newcomer is not None

    def remove(self) -> None:
        at = self._random_run()
        if at is None:
            return
        leaving = self._member_to_remove()
        if leaving is not None:
            self.propose(at, conf_changes.removing(leaving.id))

    def update(self) -> None:
        """Propose twice to update a member with its own addresses. Raft rejects the second change."""
        at = self._random_run()
        if at is not None and at.node.cluster.members:
            info = self._dice.choice(at.node.cluster.listed())
            for _ in range(2):
                self.propose(at, conf_changes.updating(info))

    def change_jointly(self) -> None:
        """Propose a joint change of several members: one is replaced, or two are removed."""
        at = self._random_run()
        if at is None:
            return
        leaving = self._member_to_remove()
        newcomer = None
        if len(at.node.cluster.voters()) < MOST_MEMBERS:
            newcomer = self._newcomer(at, is_learner=False, replaces=leaving is not None)
        steps: list[ConfChangeSingle] = []
        contexts: list[object] = []
        if newcomer is not None:
            steps.append(ConfChangeSingle(CONF_CHANGE_ADD_NODE, newcomer.id))
            contexts.append(newcomer.fields())
        elif leaving is not None and len(at.node.cluster.voters()) >= MOST_MEMBERS:
            others = [info for info in at.node.cluster.voters() if info.id != leaving.id]
            steps.append(ConfChangeSingle(CONF_CHANGE_REMOVE_NODE, self._dice.choice(others).id))
            contexts.append(None)
        if leaving is not None:
            steps.append(ConfChangeSingle(CONF_CHANGE_REMOVE_NODE, leaving.id))
            contexts.append(None)
        if not steps:
            return
        context = json.dumps(contexts).encode()
        transition = self._dice.choice((TRANSITION_AUTO, TRANSITION_JOINT_IMPLICIT))
        self._cluster.trace.note(f"change jointly: {[f'{step.type} {step.node_id:x}' for step in steps]}")

        def propose() -> None:
            try:
                at.parts.raft.propose_conf_change(ConfChangeV2(transition, tuple(steps), context))
            except ProposalDropped:
                return
            at.node.ready.schedule_round()

        at.process.run(lambda: at.node.ready.run_or_stop_member(propose))

    def _random_run(self) -> Running | None:
        up = [member for member in self._cluster.up if not member.require().process.paused]
        return self._dice.choice(up).require() if up else None

    def _newcomer(self, at: Running, *, is_learner: bool, replaces: bool = False) -> MemberInfo | None:
        there = len(at.node.cluster.members) + len(self._waiting) - replaces
        if there >= MOST_MEMBERS or len(self._cluster.members) >= MOST_EVER:
            return None
        member, info = self._cluster.new_member(is_learner=is_learner)
        self._waiting[info.id] = (member, info)
        self._start_added_members()
        return info

    def _member_to_remove(self) -> MemberInfo | None:
        cluster = self._cluster
        newest = max(
            (member.require().node for member in cluster.up), key=lambda node: node.position.applied_index
        )
        if cluster.loop.now < self._rests_until or len(newest.cluster.voters()) < FEWEST_VOTERS:
            return None
        self._rests_until = cluster.loop.now + REST_SECONDS
        return self._dice.choice(newest.cluster.listed())

    def propose(self, at: Running, change: Change) -> None:
        """Propose a change at a member, without waiting for the result."""
        self._cluster.trace.note(f"{conf_changes.KIND_NAMES[change.kind]} {change.member_id:x}")

        def propose() -> None:
            with suppress(EtcdError):
                at.node.reconfigure.propose(change, lambda _: None)

        at.process.run(lambda: at.node.ready.run_or_stop_member(propose))

    def promote(self, at: Running, member_id: int) -> None:
        """Ask a member to promote a learner, without waiting for the result."""
        self._cluster.trace.note(f"promote {member_id:x}")
        self._cluster.oracle.promotions[member_id] += 1

        async def promote() -> None:
            with suppress(EtcdError, InjectedMemoryError):  # a lack of memory may fail one request
                await at.process.result_of(lambda: at.node.reconfigure.promote_member(member_id))

        self._cluster.spawn(promote())

    # --- new members ----------------------------------------------------------------------------------------

    def _start_added_members(self) -> None:
        cluster = self._cluster
        for member_id, (member, info) in list(self._waiting.items()):
            if any(member_id in other.require().node.cluster.members for other in cluster.up):
                del self._waiting[member_id]
                cluster.join(member, info)
        if self._waiting and not cluster.is_over:
            cluster.loop.call_later(POLL_SECONDS, self._start_added_members)
