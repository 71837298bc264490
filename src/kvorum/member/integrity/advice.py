"""What an operator can do about a member that waits. All functions are pure.

The advice depends on the statuses and not on the member that gives it, so members that reach each other
agree. It is a list of remedies, the harmless ones first, of which the operator takes the first that applies.
Only a member knows that it is not at its own address, so the remedy for that comes before the list.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import Final, NamedTuple

from kvorum.base.procedures import (
    COMPARE_SIDES,
    OR_HAS_MOVED,
    choose_history,
    force_new_cluster,
    rejoin_member,
    replace_member,
    restore_backup,
)
from kvorum.base.survivors import (
    FIRST_START,
    MAJORITY_IS_LOST,
    RETURN_TO_NEWER_FILES,
    Survivor,
    last_resort,
    ranked,
)
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.comparison import differ
from kvorum.member.integrity.evidence import Evidence, best_informed, majority_among
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus
from kvorum.telemetry.logging import hex_id

RETRIES: Final = "It retries by itself. Check the members that the cause names."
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


class RemedyKind(Enum):
    """A kind of remedy, with its usual text."""

    START = (
        "First bring back {}: check that the volume is mounted and hides no newer files, that the process"
        " runs and that it can be reached. The cluster then continues by itself."
    )
    CONFIRM_COPY = (
        "If the files of {} were copied after the member's last stop, confirm that with `rm"
        " DATA_DIR/member/identity`. With an earlier copy, that can lose the writes made since."
    )
    CONFIRM_NEW = (
        "If that is impossible, and {} has never had data since it was added, confirm that with `touch"
        " DATA_DIR/never-served` on its host. It then joins, and restores the quorum. If it has lost its data"
        " instead, that can lose the writes that it has acknowledged."
    )
    FOUND = FIRST_START
    MAJORITY = (
        "Only if the cluster has never run, start its members with --bootstrap-with-majority to found it"
        " without the others, and remove that flag afterwards. If it has run, that can lose all its data."
    )
    OWN_FILES = (
        "First check --data-dir and --wal-dir of {}, and that its volume is mounted. It continues by itself"
        " if its newest files return."
    )
    REPLACE = f"Otherwise it needs a new ID. {replace_member('{}')}"
    TAKE_NAME = (
        "A replacement needs the peer URL as well as the name. Only if {} is permanently gone from its listed"
        " address, run `kvorumctl member remove ID` for it. This member then joins."
    )
    LOST_DISK = "Only if its disk is really lost, give it a new ID."
    ADD = (
        "If {} is meant to join that cluster, run `kvorumctl member add` for it, and start it with the"
        " printed settings. Otherwise correct its --initial-cluster."
    )
    NEWER_FILES = RETURN_TO_NEWER_FILES
    FORCE = ""  # ``last_resort`` has the text
    STOP_FORCED = (
        "Only if a forced start was a drill or a mistake, stop {} instead, and restart this member and its"
        " former peers. The writes that only the forced side has are then lost (procedure choose-history)."
    )
    COMPARE = (
        "Only if a majority of the voters has lost its data permanently, choose a survivor as the guide"
        " 'Disaster recovery' describes, for the procedure force-new-cluster."
    )
    REPAIR = f"Keep all data directories. Follow the procedure repair-files, or this one. {restore_backup()}"
    RESTORE = (
        "The cluster has had no leader since its restore. If the backup has not been restored on {} yet, stop"
        " the member there, restore the same backup, and start it again."
    )
    FINISH = (
        "No data is discarded. If you are restoring a backup or mounting volumes, continue with the remaining"
        " members. If an address now belongs to an unrelated cluster, remove it from --initial-cluster."
    )
    CHOOSE = f"Otherwise choose one history. {choose_history()}"
    RESTART = (
        "Only if the members that do not respond are permanently gone, or were the copy of a drill, restart"
        " {} with its files. Writes that only they have are then lost."
    )
    EMPTY = f"First {COMPARE_SIDES} Only if the cluster has the right data, join it."
    RESCUE = "If {} has the last copy of the data, follow the procedure rescue-last-copy instead."
    UPDATE_MEMBER = (
        "If {} is meant to run at its new address, announce that with `kvorumctl member update ID"
        " --peer-urls URL`."
    )
    STOP_CLONE = (
        "Stop the copy, {} at the wrong address, and move its data directory away. Leave the original"
        " running. For a test cluster with real data, restore a snapshot."
    )
    SWAP_BACK = (
        "Volumes or addresses are mixed up. Stop each member that runs at another's address, give each host"
        " its own volume and address back, and start them. That loses nothing, and needs no change of the"
        " member list."
    )
    REPLACE_DISK = "Replace the disk. To allow another repair on it, delete that file."


class Remedy(NamedTuple):
    """One thing that an operator can do, and the members that it concerns."""

    kind: RemedyKind
    names: tuple[str, ...]
    text: str


class Explanation(NamedTuple):
    """Why a member waits. Only ``cause`` may name addresses and paths, because any client sees the advice."""

    cause: str
    remedies: tuple[Remedy, ...] = ()
    first: str = ""
    """The remedy for the member's own address."""

    @property
    def advice(self) -> str:
        """The remedies as a text."""
        text = " ".join(filter(None, (self.first, *(one.text for one in self.remedies)))) or RETRIES
        for step in ("bring back", "check"):  # these harmless steps may follow each other in any order
            text = text.replace(f". First {step} ", f". Also {step} ")
        return text.replace(MAJORITY_IS_LOST, f"{MAJORITY_IS_LOST}, {OR_HAS_MOVED}") if self.first else text

    @property
    def survivor(self) -> str:
        """The member from which the last resort would continue, or an empty text."""
        named = (one.names for one in self.remedies if one.kind in (RemedyKind.FORCE, RemedyKind.REPAIR))
        return "".join(next(named, ()))


