"""Data directories that are moved, cloned, rolled back or mounted late."""

import pytest

from tests.support import process
from tests.system.repair.support import (
    FAST,
    JOIN,
    copy_of,
    doubt,
    has_set_aside,
    mount,
    read,
    started,
    wait_voters,
)

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_moved_members_keep_their_ids(form):
    cluster, before = started(form, flags=JOIN)
    for count in (1, 2, 3):
        for member in cluster.members[:count]:
            member.stop()
            mount(member, copy_of(member))
        cluster.restart_all()
        assert wait_voters(cluster, cluster.members[0], 3) == before
    assert read(cluster, cluster.members[2], b"account") == b"amount=1000"


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["start the third", "confirm the copies"])
def test_two_moved_members_keep_the_writes_that_the_third_lacks(form, remedy):
    cluster, before = started(form)
    *moved, stale = cluster.members
    stale.stop()
    wait_voters(cluster, moved[0], 3)
    cluster.client(moved[0]).put(b"later", b"write")
    cluster.kill_all()
    for member in moved:
        doubt(member)
        member.start(wait=False)
    for member in moved:
        line = member.wait_log("If the files of m1, m2 were copied")
        assert line.index("Bring back m3") < line.index("rm DATA_DIR") < line.index("--force-new")
        assert "which is m3" not in line
    if remedy == "start the third":
        stale.start()
    else:
        for member in moved:
            (member.data_dir / "member" / "identity").unlink()
    assert read(cluster, moved[1], b"later") == b"write"
    assert wait_voters(cluster, moved[0], 3) == before


@pytest.mark.slow
def test_old_copies_of_a_majority_get_the_writes_of_the_third_member(form):
    cluster, _ = started(form)
    *old, current = cluster.members
    cluster.kill_all()
    copies = [copy_of(member) for member in old]
    cluster.restart_all()
    cluster.client(current).put(b"later", b"write")
    cluster.wait_logged()
    current.stop()
    cluster.kill_all()
    for member, copy in zip(old, copies, strict=True):
        mount(member, copy)
        doubt(member)
        member.start(wait=False)
    old[0].wait_log("If the files of m1, m2 were copied")
    current.start()
    assert [read(cluster, member, b"later") for member in cluster.members] == [b"write"] * 3


@pytest.mark.slow
def test_waiting_members_notice_their_volumes(form):
    cluster, before = started(form)
    late = cluster.members[:2]
    cluster.kill_all()
    volumes = [one.data_dir.rename(one.data_dir.with_name(one.name)) for one in late]
    for member in cluster.members:
        member.start(wait=False)
    for member in late:
        member.wait_log("Bring back m1, m2: check that the volume is mounted")
    for member, volume in zip(late, volumes, strict=True):
        mount(member, volume)
    assert wait_voters(cluster, late[0], 3) == before


@pytest.mark.slow
def test_real_data_outlasts_an_empty_cluster_that_was_founded_in_its_place(form):
    cluster, before = started(form)
    cluster.kill_all()
    disks = [copy_of(member) for member in cluster.members]
    for member in cluster.members:
        member.data_dir.rename(member.data_dir.with_name(member.name))
    cluster.restart_all()
    assert read(cluster, cluster.members[0], b"account") is None
    for member, disk in zip(cluster.members, disks, strict=True):
        member.kill()
        mount(member, disk)
        member.start(wait=False)
        if member is cluster.members[0]:
            assert "continue with the remaining members" in member.wait_log("2 histories exist")
    assert wait_voters(cluster, cluster.members[0], 3) == before
    assert [read(cluster, member, b"account") for member in cluster.members] == [b"amount=1000"] * 3
    assert not has_set_aside(cluster)


def test_a_single_member_moves_to_another_address(form):
    cluster, _ = started(form, 1)
    original, moved = cluster.members[0], cluster.make(process.kvorum())
    cluster.gone.append(moved)
    original.stop()
    mount(moved, copy_of(original))
    doubt(moved)
    assert read(cluster, moved.start(), b"account") == b"amount=1000"


@pytest.mark.parametrize("is_among_etcd", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_copy_at_another_address_waits_for_member_update(form, is_among_etcd):
    if is_among_etcd:
        cluster, before = started(form, [process.etcd(), process.etcd(), process.kvorum()], FAST)
    else:
        cluster, before = started(form)
    first, _, original = cluster.members
    moved = cluster.make(process.kvorum(), ["--name=m3", "--election-timeout=1000", "--auto-repair"])
    cluster.gone.append(moved)
    original.stop()
    mount(moved, copy_of(original))
    doubt(moved)
    moved.initial_cluster = original.initial_cluster
    moved.start(wait=False).wait_log("it may be a clone")
    cluster.client(first).member_update(before["m3"], moved.peer_url)
    assert wait_voters(cluster, moved, 3) == before


@pytest.mark.slow
def test_the_forced_clone_of_a_drill_does_not_disturb_the_cluster(form):
    cluster, before = started(form)
    original, clone = cluster.members[2], cluster.make(process.kvorum(), ["--name=m3"])
    cluster.gone.append(clone)
    cluster.kill_all()  # stands for the isolated network of the drill
    mount(clone, copy_of(original))
    clone.initial_cluster, flags = original.initial_cluster, clone.flags
    clone.flags += ("--force-new-cluster",)
    clone.start()
    cluster.restart_all()
    clone.wait_log("2 histories exist")
    clone.kill()
    clone.flags = flags
    assert list(wait_voters(cluster, clone.start(), 1)) == ["m3"]
    assert [wait_voters(cluster, member, 3) for member in cluster.members] == [before] * 3
    assert not has_set_aside(cluster)
