"""The fault tolerance, and the doctor's judgement of network faults. m1 is the leader."""

import random
from dataclasses import replace
from itertools import combinations, permutations

import pytest

from kvorum.base.fault_tolerance import BrokenLink, fault_tolerance
from kvorum.cluster.peer.link_state import StreamState, decode_report, encode_report
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.doctor.reach import PeerView, Reach, combine_views
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import CurrentProblem, Wait
from tests.diagnosis.test_doctor import NOW, STATUS, member, report

OWN_CONCLUSION = CurrentProblem(
    kind="join",
    summary="The member waits for a quorum",
    cause="the cluster has no quorum",
    advice="Continue from the best survivor with --force-new-cluster.",
    wait=Wait(obstacle="NO_QUORUM"),
)
ALONE = {"status": replace(STATUS, leader_id=0), "problems": [OWN_CONCLUSION], "elections": 9}


def links(text, stalls=False):
    """Return links from a text in which "12" means that m1 cannot connect to m2."""
    return [BrokenLink(0xA0 + int(source), 0xA0 + int(target), stalls) for source, target in text.split()]


LINK_FAULTS = {
    "partition": (links("12 21 23 32"), ALONE, "The links of m2 are broken"),
    "link": (links("12 21"), ALONE, "The link between m1 and m2 is broken"),
    "spare_link": (links("23 32"), {}, "The link between m2 and m3 is broken"),
    "deaf": (links("21 23 12"), ALONE, "The links of m2 are broken"),
    "port_in": (links("12 32"), {}, "Other members cannot connect to m2"),
    "port_out": (links("21 23"), {}, "m2 cannot connect to other members"),
    "leader_in": (links("21 31"), {}, "Other members cannot connect to m1"),
    "mtu": (links("21", stalls=True), {"behind_entries": 9000}, "The link between m1 and m2 stalls"),
    "leader_mtu": (links("21 31", stalls=True), {}, "The links of m1 stall"),
}


@pytest.mark.parametrize("fault", LINK_FAULTS)
def test_a_broken_link_is_the_first_finding(fault):
    broken, second, summary = LINK_FAULTS[fault]
    judged = report(member(1), member(2, **second), reach=Reach(broken=broken))
    (first,) = judged.findings
    assert (first.summary, first.commands, judged.can_lose) == (summary, [], 0)
    assert first.advice.startswith("Check the MTU" if "mtu" in fault else "Check the firewalls")
    for words in ("no quorum", "survivor", "force-new", "member remove", "uthenticat"):
        assert words not in str(judged.findings)


def test_a_host_that_vanishes_reboots_or_changes_its_address_is_no_broken_link():
    reach = Reach(True, {0xA1: {0xA3}, 0xA3: {0xA1}}, broken=links("12 21 23 32"))
    (finding,) = report(member(1), member(2, status=None), reach=reach).findings
    assert finding.summary == "Connections to m2 are refused"
    assert finding.advice.startswith("Check on the host")


@pytest.mark.parametrize(
    ("facts", "words"), [({"behind_entries": 9}, "network"), ({"elections": 5}, "lost packets")]
)
def test_the_effects_of_loss_and_flapping_point_to_the_network(facts, words):
    (finding,) = report(member(1, **facts)).findings
    assert words in finding.advice.partition(".")[0]


def test_no_survivor_is_named_while_all_members_run_apart():
    members = (member(number, **ALONE) for number in (1, 2, 3))
    findings = report(*members, reach=Reach(broken=links("12 13 21 23 31 32"))).findings
    assert [finding.kind for finding in (*findings, findings[0].symptoms[0])] == ["link", "quorum"]
    assert "survivor" not in str(findings)


def test_a_failed_login_at_a_cut_off_member_proves_no_loss_of_the_quorum():
    silent = {f"m{n}:2379": AtAddress(Sign.ONLY_HTTP, has_leader=n != 2) for n in (1, 2, 3)}
    facts = Facts(NOW, (), silent=silent)
    (finding,) = judge(facts, Shell()).findings
    assert finding.commands == ["kvorumctl --endpoints=m1:2379,m3:2379 doctor"]


def test_two_members_of_etcd_must_agree_on_a_broken_link():
    views = {0xA1: PeerView({0xA2, 0xA3}), 0xA2: PeerView(set()), 0xA3: PeerView({0xA1})}
    assert combine_views(views) == links("23 32")


def tolerance_by_trial(count, working, broken):
    quorums = [
        set(group)
        for group in combinations(working, count // 2 + 1)
        if not any(link.source in group and link.target in group for link in broken)
    ]
    failures = (failed for size in range(count + 1) for failed in combinations(working, size))
    return len(next(failed for failed in failures if all(group & {*failed} for group in quorums))) - 1


def test_the_fault_tolerance_equals_a_trial_of_all_failures():
    rng = random.Random(1)
    for _ in range(1000):
        count, share = rng.randint(1, 7), rng.random() / 4
        working = [voter for voter in range(count) if rng.random() < 0.9]
        broken = [BrokenLink(*ends) for ends in permutations(range(count), 2) if rng.random() < share]
        assert fault_tolerance(count, working, broken) == tolerance_by_trial(count, working, broken)


def test_only_repeated_stalls_count_and_they_are_forgotten():
    state = StreamState()
    for start, expected in ((0, False), (5, True)):
        state.opened(start)
        state.closed(start + 5, received_at=start)
        assert state.keeps_stalling(start + 5) is expected
    state.opened(10)
    assert (state.keeps_stalling(11), state.keeps_stalling(30)) == (True, False)


def test_a_report_is_empty_while_all_links_work():
    assert encode_report([]) == b""
    assert decode_report(encode_report(links("12 31"))) == links("12 31")
    assert decode_report(b"unknown") == []
