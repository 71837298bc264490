"""Failovers after ``kill -9`` of the leader, in three situations: ``python -m bench.failovers``.

Each lasts until a survivor acknowledges a put. The killed member then restarts. In the situation "plain", the
cluster is quiet for a moment before the next kill. In "restart", the kill follows as soon as the restarted
member serves clients. In "membership", it follows the response to a change: in turn the addition of a
learner, its promotion, the removal of a voter, an update of a peer URL, and a transfer of the leadership.
"""

import argparse
import compileall
import statistics
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.process import Member

from bench.harness import servers
from bench.harness.parts.cluster import seconds_without
from bench.separate import stores

_TARGET_SECONDS: Final = 0.3
_TIMEOUT_SECONDS: Final = 0.9
"""The shortest election timeout, less the age of the last heartbeat."""
_QUIET_SECONDS: Final = 0.15


def _plain(cluster: Cluster) -> Iterator[tuple[str, Member]]:
    while True:
        time.sleep(_QUIET_SECONDS)
        yield "quiet", cluster.wait_leader()


def _restart(cluster: Cluster) -> Iterator[tuple[str, Member]]:
    while True:
        yield "restart", cluster.wait_leader()


def _membership(cluster: Cluster) -> Iterator[tuple[str, Member]]:
    while True:
        leader = cluster.wait_leader()
        learner = cluster.announce(leader.program, learner=True)
        yield "add", leader
        leader = cluster.wait_leader()
        cluster.promote(cluster.id_of(learner), through=leader)
        yield "promote", leader
        leader, removed = cluster.wait_leader(), cluster.followers()[0]
        cluster.remove(removed, through=leader)
        removed.kill()
        yield "remove", leader
        leader, updated = cluster.wait_leader(), cluster.followers()[0]
        cluster.client(leader).member_update(cluster.id_of(updated), updated.peer_url)
        yield "update", leader
        leader, successor = cluster.wait_leader(), cluster.followers()[0]
        cluster.client(leader).move_leader(cluster.id_of(successor))
        yield "transfer", successor


SITUATIONS: Final = {"plain": _plain, "restart": _restart, "membership": _membership}
"""Each yields what has just happened, and the leader to kill."""


def measure(cluster: Cluster, situation: str, count: int) -> list[tuple[float, str]]:
    """Return the seconds of each failover, with what had happened before it."""
    found = []
    for _, (event, leader) in zip(range(count), SITUATIONS[situation](cluster), strict=False):
        found.append((seconds_without(cluster, leader), event))
        cluster.restart_all()
    return found


def main() -> int:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", choices=servers.FOLDERS, default=servers.COMPILED)
    parser.add_argument("--only", choices=SITUATIONS)
    parser.add_argument("--count", type=int, default=100, help="failovers in each situation (100)")
    options = parser.parse_args()
    program = stores.server_of(options.build).program
    compileall.compile_dir(servers.FOLDERS[servers.INTERPRETED], quiet=2)  # or each start takes longer
    servers.OUT.mkdir(parents=True, exist_ok=True)
    for situation in [options.only] if options.only else SITUATIONS:
        with (
            TemporaryDirectory(dir=servers.OUT) as folder,
            forming(Path(folder), [program] * 3, LOOSE) as cluster,
        ):
            found = sorted(measure(cluster, situation, options.count))
        times = [seconds for seconds, _ in found]
        late = [
            f"{1000 * seconds:,.0f} ms ({event})" for seconds, event in found if seconds >= _TARGET_SECONDS
        ]
        print(
            f"{situation}: median {1000 * statistics.median(times):,.0f} ms,"
            f" maximum {1000 * times[-1]:,.0f} ms;"
            f" {len(times) - len(late)} of {len(times)} under {1000 * _TARGET_SECONDS:.0f} ms,"
            f" {sum(seconds >= _TIMEOUT_SECONDS for seconds in times)} after an election timeout",
            *late,
            sep="\n  ",
            flush=True,
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
