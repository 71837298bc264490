"""``--auto-join``: blank members."""

import sys

import pytest

from kvorum.cluster.request_ids import is_self_chosen
from kvorum.features.archive.precautions import timelines_in
from kvorum.features.archive.stores import open_store
from tests.support import process
from tests.support.clients.load import Load
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    FAST,
    JOIN,
    REPAIR,
    listing,
    read,
    started,
    voters,
    wait_replaced,
    wait_voters,
    wipe,
)

pytestmark = pytest.mark.long


def add(cluster, flags=()):
    member = cluster.make(process.kvorum(), flags)
    cluster.members.append(member)
    member.initial_cluster = listing(cluster.members)
    return member


@pytest.fixture
def unformed(tmp_path):
    cluster = Cluster(tmp_path, JOIN)
    yield cluster
    sys.stderr.write(cluster.tails())
    cluster.close()


def test_a_wiped_leader_returns_under_a_new_id_while_the_load_continues(form):
    cluster, before = started(form, flags=JOIN)
    load, leader = Load(cluster, seed=1), cluster.wait_leader()
    with load.running():
        load.wait_acknowledged(20)
        wipe(leader)
        leader.start()
        after = wait_replaced(cluster, leader, before)
        load.wait_acknowledged(20)
    assert [name for name in before if before[name] != after[name]] == [leader.name]
    load.check()


def test_founders_wait_for_all_listed_members_and_say_so(unformed):
    members = [add(unformed) for _ in range(3)]
    for member in members:
        member.initial_cluster = listing(members)
    for member in members[:2]:
        member.start(wait=False)
    for member in members[:2]:
        member.wait_log(f"{members[2].peer_url} does not respond")
        assert not (member.data_dir / "member").exists()
    members[2].start()
    wait_voters(unformed, members[2], 3)


@pytest.mark.slow
def test_a_cluster_grows_and_its_first_member_founds_no_second_one(unformed):
    first = add(unformed).start()
    unformed.client(first).put(b"account", b"amount=1000")
    for member in [add(unformed), add(unformed)]:
        member.start(wait=False)
    before = wait_voters(unformed, first, 3)

    wipe(first)
    assert first.initial_cluster == f"m1={first.peer_url}"
    first.flags += ("--election-timeout=3000",)  # it listens for so long, also on a busy machine
    first.start(wait=False)
    wait_replaced(unformed, first, before)


@pytest.mark.slow
def test_a_twin_takes_the_place_of_a_member_only_after_its_removal(form):
    cluster, before = started(form, flags=JOIN)
    first, second, original = cluster.members
    twin = cluster.make(process.kvorum(), ["--name=m3"])
    cluster.gone.append(twin)
    twin.initial_cluster = f"{listing([first, second])},m3={twin.peer_url}"
    twin.start(wait=False)
    assert "member remove" in twin.wait_log("the cluster lists m3")
    assert voters(cluster, first) == before

    cluster.remove(original, through=first)
    wait_voters(cluster, first, 3, without=[before["m3"]])
    assert read(cluster, twin, b"account") == b"amount=1000"
    assert original.wait_exit(60) == 0
    assert (original.data_dir / "member" / "snap" / "db").exists()


def test_a_replacement_with_a_new_name_joins_two_of_three(form):
    flags = (*REPAIR, "--strict-reconfig-check=true", "--auto-remove-after=5s")
    cluster, before = started(form, flags=flags)
    cluster.gone.append(cluster.members.pop())
    cluster.gone[0].kill()
    new = add(cluster).start()
    assert sorted(wait_voters(cluster, new, 3, without=[before["m3"]])) == ["m1", "m2", "m4"]


def test_a_voter_returns_as_a_voter_whatever_its_flags_say(form):
    cluster, before = started(form, flags=(*JOIN, "--auto-promote-learners=false"))
    member = cluster.members[2]
    wipe(member)
    wait_replaced(cluster, member.start(), before)


def test_a_member_with_another_token_is_not_admitted(form):
    cluster, before = started(form, 1, JOIN)
    add(cluster, ["--initial-cluster-token=staging"]).start(wait=False).wait_log("token is different")
    assert voters(cluster, cluster.members[0]) == before


def test_a_cluster_without_the_flags_admits_no_member(form):
    cluster, before = started(form, 1, FAST)
    add(cluster, ["--auto-join"]).start(wait=False).wait_log("one of the flags --auto-join")
    assert voters(cluster, cluster.members[0]) == before


def test_member_add_still_gives_a_second_member_its_id(form):
    cluster, _ = started(form, 1, JOIN)
    second = cluster.announce(process.kvorum())
    announced = cluster.id_of(second)
    second.start()
    assert voters(cluster, second)["m2"] == announced


