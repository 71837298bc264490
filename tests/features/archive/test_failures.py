"""A real member with a store that refuses, and with setups that endanger the data."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import pytest

from tests.features.archive.small_s3 import URL, error
from tests.features.archive.support import archiving, metric, restored_hash, wait_archived
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOUR = 3600


def kvorumctl(*words):
    command = [Path(sys.executable).with_name("kvorumctl"), *words]
    return subprocess.run(command, capture_output=True, env=process.clean_environment(), timeout=60)


def problems(member):
    with urlopen(f"{member.url}/metrics", timeout=60) as response:
        lines = response.read().decode().splitlines()
    return {line.split('"')[1] for line in lines if line.startswith("kvorum_problem{") and line[-1] == "1"}


def finding(member, check):
    wait_until(lambda: check in problems(member), f"{check} is reported")
    report = json.loads(kvorumctl("--endpoints", member.endpoint, "doctor", "-w", "json").stdout)
    return next(one for one in report["findings"] if one["check"] == check)


@pytest.mark.slow
@pytest.mark.parametrize("refused", ["", "PUT", "PUT .*/blocks/"], ids=["all", "uploads", "snapshots"])
def test_the_lag_outlasts_restarts_until_the_archive_has_the_changes(refused, s3, start_member, connect):
    def refuse(request):
        return re.match(refused, request.requestline) and error(403, "AccessDenied")

    if "blocks" in refused:
        s3.refuse = refuse
    member = start_member(process.kvorum(), flags=archiving(URL))
    wait_until(lambda: s3.refuse is refuse or not metric(member, "lag_seconds"))
    s3.refuse = refuse
    connect(member).put(b"key", b"oldest")
    written, note = time.monotonic(), Path(member.data_dir, "member", "archive-behind")
    wait_until(lambda: time.monotonic() > written + 1 and note.exists())
    connect(member).put(b"key", b"newest")
    member.kill()
    member.start()
    wait_until(lambda: metric(member, "failures_total"))
    assert time.monotonic() - written - 0.6 < metric(member, "lag_seconds")
    s3.refuse = lambda _: None
    wait_until(lambda: not metric(member, "lag_seconds") and not note.exists())


@pytest.mark.slow
def test_a_member_that_was_down_counts_the_changes_that_it_missed_from_then(s3, tmp_path):
    with forming(tmp_path, [process.kvorum()] * 3, archiving(URL)) as cluster:
        wait_until(lambda: not any(metric(member, "lag_seconds") for member in cluster.members))
        leader = cluster.wait_leader()
        follower = next(member for member in cluster.members if member is not leader)
        follower.kill()
        s3.refuse = lambda _: error(403, "AccessDenied")
        cluster.client(leader).put(b"key", b"value")
        wait_until(lambda: metric(leader, "lag_seconds") > 1)
        follower.start()
        cluster.wait_level()
        assert metric(leader, "lag_seconds") - 0.5 < metric(follower, "lag_seconds")


@pytest.mark.slow
def test_retention_keeps_the_snapshot_before_a_damaged_one(s3, start_member, connect, kvorumutl, tmp_path):
    flags = archiving(URL, "--archive-snapshot-interval=1ms")
    member = start_member(process.kvorum(), flags=flags)
    client = connect(member)
    wait_archived(URL, 1)
    client.put(b"key", b"value")
    wait_until(lambda: wait_archived(URL, 2).snapshots[-1].position.revision == 2)
    member.stop()
    timeline = wait_archived(URL, 2)
    for snapshot in timeline.snapshots[1:]:
        s3.objects[f"prod/{timeline.files.name}/{snapshot.block(0)}"] = b"damaged"
    member.flags = archiving(URL, "--archive-retention=1ms")
    member.start()
    assert "checksum" in finding(member, "archive-damage")["evidence"]
    assert restored_hash(kvorumutl, URL, tmp_path / "new") == (2, client.hash_kv().hash)


@pytest.mark.slow
def test_failing_snapshots_show_with_their_current_cause_also_after_a_restart(s3, start_member, connect):
    member = start_member(process.kvorum(), flags=archiving(URL, "--archive-snapshot-interval=1ms"))
    client = connect(member)
    wait_archived(URL, 1)
    refusal = error(413, "EntityTooLarge")
    s3.refuse = lambda request: request.command == "PUT" and "/blocks/" in request.key and refusal
    client.put(b"key", b"value")
    wait_until(lambda: "EntityTooLarge" in finding(member, "archive-snapshot")["evidence"])
    wait_until(lambda: not metric(member, "lag_seconds"))
    refusal = error(403, "AccessDenied")
    member.restart()
    wait_until(lambda: "AccessDenied" in finding(member, "archive-snapshot")["evidence"])
    refusal = None
    wait_until(lambda: not problems(member))
    member.wait_log("the archive works again")


@pytest.mark.slow
def test_a_full_store_recovers_through_retention_after_the_member_has_dropped_changes(
    s3, start_member, connect
):
    flags = archiving(URL, "--archive-snapshot-interval=1ms", f"--memory-budget-bytes={32 << 20}")
    member = start_member(process.kvorum(), flags=flags)
    client = connect(member)
    oldest = "prod/{0.files.name}/{0.snapshots[0].name}".format(wait_archived(URL, 1))
    client.put(b"key", b"value")
    wait_until(lambda: wait_archived(URL, 2).snapshots[-1].position.revision == 2)
    s3.refuse = lambda request: (
        request.command == "PUT" and oldest in s3.objects and error(507, "StorageFull")
    )
    for _ in range(8):
        last = client.put(b"large", bytes(1 << 20)).header.revision
    assert "full" in finding(member, "archive-changes")["evidence"]
    member.flags = [*flags, "--archive-retention=1ms"]
    member.restart()
    wait_archived(URL, last)
    assert "revision 2" in finding(member, "archive-gap")["evidence"]


@pytest.mark.slow
def test_an_empty_start_beside_earlier_data_is_a_problem_until_the_operator_decides(
    s3, start_member, connect
):
    member = start_member(process.kvorum(), flags=archiving(URL))
    lost = wait_archived(URL, connect(member).put(b"key", b"value").header.revision)
    marker = Path(member.data_dir, "member", "archive-empty-start")
    wait_until(lambda: lost.files.name in marker.read_text())
    assert problems(member) == set()
    member.kill()
    shutil.rmtree(member.data_dir)
    hidden, s3.objects = s3.objects, {}  # as if the archive's disk were mounted late
    member.start()
    wait_until(lambda: wait_archived(URL, 1).files.name in marker.read_text())
    for _ in range(2):
        member.stop()  # first, or a late upload could put the member's own timeline among the hidden objects
        s3.objects = hidden
        member.start()
        found = finding(member, "archive-empty-start")
        assert (found["level"], lost.files.name in found["evidence"]) == ("action", True)
    member.wait_log("has started empty")
    marker.unlink()
    wait_until(lambda: not problems(member))


@pytest.mark.slow
def test_an_archive_on_the_data_disk_is_a_problem_and_one_on_another_disk_is_not(tmp_path, start_member):
    member = start_member(process.kvorum(), flags=archiving(tmp_path / "archive"))
    assert "same file system" in finding(member, "archive-disk")["evidence"]
    member.wait_log("on the member's own disk")
    with TemporaryDirectory(dir="/dev/shm") as elsewhere:
        member.flags = archiving(elsewhere)
        member.restart()
        wait_archived(elsewhere, 1)
        assert problems(member) == set()
        member.stop()


def test_sigterm_leaves_no_restored_data_behind(s3, start_member, connect, tmp_path):
    member = start_member(process.kvorum(), flags=archiving(URL))
    wait_archived(URL, 1)
    wait_archived(URL, connect(member).put(b"key", b"secret").header.revision)
    member.stop()
    s3.refuse = lambda request: "/changes/" in request.key and error(503, "SlowDown")
    (temporary := tmp_path / "temporary").mkdir()
    command = [Path(sys.executable).with_name("kvorumutl"), "archive", "restore", URL, "--snapshot-file"]
    with subprocess.Popen([*command, temporary / "backup"], stderr=subprocess.PIPE) as tool:
        assert b"warning" in tool.stderr.readline()
        assert list(temporary.rglob("db"))
        tool.terminate()
    assert (tool.returncode, list(temporary.iterdir())) == (-signal.SIGTERM, [])


@pytest.mark.slow
def test_the_advice_for_an_archive_that_lags_works_as_printed(s3, start_member, connect, kvorumutl, tmp_path):
    member = start_member(process.kvorum(), flags=archiving(URL))
    wait_archived(URL, 1)
    s3.refuse = lambda request: request.command == "PUT" and error(403, "AccessDenied")
    revision = connect(member).put(b"key", b"value").header.revision
    wait_until(lambda: metric(member, "lag_seconds") > 1)

    def findings():
        report = json.loads(kvorumctl("--endpoints", member.endpoint, "doctor", "-w", "json").stdout)
        return {one["check"]: one for one in report["findings"]}

    (command,) = findings()["archive"]["commands"]
    path = os.pathsep.join((str(Path(sys.executable).parent), os.defpath))
    subprocess.run(
        command, shell=True, cwd=tmp_path, env=process.clean_environment({"PATH": path}), check=True
    )
    (backup,) = tmp_path.glob("*.db")
    assert json.loads(kvorumutl("snapshot", "status", backup, "-w", "json").stdout)["revision"] == revision
    s3.refuse = lambda _: None
    wait_until(lambda: not [check for check in findings() if check.startswith("archive")])
