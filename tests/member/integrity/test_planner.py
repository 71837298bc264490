"""The planner by example, for members with self-repair, in the order of the five rules."""

from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.history import LogMark
from kvorum.member.integrity.states import DataState, Directory, Force
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus, Promise
from tests.member.integrity.situations import (
    IDS,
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

QUORUM = runs("a", "a"), runs("b", "a")
WITHOUT_C = [replace(member, members=listing("ab"), has_removed_asker=True) for member in QUORUM]
REPLACING_C = [replace(member, returning={IDS["c"]: ()}) for member in WITHOUT_C]
ETCD_ALONE = runs("c", state=FOREIGN, end=0, term=0, marks=(), members=listing("c"), has_removed_asker=True)
UNREAD = PeerStatus(name="c", peer_urls=(url("c"),), state="starting", files=FileState.UNREAD, cluster_id=7)
SECOND_CLUSTER = runs("d", "d", cluster_id=8, members=listing("d"))
FORCED_COPY = forced("c", peer_urls=(url("d"),))
MOVED_SURVIVOR = replace(FORCED_COPY, members=listing("c", c="d"))
WITH_LEARNER = *listing("a"), MemberInfo(IDS["b"], (url("b"),), "b", is_learner=True)
SAW_MORE_OF_C = {IDS["c"]: Promise(2, 0, 10, 10)}

# fmt: off
EXAMPLES = [
    # Rule 1: missing or damaged files come from a live quorum, on proof.
    example("an empty member joins", "EMPTY Join", empty("c"), *QUORUM),
    example("a damaged member is replaced", "REPLACING Join", starts("c", "damaged"), *QUORUM),
    example("one claim to lead is no quorum", "REPLACING Wait",
            starts("c", "damaged"), QUORUM[0], silent="b"),
    example("files with more commits than the quorum stay", "REPLACING Wait",
            starts("c", "damaged", end=12), *QUORUM, says="2 histories"),
    example("a repair needs its flag", "ENDED Exit", starts("c", "damaged"), *QUORUM, auto_repair=False),
    example("a failing disk is not repaired for ever", "REPLACING Wait",
            starts("c", "damaged"), *QUORUM, repair_limit="3 times", says="Replace the disk"),
    example("a damaged leader hands over", "RUNNING HandOver", runs("a", "a", is_damaged=True), QUORUM[1]),
    example("a member that is merely behind starts", "RUNNING Start", starts("c", end=8), *QUORUM),
    example("a member that has lost acknowledged entries does not", "UNCONFIRMED RecordState",
            starts("c", end=8), runs("a", "a", seen=SAW_MORE_OF_C), QUORUM[1], says="it had the entry 10"),
    example("a copy keeps its ID beside a quorum", "RUNNING Start", starts("c", "copy"), *QUORUM),
    example("copies vote for the most complete log", "RECOVERING Start",
            starts("c", "copy"), starts("b", "copy"), runs("a", end=12), says="term=3, floor=(2, 12)"),
    example("copies wait for a silent voter", "UNCONFIRMED Wait",
            starts("c", "copy"), starts("b", "copy"), silent="a", says="Bring back a"),
    example("a copy waits for the election of intact members", "UNCONFIRMED Wait",
            starts("c", "copy"), runs("a"), runs("b"), says="no leader does"),
    example("a copy waits beside a damaged majority", "UNCONFIRMED Wait",
            starts("c", "copy"), starts("a", "damaged"), starts("b", "damaged")),
    example("copies do not outvote a longer damaged log", "UNCONFIRMED Wait",
            starts("c", "copy"), starts("b", "copy"), starts("a", "damaged", end=12),
            says="kvorumutl repair"),
    example("outdated files do not outvote the unknown log of etcd", "UNCONFIRMED Wait",
            starts("c", "outdated"), starts("b", "copy"), runs("a", state=FOREIGN)),

    # Rule 2: a command is obeyed or refused.
    example("a lone survivor is forced", "RUNNING ReadFiles Start", UNREAD, silent="ab", force=Force.ASKED),
    example("members without a leader are no reason to refuse", "RUNNING ReadFiles Start",
            UNREAD, runs("a"), runs("b"), force=Force.ASKED, says="is_forced=True"),
    example("nor is the leader of another cluster", "RUNNING ReadFiles Start",
            UNREAD, runs("a", "a", cluster_id=8, members=listing("a")), force=Force.ASKED),
    example("a live leader is", "ENDED Exit",
            UNREAD, *QUORUM, force=Force.ASKED, age=0, says="remove the flag"),
    example("a leader without a quorum gets time to step down", "UNREAD",
            UNREAD, QUORUM[0], force=Force.ASKED, age=0),
    example("an election gets time to end", "UNREAD", UNREAD, runs("a"), runs("b"), force=Force.ASKED, age=0),
    example("a forgotten flag is not repeated", "CHECKING ReadFiles", UNREAD, force=Force.REPEATED),
    example("a flag that may be forgotten is refused", "ENDED Exit", UNREAD, force=Force.UNCERTAIN),
    example("a removal by an operator is final", "ENDED StopAsRemoved",
            runs("c"), *WITHOUT_C, told_removed=0),

    # Rule 3: a removed member stops, and a log never leaves its history.
    example("a quorum stops beside a forced member", "ENDED StopAsRemoved",
            *QUORUM, forced("c"), says="c was started with --force-new-cluster after entry 10 of term 2"),
    example("also with entries beyond the fork", "ENDED StopAsRemoved",
            runs("a", "a", end=11), runs("b", "a", end=11), forced("c"), says="rejoin-member for a"),
    example("also if that one has no self-repair", "ENDED StopAsRemoved",
            *QUORUM, forced("c", returning={}), says="stop c"),
    example("a later member of that history names the forced one", "ENDED StopAsRemoved", starts("a"),
            replace(forced("c", peer_urls=(url("b"),), members=listing("cd", d="b")), name="d", member_id=4),
            says="c was started"),
    example("a majority does not start there", "ENDED StopAsRemoved",
            starts("a"), starts("b"), forced("c"), age=0),
    *(example(f"{files} files do not follow the survivor", "ENDED StopAsRemoved",
              starts("a", files), forced("c"), silent="b")
      for files in ("intact", "copy", "outdated", "damaged")),
    example("nor do files without a readable member list", "REPLACING Wait",
            starts("a", "damaged", members=()), forced("c"), says="--force-new-cluster after entry 10"),
    *(example(f"{files} files do not start beside a survivor at a new address", "REMOVED Wait",
              starts("a", files), starts("b"), MOVED_SURVIVOR, silent="c", says="has removed a")
      for files in ("intact", "copy", "outdated")),
    example("nor do they complete a majority", "REMOVED Wait", starts("a"), runs("b"), MOVED_SURVIVOR),
    example("not even once the survivor is silent", "REMOVED Wait",
            starts("a"), runs("b"), silent="cd", state=DataState.REMOVED, says="Bring back the forced"),
    example("a running minority stops for it", "ENDED Restart", runs("a"), starts("b"), MOVED_SURVIVOR),
    example("a drill at an old address stops no election", "RUNNING Wait", runs("a"), runs("b"), FORCED_COPY),
    example("nor a rolling restart", "RUNNING Start", starts("a"), runs("b"), runs("c"), FORCED_COPY),
    example("a member that was forced after its removal has no claim", "RUNNING Start",
            *(starts(name, members=listing("ab")) for name in "ab"), forced("c", is_removed=True)),
    example("etcd does not say whether the member may return", "RUNNING Wait",
            runs("a"), ETCD_ALONE, silent="b", told_removed=0),
    example("so the others get some time to say that", "ENDED StopAsRemoved",
            runs("a"), ETCD_ALONE, silent="b", told_removed=100, says="stop c"),
    example("a member stays stopped if the other side has gone silent", "ENDED StopAsRemoved",
            runs("a"), runs("b"), silent="c", told_removed=100, says="restart a"),
    example("a quorum stops for a forced member that it has removed as unreachable", "ENDED StopAsRemoved",
            *(replace(member, has_removed_asker=False) for member in REPLACING_C), forced("c"),
            says="c was started"),
    example("a restored member whose ID was once replaced advises finishing", "ENDED StopAsRemoved",
            starts("c", end=3, term=1, is_restored=True, marks=(LogMark(3, 1, 555),)), *REPLACING_C,
            says="restore the remaining members"),
    example("an automatically removed member returns", "ENDED Restart",
            runs("c"), *REPLACING_C, told_removed=0),
    example("under a new ID", "REPLACING Join", starts("c"), *REPLACING_C),
    example("a forced survivor serves beside the old quorum", "RUNNING Wait",
            forced("c"), callers=QUORUM, says="2 histories"),
    example("a damaged member prefers its own history", "REPLACING Wait",
            starts("c", "damaged"), runs("a"), runs("b"), forced("a", peer_urls=(url("d"),))),
    example("an empty member joins the survivor", "EMPTY Join", empty("a"), forced("c"), silent="b"),
    example("an empty member does not choose a history", "EMPTY Wait", empty("d"), *QUORUM, forced("c")),

    # Rule 4: only the current member list counts.
    example("a cluster keeps the host that it lists", "EMPTY Join", empty("c"), callers=QUORUM),
    example("it has no claim on a removed host", "RUNNING Found", empty("c"), callers=WITHOUT_C),
    example("nor on another name at a listed address", "RUNNING Found", empty("d", at="c"), callers=QUORUM),
    example("a second cluster at an old address is not joined", "EMPTY Wait",
            empty("c"), replace(SECOND_CLUSTER, peer_urls=(url("a"),)), silent="b", says="there, d,"),
    example("not even under the old name", "EMPTY Wait",
            empty("c"), SECOND_CLUSTER, silent="b", listed_names="bcd", says="--initial-cluster-state"),
    example("unless the operator says so", "EMPTY Join",
            empty("c"), SECOND_CLUSTER, silent="b", listed_names="bcd", only_joins=True),
    example("it does not hold up a repair", "EMPTY Join",
            empty("c"), *QUORUM, SECOND_CLUSTER, listed_names="abcd", says="asked=PeerStatus(name='a'"),
    *(example(f"{files} files at another address wait", "CLONE Wait",
              starts("c", files, at="d"), *QUORUM, silent="c", says="member update")
      for files in ("copy", "outdated", "damaged")),
    example("member update lets the copy start", "RUNNING Start",
            starts("c", "copy", at="d"), *(replace(member, members=listing(c="d")) for member in QUORUM),
            state=DataState.CLONE),
    example("the original files start at a new address", "RUNNING Start", starts("c", at="d"), *QUORUM),
    example("unless another process has their ID", "CLONE Wait",
            starts("c", at="d"), *QUORUM, runs("c", "a")),
    example("that clone does not take over later", "CLONE Wait",
            starts("c", at="d"), *QUORUM, silent="c", state=DataState.CLONE),
    example("a forced copy at another address is not followed", "REMOVED Wait",
            starts("a"), FORCED_COPY, silent="bc", says="c was started with"),
    example("nor joined", "EMPTY Wait", empty("a"), FORCED_COPY, says="member update"),
    example("the copy of an only voter leaves its learner alone", "CLONE Wait",
            starts("a", at="d", members=WITH_LEARNER), runs("a", "a", members=WITH_LEARNER)),
    example("the original reports a forced copy", "RUNNING Wait",
            runs("c", "a"), *QUORUM, callers=[FORCED_COPY]),
    example("also if both lead under one ID", "RUNNING Wait",
            runs("c", "c"), runs("a", "c"), callers=[FORCED_COPY], says="2 histories"),

    # Rule 5: newer files are never exchanged for older ones.
    example("a running member does not restart on mounted files", "RUNNING",
            runs("c", "a", is_damaged=True), *QUORUM, directory=Directory.CHANGED),
    example("a waiting member reads them", "UNREAD", empty("c"), *QUORUM, directory=Directory.CHANGED),
]
# fmt: on


@pytest.mark.parametrize(("statuses", "observed", "expected", "says"), EXAMPLES)
def test_the_planner_follows_the_rules(statuses, observed, expected, says):
    outcome, told = decision(*statuses, **observed)
    assert outcome == expected, told
    assert says in told


AFTER_ROLLOUT = (*(replace(member, id=10 + member.id) for member in listing("ab")), *listing("c"))
LAST_TO_MOVE = runs("c", end=20, members=AFTER_ROLLOUT, returning={1: (), 2: ()}, has_removed_asker=True)
NO_LOG = {"state": FOREIGN, "end": 0, "term": 0, "marks": ()}


@pytest.mark.parametrize(
    ("statuses", "silent", "says"),
    [
        ((LAST_TO_MOVE, runs("a", state="retired"), runs("b", state="retired")), "", "--data-dir"),
        ((runs("a", state="retired"), LAST_TO_MOVE), "b", "--data-dir"),
        ((empty("c"), runs("a", "a")), "b", "a still has a leader"),
        ((starts("c", "damaged"), runs("b", "a")), "a", "b still has a leader"),
        ((founder("a"),), "bc", "never had a leader"),
        ((empty("a"), empty("b"), founder("c", **NO_LOG)), "", "never had a leader"),
        ((empty("a"), empty("b"), runs("c", **NO_LOG)), "", "c may have the newest data"),
        ((starts("a", "copy"), empty("b"), runs("c", **NO_LOG)), "", "c may have the newest data"),
    ],
)
def test_no_forced_start_or_restore_is_advised_if_there_is_a_better_way(statuses, silent, says):
    _, told = decision(*statuses, silent=silent)
    assert says in told
    assert not any(step in told for step in ("--force-new-cluster", "restore a backup", "kvorumutl repair"))


def test_a_survivor_is_named_once_the_outdated_directories_are_gone():
    assert "which is c" in decision(LAST_TO_MOVE, empty("a"), empty("b"))[1]
