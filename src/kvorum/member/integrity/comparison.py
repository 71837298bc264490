"""What the statuses of two members prove about each other. All functions are pure.

The same cluster ID does not mean the same history. A restored cluster can have the old IDs, a majority can
be rolled back and write on, and ``--force-new-cluster`` leaves members behind whose logs continue.
"""

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import history
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.status import FOREIGN, PeerStatus
from kvorum.telemetry.logging import hex_id

# --- member lists -------------------------------------------------------------------------------------------


def entry_for(own: PeerStatus, peer: PeerStatus) -> MemberInfo | None:
    """Return the entry for this member in a peer's member list: that with its ID, or its address and name."""
    names = own.name, ""  # ``member add`` announces no name
    by_address = (entry for entry in filter(own.is_at, peer.members) if entry.name in names)
    return peer.member(own.member_id) or next(by_address, None)


def caller_counts(own: PeerStatus, caller: PeerStatus) -> bool:
    """Return whether the status of a process counts although neither flags nor files name its address.

    It must list this member, or a cluster would claim a host that it has given up. It must also run at the
    address that it lists for itself, or a copy would speak for its original.
    """
    if not caller.members:
        # Its list is unreadable, so an empty member cannot rule out that it belongs to that cluster.
        return not own.member_id
    return entry_for(own, caller) is not None and caller.is_at_listed_address


# --- histories ----------------------------------------------------------------------------------------------


def first_conflict(first: PeerStatus, second: PeerStatus) -> int:
    """Return the first entry in which the logs of two members contradict each other, or 0."""
    settled = min(first.committed, second.committed)
    for earlier, later in ((first, second), (second, first)):
        if later.last_term > earlier.term:  # a later leader has all committed entries (Raft §5.4)
            settled = earlier.committed
    end = min(first.last_index, second.last_index)
    return history.first_conflict(first.marks, second.marks, end, settled)


def broken_promise(member: PeerStatus, observer: PeerStatus) -> str:
    """Return what a member lacks although another one has seen it on its disk, or an empty text."""
    promise = observer.seen.get(member.member_id)
    return promise.broken_by(member.term, member.vote, member.last_index) if promise else ""


def have_forked(first: PeerStatus, second: PeerStatus) -> bool:
    """Return whether the cluster IDs, a forced start or the logs show that two histories differ."""
    if first.cluster_id != second.cluster_id or first.lacks_bump != second.lacks_bump:
        return True
    return bool(first.fork_from(second) or second.fork_from(first) or first_conflict(first, second))


def unconfirmed_peers(member: PeerStatus) -> set[int]:
    """Return the members that a restored one has not seen in its own history. They may not be restored yet.

    A member that was added later is a learner or has no name until it serves.
    """
    if not member.is_restored:
        return set()
    unserved = {entry.id for entry in member.members if entry.name and not entry.client_urls}
    return unserved.intersection(member.voters) - {member.member_id, *member.seen}


def _is_restored_over(member: PeerStatus, other: PeerStatus) -> bool:
    """Return whether a member was restored, and another one remembers its ID from before the restore.

    The short log of a restored member contradicts nothing, so the old leader would simply undo the restore.
    This needs only the other's member list, so it also works against etcd.
    """
    if not member.is_restored or history.share_a_leader(member.marks, other.marks):
        return False
    is_stranger = member.last_term == FIRST_TERM or other.member_id in unconfirmed_peers(member)
    has_log = other.last_index > 0 or other.state == FOREIGN  # a new member only repeats another one's list
    remembers = has_log and other.has_seen_serve(member.member_id)
    return (is_stranger and remembers) or bool(broken_promise(member, other))


def _is_restore_between(first: PeerStatus, second: PeerStatus) -> bool:
    return _is_restored_over(first, second) or _is_restored_over(second, first)


def differ(first: PeerStatus, second: PeerStatus) -> bool:
    """Return whether two members are known to have different histories."""
    if 0 in (first.cluster_id, second.cluster_id):  # a member without data has no history
        return False
    return have_forked(first, second) or _is_restore_between(first, second)


def may_talk(own: PeerStatus, peer: PeerStatus, *, has_talked: bool) -> bool:
    """Return whether two processes may exchange Raft's messages, which trust terms and indexes blindly.

    Promises count only before the first message, because later a status may be older than a promise.
    """
    if has_talked or peer.state == FOREIGN:
        return not (have_forked(own, peer) or _is_restored_over(own, peer))
    return not (differ(own, peer) or _must_not_vote(own, peer) or _must_not_vote(peer, own))


def _must_not_vote(member: PeerStatus, observer: PeerStatus) -> bool:
    """Return whether a member has forgotten entries, so that it could elect a leader that lacks them."""
    has_caught_up = member.is_current and member.committed >= observer.committed
    if member.has_recovered or has_caught_up:
        return False
    return bool(broken_promise(member, observer))


def missing_proof(own: PeerStatus, holder: PeerStatus) -> str:
    """Return why another member may lack something that this one has committed, or an empty text."""
    name = holder.name
    if own.cluster_id not in (0, holder.cluster_id):
        return f"{name} belongs to the cluster {hex_id(holder.cluster_id)}, not to {hex_id(own.cluster_id)}"
    if fork := holder.fork_from(own):
        return f"the cluster of {name} was forced without {own.name} at entry {fork[-1]}"
    if own.last_term <= FIRST_TERM:  # it has never had a leader, so only a restore can have given it data
        return f"{own.name} has been restored, and {name} may have other data" if own.is_restored else ""
    if index := first_conflict(own, holder):
        return f"{name} has another entry {index} than {own.name}"
    if _is_restore_between(own, holder):
        return f"a restore lies between the data of {own.name} and that of {name}"
    if holder.last_index < own.committed or holder.last_term < own.committed_term:
        return f"{name} lacks the entry {own.committed}, which {own.name} has committed"
    if _has_forgotten_term(holder, own):
        return f"{name} does not remember the entry {own.committed}, which {own.name} has committed"
    return ""


def _has_forgotten_term(holder: PeerStatus, own: PeerStatus) -> bool:
    """Return whether a member has no mark for the last commit of this one, so a conflict would not show."""
    if own.committed_term <= FIRST_TERM:
        return False
    start = history.mark_at(holder.marks, own.committed).first
    return own.committed_term not in {mark.term for mark in holder.marks if mark.first >= start}
