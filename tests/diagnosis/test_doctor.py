"""The doctor's judgement of given facts, and the records behind those facts."""

import shlex
from dataclasses import replace

import pytest

from kvorum.client import ListedMember, Status
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts, add_metrics
from kvorum.diagnosis.doctor.key_space import KeySpace
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.doctor.reach import Reach
from kvorum.diagnosis.leases import LeaseSample
from kvorum.diagnosis.members import GivenEndpoints
from kvorum.diagnosis.metric_lines import MetricLines
from kvorum.diagnosis.shell import Shell
from kvorum.net.tls.expiry.dates import CertificateExpiry, expiries_in
from kvorum.proto.checkup_pb2 import VitalsResponse
from kvorum.server.observe.slow_syncs import SlowSyncs
from tests.support.certificates import DAY, Authority

NOW = 1_800_000_000
STATUS = Status(0, 0xA1, "3.7.1", 500_000, 2, 9, 9, 100, 100, False, ())
FAR = AtAddress(Sign.NO_ROUTE, "timeout")


def member(number, *, name="", learner=False, status=STATUS, **facts):
    listed = ListedMember(
        0xA0 + number, name or f"m{number}", [f"http://m{number}:2380"], [f"http://m{number}:2379"], learner
    )
    own = status and replace(status, member_id=listed.id, is_learner=learner)
    reported = {name: facts.pop(name) for name in list(facts) if name not in MemberFacts.__annotations__}
    seen = None if status else AtAddress(Sign.REFUSED, "connection refused")
    return MemberFacts(
        listed, f"http://m{number}:2379", own, **{"report": VitalsResponse(**reported), "seen": seen, **facts}
    )


def report(*members, reach=None):
    """Judge three members. Those that are not given are healthy, and m1 leads."""
    members = [*members, *(member(n) for n in range(len(members) + 1, 4))]
    return judge(Facts(NOW, members, reach=reach or Reach()), Shell())


def found(*members):
    return [(one.level, one.kind, one.member) for one in report(*members).findings]


def ending(days):
    return [CertificateExpiry("peer port", "/a b.pem", "CN=m1", NOW + days * 86400)]


@pytest.mark.parametrize(
    ("facts", "level", "check"),
    [
        ({"slow_syncs": 2, "slow_sync_seconds": 0.9}, "", ""),
        ({"slow_syncs": 4, "slow_sync_seconds": 0.3}, "", ""),
        ({"slow_syncs": 8, "slow_sync_seconds": 0.8}, "warning", "disk"),
        ({"slow_syncs": 70, "slow_sync_seconds": 7}, "action", "disk"),
        ({"stalled_seconds": 2}, "action", "disk"),
        ({"behind_entries": 10}, "warning", "lag"),
        ({"behind_entries": 5000}, "action", "lag"),
        ({"elections": 3}, "", ""),
        ({"elections": 4}, "warning", "elections"),
        ({"quota_used_bytes": 79, "quota_bytes": 100}, "", ""),
        ({"quota_used_bytes": 80, "quota_bytes": 100}, "warning", "quota"),
        ({"quota_used_bytes": 95, "quota_bytes": 100}, "action", "quota"),
        ({"certificates": ending(22)}, "", ""),
        ({"certificates": ending(20)}, "warning", "certificate"),
        ({"certificates": ending(-1)}, "action", "certificate"),
        ({"open_client_urls": ["http://0.0.0.0:2379"]}, "warning", "access"),
        ({"open_peer_urls": ["http://0.0.0.0:2380"]}, "warning", "access"),
        ({"archive_lag_seconds": 6, "archive_max_lag_seconds": 5}, "", ""),
        ({"archive_lag_seconds": 20, "archive_max_lag_seconds": 5}, "warning", "archive"),
        ({"archive_lag_seconds": 60, "archive_max_lag_seconds": 5}, "action", "archive"),
        ({"status": replace(STATUS, leader_id=0)}, "action", "member"),
        ({"is_auth_enabled": True, "v2_ignores_auth": True}, "warning", "access"),
        ({"lost_audit_lines": 1, "audit_loss_age_seconds": 80_000}, "warning", "audit-log"),
        ({"lost_audit_lines": 1, "audit_loss_age_seconds": 90_000}, "", ""),
    ],
)
def test_the_level_of_a_fact(facts, level, check):
    assert found(member(1, **facts)) == ([(level, check, "m1")] if level else [])


