"""The planner by example, for members without the flags of self-repair."""

from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import planner, states
from kvorum.member.integrity.comparison import may_talk
from kvorum.member.integrity.history import EMPTY, LogMark
from kvorum.member.integrity.states import DataState, Observation
from kvorum.member.integrity.status import FOREIGN, FileState, Promise
from kvorum.server.integrity import TABLE, Cause
from tests.member.integrity import situations
from tests.member.integrity.situations import IDS, example, forced, founder, listing, runs, starts, url

CLUSTER = 7
QUORUM = runs("a", "a"), runs("b", "a")
ETCD = {"state": FOREIGN, "end": 0, "term": 0, "marks": ()}


def decision(own, *peers, **observed):
    others = [(url(name),) for name in observed.get("listed_names", "abc") if name != own.name]
    flags = {"auto_join": False, "auto_repair": False, "listed_urls": others, "derived_id": IDS[own.name]}
    if observed.get("only_joins"):
        own, flags["derived_id"] = replace(own, founds=0), 0
    return situations.decision(
        replace(own, admits=observed.pop("repairs", False)), *peers, **flags | observed
    )


def empty(name, **fields):
    return situations.empty(name, **{"founds": CLUSTER, **fields})


def pristine(name, **fields):
    return founder(name, **{"is_pristine": True, "founds": CLUSTER, **fields})


def knowing(statuses, members, **fields):
    return [replace(status, members=members, **fields) for status in statuses]


LATE_C = *listing("ab"), MemberInfo(IDS["c"], (url("c"),), "c")
NEW_C = *listing("ab"), MemberInfo(9, (url("c"),))
NEW_D = *listing(), MemberInfo(9, (url("d"),))
LEARNER_D = *listing(), replace(NEW_D[-1], is_learner=True)
A, B = knowing(QUORUM, LATE_C)
RESTORED = {"is_restored": True, "marks": (LogMark(3, 1, 555),)}
SAW_MORE_OF_C = runs("a", "a", seen={IDS["c"]: Promise(2, 0, 10, 10)})
ALONE = {"members": listing("a"), "marks": (LogMark(1, 1, EMPTY), LogMark(3, 2, 111))}
OTHER_IDS = {"cluster_id": 8, "members": tuple(replace(one, id=10 + one.id) for one in listing())}
LED_BY_B = runs("b", "b"), runs("c", "b")

