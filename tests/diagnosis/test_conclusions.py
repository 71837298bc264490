"""Members conclude why they do not serve, and the doctor repeats that."""

from dataclasses import replace

import pytest

from kvorum.base.fault_tolerance import BrokenLink
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.doctor.reach import Reach
from kvorum.diagnosis.shell import Shell
from kvorum.member.integrity import advice
from kvorum.member.integrity.conclusions import conclude, listens_elsewhere
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.self_repair.admission_planner import JoinRefusedError
from kvorum.proto.checkup_pb2 import Conclusion, CurrentProblem, WaitingMember
from tests.diagnosis.test_doctor import NOW, member
from tests.diagnosis.test_self_repair import findings, running, status, with_log
from tests.member.integrity.situations import IDS, decision, empty, listing, runs, starts, url
from tests.member.integrity.test_repair_only import change_for

OR_HAS_MOVED = "or cannot return to its listed addresses"
LED = runs("a", "a"), runs("b", "a")
CLONE = replace(starts("c", "copy", at="x"), name="clone")


def conclusions(own, *peers, waits=(), **state):
    responses = [replace(peer, address=peer.peer_urls[0]) for peer in peers]
    found = list(conclude(Evidence(own, responses), waits, **state))
    assert not any("http" in one.summary + one.advice for one in found), "any client sees these"
    return found


def refused(error):
    return advice.waits(empty("c"), error.obstacle, f"a says: {error}", error.named)


def said(own, *peers, **state):
    return [(one.kind, one.summary) for one in conclusions(own, *peers, **state)]


def test_a_healthy_member_concludes_nothing():
    assert said(runs("c", "a"), *LED) == []
    assert said(runs("c", "c", at="x", members=listing("c"))) == []
    assert said(runs("c", "a", peer_urls=(url("typo"), url("c"))), *LED) == []  # it has reached itself


def test_a_member_without_a_quorum_names_the_missing_voters():
    assert said(runs("a")) == [("quorum", "a is missing b, c")]


def test_a_moved_member_says_so_with_or_without_a_quorum():
    assert [kind for kind, _ in said(runs("c", "a", at="x"), *LED)] == ["address"]
    assert [kind for kind, _ in said(starts("c", "copy", at="x"), is_clone=True)] == ["address", "quorum"]
    told = decision(runs("c", at="x"), silent="ab")[1]
    assert told.index("listed address back") < told.index(OR_HAS_MOVED) < told.index("--force-new-cluster")


def test_a_clone_without_a_quorum_is_stopped_before_it_gets_the_address():
    assert said(CLONE, runs("b"), is_clone=True)[0][1].startswith("clone may be a clone: it has the ID of c")
    for clone in (CLONE, starts("c", "copy", at="x")):
        told = decision(clone, runs("b"), silent="a")[1]
        assert told.index("stop it and start the original") < told.index("listed address back")
        assert "rm DATA_DIR" not in told


def test_a_swapped_volume_is_neither_announced_nor_forced():
    own = replace(starts("b", at="a"), name="a")
    kind, headline = said(own, is_clone=True)[0]
    assert (kind, headline.startswith("b runs at the address of another member, a")) == ("swap", True)
    told = decision(own, runs("c"))[1]
    assert "own volume" in told
    assert "member update" not in told
    assert "force-new-cluster" not in told


@pytest.mark.parametrize("original", [[runs("c", "a")], []], ids=["original up", "original down"])
def test_a_clone_and_the_members_agree_on_the_copy(original):
    (own,) = conclusions(CLONE, *LED, *original, is_clone=True)
    assert conclusions(*LED, *original, CLONE) == [own]
    assert "the ID of c" in own.summary
    assert own.advice.startswith("Stop the copy, clone ")
    for text in (own.advice, decision(CLONE, *LED, *original)[1]):
        assert ("member update" in text) == ("permanently gone" in text) == (not original)


@pytest.mark.parametrize(
    ("listed", "listener", "fits"),
    [
        ("http://10.0.0.3:2380", "http://0.0.0.0:2380", True),
        ("http://10.0.0.3:2380", "http://[::]:2380", True),
        ("http://host3:2380", "http://10.0.0.3:2380", True),
        ("http://localhost:2380", "http://127.0.0.1:2380", True),
        ("http://host3:2380", "http://127.0.0.1:2380", False),
        ("http://10.0.0.3:2380", "http://10.0.0.4:2380", False),
        ("http://10.0.0.3:2380", "http://0.0.0.0:2830", False),
        ("https://10.0.0.3:2380", "http://10.0.0.3:2380", False),
    ],
)
def test_a_listener_must_fit_the_listed_address(listed, listener, fits):
    own = runs("c", peer_urls=(listed,), members=(*listing("ab"), MemberInfo(IDS["c"], (listed,), "c")))
    assert (listens_elsewhere(own, [listener]) is None) == fits


