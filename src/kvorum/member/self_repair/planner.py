"""Decides what a member does for self-repair. It is a state machine without input, output or clocks.

| state | the member | until |
|---|---|---|
| ``UNREAD`` | has not read its directory, or that has changed | it has read it |
| ``CHECKING`` | asks its peers about its files | they have responded or are silent |
| ``EMPTY`` | has no data | a quorum admits it, or all listed members are empty |
| ``FOUNDING`` | would found a cluster | the other founders agree |
| ``UNCONFIRMED`` | has a copy or outdated files | a quorum runs without it, or all voters respond |
| ``REPLACING`` | needs a new ID | a quorum that has all its data admits it |
| ``OTHER_HISTORY`` | has data that the running members lack | its history has more members than theirs |
| ``CLONE`` | has found the member whose copy it is | an operator stops it |
| ``RECOVERING`` | runs, but votes only for the most complete log | it has caught up with a leader |
| ``RUNNING`` | runs | it must read its directory again |

A member that waits changes no file, because after the loss of a majority its files may be the best that are
left. A running member never gives up its files either: it restarts, and then decides as at any start.
``_check`` asserts the rules at each transition.
"""

from typing import Final

from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.self_repair.advice import (
    Explanation,
    RemedyKind,
    explain,
    remedy,
    several_histories,
    silence,
)
from kvorum.member.self_repair.evidence import Evidence, Quorum, majority_among, missing_proof
from kvorum.member.self_repair.states import (
    HISTORY,
    JOIN,
    REPAIR,
    REPAIR_LIMIT,
    TRANSITIONS,
    WITH_RAFT,
    Action,
    Decision,
    Directory,
    Exit,
    Force,
    Found,
    HandOver,
    Join,
    Observation,
    Promote,
    ReadArchive,
    ReadFiles,
    RecordState,
    RepairState,
    Restart,
    Start,
    StayOut,
    TakeId,
    Wait,
)
from kvorum.member.self_repair.status import BLANK, FOREIGN, RUNNING, FileState, PeerStatus
from kvorum.storage.damage import REMEDY
from kvorum.telemetry.logging import hex_id

LISTENING_AGE: Final = 1.0
"""Election timeouts for which a member waits for calls. Members that its flags do not list dial it ten times
a second, if it was one of them."""
SUCCESSOR_AGE: Final = 5.0
"""Election timeouts for which a former leader waits for an election without it."""

_DOUBTED: Final = (FileState.COPY, FileState.OUTDATED)
_UNUSABLE: Final = (FileState.DAMAGED, FileState.GIVEN_UP)
_NO_FLAGS: Final = Explanation(
    "no voter that responds has a leader and one of the flags --auto-join, --auto-repair and"
    " --auto-remove-after"
)


def decide(state: RepairState, seen: Observation) -> Decision:
    """Return a member's next state and its actions."""
    evidence = Evidence(seen.own, seen.peers, knows_peers=seen.knows_peers)
    if state in WITH_RAFT:
        decision = _running(state, seen, evidence)
    elif state is RepairState.UNREAD:
        decision = _unread(seen, evidence)
    elif seen.directory is not Directory.SAME:
        decision = _to(RepairState.UNREAD if seen.directory is Directory.CHANGED else state)
    elif seen.own.files in (FileState.BLANK, FileState.MOVED):
        decision = _empty(state, seen, evidence)
    else:
        decision = _with_files(state, seen, evidence)
    _check(state, seen, evidence, decision)
    return decision


def _to(state: RepairState, *actions: Action) -> Decision:
    return Decision(state, actions)


