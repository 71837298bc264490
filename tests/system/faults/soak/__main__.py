"""The command line of the soak test."""

import argparse
import math
import random
import shlex
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.support import process
from tests.system.faults.soak.accidents import EVENTS
from tests.system.faults.soak.episodes import EPISODE_SECONDS, Plan, soak
from tests.system.faults.soak.jobs import JOBS, soak_jobs
from tests.system.faults.soak.repairs import shuffled, soak_repairs

PROGRAMS = {"kvorum": process.kvorum, "etcd": process.killable_etcd, "etcd-3.4": process.etcd34}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the soak test. Returns 1 and keeps the members' data if a check failed."""
    options = _options(arguments)
    kinds = options.members.split(",")
    programs = [PROGRAMS[kind]() for kind in kinds]
    directory = Path(tempfile.mkdtemp(prefix="kvorum-soak-"))
    again = f"--minutes {options.minutes:g} --members {options.members} --seed {options.seed}"
    again += f" --only {options.only}" if options.only else ""
    again += f" --events {shlex.join(options.events)}" if options.events else ""
    again += f" --quota-mib {options.quota_mib}"
    seconds = options.minutes * (60 if options.only else 20)
    _say(f"{len(programs)} members; again: python -m tests.system.faults.soak {again}")
    try:
        if options.only in (None, "faults"):
            soak(Plan(programs, options.seed, math.ceil(seconds / EPISODE_SECONDS)), directory, _say)
        if options.only in (None, "repair"):
            choose = random.Random(options.seed)
            events = shuffled(options.events or list(EVENTS), choose, seconds)
            (directory / "repair").mkdir()
            soak_repairs(events, choose, directory / "repair", _say, members=len(programs))
        if options.only in (None, "jobs"):
            (directory / "jobs").mkdir()
            quota, voters = options.quota_mib << 20, len(programs) - 1  # the last one keeps joining
            soak_jobs(JOBS, directory / "jobs", _say, quota=quota, seconds=seconds, voters=voters)
    except AssertionError as error:
        _say(f"{error}\nseed {options.seed}; the data of all members is in {directory}")
        return 1
    _remove(directory)
    return 0


def _options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.faults.soak",
        description="A cluster of real members, killed and stopped at random under load.",
    )
    parser.add_argument("--minutes", type=float, default=10.0, help="(10)")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument(
        "--members",
        default="kvorum,kvorum,kvorum",
        help=f"of {', '.join(PROGRAMS)} (kvorum,kvorum,kvorum)",
    )
    parser.add_argument(
        "--only",
        choices=("faults", "repair", "jobs"),
        help="only kills and pauses, rounds with --auto-repair, or background jobs (all three)",
    )
    parser.add_argument("--quota-mib", type=int, default=64, help="the quota for the background jobs (64)")
    parser.add_argument(
        "--events",
        nargs="+",
        choices=EVENTS,
        metavar="EVENT",
        help=f"what a round with --auto-repair begins with, of: {', '.join(EVENTS)} (all)",
    )
    options = parser.parse_args(arguments)
    kinds = options.members.split(",")
    if len(kinds) < 3 or set(kinds) != {"kvorum"}:
        if options.only in ("repair", "jobs"):
            parser.error(f"--only {options.only} needs three or more members, all of Kvorum")
        options.only = "faults"
    return options


def _remove(directory: Path) -> None:
    for path in sorted(directory.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    directory.rmdir()


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