@pytest.mark.parametrize(
    ("view", "words"),
    [
        ({"members": (*listing(), MemberInfo(4, (url("d"),), "d", is_learner=True))}, "in the way, d (4)"),
        ({"members": listing("ab"), "former_id": 3, "removed": {3}}, "an operator has removed its ID"),
        ({"at": "d"}, "belong to another member"),
    ],
)
def test_a_refusal_that_needs_an_operator_is_a_conclusion(view, words):
    with pytest.raises(JoinRefusedError) as refusal:
        change_for(**view)
    ((kind, headline),) = said(empty("c"), *LED, waits=[refused(refusal.value)])
    assert (kind, words in headline) == ("join", True)
    assert said(empty("c"), *LED, waits=[advice.passing("a says: members join one at a time")]) == []
    assert said(runs("c", "a"), *LED, waits=[advice.no_flags(runs("c"))])[0][0] == "repair"


def test_a_process_that_has_the_address_of_a_newcomer_is_named():
    with pytest.raises(JoinRefusedError) as refusal:
        change_for(applicant=runs("c", "a"))
    ((_, headline),) = said(empty("c"), *LED, waits=[refused(refusal.value)])
    assert headline == "c cannot get a new ID: another process, c, has its peer URL"


def test_a_member_knows_a_better_way_than_a_forced_start():
    own, older = runs("a"), starts("b", member_id=9, end=5)
    why = advice.explain(Evidence(own, [older]), {})
    assert ("no-force", "b had newer files, under a later ID") in said(own, older, waits=[why])


# --- the doctor ---------------------------------------------------------------------------------------------


def says(number, kind):
    return {"conclusions": [Conclusion(kind=kind, member=f"m{number}", headline=f"H{number}", advice="Do.")]}


def test_the_members_words_come_first_in_the_finding_about_the_quorum():
    (found,) = findings(seen=[with_log(1, 3, 9, voters=3, **says(1, "quorum"))])
    assert found.summary == "The members that respond have no quorum: H1"


def test_the_missing_voters_are_named_beside_a_member_that_has_moved():
    seen = [
        with_log(1, 3, 9, voters=3, **says(1, "quorum")),
        with_log(3, 3, 8, voters=3, **says(3, "address")),
    ]
    (found,) = findings(seen=seen)
    assert found.summary.endswith("H3; H1")
    assert found.advice.index("start those that are down") < found.advice.index("Only if a majority")


@pytest.mark.parametrize("kind", ["address", "swap"])
def test_only_members_that_have_moved_get_a_last_resort(kind):
    (found,) = findings(seen=[with_log(n, 3, 9 + n, voters=3, **says(n, kind)) for n in (1, 2, 3)])
    assert found.summary.endswith("H1; H2; H3")
    assert found.advice.startswith("Do.")
    assert (f"{OR_HAS_MOVED}, continue from the best survivor, which is m3" in found.advice) == (
        kind != "swap"
    )


@pytest.mark.parametrize("kind", ["address", "swap", "listener"])
def test_an_address_is_blamed_only_if_peers_fail_there_and_then_in_place_of_the_network(kind):
    members = [running(1), running(2), running(3, says(3, kind))]
    assert findings(members) == []
    reach = Reach(broken=[BrokenLink(0xA1, 0xA3), BrokenLink(0xA2, 0xA3)])
    (found,) = judge(Facts(NOW, members, reach=reach), Shell()).findings
    assert (found.level, found.summary, [one.kind for one in found.symptoms]) == ("action", "H3", ["link"])


def test_a_blocked_repair_needs_action_at_once():
    damaged = running(3, says(3, "repair"), problems=[CurrentProblem(kind="damage")])
    assert {one.level for one in findings([running(1), running(2), damaged])} == {"action"}


def test_a_majority_of_replaced_voters_needs_action():
    repaired, emptied = running(1, {"recent_repairs": 1}), running(2, {"former_id": 7})
    assert {one.level for one in findings([repaired, running(2), running(3)])} == {"warning"}
    first = findings([repaired, emptied, running(3)])[0]
    assert (first.level, first.kind) == ("action", "replaced")


def test_a_member_that_has_joined_no_longer_waits():
    def waiting(name):
        told = running(1, {"waiting": [WaitingMember(name=name, cause="why")]})
        return [one.member for one in findings([told, running(2), running(3)])]

    assert (waiting("m3"), waiting("m4")) == ([], ["m4"])


def test_only_auto_join_brings_a_third_member():
    for auto_join in (True, False):
        blank = status(3, state="blank", member_id=0, auto_join=auto_join)
        assert ("voters" in [one.kind for one in findings([running(1), running(2)], [blank])]) != auto_join


def test_a_timeout_blames_nothing():
    found = findings([running(1), running(2), member(3, status=None, seen=AtAddress(Sign.SILENT))])[0]
    assert "unknown reason" in found.summary
    assert "disk" not in found.summary + found.advice