def _check(state: RepairState, seen: Observation, evidence: Evidence, decision: Decision) -> None:
    """Assert the rules that no transition may break."""
    own, quorum = seen.own, evidence.quorum
    assert decision.state in (state, RepairState.ENDED, *TRANSITIONS[state]), (state, decision.state)
    if decision.state in WITH_RAFT and state is not RepairState.UNREAD:
        assert not evidence.is_outweighed, "of two histories, only one serves"
        assert evidence.original is None, "an ID belongs to one process"
    for action in decision.actions:
        if isinstance(action, Join | Found | TakeId | Start | RecordState):
            assert seen.directory is Directory.SAME, "a member acts only on the files that it has read"
        match action:
            case Join():
                assert quorum is not None, "only a live quorum admits a member"
                assert not missing_proof(own, quorum.head), "data is set aside only if that quorum has it"
                is_sound = own.files in (FileState.INTACT, FileState.COPY) and not own.is_damaged
                assert not is_sound or evidence.is_dismissed, "a copy is not damage"
            case Found():
                assert own.files is FileState.BLANK, "a founder has never had data"
                assert not seen.silent, "all founders respond"
                assert all(one.may_found or one.is_pristine for one in seen.peers), "all founders agree"
            case Start() if state is not RepairState.UNREAD:
                is_vouched_for = own.files is FileState.INTACT or (
                    own.files is FileState.COPY and quorum is not None
                )
                assert is_vouched_for or action.term > own.term, "a member never votes twice in a term"
            case ReadFiles(is_forced=True):
                assert seen.force is Force.ASKED, "only an operator forces a quorum"
            case RecordState(files=FileState.OUTDATED):
                assert seen.has_lost_entries or not own.is_current, "no peer's word outweighs the leader's"


def _unread(seen: Observation, evidence: Evidence) -> Decision:
    """Decide whether ``--force-new-cluster`` takes effect. A forgotten one would split a cluster."""
    reason = ""
    if seen.force is Force.REPEATED:
        reason = "the last start had it, too; start once without it if it is needed again"
    elif seen.force is Force.ASKED:
        if not majority_among([one for one in (seen.own, *evidence.peers) if one.can_vote]):
            return _to(RepairState.RUNNING, ReadFiles(is_forced=True), Start())
        reason = "the members that respond have a quorum"
    return _to(RepairState.CHECKING, ReadFiles(why_not_forced=reason))


# --- a member without data ----------------------------------------------------------------------------------


def _empty(state: RepairState, seen: Observation, evidence: Evidence) -> Decision:
    if seen.own.files is FileState.BLANK:
        if all(one.state == BLANK or one.is_pristine for one in seen.peers):
            return _found(state, seen)
        if announced := _added_by_operator(seen, evidence):
            return _to(RepairState.RUNNING, announced)
    if len(evidence.quorums) == 1:
        return _to(RepairState.EMPTY, _join(seen, evidence.quorums[0]))
    return _to(RepairState.EMPTY, _no_quorum(seen, evidence))


def _found(state: RepairState, seen: Observation) -> Decision:
    """Found a cluster once all founders agree. Each checks for itself, as it may know more than the rest."""
    if seen.age < LISTENING_AGE:
        return _to(RepairState.EMPTY)
    if obstacle := _obstacle_to_founding(seen):
        return _to(RepairState.EMPTY, Wait(Explanation(obstacle)))
    if state is not RepairState.FOUNDING and seen.archive_obstacle != "":
        reports = [Wait(Explanation(seen.archive_obstacle))] if seen.archive_obstacle else []
        return _to(RepairState.EMPTY, *reports, ReadArchive())
    if doubting := [one for one in seen.peers if not (one.may_found or one.is_pristine)]:
        stuck = [Wait(Explanation(f"{one.name} waits: {one.waits_for}")) for one in doubting if one.waits_for]
        return _to(RepairState.FOUNDING, *stuck[:1])
    # The founder with the first name chooses a random ID. With etcd's, which follows from the flags, a
    # volume from before an earlier founding could win an election.
    chosen = [one.cluster_id for one in seen.peers if one.is_pristine]
    if chosen or all(seen.own.name < one.name for one in seen.peers):
        return _to(RepairState.RUNNING, Found(min(chosen, default=0)))
    return _to(RepairState.FOUNDING)


def _obstacle_to_founding(seen: Observation) -> str:
    if seen.silent:
        return f"a new cluster needs all members that are listed or have called, but {silence(seen.silent)}"
    if seen.only_joins:
        return "no listed member has data, but --initial-cluster-state is existing"
    for one in seen.peers:
        if one.founds != seen.own.founds:
            return (
                f"{one.name} would not bootstrap the same cluster: give all members the same "
                "--initial-cluster, --initial-cluster-token and --initial-cluster-state"
            )
    return ""


