"""``--auto-remove-after``."""

import shutil

import pytest

from tests.system.repair.support import FAST, REPAIR, read, started, voters, wait_removed, wait_voters

pytestmark = pytest.mark.long


def test_three_voters_stay_and_a_removed_member_returns(form):
    cluster, before = started(form, 4, (*FAST, "--auto-remove-after=2s"))
    leader, (first, second, _) = cluster.wait_leader(), cluster.followers()
    first.kill()
    assert first.name not in wait_voters(cluster, leader, 3)
    second.kill()
    leader.wait_log("the cluster keeps three voters")
    assert len(voters(cluster, leader)) == 3

    second.start()
    first.start(wait=False)
    after = wait_voters(cluster, leader, 4, without=[before[first.name]])
    assert after[second.name] == before[second.name]
    assert read(cluster, first, b"account") == b"amount=1000"


def test_a_member_that_an_operator_removed_stays_out_until_its_directory_is_emptied(form):
    cluster, before = started(form, 3, REPAIR)
    leader, member = cluster.wait_leader(), cluster.followers()[0]
    cluster.client(leader).member_remove(before[member.name])
    assert member.wait_exit(60) == 0
    assert f"Procedure rejoin-member for {member.name}" in wait_removed(member.start(wait=False))

    (member.data_dir / "member" / "snap" / "db").write_bytes(b"damaged")
    member.start(wait=False).wait_log("an operator has removed the member")
    assert len(voters(cluster, leader)) == 2

    member.kill()
    shutil.rmtree(member.data_dir)
    member.start()
    wait_voters(cluster, leader, 3)


def test_a_member_that_was_paused_until_its_removal_returns(form):
    cluster, before = started(form, 4, (*FAST, "--auto-remove-after=1s"))
    leader, member = cluster.wait_leader(), cluster.followers()[0]
    member.pause()
    wait_voters(cluster, leader, 3)
    member.resume()
    wait_voters(cluster, leader, 4, without=[before[member.name]])
    assert member.running


def test_a_member_that_learns_of_its_removal_while_it_waits_for_a_leader_returns(form):
    cluster, before = started(form, 4, (*FAST, "--auto-remove-after=1s"))
    leader, member = cluster.wait_leader(), cluster.followers()[0]
    member.kill()
    wait_voters(cluster, leader, 3)
    for other in cluster.live:
        other.pause()
    member.start(wait=False).wait_log("starting a new election")
    cluster.heal()
    member.wait_ready()
    wait_voters(cluster, leader, 4, without=[before[member.name]])
