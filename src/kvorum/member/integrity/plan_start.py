"""The decisions of ``planner.py`` before Raft starts: whether a member uses or gives up its files.

Two checks find an old copy of the directory:

- The files are a copy. ``member/identity`` records a number that the file system gave to that very file,
  which works on Linux with ext4, XFS and Btrfs. A copy is no damage, but it may be old, so its member does
  not vote at once. It continues if a quorum runs without it, and has not seen more of it.
- Another member has seen more. Members remember each other's term, vote and end of the log. If a quorum runs,
  a member that is behind what it has had needs a new ID, which it asks for with ``--auto-repair``.

Without a quorum, members of both kinds wait until all voters have responded. They then keep their IDs, but
begin in a new term and vote only for a log that is as complete as the best one. The next leader therefore has
every acknowledged write that any disk still has.

A volume snapshot, a lost last write or a copy over the existing files passes the first check. Such a rollback
is safe only if, before its start, the member reaches one of these. It waits for them for an election timeout,
but only for a moment once a leader has responded:

- the leader that it followed, while that one still leads;
- a member that has seen it commit more than it has now, which takes a few election timeouts;
- if it was the leader, a quorum without itself. It lets them elect a successor first, and may then keep its
  ID.
"""

from collections.abc import Sequence
from typing import Final

from kvorum.advice.obstacles import Obstacle
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import advice
from kvorum.member.integrity.advice import explain
from kvorum.member.integrity.comparison import missing_proof
from kvorum.member.integrity.evidence import Evidence, best_informed, majority_among
from kvorum.member.integrity.plan_empty import LISTENING_AGE, join, obstacle_to_repair
from kvorum.member.integrity.states import (
    REPAIR_LIMIT,
    DataState,
    Decision,
    Exit,
    Observation,
    RecordState,
    Start,
    Wait,
    become,
)
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus

SUCCESSOR_AGE: Final = 5.0
"""Election timeouts for which a former leader waits for an election without it."""

_NEED_REPAIR: Final = (FileState.DAMAGED, FileState.OUTDATED)


