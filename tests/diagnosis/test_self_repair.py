"""The doctor's judgement of clusters with the flags of self-repair."""

from dataclasses import replace

import pytest

from kvorum.advice.choice import MemberReport, WaitCause, advise
from kvorum.advice.messages import wait_message
from kvorum.advice.obstacles import Obstacle
from kvorum.base.procedures import force_new_cluster
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.doctor.reach import Reach
from kvorum.diagnosis.doctor.repair_status import Sighting
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import Conclusion, CurrentProblem, KnownMember, RepairStatus
from tests.diagnosis.test_doctor import NOW, STATUS, member

FLAGS = {"auto_join": True, "auto_repair": True}


def status(number, voters=5, **fields):
    members = [KnownMember(id=0xA0 + n, name=f"m{n}") for n in range(1, voters + 1)]
    usual = {"state": "running", "member_id": 0xA0 + number, "cluster_id": 7, "members": members, **FLAGS}
    return RepairStatus(name=f"m{number}", **usual | fields)


def with_log(number, term, index, **fields):
    return status(number, last_term=term, last_index=index, **fields)


def blank(number, **fields):
    return RepairStatus(name=f"m{number}", state="blank", **FLAGS, **fields)


def running(number, flags=None, **facts):
    return member(number, repair=status(number, leader_id=0xA1, **flags or {}), **facts)


def findings(members=(), seen=(), connections=None):
    sightings = [Sighting(f"http://{one.name}:2379", one) for one in seen]
    reach = Reach(True, connections) if connections else Reach()
    return judge(Facts(NOW, members, reach=reach, sightings=sightings), Shell()).findings


def survivor(*seen):
    """Return the finding about the survivor, with the advice of its cause."""
    named = (
        (one, cause) for cause in findings(seen=seen) for one in cause.symptoms if one.kind == "survivor"
    )
    return next((one._replace(advice=cause.advice) for one, cause in named), None)


def briefly(found):
    assert not any(one.commands for one in found)
    return [(one.level, one.kind, one.member) for one in found]


def test_the_last_term_counts_before_the_last_index():
    assert survivor(with_log(1, 2, 90), with_log(2, 3, 50)).member == "m2"
    assert survivor(with_log(1, 3, 51), with_log(2, 3, 50)).member == "m1"


def test_the_member_with_the_most_data_is_named_even_if_it_is_damaged():
    found = survivor(with_log(1, 3, 90, is_damaged=True), with_log(2, 3, 50))
    assert found.member == "m1"
    assert found.advice.index("kvorumutl repair") < found.advice.index("m2")
    assert survivor(with_log(1, 3, 90, is_damaged=True), with_log(2, 3, 90)).member == "m2"
    found = survivor(status(1, state="retired", is_damaged=True), blank(2))
    assert (found.member, "kvorumutl repair" in found.advice) == ("", True)


def test_a_tie_has_one_winner():
    tied = with_log(2, 3, 9), with_log(1, 3, 9)
    assert survivor(*tied).member == survivor(*reversed(tied)).member == "m1"


def test_the_members_choice_stands_unless_doctor_sees_more_data():
    found = survivor(with_log(1, 3, 9, survivor="m2", advice=force_new_cluster("m2")))
    assert (found.member, found.advice.endswith(force_new_cluster("m2"))) == ("m2", True)
    found = survivor(with_log(1, 3, 9, survivor="m1", advice=force_new_cluster("m1")), with_log(2, 3, 10))
    assert (found.member, "m1" in found.advice) == ("m2", False)
    assert survivor(with_log(1, 3, 9, advice="Choose a history."), with_log(2, 3, 10)) is None


def test_members_that_were_not_compared_are_named():
    assert "Not compared: m4, m5." in survivor(with_log(1, 3, 9), blank(2), blank(3)).cause
    assert survivor(with_log(1, 3, 9), *map(blank, range(2, 6))).summary == "m1 is the best survivor"


@pytest.mark.parametrize(
    "seen",
    [
        [with_log(1, 3, 9), with_log(2, 3, 9), with_log(3, 3, 9)],
        [with_log(1, 3, 9, leader_id=0xA2)],
        [with_log(1, 3, 9), with_log(2, 3, 9, cluster_id=8)],
        [blank(1), blank(2)],
    ],
    ids=["a majority lives", "a leader is known", "two clusters", "no data"],
)
def test_no_survivor_is_named(seen):
    assert survivor(*seen) is None


def no_force(headline):
    return [Conclusion(kind="no-force", headline=headline)]


FORCE = "Continue from the best survivor with --force-new-cluster."
FORCING = {"survivor": "m5", "advice": FORCE, "problems": [CurrentProblem(kind="join", advice=FORCE)]}
AHEAD = replace(STATUS, leader_id=0, raft_index=10)


@pytest.mark.parametrize("flags", [FORCING, {"auto_join": False, "auto_repair": False}], ids=["on", "off"])
@pytest.mark.parametrize(
    ("term", "etcd", "seen", "words"),
    [
        (3, None, [with_log(2, 3, 9, leader_id=0xA3)], "m2 still has a leader"),
        (3, STATUS, [], "m2 still has a leader"),
        (
            3,
            None,
            [with_log(2, 2, 5, member_id=0xB2, conclusions=no_force("m2 had newer files"))],
            "m2 had newer files",
        ),
        (3, None, [status(2, problems=[CurrentProblem(kind="directory")])], "follow that finding"),
        (3, AHEAD, [], "Keep the data of m2"),
        (1, None, [with_log(2, 1, 3, conclusions=no_force("never had a leader"))], "never had a leader"),
    ],
)
def test_a_better_way_replaces_all_advice_to_force(flags, term, etcd, seen, words):
    log = with_log(1, term, 9, **flags)
    first = member(1, status=replace(STATUS, leader_id=0), repair=log, problems=log.problems)
    text = str(findings([first, member(2, status=etcd), *(member(n, status=None) for n in (3, 4, 5))], seen))
    assert words in text
    assert not any(advice in text for advice in ("best survivor", "force-new", "Disaster recovery"))


