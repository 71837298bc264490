"""One member with an archive in a folder: restarts, gaps, other clusters and retention."""

import shutil
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from kvorum.features.archive.catalogue import read_timelines
from tests.features.archive.support import (
    archiving,
    contents,
    metric,
    restore_member,
    restored_hash,
    wait_archived,
    wait_hashed,
)
from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "mount").mkdir()
    return tmp_path / "mount" / "archive"


@pytest.mark.slow
def test_a_stop_and_a_crash_leave_no_gap_and_an_idle_member_uploads_nothing(
    folder, start_member, connect, kvorumutl, tmp_path
):
    member = start_member(process.kvorum(), flags=archiving(folder, "--archive-max-lag=1s"))
    client = connect(member)
    wait_archived(folder, 1)
    client.put(b"before a stop", b"")
    member.stop()
    assert read_timelines(str(folder))[0].end.revision == 2
    member.start()
    client.put(b"before a crash", b"")
    member.kill()
    member.flags = archiving(folder, "--archive-snapshot-interval=1ms")
    member.start()
    wait_until(lambda: len(wait_archived(folder, 3).snapshots) > 1 and not metric(member, "lag_seconds"))
    (span,) = read_timelines(str(folder))[0].spans
    assert span.start.revision == 1
    client.put(b"last", b"")
    wait_until(lambda: wait_archived(folder, 4).snapshots[-1].position.revision == 4)
    wait_hashed(folder, 4)
    idle = contents(folder)
    for revision in (2, 3):
        found = restored_hash(kvorumutl, folder, tmp_path / str(revision), "--to-revision", str(revision))
        assert found == (revision, client.hash_kv(revision).hash)
    member.stop()
    assert contents(folder) == idle


@pytest.mark.slow
def test_a_long_outage_costs_a_gap_and_nothing_else(folder, start_member, connect, kvorumutl, tmp_path):
    member = start_member(process.kvorum(), flags=archiving(folder, f"--memory-budget-bytes={32 << 20}"))
    client = connect(member)
    wait_archived(folder, client.put(b"before", b"").header.revision)
    folder.parent.rename(tmp_path / "unmounted")
    for _ in range(12):
        last = client.put(b"large", bytes(1 << 20)).header.revision
    member.wait_log("cannot write the archive")
    assert metric(member, "lag_seconds") > 0
    assert not folder.parent.exists()
    (tmp_path / "unmounted").rename(folder.parent)

    assert [span.end.revision for span in wait_archived(folder, last).spans] == [2, last]
    member.wait_log("the archive has a gap")
    assert "\n  gap\n" in kvorumutl("archive", "list", folder).stdout
    refused = kvorumutl("archive", "restore", folder, "--data-dir", tmp_path / "new", "--to-revision", "5")
    assert "before it that can be restored is revision 2 at" in refused.stderr
    assert f"the first moment after it is revision {last} at" in refused.stderr
    assert restored_hash(kvorumutl, folder, tmp_path / "new") == (last, client.hash_kv().hash)

    wait_hashed(folder, last)
    shutil.rmtree(folder)
    last = client.put(b"after the archive was deleted", b"").header.revision
    member.wait_log("is gone: mount its disk")
    assert metric(member, "lag_seconds") > 0
    folder.mkdir()
    wait_archived(folder, last)
    member.wait_log("began a new timeline")


def test_a_missing_mount_costs_no_changes_but_a_restart_meanwhile_costs_their_times(
    folder, start_member, connect, kvorumutl, tmp_path
):
    member = start_member(process.kvorum(), flags=archiving(folder))
    client = connect(member)
    wait_archived(folder, 1)
    idle = datetime.now(UTC) + timedelta(milliseconds=1)
    member.restart()
    wait_archived(folder, client.put(b"key", b"2").header.revision)
    folder.rename(tmp_path / "unmounted")
    client.put(b"key", b"3")
    blurred = datetime.now(UTC)
    member.wait_log("cannot write the archive")
    client.put(b"key", b"4")
    member.stop()
    (tmp_path / "unmounted").rename(folder)
    member.start()
    assert len(wait_archived(folder, 4).spans) == 1
    folder.rename(tmp_path / "unmounted")
    for _ in range(3):
        failures = metric(member, "failures_total")
        client.put(b"key", b"later")
        wait_until(lambda before=failures: metric(member, "failures_total") > before)
    (tmp_path / "unmounted").rename(folder)
    assert len(wait_archived(folder, 7).spans) == 1
    refused = kvorumutl(
        "archive", "restore", folder, "--data-dir", tmp_path / "new", "--to-time", str(blurred)
    )
    assert "is one from revision 2 to 4" in refused.stderr
    assert restored_hash(kvorumutl, folder, tmp_path / "new", "--to-time", str(idle))[0] == 1