def decide(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    own = seen.own
    if state is DataState.REMOVED:
        return _stay_removed(seen, evidence)
    if evidence.original is not None:
        return become(DataState.CLONE, Wait(advice.original_runs(own)))
    if entry := _entry_at_other_address(state, evidence):
        return become(DataState.CLONE, Wait(advice.copy_at_other_address(entry, evidence, seen.silent)))
    if not own.has_usable_files or evidence.must_rejoin:
        return _replace(state, seen, evidence)
    if evidence.is_forced_out:
        return _stay_removed(seen, evidence)
    if own.files is FileState.OUTDATED:
        return _outdated(state, seen, evidence)
    if stranger := _listed_stranger(seen):
        return become(DataState.OTHER_HISTORY, Wait(advice.alone_beside(own, stranger)))
    if _waits_for_own_history(state, evidence):
        return become(DataState.OTHER_HISTORY, Wait(explain(evidence, seen.silent)))
    if _waits_for_new_id(state, seen, evidence):
        return become(state, Wait(advice.left_behind(own, seen.silent, is_forced=False)))
    if loss := evidence.loss:
        return become(DataState.UNCONFIRMED, RecordState(FileState.OUTDATED, loss))
    # Beside a quorum, a copy is as good as the original: the leader knows what its followers have
    # acknowledged, and has reported no loss.
    if own.files is FileState.COPY and not evidence.has_quorum:
        return _recover(seen, evidence)
    if seen.age < SUCCESSOR_AGE and evidence.awaits_successor:
        return become(state)
    return become(DataState.RUNNING, Start())


def _stay_removed(seen: Observation, evidence: Evidence) -> Decision:
    """Keep a removed member from voting, also while the survivor is down or unreachable (rule 3)."""
    own, forced = seen.own, evidence.forced_peer
    why = advice.removed_by(forced, own) if forced else advice.left_behind(own, seen.silent, is_forced=True)
    return become(DataState.REMOVED, Wait(why))


def _entry_at_other_address(state: DataState, evidence: Evidence) -> MemberInfo | None:
    """Return the member whose place these files would take, if it is listed at another address (rule 4).

    Otherwise a copy that was made for a test would serve, and change, the data of the real cluster.
    """
    own, quorum = evidence.own, evidence.quorum
    is_renamed = own.entry is not None and own.entry.name not in ("", own.name)
    if own.files is FileState.INTACT and state is not DataState.CLONE and not is_renamed:
        return None  # nothing shows a copy, so the host has a new address, with which etcd starts too
    newest = quorum.head if quorum else best_informed([own, *evidence.same_history])
    if newest.voters == [own.member_id]:
        return None  # no other member could carry out ``member update``
    entry = newest.member(own.member_id) or newest.named(own.name) or own.entry
    return None if own.is_at(entry) or _is_announced_to_etcd(evidence) else entry


def _is_announced_to_etcd(evidence: Evidence) -> bool:
    """Return whether the peers, which all run etcd, have applied a ``member update`` to this address.

    etcd does not tell its commit index, so the member's own list would always count as the newest.
    """
    own, peers = evidence.own, evidence.same_history
    entries = (peer.member(own.member_id) if peer.state == FOREIGN else None for peer in peers)
    return all(map(own.is_at, entries)) and majority_among(peers)


def _listed_stranger(seen: Observation) -> PeerStatus | None:
    """Return a member of ``--initial-cluster`` that has data, although this one has always been alone.

    That flag counts only at the first start. Hosts that have each run once without it are separate clusters,
    which may even have the same IDs, and clients would take them for one.
    """
    others = set(seen.listed_names) - {seen.own.name} if seen.has_been_alone else set()
    return next((peer for peer in seen.peers if peer.members and peer.name in others), None)


def _waits_for_own_history(state: DataState, evidence: Evidence) -> bool:
    """Return whether the member stays away from another history, also while that one restarts (rule 3)."""
    if evidence.own.files is FileState.COPY:
        return False  # it starts only with a quorum or all voters of its own history anyway
    if state is DataState.OTHER_HISTORY:
        return not evidence.can_continue
    return evidence.is_left_behind


def _waits_for_new_id(state: DataState, seen: Observation, evidence: Evidence) -> bool:
    """Return whether the members that have reported this one's removal may only be restarting.

    Removed members that started meanwhile could elect a leader by their old member list.
    """
    if state is not DataState.REPLACING or any(peer.is_running for peer in evidence.same_history):
        return False
    return bool(seen.silent) or any(peer.files is FileState.UNREAD for peer in evidence.peers)


# --- files that may be old, without a quorum ----------------------------------------------------------------


def _outdated(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    """Decide for files that are known to lack something. Beside a quorum, they need a new ID (rule 1)."""
    if seen.auto_repair and evidence.quorum:
        return _replace(state, seen, evidence)
    if evidence.quorum or len(seen.own.members) == 1:  # by itself, it would be a quorum of the wrong list
        return _unconfirmed(seen, evidence)
    return _recover(seen, evidence)


def _unconfirmed(seen: Observation, evidence: Evidence) -> Decision:
    is_lost = seen.own.files is FileState.OUTDATED and not (seen.auto_repair and len(seen.own.members) > 1)
    why = (advice.outdated if is_lost else advice.unconfirmed)(evidence, seen.silent)
    return become(DataState.UNCONFIRMED, Wait(why))


def _recover(seen: Observation, evidence: Evidence) -> Decision:
    """Start with files that may be old, where the cluster cannot elect a leader without them.

    Once all voters have responded, the most complete log has every acknowledged entry that still exists, and
    no forgotten vote is from a later term than the highest. This is how Viewstamped Replication recovers.
    """
    members = [seen.own, *(peer for peer in evidence.same_history if not peer.is_removed)]
    best = _most_complete_voter(seen.own, members)
    if best is None:
        return _unconfirmed(seen, evidence)
    return become(DataState.RECOVERING, Start(max(member.term for member in members) + 1, best.log_end))


def _most_complete_voter(own: PeerStatus, members: Sequence[PeerStatus]) -> PeerStatus | None:
    """Return the voter whose log the next leader must have, or None if a recovery is unsafe or needless."""
    voters = set(best_informed(members).voters)

    # A silent voter may have the only copy of an acknowledged entry, or know of a later term.
    have_all_responded = voters <= {member.member_id for member in members}
    if not have_all_responded:
        return None

    # A member of etcd does not describe its log, which may have the entries that this one lacks.
    if any(member.state == FOREIGN for member in members):
        return None

    # Intact members elect a leader by themselves, and that one knows exactly what this member must have.
    intact = [member for member in members if member.can_vote and member.files is FileState.INTACT]
    if majority_among(intact):
        return None

    # Without a usable majority no election can follow, and the start would only change the files.
    usable = [member for member in members if member.member_id in voters and member.has_usable_files]
    if voters and not majority_among(usable):
        return None

    # A damaged member or a learner cannot be elected, so entries that only it has would be lost.
    best = max(usable, key=lambda member: member.log_end, default=own)
    is_most_complete = all(member.log_end <= best.log_end for member in members)

    # A longer log from after a rollback would overwrite what this member has committed.
    has_own_commits = best is own or not missing_proof(own, best)
    return best if is_most_complete and has_own_commits else None


# --- files that must be replaced ----------------------------------------------------------------------------


def _replace(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    """Give up the ID and the files, if a live quorum has everything that they hold (rule 1)."""
    own = seen.own
    if not own.admits:
        return _give_up(seen)
    if own.files in _NEED_REPAIR:
        if not seen.auto_repair:
            return _give_up(seen)
        is_alone = not (seen.knows_peers or evidence.peers or seen.silent)
        if is_alone:
            return become(state) if seen.age < LISTENING_AGE else _give_up(seen)
    if evidence.quorum is None:
        return become(DataState.REPLACING, Wait(explain(evidence, seen.silent)))
    if doubt := missing_proof(own, evidence.quorum.head):
        return become(DataState.REPLACING, Wait(advice.waits(own, Obstacle.DIVERGED, doubt)))
    if seen.move_obstacle:
        return become(DataState.ENDED, Exit("; ".join(filter(None, (seen.fault, seen.move_obstacle)))))
    if own.files in _NEED_REPAIR and seen.repair_limit:
        return become(DataState.REPLACING, at_limit(seen))
    if obstacle := obstacle_to_repair(seen, evidence.quorum):
        return become(DataState.REPLACING, Wait(obstacle))
    return become(DataState.REPLACING, join(seen, evidence.quorum))


def _give_up(seen: Observation) -> Decision:
    return become(DataState.ENDED, Exit(f"{seen.fault}; {seen.remedy}"))


def at_limit(seen: Observation) -> Wait:
    """Return the problem of a member whose disk has needed too many repairs."""
    cause = f"{seen.repair_limit}, and now {seen.fault}"
    return Wait(advice.waits(seen.own, Obstacle.REPAIR_LIMIT, cause), REPAIR_LIMIT)
