"""Faults that equal revisions, a proxy or a load balancer would hide, and remedies that are easy to miss."""

from functools import partial

import pytest

from kvorum.client import Client, EtcdError
from kvorum.proto import rpc_pb2 as pb
from tests.diagnosis.advice import checks, paste, wait_finding
from tests.support.ports import free_port
from tests.support.process import etcd37, kvorum
from tests.support.waiting import wait_until
from tests.system.verdicts.healthy import behind_balancer, behind_proxy
from tests.system.verdicts.remedy import restore
from tests.system.verdicts.site import Site

pytestmark = pytest.mark.slow
AUTH = ["user add root:secret", "auth enable"]


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


def restore_differently(site, *histories):
    """Start two members from the result of the first list of commands, and a third from the second.

    Members compare restored data only at their first start, so the third gets its database after that.
    """
    for name, commands in zip("ab", histories, strict=True):
        (source,) = site.configure([kvorum])
        source.start()
        for command in commands:
            site.ctl(source, *command.split())
        site.ctl(source, "snapshot", "save", site.directory / name)
        site.members.pop().kill()
    *_, odd = site.configure()
    database = odd.data_dir / "member/snap/db"
    restore(site.directory / "b", odd, "--bump-revision=0")
    other = database.read_bytes()
    for member in site.members:
        restore(site.directory / "a", member, "--bump-revision=0")
    site.start(*site.members)
    odd.stop()
    database.write_bytes(other)
    site.start(odd)
    return site.members


def test_different_compactions_do_not_hide_different_values(site):
    restore_differently(site, ["put k a"] * 2, ["put k b"] * 2 + ["compaction --physical 2"])
    report = site.doctor()
    assert checks(report) == [("action", "history", "")]
    assert report["findings"][0]["evidence"].count("revision 3, 1 key,") == 3
    assert "a compaction ran" not in str(report)


def test_equal_keys_do_not_hide_different_users(site):
    site.ctl_flags = ("--user=root:secret",)
    restore_differently(site, ["put k a", "user add app:secret", *AUTH], ["put k a", *AUTH])
    report = site.doctor()
    assert checks(report) == [("action", "history", "")]
    assert "users or roles differ" in report["findings"][0]["evidence"]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_the_remedy_for_corrupt_replaces_the_minority_after_a_backup(site, is_compacted):
    first, _, odd = restore_differently(site, ["put k a"], ["put k b"])
    odd_id = site.cluster.id_of(odd)
    if is_compacted:
        site.ctl(first, "compaction", "--physical", 2)
    with Client(first.endpoint) as client:
        request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=odd_id, alarm=pb.CORRUPT)
        client.call("Maintenance/Alarm", request, pb.AlarmResponse)
    (finding,) = site.doctor()["findings"]
    assert f"{odd.name} has revision 2 and 1 key." in finding["evidence"]
    backup, *others = finding["commands"]
    assert f"{odd.endpoint} snapshot save" in backup
    assert [line.split()[-1] for line in others if "member remove" in line] == [f"{odd_id:x}"]
    assert any("alarm disarm" in line for line in others)
    paste([backup])


def two_clusters(site):
    for _ in range(2):
        site.write(site.configure([kvorum])[0].start())


def test_a_grpc_proxy_does_not_hide_two_clusters(site):
    behind_proxy(site, "grpc-proxy", two_clusters, etcd37)
    assert ("action", "endpoints", "") in checks(site.doctor())


@pytest.mark.parametrize("setup", ["advertised", "separate-http-port"])
def test_a_balancer_does_not_hide_two_clusters(site, setup):
    behind_balancer(site, two_clusters)
    for member in site.members:
        advertised = f"--advertise-client-urls=http://{site.endpoints[0]}"
        separate = f"--listen-client-http-urls=http://127.0.0.1:{free_port()}"
        site.restart(member, flags=(advertised if setup == "advertised" else separate,))
    assert ("action", "endpoints", "") in checks(site.doctor())


def test_a_balancer_does_not_hide_a_learner_among_its_servers(site):
    site.form([kvorum])
    site.cluster.join(kvorum(), learner=True)
    assert not site.doctor()["needs_action"]
    behind_balancer(site, lambda _: None)

    def next_server():
        with Client(site.endpoints[0]) as client:
            return client.maintenance.status().member_id

    for last in map(site.cluster.id_of, site.members):  # doctor reaches the other one first
        wait_until(lambda last=last: next_server() == last, "the balancer's turn")
        report = site.doctor()
        assert ("action", "read", "") in checks(report)
        assert "only ready voters" in str(report)


def test_a_refusal_behind_a_proxy_proves_no_quorum(site):
    behind_proxy(site, "grpc-proxy", partial(Site.form, programs=[kvorum] * 2))
    for command in AUTH:
        site.ctl(site.members[0], *command.split())
    site.members[1].kill()
    report = site.doctor()
    assert checks(report) == [("action", "read", "")]
    assert "--user" in report["findings"][0]["advice"]


def test_a_small_compaction_is_advised_if_it_ends_an_outage(site):
    (member,) = site.form([kvorum], ["--quota-backend-bytes=8000000"])
    keys, value = map(str, range(1000)), bytes(100_000)
    with Client(member.endpoint) as client:
        for _ in range(78):
            client.put(next(keys), value)
        with pytest.raises(EtcdError, match="space exceeded"):  # small values overshoot the quota less
            wait_until(lambda: not client.put(next(keys), bytes(5000)), "a full quota")
        for key in "012345":  # less than a tenth of the quota
            client.delete(key)
        finding = wait_finding(site.doctor, "quota", "NOSPACE")
        assert "can no longer be read" in finding["advice"]
        paste(finding["commands"])
        client.put("more", value * 3)
        assert client.get("6").value == value
