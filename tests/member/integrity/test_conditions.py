"""An example for each condition of the planner that the examples of its rules leave undecided."""

import re
from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import comparison
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.history import EMPTY, LogMark
from kvorum.member.integrity.states import DataState, Directory, Force
from kvorum.member.integrity.status import FOREIGN, FileState, Promise
from kvorum.storage.damage import REMEDY, RESTORE_REMEDY
from tests.member.integrity.situations import (
    MARKS,
    decision,
    empty,
    example,
    forced,
    founder,
    listing,
    runs,
    starts,
    url,
)


def led(names="ab", **fields):
    """Return members that follow the first of them."""
    return [runs(name, names[0], **fields) for name in names]


def with_learner(voters, learner):
    return *listing(voters), replace(listing(learner)[0], is_learner=True)


OTHER = {"marks": (*MARKS[:2], LogMark(5, 2, 999))}
NO_LOG = {"end": 0, "term": 0, "marks": ()}
ETCD = {"state": FOREIGN, **NO_LOG}
RESTORED = {"is_restored": True, "marks": (LogMark(3, 1, 555),)}
FORGETFUL = {"term": 3, "end": 20, "marks": (LogMark(11, 3, 5),)}
SAW_MORE = {"seen": {3: Promise(2, 0, 12, 12)}}
REMOVED_C = {"members": listing("ab"), "has_removed_asker": True}
RETURNING_C = {**REMOVED_C, "returning": {3: ()}}
MOVED_C = {"members": listing(c="d")}
LEARNER_C = {"members": with_learner("ab", "c")}
UNREAD = replace(empty("c"), state="starting", files=FileState.UNREAD, cluster_id=7)
STRANGER = runs("d", "d", cluster_id=8, members=listing("d"))
FORCED_D = replace(forced("d", peer_urls=(url("x"),)), returning=dict.fromkeys((1, 2, 3), (2, 4)))
DAMAGED_LEADER, DAMAGED_FOLLOWER = runs("a", "a", is_damaged=True), runs("c", "a", is_damaged=True)
FORMER_LEADER = starts("a", vote=1, end=8)
RECOVERS = {"state": DataState.RECOVERING, "floor": (2, 12)}

