"""The automatic promotion of learners, for ``--auto-promote-learners`` and for self-repair."""

from collections.abc import Callable
from typing import Final, final

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.raft.rawnode import RawNode
from kvorum.server.maintenance.notes import PeerNotes
from kvorum.server.node import Node
from kvorum.state.apply.alarms import CORRUPT
from kvorum.telemetry.logging import Logger, hex_id


@final
class PromoteLearners(MaintenanceTask):
    """Promotes one learner at a time, while this member leads.

    A learner is caught up if its disk has all that was committed at the last check. In an idle cluster that
    is also true of a dead learner, whose vote the quorum might then need. So it must answer at each check,
    too. A learner that has joined by itself shows both by asking for its promotion.
    """

    action = "promote_learner"

    def __init__(self, node: Node, peers: PeerNotes, log: Logger, raft: RawNode) -> None:
        super().__init__(node, peers, log)
        self._raft: Final = raft
        self._committed = 0
        self._good_checks: dict[int, int] = {}
        """For each learner, the checks in a row at which it was ready."""
        self.on_request: Callable[[int], None] = lambda _member_id: None
        """Called with a learner's ID before its promotion is proposed."""

    async def _check(self) -> None:
        node = self._node
        committed, self._committed = self._committed, self._position.committed_index
        learners = [one for one in node.cluster.listed() if one.is_learner and self._position.is_leader]
        ready = [learner.id for learner in learners if await self._is_ready(learner, committed)]
        self._good_checks = {member_id: self._good_checks.get(member_id, 0) + 1 for member_id in ready}
        due = [one for one in ready if self._good_checks[one] > limits.MAINTENANCE_STEADY_CHECKS]
        if due:
            member_id = due[-1]  # it has answered last
            seconds = (self._good_checks.pop(member_id) - 1) * node.options.election_seconds
            if learner := node.cluster.member(member_id):
                await self.promote(learner, f"it stayed caught up for {seconds:g}s")

    async def promote(self, learner: MemberInfo, reason: str) -> None:
        """Promote a learner that has caught up. Raises EtcdError."""
        if not self._may_vote(learner):
            raise errors.ERR_LEARNER_NOT_READY
        self.on_request(learner.id)
        await self._node.reconfigure.promote_as_leader(learner.id)
        self._done("promoted a learner", reason, name=learner.name, member_id=hex_id(learner.id))

    def _may_vote(self, learner: MemberInfo) -> bool:
        return learner.is_started and not self._has_alarm(learner.id, CORRUPT)

    def _is_needed(self) -> bool:
        return self._position.is_leader and any(member.is_learner for member in self._node.cluster.listed())

    async def _is_ready(self, learner: MemberInfo, committed: int) -> bool:
        progress = self._raft.status().progress.get(learner.id)
        if progress is None or progress.match < committed or not self._may_vote(learner):
            return False
        note = await self._peers.of(learner)
        if note is not None and note.stays_learner:
            self._held_back(f"learner {hex_id(learner.id)} runs with --auto-promote-learners=false")
            return False
        return note is not None