@pytest.mark.parametrize(
    ("subject", "is_enabled", "warns"),
    [("CN=root", False, True), ("CN=root", True, False), ("CN=kube-etcd-healthcheck-client", False, False)],
)
def test_the_certificate_of_root_without_authentication_is_a_warning(subject, is_enabled, warns):
    members = [member(n, is_kvorum=True, is_root=True, is_auth_enabled=is_enabled) for n in (1, 2, 3)]
    own = [CertificateExpiry("caller", "root.crt", subject, NOW + 300 * 86400)]
    findings = judge(Facts(NOW, members, own), Shell()).findings
    expected = [("warning", "access", ["kvorumctl auth enable --create-root"])]
    assert [(one.level, one.kind, one.commands) for one in findings] == expected * warns


@pytest.mark.parametrize("max_lag", [0, 5])
def test_an_all_clear_says_if_it_does_not_cover_backups(max_lag):
    judged = report(*(member(n, is_kvorum=True, archive_max_lag_seconds=max_lag) for n in (1, 2, 3)))
    assert not judged.findings
    assert any("backups" in one.checks for one in judged.unchecked) == (not max_lag)


def test_the_quorum_counts_only_voters_and_blames_no_hidden_member():
    assert report().can_lose == 1
    learner = report(member(1), member(2), member(3), member(4, learner=True, status=None))
    assert (learner.can_lose, learner.needs_action, len(learner.findings)) == (1, False, 1)
    hidden = report(member(1), *(member(n, status=None, is_hidden=True) for n in (2, 3)), reach=Reach(True))
    assert (hidden.can_lose, hidden.findings) == (None, [])
    lost = report(member(1), member(2, status=None), member(3, status=None))
    (quorum,) = lost.findings
    assert [one.kind for one in (quorum, *quorum.symptoms)] == ["quorum", "member", "member"]
    assert "member remove" not in str(lost.findings)


@pytest.mark.parametrize(
    ("connections", "level", "can_lose", "replaces"),
    [
        ({}, "action", None, False),
        ({0xA1: {0xA3}, 0xA2: {0xA3}}, "warning", 1, False),
        ({0xA1: {0xA3}, 0xA2: set()}, "action", 0, False),
        ({0xA1: set(), 0xA2: set()}, "action", 0, True),
    ],
)
def test_a_member_is_replaced_only_if_no_other_reaches_it(connections, level, can_lose, replaces):
    judged = report(member(1), member(2), member(3, status=None, seen=FAR), reach=Reach(True, connections))
    (finding,) = judged.findings
    assert (finding.level, judged.can_lose, bool(finding.commands)) == (level, can_lose, replaces)


def test_the_loss_of_the_quorum_is_stated_only_if_the_silent_members_cannot_have_one():
    alone = replace(STATUS, leader_id=0)
    unproven = report(member(1, status=alone), member(2, status=None), member(3, status=None))
    proven = report(member(1, status=alone), member(2, status=alone), member(3, status=None))
    assert (
        unproven.findings[0].summary
        == "The members that respond have no quorum: connections to m2, m3 are refused"
    )
    assert proven.findings[0].summary == "The cluster has no quorum: connections to m3 are refused"
    assert "force-new-cluster" not in str([unproven, proven])


def test_a_learner_is_a_finding_only_if_its_vote_would_help():
    assert found(member(1), member(2), member(3, learner=True)) == [("action", "voters", "m3")]
    assert found(member(1), member(2), member(3), member(4, learner=True)) == []


@pytest.mark.parametrize(
    ("hashes", "blamed"),
    [([(0, 1), (0, 1), (0, 2)], "m3"), ([(0, 1), (0, 2), (0, 3)], ""), ([(0, 1), (0, 1), (5, 2)], "")],
)
def test_the_hashes_decide_who_is_corrupt_and_not_the_alarm(hashes, blamed):
    status = replace(STATUS, errors=["memberID:161 alarm:CORRUPT "])
    (finding,) = report(
        *(member(n, status=status, data_hash=one) for n, one in enumerate(hashes, 1))
    ).findings
    assert (finding.level, finding.kind, finding.member) == ("action", "alarm", blamed)
    assert ("member remove" in str(finding.commands)) == bool(blamed)


