"""Background jobs at the same time on the leader, while a client keeps the data near the quota.

Each job must finish, no request may fail, and no member may report a problem.
"""

import random
import shutil
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import grpc

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.scrub_pb2 import ScrubRequest, ScrubResponse
from tests.support import process
from tests.support.client import op_put, op_range
from tests.support.cluster import LOOSE, forming
from tests.support.waiting import wait_until

JOBS = ("scrub", "corruption_check", "defragmentation", "backup", "archive", "follower", "compaction")
QUOTA_BYTES = 16 << 20
HANG_SECONDS = 900
LIVE_SHARE = 0.45
FILL_SECONDS = 20
"""The writer needs this long for a whole quota, within ``MAX_BYTES_PER_SECOND``."""
MAX_BYTES_PER_SECOND = 5_000_000
GAVE_WAY = "a job gives way to a compaction"
COMPACTED = "finished scheduled compaction"


def soak_jobs(jobs, directory, say, *, quota=QUOTA_BYTES, seconds=0.0, voters=2):
    """Repeat the jobs for ``seconds``, until each has finished, and until writes have needed a compaction."""
    interval = max(1, quota >> 26)
    flags = [
        *LOOSE,
        f"--quota-backend-bytes={quota}",
        f"--memory-budget-bytes={max(128 << 20, quota // 2)}",  # the least allows two child processes
        "--auto-compaction-near-quota",
        "--election-timeout=5000",
        "--max-txn-ops=1000",
        "--snapshot-count=20",
        "--snapshot-catchup-entries=20",
    ]
    if "corruption_check" in jobs:
        flags += [f"--corrupt-check-time={interval}s", f"--compact-hash-check-time={interval}s"]
        flags += ["--feature-gates=CompactHashCheck=true"]
    if "archive" in jobs:
        (directory / "archive").mkdir()
        flags += [f"--archive-url=file://{directory}/archive", f"--archive-snapshot-interval={8 * interval}s"]
        flags += [f"--archive-retention={8 * interval}s"]
    with (
        forming(directory, [process.kvorum()] * voters, flags) as cluster,
        cluster.fresh_client(cluster.wait_leader(), HANG_SECONDS) as client,
    ):
        run = Run(cluster, client, quota)
        run.fill()
        try:
            run.repeat(jobs, seconds, interval / 4)
        finally:
            run.report(say)
        run.check()


