"""The command line: ``python -m kvorum.sim.repair_model --events N [--bug NAME]``."""

# ruff: noqa: T201

import argparse
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext

from kvorum.runtime import garbage
from kvorum.sim.repair_model.bugs import BUGS, planted
from kvorum.sim.repair_model.search import ModelSearch, SearchBound, usual_bound


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("python -m kvorum.sim.repair_model", description="Check self-repair.")
    parser.add_argument("--events", type=int, default=2, metavar="N", help="the most events (default: 2)")
    parser.add_argument(
        "--bug", choices=BUGS, help="plant a bug, and use only the kinds of event that show it"
    )
    for name, text in (
        ("--anytime", "let the operator act between any two steps (default: for one event)"),
        ("--groups", "let one event concern several volumes (default: up to two events)"),
        ("--reduced", "leave out some orders of the hosts (default: from three events on)"),
    ):
        parser.add_argument(name, action=argparse.BooleanOptionalAction, help=text)
    return parser


def main(arguments: Sequence[str]) -> int:
    """Search, and return 1 if a property is broken."""
    options = _parser().parse_args(arguments)
    usual, bug = usual_bound(options.events), BUGS.get(options.bug)
    bound = SearchBound(
        options.events,
        with_groups=usual.with_groups if options.groups is None else options.groups,
        is_anytime=usual.is_anytime if options.anytime is None else options.anytime,
        is_reduced=usual.is_reduced if options.reduced is None else options.reduced,
        kinds=bug.bound.kinds if bug else (),
    )
    began, search = time.process_time(), ModelSearch(bound)
    with planted(bug) if bug else nullcontext():
        found = next(search.violations(), None)
    seconds = time.process_time() - began
    print(bound)
    print(f"{len(search.worlds):,} states, {search.transitions:,} transitions, {seconds:.0f} s of CPU")
    print("no violation" if found is None else found.describe())
    return int(found is not None)


if __name__ == "__main__":
    with garbage.paused():  # the states stay until the end, so a collection would only cost time
        code = main(sys.argv[1:])
        garbage.own_process()
        garbage.freeze(None)
    sys.exit(code)