def commands_of(judged):
    """Return the commands of all findings, without the program and its endpoints."""
    lines = (line for one in judged.findings for line in one.commands)
    return [" ".join(word for word in line.split()[1:] if "--endpoints" not in word) for line in lines]


CORRUPT = replace(STATUS, errors=["memberID:163 alarm:CORRUPT ", "memberID:161 alarm:NOSPACE "])


@pytest.mark.parametrize(
    ("third", "removes", "disarms"),
    [
        ({"data_hash": (0, 1)}, False, True),
        ({"learner": True}, True, False),
        ({}, False, False),
        ({"status": None}, True, False),
        ({"data_hash": (0, 1), "status": replace(CORRUPT, revision=7)}, True, True),
        ({"data_hash": (0, 1), "status": replace(CORRUPT, raft_applied_index=8)}, False, False),
    ],
)
def test_corrupt_is_disarmed_only_after_each_member_is_compared_or_removed(third, removes, disarms):
    healthy = (member(n, status=CORRUPT, data_hash=(0, 1)) for n in (1, 2))
    reach = Reach(True, {0xA1: frozenset({0xA2})})
    commands = commands_of(report(*healthy, member(3, **{"status": CORRUPT, **third}), reach=reach))
    assert ("member remove a3" in commands, "alarm disarm" in commands) == (removes, disarms)
    assert disarms or "promote" not in str(commands)


@pytest.mark.parametrize(
    ("leader", "failed", "level"), [(0xA1, [], "warning"), (0, [], "action"), (0xA1, ["m1:2379"], "action")]
)
def test_a_learner_alone_proves_no_quorum(leader, failed, level):
    learner = member(4, learner=True, status=replace(STATUS, leader_id=leader))
    facts = Facts(NOW, [learner], silent=dict.fromkeys(failed, FAR))
    (finding,) = judge(facts, Shell()).findings
    assert (finding.level, finding.kind, finding.commands) == (level, "quorum", [])


@pytest.mark.parametrize("kind", ["foreign", "failed"])
def test_commands_have_only_verified_endpoints(kind):
    given = GivenEndpoints(["http://m1:2379"], **{kind: ["http://other:2379"]})
    facts = Facts(NOW, [member(1, quota_used_bytes=99, quota_bytes=100)], given=given)
    for shell in (Shell({"endpoints": "other:2379,m1:2379"}), Shell(variables=frozenset({"endpoints"}))):
        *others, quota = judge(facts, shell).findings
        assert [one.kind for one in others] == ["endpoints"] * (kind == "foreign")
        assert {("=http://m1:2379 " in one, "other" in one) for one in quota.commands} == {(True, False)}


def test_a_standby_learner_takes_the_vote_of_a_lost_member():
    def commands(status, connected):
        members = member(1), member(2), member(3, status=None), member(4, learner=True, status=status)
        return commands_of(report(*members, reach=Reach(True, {0xA1: frozenset(connected)})))

    add = "member add m3 --learner --peer-urls=http://m3:2380"
    assert commands(STATUS, {0xA2, 0xA4}) == ["member remove a3", "member promote --wait a4", add]
    assert not any(one == add or "promote" in one for one in commands(None, {0xA2}))


@pytest.mark.parametrize(
    ("sample", "commands"),
    [
        (LeaseSample(abandoned=60, recent=4), ["lease prune"]),
        (LeaseSample(abandoned=4, recent=60), ["lease prune --include-recent"]),
        (LeaseSample(expiring=64), []),
    ],
)
def test_prune_is_advised_in_the_form_that_revokes_the_leases(sample, commands):
    judged = report(member(1, keyless_leases=10_000, lease_sample=sample))
    assert commands_of(judged) == commands
    assert ("ends their sessions" in judged.findings[0].advice) == ("--include-recent" in str(commands))


def test_the_lowest_lag_of_the_archive_counts():
    lags = [member(n, archive_lag_seconds=lag, archive_max_lag_seconds=5) for n, lag in ((1, 900), (2, 1))]
    assert found(*lags) == []


def test_a_long_history_is_a_finding_only_if_nothing_compacts_it():
    def commands(**facts):
        return [one.commands for one in report(*(member(n, **facts) for n in (1, 2, 3))).findings]

    assert commands(uncompacted_seconds=5) == [["kvorumctl compaction 490000"]]
    assert commands(uncompacted_seconds=300, compact_revision=7) == []
    assert commands(uncompacted_seconds=200_000, compact_revision=7) == [["kvorumctl compaction 490000"]]
    assert commands(uncompacted_seconds=200_000, compact_revision=450_000) == []