class Conclusion(NamedTuple):
    """A cause that ``doctor`` repeats. Any client sees all of it except ``cause``."""

    kind: str
    member: str
    headline: str
    advice: str = ""
    cause: str = ""


_MOVE_BACK: Final = (
    "If such a member is a copy or a clone, stop it and start the original, because a copy lacks the later"
    " writes. Only if it has the member's newest files, give it its listed address back, in"
    " --initial-advertise-peer-urls and --listen-peer-urls, and restart it, which loses nothing."
)
_ANNOUNCE: Final = (
    "Only if it has moved for good, announce its new peer URL with `kvorumctl member update ID --peer-urls"
    " URL`, which needs a quorum."
)
NO_FLAGS: Final = Explanation(
    "no voter that responds has a leader and one of the flags --auto-join, --auto-repair and"
    " --auto-remove-after"
)


SET_ASIDE_ONLY: Final = Explanation(
    "its files were set aside, so it founds no cluster: check --data-dir, or move the folder set-aside away"
)


_HARMLESS: Final = RemedyKind.START, RemedyKind.FINISH


def remedy(kind: RemedyKind, *names: str) -> Remedy:
    """Return a remedy with its usual text."""
    return Remedy(kind, names, kind.value.format(", ".join(names)))


def _new_id(own: PeerStatus) -> str:
    """Return the procedure that gives a member a new ID, which depends on its flags."""
    return rejoin_member(own.name) if own.admits else replace_member(own.name)


def with_new_id(kind: RemedyKind, own: PeerStatus) -> Remedy:
    """Return a remedy whose usual text ends with the procedure for a new ID."""
    return Remedy(kind, (own.name,), f"{kind.value} {_new_id(own)}")


def silence(silent: Mapping[tuple[str, ...], str]) -> str:
    """Return which addresses do not respond, and why."""
    return "; ".join(f"{urls[0]} does not respond ({reason})" for urls, reason in silent.items())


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


