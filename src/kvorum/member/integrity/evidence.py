"""What one exchange of statuses proves: who shares its history, and who has a quorum. All is pure.

It distinguishes histories, but never ranks them, because only an operator knows which one is wanted.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, final

from kvorum.member.integrity.comparison import broken_promise, caller_counts, differ, have_forked
from kvorum.member.integrity.status import FOREIGN, PeerStatus
from kvorum.raft.quorum import majority


class Quorum(NamedTuple):
    """A leader and the members that follow it, among them a majority of its voters."""

    head: PeerStatus
    """The leader. If that one runs etcd, the follower that knows most."""
    members: tuple[PeerStatus, ...]


def _are_majority_of(ids: set[int], voters: Sequence[int]) -> bool:
    return len(ids.intersection(voters)) >= majority(len(voters))


def majority_among(members: Sequence[PeerStatus]) -> bool:
    """Return whether some members include a majority of the voters, by the member list of any of them."""
    ids = {member.member_id for member in members}
    return any(_are_majority_of(ids, member.voters) for member in members)


def best_informed(members: Iterable[PeerStatus]) -> PeerStatus:
    """Return the member that has the newest member list. Names break a tie, so that all agree."""
    return max(members, key=lambda member: (bool(member.members), member.committed, member.name))


def _has_same_leader(member: PeerStatus, head: PeerStatus) -> bool:
    if have_forked(member, head):
        return False
    # A member of etcd does not say whom it follows.
    return member.state == FOREIGN or (member.leader, member.term) == (head.leader, head.term)


def live_quorums(statuses: Sequence[PeerStatus]) -> list[Quorum]:
    """Return the quorums that have responded. A claim to lead is not enough, as it may be out of date."""
    found: list[Quorum] = []
    counted: list[PeerStatus] = []
    for head in sorted(statuses, key=lambda status: (not status.is_leader, -status.committed)):
        if head in counted or not head.is_current:
            continue
        members = tuple(status for status in statuses if _has_same_leader(status, head))
        ids = {member.member_id for member in members}
        if head.leader in ids and _are_majority_of(ids, head.voters):
            found.append(Quorum(head, members))
            counted += members
    return found


def only(quorums: Sequence[Quorum]) -> Quorum | None:
    """Return the quorum if there is exactly one. A choice among several would be a guess."""
    return quorums[0] if len(quorums) == 1 else None


@final
class Evidence:
    """The conclusions of one member. ``responses`` and ``callers`` are as in ``Observation``."""

    def __init__(
        self, own: PeerStatus, responses: Sequence[PeerStatus], callers: Sequence[PeerStatus] = ()
    ) -> None:
        self.own: Final = own
        self.responses: Final = [*responses, *callers]
        """All statuses, including those on which no decision may rest."""
        counted = [*responses, *(caller for caller in callers if caller_counts(own, caller))]
        self.peers: Final = [peer for peer in counted if not own.has_id_of(peer)]
        """The other members whose statuses count."""
        self.quorums: Final = live_quorums([own, *self.peers])
        """The quorums of all clusters and histories."""

        own_quorums = [quorum for quorum in self.quorums if not self._has_other_history(quorum)]
        in_other_quorum = [peer for one in self.quorums if one not in own_quorums for peer in one.members]

        self.same_history: Final[list[PeerStatus]] = []
        """The peers with this member's cluster ID that are not known to have another history."""
        self.other_history: Final[list[PeerStatus]] = []
        """The peers that have another history under the same cluster ID."""
        for peer in filter(own.has_cluster_of, self.peers):
            if peer in in_other_quorum or differ(own, peer):
                self.other_history.append(peer)
            else:
                self.same_history.append(peer)

        listing = [quorum for quorum in own_quorums if quorum.head.member(own.member_id)]
        self.quorum: Final = only(listing or own_quorums)
        """The live quorum of this member's own history."""

    def _has_other_history(self, quorum: Quorum) -> bool:
        """Return whether a quorum has another history, which can show even where the marks do not."""
        own, head = self.own, quorum.head
        if own in quorum.members:
            return False
        if differ(own, head):
            return True
        if not (own.member_id and own.committed):
            return False
        # A leader has every committed entry (Raft §5.4), including the one that has added this member.
        knows_member = head.has_removed_asker or head.member(own.member_id) is not None
        if head.is_leader and (head.last_index < own.committed or not knows_member):
            return True
        # A removed leader leads for another moment at most, so this one has returned from older files.
        return head.is_removed and not own.is_running

    @property
    def original(self) -> PeerStatus | None:
        """The process that has this member's ID or name at this member's address, if this one is a copy."""
        if len(self.own.members) == 1:  # it is a cluster of its own, and takes no member's place
            return None
        return next(filter(self._is_original, self.responses), None)

    def _is_original(self, peer: PeerStatus) -> bool:
        own, entry = self.own, self.own.entry
        if entry is None or peer.address not in entry.peer_urls:
            return False
        is_same_member = own.has_id_of(peer) or peer.name == own.name
        return is_same_member and not differ(own, peer)

    @property
    def has_quorum(self) -> bool:
        """Whether its own history has a live quorum, which may consist of members of etcd."""
        return self.quorum is not None or any(peer.has_quorum for peer in self.same_history)

    @property
    def grown_cluster(self) -> PeerStatus | None:
        """A member of another quorum with this member's cluster ID, in which its ID and address serve."""
        own, etcd = self.own, [peer for peer in self.peers if peer.state == FOREIGN]
        heads = [quorum.head for quorum in self.quorums if own not in quorum.members]
        for head in heads + etcd * majority_among(etcd):  # etcd does not say whom it follows
            is_listed = own.is_at(head.member(own.member_id)) and head.has_seen_serve(own.member_id)
            if is_listed and own.has_cluster_of(head):
                return head
        return None

    @property
    def can_continue(self) -> bool:
        """Whether its own history has a leader, or the members that respond could elect one with it.

        Members that wait count, because otherwise each of them would wait for another one to start.
        """
        if self.own.leader or self.quorum:
            return True
        # Raft dials only the listed addresses, and refuses the messages of a removed member.
        usable = [
            peer for peer in self.same_history if peer.is_at_listed_address and not peer.has_removed_asker
        ]
        return majority_among([member for member in (self.own, *usable) if member.could_vote])

    @property
    def is_left_behind(self) -> bool:
        """Whether only another history can serve, so that this member would return abandoned data."""
        if self.can_continue:
            return False
        running = [peer for peer in self.other_history if peer.is_running]
        return majority_among(running) or any(peer.is_current for peer in running)

    @property
    def remover(self) -> PeerStatus | None:
        """A process that has removed this member, at an address that Raft dials. etcd stops for it (rule 3).

        Raft would also still dial the members that self-repair has removed. A member
        of etcd does not count, because it may only be too far behind to list this one.
        """
        own = self.own
        dialed = {url for entry in own.members if entry.id != own.member_id for url in entry.peer_urls}
        for peer in filter(own.has_cluster_of, self.peers):
            is_dialed = peer.address in dialed or (own.lets_return(peer) and peer.is_at_listed_address)
            if is_dialed and peer.has_removed_asker and peer.state != FOREIGN:
                return peer
        return None

    @property
    def forced_peer(self) -> PeerStatus | None:
        """A member of a cluster that was forced without this one, also where Raft does not dial it.

        If each side has removed the other, they are two clusters, and neither has a claim on the other.
        """
        forced = [peer for peer in self.other_history if peer.fork_from(self.own)]
        if not forced or self.own.is_only_voter or any(peer.is_removed for peer in forced):
            return None
        return forced[0]

    @property
    def is_forced_out(self) -> bool:
        """Whether a forced start has removed this member, and no majority of its old history runs.

        Members that have yet to start do not count, because their start is what would split the cluster.
        """
        if self.forced_peer is None or self.own.leader or self.quorum:
            return False
        return not majority_among([member for member in (self.own, *self.same_history) if member.is_running])

    @property
    def must_rejoin(self) -> bool:
        """Whether its own history has removed this member automatically, and lets it join under a new ID."""
        return any(member.lets_return(self.own) for member in (self.own, *self.same_history))

    @property
    def loss(self) -> str:
        """What this member has lost according to a member of its own history, or an empty text."""
        own = self.own
        if own.is_current or own.has_recovered:  # it has the entries again, or cannot vote against them
            return ""
        for peer in filter(self._is_witness, self.same_history):
            if loss := broken_promise(own, peer):
                return (
                    f"the member has lost a part of its log, or runs on an old copy of it: {peer.name} knows"
                    f" that {loss}"
                )
        return ""

    def _is_witness(self, peer: PeerStatus) -> bool:
        """Return whether a peer's memory counts. Outside a live quorum, it may be from before a rollback."""
        if peer.is_removed:
            return False
        return self.quorum is None or peer.leader == self.quorum.head.leader

    @property
    def awaits_successor(self) -> bool:
        """Whether a former leader lacks entries of its term, and the others can elect a leader without it.

        It sends entries before its own sync, so a power cut explains that, and no peer can prove a loss. But
        after a rollback it may have counted them, and its vote could elect a member that lacks them, too. Any
        leader that is elected without it has them.
        """
        own = self.own
        term, index = max((peer.log_end for peer in self.same_history), default=(0, 0))
        may_have_led = (own.vote, own.term) == (own.member_id, term)
        if not may_have_led or index <= own.last_index:
            return False
        return majority_among([peer for peer in self.same_history if peer.can_vote])
