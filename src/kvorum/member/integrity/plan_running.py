"""The decisions of ``planner.py`` for a member whose Raft runs: whether it stops, and what it asks for.

To tell automatic removals from yours, members remember the last 256 of them, until they receive a snapshot
from etcd. If a member of etcd reports the removal, a member closes its client ports at once, but exits only
after 30 election timeouts, in which another member could say that the removal was automatic.

A member that finds damage keeps voting until the cluster can spare it, and the leader has verified its own
files. While it follows a leader, it ignores a single peer's claim that it has lost data.
"""

from kvorum.advice.obstacles import Obstacle
from kvorum.member.integrity.advice import explain, histories_beside_leader, no_flags, passing, waits
from kvorum.member.integrity.comparison import missing_proof
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.plan_empty import admitting, join
from kvorum.member.integrity.plan_start import at_limit
from kvorum.member.integrity.states import (
    HISTORY,
    REPAIR,
    Action,
    DataState,
    Decision,
    HandOver,
    Observation,
    Promote,
    RecordState,
    Restart,
    Wait,
    become,
)
from kvorum.member.integrity.status import FileState, PeerStatus
from kvorum.telemetry.logging import hex_id


def decide(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    own = seen.own
    if seen.told_removed is not None and not evidence.must_rejoin:  # after a restart, it could serve again
        return become(state, Wait(passing("it was removed, and asks its peers whether it may return")))
    # A restart would destroy deleted files, which may be the last copy. They give no vote anyway (rule 5).
    may_restart = not own.has_deleted_files or evidence.must_rejoin
    if may_restart and (transition := _transition(state, seen, evidence)):
        return transition
    if not own.leader:
        return become(state, Wait(explain(evidence, seen.silent)))
    if histories := histories_beside_leader(evidence):
        return become(state, Wait(histories, HISTORY), *_requests(seen, evidence))
    return become(state, *_requests(seen, evidence))


def _transition(state: DataState, seen: Observation, evidence: Evidence) -> Decision | None:
    """Return the decision to restart or to end a recovery, or None if the member continues as it is."""
    own = seen.own
    if ending := _ending(seen, evidence):
        return become(DataState.ENDED, *ending)
    if state is DataState.RECOVERING:
        if own.is_current and own.log_end >= seen.floor:
            return become(DataState.RUNNING, RecordState(FileState.INTACT))
        members = own, *evidence.same_history
        if not any(member.has_usable_files and member.log_end >= seen.floor for member in members):
            # It would refuse its vote to every candidate that is left.
            return become(
                DataState.ENDED, Restart("the member with the most complete log no longer responds")
            )
    elif evidence.is_left_behind or evidence.is_forced_out:
        return become(DataState.ENDED, Restart(explain(evidence, seen.silent).cause))
    return None


def _ending(seen: Observation, evidence: Evidence) -> list[Action]:
    """Return the last actions of a member that must stop because of its own history, or none."""
    own = seen.own
    if original := evidence.original:  # two processes with one ID could vote twice in a term
        return [Restart(f"another process has its ID at {original.address}")]
    if evidence.must_rejoin:
        restart = Restart(f"the cluster has removed the member {hex_id(own.member_id)}")
        if own.is_damaged and seen.auto_repair:  # the next start may not come across the damage
            return [RecordState(FileState.DAMAGED, seen.fault), restart]
        return [restart]
    if loss := _loss(seen, evidence):
        return [RecordState(FileState.OUTDATED, loss), Restart(loss)]
    return []


def _loss(seen: Observation, evidence: Evidence) -> str:
    """Return what shows that the member has had more than it has, or an empty text."""
    if seen.has_been_alone and (head := evidence.grown_cluster):
        return (
            f"it runs as a cluster of its own, but {head.name} has a quorum in which its ID has served: its"
            " directory was emptied, or is from before the cluster has grown"
        )
    if seen.has_lost_entries and not evidence.loss:
        return "the leader has committed entries that the member had, and has lost"
    return evidence.loss


def _requests(seen: Observation, evidence: Evidence) -> list[Action]:
    """Return what a member needs from its leader: a repair, a promotion, or nothing."""
    own = seen.own
    if own.is_damaged:
        if own.is_leader and (successor := _successor(evidence)):  # the leader is the source of new files
            return [HandOver(successor.member_id)]
        has_peers = len(own.members) > 1
        return [_repair(seen, evidence)] if seen.auto_repair and has_peers else []
    if own.entry is None or own.is_voter or own.stays_learner:
        return []
    if evidence.quorum and (asked := admitting(evidence.quorum)):
        return [Promote(asked)]
    return [Wait(no_flags(own))]


def _successor(evidence: Evidence) -> PeerStatus | None:
    healthy = [peer for peer in evidence.same_history if peer.is_running and not peer.is_damaged]
    voters = [peer for peer in healthy if peer.member_id in evidence.own.voters]
    return max(voters, key=lambda peer: peer.last_index, default=None)


def _repair(seen: Observation, evidence: Evidence) -> Action:
    """Return the next step of a damaged member, which votes until the leader can spare it (rule 1)."""
    own, quorum = seen.own, evidence.quorum
    if own.is_leader:
        return Wait(waits(own, Obstacle.NO_HEALTHY_VOTER, "no other voter is healthy"), REPAIR)
    if seen.repair_limit:
        return at_limit(seen)
    if quorum is None:
        return Wait(passing("it does not reach the leader and a majority of the voters"), REPAIR)
    if seen.move_obstacle:
        return Wait(waits(own, Obstacle.OWN_DISK, seen.move_obstacle), REPAIR)
    if doubt := missing_proof(own, quorum.head):  # the leader's status may only be a moment older
        return Wait(passing(doubt), REPAIR)
    return join(seen, quorum, REPAIR)