def other_founders(peer: PeerStatus) -> str:
    """Return why an empty peer is no founder of this member's cluster."""
    return (
        f"{peer.name} would not bootstrap the same cluster: give all members the same --initial-cluster,"
        " --initial-cluster-token and --initial-cluster-state"
    )


def founders_missing(own: PeerStatus, reasons: Sequence[str], with_data: Sequence[PeerStatus]) -> Explanation:
    """Explain that a founder waits for the other members of ``--initial-cluster``."""
    cause = "a new cluster needs all members of --initial-cluster, because one of them may have data"
    cause = f"{cause}: {'; '.join(reasons)}"
    if with_data:  # its flags give another ID after a restore with a new token, or a change of address
        return _add(cause, own, with_data)
    return Explanation(cause, (remedy(RemedyKind.FOUND), remedy(RemedyKind.MAJORITY)))


def witnesses_missing(member_id: int, reasons: Sequence[str]) -> Explanation:
    """Explain that an empty member waits for the members that could have seen its ID serve."""
    cause = f"too few voters confirm that the ID {hex_id(member_id)} has never served: {'; '.join(reasons)}"
    return Explanation(cause, (remedy(RemedyKind.START, "the other members"),))


def witness_emptied(
    member_id: int, witness: PeerStatus, evidence: Evidence, silent: Mapping[tuple[str, ...], str]
) -> Explanation:
    """Explain that an empty member may have formed a quorum with another one that has lost its files."""
    cause = (
        f"{witness.name} is empty too, so it cannot confirm that the ID {hex_id(member_id)} has never served"
    )
    return _without_its_files(cause, evidence, silent)


def not_listed(
    own: PeerStatus, with_data: Sequence[PeerStatus], silent: Mapping[tuple[str, ...], str]
) -> Explanation:
    """Explain that an empty member has found no cluster that expects it."""
    facts = [f"the cluster of {peer.name} does not list its peer URL" for peer in with_data[:1]]
    facts = facts or ["no member that responds has data, but --initial-cluster-state is existing"]
    cause = "; ".join(filter(None, [*facts, silence(silent)]))
    if with_data:
        return _add(cause, own, with_data)
    return Explanation(cause, (remedy(RemedyKind.START, "the other members"),))


def _add(cause: str, own: PeerStatus, with_data: Sequence[PeerStatus]) -> Explanation:
    """Advise ``member add``, which a cluster refuses while it lists the former host of this member."""
    add, namesake = remedy(RemedyKind.ADD, "this member"), best_informed(with_data).named(own.name)
    if namesake is None or own.is_at(namesake):
        return Explanation(cause, (add,))
    text = (
        f"The cluster lists {own.name} at another peer URL. If that member still exists, start it, and stop"
        " this one or correct its --name. Only if it is permanently gone, run `kvorumctl member remove"
        f" {hex_id(namesake.id)}`. {add.text}"
    )
    return Explanation(f"{cause}; {listing_of(namesake)}", (add._replace(text=text),))


def emptied(
    member_id: int, witness: PeerStatus, evidence: Evidence, silent: Mapping[tuple[str, ...], str]
) -> Explanation:
    """Explain that an empty member does not vote under its former ID. The first words are etcd's."""
    cause = f"member {hex_id(member_id)} has already been bootstrapped, as {witness.name} knows"
    return _without_its_files(f"{cause}, but its data directory is empty", evidence, silent)


def name_is_listed(namesake: MemberInfo) -> Explanation:
    """Explain that a member replaces no member at another address, which may only be in maintenance."""
    cause = (
        f"the cluster lists {namesake.name} ({hex_id(namesake.id)}) at {namesake.peer_urls[0]}: check --name"
    )
    return Explanation(cause, (remedy(RemedyKind.TAKE_NAME, namesake.name),))


