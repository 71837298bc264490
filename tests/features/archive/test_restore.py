"""``kvorumutl archive`` on copies of one archive, also damaged ones."""

import hashlib
import json
import shutil
import stat
import subprocess
from datetime import datetime, timedelta, timezone
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvorum.base.utc import time_text
from kvorum.client import Client as UserClient
from kvorum.features.archive.catalogue import read_timelines
from tests.features.archive.support import archiving, contents, restore_member, restored_hash, wait_archived
from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LAST = 7


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Snapshots at the revisions 1 and 4, and a file for each revision. A compaction and users follow 6."""
    root = tmp_path_factory.mktemp("archived")
    folder, hashes = root / "archive", {}
    member = Member(process.kvorum(), root / "member", flags=archiving(folder, "--bcrypt-cost=4"))
    with member, Client(member.endpoint) as client:
        usual = member.flags
        wait_archived(folder, 1)
        v2_set(member, "/colour", value="green")
        for revision in range(2, LAST + 1):
            if revision == LAST:
                client.compact(5, physical=True)
                Etcdctl(member.endpoint).run("user", "add", "ada:secret")
                compacted = client.hash_kv().hash
            client.put(b"key%d" % (revision % 2), b"%d" % revision)
            hashes[revision] = client.hash_kv().hash
            wait_archived(folder, revision)
            if revision == 4:
                member.flags = (*usual, "--archive-snapshot-interval=1ms")
                member.restart()
                wait_until(lambda: len(wait_archived(folder, 4).snapshots) > 1)
                member.flags = usual
                member.restart()
    return SimpleNamespace(folder=folder, hashes=hashes, at_end={**hashes, LAST - 1: compacted})


@pytest.fixture
def archive(original, tmp_path, kvorumutl):
    folder = shutil.copytree(original.folder, tmp_path / "archive")
    (timeline,) = read_timelines(str(folder))
    new = tmp_path / "new"

    def restores(revision, *target):
        shutil.rmtree(new, ignore_errors=True)
        hashes = original.at_end if "--to-revision" in target else original.hashes
        return restored_hash(kvorumutl, folder, new, *target) == (revision, hashes[revision])

    def refusal(*target):
        shutil.rmtree(new, ignore_errors=True)
        done = kvorumutl("archive", "restore", folder, "--data-dir", new, *target)
        assert done.status
        assert not contents(new)
        return done.stderr

    def first_with(revision):
        return next(each for each in timeline.changes if each.end.revision == revision)

    def path(name):
        return folder / timeline.files.name / name

    return SimpleNamespace(**locals())


def flip_a_bit(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


@pytest.mark.slow
def test_each_revision_and_each_time_is_restored(archive):
    for revision in range(2, LAST + 1):
        time_ms = archive.first_with(revision).end.time_ms
        assert archive.restores(revision, "--to-revision", str(revision))
        assert archive.restores(revision, "--to-time", time_text(time_ms))
    in_india = datetime.fromtimestamp(
        archive.first_with(4).end.time_ms / 1000, timezone(timedelta(hours=5.5))
    )
    assert archive.restores(3, "--to-time", str(in_india - timedelta(milliseconds=1)))


def test_a_time_within_the_millisecond_of_a_change_does_not_select_it(archive):
    """The change may have followed that time. The whole millisecond, as lists print it, selects it."""
    listed = time_text(archive.first_with(3).end.time_ms)
    assert archive.restores(2, "--to-time", listed.replace("Z", "001Z"))
    assert archive.restores(3, "--to-time", listed.replace("Z", "000Z"))


@pytest.mark.parametrize(("revision", "flag"), [(3, "--to-revision"), (6, "--to-time")])
def test_a_restore_of_several_members_prints_the_target_for_the_others(
    archive, kvorumutl, tmp_path, revision, flag
):
    """The last state of revision 6 has a later compaction and a user, so only a time selects its first."""
    cluster = "--name=default", "--initial-cluster=default=http://localhost:2380,b=http://localhost:2381"
    moment = time_text(archive.first_with(revision).end.time_ms)
    first = kvorumutl(
        "archive", "restore", archive.folder, *cluster, "--data-dir", tmp_path / "a", "--to-time", moment
    )
    assert f"selected: revision {revision}, recorded at {moment} (" in first.stderr
    advice = first.stderr.partition("on the other hosts, give ")[2].split()[:2]
    assert advice[0] == flag
    assert restored_hash(kvorumutl, archive.folder, tmp_path / "b", *advice) == (
        revision,
        archive.original.hashes[revision],
    )


@pytest.mark.parametrize(
    ("target", "text"),
    [
        (["--to-revision", "8"], "its last change is revision 7"),
        (["--to-revision", "0"], "at least 1"),
        (["--to-time", "2999-01-01T00:00:00Z"], "future"),
        (["--to-time", "now"], "its last change is revision 7"),
        (["--to-time", "1970-01-01 00:00 UTC"], "the first moment after it is revision 1"),
        (["--to-time", "03/04/2026 10:15"], "--to-time"),
        (["--to-time", ""], "--to-time"),
        (["--to-time", "2026-12-29T10:15:00Z", "--to-revision", "3"], "either"),
    ],
)
def test_a_restore_never_gives_another_moment(archive, target, text):
    assert text in archive.refusal(*target)


def test_a_restore_overwrites_nothing(archive, kvorumutl, tmp_path):
    (tmp_path / "used").mkdir()
    (tmp_path / "used" / "file").write_text("mine")
    assert (
        "not empty" in kvorumutl("archive", "restore", archive.folder, "--data-dir", tmp_path / "used").stderr
    )
    done = kvorumutl("archive", "restore", archive.folder, "--snapshot-file", tmp_path / "used" / "file")
    assert "exists" in done.stderr
    assert list(contents(tmp_path / "used").values()) == [b"mine"]


def test_a_member_has_users_and_v2_keys_and_a_bumped_revision(archive, kvorumutl, tmp_path):
    member = Member(process.kvorum(), tmp_path / "restored")
    restore_member(kvorumutl, archive.folder, member, "--bump-revision", "1000", "--mark-compacted")
    with member, UserClient(member.url) as client:
        assert client.put("key", "").revision == LAST + 1001
        assert Etcdctl(member.endpoint).run("user", "list").stdout == "ada\n"
        assert v2_get(member, "/colour")["value"] == "green"


def test_members_that_are_restored_to_different_moments_are_different_clusters(archive, kvorumutl, tmp_path):
    def member_id(name, revision):
        flags = ["--data-dir", tmp_path / name, "--to-revision", revision]
        return kvorumutl("archive", "restore", archive.folder, *flags).stdout.split()[-1]

    assert member_id("a", "3") == member_id("b", "3") != member_id("c", "4")


def test_etcd_serves_a_snapshot_file(archive, original, kvorumutl, tmp_path):
    file, member = tmp_path / "past.db", Member(process.etcd37(), tmp_path / "etcd")
    assert not kvorumutl(
        "archive", "restore", archive.folder, "--snapshot-file", file, "--to-revision", "6"
    ).status
    command = [peers.program(peers.ETCDUTL_3_7), "snapshot", "restore", file, "--data-dir", member.data_dir]
    subprocess.run(command, check=True, capture_output=True)
    with member, Client(member.endpoint) as client:
        assert client.hash_kv().hash == original.at_end[6]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


@pytest.mark.parametrize("damage", [flip_a_bit, Path.unlink, lambda path: path.write_bytes(b"")])
def test_lost_changes_are_named_with_the_last_moment_before_them(archive, kvorumutl, damage):
    lost = archive.first_with(6)
    damage(archive.path(lost.name))
    refusal = archive.refusal()
    assert f"{lost.end.mark.entry}-{lost.end.mark.digest}-after" in refusal
    last = refusal.partition("that can be restored is revision 5 at ")[2].split()[0]
    assert archive.restores(5, "--to-time", last)
    assert archive.restores(5, "--to-revision", "5")
    checked = kvorumutl("archive", "verify", archive.folder, "-w", "json")
    (timeline,) = json.loads(checked.stdout)["histories"]
    assert (checked.status, timeline["spans"][-1]["to"]["time"], timeline["complete"]) == (1, last, False)
    assert len(timeline["problems"]) == 1


def test_a_later_snapshot_bridges_lost_changes_and_an_earlier_one_a_damaged_snapshot(archive, kvorumutl):
    first, *later = archive.timeline.snapshots
    saved = archive.path(archive.first_with(3).name).read_bytes()
    archive.path(archive.first_with(3).name).unlink()
    assert archive.restores(LAST)
    assert "is missing" in archive.refusal("--to-revision", "3")
    archive.path(archive.first_with(3).name).write_bytes(saved)
    for snapshot in later:
        flip_a_bit(archive.path(snapshot.block(1)))
    assert archive.restores(LAST)
    assert f"{later[0].block(1)} is damaged" in kvorumutl("archive", "verify", archive.folder).stdout
    archive.path(first.block(0)).unlink()
    assert f"{first.block(0)} is missing" in archive.refusal()


def test_a_later_format_is_not_taken_for_damage(archive):
    name = archive.first_with(LAST).name
    content = b"kvorum-archive 3\nanything"
    archive.path(name).write_bytes(content + hashlib.sha256(name.encode() + content).digest())
    assert "use a newer release" in archive.refusal()


def test_files_are_private_and_other_files_are_ignored(original, archive, kvorumutl):
    modes = {stat.S_IMODE(path.stat().st_mode) for path in (original.folder, *original.folder.rglob("*"))}
    assert modes == {0o600, 0o700}
    for path in (archive.folder / ".DS_Store", archive.path(f"{archive.first_with(LAST).name}.x.tmp")):
        path.write_bytes(b"")
    assert kvorumutl("archive", "verify", archive.folder).status == 0
    assert archive.restores(LAST)


def test_format_1_opens(kvorumutl, tmp_path):
    (tmp_path / "archive").mkdir()
    subprocess.run(
        ["tar", "xf", Path(__file__).with_name("format-1.tar.gz")], cwd=tmp_path / "archive", check=True
    )
    assert restored_hash(kvorumutl, tmp_path / "archive", tmp_path / "new") == (LAST, 409022093)