# fmt: off
EXAMPLES = [
    # No member has data.
    example("founders start once all have responded", "RUNNING Found",
            empty("a"), empty("b"), empty("c"), says="cluster_id=7"),
    example("two of three wait, and name the third", "EMPTY Wait",
            empty("a"), empty("b"), silent="c", says="http://c:2380 does not respond"),
    example("they name the flag", "EMPTY Wait", empty("a"), empty("b"), silent="c", says="-with-majority"),
    example("also beside a founder", "EMPTY Wait", empty("a"), pristine("b"), silent="c", says="-majority"),
    example("with it, they found", "RUNNING Found", empty("a"), empty("b"), silent="c", with_majority=True),
    example("but one of three does not", "EMPTY Wait", empty("a"), silent="bc", with_majority=True),
    example("one response of each is enough", "RUNNING Found",
            empty("a"), empty("b"), earlier=[empty("c")], silent="c"),
    example("a founder that has started counts", "RUNNING Found", empty("a"), pristine("b"), empty("c")),
    example("also after lost elections", "RUNNING Found",
            empty("a"), replace(pristine("b"), term=5), empty("c")),
    example("so does one that will join", "RUNNING Found", empty("a"), empty("b"), empty("c", founds=0)),
    example("other flags do not count", "EMPTY Wait",
            empty("a"), empty("b"), empty("c", founds=8), says="c would not bootstrap the same cluster"),
    example("nor a member that has not read its files", "EMPTY Wait",
            empty("a"), empty("b"), replace(empty("c"), files=FileState.UNREAD), says="c is still starting"),
    example("nor one whose files are unreadable", "EMPTY Wait",
            empty("a"), empty("b"), starts("c", "damaged", members=(), cluster_id=0)),
    example("a member of another cluster does not count", "EMPTY Wait",
            empty("a"), empty("b"), runs("c", cluster_id=8, members=listing("c")), says="of the cluster 8"),
    example("its name and URL in that cluster keep no majority from founding", "RUNNING Found",
            empty("a"), empty("b"), runs("c", **OTHER_IDS), with_majority=True),
    example("nor do callers from another cluster", "RUNNING Found",
            empty("a", founds=5), callers=LED_BY_B, listed_names="a"),
    example("a founder with other flags is named", "EMPTY Wait",
            empty("a"), empty("b"), pristine("c", founds=8, **OTHER_IDS), says="c would not bootstrap"),
    example("a founder waits a moment for calls", "EMPTY", empty("a"), listed_names="a", awaits_calls=True),
    example("it reads the archive first", "EMPTY ReadArchive",
            empty("a"), listed_names="a", archive_obstacle=None),
    example("and founds nothing beside a timeline", "EMPTY Wait ReadArchive",
            empty("a"), listed_names="a", archive_obstacle="a timeline", says="a timeline"),
    example("nor after its files were set aside", "EMPTY Wait",
            replace(empty("a"), files=FileState.MOVED), listed_names="a", says="set aside"),
    example("the state existing never founds", "EMPTY Wait",
            empty("a"), empty("b"), empty("c"), only_joins=True, says="--initial-cluster-state is existing"),

    # The ID has served.
    *(example(f"an emptied member with the state {state} waits", "EMPTIED Wait",
              empty("c"), *QUORUM, only_joins=state == "existing", says="replace-member for c")
      for state in ("new", "existing")),
    example("one witness is enough", "EMPTIED Wait",
            empty("c"), A, runs("b"), says="member 3 has already been bootstrapped"),
    example("also beside another emptied member", "EMPTIED Wait", empty("c"), empty("b"), runs("a")),
    example("also with the flag", "EMPTIED Wait", empty("c"), empty("b"), runs("a"), with_majority=True),
    example("also once it is silent again", "EMPTIED Wait",
            empty("c"), empty("b"), earlier=[runs("a")], silent="a"),
    example("also if it runs etcd", "EMPTIED Wait", empty("c"), runs("a", **ETCD), silent="b"),
    example("a vote counts as service", "EMPTIED Wait",
            empty("c"), replace(A, seen={IDS["c"]: Promise(2, 1)}), B),
    example("even if only a founder remembers it", "EMPTIED Wait",
            empty("c"), pristine("a", seen={IDS["c"]: Promise(2, 1)}), empty("b")),
    example("the first member of a cluster that has grown learns of it from calls", "EMPTIED Wait",
            empty("a"), callers=LED_BY_B, listed_names="a"),
    example("a listed member knows its ID in a cluster that has grown", "EMPTIED Wait",
            empty("a", founds=5), empty("b", founds=5), runs("c"), with_majority=True),
    example("or its address, after a restore with a new token", "EMPTIED Wait",
            empty("a"), runs("c", **OTHER_IDS), silent="b", says="replace-member for a"),
    example("its ID counts also at another address", "EMPTIED Wait", empty("c", at="x"), *QUORUM),
    example("a witness needs no readable member list", "EMPTIED Wait",
            empty("c"), starts("a", "damaged", members=()), silent="b", says="member 3 has"),
    example("but a cluster ID", "EMPTY Wait", empty("c"), empty("b"), starts("a", "damaged", cluster_id=0)),
    example("the state existing finds its ID by its address", "EMPTIED Wait",
            empty("c"), *QUORUM, only_joins=True, says="member 3 has"),
    example("a removed member is not listed", "EMPTY Wait",
            empty("c"), *knowing(QUORUM, listing("ab")), says="member add"),

    # The ID has not served.
    example("a late founder takes its ID beside a majority", "EMPTY TakeId", empty("c"), A, B),
    example("its start alone is no service", "EMPTY TakeId",
            empty("c"), replace(A, seen={IDS["c"]: Promise(1)}), B),
    example("not beside one of two", "EMPTY Wait", empty("c"), A, silent="b", says="http://b:2380 does not"),
    example("nor if the other one, with which it may have served, is emptied", "EMPTY Wait",
            empty("c"), A, empty("b"), says="b is empty too"),
    example("or may have been restored", "EMPTY Wait",
            empty("c"), founder("a", **RESTORED), empty("b"), says="has not been restored on b, c"),
    example("also with self-repair", "EMPTY Wait", empty("c"), founder("a", **RESTORED), empty("b"),
            auto_repair=True, repairs=True, says="has not been restored on b, c"),
    example("an empty one that has served since is waited for", "EMPTY Wait",
            empty("c"), A, earlier=[empty("b")], silent="b", says="http://b:2380 does not respond"),
    example("but if that one has not started either", "EMPTY TakeId",
            empty("c"), founder("a"), empty("b"), only_joins=True),
    example("or the operator says so", "EMPTY TakeId", empty("c"), A, silent="b", with_majority=True),
    example("which counts only for a founder", "EMPTY Wait",
            empty("c"), A, silent="b", with_majority=True, only_joins=True),
    *(example(f"an added voter that a quorum needs names the confirmation, with {flags}", "EMPTY Wait",
              empty("c"), runs("a", members=NEW_C), silent="b", only_joins=True, says="never-served", **flags)
      for flags in ({}, {"auto_repair": True, "repairs": True}, {"auto_join": True, "repairs": True})),
    example("also if the other voter is emptied", "EMPTY Wait",
            empty("c"), runs("a", members=NEW_C), empty("b"), only_joins=True, says="never-served"),
    example("and takes its ID after that", "EMPTY TakeId",
            empty("c"), runs("a", members=NEW_C), silent="b", only_joins=True, is_confirmed_new=True),
    example("as does a late founder", "EMPTY TakeId", empty("c"), A, silent="b", is_confirmed_new=True),
    example("a witness outweighs the confirmation", "EMPTIED Wait",
            empty("c"), runs("a"), silent="b", is_confirmed_new=True),
    example("which has no effect where it would give no quorum", "EMPTY Wait",
            empty("d"), runs("a", members=NEW_D), silent="bc", only_joins=True, is_confirmed_new=True),
    example("nor on a founding", "EMPTY Wait", empty("a"), empty("b"), silent="c", is_confirmed_new=True),
    example("it gets the log of restored members", "EMPTY TakeId",
            empty("c"), founder("a", **RESTORED), founder("b", **RESTORED)),
    example("and that of etcd, which may be restored", "EMPTY TakeId",
            empty("c"), founder("a", **ETCD), empty("b")),
    example("it does not choose between histories", "EMPTY Wait",
            empty("c"), A, founder("b", **RESTORED), says="2 histories"),
    example("and says how to forget one that has gone silent", "EMPTY Wait",
            empty("c"), founder("b", **RESTORED), earlier=[A], silent="a", says="restart c"),
    *(example(f"an added member with the state {state} starts at an old address", "EMPTY TakeId",
              empty("c"), *knowing(QUORUM, NEW_C), only_joins=state == "existing", says="id=9")
      for state in ("new", "existing")),
    example("it is found under another spelling of its address", "EMPTY TakeId",
            empty("c", at="x"), *knowing(QUORUM, NEW_C), only_joins=True, aliases=[url("c")]),
    example("its cluster need not be in its flags", "EMPTY TakeId",
            empty("c"), *knowing(QUORUM, NEW_C), only_joins=True, listed_names="c"),
    example("a second member needs only the first", "EMPTY TakeId",
            empty("c"), runs("a", members=(NEW_C[0], NEW_C[2])), only_joins=True),
    example("a fourth needs two of three", "EMPTY TakeId",
            empty("d"), *knowing(QUORUM, NEW_D), silent="c", only_joins=True),
    example("an older list with the former ID does not hold it up", "EMPTY TakeId", empty("d"),
            *knowing(QUORUM, NEW_D), runs("c", end=8, members=listing("abcd")), only_joins=True),
    example("nor does that of etcd", "EMPTY TakeId", empty("d"), runs("c", members=listing("abcd"), **ETCD),
            *(runs(name, members=NEW_D, **ETCD) for name in "ab"), only_joins=True),
    example("a list without the ID is no confirmation", "EMPTY Wait",
            empty("c"), runs("a", members=NEW_C), runs("b", end=8), only_joins=True),
    example("nor is a copy", "EMPTY Wait", empty("d"), runs("a", members=NEW_D),
            starts("b", "copy", members=NEW_D), silent="c", only_joins=True),
    example("nor the list of a member without a log", "EMPTY Wait", empty("d"), runs("a", members=NEW_D),
            runs("b", members=NEW_D, end=0, term=0, marks=()), silent="c", only_joins=True),
    example("nor another cluster with that ID", "EMPTY Wait", empty("c"), runs("a", members=NEW_C),
            runs("b", cluster_id=8, members=(MemberInfo(9, (url("x"),)), *listing("b"))), only_joins=True),
    example("a cluster that does not list it is ignored", "EMPTY TakeId", empty("c"),
            *knowing(QUORUM, NEW_C), runs("d", cluster_id=8, members=listing("d")), only_joins=True),
    example("an ID that only an older list has is not taken", "EMPTY Wait", empty("c"),
            *knowing(QUORUM, listing("ab")), runs("d", end=8, members=NEW_C), only_joins=True,
            says="member add"),
    example("a silent learner holds up nothing", "EMPTY TakeId", empty("c"), silent="b", only_joins=True,
            earlier=[runs("a", members=(NEW_C[0], replace(NEW_C[1], is_learner=True), NEW_C[2]))]),
    example("a learner is no confirmation", "EMPTY Wait",
            empty("c"), A, runs("d", members=LATE_C), silent="b"),

    # An address is wrong, or has been.
    example("one process does not count for two founders", "EMPTY Wait",
            empty("a"), empty("c", address=url("b")), says="http://b:2380 does not respond"),
    example("nor with --auto-join", "EMPTY Wait", empty("a"), empty("c", address=url("b"), may_found=True),
            auto_join=True, repairs=True, says="http://b:2380 does not respond"),
    example("an address that leads to itself does not give it that member's ID", "EMPTIED Wait",
            empty("c"), *knowing(QUORUM, (replace(LATE_C[1], client_urls=()), *listing("ac"))),
            only_joins=True, aliases=[url("b")], says="member 3 has"),
    example("a live quorum outweighs an earlier response from another history", "EMPTY TakeId",
            empty("d"), *knowing(QUORUM, LEARNER_D), only_joins=True, silent="c",
            earlier=[runs("c", cluster_id=8, members=NEW_D)]),
    example("but not one from its own", "EMPTIED Wait",
            empty("d"), *knowing(QUORUM, LEARNER_D), only_joins=True, silent="c",
            earlier=[runs("c", members=NEW_D, seen={9: Promise(2, 1)})]),
    example("an earlier response is not given as the cause", "EMPTY Wait", empty("a"), empty("b"),
            earlier=[empty("c", founds=8)], silent="c", says="http://c:2380 does not respond"),

    # It has files.
    example("intact files need no peer", "RUNNING Start", starts("c"), silent="ab", age=0),
    example("a rolled-back member records what a peer has seen", "UNCONFIRMED RecordState",
            starts("c", end=8), SAW_MORE_OF_C, silent="b"),
    example("a running one stops for that", "ENDED RecordState Restart", runs("c", end=8), SAW_MORE_OF_C),
    example("and for a heartbeat that commits lost entries", "ENDED RecordState Restart",
            runs("c", end=8), has_lost_entries=True, silent="ab"),
    example("it then waits for its replacement", "UNCONFIRMED Wait",
            starts("c", "outdated"), *QUORUM, says="replace-member for c"),
    example("also beside etcd", "UNCONFIRMED Wait",
            starts("c", "outdated"), runs("a", **ETCD), runs("b", **ETCD), says="replace-member for c"),
    example("unless all voters respond, and need it", "RECOVERING Start",
            starts("c", "outdated"), starts("b", "outdated"), runs("a")),
    example("a copy names the command that confirms it", "UNCONFIRMED Wait",
            starts("c", "copy"), runs("a"), silent="b", says="rm DATA_DIR/member/identity"),
    example("a copy does not vote beside the unknown logs of etcd", "UNCONFIRMED Wait",
            starts("c", "copy"), runs("a", **ETCD), runs("b", **ETCD), says="rm DATA_DIR/member/identity"),
    example("it starts once they have a quorum", "RUNNING Start",
            starts("c", "copy"), runs("a", **ETCD), runs("b", has_quorum=True, **ETCD)),
    example("the copy of a lone member starts", "RECOVERING Start", starts("a", "copy", **ALONE)),
    *(example(f"{files} files end the start", "ENDED Exit", starts("c", files), *QUORUM, says="replace-")
      for files in ("damaged", "given up")),
    example("a renamed clone waits although its original is down", "CLONE Wait",
            replace(starts("c", at="d"), name="d"), *QUORUM, silent="c"),
    example("a new name alone is no clone", "RUNNING Start", replace(starts("c"), name="d"), *QUORUM),
    example("a member that self-repair has removed stays out", "ENDED StopAsRemoved", starts("c"),
            *knowing(QUORUM, listing("ab"), has_removed_asker=True, returning={IDS["c"]: ()}),
            says="replace-member for c"),
    example("a damaged leader hands over", "RUNNING HandOver", runs("a", "a", is_damaged=True), QUORUM[1]),
    example("a member with deleted files does not restart beside restored ones", "RUNNING Wait",
            runs("c", has_deleted_files=True), *(founder(name, **RESTORED) for name in "ab")),
    example("unless its own cluster has replaced it", "ENDED Restart", runs("c", has_deleted_files=True),
            *knowing(QUORUM, listing("ab"), has_removed_asker=True, returning={IDS["c"]: ()}), repairs=True),
    example("as one with its files does", "ENDED Restart",
            runs("c"), *(founder(name, **RESTORED) for name in "ab")),
    example("a damaged follower asks for nothing", "RUNNING", runs("c", "a", is_damaged=True), *QUORUM),

    # It has always been alone.
    example("it does not serve beside a listed member with data", "OTHER_HISTORY Wait", starts("a", **ALONE),
            runs("b", "b", cluster_id=8, members=listing("b")), has_been_alone=True, says="also lists b"),
    example("but beside empty and silent ones", "RUNNING Start",
            starts("a", **ALONE), empty("b"), silent="c", has_been_alone=True),
    example("and after it was restored or forced", "RUNNING Start",
            starts("a", **ALONE), runs("b", "b", cluster_id=8, members=listing("b"))),
    example("it stops for the cluster that has grown from it", "ENDED RecordState Restart",
            runs("a", "a", **ALONE), callers=LED_BY_B, has_been_alone=True),
    example("also if that runs etcd", "ENDED RecordState Restart",
            runs("a", "a", **ALONE), callers=[runs(name, **ETCD) for name in "bc"], has_been_alone=True),
    example("nor for a majority of Kvorum without a leader", "RUNNING Wait",
            runs("a", "a", **ALONE), callers=[runs(name) for name in "bc"], has_been_alone=True),
    example("but not for one member of etcd", "RUNNING",
            runs("a", "a", **ALONE), callers=[runs("b", **ETCD)], has_been_alone=True),
    example("and stays stopped", "UNCONFIRMED Wait",
            starts("a", "outdated", **ALONE), has_been_alone=True, says="choose-history"),
    example("not for a minority of that", "RUNNING Wait",
            runs("a", "a", **ALONE), callers=[runs("b")], has_been_alone=True, says="2 histories"),
    example("nor for a cluster with another ID", "RUNNING", runs("a", "a", cluster_id=8, **ALONE),
            callers=LED_BY_B, has_been_alone=True),
]
# fmt: on