# fmt: off
EXAMPLES = [
    # Another history, or a removal.
    example("files wait beside another history", "OTHER_HISTORY Wait", starts("c"), *led(**OTHER)),
    example("a running member stops for it", "ENDED Restart", runs("c"), *led(**OTHER)),
    example("a copy waits as a copy", "UNCONFIRMED Wait", starts("c", "copy"), *led(**OTHER)),
    example("they wait on while it is silent", "OTHER_HISTORY Wait",
            starts("c"), silent="ab", state=DataState.OTHER_HISTORY),
    example("but not beside their own", "RUNNING Start", starts("c"), *led(), state=DataState.OTHER_HISTORY),
    example("a removed member waits for silent peers", "REPLACING Wait",
            starts("c"), silent="ab", state=DataState.REPLACING),
    example("and for those that read their files", "REPLACING Wait",
            starts("a"), UNREAD, state=DataState.REPLACING),
    example("but not beside one that lists it", "RUNNING Start",
            starts("c"), runs("a"), silent="b", state=DataState.REPLACING),
    example("a leader that has removed itself may hand over", "RUNNING",
            runs("c", "c", is_removed=True), runs("a", "c", **REMOVED_C)),
    example("it then stops", "ENDED StopAsRemoved", runs("c", is_removed=True), silent="ab", told_removed=0),
    example("the remover that is named is not etcd", "ENDED StopAsRemoved", runs("c"),
            runs("a", **ETCD, **REMOVED_C), runs("b", **REMOVED_C), told_removed=100, says="cluster of b"),
    example("without the flags, its own log ends a removed member", "ENDED StopAsRemoved",
            starts("c", admits=False, returning={3: ()}), silent="ab"),

    # A former leader.
    example("it lets the others elect a successor", "CHECKING", FORMER_LEADER, runs("b"), runs("c"), age=0),
    example("but not for ever", "RUNNING Start", FORMER_LEADER, runs("b"), runs("c")),
    example("nor if they cannot", "RUNNING Start", FORMER_LEADER, runs("b"), starts("c", "copy"), age=0),
    example("nor if it lacks nothing", "RUNNING Start", starts("a", vote=1), runs("b"), runs("c"), age=0),
    example("a follower does not", "RUNNING Start", starts("a", vote=2, end=8), runs("b"), runs("c"), age=0),

    # Files at another address.
    example("an only voter needs no update", "RECOVERING Start",
            starts("a", "copy", at="d", members=listing("a"))),
    example("an update counts also under a new name", "RUNNING Start",
            replace(starts("c", "copy", at="d"), name="d"), *led(**MOVED_C)),
    example("and under a new ID", "REPLACING Join", starts("c", "damaged", at="d"),
            *led(**RETURNING_C | {"members": (*listing("ab"), MemberInfo(9, (url("d"),), "c"))})),
    example("a copy of a removed member waits", "CLONE Wait",
            starts("c", "copy", at="d"), *led(**RETURNING_C)),
    example("a majority of etcd announces an update", "RUNNING Start", starts("c", "copy", at="d"),
            runs("a", **ETCD, **MOVED_C), runs("b", has_quorum=True, **ETCD, **MOVED_C)),
    example("a minority does not", "CLONE Wait", starts("c", "copy", at="d"), runs("a", **ETCD, **MOVED_C)),
    example("nor a majority with the old address", "CLONE Wait",
            starts("c", "copy", at="d"), runs("a", **ETCD), runs("b", **ETCD)),
    example("nor lists that are known to be older", "CLONE Wait",
            starts("c", "copy", at="d"), runs("a", end=8, **MOVED_C), runs("b", end=8, **MOVED_C)),
    example("a running clone stops for its original", "ENDED Restart", runs("c", at="d"), runs("c")),

    # Files that may be old.
    example("outdated files never recover beside a quorum", "UNCONFIRMED Wait", starts("c", "outdated"),
            runs("a", "a"), runs("b", "a", files=FileState.OUTDATED), auto_repair=False),
    example("a copy is not called lost", "UNCONFIRMED Wait",
            starts("c", "copy"), silent="ab", auto_repair=False, says="^the cluster has no quorum"),
    example("a member that repairs itself asks only for a quorum", "UNCONFIRMED Wait",
            starts("c", "outdated"), silent="ab", says="^the cluster has no quorum"),
    example("unless it is alone", "UNCONFIRMED Wait",
            starts("c", "outdated", members=listing("c")), says="^it must not serve"),
    example("a removed member's log does not hold up a recovery", "RECOVERING Start",
            starts("c", "copy"), starts("b", "copy"), runs("a"), runs("d", end=12, is_removed=True)),
    example("a learner's does", "UNCONFIRMED Wait",
            starts("c", "copy"), starts("b", "copy"), runs("a"), runs("d", end=12)),
    example("a copy without a member list recovers", "RECOVERING Start", starts("c", "copy", members=())),
    example("so does one of a restore", "RECOVERING Start",
            starts("a", "copy", end=3, term=1, members=listing("a"), **RESTORED)),
    example("a later log without its commits is no floor", "UNCONFIRMED Wait",
            starts("c", "copy"), starts("a", "copy", term=3, end=8), starts("b", "copy", term=3, end=8)),
    example("intact members that wait elect no leader", "RECOVERING Start",
            starts("c", "copy"), runs("a", state="retired"), runs("b", state="retired")),
    example("nor do copies that recover", "RECOVERING Start",
            starts("c", "copy"), runs("a", files=FileState.COPY), runs("b", files=FileState.COPY)),
    example("a recovery ends at the floor", "RUNNING RecordState", runs("c", "a", end=12), **RECOVERS),
    example("but not without a leader", "RECOVERING Wait", runs("c", end=12), **RECOVERS),
    example("nor below it", "RECOVERING", runs("c", "a"), *led(end=12), **RECOVERS),
    example("it begins again if no log reaches it", "ENDED Restart", runs("c"), runs("a"), **RECOVERS),
    example("or only a damaged one", "ENDED Restart", runs("c"), starts("a", "damaged", end=12), **RECOVERS),
    example("a witness of a loss is named", "ENDED RecordState Restart",
            runs("c"), runs("a", **SAW_MORE), has_lost_entries=True, says="a knows"),

    # Files that must be replaced.
    example("files that were given up are no repair", "REPLACING Join",
            starts("c", "given up"), *led(), auto_repair=False, repair_limit="3 times"),
    example("files stay without a proof", "REPLACING Wait",
            starts("c", "damaged"), *led(**FORGETFUL), says="does not remember"),
    example("files that cannot move end the start", "ENDED Exit",
            starts("c", "damaged"), *led(), move_obstacle="a mount", says="a mount"),
    example("a lone damaged member listens", "CHECKING", starts("c", "damaged"), knows_peers=False, age=0),
    example("and then exits", "ENDED Exit", starts("c", "damaged"), knows_peers=False),
    example("not if it knows of peers", "REPLACING Wait", starts("c", "damaged")),
    example("or hears one", "REPLACING Wait", starts("c", "damaged"), runs("a"), knows_peers=False),
    example("or misses one", "REPLACING Wait", starts("c", "damaged"), silent="a", knows_peers=False),
    *(example(f"an exit has one remedy, {number}", "ENDED Exit", starts("c", "damaged", admits=False),
              fault="bad", remedy=fault, says=f"cause=.bad; {re.escape(fault)}.\\)$")
      for number, fault in enumerate((REMEDY, RESTORE_REMEDY))),

    # The requests of a running member.
    example("a damaged follower asks for a repair", "RUNNING Join", DAMAGED_FOLLOWER, *led()),
    example("not too often", "RUNNING Wait", DAMAGED_FOLLOWER, *led(), repair_limit="3 times"),
    example("not without a quorum", "RUNNING Wait", DAMAGED_FOLLOWER, silent="ab"),
    example("not if its files cannot move", "RUNNING Wait", DAMAGED_FOLLOWER, *led(), move_obstacle="mount"),
    example("not without a proof", "RUNNING Wait", DAMAGED_FOLLOWER, *led(**FORGETFUL)),
    example("not if it is alone", "RUNNING", replace(DAMAGED_LEADER, members=listing("a"))),
    example("only a repair records damage at a removal", "ENDED Restart",
            DAMAGED_FOLLOWER, *led(**RETURNING_C), auto_repair=False),
    *(example(f"a damaged leader does not hand over to {who}", "RUNNING Wait",
              DAMAGED_LEADER, peer, says="no other voter")
      for who, peer in (("a learner", runs("d", "a")), ("a stopped member", starts("b")),
                        ("a damaged one", DAMAGED_FOLLOWER))),
    example("a learner asks for a vote", "RUNNING Promote", runs("c", "a", **LEARNER_C), *led(**LEARNER_C)),
    example("unless it stays one", "RUNNING", runs("c", "a", stays_learner=True, **LEARNER_C)),
    example("or is not listed yet", "RUNNING", runs("d", "a"), *led()),
    example("it needs a quorum", "RUNNING Wait", runs("c", "a", **LEARNER_C), silent="ab"),
    example("with the flags", "RUNNING Wait", runs("c", "a", **LEARNER_C), *led(admits=False, **LEARNER_C)),

    # Unrelated clusters, forced starts and the directory.
    example("a cluster with other names is not joined", "EMPTY Wait", empty("c"), STRANGER),
    example("nor while its own may be silent", "EMPTY Wait",
            empty("c"), STRANGER, silent="b", only_joins=True),
    example("an empty peer is in no other cluster", "FOUNDING", empty("a"), empty("d")),
    example("a forced start waits for no silent member", "RUNNING ReadFiles Start",
            UNREAD, silent="ab", force=Force.ASKED, age=0),
    example("nor for members that cannot vote", "RUNNING ReadFiles Start",
            UNREAD, starts("a", "copy"), starts("b", "copy"), force=Force.ASKED, age=0),
    example("nor for the leader of a learner", "RUNNING ReadFiles Start",
            UNREAD, runs("d", "a", members=with_learner("abc", "d")), force=Force.ASKED),
    example("half a copy is not read", "CHECKING", empty("c"), *led(), directory=Directory.CHANGING),
]
# fmt: on


