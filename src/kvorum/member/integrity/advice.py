"""Finds out from the statuses why a member waits. All functions are pure.

Each describes the cause, as a text and as a ``WaitCause``, and leaves the remedies to ``kvorum.advice``.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from kvorum.advice.choice import MemberReport, WaitCause, advise, survivors
from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.base.procedures import force_new_cluster
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.errors import EtcdError
from kvorum.member.integrity.comparison import differ
from kvorum.member.integrity.evidence import Evidence, best_informed, majority_among
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus
from kvorum.telemetry.logging import hex_id

type Silent = Mapping[tuple[str, ...], str]
type _Cause = tuple[WaitCause, str]

_OTHERS: Final = ("the other members",)
_FORCE_AGAIN: Final = (
    "stop the member, back up its data directory, and delete member/identity in it."
    f" {force_new_cluster('this member')}"
)
REPEATED_FORCE: Final = f"the last start had it, too; to force the cluster again, first {_FORCE_AGAIN}"
UNCERTAIN_FORCE: Final = (
    "refusing --force-new-cluster, because it may be left over from an earlier start: member/identity in the"
    " data directory is damaged, or records a forced start before a copy or a move. If the flag is left"
    f" over, remove it. To force the cluster now, first {_FORCE_AGAIN}"
)
_NO_FLAGS: Final = (
    "no voter that responds has a leader and one of the flags --auto-join, --auto-repair and"
    " --auto-remove-after"
)


class ObstacleError(Exception):
    """A request to join must wait. The text is the cause, and ``named`` the other member in it."""

    def __init__(self, cause: str, obstacle: Obstacle = Obstacle.PASSING, named: str = "") -> None:
        super().__init__(cause)
        self.obstacle: Final = obstacle
        self.named: Final = named


def refused(own: PeerStatus, error: Exception) -> Finding:
    """Return the finding for an action that has failed, and that the member repeats."""
    if isinstance(error, ObstacleError):
        return waits(own, error.obstacle, str(error), error.named)
    return passing(error.message if isinstance(error, EtcdError) else str(error))


def waits(own: PeerStatus, obstacle: Obstacle, cause: str, *named: str) -> Finding:
    """Return the finding for an obstacle that needs no parameters but other members' names."""
    return advise(_at(own, obstacle, *named), cause)


def passing(cause: str) -> Finding:
    """Return the finding for a wait that usually ends by itself."""
    return advise(WaitCause(Obstacle.PASSING), cause)


def _at(own: PeerStatus, obstacle: Obstacle, *named: str) -> WaitCause:
    return WaitCause(obstacle, own.name, named, has_self_repair=own.admits)


def _all(*facts: str) -> str:
    return "; ".join(filter(None, facts))


def _names(members: Iterable[PeerStatus]) -> list[str]:
    return sorted(one.name for one in members)


def silence(silent: Silent) -> str:
    """Return which addresses do not respond, and why."""
    return "; ".join(f"{urls[0]} does not respond ({reason})" for urls, reason in silent.items())


def listing_of(entry: MemberInfo) -> str:
    return f"the cluster lists {entry.name} ({hex_id(entry.id)}) at {', '.join(entry.peer_urls)}"


def refusal_of_force(with_leader: Sequence[PeerStatus]) -> str:
    """Return why a forced start is refused, and how to proceed."""
    members = ", ".join(f"{member.name} at {member.address}" for member in with_leader)
    return (
        f"refusing --force-new-cluster, because the cluster {hex_id(with_leader[0].cluster_id)} has a live"
        f" leader, according to {members}. To stay in that cluster, remove the flag now, because a restart"
        " with it takes effect whenever there is no leader. To get a separate cluster with the same data, use"
        " `kvorumctl snapshot save` and `kvorumutl snapshot restore`. To continue from this member instead,"
        f" back up the cluster first. {force_new_cluster('this member')}"
    )


# --- an empty member ----------------------------------------------------------------------------------------


