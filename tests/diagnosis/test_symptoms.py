"""A fact that fails is a finding without a known cause. ``tests/system/verdicts`` has many more states."""

import pytest

from kvorum.client import Client
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.probes import OTHER_DATA, EndpointProbe, ProbeResults, conflict_among
from kvorum.diagnosis.doctor.reach import Reach
from kvorum.diagnosis.shell import Shell
from kvorum.proto import rpc_pb2 as pb
from tests.diagnosis.advice import at, paste, wait_finding, wait_healthy
from tests.diagnosis.test_doctor import FAR, NOW, member
from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until

LISTED = [member(n).member for n in (1, 2, 3)]


def probe(number, *, cluster=1, term=2, leader=0xA1, **fields):
    status = pb.StatusResponse(header={"cluster_id": cluster, "revision": 7}, raftTerm=term, leader=leader)
    return EndpointProbe(f"http://m{number}:2379", **{"status": status, "members": LISTED, **fields})


def judged(*, third=None, **facts):
    return judge(Facts(NOW, [member(1), member(2), third or member(3)], **facts), Shell())


def checks(report):
    return [(one.level, one.kind, one.member) for one in report.findings]


@pytest.mark.parametrize(
    ("other", "words"),
    [
        ({"instance": (0xA1, 5)}, ""),
        ({"members": ()}, ""),
        ({"members": LISTED[:1], "problem": "it has no leader"}, ""),
        ({"leader": 0xA2, "term": 3}, ""),
        ({"cluster": 2}, "cluster IDs"),
        ({"instance": (0xA1, 6), "problem": "it has no leader"}, "same member ID"),
        ({"members": LISTED[:1]}, "member lists"),
        ({"leader": 0xA2}, "different leaders"),
    ],
)
def test_what_proves_that_two_endpoints_are_not_one_cluster(other, words):
    conflict = conflict_among([probe(1, instance=(0xA1, 5)), probe(2, **other)])
    assert words in conflict if words else not conflict


def test_a_failed_read_needs_action_without_a_known_cause():
    report = judged(probed=ProbeResults([probe(1), probe(2, problem="deadline exceeded", members=())]))
    assert (checks(report), report.can_lose) == ([("action", "read", "m2")], 0)


def test_a_leader_that_serves_no_reads_proves_no_quorum_and_needs_no_survivor():
    report = judged(probed=ProbeResults([probe(n, problem="timed out", members=()) for n in (1, 2, 3)]))
    assert checks(report) == [("action", "quorum", "")]
    assert "survivor" not in str(report)


def test_a_tunnel_excuses_only_the_addresses_that_were_not_given():
    facts = {"third": member(3, status=None, seen=FAR), "reach": Reach(True, {0xA1: {0xA2, 0xA3}})}
    tunnel = judged(**facts)
    assert checks(tunnel) == [("warning", "reach", "m3")]
    assert [one.members for one in tunnel.unchecked if "read" in one.checks] == [["m3"]]
    assert checks(judged(**facts, silent={"m3:2379": FAR})) == [("action", "member", "m3")]
    assert checks(judged(silent={"typo:2379": FAR}, probed=ProbeResults([probe(1)]))) == [
        ("action", "read", "")
    ]


def test_with_two_histories_the_only_commands_are_backups():
    probed = ProbeResults([probe(1, keys=0), probe(2, keys=1200)], OTHER_DATA)
    report = judged(third=member(3, status=None), reach=Reach(True, {0xA1: {0xA2}}), probed=probed)
    assert checks(report) == [("action", "history", ""), ("action", "member", "m3")]
    assert "At http://m2:2379: revision 7, 1,200 keys" in report.findings[0].cause
    assert ["snapshot save" in line for one in report.findings for line in one.commands] == [True, True]


@pytest.mark.long
def test_the_commands_for_a_learner_that_never_started_and_a_forgotten_downgrade(tmp_path, kvorumctl, doctor):
    with Member(process.kvorum(), tmp_path / "m") as alone, Client(alone.endpoint) as client:
        wait_until(lambda: not kvorumctl(at(alone), "downgrade", "enable", "3.6").status, "the downgrade")
        paste(wait_finding(lambda: doctor(at(alone)), "downgrade")["commands"])
        client.members.add([f"unix://{tmp_path.name}:1"], learner=True)
        paste(wait_finding(lambda: doctor(at(alone)), "member")["commands"])
        wait_healthy(lambda: doctor(at(alone)), 0)
