"""The command line: ``python -m tests.sim.repair_model --events N [--bug NAME]``."""

# ruff: noqa: T201

import argparse
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Final

from kvorum.runtime import garbage
from tests.sim.repair_model.bounds import usual_bound
from tests.sim.repair_model.bugs import BUGS, planted
from tests.sim.repair_model.search import ModelSearch

_SWITCHES: Final = (
    ("--defaults", "with_defaults", "give no member a flag of self-repair (default: no)"),
    ("--anytime", "is_anytime", "let the operator act between any two steps (default: for one event)"),
    ("--groups", "with_groups", "let one event concern several volumes (default: up to two events)"),
    ("--reduced", "is_reduced", "leave out some orders of the hosts (default: from three events on)"),
    ("--mistakes", "with_mistakes", "add five more mistakes of an operator (default: up to two events)"),
    ("--idle", "with_idle", "try elections and outages without a write, too (default: up to two events)"),
    ("--links", "with_links", "let single links break (default: up to two events)"),
    ("--compaction", "with_compaction", "let members forget earlier terms (default: up to two events)"),
    ("--split-joins", "with_split_joins", "make each change of a join a step (default: for one event)"),
    ("--stale", "with_stale", "let members decide on statuses from earlier steps (default: no)"),
)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("python -m tests.sim.repair_model", description="Check the planner.")
    parser.add_argument("--events", type=int, default=2, metavar="N", help="the most events (default: 2)")
    parser.add_argument(
        "--bug", choices=BUGS, help="plant a bug, and use only the kinds of event that show it"
    )
    parser.add_argument(
        "--members", type=int, choices=(3, 5), default=3, help="the size of the cluster (default: 3)"
    )
    for flag, field, text in _SWITCHES:
        parser.add_argument(flag, dest=field, action=argparse.BooleanOptionalAction, help=text)
    return parser


def main(arguments: Sequence[str]) -> int:
    """Search, and return 1 if a property is broken."""
    options = _parser().parse_args(arguments)
    usual, bug = usual_bound(options.events), BUGS.get(options.bug)
    chosen = {field: value for field, value in vars(options).items() if field != "bug" and value is not None}
    if bug:
        usual = usual._replace(kinds=bug.bound.kinds, with_defaults=bug.bound.with_defaults)
    bound = usual._replace(**chosen)
    began, search = time.perf_counter(), ModelSearch(bound)
    with planted(bug, bound.members) if bug else nullcontext():
        found = next(search.violations(), None)
    seconds = time.perf_counter() - began
    print(bound)
    print(f"{len(search.worlds):,} states, {search.transitions:,} transitions, {seconds:.0f} s")
    print("no violation" if found is None else found.describe())
    return int(found is not None)


if __name__ == "__main__":
    with garbage.paused():  # the states stay until the end, so a collection would only cost time
        code = main(sys.argv[1:])
        garbage.own_process()
        garbage.freeze(None)
    sys.exit(code)