def other_founders(peer: PeerStatus) -> str:
    """Return why an empty peer is no founder of this member's cluster."""
    return (
        f"{peer.name} would not bootstrap the same cluster: give all members the same --initial-cluster,"
        " --initial-cluster-token and --initial-cluster-state"
    )


def founders_missing(own: PeerStatus, reasons: Sequence[str], with_data: Sequence[PeerStatus]) -> Finding:
    """Explain that a founder waits for the other members of ``--initial-cluster``."""
    cause = "a new cluster needs all members of --initial-cluster, because one of them may have data"
    cause = f"{cause}: {_all(*reasons)}"
    # With data, its flags give another ID, as after a restore with a new token, or a change of address.
    return _unlisted(cause, own, with_data) if with_data else waits(own, Obstacle.FOUNDERS_MISSING, cause)


def no_cluster(own: PeerStatus, cause: str) -> Finding:
    """Explain that an empty member must not found a cluster, and finds none to join."""
    return advise(_at(own, Obstacle.NO_CLUSTER)._replace(absent=_OTHERS), cause)


def set_aside_only(own: PeerStatus) -> Finding:
    """Explain that an interrupted repair is no reason for an empty cluster."""
    cause = "its files were set aside, so it founds no cluster"
    return no_cluster(own, f"{cause}: check --data-dir, or move the folder set-aside away")


def not_listed(own: PeerStatus, with_data: Sequence[PeerStatus], silent: Silent) -> Finding:
    """Explain that an empty member has found no cluster that expects it."""
    if not with_data:
        cause = "no member that responds has data, but --initial-cluster-state is existing"
        return no_cluster(own, _all(cause, silence(silent)))
    cause = f"the cluster of {with_data[0].name} does not list its peer URL"
    return _unlisted(_all(cause, silence(silent)), own, with_data)


def _unlisted(cause: str, own: PeerStatus, with_data: Sequence[PeerStatus]) -> Finding:
    """Tell two cases apart, because a cluster refuses ``member add`` while it lists the former host."""
    namesake = best_informed(with_data).named(own.name)
    if namesake is None or own.is_at(namesake):
        return waits(own, Obstacle.NOT_LISTED, cause)
    situation = _at(own, Obstacle.NAME_LISTED, own.name)._replace(option=hex_id(namesake.id))
    return advise(situation, _all(cause, listing_of(namesake)))


def name_is_listed(own: PeerStatus, namesake: MemberInfo) -> Finding:
    """Explain that a member replaces no member at another address, which may only be in maintenance."""
    return waits(own, Obstacle.NAME_TAKEN, f"{listing_of(namesake)}: check --name", namesake.name)


def witnesses_missing(
    member_id: int, reasons: Sequence[str], evidence: Evidence, silent: Silent, *, may_be_new: bool
) -> Finding:
    """Explain that an empty member waits for the members that could have seen its ID serve."""
    cause = f"too few voters confirm that the ID {hex_id(member_id)} has never served: {_all(*reasons)}"
    situation, _ = _without_quorum([evidence.own, *evidence.peers], silent)
    return advise(situation._replace(may_be_new=may_be_new), cause)


def witness_emptied(
    member_id: int, witness: PeerStatus, evidence: Evidence, silent: Silent, *, may_be_new: bool
) -> Finding:
    """Explain that an empty member may have formed a quorum with another one that has lost its files."""
    cause = (
        f"{witness.name} is empty too, so it cannot confirm that the ID {hex_id(member_id)} has never served"
    )
    situation, cause = _without_its_files(cause, evidence, silent)
    return advise(situation._replace(may_be_new=may_be_new), cause)


def emptied(member_id: int, witness: PeerStatus, evidence: Evidence, silent: Silent) -> Finding:
    """Explain that an empty member does not vote under its former ID. The first words are etcd's."""
    cause = f"member {hex_id(member_id)} has already been bootstrapped, as {witness.name} knows"
    return advise(*_without_its_files(f"{cause}, but its data directory is empty", evidence, silent))


