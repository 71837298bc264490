"""The command line of ``make test-release``, ``make test-platforms`` and ``make search``."""

import argparse
import random
import signal
import subprocess
import sys
from pathlib import Path

from tests.release_runner.runner import FIXED_SEED, ReleaseError, run, say
from tests.release_runner.search import search
from tests.release_runner.stages import LONG_RUNS, PLATFORMS, RELEASE, TURNS

ROOT = Path(__file__).parents[2]
KINDS = {"check": RELEASE, "platforms": PLATFORMS, "search": LONG_RUNS}


def stages_named(names, kind):
    """Return stages by their targets. Those of any kind can be named, and the given kind's come first."""
    names = [*names, *(("sim-seeds", "sim-model") if "sim" in names else ())]
    known = {stage.target: stage for stage in (*KINDS[kind], *RELEASE, *PLATFORMS, *LONG_RUNS)}
    return [stage for target, stage in known.items() if target in names]


def _options():
    parser = argparse.ArgumentParser("make test-release|test-platforms|search ARGS=")
    parser.add_argument("--kind", choices=KINDS, default="check", help="set by the make target")
    parser.add_argument("--only", nargs="+", action="extend", metavar="STAGE", help="run only these stages")
    parser.add_argument("--fresh", action="store_true", help="repeat passed stages too")
    parser.add_argument("--seed", type=int, help=f"the first seed ({FIXED_SEED}; for a search, a new one)")
    parser.add_argument("--minutes", type=float, default=60, help="for how long a search begins turns (60)")
    names = {kind: [stage.target for stage in stages] for kind, stages in KINDS.items()}
    names["search"] += ["sim"]
    turns = [turn.name for turn in TURNS]
    listed = [f"Stages of the {kind}: {', '.join(its)}." for kind, its in names.items()]
    parser.epilog = " ".join([*listed, f"Turns of the search: {', '.join(turns)}."])
    options = parser.parse_args()
    known = {name for its in names.values() for name in its} | {*(turns if options.kind == "search" else ())}
    if unknown := sorted(set(options.only or ()) - known):
        parser.error(f"there is no stage {', '.join(unknown)}. {parser.epilog}")
    if not (ROOT / ".git").exists():
        parser.error("it needs a clone with its history, because the upgrade tests run earlier releases")
    return options


def _search(options):
    """Run the stages that ``--only`` names, each to its end, and then the turns."""
    seed = random.SystemRandom().randrange(1000, 1 << 30) if options.seed is None else options.seed
    turns = [turn for turn in TURNS if not options.only or turn.name in options.only]
    stages = stages_named({*(options.only or ())} - {turn.name for turn in turns}, "search")
    status = run(stages, ROOT, kind="search", is_fresh=options.fresh, seed=seed) if stages else 0
    return status | (search(turns, ROOT, minutes=options.minutes, seed=seed) if turns else 0)


def _check(options):
    every = KINDS[options.kind]
    chosen = stages_named(options.only, options.kind) if options.only else every
    seed = FIXED_SEED if options.seed is None else options.seed
    status = run(chosen, ROOT, kind=options.kind, is_fresh=options.fresh, seed=seed)
    if (count := len({*chosen} & {*every})) < len(every):
        say(f"This run has covered {count} of the {len(every)} stages of its kind.")
    return status


def main():
    options = _options()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:  # nohup ignores it
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        return _search(options) if options.kind == "search" else _check(options)
    except (OSError, ReleaseError, subprocess.CalledProcessError) as error:
        return f"error: {error}"


if __name__ == "__main__":
    sys.exit(main())