def _added_by_operator(seen: Observation, evidence: Evidence) -> TakeId | None:
    """Return the ID that ``member add`` has given this member, if no process has run under it.

    A cluster that has just got its second voter has no quorum for a replacement.
    """
    listing = [one for one in evidence.peers if one.members]
    if not (seen.only_joins and listing) or seen.silent or several_histories(evidence):
        return None
    newest = max(listing, key=lambda one: one.committed)
    for member in newest.members:
        is_unused = not member.is_started and not any(member.id in one.seen for one in listing)
        if is_unused and set(member.peer_urls) == set(seen.own.peer_urls):
            return TakeId(newest, member)
    return None


def _no_quorum(seen: Observation, evidence: Evidence) -> Wait:
    if evidence.peers and all(one.state == FOREIGN for one in evidence.peers):
        return Wait(several_histories(evidence) or _NO_FLAGS)
    return Wait(explain(evidence, seen.silent))


def _admitting(quorum: Quorum) -> PeerStatus | None:
    """Return the leader, or a voter that can take over from a leader without the flags."""
    able = [one for one in quorum.members if one.admits and one.address and one.member_id in one.voters]
    return max(able, key=lambda one: (one.is_leader, not one.is_damaged), default=None)


def _join(seen: Observation, quorum: Quorum, kind: str = JOIN) -> Join | Wait:
    own, asked = seen.own, _admitting(quorum)
    if asked is None:
        return Wait(_NO_FLAGS, kind)
    urls = set(own.peer_urls)  # ``member add`` announces no name
    listed = (one for one in quorum.head.members if one.name == own.name or urls.intersection(one.peer_urls))
    former = next(listed, None) or own.member(own.member_id)
    return Join(asked, seen.stays_learner if former is None else is_permanent_learner(former))


def is_permanent_learner(member: MemberInfo) -> bool:
    """Return whether a member is a learner that does not ask for its promotion."""
    return member.is_learner and not is_self_chosen(member.id)


# --- a member with files, before Raft starts ----------------------------------------------------------------


def _with_files(state: RepairState, seen: Observation, evidence: Evidence) -> Decision:
    own, quorum = seen.own, evidence.quorum
    if state is RepairState.CLONE or evidence.original is not None:
        cause = f"its files are a clone of the member {hex_id(own.member_id)}, which runs at its own address"
        return _to(RepairState.CLONE, Wait(Explanation(cause, (remedy(RemedyKind.STOP_CLONE),))))
    if own.files in _UNUSABLE or evidence.is_dismissed:
        return _replace(state, seen, evidence)
    if evidence.is_outweighed:
        return _to(RepairState.OTHER_HISTORY, _no_quorum(seen, evidence))
    if state in (RepairState.OTHER_HISTORY, RepairState.REPLACING) and (
        wait := _keep_waiting(seen, evidence)
    ):
        return _to(state, wait)
    if own.files is not FileState.OUTDATED and (loss := evidence.loss):
        return _to(RepairState.UNCONFIRMED, RecordState(FileState.OUTDATED, loss))
    if own.files in _DOUBTED and quorum is None:
        return _recover(seen, evidence)
    if own.files is FileState.OUTDATED:
        return _replace(state, seen, evidence)
    if quorum is not None and (why := _not_expected(seen, evidence, quorum.head)):
        return _to(RepairState.UNCONFIRMED, Wait(why))
    # A leader knows what its followers have acknowledged, and its quorum has all earlier commits. So if it
    # has no objection, a copy is as good as the original.
    if seen.age < SUCCESSOR_AGE and evidence.awaits_successor:
        return _to(state)
    return _to(RepairState.RUNNING, Start())


def _not_expected(seen: Observation, evidence: Evidence, head: PeerStatus) -> Explanation | None:
    """Return why sound files must not start beside a quorum of their own history."""
    own, listed = seen.own, head.member(seen.own.member_id)
    outsiders = [one for one in (own, *evidence.allies) if head.member(one.member_id) is None]
    if head.has_removed_asker and len(outsiders) > 1 and majority_among(outsiders):
        cause = f"{head.name} has removed it and others, which would continue as a second cluster"
        return Explanation(cause, (remedy(RemedyKind.EMPTY, own.name),))
    # The original of a clone may only be restarting, so it gets as much time as before a replacement.
    if (
        own.files is FileState.COPY
        and seen.age < limits.REPLACE_AFTER_CHECKS
        and (cause := _elsewhere(own, listed))
    ):
        return Explanation(cause)
    return None