@pytest.mark.parametrize(("statuses", "observed", "expected", "says"), EXAMPLES)
def test_a_condition_decides(statuses, observed, expected, says):
    outcome, told = decision(*statuses, **observed)
    assert outcome == expected, told
    assert re.search(says, told)


LONE_A = runs("a", "a", members=listing("a"), **OTHER)
CLONE = starts("c", at="d")
AHEAD_OF_COMMIT = starts("c", promise=Promise(2, 0, 0, 4))
UNSERVED_A = MemberInfo(1, (url("a"),), "a"), *listing("bc")

# Each row has a conclusion, whether it holds, a reason, and the statuses.
# fmt: off
CONCLUSIONS = [
    ("quorums", False, "a follower has forked", runs("a", "a"), runs("b", "a", **OTHER)),
    ("quorums", True, "etcd follows", runs("a", "a"), runs("b", **ETCD)),
    ("quorums", False, "the leader has committed nothing", *led(committed_term=1)),
    ("quorums", False, "the leader is silent", runs("b", "a"), runs("c", "a")),
    ("peers", False, "a copy of itself", CLONE, runs("c")),
    ("quorum", True, "one of two lists it", starts("c", **NO_LOG), runs("a", "a", members=listing("a")),
     runs("b", "b", members=with_learner("b", "c"))),
    ("quorum", True, "its leader's status is older", runs("c", "a", end=12), *led()),
    ("quorum", True, "its ID is unreadable", starts("c", member_id=0), *led()),
    ("quorum", True, "it has committed nothing", starts("d", **NO_LOG), *led()),
    ("quorum", True, "a follower of etcd is behind", starts("c"), runs("a", **ETCD), runs("b", "a", end=8)),
    ("quorum", False, "the leader has never heard of it", starts("d"), *led()),
    ("quorum", True, "a removed leader hands over", runs("c"), *led(is_removed=True)),
    ("quorum", False, "a removed leader has returned", starts("c"), *led(is_removed=True)),
    ("original", False, "it is alone", starts("a", at="d", members=listing("a")), runs("a")),
    ("original", True, "the same ID", CLONE, replace(runs("c"), name="x")),
    ("original", True, "the same name", CLONE, runs("c", member_id=9)),
    ("original", False, "another member", CLONE, runs("b", at="c")),
    ("original", False, "another history", CLONE, runs("c", **OTHER)),
    ("grown_cluster", True, "it has served", LONE_A, *led("bc")),
    ("grown_cluster", False, "at another address", LONE_A, *led("bc", members=listing(a="d"))),
    ("grown_cluster", False, "it has not served", LONE_A, *led("bc", members=UNSERVED_A)),
    ("can_continue", True, "it has a leader", runs("c", "a")),
    ("can_continue", True, "a quorum runs", starts("c"), *led(**RETURNING_C)),
    ("can_continue", True, "with a peer", starts("c"), runs("a")),
    ("can_continue", False, "the peer has moved", starts("c"), runs("a", at="d")),
    ("can_continue", False, "the peer has removed it", starts("c"), runs("a", has_removed_asker=True)),
    ("can_continue", False, "the peer is a copy", starts("c"), starts("a", "copy")),
    ("is_left_behind", True, "a majority runs", starts("c"), runs("a", **OTHER), runs("b", **OTHER)),
    ("is_left_behind", False, "it only starts", starts("c"), starts("a", **OTHER), starts("b", **OTHER)),
    ("is_left_behind", True, "one has a leader", starts("c"), runs("b", "a", **OTHER)),
    ("remover", False, "at its own address", CLONE, runs("d", at="c", has_removed_asker=True)),
    ("remover", False, "a copy of a member that may return", runs("a", **RETURNING_C),
     runs("c", at="d", has_removed_asker=True)),
    ("forced_peer", False, "it is an only voter", starts("c", members=listing("c")), FORCED_D),
    ("is_forced_out", True, "it has no leader", runs("c"), FORCED_D),
    ("is_forced_out", False, "it has a leader", runs("c", "a"), FORCED_D),
    ("is_forced_out", False, "a quorum runs, though one follower differs",
     AHEAD_OF_COMMIT, runs("a", "a", end=4), runs("b", "a", **OTHER), FORCED_D),
    ("loss", True, "a peer has seen more", runs("c"), runs("a", **SAW_MORE)),
    ("loss", False, "it has caught up", runs("c", "a"), runs("a", "a", **SAW_MORE)),
    ("loss", False, "it has a floor", runs("c", has_recovered=True), runs("a", **SAW_MORE)),
    ("loss", False, "the peer was removed", runs("c"), runs("a", is_removed=True, **SAW_MORE)),
]
# fmt: on