def test_a_short_history_is_a_finding_if_it_will_soon_fill_the_quota():
    def causes(history=200, age=3600, pause=3600):
        space = {"quota_bytes": 1000, "quota_used_bytes": 200, "compact_revision": 499_000}
        facts = {"uncompacted_seconds": pause, **space}
        first = member(1, key_space=KeySpace(1, 200 - history, history), history_seconds=age, **facts)
        return [one.cause for one in report(first, member(2, **facts), member(3, **facts)).findings]

    assert "fills the quota within 4 h" in causes()[0]
    assert causes(history=50) == causes(age=200_000) == causes(pause=300) == []


def test_a_slow_leader_hands_over_to_a_member_with_a_good_disk():
    slow = {"slow_syncs": 9, "slow_sync_seconds": 9}
    first = report(member(1, **slow), member(2, **slow)).findings[0]
    assert first.commands == ["kvorumctl --endpoints=http://m1:2379 move-leader a3"]
    with_variable = Shell(variables=frozenset({"endpoints"})).ctl("defrag", endpoint="m1:1")
    assert with_variable == "ETCDCTL_ENDPOINTS=m1:1 kvorumctl defrag"
    with_variable = Shell(variables=frozenset({"command-timeout"})).ctl("defrag", timeout="10m")
    assert with_variable == "ETCDCTL_COMMAND_TIMEOUT=10m kvorumctl defrag"


@pytest.mark.parametrize(
    ("name", "word"), [("a b;'$(x)", "a b;'$(x)"), ("\x1b[31m\n", "a2"), ("--help", "a2")]
)
def test_names_stay_text(name, word):
    (finding,) = report(
        member(1),
        member(2, name=name, status=None, problem="\x1b[2J"),
        reach=Reach(True, {0xA1: frozenset({0xA3})}),
    ).findings
    assert finding.commands[0] == "kvorumctl --endpoints=http://m1:2379,http://m3:2379 member remove a2"
    assert shlex.split(finding.commands[1])[2:5] == ["member", "add", word]
    assert (finding.member + finding.summary + finding.cause).isprintable()


def test_totals_of_etcd_are_no_finding_but_their_growth_is():
    def reading(slow, changes):
        name = "etcd_disk_wal_fsync_duration_seconds"
        return MetricLines(
            f'{name}_bucket{{le="0.064"}} 5\n{name}_bucket{{le="+Inf"}} {5 + slow}\n'
            f"{name}_sum {slow * 0.3:.1f}\n"
            f"etcd_server_leader_changes_seen_total {changes}\netcd_debugging_mvcc_compact_revision 499999\n"
        )

    old, new = member(1), member(1)
    add_metrics(old, STATUS, reading(900, 50), reading(900, 50), NOW)
    assert (found(old), sorted(old.unchecked)) == ([], ["disk", "elections"])
    add_metrics(new, STATUS, reading(900, 1), reading(903, 1), NOW)
    assert found(new) == [("action", "disk", "m1")]


def test_a_slow_sync_is_forgotten_after_a_minute():
    times, seen = [0.0], []
    syncs = SlowSyncs(seen.append, lambda: times[-1], lambda: None)
    syncs.observe(0.001)
    syncs.observe(0.3)
    assert ([sync.seconds for sync in syncs.recent()], seen) == ([0.3], [0.001, 0.3])
    times.append(61.0)
    assert syncs.recent() == []


def test_authorities_that_were_replaced_do_not_count(tmp_path):
    old, new = Authority(tmp_path / "old", ends=DAY), Authority(tmp_path / "new", ends=90 * DAY)
    ended = Authority(tmp_path, "ended", ends=-DAY / 2)
    (bundle := tmp_path / "all.pem").write_bytes(b"".join(one.path.read_bytes() for one in (new, old, ended)))
    _, authority = expiries_in("port", str(new.issue("m1").cert), str(bundle))
    assert authority.end_seconds == new.certificate.not_valid_after_utc.timestamp()
    assert [one.subject for one in expiries_in("port", "", str(ended.path))] == ["CN=ended"]
