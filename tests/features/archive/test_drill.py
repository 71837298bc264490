"""``archive verify --restore`` compares a real restore with a hash that the cluster has recorded."""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvorum.errors import ERR_TOO_MANY_LEARNERS
from kvorum.features.archive import names
from kvorum.features.archive.catalogue import read_timelines
from kvorum.proto.wire import varint
from tests.features.archive.support import archiving, wait_hashed
from tests.support import process
from tests.support.client import Client, refused_with
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.v2_keys import v2_set
from tests.support.process import Member

pytestmark = pytest.mark.long

PARTS = ["keys", "users", "leases", "v2 keys"]
TTL = 1_234_567


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """One snapshot at revision 2, and then changes of all kinds up to revision 5."""
    root = tmp_path_factory.mktemp("hashed")
    folder = root / "archive"
    # The election timeout raises the shortest TTL above that of a replay.
    flags = ["--bcrypt-cost=4", "--election-timeout=50000"]
    with Member(process.kvorum(), root / "member", flags=flags) as member, Client(member.endpoint) as client:
        client.put(b"early", b"in-the-snapshot")
        member.flags = (*flags, *archiving(folder, "--archive-max-lag=100ms"))
        member.restart()
        wait_hashed(folder, 2)
        learner = client.member_add("http://127.0.0.1:1", learner=True).member
        with refused_with(ERR_TOO_MANY_LEARNERS):  # a replay that accepts it has other v2 indexes
            client.member_add("http://127.0.0.1:2", learner=True)
        client.member_remove(learner.ID)
        assert client.grant(1).TTL == 75
        client.put(b"leased", b"", lease=client.grant(TTL).ID)
        client.put(b"late", b"in-the-changes")
        client.compact(3)
        v2_set(member, "/dir/colour", value="v2-green", ttl=6000)
        Etcdctl(member.endpoint).run("user", "add", "lovelace:secret")
        client.delete(b"leased")
        wait_hashed(folder, 5)
    return folder


@pytest.fixture
def archive(original, tmp_path, kvorumutl):
    folder = shutil.copytree(original, tmp_path / "archive")
    (timeline,) = read_timelines(str(folder))
    hashes = names.hashes_in(timeline.listed)

    def drill():
        done = kvorumutl("archive", "verify", folder, "--restore", "-w", "json")
        (found,) = json.loads(done.stdout)["histories"]
        assert done.status == bool(found["problems"])
        return found

    def path(name):
        return folder / timeline.files.name / name

    return SimpleNamespace(**locals())


def test_a_drill_replays_changes_and_says_how_far_the_hash_reaches(archive, kvorumutl, tmp_path, monkeypatch):
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    found = archive.drill()
    restore = found["restore"]
    assert (found["problems"], restore["snapshot_revision"], restore["revision"]) == ([], 2, 5)
    assert (restore["hash"]["revision"], restore["hash"]["equal"]) == (5, PARTS)
    assert restore["seconds"] > 0
    assert not list((tmp_path / "temporary").iterdir())
    for each in archive.hashes[1:]:
        archive.path(each.name).unlink()
    done = kvorumutl("archive", "verify", archive.folder, "--restore")
    assert done.status == 0
    assert "restored revision 5 in " in done.stdout
    assert f"recorded for {archive.hashes[0].position}" in done.stdout
    assert "no hash covers the later changes yet, up to revision 5" in done.stdout


@pytest.mark.parametrize(
    ("right", "wrong", "part"),
    [
        (b"in-the-snapshot", b"IN-THE-SNAPSHOT", "keys"),
        (b"in-the-changes", b"IN-THE-CHANGES", "keys"),
        (b"lovelace", b"LOVELACE", "users"),
        (varint(TTL), varint(TTL + 1), "leases"),
        (b"v2-green", b"V2-GREEN", "v2 keys"),
    ],
)
def test_a_drill_fails_if_the_restore_is_wrong_although_all_checksums_are_right(
    archive, kvorumutl, right, wrong, part
):
    files = archive.timeline.files
    for name in archive.timeline.listed:
        if right in (body := files.read(name)):
            archive.path(name).unlink()
            files.write(name, [body.replace(right, wrong)])
    assert kvorumutl("archive", "verify", archive.folder).status == 0
    found = archive.drill()
    assert found["restore"]["hash"]["different"] == [part]
    assert found["problems"][0].startswith(f"the restored {part} differ from the hash that member")


def test_a_damaged_hash_is_named_and_hashes_expire_with_the_changes(archive):
    newest = archive.hashes[-1]
    archive.path(newest.name).write_bytes(b"")
    assert archive.drill()["problems"] == [f"{newest.name} is damaged: its checksum is wrong"]
    expired = names.ending_before(archive.timeline.listed, newest.position.mark.entry)
    assert (archive.hashes[0].name in expired, newest.name in expired) == (True, False)


def test_a_drill_without_room_names_the_directory(archive, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=9000, used=8000, free=1000))
    (problem,) = archive.drill()["problems"]
    assert f"{tempfile.gettempdir()}, which TMPDIR chooses: not enough space" in problem


def test_a_drill_of_an_archive_without_hashes_restores_it_but_does_not_pass(kvorumutl, tmp_path):
    subprocess.run(["tar", "xf", Path(__file__).with_name("format-1.tar.gz")], cwd=tmp_path, check=True)
    done = kvorumutl("archive", "verify", tmp_path, "--restore")
    assert done.status == 1
    assert "restored revision 7 in " in done.stdout
    assert "the result was not checked: the cluster has recorded no hash" in done.stdout
    assert "all is well" not in done.stdout
