"""What the members' statuses prove: which histories exist, and which of them has a quorum. All is pure.

The same cluster ID does not mean the same history. A restored cluster can have the old IDs, a majority can
be rolled back and write on, and ``--force-new-cluster`` leaves members behind whose logs continue.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, final

from kvorum.member.self_repair import history
from kvorum.member.self_repair.history import FIRST_TERM
from kvorum.member.self_repair.status import FOREIGN, PeerStatus
from kvorum.raft.quorum import majority
from kvorum.telemetry.logging import hex_id

# --- two members --------------------------------------------------------------------------------------------


def first_conflict(one: PeerStatus, other: PeerStatus) -> int:
    """Return the first entry in which the logs of two members contradict each other, or 0."""
    settled = min(one.committed, other.committed)
    for earlier, later in ((one, other), (other, one)):
        if later.last_term > earlier.term:  # a later leader has all committed entries (Raft §5.4)
            settled = earlier.committed
    return history.first_conflict(one.marks, other.marks, min(one.last_index, other.last_index), settled)


def broken_promise(member: PeerStatus, observer: PeerStatus) -> str:
    """Return what a member lacks although another one has seen it on its disk, or an empty text."""
    promise = observer.seen.get(member.member_id)
    return promise.broken_by(member.term, member.vote, member.last_index) if promise else ""


def _is_restored_over(member: PeerStatus, other: PeerStatus) -> bool:
    """Return whether a member was restored, and another one remembers an earlier life of its ID."""
    if not member.is_restored or history.share_a_leader(member.marks, other.marks):
        return False
    listed = other.member(member.member_id)
    has_served = listed is not None and bool(listed.client_urls)
    return (member.term == FIRST_TERM and has_served) or bool(broken_promise(member, other))


def _have_parted(one: PeerStatus, other: PeerStatus) -> bool:
    is_forced_out = one.returning.get(other.member_id) or other.returning.get(one.member_id)
    return one.cluster_id != other.cluster_id or bool(is_forced_out or first_conflict(one, other))


def differ(one: PeerStatus, other: PeerStatus) -> bool:
    """Return whether two members are known to have different histories."""
    if not (one.cluster_id and other.cluster_id):
        return False
    return _have_parted(one, other) or _is_restored_over(one, other) or _is_restored_over(other, one)


def may_talk(own: PeerStatus, peer: PeerStatus, *, has_talked: bool) -> bool:
    """Return whether two processes may exchange Raft's messages, which trust terms and indexes blindly.

    Promises count only before the first message, because later a status may be older than a promise.
    """
    if has_talked or peer.state == FOREIGN:
        return not (_have_parted(own, peer) or _is_restored_over(own, peer))
    return not (differ(own, peer) or _must_not_vote(own, peer) or _must_not_vote(peer, own))


def _must_not_vote(member: PeerStatus, observer: PeerStatus) -> bool:
    has_caught_up = member.is_current and member.committed >= observer.committed
    return bool(broken_promise(member, observer)) and not (member.has_recovered or has_caught_up)


def missing_proof(own: PeerStatus, holder: PeerStatus) -> str:
    """Return why another member may lack something that this one has committed, or an empty text."""
    name = holder.name
    if own.cluster_id not in (0, holder.cluster_id):
        return f"{name} belongs to the cluster {hex_id(holder.cluster_id)}, not to {hex_id(own.cluster_id)}"
    if own.last_term <= FIRST_TERM:
        return f"{own.name} has been restored, and {name} may have other data" if own.is_restored else ""
    # A follower learns of a commit after the client, so its whole log counts here.
    if (fork := holder.returning.get(own.member_id)) and own.log_end > fork:
        return f"the cluster of {name} was forced at entry {fork[-1]}, but {own.name} has later entries"
    if index := first_conflict(own, holder):
        return f"{name} has another entry {index} than {own.name}"
    if _is_restored_over(own, holder) or _is_restored_over(holder, own):
        return f"a restore lies between the data of {own.name} and that of {name}"
    if holder.last_index < own.committed or holder.last_term < own.committed_term:
        return f"{name} lacks the entry {own.committed}, which {own.name} has committed"
    known = [history.mark_at(holder.marks, own.committed)]
    known += [mark for mark in holder.marks if mark.first > own.committed]
    if (
        holder.run
        and own.committed_term > FIRST_TERM
        and all(one.term != own.committed_term for one in known)
    ):
        return f"{name} does not remember the entry {own.committed}, which {own.name} has committed"
    return ""


# --- groups of members --------------------------------------------------------------------------------------


class Quorum(NamedTuple):
    """A leader and the members that follow it, among them a majority of its voters."""

    head: PeerStatus
    """The leader. If that one runs etcd, the follower that knows most."""
    members: tuple[PeerStatus, ...]


def majority_among(members: Sequence[PeerStatus]) -> int:
    """Return how many of these members vote if they are a majority by the list of one of them, or else 0."""
    ids = {one.member_id for one in members}
    counts = ((len(ids.intersection(voters)), len(voters)) for voters in (one.voters for one in members))
    return max((count for count, size in counts if count >= majority(size)), default=0)


def live_quorums(statuses: Sequence[PeerStatus]) -> list[Quorum]:
    """Return the quorums that have responded. One process's claim to lead is not enough."""
    found: list[Quorum] = []
    current = [one for one in statuses if one.is_current]
    for head in sorted(current, key=lambda one: (not one.is_leader, -one.committed)):
        if any(head is member for quorum in found for member in quorum.members):
            continue
        members = tuple(
            one
            for one in statuses
            if (one.state == FOREIGN or (one.leader, one.term) == (head.leader, head.term))
            and not _have_parted(one, head)
        )
        ids, voters = {one.member_id for one in members}, head.voters
        if head.leader in ids and len(ids.intersection(voters)) >= majority(len(voters)):
            found.append(Quorum(head, members))
    return found


