"""Decides whether a member uses its files. It is a state machine without input, output or clocks.

Every decision follows from five rules, which ``docs/concepts/integrity.md`` states for operators:

1. A member whose own files are missing or damaged gives up its ID. With self-repair, it gets them from a live
   quorum of its cluster, on proof.
2. A command is obeyed or refused, but never turned into another one.
3. A removed member stops, as in etcd, and a member that has a log never adopts another history.
4. A member with files trusts only the current member list. An empty one has only its flags.
5. Newer files are never exchanged for older ones.

| state | the member | until |
|---|---|---|
| ``UNREAD`` | has not read its directory, or that has changed | it has read it |
| ``CHECKING`` | asks its peers about its files | they have responded or are silent |
| ``EMPTY`` | has no data | it may take an ID (``founding.py``), or a quorum admits it |
| ``EMPTIED`` | has no data, but its ID has served | its files return, or ``member add`` gives it an ID |
| ``FOUNDING`` | would found a cluster | the other founders agree |
| ``UNCONFIRMED`` | has a copy or outdated files | a quorum runs without it, or all voters respond |
| ``REPLACING`` | needs a new ID | a quorum that has all its data admits it |
| ``OTHER_HISTORY`` | has another history than the serving members | a majority of its own history responds |
| ``REMOVED`` | was removed by a forced start at a new address | an operator empties or restarts it |
| ``CLONE`` | is a copy at another address | ``member update`` names that address |
| ``RECOVERING`` | runs, but votes only for the most complete log | it has caught up with a leader |
| ``RUNNING`` | runs | it needs a repair |

A member that waits changes no file, because after the loss of a majority its files may be the best that are
left. A running member never gives up its files either: it restarts, and then decides as at any start.
``_check`` asserts the rules at each transition.
"""

from dataclasses import replace
from typing import Final

from kvorum.base import limits
from kvorum.member.integrity import plan_empty, plan_running, plan_start
from kvorum.member.integrity.advice import UNCERTAIN_FORCE, refusal_of_force, removed_by
from kvorum.member.integrity.comparison import missing_proof
from kvorum.member.integrity.evidence import Evidence, live_quorums, majority_among
from kvorum.member.integrity.states import (
    TRANSITIONS,
    WITH_RAFT,
    DataState,
    Decision,
    Directory,
    Exit,
    Force,
    Found,
    Join,
    Observation,
    ReadFiles,
    RecordState,
    Restart,
    Start,
    StopAsRemoved,
    become,
)
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus

STALE_LEADER_AGE: Final = 3.0
"""Election timeouts after which a leader without a quorum has stepped down, and an election has ended."""
FIRST: Final = become(DataState.UNREAD)


def decide(state: DataState, seen: Observation) -> Decision:
    seen = _without_unrelated_clusters(seen)
    evidence = Evidence(seen.own, seen.peers, seen.callers)
    if state is DataState.UNREAD:
        decision = _unread(seen, evidence)
    elif seen.directory is not Directory.SAME:
        decision = _with_other_directory(state, seen)
    elif remover := _final_remover(seen, evidence):
        decision = become(DataState.ENDED, StopAsRemoved(removed_by(remover, seen.own)))
    elif state in WITH_RAFT:
        decision = plan_running.decide(state, seen, evidence)
    elif seen.own.files in (FileState.BLANK, FileState.MOVED):
        decision = plan_empty.decide(state, seen, evidence)
    else:
        decision = plan_start.decide(state, seen, evidence)
    _check(state, seen, evidence, decision)
    return decision


def needs_no_more_responses(state: DataState, seen: Observation) -> bool:
    """Return whether a member with intact files may start without waiting for the peers in ``silent``.

    Its leader has every committed entry, and knows what this member has acknowledged to it. If they are the
    last quorum, that leader would step down during the wait.
    """
    own = seen.own
    if state is not DataState.CHECKING or own.files is not FileState.INTACT or own.entry is None:
        return False
    peers = Evidence(own, seen.peers).same_history
    # Only a follower can say that a member of etcd leads.
    etcd = [peer.member_id for peer in peers if peer.state == FOREIGN]
    heads = [peer for peer in peers if peer.is_current and peer.leader in (peer.member_id, *etcd)]
    is_in_use = any(own.member_id in peer.connected for peer in peers)
    may_be_clone = is_in_use and tuple(sorted(own.entry.peer_urls)) in seen.silent
    has_leader = any(head.term >= own.term for head in heads)
    return has_leader and not may_be_clone and decide(state, seen).state is DataState.RUNNING


def after_admission(state: DataState, fault: str = "") -> Decision:
    """Decide for a member whose ``Join`` or ``TakeId`` has succeeded."""
    if state in WITH_RAFT:
        return become(DataState.ENDED, RecordState(FileState.DAMAGED, fault), Restart(fault))
    return become(state if state is DataState.ENDED else DataState.RUNNING)


def after_failure(
    state: DataState, error: str, *, is_replaced: bool, is_damage: bool, may_repair: bool
) -> Decision:
    """Decide for a member whose Raft cannot continue. Without a ``Restart``, its process exits."""
    if is_replaced:  # after an exit, a supervisor would start it on the other files (rule 5)
        return become(DataState.ENDED, Restart(error))
    if is_damage and may_repair:
        return become(DataState.ENDED, RecordState(FileState.DAMAGED, error), Restart(error))
    return become(state)