def second_without_files(own: PeerStatus, earlier: PeerStatus) -> Explanation:
    """Explain that self-repair replaces no second member that lacks its files."""
    cause = f"{earlier.name} has also started without its files within a day, and was replaced"
    text = (
        "Two members without their files suggest a wrong --data-dir or --wal-dir, or a missing volume, so"
        f" restart no further member. Correct that on {own.name} first, which continues with its files. Once"
        f" it serves, correct it on {earlier.name}, which is then repaired again."
    )
    return Explanation(
        cause, (Remedy(RemedyKind.OWN_FILES, (own.name,), text), with_new_id(RemedyKind.LOST_DISK, own))
    )


def outdated(evidence: Evidence, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    """Explain that a member does not vote with files that lack what it has had."""
    if len(evidence.own.members) > 1:
        return _without_its_files("it must not vote under its ID with these files", evidence, silent)
    keep = (
        "Only if the other cluster is not wanted, stop its members, and confirm these files with `rm"
        " DATA_DIR/member/identity`."
    )
    remedies = remedy(RemedyKind.OWN_FILES, evidence.own.name), remedy(RemedyKind.CHOOSE)
    cause = "it must not serve beside the cluster that has its ID"
    return Explanation(cause, (*remedies, Remedy(RemedyKind.CONFIRM_COPY, (), keep)))


def _without_its_files(cause: str, evidence: Evidence, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    own = evidence.own
    files = remedy(RemedyKind.OWN_FILES, own.name)
    replace = remedy(RemedyKind.REPLACE, own.name)
    if evidence.quorum or _are_all_etcd(evidence):
        return Explanation(cause, (files, replace))
    why = explain(evidence, silent)
    restore = [one for one in why.remedies if one.kind is RemedyKind.RESTORE]  # the likeliest cause
    harmless = [one for one in why.remedies if one.kind in _HARMLESS]
    rest = [one for one in why.remedies if one not in (*restore, *harmless)]
    # Beside another history, its files may have writes that the others lack.
    ordinary = [] if evidence.other_history else [replace]
    return Explanation(f"{cause}; {why.cause}", (*restore, files, *harmless, *ordinary, *rest))


def _are_all_etcd(evidence: Evidence) -> bool:
    return {peer.state for peer in evidence.peers} == {FOREIGN}


def alone_beside(stranger: PeerStatus) -> Explanation:
    """Explain that a member does not serve as a cluster of its own beside a member that its flags list."""
    cause = (
        f"it has always been a cluster of its own, but --initial-cluster also lists {stranger.name}, which"
        " has other data; that flag is ignored once the data directory exists"
    )
    alone = "If this member is meant to be alone, list only itself in --initial-cluster."
    return Explanation(cause, (Remedy(RemedyKind.FINISH, (), alone), remedy(RemedyKind.CHOOSE)))


def original_runs(own: PeerStatus) -> Explanation:
    """Explain that another process is the member whose files this one has."""
    cause = (
        f"its files are a clone of the member {hex_id(own.member_id)}, which runs at its own address and"
        " must stop before this process can take its place"
    )
    return Explanation(cause, (remedy(RemedyKind.STOP_CLONE, own.name),))


def copy_at_other_address(
    entry: MemberInfo, evidence: Evidence, silent: Mapping[tuple[str, ...], str]
) -> Explanation:
    """Explain that files do not take the place of a member that is listed at another address."""
    own, quorum = evidence.own, evidence.quorum
    cause = f"it may be a clone, because the address of the member {hex_id(entry.id)} is {entry.peer_urls[0]}"
    if (place := own_address(evidence)) and place.kind == "swap":
        return Explanation(f"{place.headline}: {place.cause}", (remedy(RemedyKind.SWAP_BACK),))
    if quorum is None:  # ``member update`` needs a quorum
        why = explain(evidence, silent)
        return why._replace(cause=f"{cause}; {why.cause}")
    stop, update = stop_or_announce(own)
    is_listed = entry in quorum.head.members
    return Explanation(cause, (stop, update if is_listed else with_new_id(RemedyKind.EMPTY, own)))


def stop_or_announce(copy: PeerStatus) -> tuple[Remedy, Remedy]:
    """Return the remedies for a copy whose original is down. The second one locks the original out."""
    stop = (
        f"Stop the copy, {copy.name} at the wrong address, and start the original, if that still exists. For"
        " a test cluster with real data, restore a snapshot."
    )
    update = (
        "Only if the original is permanently gone, and the copy is meant to replace it, keep the copy"
        " running, and announce its peer URL with `kvorumctl member update ID --peer-urls URL`."
    )
    names = (copy.name,)
    return Remedy(RemedyKind.STOP_CLONE, names, stop), Remedy(RemedyKind.UPDATE_MEMBER, names, update)


def survivor_at_other_address(survivor: PeerStatus) -> Explanation:
    """Explain that an empty member joins a forced survivor only at the address in its member list."""
    cause = (
        f"{survivor.name} ({hex_id(survivor.member_id)}) responds at {survivor.address},"
        " but its member list has another address for it"
    )
    return Explanation(cause, (remedy(RemedyKind.UPDATE_MEMBER, survivor.name),))


def possibly_other_cluster(head: PeerStatus, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    """Explain that an empty member does not join a cluster that may have reused one of its addresses."""
    cause = (
        f"the cluster of {head.name} lists neither it nor the other members of --initial-cluster, which may"
        f" be its real cluster: {silence(silent)}"
    )
    text = (
        f"If {head.name} belongs to another cluster, remove it from --initial-cluster on all members first,"
        " because they would join it if all are empty. Then start the other members. To join it without them,"
        " set --initial-cluster-state existing."
    )
    return Explanation(cause, (Remedy(RemedyKind.START, (), text),))


def removed_by(remover: PeerStatus, own: PeerStatus) -> Explanation:
    """Explain who has removed a member. A recovery looks like a drill, so there are two ways out."""
    join, rescue = with_new_id(RemedyKind.EMPTY, own), remedy(RemedyKind.RESCUE, own.name)
    if own.is_removed:
        text = f"Only if the other members still serve, it can join them again. {_new_id(own)}"
        return Explanation("an operator has removed it", (join._replace(text=text), rescue))
    if remover is own:
        cause = "a peer has reported its removal, but none confirms that any longer"
        return Explanation(cause, (remedy(RemedyKind.RESTART, own.name),))
    if fork := remover.fork_from(own):
        kept = [entry.name for entry in remover.members if own.member(entry.id) or entry.id in own.returning]
        cause = (
            f"{kept[0] if kept else f'the cluster of {remover.name}'} was started with --force-new-cluster"
            f" after entry {fork[-1]} of term {fork[0]}, which has removed {own.name}, whose own log ends"
            f" with entry {own.last_index} of term {own.last_term}"
        )
    elif own.is_restored and own.last_term == FIRST_TERM:
        text = f"To keep the restored data, restore the remaining members, and then restart {own.name}."
        cause = f"{remover.name} has files from before the restore, in which its ID is removed"
        return Explanation(cause, (Remedy(RemedyKind.FINISH, (), text), join))
    else:
        cause = f"the cluster of {remover.name} has removed it, by `member remove` or --force-new-cluster"
    others = [name for name in remover.names if name != own.name] or [remover.name]
    return Explanation(cause, (join, rescue, remedy(RemedyKind.STOP_FORCED, *others)))


def left_behind(own: PeerStatus, silent: Mapping[tuple[str, ...], str], *, is_forced: bool) -> Explanation:
    """Explain that a removed member waits, although the cluster that has removed it does not respond."""
    forced = "a member that no longer responds was started with --force-new-cluster, which has removed it"
    facts = forced if is_forced else "its cluster has continued without it", silence(silent)
    start = remedy(RemedyKind.START, "the forced member" if is_forced else "the other members")
    return Explanation("; ".join(filter(None, facts)), (start, remedy(RemedyKind.RESTART, own.name)))


def explain(evidence: Evidence, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    """Return why a member has no quorum that it could follow."""
    why = _explain_cluster(evidence, silent)
    if evidence.other_history or not (place := own_address(evidence)):
        return why
    return why._replace(cause=f"{place.cause}; {why.cause}", first=place.advice)


def _explain_cluster(evidence: Evidence, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    if forced := evidence.forced_peer:
        return removed_by(forced, evidence.own)
    if several := several_histories(evidence):
        return several
    own = evidence.own
    needs_admission = own.admits and not own.is_running and own.files is not FileState.COPY
    if needs_admission and _are_all_etcd(evidence):
        return NO_FLAGS
    if evidence.quorum:
        head = evidence.quorum.head
        is_unknown = own.is_running and not (head.member(own.member_id) or head.has_removed_asker)
        remedies = (with_new_id(RemedyKind.EMPTY, own),) if is_unknown else ()
        return Explanation(f"it is not yet connected to the quorum of {head.name}", remedies)
    members = [evidence.own, *evidence.peers]
    voting = [member for member in members if member.can_vote]
    # Raft dials the listed addresses, so members that have all moved never reach each other.
    if majority_among(voting) and any(member.is_at_listed_address for member in voting):
        return Explanation("a majority of the voters responds, but no leader does")
    if _has_never_formed(members):
        cause = "; ".join(filter(None, ["the members that respond have never had a leader", silence(silent)]))
        return Explanation(cause, (remedy(RemedyKind.FOUND),))
    return _without_quorum(members, silent)


def histories_beside_leader(evidence: Evidence) -> Explanation | None:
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
    text = (
        f"If {', '.join(moved) or 'one of them'} runs on a copy that is meant to be a separate cluster,"
        " give it its own address there with `kvorumctl member update`."
    )
    update = Remedy(RemedyKind.UPDATE_MEMBER, tuple(moved), text)
    return _describe([[own, *evidence.same_history], serving], update)


def _serves_apart(copy: PeerStatus, own: PeerStatus) -> bool:
    return (copy.leader, copy.term, copy.voters) != (own.leader, own.term, own.voters) or differ(own, copy)


def several_histories(evidence: Evidence) -> Explanation | None:
    """Describe the histories, if there are several."""
    rest = [member for member in (evidence.own, *evidence.peers) if member not in evidence.other_history]
    groups = _histories(rest) + _histories(evidence.other_history)
    return _describe(groups, remedy(RemedyKind.FINISH)) if len(groups) > 1 else None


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


def _describe(groups: Sequence[Sequence[PeerStatus]], harmless: Remedy) -> Explanation:
    cause = f"{len(groups)} histories exist: {'; '.join(sorted(map(_history_of, groups)))}"
    return Explanation(cause, (harmless, remedy(RemedyKind.CHOOSE)))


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


def _without_quorum(members: Sequence[PeerStatus], silent: Mapping[tuple[str, ...], str]) -> Explanation:
    newest, absent = best_informed(members), absent_voters(members)
    copies = [one for one in members if one.files is FileState.COPY and not one.can_vote]
    facts, remedies = ["the cluster has no quorum", silence(silent)], []
    if absent or (silent and not newest.members):
        names = sorted(one.name or hex_id(one.id) for one in absent)
        if names and newest.is_restored and newest.last_term == FIRST_TERM:
            remedies.append(remedy(RemedyKind.RESTORE, *names))
        remedies.append(remedy(RemedyKind.START, *names or ["the other members"]))
    copies = [one for one in copies if one.is_at_listed_address]  # elsewhere, it may be an old clone
    if copies and majority_among([*copies, *(one for one in members if one.can_vote)]):
        remedies.append(remedy(RemedyKind.CONFIRM_COPY, *_names(copies)))
    last = _better_way(members, absent) or _last_resort(members, is_complete=not silent)
    return Explanation("; ".join(filter(None, [*facts, last.cause])), (*remedies, *last.remedies))


def absent_voters(members: Sequence[PeerStatus]) -> list[MemberInfo]:
    """Return the listed voters that are not among the members that respond."""
    present = {one.member_id for one in members}
    return [one for one in best_informed(members).members if not one.is_learner and one.id not in present]


def _better_way(members: Sequence[PeerStatus], absent: Sequence[MemberInfo]) -> Explanation | None:
    """Return why a forced start or a restore would be needless, or lose writes that still exist."""
    if led := _names(one for one in members if one.leader and one.is_voter):
        return Explanation(f"but {led[0]} still has a leader, so the network may be at fault")
    if any(one.files is FileState.UNREAD for one in members):  # it may be the best survivor
        return Explanation("a member is still reading its files")
    served = {entry.name for entry in absent if entry.client_urls}
    if outdated := _names(one for one in members if one.member_id and one.name in served):
        cause = f"{', '.join(outdated)} had newer files, under a later ID"
        return Explanation(cause, (remedy(RemedyKind.NEWER_FILES, *outdated),))
    if undescribed := _names(one for one in members if one.state == FOREIGN):
        cause = f"{undescribed[0]} may have the newest data, but runs etcd, which does not describe its log"
        return Explanation(cause, (remedy(RemedyKind.COMPARE),))
    return None


def _last_resort(members: Sequence[PeerStatus], *, is_complete: bool) -> Explanation:
    voters = best_informed(members).voters
    survivors = ranked(
        Survivor(one.name, *one.log_end, one.is_damaged, one.member_id in voters)
        for one in members
        if one.last_index
    )
    facts = ["no member has usable data"] if is_complete and all(one.is_damaged for one in survivors) else []
    if not survivors:
        return Explanation("".join(facts), (remedy(RemedyKind.REPAIR),) if is_complete else ())
    best = survivors[0]
    facts.append(f"the log of {best.name} ends with entry {best.last_index} of term {best.last_term}")
    kind = RemedyKind.REPAIR if best.is_damaged else RemedyKind.FORCE
    return Explanation("; ".join(facts), (Remedy(kind, (best.name,), last_resort(survivors)),))


def _has_never_formed(members: Sequence[PeerStatus]) -> bool:
    """Return whether a cluster was founded, and no member has any trace of a leader or of data."""
    entries = [entry for member in members for entry in member.members]
    has_data = any(one.last_term > FIRST_TERM or one.is_restored or one.is_damaged for one in members)
    return bool(entries) and not has_data and not any(entry.client_urls for entry in entries)


def _names(members: Iterable[PeerStatus]) -> list[str]:
    return sorted(one.name for one in members)


def listing_of(entry: MemberInfo) -> str:
    """Say where the cluster lists a member."""
    return f"the cluster lists {entry.name} ({hex_id(entry.id)}) at {', '.join(entry.peer_urls)}"


def own_address(evidence: Evidence) -> Conclusion | None:
    """Return where a member runs, if it neither advertises its listed address nor reaches itself there."""
    own = evidence.own
    newest = own if own.leader else best_informed([own, *evidence.same_history])
    entry = newest.member(own.member_id)
    if entry is None or own.is_at(entry) or len(newest.members) == 1:
        return None
    cause = f"{listing_of(entry)}, but it advertises {', '.join(own.peer_urls)}"
    if host := next(filter(own.is_at, newest.members), None):
        files = "" if own.name == entry.name else f", whose host has the files of {entry.name}"
        other = host.name or hex_id(host.id)
        headline = f"{entry.name} runs at the address of another member, {other}{files}"
        return Conclusion("swap", own.name, headline, RemedyKind.SWAP_BACK.value, cause)
    headline = f"{own.name} runs at a new peer address, but the cluster lists its old one"
    if entry.name not in ("", own.name):
        headline = f"{own.name} may be a clone: it has the ID of {entry.name}, but another name and address"
    return Conclusion("address", own.name, headline, f"{_MOVE_BACK} {_ANNOUNCE}", cause)