@pytest.mark.parametrize(
    "successor", ["an old copy", "an old copy that has gone on", "an empty member", "a restored member"]
)
def test_a_cluster_with_another_past_begins_its_own_timeline(
    successor, folder, start_member, connect, kvorumutl, tmp_path
):
    member = start_member(process.kvorum(), flags=archiving(folder, "--archive-retention=1ms"))
    client = connect(member)
    wait_archived(folder, client.put(b"key", b"shared").header.revision)
    member.stop()
    subprocess.run(["cp", "-r", "--sparse=always", member.data_dir, tmp_path / "copy"], check=True)
    member.start()
    for _ in range(3):
        client.put(b"key", b"old")
    old, old_hash = wait_archived(folder, 5), client.hash_kv(4).hash
    member.stop()
    before = contents(folder)
    shutil.rmtree(member.data_dir)
    if successor.startswith("an old copy"):
        (tmp_path / "copy").rename(member.data_dir)
    elif successor == "a restored member":
        restore_member(kvorumutl, folder, member, "--to-revision", "2", "--bump-revision=0")
    if successor == "an empty member":  # it founds no cluster beside the archive, but gets that flag later
        member.start(wait=False).wait_log("no member has data, but the archive")
        member.stop()
        flags, member.flags = member.flags, []
        member.start().stop()
        member.flags = flags
    if successor.endswith("gone on"):  # its log no longer has the index at which the archive ends
        member.flags = ["--snapshot-count=5", "--force-new-cluster"]
        member.start()
        for _ in range(20):
            client.grant(600)
        for _ in range(2):
            client.put(b"key", b"new")
        member.stop()
        member.flags = archiving(folder)

    member.start()
    wait_archived(folder, client.status().header.revision, timelines=2)
    while (last := client.put(b"key", b"new").header.revision) < 8:
        pass
    new = wait_archived(folder, last, timelines=2)
    assert before.items() <= contents(folder).items()
    # After a forced start, the new timeline has no revision in common with the old one.
    for target in [[]] if successor.endswith("gone on") else [[], ["--to-revision", "4"]]:
        refused = kvorumutl("archive", "restore", folder, "--data-dir", tmp_path / "new", *target)
        assert "several timelines" in refused.stderr
        assert old.files.url in refused.stderr
    assert restored_hash(kvorumutl, old.files.url, tmp_path / "a", "--to-revision", "4") == (4, old_hash)
    assert restored_hash(kvorumutl, new.files.url, tmp_path / "b") == (last, client.hash_kv().hash)


@pytest.mark.slow
def test_two_running_copies_of_a_disk_part_ways(folder, start_member, connect, kvorumutl, tmp_path):
    first = start_member(process.kvorum(), flags=archiving(folder))
    wait_archived(folder, 1)
    first.stop()
    subprocess.run(["cp", "-r", "--sparse=always", first.data_dir, tmp_path / "copy"], check=True)
    first.start(wait=False)
    with Member(process.kvorum(), tmp_path / "copy", flags=first.flags) as second:
        clients = {7: connect(first), 8: connect(second)}
        for last, client in clients.items():
            while client.put(b"key", b"%d" % last).header.revision < last:
                pass

        def is_restored(last):
            shutil.rmtree(tmp_path / "new", ignore_errors=True)
            ended = [each for each in read_timelines(str(folder)) if each.end.revision == last]
            found = (
                ended
                and ended[0].is_complete
                and restored_hash(kvorumutl, ended[0].files.url, tmp_path / "new")
            )
            return found == (last, clients[last].hash_kv().hash)

        for last in clients:
            wait_until(lambda last=last: is_restored(last), poll_seconds=0.1)


def test_retention_keeps_the_last_snapshot_and_what_follows(
    folder, start_member, connect, kvorumutl, tmp_path
):
    flags = archiving(folder, "--archive-snapshot-interval=1ms", "--archive-retention=1ms")
    member = start_member(process.kvorum(), flags=flags)
    client = connect(member)
    wait_archived(folder, 1)
    client.put(b"key", b"1")
    wait_until(lambda: [each.position.revision for each in wait_archived(folder, 2).snapshots] == [2])
    member.wait_log("removed expired files")
    assert not [path for path in contents(folder) if "-r1-" in str(path)]
    assert kvorumutl("archive", "verify", folder).status == 0
    assert restored_hash(kvorumutl, folder, tmp_path / "new") == (2, client.hash_kv().hash)
