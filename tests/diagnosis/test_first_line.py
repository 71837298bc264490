"""The first finding names the member and what was observed, and an all-clear says what was shown."""

from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kvorum.advice.findings import Finding
from kvorum.client import Client, EtcdError
from kvorum.diagnosis.doctor.causes import with_symptoms
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.doctor.reach import Reach
from kvorum.embed import Cluster
from kvorum.errors import ERR_PERMISSION_DENIED, INTERNAL, PERMISSION_DENIED, UNIMPLEMENTED
from kvorum.proto.checkup_pb2 import LastingRefusal
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, STEADY
from tests.diagnosis.advice import at, checks, wait_checks, wait_finding
from tests.diagnosis.test_doctor import member, report
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Member

long = pytest.mark.long
slow = pytest.mark.slow
ROOT = "--user=root:secret"


def at_all(cluster):
    return "--endpoints=" + ",".join(one.endpoint for one in cluster.members)


def urgent(report):
    return [
        one for one in report["findings"] if one["level"] == "action" and one["check"] not in ("disk", "cpu")
    ]


def assert_left_running(report):
    assert not any(words in str(report) for words in ("start it", "Start it", "member remove", "force-new"))


@pytest.mark.parametrize(
    ("code", "message", "fails"),
    [
        (INTERNAL, "internal error", True),
        (PERMISSION_DENIED, ERR_PERMISSION_DENIED.message, False),
        (UNIMPLEMENTED, "unknown method", False),
    ],
)
def test_a_check_that_fails_is_a_finding_and_one_that_is_impossible_is_named(code, message, fails):
    first = member(1)
    first.note(EtcdError(code, message), "disk", "archive")
    judged = report(first)
    assert [(one.kind, one.member) for one in judged.findings] == [("check", "m1")] * fails
    assert any("archive" in one.checks for one in judged.unchecked) != fails
    assert (judged.needs_action, bool(judged.shown)) == (fails, not fails)


def test_a_warning_hides_nothing_that_needs_action_and_a_cause_no_other_cause():
    def causes(*findings):
        troubles = (Finding(level, check, name, "", "", f"{check} {name}") for level, check, name in findings)
        return [[one.kind for one in (cause, *cause.symptoms)] for cause in with_symptoms(troubles)]

    assert causes(("warning", "disk", "m1"), ("action", "lag", "m1")) == [["lag"], ["disk"]]
    assert causes(("action", "lag", "m1"), ("action", "disk", "m1")) == [["disk", "lag"]]
    assert causes(("action", "disk", "m1"), ("action", "member", "m2")) == [["disk"], ["member"]]
    assert causes(("action", "read", "m1"), ("action", "member", "m2")) == [["member"], ["read"]]


@long
@pytest.mark.parametrize("server", [process.kvorum, pytest.param(process.etcd37, marks=slow)])
def test_a_paused_member_is_neither_started_nor_removed(server, tmp_path, doctor):
    with forming(tmp_path, [server()] * 3, STEADY) as cluster:
        paused, killed = cluster.followers()
        ask = partial(doctor, at_all(cluster))
        paused.pause()
        (first,) = urgent(judged := ask())
        assert first["summary"].startswith(f"Requests to {paused.name} time out on open connections")
        assert_left_running(judged)
        killed.kill()
        (first,) = urgent(judged := ask())
        assert first["check"] == "quorum"
        assert f"connections to {killed.name} are refused" in first["summary"]
        assert f"For {killed.name}: Check on the host whether it runs" in first["advice"]
        assert "force-new" not in str(judged)


@long
def test_what_keeps_doctor_from_connecting(tmp_path, doctor):
    authority = Authority(tmp_path, begins=-400 * DAY, ends=90 * DAY)
    valid, expired = (authority.issue(f"c{days}", begins=-300 * DAY, ends=days * DAY) for days in (89, -1))

    def first(*flags):
        judged = doctor(*flags)
        (found,) = urgent(judged)
        assert_left_running(judged)
        return f"{found['summary']} {found['advice']}"

    member = Member(process.kvorum(), tmp_path / "m", client_scheme="https")
    member.flags = (
        f"--cert-file={valid.cert}",
        f"--key-file={valid.key}",
        f"--trusted-ca-file={authority.path}",
    )
    with member:
        assert "is not valid here" in first(f"--endpoints={member.url}")
        assert "wrong scheme" in first(at(member))
        assert "client certificate is missing" in first(at(member), f"--cacert={authority.path}")
        assert "of the caller has expired" in first(at(member), *authority.ctl_flags(expired))
        member.flags = (f"--cert-file={expired.cert}", f"--key-file={expired.key}")
        member.stop()
        member.start(wait=False)
        ask = partial(doctor, at(member), *authority.ctl_flags(valid))
        assert "kvorumutl cert renew" in wait_finding(ask, "quorum", "has expired")["advice"]
    assert "are refused" in urgent(doctor(at(member)))[0]["summary"]


