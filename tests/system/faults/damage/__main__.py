"""Runs damage trials: ``make damage``."""

# ruff: noqa: T201 - a program

import argparse
import shutil
import sys
import tempfile
import traceback
from collections import Counter
from pathlib import Path

from tests.system.faults.damage.sample import build
from tests.system.faults.damage.trial import Trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.faults.damage", description=__doc__)
    parser.add_argument("--trials", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1, help="fixes the choices, but not the layout of pages")
    parser.add_argument("--only", type=int, nargs="+", help="run the trials with these numbers")
    options = parser.parse_args()
    work, counts = Path(tempfile.mkdtemp(prefix="kvorum-damage-")), Counter()
    samples, numbers = build(work, options.seed), options.only or range(options.trials)
    for number in numbers:
        folder = work / str(number)
        trial = Trial(samples, folder, f"{options.seed}/{number}")
        try:
            trial.run()
        except Exception as error:
            (folder / "log").write_text("\n".join([*trial.member.log_lines, traceback.format_exc()]))
            print(number, *trial.steps, f"FAILED, see {folder}: {error!r:.900}", sep="; ", flush=True)
            counts["failed"] += 1
        else:
            print(number, *trial.steps, sep="; ", flush=True)
            counts.update(trial.steps[1:])
            shutil.rmtree(folder)
    print(*(f"{count:5} {name}" for name, count in sorted(counts.items())), sep="\n")
    print(f"{len(numbers)} trials, {counts['failed']} failed")
    if counts["failed"]:
        return 1
    shutil.rmtree(work)
    return 0


if __name__ == "__main__":
    sys.exit(main())
