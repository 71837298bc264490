"""What an operator can do about a member that waits. All functions are pure.

The advice depends on the statuses and not on the member that gives it, so members that reach each other
agree. It is a list of remedies, the harmless ones first, of which the operator takes the first that applies.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import Final, NamedTuple

from kvorum.base.survivors import Survivor, last_resort, ranked
from kvorum.member.self_repair.evidence import Evidence, histories, majority_among, missing_proof
from kvorum.member.self_repair.status import FileState, PeerStatus
from kvorum.telemetry.logging import hex_id

RETRIES: Final = "It retries by itself. Check the members that the cause names."


class RemedyKind(Enum):
    """A kind of remedy."""

    START = "start"
    CONFIRM_COPY = "confirm a copy"
    FORCE = "force"
    REPAIR = "repair"
    FINISH = "finish a restore or a move"
    CHOOSE = "choose a history"
    RESTART = "restart"
    EMPTY = "empty the directory"
    STOP_CLONE = "stop the clone"
    REPLACE_DISK = "replace the disk"


_TEXTS: Final = {
    RemedyKind.START: (
        "First bring back {}: check that the volume is mounted, that the process runs and that it can be"
        " reached. The cluster then continues by itself."
    ),
    RemedyKind.CONFIRM_COPY: (
        "If the files of {} were copied after the member's last stop, delete member/identity in"
        " the data directory."
    ),
    RemedyKind.REPAIR: (
        "Keep all data directories, and run `kvorumutl repair` on one of them, or restore a backup."
    ),
    RemedyKind.FINISH: (
        "No data is discarded. If you are restoring a backup or mounting volumes, continue with the remaining"
        " members."
    ),
    RemedyKind.CHOOSE: (
        "Otherwise decide which history to keep, stop all members of any other one, move their data"
        " directories away, and start them again. Writes that only they have are then lost."
    ),
    RemedyKind.RESTART: "If the members that do not respond are permanently gone, restart {}.",
    RemedyKind.EMPTY: (
        "If the cluster has the right data, stop {}, move its data directory away, and start it."
    ),
    RemedyKind.STOP_CLONE: (
        "Stop this process. To replace the other one instead, stop that and restart this one."
    ),
    RemedyKind.REPLACE_DISK: "Replace the disk. To allow another repair on it, delete that file.",
}


class Remedy(NamedTuple):
    """One thing that an operator can do, and the members that it concerns."""

    kind: RemedyKind
    names: tuple[str, ...]
    text: str


class Explanation(NamedTuple):
    """Why a member waits. Only ``cause`` may name addresses and paths, because any client sees the advice."""

    cause: str
    remedies: tuple[Remedy, ...] = ()

    @property
    def advice(self) -> str:
        """The remedies as a text."""
        return " ".join(one.text for one in self.remedies) or RETRIES

    @property
    def survivor(self) -> str:
        """The member from which the last resort would continue, or an empty text."""
        named = (one.names for one in self.remedies if one.kind in (RemedyKind.FORCE, RemedyKind.REPAIR))
        return "".join(next(named, ()))


def remedy(kind: RemedyKind, *names: str) -> Remedy:
    """Return a remedy with its usual text."""
    return Remedy(kind, names, _TEXTS[kind].format(", ".join(names)))


def silence(silent: Mapping[tuple[str, ...], str]) -> str:
    """Return which addresses do not respond, and why."""
    return "; ".join(f"{urls[0]} does not respond ({reason})" for urls, reason in silent.items())


def explain(evidence: Evidence, silent: Mapping[tuple[str, ...], str]) -> Explanation:
    """Return why a member has no quorum that it could follow."""
    if several := several_histories(evidence):
        return several
    members = [evidence.own, *evidence.peers]
    if evidence.quorum is not None:
        return Explanation(f"it is not yet connected to the quorum of {evidence.quorum.head.name}")
    if majority_among([one for one in members if one.can_vote]):
        return Explanation("the cluster is electing a leader")
    return _without_quorum(members, silent)


def several_histories(evidence: Evidence) -> Explanation | None:
    """Describe the histories, if there are several. One that the quorum has completely does not count."""
    rest = [one for one in (evidence.own, *evidence.peers) if not evidence.is_rival(one)]
    groups = histories(rest) + histories(evidence.rivals)
    if (quorum := evidence.quorum) is not None:
        groups = [
            group
            for group in groups
            if any(
                one.member_id not in quorum.head.returning or missing_proof(one, quorum.head) for one in group
            )
        ]
    if len(groups) < 2:
        return None
    cause = f"{len(groups)} histories exist: {'; '.join(sorted(map(_history_of, groups)))}"
    return Explanation(cause, (remedy(RemedyKind.FINISH), remedy(RemedyKind.CHOOSE)))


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
    newest = max(members, key=lambda one: (bool(one.members), one.committed, one.name))
    present = {one.member_id for one in members}
    absent = [one for one in newest.members if not one.is_learner and one.id not in present]
    copies = [one for one in members if one.files is FileState.COPY and not one.can_vote]
    survivors = ranked(
        Survivor(one.name, *one.log_end, one.is_damaged, one.member_id in newest.voters)
        for one in members
        if one.last_index and not (one.is_stranger and one.files is FileState.COPY)
    )
    facts, remedies = ["the cluster has no quorum", silence(silent)], []
    if absent or (silent and not newest.members):
        names = sorted(one.name or hex_id(one.id) for one in absent)
        remedies.append(remedy(RemedyKind.START, *names or ["the other members"]))
    if copies and majority_among([*copies, *(one for one in members if one.can_vote)]):
        remedies.append(remedy(RemedyKind.CONFIRM_COPY, *_names(copies)))
    if not silent and all(one.is_damaged for one in survivors):
        facts.append("no member has usable data")
    if any(one.files is FileState.UNREAD for one in members):  # it may be the best survivor
        facts.append("a member is still reading its files")
    elif survivors:
        best = survivors[0]
        facts.append(f"the log of {best.name} ends with entry {best.last_index} of term {best.last_term}")
        kind = RemedyKind.REPAIR if best.is_damaged else RemedyKind.FORCE
        remedies.append(Remedy(kind, (best.name,), last_resort(survivors)))
    elif not silent:
        remedies.append(remedy(RemedyKind.REPAIR))
    return Explanation("; ".join(filter(None, facts)), tuple(remedies))


def _names(members: Iterable[PeerStatus]) -> list[str]:
    return sorted(one.name for one in members)
