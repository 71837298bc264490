"""``--auto-repair``: damaged files and old copies."""

import asyncio
import shutil

import pytest

from kvorum.embed import LoopMember
from tests.support import process
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    FAST,
    JOIN,
    REPAIR,
    flip,
    meet_damage,
    read,
    started,
    voters,
    wait_replaced,
    wait_voters,
)

pytestmark = pytest.mark.long


def copies(member):
    return sorted(path.parent.name for path in member.data_dir.glob("set-aside/*/member"))


@pytest.mark.slow
def test_a_disk_that_fails_again_and_again_ends_in_an_alert(form):
    cluster, ids = started(form)
    member = cluster.members[2]
    for _ in range(3):
        member.stop()
        flip(member)
        member.start()
        ids = wait_replaced(cluster, member, ids)
    assert copies(member) == ["2", "3"]

    member.stop()
    flip(member)
    assert "repaired 3 times" in member.start(wait=False).wait_log('"problem":"repair-limit"')
    assert voters(cluster, cluster.members[0]) == ids
    (member.data_dir / "set-aside" / "repairs").unlink()
    wait_replaced(cluster, member, ids)


@pytest.mark.slow
def test_two_running_members_repair_one_after_the_other(form):
    cluster, before = started(form)
    damaged = [cluster.wait_leader(), cluster.followers()[0]]
    healthy = next(one for one in cluster.members if one not in damaged)
    pids = [member.pid for member in damaged]
    for member in damaged:
        flip(member)
    for member in damaged:
        meet_damage(cluster, member)
    after = wait_voters(cluster, healthy, 3, without=[before[one.name] for one in damaged])

    assert after[healthy.name] == before[healthy.name]
    assert [read(cluster, member, b"account") for member in damaged] == [b"amount=1000"] * 2
    assert [member.pid for member in damaged if member.running] == pids
    ids = set(before.values())
    for record in healthy.log_records():
        if record["msg"] == "removed member":
            ids.discard(int(record["removed-remote-peer-id"], 16))
            assert len(ids) == 2
        elif record["msg"] == "promote member":
            ids.add(int(record["promoted-member-id"], 16))


def test_no_voter_is_given_up_without_a_good_copy(form):
    cluster, before = started(form)
    for member in cluster.members:
        flip(member)
    meet_damage(cluster, cluster.followers()[0])
    wait_until(lambda: "no other voter is healthy" in cluster.tails(200), "the end of the search", 90)
    assert wait_voters(cluster, cluster.members[0], 3) == before


def test_a_damaged_member_keeps_voting_while_the_cluster_needs_it(form):
    cluster, before = started(form)
    damaged, absent = cluster.followers()
    absent.kill()
    flip(damaged)
    meet_damage(cluster, damaged)
    damaged.wait_log("would lose its quorum")
    cluster.client(cluster.wait_leader()).put(b"still", b"works")
    absent.start()
    wait_replaced(cluster, damaged, before)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["after_admission", "before_set_aside", "after_set_aside"])
def test_a_repair_continues_after_a_kill(form, tmp_path, step):
    cluster, before = started(form)
    member = cluster.members[2]
    member.stop()
    (member.data_dir / "member" / "wal").rename(tmp_path / "wal")
    member.flags += (f"--wal-dir={tmp_path / 'wal'}",)
    flip(member)
    assert member.start(wait=False, failpoints=f"repair_{step}=kill").wait_exit(60) == -9
    member.start()
    wait_replaced(cluster, member, before)
    assert copies(member) == ["1"]
    assert list(tmp_path.glob("wal/set-aside/1/*.wal"))


def old_copy(cluster, member, tmp_path):
    """Put back a member's directory as it was before a write that it has acknowledged."""
    member.stop()
    shutil.copytree(member.data_dir, tmp_path / member.name)
    member.start()
    cluster.client(member).put(b"later", b"write")
    cluster.wait_level()
    member.stop()
    shutil.rmtree(member.data_dir)
    shutil.copytree(tmp_path / member.name, member.data_dir)


@pytest.mark.slow
def test_the_leader_notices_a_rolled_back_volume(form, tmp_path):
    cluster, before = started(form)
    member = cluster.followers()[0]
    old_copy(cluster, member, tmp_path)
    (member.data_dir / "member" / "identity").unlink()  # a snapshot of a volume is no copy of files
    member.start(wait=False).wait_log("has lost a part of its log")
    wait_replaced(cluster, member, before)


@pytest.mark.slow
def test_without_auto_repair_an_old_copy_waits_with_the_remedy(form, tmp_path):
    cluster, before = started(form, flags=JOIN)
    member = cluster.followers()[0]
    old_copy(cluster, member, tmp_path)
    assert "replace-member" in member.start(wait=False).wait_log('"problem":"lost-log"')
    assert voters(cluster, next(one for one in cluster.members if one is not member)) == before