def second_without_files(own: PeerStatus, earlier: PeerStatus) -> Finding:
    """Explain that self-repair replaces no second member that lacks its files."""
    cause = f"{earlier.name} has also started without its files within a day, and was replaced"
    return advise(_at(own, Obstacle.SECOND_WITHOUT_FILES)._replace(option=earlier.name), cause)


def no_flags(own: PeerStatus) -> Finding:
    """Explain that no member would admit this one."""
    return waits(own, Obstacle.NO_FLAGS, _NO_FLAGS)


def survivor_at_other_address(own: PeerStatus, survivor: PeerStatus) -> Finding:
    """Explain that an empty member joins a forced survivor only at the address in its member list."""
    cause = (
        f"{survivor.name} ({hex_id(survivor.member_id)}) responds at {survivor.address},"
        " but its member list has another address for it"
    )
    return waits(own, Obstacle.SURVIVOR_MOVED, cause, survivor.name)


def possibly_other_cluster(own: PeerStatus, head: PeerStatus, silent: Silent) -> Finding:
    """Explain that an empty member does not join a cluster that may have reused one of its addresses."""
    cause = (
        f"the cluster of {head.name} lists neither it nor the other members of --initial-cluster, which may"
        f" be its real cluster: {silence(silent)}"
    )
    return waits(own, Obstacle.MAYBE_OTHER_CLUSTER, cause, head.name)


# --- a member with files ------------------------------------------------------------------------------------


def outdated(evidence: Evidence, silent: Silent) -> Finding:
    """Explain that a member does not vote with files that lack what it has had."""
    own = evidence.own
    if len(own.members) > 1:
        return advise(*_without_its_files("it must not vote under its ID with these files", evidence, silent))
    return waits(own, Obstacle.OUTDATED_ALONE, "it must not serve beside the cluster that has its ID")


def unconfirmed(evidence: Evidence, silent: Silent) -> Finding:
    """Explain that a member does not vote with files that may be old."""
    own, (situation, cause) = evidence.own, _cause(evidence, silent)
    is_beside_etcd = any(peer.state == FOREIGN for peer in evidence.same_history)  # 3.4 proves no quorum
    if own.files is FileState.COPY and is_beside_etcd and situation.obstacle is Obstacle.PASSING:
        situation = situation._replace(copies=[own.name])
    return advise(situation, cause)


def _without_its_files(cause: str, evidence: Evidence, silent: Silent) -> _Cause:
    if evidence.quorum or _are_all_etcd(evidence):
        return _at(evidence.own, Obstacle.WITHOUT_FILES), cause
    situation, why = _cause(evidence, silent)
    if situation.obstacle is Obstacle.PASSING:
        situation = situation._replace(obstacle=Obstacle.WITHOUT_FILES)
    else:
        situation = situation._replace(lacks_files=True, has_other_history=bool(evidence.other_history))
    return situation, _all(cause, why)


def _are_all_etcd(evidence: Evidence) -> bool:
    return {peer.state for peer in evidence.peers} == {FOREIGN}


def alone_beside(own: PeerStatus, stranger: PeerStatus) -> Finding:
    """Explain that a member does not serve as a cluster of its own beside a member that its flags list."""
    cause = (
        f"it has always been a cluster of its own, but --initial-cluster also lists {stranger.name}, which"
        " has other data; that flag is ignored once the data directory exists"
    )
    return waits(own, Obstacle.ALONE_BESIDE, cause)


def original_runs(own: PeerStatus) -> Finding:
    """Explain that another process is the member whose files this one has."""
    cause = (
        f"its files are a clone of the member {hex_id(own.member_id)}, which runs at its own address and"
        " must stop before this process can take its place"
    )
    return waits(own, Obstacle.CLONE, cause)


def copy_without_original(copy: PeerStatus, cause: str, *, is_listed: bool = True) -> Finding:
    """Explain that a copy does not take the place of its original, which that would lock out."""
    obstacle = Obstacle.COPY_ELSEWHERE if is_listed else Obstacle.DIVERGED
    return advise(_at(copy, obstacle)._replace(clones=[copy.name]), cause)


