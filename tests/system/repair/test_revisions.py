"""No restore or forced start uses a revision again, however often the cluster goes back."""

import json
import shutil

import pytest

from tests.features.archive.support import wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.streams import WatchCall
from tests.support.process import Member
from tests.system.operating.support import ask
from tests.system.repair.support import FAST, copy_of, force, started, wipe
from tests.system.repair.test_mounts import probe
from tests.system.upgrades.old_releases import LAST_RELEASE, release
from tests.tools.utl.conftest import kvorumutl as kvorumutl
from tests.tools.utl.test_backup import flags_of, not_started

pytestmark = pytest.mark.long
slow = pytest.mark.slow


def write(member):
    with Client(member.endpoint) as client:
        return client.put(b"colour", b"old").header.revision


def write_after(member, seen):
    """Write a key, and check that a client that has seen a revision notices the cluster's way back."""
    with Client(member.endpoint) as client, WatchCall(client) as watch:
        revision = client.put(b"colour", b"new").header.revision
        assert seen < revision < 10**14
        watch.create(b"colour", start_revision=seen + 1)
        assert watch.take().compact_revision > seen
    return revision


def v2_index(member):
    return ask(member, "/v2/keys/colour", b"value=new", "PUT")["node"]["modifiedIndex"]


def test_three_hosts_restore_again_and_again_with_one_command(form, kvorumutl, tmp_path):
    cluster, _ = started(form, flags=FAST)
    first, second, late = cluster.members
    seen, index = write(first), v2_index(first)
    Etcdctl(first.endpoint).run("snapshot", "save", str(tmp_path / "old"))
    for backup in ("old", "restored", "restored", "old"):
        for member in cluster.members:
            wipe(member)
        for member in (first, second):
            assert kvorumutl("snapshot", "restore", tmp_path / backup, *flags_of(member)).status == 0
            member.start(wait=False)
        first.wait_ready()
        seen = write_after(first, seen)
        assert index < (index := v2_index(first))
        if not (tmp_path / "restored").exists():
            Etcdctl(first.endpoint).run("snapshot", "save", str(tmp_path / "restored"))
        assert kvorumutl("snapshot", "restore", tmp_path / backup, *flags_of(late)).status == 0
        late.start()
        assert cluster.check_equal() == seen, "the late host skips nothing"
        assert ask(late, "/v2/keys/colour?quorum=true")["node"]["modifiedIndex"] == index
    late.wait_log("skipped revisions")  # from the log, so it has needed no snapshot
    first.restart()
    assert cluster.check_equal() == seen


def test_a_survivor_that_has_lagged_is_forced_twice_from_one_copy(form):
    cluster, _ = started(form, flags=FAST)
    survivor, *lost = cluster.members
    cluster.lead(lost[0])
    v2_index(survivor)
    survivor.stop()
    copy = copy_of(survivor)
    for _ in range(5):
        seen, index = write(lost[0]), v2_index(lost[0])
    for member in lost:
        wipe(member)
    for _ in range(2):
        force(survivor).wait_ready()
        seen = write_after(survivor, seen)
        assert (
            json.loads(probe(survivor, f"/v2/keys/colour?wait=true&waitIndex={index}")[1])["errorCode"] == 401
        )
        assert index < (index := v2_index(survivor))
        seen += 1
        assert write(survivor.restart()) == seen, "a restart skips nothing"
        wipe(survivor)
        shutil.copytree(copy, survivor.data_dir)


@pytest.mark.parametrize("program", [process.etcd37, pytest.param(lambda: release(LAST_RELEASE), marks=slow)])
@pytest.mark.parametrize("failpoints", ["", pytest.param("snap_before_write=kill", marks=slow)])
def test_members_that_cannot_skip_join_a_forced_survivor(form, program, failpoints):
    cluster, _ = started(form, 2, FAST)
    survivor = cluster.members[0]
    wipe(cluster.members.pop())
    survivor.stop()
    if failpoints:
        survivor.flags += ("--force-new-cluster",)
        survivor.start(wait=False, failpoints=failpoints).wait_exit()
    force(survivor).wait_ready()
    seen = write_after(survivor, 2)
    cluster.join(program())
    assert cluster.check_equal() == seen


@slow
def test_the_last_release_does_not_serve_with_members_that_skip(kvorum, kvorumutl, tmp_path):
    Etcdctl(kvorum.endpoint).run("snapshot", "save", str(tmp_path / "backup"))
    with not_started(tmp_path, process.kvorum(), release(LAST_RELEASE)) as members:
        for member in members:
            assert kvorumutl("snapshot", "restore", tmp_path / "backup", *flags_of(member)).status == 0
            member.flags = FAST
            member.start(wait=False)
        for member in members:
            member.wait_log("2 histories exist")


@slow
def test_a_restored_directory_reuses_no_revision_in_other_hands(kvorum, kvorumutl, tmp_path):
    Etcdctl(kvorum.endpoint).run("snapshot", "save", str(tmp_path / "backup"))
    seen = write(kvorum)
    with not_started(tmp_path, release(LAST_RELEASE)) as (member,):
        assert kvorumutl("snapshot", "restore", tmp_path / "backup", *flags_of(member)).status == 0
        convert = ("convert", "--to-etcd", "--data-dir", member.data_dir)
        for place in ((), ("--out", tmp_path / "out")):
            assert "start Kvorum on it first" in kvorumutl(*convert, *place).stderr
        write_after(member.start(), seen)
        member.stop()
        member.program = process.kvorum()
        member.start().stop()
        assert kvorumutl(*convert).status == 0


@slow
def test_a_copied_directory_skips_at_each_first_start(kvorum, kvorumutl, tmp_path):
    seen = write(kvorum)
    assert kvorumutl("backup", "--data-dir", kvorum.data_dir, "--backup-dir", tmp_path / "copy").status == 0
    for name in ("one", "two"):
        with Member(process.kvorum(), shutil.copytree(tmp_path / "copy", tmp_path / name)) as member:
            seen = write_after(member, seen)


@slow
def test_a_repair_without_the_peers_skips_although_it_loses_nothing(form, kvorumutl, tmp_path):
    cluster, _ = started(form, 2, FAST)
    seen = write(cluster.members[0])
    cluster.kill_all()
    (cluster.members[0].data_dir / "member/snap/db").unlink()
    words = ("repair", cluster.members[0].data_dir, "--out", tmp_path / "out", "--force-new-cluster", "--yes")
    assert kvorumutl(*words).status == 0
    with Member(process.kvorum(), tmp_path / "out") as member:
        write_after(member, seen + 10)


@slow
def test_an_archive_continues_across_a_forced_start(kvorumutl, tmp_path):
    archive = tmp_path / "archive"
    flags = (f"--archive-url={archive.as_uri()}", "--archive-max-lag=200ms")
    with Member(process.kvorum(), tmp_path / "data", flags=flags) as member:
        before = write(member)
        wait_archived(archive, before)
        member.stop()
        force(member).wait_ready()
        after = write_after(member, before)
        wait_archived(archive, after)

    def restore(revision):
        file = tmp_path / str(revision)
        return kvorumutl(
            "archive", "restore", archive, f"--to-revision={revision}", f"--snapshot-file={file}"
        )

    assert (restore(before).status, restore(after).status) == (0, 0)
    assert f"a forced start went from {before} to {after - 1}" in restore(before + 1).stderr
