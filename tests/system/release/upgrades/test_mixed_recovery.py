"""Disaster recovery and growth work in the middle of an upgrade, whichever release has which role."""

import json
from functools import partial
from urllib.request import urlopen

import pytest

from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.waiting import wait_until
from tests.system.cluster.conftest import form as form
from tests.system.release.upgrades.old_releases import (
    FIRST_WITH_HASHES,
    LAST_OF_0_1,
    LAST_RELEASE,
    LAST_THAT_FOLLOWS,
    release,
)
from tests.system.repair.support import (
    FAST,
    JOIN,
    REPAIR,
    copy_of,
    force,
    listing,
    read,
    started,
    wait_removed,
    wait_voters,
    wipe,
)
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.slow

FORCE = "ETCD_FORCE_NEW_CLUSTER"
CHART = (*JOIN, "--auto-repair=true", "--auto-remove-after=300s", "--initial-cluster-token=kvorum-peers")


@pytest.fixture(scope="module", params=[FIRST_WITH_HASHES, LAST_THAT_FOLLOWS, LAST_OF_0_1, LAST_RELEASE])
def old_release(request):
    return release(request.param)


@pytest.fixture(params=["m1 is upgraded", "the others are upgraded"])
def programs(request, old_release):
    """Return the program of the first member, and that of the others."""
    pair = process.kvorum(), old_release
    return pair if request.param == "m1 is upgraded" else pair[::-1]


def assert_all_have_the_data(cluster):
    assert {read(cluster, member, b"account") for member in cluster.members} == {b"amount=1000"}
    cluster.check_equal()


def advice_of(member):
    member.wait_log('"problem":"join"')
    with urlopen(f"{member.url}/self-repair", timeout=60) as response:
        return json.load(response).get("advice", "")


def test_the_runbook_with_self_repair(form, programs, doctor):
    """It is in docs/operating/recovery.md. The second survivor joins with an empty directory, too."""
    first, other = programs
    cluster, before = started(form, [first, other, other, other])
    survivor, second, *lost = cluster.members
    cluster.lead(survivor)  # so that no log is longer
    for member in lost:
        wipe(member)
    assert wait_finding(partial(doctor, at(second)), "survivor", "which is m1")["member"] == "m1"
    wait_until(lambda: all("which is m1" in advice_of(member) for member in cluster.live), "the same advice")

    survivor.stop()
    wipe(second)
    copy_of(survivor)
    survivor.env[FORCE] = "true"
    survivor.start()
    del survivor.env[FORCE]
    for member in (second, *lost):
        member.start(wait=False)
    after = wait_voters(cluster, survivor, 4, without=set(before.values()) - {before["m1"]})
    assert wait_voters(cluster, survivor.restart(), 4) == after
    assert_all_have_the_data(cluster)


@pytest.fixture(scope="module")
def following_release():
    """The last release whose members follow a survivor, or serve beside it if they have a quorum."""
    return release(LAST_THAT_FOLLOWS)


def force_beside_a_quorum(form, first, other):
    """Return a cluster whose first member was forced while it could not reach the two others."""
    cluster, _ = started(form, [first, other, other])
    survivor, *others = cluster.members
    survivor.stop()
    wait_voters(cluster, others[0], 3)
    for member in others:
        member.pause()
    force(survivor).wait_ready()
    cluster.client(survivor).put(b"later", b"write")
    for member in others:
        member.resume()
    return cluster


def test_a_survivor_that_is_not_upgraded_stops_upgraded_members(form, following_release):
    cluster = force_beside_a_quorum(form, following_release, process.kvorum())
    survivor, *others = cluster.members
    for member in others:
        assert "m1 was started with --force-new-cluster" in wait_removed(member)
    for member in others:
        wait_removed(member.start(wait=False))
        wipe(member)
        assert read(cluster, member.start(), b"later") == b"write"
    wait_voters(cluster, survivor, 3)


def test_an_old_quorum_serves_beside_the_survivor_until_it_is_upgraded(form, following_release):
    cluster = force_beside_a_quorum(form, process.kvorum(), following_release)
    for member in cluster.members:
        member.wait_log("2 histories exist")
    assert [read(cluster, member, b"later") for member in cluster.members] == [b"write", None, None]
    for member in cluster.members[1:]:
        member.stop()
        member.program = process.kvorum()
        wait_removed(member.start(wait=False))


def test_an_upgraded_survivor_refuses_an_old_member_until_its_directory_is_empty(form, following_release):
    cluster, before = started(form, [process.kvorum(), following_release])
    survivor, second = cluster.members
    cluster.kill_all()
    force(survivor).wait_ready()
    assert "move its data directory away" in second.start(wait=False).wait_log("was forced without m2")
    assert not (second.data_dir / "set-aside").exists()
    wipe(second)
    wait_voters(cluster, second.start(), 2, without=[before["m2"]])
    assert_all_have_the_data(cluster)


def test_the_runbook_without_self_repair(form, programs):
    first, other = programs
    cluster, _ = started(form, [first, other, other], FAST)
    survivor, *lost = cluster.members
    for member in lost:
        wipe(member)
    del cluster.members[1:]
    survivor.stop()
    survivor.env[FORCE] = "true"
    assert list(wait_voters(cluster, survivor.start(), 1)) == ["m1"]
    for _ in lost:
        cluster.promote(cluster.id_of(cluster.join(other, learner=True)))
    wait_voters(cluster, survivor, 3)
    assert_all_have_the_data(cluster)


def test_the_forced_start_of_the_chart(form, programs):
    """As in docs/operating/helm.md, the empty members already wait. The annotation is then forgotten."""
    first, other = programs
    cluster, before = started(form, [first, other, other], CHART)
    survivor, *lost = cluster.members
    for member in lost:
        wipe(member)
    for member in lost:
        member.start(wait=False)
    for member in lost:
        member.wait_log("the best survivor, which is m1")
    survivor.env[FORCE] = "true"
    after = wait_voters(cluster, survivor.restart(), 3, without=[before["m2"], before["m3"]])
    survivor.program = other  # which must understand the record of the forced start
    survivor.restart().wait_log("ignored --force-new-cluster")
    assert wait_voters(cluster, survivor, 3) == after
    assert_all_have_the_data(cluster)


@pytest.mark.parametrize("flags", [(), ("--auto-promote-learners=false",)], ids=["default", "no promotions"])
def test_a_wiped_voter_is_promoted_by_a_leader_of_the_other_release(form, programs, flags):
    first, other = programs
    cluster, before = started(form, [first, other, other], (*REPAIR, *flags))
    wipe(cluster.members[0])
    wait_voters(cluster, cluster.members[0].start(), 3, without=[before["m1"]])
    assert_all_have_the_data(cluster)


def test_new_members_join_and_become_voters(form, programs):
    first, other = programs
    cluster, _ = started(form, [first], JOIN)
    cluster.members += [cluster.make(other), cluster.make(other)]
    for member in cluster.members[1:]:
        member.initial_cluster = listing(cluster.members)
        member.start(wait=False)
    wait_voters(cluster, cluster.members[0], 3)
    assert_all_have_the_data(cluster)
