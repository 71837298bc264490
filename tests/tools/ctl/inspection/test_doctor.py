"""``kvorumctl doctor`` with real members."""

from contextlib import closing

import pytest

from kvorum.client import Client, EtcdError
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS
from tests.diagnosis.advice import paste, wait_finding, with_symptoms
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.clients.console import console_of
from tests.support.cluster import Cluster, forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def urgent(report):
    return [(one["check"], one["member"]) for one in report["findings"] if one["level"] == "action"]


@pytest.mark.parametrize("release", process.RELEASES)
def test_the_advised_commands_free_a_full_quota(release, tmp_path, kvorumctl, doctor):
    with Member(release(), tmp_path / "m", flags=["--quota-backend-bytes=2000000"]) as member:
        at = f"--endpoints={member.endpoint}"
        with Client(member.endpoint) as client:
            wait_until(lambda: client.put("k", "v"), "a write")
            index = client.maintenance.status().raft_index
            healthy = kvorumctl(at, "doctor")
            assert (healthy.status, healthy.stdout.splitlines()[-1]) == (0, b"No problem found.")
            assert client.maintenance.status().raft_index == index
            with pytest.raises(EtcdError, match="space exceeded"):
                wait_until(lambda: not client.put("k", bytes(200_000)), "a full quota")
            wait_until(lambda: client.maintenance.status().errors, "the alarm")
            report = doctor(at)
            assert (urgent(report), report["quota"]["bytes"]) == ([("quota", "default")], 2_000_000)
            commands = report["findings"][0]["commands"]
            assert commands[0] == f"kvorumctl {at} du"
            paste(commands)
            client.put("k", "v")
            assert client.maintenance.status().size_bytes < 1_000_000
            assert doctor(at)["findings"] == []


def test_a_voter_that_has_never_started_needs_action(tmp_path, doctor):
    cluster = Cluster(tmp_path, ["--bootstrap-with-majority"])
    members = [cluster.make(process.kvorum()) for _ in range(3)]
    for member in members:
        member.initial_cluster = ",".join(f"{one.name}={one.peer_url}" for one in members)
    cluster.members.extend(members[:2])
    with closing(cluster):
        cluster.restart_all()
        report = doctor(f"--endpoints={members[0].endpoint}")
    assert ("member", "m3") in urgent(report)


def test_a_slow_disk_elections_a_dead_member_and_no_quorum(tmp_path, doctor):
    failpoints = {2: "wal_before_fsync=sleep(0.2)"}
    with forming(tmp_path, [process.kvorum()] * 3, failpoints=failpoints) as cluster:
        first, second, slow = cluster.members
        for leader in (first, second, first, second, first):
            cluster.lead(leader)
        at = f"--endpoints={first.endpoint}"
        with Client(slow.endpoint) as client:
            for _ in range(3):
                client.put("k", "v")
        report = doctor(at)
        assert ("disk", "m3") in [(one["check"], one["member"]) for one in with_symptoms(report)]
        assert "elections" in [one["check"] for one in with_symptoms(report)]
        assert (report["leader"], report["can_lose"]) == ("m1", 1)
        slow.kill()
        wait_finding(lambda: console_of(first).call("doctor"), "member", "member remove")
        report = console_of(first).call("doctor")
        assert (urgent(report), report["can_lose"]) == ([("member", "m3")], 0)
        second.pause()
        assert urgent(doctor(at)) == [("quorum", "")]


@pytest.mark.parametrize("release", [process.kvorum, process.etcd])
def test_certificates_that_end_tomorrow(release, tmp_path, doctor):
    authority = Authority(tmp_path, begins=-362 * DAY, ends=3 * DAY)
    server, peer, own = (
        authority.issue(name, begins=-364 * DAY, ends=DAY) for name in ("server", "peer", "own")
    )
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}"]
    flags += [f"--peer-cert-file={peer.cert}", f"--peer-key-file={peer.key}"]
    with Member(release(), tmp_path / "m", flags=flags, client_scheme="https", peer_scheme="https") as member:
        report = doctor(f"--endpoints={member.endpoint}", *authority.ctl_flags(own))
    (first,) = report["findings"]
    named = {(one["member"], one["evidence"].split()[0]) for one in (first, *first["symptoms"])}
    visible = {("default", "CN=server"), ("", "CN=own"), ("", "CN=authority")}
    if release is process.kvorum:
        assert named == visible | {("default", "CN=peer"), ("default", "CN=authority")}
    else:
        assert named == visible
        assert ["certificates"] in [one["checks"] for one in report["unchecked"]]
        assert any("watches" in one["checks"] for one in report["unchecked"])
    assert (first["level"], "kvorumutl cert renew" in first["advice"]) == ("action", True)


def test_only_root_learns_files_and_names(tmp_path, kvorumctl, doctor):
    peer = Authority(tmp_path).issue("peer", begins=-364 * DAY, ends=DAY)
    flags = [*CHEAP_PASSWORDS, f"--peer-cert-file={peer.cert}", f"--peer-key-file={peer.key}"]
    with Member(process.kvorum(), tmp_path / "m", flags=flags, peer_scheme="https") as member:
        at = f"--endpoints={member.endpoint}"
        with Client(member.endpoint) as client:
            client.users.add("eve", "secret")
        enable_root(member.endpoint)
        assert urgent(doctor(at, "--user=root:secret")) == [("certificate", "default")]
        report = doctor(at, "--user=eve:secret")
        assert (report["findings"], report["unchecked"][0]["checks"]) == ([], ["certificates", "access"])
        assert "authentication failed" in kvorumctl(at, "--user=eve:wrong", "doctor").error[0]
