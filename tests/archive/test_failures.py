"""A real member with a clock that steps, a store that refuses, and setups that endanger the data."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import pytest

from kvorum import embed
from kvorum.archive import moments, names
from kvorum.archive.batches import AppliedBatch
from kvorum.archive.catalogue import ArchivedHistory, Target
from kvorum.archive.errors import ArchiveError
from kvorum.archive.files import HistoryFiles
from kvorum.archive.stores import open_store
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.raft.types import Entry
from tests.archive.small_s3 import URL, SmallS3, error, use_store
from tests.archive.support import archiving, metric, restored_hash, wait_archived
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOUR = 3600


@pytest.fixture
def s3(monkeypatch):
    with SmallS3() as server:
        use_store(monkeypatch, AWS_ENDPOINT_URL=server.endpoint)
        yield server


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


def a_later_moment():
    """Return a time that is after all that has happened, once it has passed."""
    moment = time.time_ns() // 1_000_000 + 1
    wait_until(lambda: time.time_ns() // 1_000_000 > moment)
    return names.time_text(moment)


def wait_recorded(endpoint):
    """Wait until a member has a row for the key's last change. Until then, its latest time is the present."""

    def times():
        return kvorumctl("--endpoints", endpoint, "history", "key", "-w", "json").stdout

    wait_until(lambda: times() == times())


@pytest.mark.parametrize("error_seconds", [-8 * HOUR, 400 * 24 * HOUR])
def test_a_short_error_of_the_clock_changes_no_later_restore_and_expires_nothing(
    error_seconds, tmp_path, kvorumutl
):
    folder = tmp_path / "archive"
    flags = {"archive_max_lag": "250ms", "archive_snapshot_interval": "1ms"}
    with embed.Member(archive_url=folder.as_uri(), **flags) as member, member.client() as client:

        def put(revision):
            client.put("key", str(revision))
            wait_until(lambda: wait_archived(folder, revision).snapshots[-1].position.revision == revision)
            wait_recorded(member.endpoint)

        put(2)
        member.step_clock(error_seconds)
        put(3)
        member.step_clock(-error_seconds)
        put(4)
        moment = a_later_moment()
        put(5)
        reverted = kvorumctl("--endpoints", member.endpoint, "revert", "", "--to-time", moment, "--dry-run")
        assert b"compared with revision 4." in reverted.stdout, reverted.stderr
    history = wait_archived(folder, 5)
    assert {2, 3, 4, 5} <= {each.position.revision for each in history.snapshots}
    assert history.end.time_ms <= time.time() * 1000
    assert restored_hash(kvorumutl, folder, tmp_path / "new", "--to-time", moment)[0] == 4


def test_revert_names_the_candidates_when_the_clocks_of_members_disagree(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "import sys, time\n"
        "if any('m1-kvorum' in word for word in sys.orig_argv):\n"
        f"    time.time_ns = lambda real=time.time_ns: real() - {HOUR} * 10**9\n"
    )
    path = os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH"))))
    with forming(tmp_path, [process.kvorum()] * 2, env={"PYTHONPATH": path}) as cluster:
        client, endpoints = cluster.client(cluster.members[1]), [one.endpoint for one in cluster.members]
        client.put(b"key", b"2")
        wait_recorded(endpoints[1])
        moment = a_later_moment()
        later = time.time() + 5
        wait_until(lambda: time.time() > later, "the difference exceeds the inaccuracy of recorded times")
        client.put(b"key", b"3")

        def refusal():
            done = kvorumctl("--endpoints", endpoints[1], "revert", "", "--to-time", moment, "--dry-run")
            return done.stderr if done.returncode else b""

        assert b"the candidates are revision 2 to 3, because the members' clocks" in wait_until(refusal)


def written_by_release_dc0a3b7d(folder, seconds):
    """One put for each file: exact times in the batches, and names that never go back."""
    store = open_store(str(folder))
    store.create()
    files, after, name_ms = HistoryFiles(store, "history"), names.Mark(0, names.NO_DIGEST), 0
    for index, second in enumerate(seconds, 1):
        put = InternalRaftRequest(put=PutRequest(key=b"%d" % index)).SerializeToString()
        batch = AppliedBatch([Entry(0, index, 0, put)], 1000 * second, 1000 * second, index + 1)
        name_ms = max(name_ms, 1000 * second)
        end = names.Position(name_ms, index + 1, batch.last_mark())
        files.write(names.ChangesFile(end, after, 0).name, [batch.encode()])
        if index == 1:
            files.write(names.FullSnapshot(end, "0" * 8).name, [b""])
        after = end.mark
    return ArchivedHistory(files, files.names())


def test_the_times_of_an_earlier_release_are_searched_in_the_batches(tmp_path):
    seconds = [*range(100, 5000, 100), 5000 + 8 * HOUR, 5010, 5020, 5030]
    history = written_by_release_dc0a3b7d(tmp_path / "archive", seconds)
    for second, entry in ((250, 2), (5025, 52), (5030, 53)):
        assert moments.find(history, Target(time_ms=1000 * second))[1].entry == entry
    with pytest.raises(ArchiveError, match="one from revision 50 to 51"):
        moments.find(history, Target(time_ms=5_005_000))
    with pytest.raises(ArchiveError, match="its last change is revision 54"):
        moments.find(history, Target(time_ms=6_000_000))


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


def test_an_empty_start_beside_earlier_data_is_a_problem_until_the_operator_decides(
    s3, start_member, connect
):
    member = start_member(process.kvorum(), flags=archiving(URL))
    lost = wait_archived(URL, connect(member).put(b"key", b"value").header.revision)
    marker = Path(member.data_dir, "member", "archive-empty-start")
    wait_until(lambda: not marker.exists())
    assert problems(member) == set()
    member.kill()
    shutil.rmtree(member.data_dir)
    for start in (member.start, member.restart):
        start()
        found = finding(member, "archive-empty-start")
        assert (found["level"], lost.files.name in found["evidence"]) == ("action", True)
    member.wait_log("has started empty")
    marker.unlink()
    wait_until(lambda: not problems(member))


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