def histories(statuses: Iterable[PeerStatus]) -> list[list[PeerStatus]]:
    """Group the members that have data by their history. The result does not depend on their order."""
    groups: list[list[PeerStatus]] = []
    with_data = [one for one in statuses if one.cluster_id]
    for one in sorted(with_data, key=lambda one: (not one.leader, -one.last_term, -one.last_index, one.name)):
        if group := next((group for group in groups if not differ(group[0], one)), None):
            group.append(one)
        else:
            groups.append([one])
    return groups


def _is_in_place(process: PeerStatus) -> bool:
    """Return whether a process has the address that its own files list for it, as a clone has not."""
    listed = process.member(process.member_id)
    return listed is not None and not set(listed.peer_urls).isdisjoint(process.peer_urls)


def _weight(side: Sequence[PeerStatus], against: Sequence[PeerStatus]) -> tuple[int, bool, bool, str]:
    """Return what decides which of two histories serves. Both sides must get the same result at any time."""
    running = [one for one in side if one.is_running]
    voters = majority_among(running)
    if against and all(len(one.voters) == 1 for one in against):
        # A single voter is one process, too. It yields to a quorum of which it reaches only one member.
        voters = max([voters, *(majority(len(one.voters)) for one in running if one.is_current)])
    if not voters:
        return 0, False, False, ""
    is_forced = any(one.returning.get(other.member_id) for one in running for other in against)
    is_in_place = any(map(_is_in_place, running))
    return voters, is_in_place, is_forced, max(f"{one.name} {one.peer_urls}" for one in running)


def _supersedes(side: Sequence[PeerStatus], other: Sequence[PeerStatus]) -> bool:
    """Return whether a side was forced and has been written to since, while the other has not.

    The forced side then has every write of both, so the other one would only serve stale data.
    """
    for one in filter(_is_in_place, side):
        fork = max((one.returning.get(member.member_id, ()) for member in other), default=())
        if fork and one.last_write > fork and all(_has_writes_of(one, it, fork) for it in other):
            return True
    return False


def _has_writes_of(forced: PeerStatus, other: PeerStatus, fork: tuple[int, ...]) -> bool:
    """Return whether another member's writes all lie in what both logs had in common before a fork."""
    last = other.last_write or other.log_end
    is_contradicted = 0 < first_conflict(forced, other) <= last[-1]
    is_related = not other.last_index or history.share_a_leader(forced.marks, other.marks)
    return last <= fork and is_related and not is_contradicted


def _prevails(side: Sequence[PeerStatus], other: Sequence[PeerStatus]) -> bool:
    """Return whether the members of another history must yield to a side."""
    weight = _weight(side, other)
    return (
        bool(weight[0])
        and (_supersedes(side, other) or weight > _weight(other, side))
        and not _supersedes(other, side)
    )


