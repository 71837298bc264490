"""The cost of a scrub for clients, and the return of a wiped member: ``python -m bench.repair``.

h2load keeps 1,024 puts in flight to the leader of a store that begins with 20,000 values of 2 kB. The
throughput during ``kvorumctl scrub`` of the leader, or during its first 30 s, is divided by the mean
throughput in the 3 s before and after it. Each round starts new members.

For the wiped member, the store has a million values. Once there are three voters, a follower is killed, its
directory is deleted, and it restarts with ``--auto-join``. The time ends when it serves clients and the
leader lists it as a voter with a new ID. From the kill on, a client of each other member puts and gets a key
ten times a second, with a timeout of 5 s and without retries.
"""

import argparse
import os
import shutil
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import grpc
from tests.support.client import Client
from tests.support.process import Member

from bench.harness import servers
from bench.harness.load import h2load
from bench.harness.load.h2load import LoadError
from bench.harness.model import FULL, Bench, Part
from bench.harness.parts import checked, large
from bench.harness.run import started
from bench.harness.servers import Server
from bench.separate import stores

SECTION: Final = "Scrub and repair"
SCRUBBED_KEYS: Final = 20_000
"""A scrub rests most of the time under a full load, so only that of a small store ends soon."""
_WINDOW_SECONDS: Final = 3.0
_LONGEST_SCRUB_SECONDS: Final = 30.0
"""The puts end after so long, and the rest of the scrub is then quick."""
_CALL_SECONDS: Final = 5.0
"""The timeout of a client's call, as in ``etcdctl``."""
_DISK_BYTES_PER_KEY: Final = 4 * 4096
"""Three members and a reserve. LMDB gives a value of 2 kB a whole page."""


# --- puts beside a scrub -----------------------------------------------------------------------------------


@contextmanager
def _endless_puts(bench: Bench) -> Iterator[None]:
    """Keep 1,024 puts in flight. A pause between two loads would let the scrub speed up."""
    with checked.endless_puts(bench, 10_000) as load:
        yield
        if load.poll() is not None:
            raise LoadError("the puts ended before the scrub")


def _rate_during(bench: Bench, work: Callable[[], object]) -> tuple[float, float]:
    """Return the applied puts a second during some work, and its seconds."""
    revision, began = bench.revision(), time.perf_counter()
    work()
    puts, seconds = bench.revision() - revision, time.perf_counter() - began
    return puts / seconds, seconds


def _scrub_round(bench: Bench) -> tuple[float, float, float]:
    """Return the put rate around a scrub of the leader, the rate during it, and the seconds of that load."""
    with ThreadPoolExecutor(1) as thread:
        with _endless_puts(bench):
            before, _ = _rate_during(bench, lambda: time.sleep(_WINDOW_SECONDS))
            scrub = thread.submit(stores.scrub, bench)
            during, seconds = _rate_during(bench, lambda: wait([scrub], _LONGEST_SCRUB_SECONDS))
        scrub.result()
    with _endless_puts(bench):
        after, _ = _rate_during(bench, lambda: time.sleep(_WINDOW_SECONDS))
    return (before + after) / 2, during, seconds


def scrub_rows(server: Server, work: Path, members: int, rounds: int) -> list[tuple[str, str]]:
    """Measure puts beside a scrub, with new members in each round."""
    part, samples = Part("scrub", SECTION, (), (0,) * members, large.FLAGS, large.load), []
    for _ in range(rounds):
        with (
            TemporaryDirectory(dir=work) as folder,
            started(part, server, replace(FULL, keys=SCRUBBED_KEYS), Path(folder)) as bench,
        ):
            samples.append(_scrub_round(bench))
    around, during, seconds = map(statistics.median, zip(*samples, strict=True))
    ratios = sorted(sample[1] / sample[0] for sample in samples)
    name = "one member" if members == 1 else "three members"
    spread = f"{statistics.median(ratios):.0%} (from {ratios[0]:.0%} to {ratios[-1]:.0%})"
    return [
        (f"{name}: throughput without a scrub", f"{around:,.0f}/s"),
        (f"{name}: throughput during a scrub", f"{during:,.0f}/s for {seconds:.0f} s"),
        (f"{name}: relative throughput", spread),
    ]


