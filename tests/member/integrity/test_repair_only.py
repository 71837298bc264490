"""The planner by example, for members with ``--auto-repair`` but without ``--auto-join``."""

from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.self_repair.admission_planner import JoinRefusedError, LeaderView, next_change
from kvorum.member.integrity.status import JoinRequest
from tests.member.integrity import situations
from tests.member.integrity.situations import IDS, empty, example, founder, listing, runs, starts, url

QUORUM = runs("a", "a"), runs("b", "a")
AFTER_B = runs("a", "a"), runs("b", "a", has_joined_empty=True)
GIVEN_UP = {"returning": {IDS["c"]: ()}, "has_removed_asker": True}
MISSING = {"has_missing_files": True}


def knowing(statuses, members, **fields):
    return [replace(status, members=members, **fields) for status in statuses]


WITHOUT_C = knowing(QUORUM, listing("ab"))
REPLACING_C = knowing(QUORUM, listing("ab"), returning={IDS["c"]: ()})
ADDED_C = *listing("ab"), MemberInfo(9, (url("c"),))
JOINING_C = *listing("ab"), MemberInfo(9, (url("c"),), "c", is_learner=True)

# fmt: off
EXAMPLES = [
    example("an empty member replaces the listed one", "EMPTY Join", empty("c"), *QUORUM, says="replaces=3"),
    example("the first one without its files does", "EMPTY Join", empty("c"), *QUORUM, **MISSING),
    example("also beside another cluster", "EMPTY Join", empty("c"), *QUORUM,
            runs("d", "d", cluster_id=8, members=listing("d")), listed_names="abcd"),
    example("a member with files returns after its automatic removal", "REPLACING Join",
            starts("c"), *knowing(QUORUM, listing("ab"), **GIVEN_UP)),
    example("another name at the address replaces no member", "EMPTIED Wait", empty("d", at="c"), *QUORUM),
    example("a founder beside one that has started replaces none", "RUNNING Found",
            empty("c", founds=7), founder("a", is_pristine=True, founds=7), empty("b")),
    example("it waits for a quorum", "EMPTY Wait", empty("c"), runs("a"), silent="b", says="no quorum"),
    example("a second one within a day waits", "EMPTIED Wait",
            empty("c"), *AFTER_B, **MISSING, says="b has also started without its files"),
    example("so does one that lacks its log or its database", "REPLACING Wait",
            starts("c", "damaged"), *AFTER_B, **MISSING, says="restart no further member"),
    example("but not one with other damage", "REPLACING Join", starts("c", "damaged"), *AFTER_B),
    example("nor one that the cluster has already admitted", "REPLACING Join",
            starts("c", "given up"), *knowing(AFTER_B, JOINING_C, **GIVEN_UP), **MISSING),
    example("nor one with --auto-join", "EMPTY Join", empty("c"), *AFTER_B, **MISSING, auto_join=True),
    example("damaged files neither", "REPLACING Join",
            starts("c", "damaged"), *AFTER_B, **MISSING, auto_join=True),
    example("a removed host stays out", "EMPTY Wait", empty("c"), *WITHOUT_C, says="member add"),
    example("also with unreadable files", "REPLACING Wait",
            starts("c", "damaged", member_id=0, members=()), *WITHOUT_C, says="member add"),
    example("also if a stale member still lists it", "EMPTIED Wait",
            empty("c"), *WITHOUT_C, runs("d", end=8, members=listing("abcd")), says="member add"),
    example("also if self-repair has removed it before", "EMPTY Wait", empty("c"), *REPLACING_C),
    example("a replacement continues after the removal of its old ID", "EMPTY Join",
            empty("c"), *REPLACING_C, replaced_id=IDS["c"]),
    example("a namesake at another address stays out", "EMPTIED Wait", empty("c", at="d"), *QUORUM),
    example("and learns what to remove", "EMPTY Wait",
            empty("c", at="d"), *QUORUM, only_joins=True, says="member remove 3`"),
    example("also as a founder by its flags", "EMPTY Wait",
            empty("c", at="d", founds=8), *QUORUM, derived_id=9, says="member remove 3`"),
    example("also with --auto-join", "EMPTY Wait",
            empty("c", at="d"), *QUORUM, auto_join=True, says="lists c (3) at http://c:2380"),
    example("an added member takes its ID", "EMPTY TakeId",
            empty("c"), *knowing(AFTER_B, ADDED_C), only_joins=True, **MISSING),
    example("founders follow the ordinary rule", "RUNNING Found",
            empty("c", founds=7), empty("a"), empty("b"), says="cluster_id=7"),
    example("a cluster with another token has no claim on a founder", "RUNNING Found",
            empty("c", founds=8), callers=[runs("a", token="other")], listed_names="c", derived_id=9),
]
# fmt: on


@pytest.mark.parametrize(("statuses", "observed", "expected", "says"), EXAMPLES)
def test_repair_only_replaces_and_only_once(statuses, observed, expected, says):
    others = [(url(name),) for name in observed.get("listed_names", "abc") if name != "c"]
    flags = {"auto_join": False, "listed_urls": others, "derived_id": IDS["c"]}
    outcome, told = situations.decision(*statuses, **flags | observed)
    assert outcome == expected, told
    assert says in told


def change_for(at="c", *, members=None, former_id=0, removed=(), **view):
    """Return the step of the leader a, which has long lost c, for a request of an empty c."""
    request = JoinRequest(member_id=20, name="c", peer_urls=(url(at),), token="", former_id=former_id)
    leader, applicant = runs("a", "a", members=members or listing()), empty("c", at, joins_as=20)
    known = {"applicant": applicant, "peers": [], "heard": {1, 2}, "absences": {IDS["c"]: 10**6}, **view}
    return next_change(request, LeaderView(own=leader, removed=removed, **known))


def test_the_leader_replaces_a_member_only_at_its_address():
    assert change_for().member_id == IDS["c"]
    with pytest.raises(JoinRefusedError, match=r"lists c \(3\) at http://c:2380"):
        change_for("d")
    spelled_differently = replace(empty("c", "d", joins_as=20), address=url("c"))
    assert change_for("d", peers=[spelled_differently]).member_id == IDS["c"]


def test_the_leader_does_not_undo_a_removal_that_came_after_the_request():
    with pytest.raises(JoinRefusedError, match="an operator has removed the member 3"):
        change_for(members=listing("ab"), former_id=IDS["c"], removed={IDS["c"]})


def test_the_leader_names_the_learner_that_is_in_the_way():
    members = *listing(), MemberInfo(4, (url("d"),), "d", is_learner=True)
    with pytest.raises(JoinRefusedError, match=r"d \(4\) is one already"):
        change_for(members=members)
    assert change_for(members=members, max_learners=2).member_id == IDS["c"]
