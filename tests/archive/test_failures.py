"""A real member with a clock that steps, a store that refuses, and setups that endanger the data."""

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
from pyrage.x25519 import Identity

from kvorum import embed
from kvorum.archive import names
from kvorum.archive.batches import AppliedBatch
from kvorum.archive.catalogue import ArchivedTimeline, Target, choose
from kvorum.archive.errors import ArchiveError
from kvorum.archive.files import TimelineFiles
from kvorum.archive.restore import moments
from kvorum.archive.stores import open_store
from kvorum.base.utc import time_text
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.raft.types import Entry
from kvorum.server.observe.clock_periods import read_note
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


def with_path(folder):
    return {"PYTHONPATH": os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH"))))}


def clock_behind(folder, seconds):
    """Return a file whose size is the number of seconds by which members ``with_path(folder)`` are behind."""
    behind = folder / "behind"
    (folder / "sitecustomize.py").write_text(
        "import os, time\n"
        f"time.time_ns = lambda real=time.time_ns: real() - os.stat({str(behind)!r}).st_size * 10**9\n"
    )
    behind.write_bytes(bytes(seconds))
    return behind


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
    return time_text(moment)


def candidates(refusal):
    first, last = re.search(r"revision (\d+) to (\d+)", refusal).groups()
    return range(int(first), int(last) + 1)


def wait_recorded(endpoint):
    """Wait until a member has a row for the key's last change. Until then, its latest time is the present."""

    def times():
        return kvorumctl("--endpoints", endpoint, "history", "key", "-w", "json").stdout

    wait_until(lambda: times() == times())


@pytest.mark.slow
@pytest.mark.parametrize("error_seconds", [-8 * HOUR, 400 * 24 * HOUR])
def test_a_short_error_of_the_clock_leaves_candidates_and_expires_nothing(error_seconds, tmp_path, kvorumutl):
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
        assert 4 in candidates(reverted.stderr.decode())
    timeline = wait_archived(folder, 5)
    assert {2, 3, 4, 5} <= {each.position.revision for each in timeline.snapshots}
    assert timeline.end.time_ms <= time.time() * 1000
    refused = kvorumutl("archive", "restore", folder, "--data-dir", tmp_path / "new", "--to-time", moment)
    assert 4 in candidates(refused.stderr)


@pytest.mark.slow
def test_revert_names_the_candidates_when_the_clocks_of_members_disagree(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "import sys, time\n"
        "if any('m1-kvorum' in word for word in sys.orig_argv):\n"
        f"    time.time_ns = lambda real=time.time_ns: real() - {HOUR} * 10**9\n"
    )
    with forming(tmp_path, [process.kvorum()] * 2, env=with_path(tmp_path)) as cluster:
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


@pytest.mark.slow
def test_revert_trusts_a_majority_whose_clocks_have_not_stepped():
    with embed.Cluster(3) as cluster, cluster.leader().client() as client:

        def put(value):
            client.put("key", value)
            recorded = time.time() + 4
            wait_until(lambda: time.time() > recorded, "the inaccuracy of recorded times has passed")
            return a_later_moment()

        def revert_after_step_of(member):
            member.step_clock(-HOUR)
            return kvorumctl("--endpoints", member.endpoint, "revert", "", "--to-time", moment, "--dry-run")

        moment = put("good")
        put("mistake")
        assert b"compared with revision 2." in revert_after_step_of(cluster.members[0]).stdout
        assert {2, 3} <= {*candidates(revert_after_step_of(cluster.members[1]).stderr.decode())}


def written_by_release_dc0a3b7d(folder, seconds, name="timeline"):
    """One put for each file: exact times in the batches, and names that never go back."""
    store = open_store(str(folder))
    store.create()
    files, after, name_ms = TimelineFiles(store, name), names.Mark(0, names.NO_DIGEST), 0
    for index, second in enumerate(seconds, 1):
        put = InternalRaftRequest(put=PutRequest(key=b"%d" % index)).SerializeToString()
        batch = AppliedBatch([Entry(0, index, 0, put)], 1000 * second, 1000 * second, index + 1)
        name_ms = max(name_ms, 1000 * second)
        end = names.Position(name_ms, index + 1, batch.last_mark())
        files.write(names.ChangesFile(end, after, 0).name, [batch.encode()])
        if index == 1:
            files.write(names.FullSnapshot(end, "0" * 8).name, [b""])
        after = end.mark
    return ArchivedTimeline(files, files.names())


def test_the_times_of_an_earlier_release_are_searched_in_the_batches(tmp_path):
    timeline = written_by_release_dc0a3b7d(tmp_path / "right", range(100, 5000, 100))
    assert moments.find(timeline, Target(time_ms=250_000))[1].entry == 2
    seconds = [100, 9 * HOUR, 9 * HOUR + 100, 17 * HOUR + 105, *range(9 * HOUR + 110, 9 * HOUR + 140, 10)]
    timeline = written_by_release_dc0a3b7d(tmp_path / "stepped", seconds)
    with pytest.raises(ArchiveError, match="from revision 4 to 7: "):
        moments.find(timeline, Target(time_ms=1000 * (9 * HOUR + 125)))


@pytest.mark.parametrize(
    "case", ["up", *(pytest.param(each, marks=pytest.mark.slow) for each in ("down", "no note"))]
)
def test_a_correction_of_the_clock_leaves_candidates_for_the_times_of_earlier_runs(
    case, tmp_path, connect, kvorumutl, request
):
    folder, behind = tmp_path / "archive", clock_behind(tmp_path, HOUR)
    member = process.Member(
        process.kvorum(), tmp_path / "data", flags=archiving(folder), env=with_path(tmp_path)
    )
    request.addfinalizer(member.close)
    member.start()
    client = connect(member)
    wait_archived(folder, client.put(b"key", b"good").header.revision)
    moment = a_later_moment()
    wait_archived(folder, client.put(b"key", b"mistake").header.revision)
    member.stop()
    if case == "no note":
        for name in ("archive-clock", "revision-clock"):
            Path(member.data_dir, "member", name).unlink()
    if case != "down":
        member.start()
        os.truncate(behind, 0)
        member.wait_log("the system clock has stepped")
        member.stop()
    os.truncate(behind, 0)
    member.start()
    wait_archived(folder, client.put(b"other", b"").header.revision)
    wait_until(lambda: any(folder.glob("*/blocks/*-clock-*[0-9]")), "the step is recorded")

    refused = kvorumutl("archive", "restore", folder, "--data-dir", tmp_path / "new", "--to-time", moment)
    assert {2, 3} <= {*candidates(refused.stderr)}
    refused = kvorumctl("--endpoints", member.endpoint, "revert", "key", "--to-time", moment, "--yes")
    assert {2, 3} <= {*candidates(refused.stderr.decode())}


@pytest.mark.slow
def test_a_wrong_clock_is_remembered_from_a_run_that_found_no_quorum(tmp_path):
    """That run sets the time of the log's file, by which the next one dates the entries that it finds."""
    folder, behind = tmp_path / "archive", clock_behind(tmp_path, 0)
    with forming(tmp_path, [process.kvorum()] * 2, archiving(folder), env=with_path(tmp_path)) as cluster:
        wait_archived(folder, cluster.client(cluster.wait_leader()).put(b"key", b"").header.revision)
        cluster.kill_all()
        os.truncate(behind, HOUR)
        for member in cluster.members:
            note = Path(member.data_dir, "member/archive-clock")
            before = read_note(note)
            member.start(wait=False)
            wait_until(lambda note=note, before=before: read_note(note) != before, "the clock is saved")
            member.kill()
        os.truncate(behind, 0)
        cluster.restart_all()
        wait_until(lambda: any(folder.glob("*/blocks/*-clock-*[0-9]")), "the step is recorded")


@pytest.mark.slow
def test_a_step_of_a_follower_that_has_uploaded_nothing_refuses_no_time(tmp_path, kvorumutl):
    folder = tmp_path / "archive"
    with embed.Cluster(2, archive_url=folder.as_uri(), archive_max_lag="2s") as cluster:
        leader = cluster.leader()
        (follower,) = (member for member in cluster.members if member is not leader)
        with leader.client() as client:
            wait_archived(folder, 1)
            client.put("key", "good")
            moment = a_later_moment()
            client.put("key", "mistake")
        wait_archived(folder, 3)
        follower.step_clock(-HOUR)
        follower.stop()  # it records a step by then
    assert restored_hash(kvorumutl, folder, tmp_path / "new", "--to-time", moment)[0] == 2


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


def test_a_time_at_which_an_idle_cluster_may_have_run_needs_the_name_of_a_timeline(tmp_path):
    idle = written_by_release_dc0a3b7d(tmp_path / "archive", [100, 200], "19700101T000140Z-1-0000")
    rehearsal = written_by_release_dc0a3b7d(tmp_path / "archive", [300, 400], "19700101T000500Z-2-0000")
    assert choose([idle, rehearsal], Target(time_ms=150_000)) is idle
    with pytest.raises(ArchiveError, match="several timelines"):
        choose([idle, rehearsal], Target(time_ms=350_000))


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


@pytest.mark.slow
def test_doctor_finds_the_member_that_does_not_encrypt(tmp_path):
    recipient = f"--archive-recipient={Identity.generate().to_public()}"
    with forming(tmp_path, [process.kvorum()] * 2, archiving(tmp_path / "archive")) as cluster:
        first, second = cluster.members
        first.flags = (*first.flags, recipient)
        first.restart()
        cluster.wait_leader()
        done = kvorumctl("--endpoints", first.endpoint, "doctor", "-w", "json")
        found = [one for one in json.loads(done.stdout)["findings"] if one["check"] == "archive-encryption"]
        assert (done.returncode, [one["member"] for one in found]) == (1, [second.name])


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