@pytest.mark.slow
def test_after_the_loss_of_a_majority_one_forced_start_is_enough(form):
    cluster, before = started(form, flags=JOIN)
    survivor, *lost = cluster.members
    for member in lost:
        wipe(member)
    for member in lost:
        member.start(wait=False)
    assert "once with --force-new-cluster" in lost[0].wait_log("the best survivor, which is m1")
    assert not (lost[0].data_dir / "member").exists()

    survivor.stop()
    survivor.flags += ("--force-new-cluster",)
    survivor.start()
    after = wait_voters(cluster, survivor, 3, without=[before["m2"], before["m3"]])
    assert read(cluster, lost[1], b"account") == b"amount=1000"

    cluster.kill_all()
    survivor.start(wait=False).wait_log("ignored --force-new-cluster")
    cluster.restart_all()
    assert wait_voters(cluster, survivor, 3) == after


def test_a_first_start_beside_etcd_works(unformed):
    waiting = [unformed.make(process.kvorum(), ["--auto-repair"]) for _ in range(2)]
    etcd = unformed.make(process.etcd37())
    etcd.flags = FAST
    unformed.members += [*waiting, etcd]
    for member in unformed.members:
        member.initial_cluster = listing(unformed.members)
    unformed.restart_all()
    wait_voters(unformed, etcd, 3)


def test_a_volume_from_before_a_new_founding_stops_no_member(unformed):
    first = add(unformed, ["--auto-repair"]).start()
    second = add(unformed, ["--auto-repair"]).start()
    wait_voters(unformed, first, 2)
    for _ in range(20):
        unformed.client(first).put(b"old", b"data")
    second.kill()
    wipe(first)
    first.start()
    before = wait_voters(unformed, first, 1)
    second.start(wait=False).wait_log("2 histories exist")
    assert wait_voters(unformed, first, 1) == before


def test_a_volume_from_before_a_restore_with_the_same_ids_waits(unformed):
    unformed.flags = FAST
    unformed.form([process.kvorum()])
    first = unformed.members[0]
    second = unformed.join(process.kvorum(), ["--auto-repair"])
    second.kill()
    wipe(first)
    first.start()  # without the flags, the IDs follow from the peer URL
    second.start(wait=False).wait_log("2 histories exist")
    assert list(wait_voters(unformed, first, 1)) == ["m1"]


@pytest.mark.slow
def test_a_learner_that_an_operator_has_added_stays_one(unformed):
    first = add(unformed, ["--max-learners=2"]).start()
    learner = unformed.join(process.kvorum(), ["--max-learners=2"], learner=True)
    add(unformed, ["--max-learners=2"]).start()

    def roles():
        members = unformed.client(first).member_list().members
        return {one.name: one.isLearner for one in members} == {"m1": False, "m2": True, "m3": False}

    wait_until(roles, "only the member that joined by itself votes", 60)
    assert unformed.client(learner).status().isLearner

    old_id = unformed.id_of(learner)
    wipe(learner)
    learner.start()
    assert unformed.id_of(learner) != old_id
    assert not is_self_chosen(unformed.id_of(learner)), "it would ask for its promotion"
    assert roles()


def test_no_empty_cluster_begins_beside_an_archive_with_history(unformed, tmp_path):
    archive = tmp_path / "archive"
    member = add(unformed, [f"--archive-url={archive}"]).start()
    unformed.client(member).put(b"account", b"amount=1000")
    wait_until(lambda: timelines_in(open_store(str(archive))) or None, "a snapshot")
    wipe(member)
    assert "kvorumutl archive restore" in member.start(wait=False).wait_log("has the timeline")
    assert not (member.data_dir / "member").exists()


@pytest.mark.parametrize("folder", ["share/archive", "share"])
def test_no_empty_cluster_begins_before_the_disk_of_the_archive_is_mounted(unformed, tmp_path, folder):
    (tmp_path / "share").symlink_to("/proc")  # a mount point in which not even root may write
    member = add(unformed, [f"--archive-url={tmp_path}/{folder}"])
    member.start(wait=False).wait_log("the archive may have the cluster's data")
    assert not (member.data_dir / "member").exists()
    (tmp_path / "share").unlink()
    (tmp_path / "share").mkdir()
    member.wait_ready()


@pytest.mark.slow
def test_a_member_joins_beside_a_leader_of_etcd(unformed):
    cluster = unformed
    cluster.flags = FAST
    cluster.form([process.etcd37()])
    etcd = cluster.members[0]
    cluster.client(etcd).put(b"account", b"amount=1000")
    cluster.join(process.kvorum(), ["--auto-join"])
    third = add(cluster, ["--auto-join"]).start()
    before = wait_voters(cluster, etcd, 3)
    cluster.lead(etcd)
    wipe(third)
    third.start(wait=False)
    wait_replaced(cluster, third, before)
    etcd.restart()
    cluster.check_equal()
