"""``--auto-remove-after``: the leader removes a member that stays unreachable."""

import math
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.reconfig_check import Connections
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.raft.rawnode import RawNode
from kvorum.server.maintenance.notes import PeerNotes
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger, hex_id


@final
class RemoveUnreachable(MaintenanceTask):
    """Counts for how long the leader has not heard from each member, and removes it after ``after_seconds``.

    It counts checks and not seconds, so that a pause of this process makes no member look dead. A new leader
    begins at zero, because it may have been the one that was cut off. With 0 seconds, it only counts.
    """

    action = "remove_member"

    def __init__(
        self,
        node: Node,
        peers: PeerNotes,
        log: Logger,
        raft: RawNode,
        connections: Connections,
        after_seconds: float,
    ) -> None:
        super().__init__(node, peers, log)
        self._raft: Final = raft
        self._connections: Final = connections
        self._due_checks: Final = after_seconds / node.options.election_seconds or math.inf
        self._term = 0
        self._checks: dict[int, int] = {}

    def hears(self, member_id: int) -> bool:
        """Return whether this leader has a connection to a member, or a recent response from it."""
        if member_id == self._id or self._connections.active_since(member_id) is not None:
            return True
        progress = self._raft.status().progress.get(member_id)
        return progress is not None and progress.recent_active

    def checks_without(self, member_id: int) -> int:
        """Return for how many election timeouts in a row this leader has not heard from a member."""
        return self._checks.get(member_id, 0) if self._term == self._raft.term else 0

    async def _check(self) -> None:
        others = self._node.cluster.others() if self._position.is_leader else []
        self._checks = {one.id: self.checks_without(one.id) + 1 for one in others if not self.hears(one.id)}
        self._term = self._raft.term
        for member in self._due():
            if not self._may_go(member):
                self._held_back(f"the cluster keeps three voters, although {member.name} is unreachable")
                continue
            seconds = self.checks_without(member.id) * self._node.options.election_seconds
            removal = conf_changes.removing(member.id, may_return=True)
            await self._node.reconfigure.change_as_leader(removal, partial(self._check_removal, member))
            reason = f"it was unreachable for {seconds:g}s"
            self._done("removed a member", reason, name=member.name, member_id=hex_id(member.id))
            return

    def _due(self) -> list[MemberInfo]:
        if not self._checks:
            return []
        return [one for one in self._node.cluster.others() if self.checks_without(one.id) > self._due_checks]

    def _may_go(self, member: MemberInfo) -> bool:
        voters = [voter.id for voter in self._node.cluster.voters()]
        return member.id not in voters or len(voters) > limits.FEWEST_VOTERS_AFTER_REMOVAL

    def _check_removal(self, member: MemberInfo) -> None:
        """Raise an error if an earlier change, for which the removal has waited, makes it wrong."""
        if self.hears(member.id) or not self._may_go(member):
            raise errors.ERR_UNHEALTHY

    def _is_needed(self) -> bool:
        return any(map(self._may_go, self._due()))
