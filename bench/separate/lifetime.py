"""A member's memory in each phase of its life: ``python -m bench.lifetime`` (Linux, a few minutes).

The member is compiled if ``make bench`` has built it. It has the production guide's settings and the smallest
budget. The exit status is 1 if, together with its child processes, it exceeds 128 MiB in any phase. The index
of data beyond 10 MB is allowed in addition.

Each result is the highest sum of ``RssAnon`` of the member and its child processes, sampled every 5 ms. A
cgroup also counts the kernel's own memory, and cached pages, which it reclaims at the limit.
"""

import argparse
import random
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import op_put
from tests.support.cluster import Cluster

from bench.harness import report, results, servers

MIB: Final = 1 << 20
LIMIT_MIB: Final = 128
VALUE_BYTES: Final = 2000
KEY_BYTES: Final = 460
"""What the manual gives for a key with two revisions."""
PUTS_PER_TXN: Final = 100
WRITERS: Final = 5
LONG_LOG_MB: Final = 100
"""More than a segment, and more than the limit leaves for entries."""
WAIT_SECONDS: Final = 300


def anonymous_kib(pid: int, parent_command: bytes = b"") -> list[int]:
    """Return the ``RssAnon`` of a process, and then that of each of its descendants."""
    folder = Path(f"/proc/{pid}")
    try:
        command = (folder / "cmdline").read_bytes()
        own = re.search(rb"RssAnon:\s*(\d+)", (folder / "status").read_bytes())
        children = (folder / f"task/{pid}/children").read_bytes().split()
    except OSError:
        return []
    if own is None or command == parent_command:  # before its exec, a child shares its parent's memory
        return []
    return [int(own[1]), *(size for child in children for size in anonymous_kib(int(child), command))]