def copy_at_other_address(entry: MemberInfo, evidence: Evidence, silent: Silent) -> Finding:
    """Explain that files do not take the place of a member that is listed at another address."""
    own, quorum = evidence.own, evidence.quorum
    cause = f"it may be a clone, because the address of the member {hex_id(entry.id)} is {entry.peer_urls[0]}"
    if (place := own_address(evidence)) and place.kind == "swap":
        return waits(own, Obstacle.SWAPPED, f"{place.summary}: {place.cause}")
    if quorum is None:  # ``member update`` needs a quorum
        situation, why = _cause(evidence, silent)
        return advise(situation, _all(cause, why))
    return copy_without_original(own, cause, is_listed=entry in quorum.head.members)


def own_address(evidence: Evidence) -> Finding | None:
    """Return where a member runs, if it neither advertises its listed address nor reaches itself there."""
    own = evidence.own
    newest = own if own.leader else best_informed([own, *evidence.same_history])
    entry = newest.member(own.member_id)
    if entry is None or own.is_at(entry) or len(newest.members) == 1:
        return None
    cause = f"{listing_of(entry)}, but it advertises {', '.join(own.peer_urls)}"
    if host := next(filter(own.is_at, newest.members), None):
        files = "" if own.name == entry.name else f", whose host has the files of {entry.name}"
        summary = f"{entry.name} runs at the address of another member, {host.name or hex_id(host.id)}{files}"
        return Finding("action", "swap", own.name, summary, cause, Remedy(RemedyKind.SWAP_BACK).text)
    summary = f"{own.name} runs at a new peer address, but the cluster lists its old one"
    if entry.name not in ("", own.name):
        summary = f"{own.name} may be a clone: it has the ID of {entry.name}, but another name and address"
    return Finding("action", "address", own.name, summary, cause, Remedy(RemedyKind.MOVE_BACK).text)


def removed_by(remover: PeerStatus, own: PeerStatus) -> Finding:
    """Explain who has removed a member. A recovery looks like a drill, so there are two ways out."""
    return advise(*_removal(remover, own))


def _removal(remover: PeerStatus, own: PeerStatus) -> _Cause:
    if own.is_removed:
        return _at(own, Obstacle.REMOVED), "an operator has removed it"
    if remover is own:
        cause = "a peer has reported its removal, but none confirms that any longer"
        return _at(own, Obstacle.LEFT_BEHIND), cause
    if fork := remover.fork_from(own):
        kept = [entry.name for entry in remover.members if own.member(entry.id) or entry.id in own.returning]
        cause = (
            f"{kept[0] if kept else f'the cluster of {remover.name}'} was started with --force-new-cluster"
            f" after entry {fork[-1]} of term {fork[0]}, which has removed {own.name}, whose own log ends"
            f" with entry {own.last_index} of term {own.last_term}"
        )
    elif own.is_restored and own.last_term == FIRST_TERM:
        cause = f"{remover.name} has files from before the restore, in which its ID is removed"
        return _at(own, Obstacle.REMOVED_BEFORE_RESTORE), cause
    else:
        cause = f"the cluster of {remover.name} has removed it, by `member remove` or --force-new-cluster"
    others = [name for name in remover.names if name != own.name] or [remover.name]
    return _at(own, Obstacle.FORCED_OUT, *others), cause


def left_behind(own: PeerStatus, silent: Silent, *, is_forced: bool) -> Finding:
    """Explain that a removed member waits, although the cluster that has removed it does not respond."""
    forced = "a member that no longer responds was started with --force-new-cluster, which has removed it"
    cause = _all(forced if is_forced else "its cluster has continued without it", silence(silent))
    absent = ["the forced member"] if is_forced else _OTHERS
    return advise(_at(own, Obstacle.LEFT_BEHIND)._replace(absent=absent), cause)


