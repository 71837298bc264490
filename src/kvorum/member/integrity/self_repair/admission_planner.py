"""Decides the leader's next step for a request to join: remove an old ID, or add the new one. All is pure.

One member joins at a time, and the others wait until it is a voter. A replacement has the name and the peer
URL of the old member, and takes its place at once if no member is connected to the old one.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import final

from kvorum.advice.obstacles import Obstacle
from kvorum.base import limits
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import Change, MemberInfo
from kvorum.member.integrity.advice import ObstacleError
from kvorum.member.integrity.comparison import missing_proof
from kvorum.member.integrity.status import JoinRequest, PeerStatus, is_permanent_learner
from kvorum.raft.quorum import majority
from kvorum.telemetry.logging import hex_id


class JoinRefusedError(ObstacleError):
    """The request must wait. The text says what for, and release 0.4.0 depends on its words."""


class UnverifiedError(JoinRefusedError):
    """The request must wait only until the leader has verified its own files."""


@final
@dataclass(frozen=True, kw_only=True, slots=True)
class LeaderView:
    """What the leader knows about one request."""

    own: PeerStatus
    applicant: PeerStatus
    """The process that responds at the address in the request."""
    peers: Sequence[PeerStatus]
    """The processes that respond at the addresses of the members."""
    removed: Container[int]
    heard: Container[int]
    """The members to which the leader is connected, and itself."""
    absences: Mapping[int, int] = field(default_factory=dict)
    """For how many election timeouts it has not heard from each member."""
    max_learners: int = 1
    reserved_for: str = ""
    """The member whose old ID this leader has just removed, and which has no new one yet."""
    expected: str = ""
    """A member of which an earlier leader may have done so."""
    is_verified: bool = False
    """Whether the leader has read all its files for this request, and found them intact."""


def next_change(request: JoinRequest, view: LeaderView) -> Change:
    """Return the next membership change. Raises JoinRefusedError."""
    applicant = view.applicant
    if applicant.joins_as != request.member_id:
        raise JoinRefusedError(
            f"another process, {applicant.name}, responds at the new member's address {request.peer_urls[0]}",
            Obstacle.ADDRESS_TAKEN,
            applicant.name,
        )
    old = _predecessors(request, view)
    if doubt := missing_proof(applicant, view.own):
        raise JoinRefusedError(f"{doubt}: it can join only without that data", Obstacle.DIVERGED)
    abandoned = [one for one in view.own.members if _has_abandoned_join(view, one)]
    _check_turn(request, view, old + abandoned)
    for member in old:
        if request.is_running and member.id == request.former_id:
            _check_spare(view, member)
        else:
            _check_dead(request, view, member)
    if leaving := abandoned + old:
        return conf_changes.removing(leaving[0].id, may_return=True)
    return conf_changes.adding(
        MemberInfo(request.member_id, request.peer_urls, request.name, is_learner=True)
    )


def _predecessors(request: JoinRequest, view: LeaderView) -> list[MemberInfo]:
    """Return the members that must go first."""
    if request.former_id in view.removed and request.former_id not in view.own.returning:
        raise JoinRefusedError(
            f"an operator has removed the member {hex_id(request.former_id)}: it can join again only without"
            " its files",
            Obstacle.REMOVED,
        )
    old = []
    for member in view.own.members:
        has_address = not set(member.peer_urls).isdisjoint(request.peer_urls)
        has_files = member.id == request.former_id
        if member.name == request.name or (has_address and (has_files or not member.name)):
            old.append(member)
        elif has_files:
            raise JoinRefusedError(
                f"the files belong to {member.name}: check --name, --data-dir and --wal-dir",
                Obstacle.OTHER_NAME,
            )
        elif has_address:
            raise JoinRefusedError(
                f"the peer URL belongs to the member {member.name}: check --name, or remove it",
                Obstacle.OTHER_NAME,
            )
    return old


def _has_abandoned_join(view: LeaderView, member: MemberInfo) -> bool:
    """Return whether a member has died before its promotion. It would keep all others from joining."""
    is_joining = member.is_learner and not is_permanent_learner(member)
    is_alive = member.id in view.heard or any(
        one.address in member.peer_urls or member.id in one.connected for one in view.peers
    )
    return is_joining and not is_alive and view.absences.get(member.id, 0) >= limits.REPLACE_AFTER_CHECKS


def _check_turn(request: JoinRequest, view: LeaderView, old: Sequence[MemberInfo]) -> None:
    """Refuse while another member is being added."""
    learners = [one for one in view.own.members if one.is_learner and one not in old]
    said = {one.member_id for one in view.peers if one.is_running and one.stays_learner}
    staying = [one for one in learners if one.id in said or is_permanent_learner(one)]
    joining = [one.name or hex_id(one.id) for one in learners if one not in staying]
    if view.reserved_for not in ("", request.name):
        joining.append(view.reserved_for)
    if joining:
        raise JoinRefusedError(f"members join one at a time, and {joining[0]} is not a voter yet")
    if len(staying) >= view.max_learners:
        learner = f"{staying[0].name or 'a member that has not started'} ({hex_id(staying[0].id)})"
        raise JoinRefusedError(
            f"a new member begins as a learner, but {learner} is one already: promote or remove it, or raise"
            " --max-learners on all members",
            Obstacle.LEARNER_IN_THE_WAY,
            learner,
        )


def _check_dead(request: JoinRequest, view: LeaderView, member: MemberInfo) -> None:
    """Refuse unless the new member has the old one's address, and no member hears the old one."""
    responds_there = any(
        one.address in member.peer_urls and one.joins_as == request.member_id for one in view.peers
    )
    if set(member.peer_urls) != set(request.peer_urls) and not responds_there:
        raise JoinRefusedError(
            f"the cluster lists {member.name} ({hex_id(member.id)}) at {member.peer_urls[0]}: check --name",
            Obstacle.OTHER_NAME,
        )
    if member.id in view.heard or any(member.id in one.connected for one in view.peers):
        raise JoinRefusedError(
            f"the member {member.name} ({hex_id(member.id)}) is still connected to the cluster"
        )


def _check_spare(view: LeaderView, member: MemberInfo) -> None:
    """Refuse unless the cluster keeps its quorum without a running member, and has a good copy for it."""
    own = view.own
    if view.expected:
        raise JoinRefusedError(f"members join one at a time, and {view.expected} may be about to return")
    if own.is_damaged or member.id == own.member_id:
        raise JoinRefusedError("the leader's files are damaged, too")
    staying = set(own.voters) - {member.id}
    running = {one.member_id for one in (own, *view.peers) if one.is_running and one.member_id in view.heard}
    running -= {one.member_id for one in view.peers if one.has_deleted_files}
    if len(staying & running) < majority(len(staying)):
        down = ", ".join(one.name or hex_id(one.id) for one in own.members if one.id in staying - running)
        raise JoinRefusedError(
            f"the cluster would lose its quorum without {member.name}, while {down} is down"
        )
    if not (view.is_verified or member.is_learner):
        raise UnverifiedError("it first verifies its own files, from which the member would get the data")