def _elsewhere(own: PeerStatus, listed: MemberInfo | None) -> str:
    if listed is None or not set(listed.peer_urls).isdisjoint(own.peer_urls):
        return ""
    return f"it may be a clone, because the member's address is {listed.peer_urls[0]}"


def _keep_waiting(seen: Observation, evidence: Evidence) -> Wait | None:
    """Return why a member that has yielded stays out. A restart of the others must not turn the tables."""
    if evidence.has_majority:
        return None
    if len(evidence.rivals) > len(evidence.allies):
        return _no_quorum(seen, evidence)
    is_unclear = seen.silent or any(one.files is FileState.UNREAD for one in evidence.peers)
    if (
        is_unclear
        and seen.own.files is not FileState.OUTDATED
        and not any(a.is_running for a in evidence.allies)
    ):
        cause = "; ".join(filter(None, ["its cluster has continued without it", silence(seen.silent)]))
        remedies = remedy(RemedyKind.START, "the other members"), remedy(RemedyKind.RESTART, seen.own.name)
        return Wait(Explanation(cause, remedies))
    return None


def _recover(seen: Observation, evidence: Evidence) -> Decision:
    """Start with files that may be old, where the cluster cannot elect a leader without them.

    Once all voters have responded, the most complete log has every acknowledged entry that still exists, and
    no forgotten vote is from a later term than the highest. This is how Viewstamped Replication recovers.
    """
    own = seen.own
    heard = [own, *(one for one in evidence.allies if not (one.is_stranger or one.is_removed))]
    newest = max(heard, key=lambda one: (bool(one.members), one.committed))
    voters, listed = set(newest.voters), newest.member(own.member_id)
    if voters != {own.member_id} and (doubt := _elsewhere(own, listed)):
        # A copy at another address does not respond for its original, which may have more.
        why = _no_quorum(seen, evidence).why
        return _to(RepairState.UNCONFIRMED, Wait(why._replace(cause=f"{doubt}; {why.cause}")))
    trusted = [
        one for one in heard if one.can_vote and one.files is FileState.INTACT and one.state != FOREIGN
    ]
    candidates = [one for one in heard if one.member_id in voters and one.files not in _UNUSABLE]
    best = max(candidates, key=lambda one: one.log_end, default=own)
    if (
        not voters <= {one.member_id for one in heard}
        or majority_among(trusted)
        or (voters and not majority_among(candidates))
        or any(one.log_end > best.log_end for one in heard)
        or (best is not own and missing_proof(own, best))
        or (
            own.files is FileState.OUTDATED and any(one.state == FOREIGN for one in heard)
        )  # its log is unknown
    ):
        return _to(RepairState.UNCONFIRMED, _no_quorum(seen, evidence))
    return _to(RepairState.RECOVERING, Start(max(one.term for one in heard) + 1, best.log_end))


def _replace(state: RepairState, seen: Observation, evidence: Evidence) -> Decision:
    """Give up the ID and the files, if a live quorum has everything that they hold."""
    own, quorum = seen.own, evidence.quorum
    is_repair = own.files in (FileState.DAMAGED, FileState.OUTDATED)
    if is_repair and not (seen.auto_repair and (seen.knows_peers or seen.peers or seen.silent)):
        if seen.auto_repair and seen.age < LISTENING_AGE:
            return _to(state)
        return _to(RepairState.ENDED, Exit(seen.fault if REMEDY in seen.fault else f"{seen.fault}; {REMEDY}"))
    if quorum is None:
        return _to(
            state if state is RepairState.OTHER_HISTORY else RepairState.REPLACING, _no_quorum(seen, evidence)
        )
    doubt = missing_proof(own, quorum.head)
    if evidence.is_rival(quorum.head) and (doubt or not evidence.is_dismissed):
        return _to(RepairState.OTHER_HISTORY, _no_quorum(seen, evidence))
    if doubt:
        return _to(RepairState.REPLACING, Wait(Explanation(doubt, (remedy(RemedyKind.EMPTY, own.name),))))
    if seen.move_obstacle:
        return _to(RepairState.ENDED, Exit("; ".join(filter(None, (seen.fault, seen.move_obstacle)))))
    return _to(
        RepairState.REPLACING, _at_limit(seen) if is_repair and seen.repair_limit else _join(seen, quorum)
    )