@pytest.mark.parametrize("row", CONCLUSIONS, ids=lambda row: f"{row[0]}: {row[2]}")
def test_a_conclusion_needs_its_evidence(row):
    name, holds, _, own, *peers = row
    evidence = Evidence(own, [replace(peer, address=peer.peer_urls[0]) for peer in peers])
    assert bool(getattr(evidence, name)) is holds


def first_talk(own, peer):
    return comparison.may_talk(own, peer, has_talked=False)


def later_talk(own, peer):
    return comparison.may_talk(own, peer, has_talked=True)


UNCOMMITTED = runs("c", promise=Promise(2, 0, 0, 8))
REPLACED_AT_9 = {"term": 3, "marks": (*MARKS, LogMark(9, 3, EMPTY))}
JUST_RESTORED = founder("c", **RESTORED)
LED_SINCE_RESTORE = runs("c", is_restored=True, marks=(LogMark(3, 1, 555),))
BEFORE_RESTORE = runs("a", marks=(), **SAW_MORE)
HIGHER_TERM = {"seen": {3: Promise(3)}}

# Each row has a function, whether its result is true, a reason, and two statuses.
# fmt: off
COMPARISONS = [
    (comparison.entry_for, True, "its ID at another address", CLONE, runs("a")),
    (comparison.caller_counts, True, "no list, for an empty member", empty("c"), runs("a", members=())),
    (comparison.caller_counts, False, "no list", runs("c"), runs("a", members=())),
    (comparison.caller_counts, False, "a copy", runs("c"), runs("a", at="d")),
    (comparison.differ, True, "a later leader lacks a commit",
     runs("c"), runs("a", promise=Promise(3, 0, 0, 8), **REPLACED_AT_9)),
    (comparison.differ, False, "a later leader has replaced entries",
     UNCOMMITTED, runs("a", **REPLACED_AT_9)),
    (comparison.differ, True, "cluster IDs", runs("c"), runs("a", cluster_id=8)),
    (comparison.differ, False, "no data", empty("c"), runs("a")),
    (comparison.differ, True, "a forced start", runs("c", returning={1: (2, 10)}), runs("a")),
    (comparison.differ, True, "it was restored", JUST_RESTORED, runs("a", marks=())),
    (comparison.differ, True, "the peer was restored", runs("a", marks=()), JUST_RESTORED),
    (comparison.differ, True, "it was restored, and has heard of the peer",
     replace(JUST_RESTORED, seen={1: Promise()}), runs("a", marks=())),
    (comparison.differ, False, "it is a founder", founder("c"), runs("a")),
    (comparison.differ, True, "a promise before a restore", LED_SINCE_RESTORE, BEFORE_RESTORE),
    (comparison.differ, False, "a promise since", runs("c", is_restored=True), runs("a", **SAW_MORE)),
    (first_talk, True, "equal members", runs("c"), runs("a")),
    (first_talk, False, "a fork", runs("c"), runs("a", **OTHER)),
    (first_talk, False, "it has lost entries", runs("c"), runs("a", **SAW_MORE)),
    (first_talk, False, "the peer has", runs("a", **SAW_MORE), runs("c")),
    (first_talk, True, "the peer runs etcd", runs("a", **SAW_MORE), runs("c", **ETCD)),
    (first_talk, True, "it has a floor", runs("c", has_recovered=True), runs("a", **SAW_MORE)),
    (first_talk, True, "it has caught up", runs("c", "a"), runs("a", **HIGHER_TERM)),
    (first_talk, False, "it has not", runs("c", "a"), runs("a", end=12, **SAW_MORE)),
    (later_talk, True, "an old status", runs("c"), runs("a", **SAW_MORE)),
    (later_talk, False, "a fork", runs("c"), runs("a", **OTHER)),
    (comparison.missing_proof, True, "another cluster", runs("c"), runs("a", cluster_id=8)),
    (comparison.missing_proof, True, "a forced start", runs("c"), forced("a")),
    (comparison.missing_proof, False, "it has never had a leader", founder("c"), runs("a", **NO_LOG)),
    (comparison.missing_proof, True, "it was restored", JUST_RESTORED, founder("a", **RESTORED)),
    (comparison.missing_proof, True, "a conflict", runs("c"), runs("a", **OTHER)),
    (comparison.missing_proof, True, "a restore", LED_SINCE_RESTORE, BEFORE_RESTORE),
    (comparison.missing_proof, True, "a shorter log", runs("c"), runs("a", end=8)),
    (comparison.missing_proof, True, "an earlier term", runs("c"), runs("a", term=1)),
    (comparison.missing_proof, True, "the term ends before its commit",
     runs("c"), runs("a", term=3, marks=(*MARKS, LogMark(9)))),
    (comparison.missing_proof, False, "no commit of a leader",
     runs("c", committed_term=1), runs("a", **FORGETFUL)),
]
# fmt: on


@pytest.mark.parametrize("row", COMPARISONS, ids=lambda row: f"{row[0].__name__}: {row[2]}")
def test_two_statuses_are_compared(row):
    compare, holds, _, own, peer = row
    assert bool(compare(own, peer)) is holds


def test_only_a_restored_member_doubts_peers_that_have_not_served():
    assert comparison.unconfirmed_peers(JUST_RESTORED) == {1, 2}
    assert not comparison.unconfirmed_peers(founder("c"))