@pytest.mark.slow
def test_a_damaged_majority_keeps_its_files(form):
    cluster, _ = started(form)
    for member in cluster.members:
        member.stop()
        flip(member)
    for member in cluster.members:
        member.start(wait=False)
    for member in cluster.members:
        member.wait_log("The member waits to join its cluster")
    wait_until(lambda: "no member has usable data" in "".join(member.log_lines), "the advice", 60)
    assert [copies(member) for member in cluster.members] == [[], [], []]


def test_a_member_without_peers_names_kvorumutl_repair(form):
    cluster, _ = started(form, 1)
    member = cluster.members[0]
    member.stop()
    flip(member)
    assert member.start(wait=False).wait_exit(60) == 1
    assert "kvorumutl repair" in member.wait_log("failed to start")


def test_a_member_that_cannot_move_its_files_changes_no_membership(form, tmp_path):
    cluster, before = started(form)
    member = cluster.members[2]
    member.stop()
    (member.data_dir / "member" / "wal").rename(tmp_path / "fast-disk")
    (member.data_dir / "member" / "wal").symlink_to(tmp_path / "fast-disk")
    flip(member)
    assert member.start(wait=False).wait_exit(60) == 1
    member.wait_log("is a mount point or a link")
    assert wait_voters(cluster, cluster.members[0], 3) == before


def test_a_wrong_wal_dir_causes_no_repair(form, tmp_path):
    cluster, before = started(form)
    first, neighbour, member = cluster.members
    flags = member.flags
    member.stop()
    member.flags = (*flags, f"--wal-dir={tmp_path / 'typo'}")
    assert member.start(wait=False).wait_exit(60) == 1

    shutil.rmtree(member.data_dir)
    member.flags = (*flags, f"--wal-dir={neighbour.data_dir / 'member' / 'wal'}")
    assert member.start(wait=False).wait_exit(60) == 1
    member.wait_log("held by another process")
    assert wait_voters(cluster, first, 3) == before


@pytest.mark.slow
def test_a_member_whose_directory_is_deleted_while_it_runs_returns(form):
    cluster, before = started(form)
    member = cluster.followers()[0]
    member.pause()  # so that it creates no file meanwhile
    shutil.rmtree(member.data_dir)
    member.resume()
    wait_replaced(cluster, member, before)


@pytest.mark.slow
def test_a_member_in_the_loop_of_a_program_repairs_itself(form, tmp_path):
    cluster, _ = started(form, 1)
    first, inner = cluster.members[0], cluster.make(process.kvorum())
    inner.initial_cluster = f"{first.initial_cluster},m2={inner.peer_url}"
    given = [flag[2:].partition("=") for flag in inner.command() if flag.startswith("--")]
    flags = {name: value or "true" for name, _, value in given}
    del flags["name"], flags["data-dir"]

    async def scenario():
        async with LoopMember(flags, data_dir=inner.data_dir, name="m2") as member:
            failure = asyncio.ensure_future(member.failure())
            before = await asyncio.to_thread(wait_voters, cluster, first, 2)
            await asyncio.to_thread(flip, inner)
            await asyncio.to_thread(meet_damage, cluster, inner)
            await asyncio.to_thread(wait_replaced, cluster, inner, before)
            assert not failure.done()
            failure.cancel()

    asyncio.run(scenario())


@pytest.mark.slow
def test_both_remedies_for_a_cluster_help_a_member_that_has_only_snap_files(form):
    cluster, ids = started(form, flags=(*REPAIR, "--snapshot-count=3"))
    member, client = cluster.members[2], cluster.client(cluster.members[0])

    def check_refuses():
        wait_until(lambda: list(member.data_dir.glob("member/snap/*.snap")), "it has a snapshot")
        member.stop()
        for path in list(member.data_dir.glob("member/**/*")):
            if path.is_file() and path.suffix != ".snap":
                path.unlink()
        member.flags = (*JOIN, "--snapshot-count=3")
        member.start(wait=False).wait_log("--auto-repair, or replace it. Procedure replace-member")
        assert member.wait_exit() == 1

    check_refuses()
    member.flags += ("--auto-repair",)
    ids = wait_replaced(cluster, member.start(), ids)
    assert list(member.data_dir.glob("set-aside/1/member/snap/*.snap"))

    check_refuses()
    wait_voters(cluster, cluster.members[0], 3)
    client.member_remove(ids[member.name])
    shutil.rmtree(member.data_dir)
    wait_voters(cluster, cluster.members[0], 2)
    client.member_add(member.peer_url)
    member.flags, member.initial_cluster_state = FAST, "existing"
    wait_replaced(cluster, member.start(), ids)
