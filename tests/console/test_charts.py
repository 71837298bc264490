"""The points of the charts, and the revision at a time."""

import time
from itertools import islice
from pathlib import Path

import pytest

from kvorum.client import Client
from kvorum.console.pages.readings import from_metrics, from_sample, point
from kvorum.proto.inspect_pb2 import DurationCounts, Sample
from kvorum.telemetry.metrics import histogram
from tests.conftest import StartMember
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def test_a_point_shows_the_work_of_the_member(member: Member, console: Console, client: Client) -> None:
    is_kvorum = member.program == process.kvorum()
    durations = {"fsync", "read_latency", "write_latency"} if is_kvorum else {"fsync"}
    with client.watch("a"), console.stream("charts") as messages:
        for _ in range(12):
            client.put("a", "b")
            client.get("a")
            (found,) = next(messages)["members"]
            busy = [
                one
                for one in found["points"]
                if all(map(one.get, ("reads", "writes", "watchers", *durations)))
            ]
            if busy:
                break
    assert found["is_recorded"] == is_kvorum
    assert busy[0]["size"] > 0 < busy[0]["size_in_use"]
    assert all(0 <= busy[0][name]["mean"] < 60 for name in durations)


def test_etcd_has_latencies_with_extensive_metrics(start_member: StartMember) -> None:
    etcd = start_member(process.etcd(), flags=["--metrics=extensive"])
    with (
        Console("--endpoints", etcd.endpoint) as own,
        Client(etcd.endpoint) as client,
        own.stream("charts") as messages,
    ):
        for message in islice(messages, 12):
            client.put("a", "b")
            if found := [one for one in message["members"][0]["points"] if "write_latency" in one]:
                break
    assert found[0]["write_latency"]["mean"] > 0
    assert "read_latency" not in found[0]


def test_a_point_describes_only_the_time_since_the_last_sample() -> None:
    before = Sample(uptime_ms=1000, reads=10, fsync=DurationCounts(counts=[0, 0, 0, 7], total_seconds=70))
    fsync = DurationCounts(counts=[98, 0, 2, 7], total_seconds=70.05)
    after = Sample(uptime_ms=5000, reads=30, watchers=3, fsync=fsync)
    levels = {"size": 0, "size_in_use": 0, "watchers": 3}
    changes = {"reads": 5, "writes": 0, "fsync": {"mean": 0.0005, "p99": 0.003}}
    assert point(from_sample(before, 1), from_sample(after, 1)) == levels | changes
    assert point(from_sample(before, 1), from_sample(after, 2)) == levels | {"is_first": True}


@pytest.mark.parametrize(
    "name", ["etcd_disk_wal_fsync_duration_seconds", "etcd_server_request_duration_seconds"]
)
def test_samples_have_the_buckets_of_the_metrics(name: str) -> None:
    counted = histogram(name)
    reading = from_sample(Sample(fsync=DurationCounts(counts=counted.counts)), 1)
    assert sorted(reading.timings["fsync"].within)[:-1] == pytest.approx(counted.bounds)


def test_a_counter_that_falls_is_a_restart_and_invalid_lines_are_ignored() -> None:
    text = 'grpc_server_started_total{grpc_method="Put"} %s\netcd_debugging_mvcc_watcher_total NaN\n{\n'
    before = from_metrics(text % "1e+06", 0)
    assert point(before, from_metrics(text % "1.00001e+06", 2))["writes"] == 5
    assert point(before, from_metrics(text % "3", 2)) == {
        "size": 0,
        "size_in_use": 0,
        "watchers": 0,
        "is_first": True,
    }


def test_a_time_gives_the_revision_of_that_time(member: Member, console: Console, client: Client) -> None:
    if member.program != process.kvorum():
        with pytest.raises(RefusedCallError, match="501 needs_kvorum"):
            console.call("revision_at", time=now_ms())
        return
    client.put("a", "old")
    old = console.call("revision_at", time=2 * now_ms())["revision"]
    assert old == client.maintenance.status().revision

    def recorded_time() -> int | None:
        asked = now_ms() - 20
        return asked + 10 if console.call("revision_at", time=asked)["revision"] == old else None

    then = wait_until(recorded_time)
    client.put("a", "new")
    found = console.call("revision_at", time=then)
    assert found["revision"] == old
    assert found["time"] <= then
    with pytest.raises(RefusedCallError, match="400 invalid: the record of times begins at 2"):
        console.call("revision_at", time=0)


def test_a_learner_without_a_leader_answers_and_others_have_earlier_times(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()]) as cluster:
        leader = cluster.wait_leader()
        before_join = now_ms() + 2
        learner = cluster.join(process.kvorum(), learner=True)
        with Console("--endpoints", f"{learner.endpoint},{leader.endpoint}") as own:
            assert own.call("revision_at", time=before_join)["revision"] == 1
        leader.kill()
        with Console("--endpoints", learner.endpoint) as own:
            wait_until(lambda: any(one["points"] for one in own.call("charts").get("members", ())))
