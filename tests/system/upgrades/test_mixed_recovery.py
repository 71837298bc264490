"""Disaster recovery and growth work in the middle of an upgrade, whichever release has which role."""

import json
from functools import partial
from urllib.request import urlopen

import pytest

from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.fixtures.clusters import form as form
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    FAST,
    JOIN,
    REPAIR,
    copy_of,
    listing,
    read,
    started,
    wait_voters,
    wipe,
)
from tests.system.upgrades.old_releases import LAST_RELEASE, release
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.slow

FORCE = "ETCD_FORCE_NEW_CLUSTER"
CHART = (*JOIN, "--auto-repair=true", "--auto-remove-after=300s", "--initial-cluster-token=kvorum-peers")


@pytest.fixture(params=["m1 is upgraded", "the others are upgraded"])
def programs(request):
    """Return the program of the first member, and that of the others."""
    pair = process.kvorum(), release(LAST_RELEASE)
    return pair if request.param == "m1 is upgraded" else pair[::-1]


def assert_all_have_the_data(cluster):
    assert {read(cluster, member, b"account") for member in cluster.members} == {b"amount=1000"}
    # At the revision of a skip, the member that has compacted there responds with that compaction's hash.
    cluster.client(cluster.members[0]).put(b"later", b"")
    cluster.check_equal()


def advice_of(member):
    member.wait_log('"problem":"join"')
    with urlopen(f"{member.url}/self-repair", timeout=60) as response:
        return json.load(response).get("advice", "")


def test_the_runbook_with_self_repair(form, programs, doctor):
    """It is in docs/operating/procedures.md. The second survivor joins with an empty directory, too."""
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
