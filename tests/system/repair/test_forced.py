"""The members that a forced start has removed stop as in etcd, and keep their files."""

import grpc
import pytest

from tests.support import process
from tests.system.operating.support import slow
from tests.system.repair.support import (
    FAST,
    copy_of,
    force,
    has_set_aside,
    mount,
    read,
    started,
    wait_removed,
    wait_voters,
    wipe,
)

pytestmark = pytest.mark.long


def test_a_returning_site_stops_and_joins_once_its_directories_are_moved_away(form):
    cluster, before = started(form)
    survivor, *site = cluster.members
    cluster.kill_all()
    force(survivor).wait_ready()
    cluster.client(survivor).put(b"later", b"write")
    for member in site:
        member.start(wait=False)
    for member in site:
        said = wait_removed(member)
        assert "m1 was started with --force-new-cluster after entry" in said
        assert f"Procedure rejoin-member for {member.name}" in said

    survivor.kill()
    force(survivor).wait_ready()  # a repeated command does not make it forget them
    for member in site:  # the second one meets a cluster that has grown again
        assert "m1 was started with --force-new-cluster" in wait_removed(member.start(wait=False))
        wipe(member)
        assert read(cluster, member.start(), b"later") == b"write"
    wait_voters(cluster, survivor, 3, without=[before["m2"], before["m3"]])


def test_a_drill_at_the_address_of_a_member_stops_production_until_a_restart(form):
    cluster, before = started(form)
    *others, host = cluster.members
    cluster.kill_all()  # stands for the isolated network of the drill
    copy = copy_of(host)
    original = host.data_dir.rename(host.data_dir.with_suffix(".original"))
    mount(host, copy)
    force(host).wait_ready()
    cluster.client(host).put(b"branch", b"drill")
    host.stop()
    for member in others:
        member.start(wait=False)
    assert read(cluster, others[0], b"branch") is None
    cluster.client(others[0]).put(b"branch", b"production")

    host.start()
    for member in others:
        assert "stop m3 instead, and restart this member and its former peers" in wait_removed(member)
    wait_removed(others[0].start(wait=False))

    host.stop()
    mount(host, original)
    cluster.restart_all()
    assert [read(cluster, member, b"branch") for member in cluster.members] == [b"production"] * 3
    assert wait_voters(cluster, host, 3) == before
    assert not has_set_aside(cluster)


@pytest.mark.parametrize("program", [process.kvorum, slow(process.etcd37)])
def test_a_survivor_without_self_repair_stops_a_quorum_that_has_it(form, program):
    cluster, _ = started(form, [program(), process.kvorum(), process.kvorum()], FAST)
    survivor, *others = cluster.members
    cluster.kill_all()
    force(survivor).wait_ready()
    survivor.stop()
    for member in others:
        member.flags += ("--auto-repair",)
        member.start(wait=False)
    assert [read(cluster, member, b"account") for member in others] == [b"amount=1000"] * 2

    survivor.start()
    for member in others:  # beside etcd, the process stays for a while to ask whether it may return
        member.wait_log("permanently removed")
        with cluster.fresh_client(member, 60) as client, pytest.raises(grpc.RpcError):
            client.put(b"branch", b"removed")
    for member in others:
        cause = (
            "m1 was started with --force" if program is process.kvorum else "the cluster of m1 has removed"
        )
        assert cause in wait_removed(member)
    wait_removed(others[0].start(wait=False))
    assert list(wait_voters(cluster, survivor, 1)) == ["m1"]


def test_a_survivor_with_self_repair_stops_members_of_etcd(form):
    cluster, _ = started(form, [process.kvorum(), process.etcd37(), process.etcd37()], FAST)
    survivor, *others = cluster.members
    cluster.kill_all()
    survivor.flags += ("--auto-repair",)
    force(survivor).wait_ready()
    for member in others:
        member.start(wait=False)
    for member in others:
        member.wait_log("permanently removed")
        member.wait_exit(60)
    assert read(cluster, survivor, b"account") == b"amount=1000"


def test_a_majority_stops_for_a_survivor_that_it_has_removed_as_unreachable(form):
    cluster, _ = started(form, 3, (*FAST, "--auto-remove-after=2s"))
    site = list(cluster.members)
    survivor = cluster.join(process.kvorum())  # so that the others' flags do not have its address
    wait_voters(cluster, site[0], 4)
    survivor.kill()
    assert survivor.name not in wait_voters(cluster, site[0], 3)
    for member in site:  # stands for a partition
        member.pause()
    force(survivor).wait_ready()
    for member in site:
        member.resume()
    for member in site:
        assert f"{survivor.name} was started with --force-new-cluster" in wait_removed(member)


@pytest.mark.slow
def test_a_member_that_knows_of_a_survivor_at_a_new_address_does_not_vote(form):
    cluster, before = started(form)
    lost, second, third = cluster.members
    survivor = cluster.make(process.kvorum(), ["--name=m1"])
    cluster.gone.append(survivor)
    cluster.kill_all()
    mount(survivor, copy_of(lost))
    for member in (survivor, second, third):
        member.initial_cluster = lost.initial_cluster.replace(lost.peer_url, survivor.peer_url)
    force(survivor).wait_ready()
    cluster.client(survivor).member_update(before["m1"], survivor.peer_url)
    cluster.client(survivor).put(b"later", b"write")
    for member in (second, third, second):
        member.kill()
        member.start(wait=False).wait_log(f"which has removed {member.name}")

    survivor.kill()
    second.wait_log("Bring back the forced member")
    third.kill()
    third.start(wait=False).wait_log("the cluster has no quorum")
    survivor.start()
    for member in (second, third):
        wipe(member)
    for member in (second, third):
        assert read(cluster, member.start(), b"later") == b"write"