@pytest.mark.parametrize(("statuses", "observed", "expected", "says"), EXAMPLES)
def test_a_default_member_refuses_what_is_shown_to_be_unsafe(statuses, observed, expected, says):
    outcome, told = decision(*statuses, **observed)
    assert outcome == expected, told
    assert says in told


@pytest.mark.parametrize(
    ("statuses", "silent", "count"),
    [
        pytest.param((starts("c", "copy"), runs("a"), runs("b")), "", 0, id="an election is coming"),
        pytest.param((starts("c", "copy"), runs("a", **ETCD)), "b", 1, id="etcd has no quorum"),
    ],
)
def test_a_copy_is_to_be_confirmed_only_as_a_late_remedy(statuses, silent, count):
    _, told = decision(*statuses, silent=silent)
    assert told.count("rm DATA_DIR") == count
    assert not count or told.index("Bring back") < told.index("rm DATA_DIR")


def test_outdated_files_are_never_to_be_confirmed():
    own, etcd = starts("c", "outdated"), [runs(name, **ETCD) for name in "ab"]
    assert "rm DATA_DIR" not in situations.decision(own, *etcd)[1]


@pytest.mark.parametrize("state", [state for state in DataState if state is not DataState.ENDED])
@pytest.mark.parametrize("files", FileState)
def test_only_a_state_with_raft_has_no_cause_that_forbids_votes(state, files):
    cause = states.cause_of(state, files)
    assert (cause is None) == (state in states.WITH_RAFT)
    assert cause is None or (cause in states.CAUSES and not TABLE[cause].permissions.vote)


