"""The command line of the soak test."""

import argparse
import math
import random
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.support import process
from tests.system.soak.episodes import EPISODE_SECONDS, Plan, soak

PROGRAMS = {"kvorum": process.kvorum, "etcd": process.killable_etcd, "etcd-3.4": process.etcd34}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the soak test. Returns 1 and keeps the members' data if a check failed."""
    options = _options(arguments)
    kinds = options.members.split(",")
    programs = [PROGRAMS[kind]() for kind in kinds]
    directory = Path(tempfile.mkdtemp(prefix="kvorum-soak-"))
    again = f"--minutes {options.minutes:g} --members {options.members} --seed {options.seed}"
    _say(f"{len(programs)} members; again: python -m tests.system.soak {again}")
    try:
        soak(Plan(programs, options.seed, math.ceil(options.minutes * 60 / EPISODE_SECONDS)), directory, _say)
    except AssertionError as error:
        _say(f"{error}\nseed {options.seed}; the data of all members is in {directory}")
        return 1
    _remove(directory)
    return 0


def _options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.soak",
        description="A cluster of real members, killed and stopped at random under load.",
    )
    parser.add_argument("--minutes", type=float, default=10.0, help="(10)")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument(
        "--members",
        default="kvorum,kvorum,kvorum",
        help=f"of {', '.join(PROGRAMS)} (kvorum,kvorum,kvorum)",
    )
    return parser.parse_args(arguments)


def _remove(directory: Path) -> None:
    for path in sorted(directory.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    directory.rmdir()


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