def _at_limit(seen: Observation) -> Wait:
    cause = f"{seen.repair_limit}, and now {seen.fault}"
    return Wait(Explanation(cause, (remedy(RemedyKind.REPLACE_DISK, seen.own.name),)), REPAIR_LIMIT)


# --- a member whose Raft runs -------------------------------------------------------------------------------


def _running(state: RepairState, seen: Observation, evidence: Evidence) -> Decision:
    own, quorum = seen.own, evidence.quorum
    if ending := _ending(seen, evidence):
        return _to(RepairState.ENDED, *ending)
    if state is RepairState.RECOVERING:
        if own.is_current and own.log_end >= seen.floor:
            return _to(RepairState.RUNNING, RecordState(FileState.INTACT))
        if all(one.log_end < seen.floor or one.files in _UNUSABLE for one in (own, *evidence.allies)):
            return _to(RepairState.ENDED, Restart("the member with the most complete log no longer responds"))
    if not own.leader:
        return _to(state, Wait(explain(evidence, seen.silent)))
    actions: list[Action] = []
    if evidence.rivals and (several := several_histories(evidence)):
        actions.append(Wait(several, HISTORY))
    listed = own.member(own.member_id)
    if own.is_damaged and seen.auto_repair and len(own.members) > 1:
        actions.append(_repair(seen, evidence))
    elif listed is not None and listed.is_learner and not (own.stays_learner or own.is_damaged):
        asked = None if quorum is None else _admitting(quorum)
        actions.append(Wait(_NO_FLAGS) if asked is None else Promote(asked))
    return _to(state, *actions)


def _ending(seen: Observation, evidence: Evidence) -> list[Action]:
    """Return the last actions of a member whose Raft must stop, or none."""
    own = seen.own
    if seen.directory is not Directory.SAME:
        return [Restart("its data directory has been replaced, for example by a volume that was mounted")]
    if evidence.original is not None:
        return [Restart(f"another process has its ID at {evidence.original.address}")]
    if evidence.is_dismissed:
        damage = [RecordState(FileState.DAMAGED, seen.fault)] if own.is_damaged and seen.auto_repair else []
        return [*damage, Restart(f"the cluster has removed the member {hex_id(own.member_id)}")]
    if evidence.is_outweighed:
        return [Restart(explain(evidence, seen.silent).cause)]
    if evidence.loss or seen.has_lost_entries:
        loss = evidence.loss or "the leader has committed entries that the member had, and has lost"
        return [RecordState(FileState.OUTDATED, loss), Restart(loss)]
    if seen.told_removed is not None and (own.is_removed or not evidence.has_majority):
        # Only a member that has applied the removal knows whether this one may return. Silence says nothing.
        is_known = own.is_removed or any(
            one.state == RUNNING and one.has_removed_asker for one in evidence.allies
        )
        # The report may also come from a clone, or from the history before a restore.
        tellers = {one.address for one in seen.peers if one.is_running and one.has_removed_asker}
        is_from_rival = bool(tellers) and tellers.isdisjoint(one.address for one in evidence.allies)
        if is_known or (seen.told_removed >= limits.REPLACE_AFTER_CHECKS and not is_from_rival):
            return [StayOut()]
    return []


def _repair(seen: Observation, evidence: Evidence) -> Action:
    """Return the next step of a damaged member, which votes until the leader can spare it."""
    own, quorum = seen.own, evidence.quorum
    if own.is_leader:
        healthy = [one for one in evidence.allies if one.is_running and not one.is_damaged]
        if voters := [one for one in healthy if one.member_id in own.voters]:
            return HandOver(max(voters, key=lambda one: one.last_index).member_id)
        return Wait(Explanation("no other voter is healthy"), REPAIR)
    if seen.repair_limit:
        return _at_limit(seen)
    if quorum is None:
        return Wait(Explanation("it does not reach the leader and a majority of the voters"), REPAIR)
    if obstacle := seen.move_obstacle or missing_proof(own, quorum.head):
        return Wait(Explanation(obstacle), REPAIR)
    return _join(seen, quorum, REPAIR)