def test_doubtful_files_are_a_copy_unless_a_loss_is_known():
    assert states.cause_of(DataState.UNCONFIRMED, FileState.COPY) is Cause.COPY
    assert states.cause_of(DataState.UNCONFIRMED, FileState.OUTDATED) is Cause.LOST_LOG


def test_no_restart_is_advised_while_both_histories_respond():
    assert "restart c" not in decision(empty("c"), A, founder("b", **RESTORED))[1]


SERVING_SINCE_RESTORE = runs("a", "a", members=LATE_C, is_restored=True)


@pytest.mark.parametrize(
    ("own", "peer", "expected"),
    [
        pytest.param(founder("a", **RESTORED), runs("c", **ETCD), False, id="not restored"),
        pytest.param(founder("a", **RESTORED), founder("c", **ETCD), True, id="restored, too"),
        pytest.param(SERVING_SINCE_RESTORE, runs("c", **ETCD), False, id="not restored after an election"),
        pytest.param(
            replace(SERVING_SINCE_RESTORE, seen={IDS["c"]: Promise()}),
            runs("c", **ETCD),
            True,
            id="seen",
        ),
        pytest.param(SERVING_SINCE_RESTORE, runs("b", **ETCD), True, id="has served since"),
        pytest.param(SERVING_SINCE_RESTORE, runs("c", end=0, term=0, marks=()), True, id="has no log yet"),
        pytest.param(
            replace(SERVING_SINCE_RESTORE, members=NEW_C),
            runs("c", member_id=9, **ETCD),
            True,
            id="added",
        ),
    ],
)
def test_a_restored_member_ignores_peers_that_remember_it_from_before(own, peer, expected):
    assert may_talk(own, peer, has_talked=False) is expected