# --- the cluster --------------------------------------------------------------------------------------------


def explain(evidence: Evidence, silent: Silent) -> Finding:
    """Return why a member has no quorum that it could follow."""
    return advise(*_cause(evidence, silent))


def _cause(evidence: Evidence, silent: Silent) -> _Cause:
    situation, cause = _cause_in_cluster(evidence, silent)
    if evidence.other_history or not (place := own_address(evidence)):
        return situation, cause
    return situation._replace(has_moved=True, is_swapped=place.kind == "swap"), _all(place.cause, cause)


def _cause_in_cluster(evidence: Evidence, silent: Silent) -> _Cause:
    own = evidence.own
    if forced := evidence.forced_peer:
        return _removal(forced, own)
    if several := _several_histories(evidence):
        return _at(own, Obstacle.HISTORIES), several
    needs_admission = own.admits and not own.is_running and own.files is not FileState.COPY
    if needs_admission and _are_all_etcd(evidence):
        return _at(own, Obstacle.NO_FLAGS), _NO_FLAGS
    soon = _at(own, Obstacle.PASSING)
    if evidence.quorum:
        head = evidence.quorum.head
        is_unknown = own.is_running and not (head.member(own.member_id) or head.has_removed_asker)
        cause = f"it is not yet connected to the quorum of {head.name}"
        return _at(own, Obstacle.DIVERGED) if is_unknown else soon, cause
    members = [own, *evidence.peers]
    voting = [member for member in members if member.can_vote]
    # Raft dials the listed addresses, so members that have all moved never reach each other.
    if majority_among(voting) and any(member.is_at_listed_address for member in voting):
        return soon, "a majority of the voters responds, but no leader does"
    if _has_never_formed(members):
        cause = _all("the members that respond have never had a leader", silence(silent))
        return _at(own, Obstacle.NEVER_FORMED), cause
    return _without_quorum(members, silent)


def _has_never_formed(members: Sequence[PeerStatus]) -> bool:
    """Return whether a cluster was founded, and no member has any trace of a leader or of data."""
    entries = [entry for member in members for entry in member.members]
    has_data = any(one.last_term > FIRST_TERM or one.is_restored or one.is_damaged for one in members)
    return bool(entries) and not has_data and not any(entry.client_urls for entry in entries)


def _without_quorum(members: Sequence[PeerStatus], silent: Silent) -> _Cause:
    """Describe the members that respond. The first of them is the one that waits."""
    newest, absent = best_informed(members), absent_voters(members)
    # A new member that responds has no ID yet, but there is nothing to bring back.
    missing = [one for one in absent if one.name or not any(member.is_at(one) for member in members)]
    names = sorted(one.name or hex_id(one.id) for one in missing)
    served = {entry.name for entry in absent if entry.client_urls}
    reports = [
        MemberReport(
            one.name,
            *one.log_end,
            one.is_damaged,
            is_voter=one.member_id in newest.voters,
            has_leader=bool(one.leader and one.is_voter),
            is_reading=one.files is FileState.UNREAD,
            had_newer_files=bool(one.member_id) and one.name in served,
            runs_etcd=one.state == FOREIGN,
        )
        for one in members
    ]
    waiting = [one for one in members if one.files is FileState.COPY and not one.can_vote]
    copies = [one for one in waiting if one.is_at_listed_address]  # elsewhere, it may be an old clone
    situation = _at(members[0], Obstacle.NO_QUORUM)._replace(
        reports=reports,
        absent=names or (_OTHERS if silent and not newest.members else ()),
        is_restoring=newest.is_restored and newest.last_term == FIRST_TERM,
        copies=_names(copies) if majority_among([*copies, *(one for one in members if one.can_vote)]) else (),
    )
    return situation, _all("the cluster has no quorum", silence(silent), _best_data(reports, silent))


