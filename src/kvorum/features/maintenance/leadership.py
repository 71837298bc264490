"""``--leader-priority``: a healthy follower asks a leader with a lower priority for the leadership.

The request is Raft's MsgTransferLeader, which every leader accepts from a follower, also etcd. So the leader
needs no flag. Between healthy members, the leadership only moves to a strictly higher priority. It therefore
cannot go round in a circle.
"""

import math
from collections.abc import Sequence
from typing import Final, final

from kvorum.features.maintenance import limits
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.timers import pause
from kvorum.server.maintenance.notes import Note, PeerNotes
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger, hex_id

_TRANSFER_TIMEOUTS: Final = 2
"""Election timeouts after which a request has failed. The leader gives up after one."""
_POLL_SECONDS: Final = 0.05


@final
class TakeLeadership(MaintenanceTask):
    """Takes the leadership if no healthy voter has a better claim to it."""

    action = "take_leadership"

    def __init__(self, node: Node, peers: PeerNotes, log: Logger, raft: RawNode, priority: int) -> None:
        super().__init__(node, peers, log)
        self._raft: Final = raft
        self.priority: Final = priority
        self._term = 0
        self._asked_in_term = 0
        self._is_fit = False
        """Whether the last check found that this member could take the leadership."""
        self._unfit_until = -math.inf
        self._outranked_at = -math.inf
        """When this member last saw a leader with a higher priority."""

    @property
    def claim(self) -> int:
        """The priority that this member tells the others: 0 while it should not lead."""
        may_lead = (self._position.is_leader or self._is_fit) and not self._has_alarm(self._id)
        return self.priority if may_lead else 0

    async def _check(self) -> None:
        node = self._node
        is_healthy_follower = not self._position.is_leader and await self._is_healthy()
        leader = node.cluster.member(self._position.leader) if is_healthy_follower else None
        of_leader = None if leader is None else await self._peers.of(leader)
        self._is_fit = self._position.is_leader or of_leader is not None
        is_same_term, self._term = self._term == self._raft.term, self._raft.term
        is_due = self._is_steady(of_leader is not None and is_same_term)
        if of_leader is None:
            return
        if of_leader.priority > self.priority:
            self._outranked_at = node.timers.time()
        elif of_leader.priority < self.priority and is_due:
            known = (self._id, of_leader.member_id)
            others = [voter for voter in node.cluster.voters() if voter.id not in known]
            notes = await self._peers.of_all(others)
            # An election may have happened while the notes were on their way.
            is_current = self._term == self._raft.term and self._position.leader == of_leader.member_id
            if self._may_ask(of_leader, notes) and is_current:
                await self._ask(of_leader)

    def _is_needed(self) -> bool:
        return self._asked_in_term == self._raft.term and not self._position.is_leader

    async def _is_healthy(self) -> bool:
        node = self._node
        if not self._position.integrity.may_keep_leading:
            return False
        if node.cluster.is_learner or self._has_alarm(self._id) or node.timers.time() < self._unfit_until:
            return False
        lag_seconds = node.options.election_seconds * limits.MAINTENANCE_LAG_SHARE
        return node.stalls.stalled_seconds() < lag_seconds and await self._is_caught_up()

    def _may_ask(self, of_leader: Note, others: Sequence[Note]) -> bool:
        now = self._node.timers.time()
        # Of members with the same priority, only the one with the lowest ID asks.
        if any((note.priority, -note.member_id) > (self.priority, -self._id) for note in others):
            return False
        calm_at = max(map(self._end_of_restart_loop, (of_leader, *others)))
        if now < calm_at:
            self._unfit_until = calm_at
            self._held_back(
                "this member lost the leadership twice before its start", wait=f"{calm_at - now:.0f}s"
            )
            return False
        # An operator may have moved the leadership. This member keeps its claim, so the others wait, too.
        losses = [at for leader, at in self._position.former_leaders if leader == self._id]
        if losses and self._outranked_at < losses[-1] > now - limits.LEADERSHIP_REST_SECONDS:
            wait = losses[-1] + limits.LEADERSHIP_REST_SECONDS - now
            self._held_back("this member lost the leadership a short time ago", wait=f"{wait:.0f}s")
            return False
        return True

    def _end_of_restart_loop(self, note: Note) -> float:
        """Return until when this member counts as restarting in a loop. Only the others remember that."""
        now = self._node.timers.time()
        losses = [now - age_ms / 1000 for leader, age_ms in note.former_leaders if leader == self._id]
        # The others may replace a leader only after it has started again.
        own = sum(leader == self._id for leader, _ in self._position.former_leaders)
        earlier = sorted(losses)[: max(0, len(losses) - own)]
        return earlier[-2] + limits.LEADERSHIP_LOOP_SECONDS if len(earlier) > 1 else -math.inf

    async def _ask(self, of_leader: Note) -> None:
        node, timers = self._node, self._node.timers
        self._asked_in_term = self._raft.term
        node.ready.run_or_stop_member(lambda: self._raft.transfer_leadership(self._id))
        node.ready.schedule_round()
        deadline = timers.time() + _TRANSFER_TIMEOUTS * node.options.election_seconds
        while not self._position.is_leader and timers.time() < deadline:
            await pause(timers, _POLL_SECONDS)
        if self._position.is_leader:
            reason = f"priority {self.priority} is above the leader's {of_leader.priority}"
            self._done("took the leadership", reason, old_leader_member_id=hex_id(of_leader.member_id))
        else:  # the leader takes no writes while it tries, so the next request must not follow soon
            self._unfit_until = timers.time() + limits.LEADERSHIP_REST_SECONDS
            self._failed("the leader did not hand over the leadership")
