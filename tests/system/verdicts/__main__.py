"""Prints doctor's verdict beside the truth for each state, and counts its mistakes."""

# ruff: noqa: T201 - a program

import argparse
import os
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.system.verdicts.states import STATES
from tests.system.verdicts.trial import FAULTS, Trial

_ROW = "{:38} {:8} {:8} {}"
_NOT_JUDGED = "not judged"


def _run(transcripts, name):
    trial = Trial(name)
    with tempfile.TemporaryDirectory(prefix="kvorum-verdict-") as directory:
        try:
            trial.run(Path(directory))
        except BaseException:  # also what peers.leave_out raises; Ctrl-C reaches only the main thread
            trial.faults = [_NOT_JUDGED]
            trial.story.append(traceback.format_exc())
    (transcripts / f"{name}.txt").write_text(trial.transcript())
    print(_ROW.format(name, trial.truth, trial.verdict, ", ".join(trial.faults) or "ok"), flush=True)
    return trial.faults


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.verdicts", description=__doc__)
    parser.add_argument(
        "--source", type=os.path.abspath, help="the src directory of the members and of doctor"
    )
    parser.add_argument("--only", nargs="+", choices=STATES, default=list(STATES), metavar="STATE")
    parser.add_argument("--jobs", type=int, default=3, help="the number of states that run at once")
    parser.add_argument("--transcripts", type=Path, help="the directory for the findings and commands")
    options = parser.parse_args()
    if options.source and not Path(options.source, "kvorum").is_dir():
        parser.error(f"{options.source} does not contain the package kvorum")
    if options.source and os.environ.get("PYTHONPATH") != options.source:
        # Members inherit the module search path of this process, so it has to start again.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONPATH": options.source})
    transcripts = options.transcripts or Path(tempfile.mkdtemp(prefix="kvorum-verdicts-"))
    transcripts.mkdir(parents=True, exist_ok=True)
    print(_ROW.format("STATE", "TRUTH", "DOCTOR", "RESULT"))
    with ThreadPoolExecutor(options.jobs) as pool:
        faults = [one for found in pool.map(partial(_run, transcripts), options.only) for one in found]
    print(f"\n{len(options.only) - faults.count(_NOT_JUDGED)} states were judged. See {transcripts}.")
    print(*(f"{one}: {faults.count(one)}" for one in FAULTS), sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
