"""The episodes of the soak test: load with faults, recovery, checks; repeated until the time is up."""

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

from tests.support.clients.load import Load
from tests.support.cluster import Cluster, forming
from tests.support.history import READ, WRITE, Operation
from tests.support.process import Program
from tests.system.faults.soak.faults import Faults

FLAGS: Final = ("--snapshot-count=1000",)
"""Every episode includes snapshots and their purging."""
KVORUM_FLAGS: Final = (*FLAGS, "--snapshot-catchup-entries=200")
"""Members that were down long enough also receive a snapshot."""
PROGRESS: Final = 10
PROGRESS_SECONDS: Final = 30.0
"""After each fault, the recovered cluster must acknowledge ``PROGRESS`` writes within this time."""
REST_SECONDS: Final = 1.0

EPISODE_SECONDS: Final = 30.0

type Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Plan:
    """What to run: ``episodes`` with ``episode_seconds`` of faults each."""

    programs: Sequence[Program]
    seed: int
    episodes: int
    episode_seconds: float = EPISODE_SECONDS
    clients: int = 6
    keys: int = 8


def soak(plan: Plan, directory: Path, say: Say) -> None:
    """Run the episodes. Raises AssertionError if a check fails."""
    ours = all(program.name == "kvorum" for program in plan.programs)
    with forming(directory, plan.programs, KVORUM_FLAGS if ours else FLAGS) as cluster:
        choose = random.Random(plan.seed)
        faults = Faults(cluster, choose)
        for number in range(1, plan.episodes + 1):
            until = time.monotonic() + plan.episode_seconds
            load = Load(cluster, choose.randrange(1 << 32), plan.clients, plan.keys)
            _episode(load, faults, choose, until)
            cluster.wait_leader()
            load.check()
            say(f"episode {number}: {_told(load.operations)}; all is as it should be")
            _forget(cluster)
        say("; ".join(f"{name} {count}x" for name, count in sorted(faults.counts.items())))


def _episode(load: Load, faults: Faults, choose: random.Random, until: float) -> None:
    with load.running():
        while time.monotonic() < until:
            time.sleep(choose.random() * REST_SECONDS)
            struck = faults.strike()
            try:
                load.wait_acknowledged(PROGRESS, PROGRESS_SECONDS)
            except AssertionError as error:
                raise AssertionError(f"after {struck!r}: {error}") from None


def _forget(cluster: Cluster) -> None:
    """Compact, so that the next episode does not carry this one's history."""
    client = cluster.client(cluster.wait_leader())
    client.compact(client.range(b"\0").header.revision)


def _told(operations: Sequence[Operation]) -> str:
    answered = [operation for operation in operations if operation.revision]
    ends = sorted(operation.ended for operation in answered if operation.kind == WRITE)
    longest = max((after - before for before, after in pairwise(ends)), default=0.0)
    return (
        f"{len(ends)} writes acknowledged, {len(operations) - len(answered)} not, "
        f"{sum(operation.kind == READ for operation in answered)} linearizable reads, "
        f"longest without a write {longest:.2f} s"
    )
