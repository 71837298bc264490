"""``--strict-reconfig-check``: checks before a membership change is proposed.

A valid change can still cost the cluster its quorum: for example, if the added voter never starts, or if a
removed voter was needed. So a change of voters must leave a majority of started members. Also, the member
that proposes the change must have been connected to enough members for some time. These checks use only what
this member knows at the moment, so they prevent mistakes but guarantee nothing. The binding checks happen
when the change is applied (``conf_changes.check``). Source: etcd ``server.go`` (mayAddMember,
mayRemoveMember, mayPromoteMember), ``membership/cluster.go`` (IsReadyTo...), ``util.go`` (numConnectedSince).
"""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Protocol, final

from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.errors import ERR_MEMBER_NOT_ENOUGH_STARTED, ERR_UNHEALTHY, EtcdError
from kvorum.raft.quorum import majority
from kvorum.runtime.timers import Timers
from kvorum.telemetry.logging import Logger, hex_id


class Connections(Protocol):
    """Tells which members this one is connected to (``peer.PeerTransport``)."""

    def active_since(self, member_id: int) -> float | None:
        """Return the loop's time at which the connection to a member began, or None without a connection."""


def may_add_voter(voters: Sequence[MemberInfo]) -> bool:
    """Return whether the started members still form a majority after adding a voter that is not running yet.

    A single member may always get a second one, so that a cluster can be rebuilt from one survivor.
    """
    started = _started(voters)
    return (started == 1 and len(voters) == 1) or started >= majority(len(voters) + 1)


def may_remove_voter(voters: Sequence[MemberInfo], member_id: int) -> bool:
    staying = [voter for voter in voters if voter.id != member_id]
    return _started(staying) >= majority(len(staying))


def may_promote(voters: Sequence[MemberInfo]) -> bool:
    """Return whether the started voters and the learner together form a majority."""
    return _started(voters) + 1 >= majority(len(voters) + 1)


def _started(members: Sequence[MemberInfo]) -> int:
    return sum(member.is_started for member in members)


@final
@dataclass(eq=False)
class StrictCheck:
    """Checks changes against the current members and connections.

    Args:
        enabled: the flag; if false, every change passes.
    """

    cluster: Cluster
    connections: Connections
    timers: Timers
    log: Logger
    _: KW_ONLY
    enabled: bool

    def before_add(self, member: MemberInfo) -> None:
        """Check an addition. Raises EtcdError: ERR_MEMBER_NOT_ENOUGH_STARTED, ERR_UNHEALTHY."""
        if not self.enabled:
            return
        voters = self.cluster.voters()
        described = f"{{ID:{hex_id(member.id)} PeerURLs:{list(member.peer_urls)}}}"
        asked: dict[str, object] = {"requested-member-add": described}
        if not member.is_learner and not may_add_voter(voters):
            self._refuse(
                "rejecting member add request; not enough healthy members",
                ERR_MEMBER_NOT_ENOUGH_STARTED(),
                asked,
            )
        # The new member counts as not running. A single member may always get a second one.
        if len(voters) > 1 and self._connected(voters) < majority(len(voters) + 1):
            self._refuse(
                "rejecting member add request; local member has not been connected to majority peers,"
                " reconfigure breaks active quorum",
                ERR_UNHEALTHY(),
                asked,
            )

    def before_remove(self, member_id: int) -> None:
        """Check a removal. Raises EtcdError: ERR_MEMBER_NOT_ENOUGH_STARTED, ERR_UNHEALTHY."""
        member = self.cluster.member(member_id)
        voters = self.cluster.voters()
        is_last = [voter.id for voter in voters] == [member_id]  # learners of etcd would panic at the entry
        if not (self.enabled or is_last) or (member is not None and member.is_learner):
            return
        asked: dict[str, object] = {"requested-member-remove-id": hex_id(member_id)}
        if not may_remove_voter(voters, member_id):
            self._refuse(
                "rejecting member remove request; not enough healthy members",
                ERR_MEMBER_NOT_ENOUGH_STARTED(),
                asked,
            )
        is_down = self.connections.active_since(member_id) is None
        if is_down and member_id != self.cluster.local_id:
            return  # not part of the active quorum
        active = self._connected(voters)
        if active - 1 < 1 + (len(voters) - 1) // 2:
            self._refuse(
                "rejecting member remove request; local member has not been connected to all peers,"
                " reconfigure breaks active quorum",
                ERR_UNHEALTHY(),
                {**asked, "active-peers": active},
            )

    def before_promote(self, member_id: int) -> None:
        """Check a promotion. Raises EtcdError: ERR_MEMBER_NOT_ENOUGH_STARTED."""
        if self.enabled and not may_promote(self.cluster.voters()):
            self._refuse(
                "rejecting member promote request; not enough healthy members",
                ERR_MEMBER_NOT_ENOUGH_STARTED(),
                {"requested-member-remove-id": hex_id(member_id)},
            )

    def _connected(self, members: Sequence[MemberInfo]) -> int:
        """Count the members that this one has been connected to for long enough, including itself."""
        since = self.timers.time() - limits.HEALTH_INTERVAL_SECONDS
        connected = 0
        for member in members:
            active_since = self.connections.active_since(member.id)
            is_local = member.id == self.cluster.local_id
            connected += is_local or (active_since is not None and active_since < since)
        return connected

    def _refuse(self, message: str, error: EtcdError, fields: dict[str, object]) -> None:
        local = {"local-member-id": hex_id(self.cluster.local_id)}
        self.log.warn(message, {**local, **fields, "error": error.message})
        raise error
