"""The decisions of ``planner.py`` for a member without data: whether it founds or joins a cluster.

``founding.py`` has the rule for all members. The flags add what a member does if that refuses it:

- With ``--auto-repair``, it only replaces the listed member with its name and peer URL, and only if no other
  member has been replaced for missing files within a day. A wrong directory that is rolled out host by host
  therefore stops at the second one, while a majority has its files.
- With ``--auto-join``, the operator says that an empty directory is meant. The member asks for an ID in any
  case, and founders agree on a random cluster ID. They do not start at the same instant, so one that has no
  entry of a leader still counts as empty.
"""

from typing import Final

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import RemedyKind
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.integrity import advice, founding
from kvorum.member.integrity.advice import explain, silence
from kvorum.member.integrity.evidence import Evidence, Quorum, only
from kvorum.member.integrity.states import (
    DataState,
    Decision,
    Found,
    Join,
    Observation,
    TakeId,
    Wait,
    become,
)
from kvorum.member.integrity.status import BLANK, FileState, PeerStatus, is_permanent_learner

LISTENING_AGE: Final = 1.0
"""Election timeouts for which a member waits for calls. Members that its flags do not list dial it ten times
a second, if it was one of them."""


def decide(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    if not seen.auto_join:
        return _only_replace(seen, evidence) if seen.auto_repair else founding.decide(seen, evidence)
    if seen.own.files is FileState.BLANK:
        if all(peer.state == BLANK or peer.is_pristine for peer in evidence.peers):
            return founding.decide(seen, evidence) if seen.with_majority else _found(state, seen, evidence)
        if _takes_id(decision := founding.decide(seen, evidence)):
            return decision
    # The cluster that lists this member comes first, because its flags may name a reused address (rule 4).
    quorums = evidence.quorums
    if listed_in := {peer.cluster_id for peer in evidence.peers if seen.own.name in peer.names}:
        quorums = [quorum for quorum in quorums if quorum.head.cluster_id in listed_in]
    elif seen.age < LISTENING_AGE:
        return become(DataState.EMPTY)
    quorum = only(quorums)
    if quorum is None:
        return become(DataState.EMPTY, Wait(explain(evidence, seen.silent)))
    head = quorum.head
    if not listed_in and _may_be_reused_address(seen, head):
        return become(DataState.EMPTY, Wait(advice.possibly_other_cluster(seen.own, head, seen.silent)))
    if head.is_only_voter and not head.is_at_listed_address:  # as a learner, it would dial the wrong address
        return become(DataState.EMPTY, Wait(advice.survivor_at_other_address(seen.own, head)))
    return become(DataState.EMPTY, join(seen, quorum))


def _takes_id(decision: Decision) -> bool:
    """Return whether the member takes an ID that it has not asked for itself, or would if confirmed."""
    match decision.actions:
        case (TakeId(member=member),):
            return not is_self_chosen(member.id)
        case (Wait(why=why),):
            return any(one.kind is RemedyKind.CONFIRM_NEW for one in why.remedies)
    return False


def _only_replace(seen: Observation, evidence: Evidence) -> Decision:
    """Ask for a new ID only in place of a listed member. Otherwise do what a member without flags does."""
    plain = founding.decide(seen, evidence)
    related = [peer for peer in evidence.peers if peer.token in ("", seen.own.token) and not peer.is_pristine]
    listing = [peer for peer in related if _has_place(seen, peer)]
    if _takes_id(plain) or not listing:
        return plain
    quorum = only([quorum for quorum in evidence.quorums if quorum.head.has_cluster_of(listing[0])])
    if quorum is None:
        return become(DataState.EMPTY, Wait(explain(evidence, seen.silent)))
    if obstacle := obstacle_to_repair(seen, quorum):
        return become(DataState.EMPTIED, Wait(obstacle))
    return become(DataState.EMPTY, join(seen, quorum))


def _has_place(seen: Observation, peer: PeerStatus) -> bool:
    """Return whether a peer lists this member's name and address, or has just removed that entry for it."""
    entry = founding.own_entry(seen, peer)
    is_listed = entry is not None and entry.name in ("", seen.own.name)  # ``member add`` announces no name
    return is_listed or peer.returning.get(seen.replaced_id) == ()


def obstacle_to_repair(seen: Observation, quorum: Quorum) -> Finding | None:
    """Return why a member without ``--auto-join`` leaves its replacement to an operator, if it does."""
    head = quorum.head
    if seen.auto_join:
        return None
    if not (seen.own.member_id or _has_place(seen, head)):  # the leader judges an ID that the files name
        return advice.not_listed(seen.own, [head], {})
    earlier = next((member for member in quorum.members if member.has_joined_empty), None)
    if earlier and seen.has_missing_files and head.has_seen_serve(_replaced(seen, head)):
        return advice.second_without_files(seen.own, earlier)
    return None


def _replaced(seen: Observation, head: PeerStatus) -> int:
    entry = founding.own_entry(seen, head)
    return 0 if entry is None else entry.id


def _may_be_reused_address(seen: Observation, head: PeerStatus) -> bool:
    """Return whether the silent addresses in the flags could be this member's cluster instead (rule 4).

    A removed host that has founded its own cluster may still be in the flags, and even under its name.
    """
    # The operator has asked for a join, or the cluster has a reason not to list its former members.
    if seen.only_joins or head.returning or head.is_restored:
        return False
    if head.name in seen.listed_names[:1]:  # a cluster grows from its first member, one host at a time
        return False
    listed = {url for member in head.members for url in member.peer_urls}
    return sum(map(listed.isdisjoint, seen.silent)) >= len(head.members)


def _found(state: DataState, seen: Observation, evidence: Evidence) -> Decision:
    """Found a cluster with a random ID once all agree. Each checks for itself, as it may know more."""
    peers = evidence.peers
    if seen.age < LISTENING_AGE:
        return become(DataState.EMPTY)
    if obstacle := _obstacle_to_founding(seen, evidence):
        return become(DataState.EMPTY, Wait(obstacle))
    if state is not DataState.FOUNDING and (reading := founding.archive_first(seen)):
        return reading
    if undecided := [peer for peer in peers if not peer.agrees_to_found]:
        peer = max(undecided, key=lambda peer: bool(peer.waits_for))
        if peer.waits_for:
            return become(DataState.FOUNDING, Wait(advice.passing(f"{peer.name} waits: {peer.waits_for}")))
        return become(DataState.FOUNDING)
    # The founder with the first name chooses a random ID. With etcd's, which follows from the flags, a
    # volume from before an earlier founding could win an election.
    chosen = [peer.cluster_id for peer in peers if peer.is_pristine]
    if chosen or all(seen.own.name < peer.name for peer in peers):
        return become(DataState.RUNNING, Found(min(chosen, default=0)))
    return become(DataState.FOUNDING)


def _obstacle_to_founding(seen: Observation, evidence: Evidence) -> Finding | None:
    own = seen.own
    if seen.only_joins:
        return advice.not_listed(own, [], seen.silent)
    if absent := silence(seen.silent) or founding.unheard(seen, evidence.peers):  # it may still have the data
        cause = f"a new cluster needs all members that are listed or have called, but {absent}"
        return advice.waits(own, Obstacle.FOUNDERS_MISSING, cause)
    other = next((peer for peer in evidence.peers if peer.founds != own.founds), None)
    return other and advice.waits(own, Obstacle.FOUNDERS_MISSING, advice.other_founders(other))


def admitting(quorum: Quorum) -> PeerStatus | None:
    """Return the leader, or another voter that can take over from a leader without the flags."""
    able = [member for member in quorum.members if member.admits and member.address and member.is_voter]
    return max(able, key=lambda member: (member.is_leader, not member.is_damaged), default=None)


def join(seen: Observation, quorum: Quorum, kind: str = "") -> Join | Wait:
    """Return the request for a new ID, with the role that the member had before."""
    own, head, asked = seen.own, quorum.head, admitting(quorum)
    if asked is None:
        return Wait(advice.no_flags(own), kind)
    if (namesake := head.named(own.name)) and namesake.id not in (own.member_id, _replaced(seen, head)):
        return Wait(advice.name_is_listed(own, namesake), kind)
    # ``member add`` announces an address, but no name.
    former = head.named(own.name) or next(filter(own.is_at, head.members), own.entry)
    stays_learner = seen.stays_learner if former is None else is_permanent_learner(former)
    return Join(asked, stays_learner, _replaced(seen, head))