def _without_unrelated_clusters(seen: Observation) -> Observation:
    """Treat an address as silent if it has been reused for another cluster (rule 4)."""
    unrelated = [peer for peer in seen.peers if _is_unrelated(peer, seen)]
    contacted = len(seen.peers) + len(seen.callers) + len(seen.silent)
    if seen.only_joins and len(unrelated) == contacted:
        return seen  # the operator has said to join these addresses, and etcd ignores their names, too
    silent = dict(seen.silent)
    for peer in unrelated:
        silent[(peer.address,)] = f"the process there, {peer.name}, is in a cluster with other member names"
    related = [peer for peer in seen.peers if peer not in unrelated]
    return replace(seen, peers=related, silent=silent, earlier=[*seen.earlier, *unrelated])


def _is_unrelated(peer: PeerStatus, seen: Observation) -> bool:
    """Return whether a peer's cluster has neither this member's cluster ID nor any name that it knows."""
    own = seen.own
    if not peer.members or own.has_cluster_of(peer):
        return False
    names = seen.listed_names if seen.has_been_alone or not own.names else own.names
    return {own.name, *names}.isdisjoint([peer.name, *peer.names])


def _unread(seen: Observation, evidence: Evidence) -> Decision:
    """Read the files, and obey or refuse ``--force-new-cluster`` (rule 2)."""
    match seen.force:
        case Force.ASKED:
            return _force(seen, evidence)
        case Force.UNCERTAIN:
            return become(DataState.ENDED, Exit(UNCERTAIN_FORCE))
    # A flag that was forgotten after a forced start would split the cluster that has grown since.
    return become(DataState.CHECKING, ReadFiles())


def _force(seen: Observation, evidence: Evidence) -> Decision:
    """Make a forced start, unless the cluster has a live leader and would be split by it."""
    members = evidence.same_history + evidence.other_history
    # A learner never campaigns, so it does not notice that its leader is gone.
    with_leader = [member for member in members if member.leader and member.is_voter]
    # A leader may be about to step down, or to be elected. Neither moment must decide.
    may_elect = majority_among([member for member in members if member.can_vote])
    if (with_leader or may_elect) and seen.age < STALE_LEADER_AGE and not live_quorums(members):
        return become(DataState.UNREAD)
    if with_leader:
        return become(DataState.ENDED, Exit(refusal_of_force(with_leader)))
    return become(DataState.RUNNING, ReadFiles(is_forced=True), Start())


def _final_remover(seen: Observation, evidence: Evidence) -> PeerStatus | None:
    """Return the member whose word ends this one's process, as it would in etcd (rule 3)."""
    own, told = seen.own, seen.told_removed
    if evidence.must_rejoin:  # a leader with self-repair has removed it, which takes a flag to undo
        return None if own.admits else evidence.remover or own
    if own.is_removed:  # a leader that has removed itself first gets time to hand over
        return None if told is None else own
    if evidence.remover or told is None or told < limits.REPLACE_AFTER_CHECKS:
        return evidence.remover
    # A member of etcd does not say whether this one may return, but the others have had time to say so.
    return next((peer for peer in evidence.same_history if peer.has_removed_asker), own)


def _with_other_directory(state: DataState, seen: Observation) -> Decision:
    """Decide for a member whose path no longer leads to the files that it has read (rule 5)."""
    if state in WITH_RAFT:
        # Its open files have acknowledged writes. A restart would exchange them for the other files.
        return become(state)
    return become(DataState.UNREAD if seen.directory is Directory.CHANGED else state)


def _check(state: DataState, seen: Observation, evidence: Evidence, decision: Decision) -> None:
    """Assert the rules that no transition may break."""
    own = seen.own
    assert decision.state in (state, DataState.ENDED, *TRANSITIONS[state]), (state, decision.state)
    for action in decision.actions:
        assert seen.directory is Directory.SAME, "a member acts only on the files that it has read"
        match action:
            case Join():
                _check_join(action, evidence)
            case Found():
                assert own.files is FileState.BLANK, "a founder has never had data"
                assert not seen.only_joins, "a command is not turned into another"
            case Start() if state is not DataState.UNREAD:
                assert evidence.original is None, "an ID belongs to one process"
                assert evidence.remover is None, "a removed member does not serve"
                trusted = (FileState.INTACT, FileState.COPY) if evidence.has_quorum else (FileState.INTACT,)
                assert own.files in trusted or action.term > own.term, "a member never votes twice in a term"
            case ReadFiles():
                assert action.is_forced == (seen.force is Force.ASKED), "a command is not turned into another"
            case RecordState(files=FileState.OUTDATED):
                is_proven = seen.has_lost_entries or seen.has_been_alone
                assert is_proven or not own.is_current, "the leader knows better than any peer"


def _check_join(join: Join, evidence: Evidence) -> None:
    own = evidence.own
    assert own.admits, "only a flag lets a member change the membership"
    quorum = next((quorum for quorum in evidence.quorums if join.asked in quorum.members), None)
    assert quorum is not None, "only a live quorum admits a member"
    assert not missing_proof(own, quorum.head), "data is set aside only if that quorum has it"
    assert join.asked not in evidence.other_history, "a log never adopts another history"
    if own.files in (FileState.INTACT, FileState.COPY):
        assert own.is_damaged or evidence.must_rejoin, "a copy is not damage"