@long
@pytest.mark.parametrize("login", [(), (ROOT,)], ids=["open", "with a login"])
def test_a_hung_disk_is_the_only_finding(login, tmp_path, doctor):
    with forming(tmp_path, [process.kvorum()] * 3, [*STEADY, *CHEAP_PASSWORDS]) as cluster:
        hung, leader = cluster.followers()[0], cluster.wait_leader()
        if login:
            enable_root(hung.endpoint)
        hung.kill()
        hung.start(failpoints="wal_before_fsync=sleep(600)@20")
        with Client(leader.endpoint, **{"user": "root", "password": "secret"} if login else {}) as client:

            def ask():
                for _ in range(25):
                    client.put("k", "v")
                return doctor(at_all(cluster), *login)

            wait_finding(ask, "disk", "hangs")
        judged = doctor(at_all(cluster), *login)
        (first,) = [one for one in judged["findings"] if one["level"] == "action"]
        assert first["summary"] == f"The disk of {hung.name} hangs"
        assert_left_running(judged)
        hung.kill()


@long
def test_a_full_quota_is_one_finding(tmp_path, doctor):
    flags = [*STEADY, "--quota-backend-bytes=1000000", "--auto-compaction-near-quota"]
    with forming(tmp_path, [process.kvorum()] * 3, flags) as cluster:
        for number in range(60):
            with Client(cluster.members[number % 3].endpoint) as client, suppress(EtcdError):
                client.put(f"k{number}", bytes(50_000))
        wait_finding(partial(doctor, at_all(cluster)), "quota", "quota-live-data")
        (first,) = urgent(doctor(at_all(cluster)))
        assert first["summary"].startswith("The quota was exceeded on m")


@long
def test_a_member_that_is_cut_off_is_one_finding(doctor):
    with Cluster(3) as cluster:
        leader = cluster.leader()
        apart = next(one for one in cluster.members if one is not leader)
        cluster.partition(apart)
        wait_finding(partial(doctor, at(leader)), "link", "is cut off")
        (first,) = urgent(judged := doctor(at(leader)))
        assert first["member"] == apart.name
        assert_left_running(judged)


@long
@pytest.mark.parametrize("server", [process.kvorum, pytest.param(process.etcd37, marks=slow)])
def test_advertised_urls_are_tried_although_the_endpoints_work(server, tmp_path, doctor):
    with forming(tmp_path, [server()] * 3, STEADY) as cluster:
        ask, other = partial(doctor, at_all(cluster)), cluster.wait_leader()
        assert "The advertised client URLs of m1, m2, m3 work from here." in wait_checks(ask, [])["shown"]
        wrong = cluster.followers()[0]
        for port, words in ((other.client_port, "another member responds"), (free_port(), "are refused")):
            wrong.flags = (*STEADY, f"--advertise-client-urls=http://localhost:{port}")
            wrong.restart()
            assert wait_finding(ask, "client-urls", words)["member"] == wrong.name
            assert_left_running(doctor(at(other)))


def test_members_on_several_hosts_must_not_advertise_localhost():
    members = [member(number) for number in (1, 2, 3)]
    for one in members:
        one.member = replace(one.member, client_urls=["http://0.0.0.0:2379"])
    (finding,) = report(*members).findings
    assert (finding.level, finding.kind, len(finding.symptoms)) == ("action", "client-urls", 2)


@long
@pytest.mark.parametrize("server", [process.kvorum, pytest.param(process.etcd37, marks=slow)])
def test_a_token_is_taken_to_each_member(server, tmp_path, doctor):
    def jwt(name):
        key = ec.generate_private_key(ec.SECP256R1())
        form = serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL
        (tmp_path / name).write_bytes(key.private_bytes(*form, serialization.NoEncryption()))
        return *STEADY, *CHEAP_PASSWORDS, f"--auth-token=jwt,priv-key={tmp_path / name},sign-method=ES256"

    with forming(tmp_path, [server()] * 3, jwt("shared")) as cluster:
        odd, leader = cluster.followers()[0], cluster.wait_leader()
        enable_root(leader.endpoint)
        assert (
            "One token is valid at m1, m2, m3." in wait_checks(partial(doctor, at(leader), ROOT), [])["shown"]
        )
        odd.flags = jwt("own")
        odd.restart()
        assert wait_finding(partial(doctor, at(leader), ROOT), "token")["member"] == odd.name
        for endpoints in (at(leader), at(odd), at_all(cluster)):
            judged = doctor(endpoints, ROOT)
            assert [one["check"] for one in urgent(judged)] == ["token"], checks(judged)
            assert_left_running(judged)


def test_a_load_balancer_that_all_members_advertise_needs_no_action():
    unseen = {"status": None, "seen": AtAddress(Sign.OTHER), "seen_as_peer": AtAddress(Sign.ONLY_HTTP)}
    members = [member(1), member(2, **unseen), member(3, **unseen)]
    for one in members:
        one.member = replace(one.member, client_urls=["http://balancer:2379"])
    judged = report(*members, reach=Reach(True, {0xA1: {0xA2, 0xA3}}))
    assert [(one.level, one.kind) for one in judged.findings] == [("warning", "reach")]
    for one in members:  # the setting of one member was copied to the others
        one.member = replace(one.member, client_urls=["http://m1:2379"])
    assert report(*members, reach=Reach(True, {0xA1: {0xA2, 0xA3}})).needs_action


def test_a_refused_peer_comes_before_the_member_that_it_keeps_out():
    refusal = LastingRefusal(port="peer", summary="keeps refusing peers", is_urgent=True, client="10.0.0.3")
    waiting = member(3, status=None, seen=AtAddress(Sign.ONLY_HTTP, has_leader=False))
    (finding,) = report(member(1, refusals=[refusal]), member(2), waiting).findings
    assert finding.summary == "m1 keeps refusing peers, from 10.0.0.3"
    assert [one.member for one in finding.symptoms] == ["m3"]