@final
class Evidence:
    """What one exchange of statuses proves to one member."""

    def __init__(self, own: PeerStatus, responses: Sequence[PeerStatus], *, knows_peers: bool) -> None:
        """``knows_peers`` is whether its flags or files name the address of another member."""
        self.own: Final = own
        self.original: Final = next(filter(self._is_original, responses), None)
        """The process that has this member's ID or name at this member's address, if this one is a clone."""
        known = [own, *(one for one in responses if not one.is_stranger)]
        responses = [
            replace(one, is_stranger=False) if _is_newcomer(one, known) else one for one in responses
        ]
        taken = {(one.cluster_id, one.member_id) for one in (own, *responses) if not one.is_stranger}
        has_company = knows_peers and own.voters != [own.member_id]
        self.peers: Final = [one for one in responses if not _may_be_clone(one, taken, has_company)]
        self.quorums: Final = live_quorums([own, *self.peers])
        """The quorums of all clusters."""
        quorums = [one for one in self.quorums if own.cluster_id in (0, one.head.cluster_id)]
        opposed = {id(member) for one in quorums if self._is_opposed(one) for member in one.members}
        self.allies: Final[list[PeerStatus]] = []
        """The peers that are not known to have another history."""
        self.rivals: Final[list[PeerStatus]] = []
        """The peers that have another history under the same cluster ID."""
        for one in self.peers:
            if one.cluster_id and one.cluster_id == own.cluster_id:
                (self.rivals if id(one) in opposed or differ(own, one) else self.allies).append(one)
        side = [own, *(one for one in self.allies if not one.has_removed_asker)]
        self.has_majority: Final = bool(_weight(side, ())[0])
        """Whether a majority of the voters runs with this member's history, and has not removed it."""
        self.is_outweighed: Final = any(_prevails(group, side) for group in histories(self.rivals))
        """Whether another history runs and prevails, so that this member must not serve."""
        if (self.has_majority or _supersedes(side, self.rivals)) and not self.is_outweighed:
            quorums = [one for one in quorums if not self.is_rival(one.head)]
        self.quorum: Final = max(quorums, key=lambda one: (len(one.members), one.head.term), default=None)
        """The quorum whose word counts for this member."""

    def is_rival(self, peer: PeerStatus) -> bool:
        """Return whether a peer is one of ``rivals``."""
        return any(peer is one for one in self.rivals)

    @property
    def is_dismissed(self) -> bool:
        """Whether the cluster has removed this member, and lets it join anew."""
        own = self.own
        if own.member_id in own.returning:
            return True
        if self.quorum is not None:
            return own.member_id in self.quorum.head.returning
        told = (one.can_vote and own.member_id in one.returning for one in self.allies + self.rivals)
        return not self.has_majority and any(told)

    @property
    def loss(self) -> str:
        """What this member has lost by the word of a member of its own history, or an empty text."""
        own = self.own
        for one in () if own.is_current or own.has_recovered else self.allies:
            counts = not one.is_stranger if self.quorum is None else one.leader == self.quorum.head.leader
            if counts and not one.is_removed and (loss := broken_promise(own, one)):
                return (
                    f"the member has lost a part of its log, or runs on an old copy of it: {one.name} knows"
                    f" that {loss}"
                )
        return ""

    @property
    def awaits_successor(self) -> bool:
        """Whether a former leader lacks entries of its term, and the others can elect a leader without it.

        It sends entries before its own sync, so a power cut explains that, and no peer can prove a loss. But
        after a rollback it may have counted them, and its vote could elect a member that lacks them, too. Any
        leader that is elected without it has them.
        """
        own = self.own
        term, index = max((one.log_end for one in self.allies), default=(0, 0))
        is_behind_itself = (own.vote, own.term) == (own.member_id, term) and index > own.last_index
        return is_behind_itself and bool(majority_among([one for one in self.allies if one.can_vote]))

    def _is_original(self, peer: PeerStatus) -> bool:
        own = self.own
        listed = own.member(own.member_id)
        is_same = (peer.cluster_id, peer.member_id) == (own.cluster_id, own.member_id)
        is_namesake = peer.name == own.name and peer.cluster_id in (0, own.cluster_id)
        return (is_same or is_namesake) and listed is not None and peer.address in listed.peer_urls

    def _is_opposed(self, quorum: Quorum) -> bool:
        """Return whether a quorum has another history, which its leader can show even without marks."""
        own, head = self.own, quorum.head
        if not (own.member_id and own.committed) or any(own is one for one in quorum.members):
            return False
        is_known = head.has_removed_asker or head.member(own.member_id) is not None
        lacks_something = head.is_leader and (head.last_index < own.committed or not is_known)
        # A leader that has just been removed leads for another moment, which must stop no running member.
        return differ(own, head) or lacks_something or (head.is_removed and not own.is_running)


def _is_newcomer(peer: PeerStatus, known: Sequence[PeerStatus]) -> bool:
    """Return whether a process at an unknown address has joined with that address and a name of its own."""
    if not (peer.is_stranger and _is_in_place(peer)):
        return False
    return not any(one.name == peer.name or one.member(peer.member_id) for one in known)


def _may_be_clone(peer: PeerStatus, taken: set[tuple[int, int]], has_company: bool) -> bool:
    """Return whether a process at an unknown address has a known member's ID, or is a quorum by itself."""
    if not (peer.is_stranger and peer.member_id):
        return False
    is_alone = peer.voters == [peer.member_id] and (has_company or not _is_in_place(peer))
    return (peer.cluster_id, peer.member_id) in taken or is_alone