def _best_data(reports: Sequence[MemberReport], silent: Silent) -> str:
    """Say which member has the most data, or why that is not known."""
    if led := sorted(one.name for one in reports if one.has_leader):
        return f"but {led[0]} still has a leader, so the network may be at fault"
    if any(one.is_reading for one in reports):
        return "a member is still reading its files"
    if older := sorted(one.name for one in reports if one.had_newer_files):
        return f"{', '.join(older)} had newer files, under a later ID"
    if etcd := sorted(one.name for one in reports if one.runs_etcd):
        return f"{etcd[0]} may have the newest data, but runs etcd, which does not describe its log"
    logs = survivors(reports)
    ends = (f"the log of {at.name} ends with entry {at.last_index} of term {at.last_term}" for at in logs[:1])
    return _all("no member has usable data" * (not silent and all(one.is_damaged for one in logs)), *ends)


def absent_voters(members: Sequence[PeerStatus]) -> list[MemberInfo]:
    """Return the listed voters that are not among the members that respond."""
    present = {one.member_id for one in members}
    return [one for one in best_informed(members).members if not one.is_learner and one.id not in present]


# --- several histories --------------------------------------------------------------------------------------


def histories_beside_leader(evidence: Evidence) -> Finding | None:
    """Describe the histories with the cluster ID of a member that has a leader, if there are several."""
    own = evidence.own
    # No decision rests on a copy at another address, but the operator must know if it serves.
    copies = [peer for peer in filter(own.has_cluster_of, evidence.responses) if peer not in evidence.peers]
    serving = [copy for copy in copies if copy.leader and _serves_apart(copy, own)]
    if evidence.other_history and (several := several_histories(evidence)):
        return several
    if not serving:
        return None
    moved = [member.name for member in (own, *serving) if not member.is_at_listed_address]
    situation = _at(own, Obstacle.HISTORIES)._replace(clones=moved or ["one of them"])
    return advise(situation, _describe([[own, *evidence.same_history], serving]))


def _serves_apart(copy: PeerStatus, own: PeerStatus) -> bool:
    return (copy.leader, copy.term, copy.voters) != (own.leader, own.term, own.voters) or differ(own, copy)


def several_histories(evidence: Evidence, *, remembers_absent: bool = False) -> Finding | None:
    cause, situation = _several_histories(evidence), _at(evidence.own, Obstacle.HISTORIES)
    return advise(situation._replace(remembers_absent=remembers_absent), cause) if cause else None


def _several_histories(evidence: Evidence) -> str:
    rest = [member for member in (evidence.own, *evidence.peers) if member not in evidence.other_history]
    groups = _histories(rest) + _histories(evidence.other_history)
    return _describe(groups) if len(groups) > 1 else ""


def _histories(statuses: Iterable[PeerStatus]) -> list[list[PeerStatus]]:
    """Group the members that have data by their history. The result does not depend on their order."""
    groups: list[list[PeerStatus]] = []
    with_data = [member for member in statuses if member.cluster_id]
    with_data.sort(key=lambda member: (not member.leader, -member.last_term, -member.last_index, member.name))
    for member in with_data:
        if group := next((group for group in groups if not differ(group[0], member)), None):
            group.append(member)
        else:
            groups.append([member])
    return groups


def _describe(groups: Sequence[Sequence[PeerStatus]]) -> str:
    return f"{len(groups)} histories exist: {_all(*sorted(map(_history_of, groups)))}"


def _history_of(group: Sequence[PeerStatus]) -> str:
    head = group[0]
    facts = [f"cluster {hex_id(head.cluster_id)}"]
    if any(one.is_restored for one in group):
        facts.append("restored from a backup")
    if fork := max(head.returning.values(), default=()):
        facts.append(f"forced at entry {fork[-1]}")
    if head.leader:  # its position changes all the time, and each new cause is logged
        facts.append(f"has a leader in term {head.term}")
    elif head.last_index:
        facts.append(f"ends with entry {head.last_index} of term {head.last_term}")
    return f"that of {' and '.join(_names(group))} ({', '.join(facts)})"