@pytest.mark.parametrize(
    ("own", "peers", "silent", "expected"),
    [
        pytest.param(starts("c"), [runs("a", "a")], "bd", True, id="its leader"),
        pytest.param(starts("c"), [runs("a", "a")], "bc", True, id="its own address is silent"),
        pytest.param(starts("c"), [runs("a", "a", connected=(3,))], "b", True, id="an old connection"),
        pytest.param(starts("c"), [runs("a", "a", connected=(3,))], "bc", False, id="it may be a clone"),
        pytest.param(starts("c"), [runs("a", **ETCD), runs("b", "a")], "d", True, id="etcd leads"),
        pytest.param(starts("c"), [runs("b", "a")], "a", False, id="only a follower"),
        pytest.param(starts("c"), [runs("a")], "b", False, id="no leader"),
        pytest.param(starts("c", term=3), [runs("a", "a")], "b", False, id="a deposed leader"),
        pytest.param(starts("c"), [forced("a")], "b", False, id="another history"),
        pytest.param(starts("c", end=8), [SAW_MORE_OF_C], "b", False, id="a loss"),
        pytest.param(starts("c", "copy"), QUORUM, "d", False, id="a copy"),
    ],
)
def test_only_intact_files_beside_their_leader_need_no_more_responses(own, peers, silent, expected):
    responses = [replace(peer, address=peer.peer_urls[0]) for peer in peers]
    seen = Observation(own=own, peers=responses, silent={(url(host),): "pending" for host in silent})
    assert planner.needs_no_more_responses(DataState.CHECKING, seen) is expected