class Life:
    """A cluster of etcd, whose first two members become Kvorum. The first one is measured."""

    def __init__(self, folder: Path, package: Path, megabytes: int) -> None:
        authority = Authority(folder / "tls")
        pair = authority.issue("member")
        tls = f"cert-file={pair.cert}", f"key-file={pair.key}", f"trusted-ca-file={authority.path}"
        flags = [f"--{side}{flag}" for side in ("", "peer-") for flag in (*tls, "client-cert-auth")]
        flags += ["--auto-compaction-retention=1h", "--election-timeout=3000"]
        self.cluster: Final = Cluster(folder, flags, credentials=authority.credentials(pair))
        self.peaks: Final[dict[str, int]] = {}
        self._ctl_flags: Final = authority.ctl_flags(pair)
        self._program: Final = servers.kvorum("measured", package).program
        self._megabytes: Final = megabytes
        self._dice: Final = random.Random(0)
        (folder / "archive").mkdir()

    @property
    def member(self) -> process.Member:
        """The member that is measured."""
        return self.cluster.members[0]

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Note the highest memory during the block, sampled every 5 ms."""
        done = threading.Event()

        def sample() -> list[int]:
            highest: list[int] = []
            while not done.wait(0.005):
                if self.member.running:
                    highest = max(highest, anonymous_kib(self.member.pid), key=sum)
            return max(highest, anonymous_kib(self.member.pid), key=sum)

        with ThreadPoolExecutor(1) as thread:
            sampling = thread.submit(sample)
            try:
                yield
            finally:
                done.set()
        sizes = sampling.result()
        self.peaks[name] = round(sum(sizes) / 1024)
        print(f"{name}: {self.peaks[name]} MiB", [size // 1024 for size in sizes], flush=True)

    def start_kvorum(self, member: process.Member, budget_mib: int = 32) -> None:
        """Start a member as Kvorum, and wait until it has caught up."""
        member.program = process.Program(
            "kvorum",
            (
                *self._program.command,
                f"--memory-budget-bytes={budget_mib * MIB}",
                f"--archive-url=file://{self.cluster.directory}/archive",
                "--auto-compaction-near-quota",
                "--auto-defrag",
            ),
        )
        member.start(wait=False).wait_ready(WAIT_SECONDS)
        self.cluster.wait_level(WAIT_SECONDS)

    def write(self, megabytes: int) -> None:
        """Overwrite the keys in turn with random values, and compact the history after each 10 MB."""
        client = self.cluster.client(self.cluster.wait_leader())
        keys_per_mb = 10**6 // VALUE_BYTES

        def put_from(first: int) -> int:
            keys = (b"%050d" % ((first + n) % (self._megabytes * keys_per_mb)) for n in range(PUTS_PER_TXN))
            puts = [op_put(key, self._dice.randbytes(VALUE_BYTES)) for key in keys]
            return client.txn(success=puts).header.revision

        with ThreadPoolExecutor(WRITERS) as threads:
            for done in range(0, megabytes, 10):
                firsts = range(done * keys_per_mb, (done + 10) * keys_per_mb, PUTS_PER_TXN)
                client.compact(max(threads.map(put_from, firsts)), physical=done + 10 >= megabytes)

    def run_jobs(self, *commands: tuple[str, ...]) -> None:
        """Run commands of ``kvorumctl`` at the same time."""
        ctl = Path(sys.executable).with_name("kvorumctl"), *self._ctl_flags
        flags = f"--endpoints={self.member.url}", f"--command-timeout={WAIT_SECONDS}s"
        running = [subprocess.Popen([*ctl, *flags, *words], stdout=subprocess.PIPE) for words in commands]
        for one in running:
            output, _ = one.communicate()
            assert not one.returncode, output

    def leave_behind(self, member: process.Member) -> None:
        """Kill a follower, and write so much that it needs a snapshot."""
        member.kill()
        self.write(30)  # more than half of the budget, and etcd shortens its log only every 100 entries

    def live_beside_etcd(self) -> None:
        """Measure the takeover, and snapshots from and to etcd."""
        cluster = self.cluster
        cluster.form([process.etcd37()] * 3)
        member, with_long_log, etcd = cluster.members
        self.write(max(LONG_LOG_MB, self._megabytes))
        etcd.stop()
        short_log = "--snapshot-count=10", "--snapshot-catchup-entries=1"
        etcd.program = process.Program("etcd", (*etcd.program.command, *short_log), etcd.program.ready)
        etcd.start()
        cluster.lead(with_long_log)
        member.stop()
        with self.phase("takeover from etcd, with a long log"):
            self.start_kvorum(member)
        member.stop()
        self.write(LONG_LOG_MB)
        with self.phase("catching up from etcd's long log"):
            self.start_kvorum(member)
        cluster.lead(etcd)
        self.leave_behind(member)
        with self.phase("receiving a snapshot from etcd"):
            self.start_kvorum(member)
            member.wait_log("imported a database snapshot")
        with self.phase("snapshot for the archive"):
            cluster.lead(member)
            member.wait_log("archived a full snapshot", WAIT_SECONDS)
        self.leave_behind(etcd)
        with self.phase("sending a snapshot to etcd"):
            etcd.start().wait_log("applied snapshot")

    def live_beside_kvorum(self) -> None:
        """Measure the jobs, snapshots between members of Kvorum, and restarts."""
        cluster = self.cluster
        member, other, _ = cluster.members
        backup = "snapshot", "save", str(cluster.directory / "backup")
        jobs = {"scrub": ("scrub",), "backup": backup, "defragmentation": ("defrag",)}
        with self.phase("writes, with archive and compaction"):
            self.write(30)
        for name, words in jobs.items():
            with self.phase(name):
                self.run_jobs(words)
        self.leave_behind(other)
        with self.phase("these three at once, while sending a snapshot"), ThreadPoolExecutor(1) as thread:
            starting = thread.submit(self.start_kvorum, other)
            while not starting.done():
                self.run_jobs(*jobs.values())
            starting.result()
            other.wait_log("imported a database snapshot")
        cluster.lead(other)
        self.leave_behind(member)
        with self.phase("receiving a snapshot from Kvorum"):
            self.start_kvorum(member)
            member.wait_log("imported a database snapshot")
        member.stop()
        with self.phase("start"):
            self.start_kvorum(member)
        member.stop()
        self.start_kvorum(member, budget_mib=8192)
        for _ in range(LONG_LOG_MB):
            cluster.client(member).put(b"large", self._dice.randbytes(10**6))
        member.kill()
        with self.phase("start after a kill, with the long log of a larger budget"):
            self.start_kvorum(member)


def measure(package: Path, megabytes: int) -> dict[str, int]:
    """Return the highest memory of each phase, in MiB."""
    with tempfile.TemporaryDirectory() as folder:
        life = Life(Path(folder), package, megabytes)
        with closing(life.cluster):
            life.live_beside_etcd()
            life.live_beside_kvorum()
    return life.peaks


def main() -> int:
    """Run the benchmark. With the default settings, record it in RESULTS.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[10, 100], help="the sizes of the data")
    build = servers.best_build()
    parser.add_argument("--package", type=Path, default=servers.FOLDERS[build], help="the folder with Kvorum")
    options = parser.parse_args()
    about = report.about("bench.lifetime", build=build)
    runs = [measure(options.package, megabytes) for megabytes in options.megabytes]
    if options == parser.parse_args([]):
        rows = [(name, *(f"{run[name]} MiB" for run in runs)) for name in runs[0]]
        headings = "", *(f"{megabytes} MB of data" for megabytes in options.megabytes)
        results.record("Memory in each phase", headings, rows, about)
    limits = [
        LIMIT_MIB + max(0, size - 10) * 10**6 / VALUE_BYTES * KEY_BYTES / MIB for size in options.megabytes
    ]
    return int(any(max(run.values()) > limit for run, limit in zip(runs, limits, strict=True)))


if __name__ == "__main__":
    sys.exit(main())