# --- a wiped member ----------------------------------------------------------------------------------------


def _call_until(ended: threading.Event, member: Member) -> list[tuple[float, str]]:
    """Put and get a key without retries. Returns the seconds and the error of each call."""
    calls = []
    with Client(member.endpoint, _CALL_SECONDS, wait_for_ready=False) as client:
        while not ended.wait(0.1):
            for call in (lambda: client.put(b"beside", b""), lambda: client.get(b"beside")):
                began, failure = time.perf_counter(), ""
                try:
                    call()
                except grpc.RpcError as error:
                    failure = error.details()
                calls.append((time.perf_counter() - began, failure))
    return calls


def _grow_to_three(bench: Bench) -> float:
    """Add two members. Returns the seconds of the first, which joins as in the row ``new-member``."""
    cluster = bench.cluster
    bench.member.start(wait=False).wait_ready(stores.WAIT_SECONDS)
    seconds, second = large.new_member(bench).value, cluster.members[-1]
    cluster.promote(cluster.id_of(second))
    second.flags += (stores.AUTO_JOIN,)
    second.restart()
    stores.join(bench, stores.add_blank(bench))
    return seconds


def _wipe(bench: Bench) -> tuple[float, list[tuple[float, str]]]:
    """Wipe a follower. Returns the seconds until it votes again, and the calls to the others meanwhile."""
    *others, wiped = bench.cluster.members
    bench.cluster.lead(others[0])
    ended = threading.Event()
    with ThreadPoolExecutor() as threads:
        clients = [threads.submit(_call_until, ended, member) for member in others]
        try:
            wiped.kill()
            shutil.rmtree(wiped.data_dir)
            os.sync()
            seconds = stores.join(bench, wiped)
            large.check_keys(bench, wiped)
        finally:
            ended.set()
    return seconds, [call for client in clients for call in client.result()]


def wiped_rows(server: Server, work: Path, keys: int) -> list[tuple[str, str]]:
    """Measure a new member, and then a wiped one, on the store of ``harness/parts/large.py``."""
    with (
        TemporaryDirectory(dir=work) as folder,
        stores.written(server, Path(folder), keys, large.VALUE, large.FLAGS) as bench,
    ):
        new_member = _grow_to_three(bench)
        seconds, calls = _wipe(bench)
    failures = [failure for _, failure in calls if failure]
    for failure in sorted(set(failures)):
        print(f"bench: {failures.count(failure)} calls failed with: {failure}", file=sys.stderr)
    return [
        ("time until a new member serves", f"{new_member:.1f} s"),
        ("time until a wiped member votes again", f"{seconds:.1f} s"),
        ("ratio of these times", f"{seconds / new_member:.2f}"),
        ("failed calls to the other members", f"{len(failures)} of {len(calls)}"),
        ("maximum latency of these calls", f"{max(took for took, _ in calls) * 1000:,.0f} ms"),
    ]


def main() -> int:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", choices=servers.FOLDERS, default=servers.COMPILED)
    parser.add_argument("--only", choices=("scrub", "wiped"))
    parser.add_argument("--rounds", type=int, default=3, help="scrubs for each size of the cluster (3)")
    parser.add_argument("--keys", type=int, default=FULL.keys, help="keys of the wiped member (1,000,000)")
    options = parser.parse_args()
    server = stores.server_of(options.build)
    if options.only != "wiped" and not h2load.available():
        raise SystemExit(h2load.MISSING)
    stores.require_space(servers.OUT, options.keys * _DISK_BYTES_PER_KEY)
    parts = [
        ("wiped", lambda: wiped_rows(server, servers.OUT, options.keys)),
        ("scrub", lambda: scrub_rows(server, servers.OUT, 1, options.rounds)),
        ("scrub", lambda: scrub_rows(server, servers.OUT, 3, options.rounds)),
    ]
    for name, measure in parts:
        if options.only in (None, name):
            rows = measure()
            print(*map(": ".join, rows), sep="\n", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