class Run:
    """Has a method for each of ``JOBS``, which returns when that job has finished once more."""

    def __init__(self, cluster, client, quota):
        self.cluster, self.client, self.quota = cluster, client, quota
        self.voters, self.leader = list(cluster.members), cluster.wait_leader()
        self.value = random.Random(0).randbytes(min(quota // 200, 500_000))
        self.seconds = defaultdict(list)
        self.has_failed = False
        self.keys = self.puts = 0

    def fill(self):
        """Write the live keys, at most a million, and history until a compaction is nearly due."""
        value = bytes(max(200, self.quota >> 21))
        while self.keys * (len(value) + 60) < self.quota * LIVE_SHARE:
            self.client.txn(success=[op_put(b"live/%07d" % (self.keys + n), value) for n in range(250)])
            self.keys += 250
        while self.puts * len(self.value) < self.quota * (0.72 - LIVE_SHARE):
            self.put()
            time.sleep(len(self.value) / MAX_BYTES_PER_SECOND)  # the archive must keep up

    def repeat(self, jobs, seconds, rest_seconds):
        jobs_end, load_ends = threading.Event(), threading.Event()
        until, puts = time.monotonic() + seconds, self.puts + 0.3 * self.quota / len(self.value)
        put_seconds = len(self.value) / min(self.quota / FILL_SECONDS, MAX_BYTES_PER_SECOND)

        def is_over():
            is_enough = self.puts > puts and time.monotonic() > until
            return self.has_failed or (is_enough and all(self.seconds[job] for job in jobs))

        with ThreadPoolExecutor(len(jobs) + 2) as threads:
            load = [
                threads.submit(self._loop, *one, load_ends) for one in (("put", put_seconds), ("read", 0.1))
            ]
            running = [threads.submit(self._loop, job, rest_seconds, jobs_end) for job in jobs]
            try:
                wait_until(is_over, "the end of each job", seconds + HANG_SECONDS)
                jobs_end.set()
                for one in running:
                    one.result()
            finally:
                jobs_end.set()
                load_ends.set()
            for one in load:
                one.result()

    def _loop(self, name, rest_seconds, ends):
        try:
            while not ends.wait(rest_seconds):
                began = time.monotonic()
                getattr(self, name)()
                self.seconds[name].append(time.monotonic() - began)
        except Exception as error:
            self.has_failed = True
            raise AssertionError(f"{name} has failed: {error}") from error

    def report(self, say):
        for name, seconds in sorted(self.seconds.items()):
            say(f"{name}: {len(seconds)} times, at most {max(seconds, default=0):.1f} s")
        records = self.leader.log_records()
        gave_way = Counter(one["job"] for one in records if GAVE_WAY in one["msg"])
        compactions = [one for one in records if one["msg"] == COMPACTED]
        largest = max((one["current-db-size-bytes"] for one in compactions), default=0)
        say(f"{self.keys} keys, {len(compactions)} compactions, a file of up to {largest >> 20} MiB")
        say(f"jobs that gave way: {dict(gave_way)}")

    def check(self):
        for member in self.voters:
            client = self.cluster.client(member)
            assert client.range(b"hot").kvs[0].version == self.puts
            assert client.range(b"live/", b"live0", count_only=True).count == self.keys
            assert not client.status().errors
            for record in member.log_records():
                is_report = "problem" in record and "advice" in record
                if is_report and record["problem"] != "archive-disk":  # a test has one disk
                    assert self._is_about_newcomer(record), record
        self.scrub()

    def _is_about_newcomer(self, record):
        """A member that has no data yet has no hash either, and these checks follow each other closely."""
        is_check = record.get("problem") in ("corruption-check", "compaction-hash-check")
        causes = record.get("error", "")
        is_peer = causes.startswith("no hash from")
        return is_check and is_peer and not any(f"from {one.name}:" in causes for one in self.voters)

    def _wait_for_next(self, line):
        seen = {member: len(member.log_lines) for member in self.voters}

        def is_logged():
            return any(line in one for member, first in seen.items() for one in member.log_lines[first:])

        wait_until(lambda: self.has_failed or is_logged(), line, HANG_SECONDS, 0.2)

    def put(self):
        self.client.put(b"hot", self.value)
        self.puts += 1

    def read(self):
        """Read so many keys that the scrubber takes the member for busy."""
        self.client.txn(success=[op_range(b"live/%07d" % n) for n in range(100)])

    def scrub(self):
        *_, result = self.client.stream("kvorumpb.Scrub/Run", ScrubRequest(), ScrubResponse)
        assert not any((result.damage, result.difference, result.failures)), result

    def corruption_check(self):
        self._wait_for_next("finished peer corruption check")

    def defragmentation(self):
        self.client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)

    def backup(self):
        parts = self.client.stream(
            "etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest(), pb.SnapshotResponse
        )
        assert sum(len(part.blob) for part in parts) > self.quota * LIVE_SHARE / 2

    def archive(self):
        self._wait_for_next("archived a full snapshot")

    def follower(self):
        """Add a learner, which needs a snapshot, and remove it once it has caught up."""
        member = self.cluster.announce(process.kvorum(), learner=True)
        member.start(wait=False).wait_ready(HANG_SECONDS)
        member.wait_log("imported a database snapshot")
        self.cluster.remove(member, through=self.leader)
        member.kill()
        shutil.rmtree(member.data_dir)

    def compaction(self):
        """Compact as a client, but so little that the data stays near the quota."""
        kept = int(0.27 * self.quota / len(self.value))
        while not self.has_failed:
            try:
                self.client.compact(self.client.status().header.revision - kept, physical=True)
            except grpc.RpcError as error:
                if error.details() != errors.ERR_COMPACTED.message:
                    raise
                kept -= 1  # a member has compacted further
            else:
                self._wait_for_next("compacted the history because the quota is near")
                return