@pytest.mark.parametrize("flags", [{}, {"auto_join": False, "auto_repair": False}], ids=["on", "off"])
def test_the_survivor_is_a_part_of_the_finding_about_the_quorum(flags):
    alone = member(1, status=replace(STATUS, leader_id=0), repair=with_log(1, 3, 9, voters=3, **flags))
    (quorum,) = findings([alone, member(2, status=None), member(3, status=None)])
    assert [(one.kind, one.member) for one in quorum.symptoms] == [
        ("survivor", "m1"),
        ("member", "m2"),
        ("member", "m3"),
    ]
    assert force_new_cluster("m1") in quorum.advice
    frozen = member(2, status=None, seen=AtAddress(Sign.SILENT))
    assert "force-new-cluster" not in str(findings([alone, frozen, member(3, status=None)]))


def test_members_that_run_without_data_do_not_hide_the_survivor():
    alone = member(1, status=replace(STATUS, leader_id=0), repair=with_log(1, 3, 9, voters=3))
    empty = [member(number, status=None, seen=AtAddress(Sign.ONLY_HTTP)) for number in (2, 3)]
    quorum = findings([alone, *empty], [blank(2), blank(3)])[0]
    assert quorum.summary.endswith("there is no usable data on m2, m3")
    assert force_new_cluster("m1") in quorum.advice


def test_a_member_that_returns_by_itself_gets_no_commands():
    two, apart = [running(1), running(2)], {0xA1: {0xA2}, 0xA2: {0xA1}}
    lost = [*two, member(3, status=None)]
    assert briefly(findings(lost, connections=apart)) == [("action", "member", "m3")]
    assert briefly(findings(lost, [blank(3)], apart)) == [("warning", "join", "m3")]
    assert briefly(findings(two, [blank(3)])) == [("warning", "join", "m3")]
    assert briefly(findings([*two, running(3, learner=True)])) == [("warning", "join", "m3")]
    copying = member(3, learner=True, status=None)
    copying.member = replace(copying.member, client_urls=())
    assert briefly(findings([*two, copying], connections={0xA1: {0xA3}})) == [("warning", "join", "m3")]
    for age, has_remedy, level in ((5, False, "warning"), (61, False, "action"), (0, True, "action")):
        waits = blank(3, problems=[CurrentProblem(kind="join", is_urgent=has_remedy, age_seconds=age)])
        assert briefly(findings(lost, [waits], apart)) == [(level, "join", "m3")]


def test_damage_needs_action_only_if_its_repair_is_stuck():
    damage, stuck = CurrentProblem(kind="damage", is_urgent=True), CurrentProblem(kind="repair")
    for problems, level in (([damage], "warning"), ([damage, stuck], "action")):
        found = findings([running(1), running(2), running(3, problems=problems)])
        assert briefly(found)[0] == (level, "damage", "m3")


@pytest.mark.parametrize(("voters", "words"), [(3, "does not remove it"), (5, "unreachable for 1h0m0s")])
def test_an_automatic_removal_is_announced(voters, words):
    members = [running(n, {"auto_remove_after_seconds": 3600}) for n in range(1, voters)]
    (found,) = findings([*members, member(voters, status=None)], connections={0xA1: set()})
    assert words in found.advice


def test_different_flags_are_a_finding():
    (found,) = findings([running(1), running(2, {"auto_join": False}), running(3, {"auto_repair": False})])
    assert found.kind == "flags"
    assert found.cause == "m1: --auto-join --auto-repair. m2: --auto-repair. m3: --auto-join."


def emptied(*, has_data):
    """Return an empty member that is cut off, and so names a survivor. Release 0.4.0 sends only words."""
    reports = [MemberReport("m2", 3, 9, is_damaged=False, is_voter=True)]
    why = advise(WaitCause(Obstacle.NO_QUORUM, "m3", reports=reports, absent=["m1"], lacks_files=True))
    wait = wait_message(why) if has_data else None
    problem = CurrentProblem(kind="emptied", is_urgent=True, advice=why.advice, wait=wait)
    return blank(3, advice=why.advice, survivor="m2", problems=[problem], wait=wait)


def test_beside_a_quorum_the_last_resort_of_an_empty_member_is_left_out():
    found = findings(
        [running(1), running(2), member(3, status=None)], [emptied(has_data=True)], {0xA1: set()}
    )
    assert "Procedure replace-member for m3" in found[0].advice
    assert "force-new-cluster" not in found[0].advice


def test_the_words_of_the_last_release_are_shown_as_they_are_with_a_warning():
    old = emptied(has_data=False)
    found = findings([running(1), running(2), member(3, status=None)], [old], {0xA1: set()})
    assert found[0].advice.startswith(f"{old.advice} But rebuild the cluster only if")


def test_a_new_voter_that_waits_does_not_hide_the_ways_out():
    why = advise(WaitCause(Obstacle.NO_QUORUM, "m3", absent=["m2"], may_be_new=True))
    alone = member(1, status=replace(STATUS, leader_id=0), repair=with_log(1, 3, 9, voters=3))
    added = member(3, status=None, seen_as_peer=AtAddress(Sign.ONLY_HTTP))
    added.member = replace(added.member, name="", client_urls=())
    advice = findings([alone, member(2, status=None), added], [blank(3, wait=wait_message(why))])[0].advice
    assert advice.index("never-served") < advice.index(force_new_cluster("m1"))
