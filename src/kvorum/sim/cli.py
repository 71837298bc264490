"""The command line: ``python -m kvorum.sim --seed N``, or many seeds."""

import argparse
import dataclasses
import multiprocessing
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from typing import Any, Final, NoReturn

from kvorum.sim import profile as profiles
from kvorum.sim import recording
from kvorum.sim.bugs import injected_bugs
from kvorum.sim.bugs.injected_bugs import Bug
from kvorum.sim.bugs.source_imports import prefer_source
from kvorum.sim.run import Run, Verdict

TAIL_SHOWN: Final = 60


class SimulatorCommand:
    """What the command line can run. The tests derive commands with more clients, faults and checkers."""

    module = "kvorum.sim"
    run_type: type[Run] = Run
    profile_type = profiles.Profile
    bugs: Mapping[str, Bug] = injected_bugs.BUGS
    modes: Mapping[str, tuple[Callable[[int], profiles.Profile], str]] = {"": (profiles.draw, "")}
    """For each flag, the function that draws a seed's profile, and the help. The empty one is the default."""

    def profile(self, seed: int, bug: str | None, changes: dict[str, Any], mode: str) -> profiles.Profile:
        """Return the bug's profile or else the seed's, with some fields changed. Raises ValueError."""
        if bug is not None:
            return self.bugs[bug].profile_with(changes)
        return profiles.adjusted(self.modes[mode][0](seed), changes)

    def switched_on(self, bug: str | None) -> AbstractContextManager[None]:
        return nullcontext() if bug is None else injected_bugs.switched_on(self.bugs[bug])

    def run(
        self, seed: int, bug: str | None, changes: dict[str, Any], mode: str = "", verbose: bool = False
    ) -> Verdict:
        profile = self.profile(seed, bug, changes, mode)
        with self.switched_on(bug):
            return self.run_type(seed, profile, _print if verbose else None).verdict()


SIMULATOR: Final = SimulatorCommand()


def main(arguments: Sequence[str], command: SimulatorCommand = SIMULATOR) -> int:
    """Run the seeds. Returns 0 if all passed, 1 if one failed, 2 if the arguments are wrong."""
    options = _parser(command).parse_args(arguments)
    seeds = range(options.seed, options.seed + 1) if options.seeds is None else options.seeds
    try:
        changes = _changes(options.set, command.profile_type())
        for seed in seeds:
            command.profile(seed, options.bug, changes, options.mode)
    except ValueError as error:
        sys.stderr.write(f"error: {error}\n")
        return 2
    if options.record:
        profile = command.profile(options.seed, options.bug, changes, options.mode)
        with command.switched_on(options.bug):
            recording.record(command.run_type, options.seed, profile)
        return 0  # the recording has the verdict
    run = partial(command.run, bug=options.bug, changes=changes, mode=options.mode, verbose=options.verbose)
    if len(seeds) == 1:
        verdict = run(seeds[0])
        _report(verdict, options)
        return 1 if verdict.checker else 0
    return _run_many(run, seeds, options)


def run_program(command: SimulatorCommand = SIMULATOR) -> NoReturn:
    """Run the seeds that the process's arguments name, and exit."""
    try:
        status = main(sys.argv[1:], command)
        sys.stdout.flush()
    except BrokenPipeError:  # a reader such as head has seen enough
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes again at its exit
        status = 128 + signal.SIGPIPE
    sys.exit(status)


def _parser(command: SimulatorCommand) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=f"python -m {command.module}", description="Run simulated clusters."
    )
    parser.add_argument("--seed", type=int, default=1, help="the seed to run (default 1)")
    parser.add_argument("--seeds", type=_range, help="A..B: all seeds from A to B, both included")
    parser.add_argument("--bug", choices=sorted(command.bugs), help="switch on a deliberate mistake")
    if flags := [(mode, text) for mode, (_, text) in command.modes.items() if mode]:
        modes = parser.add_mutually_exclusive_group()
        for mode, text in flags:
            modes.add_argument(f"--{mode}", dest="mode", action="store_const", const=mode, help=text)
    parser.set_defaults(mode="", module=command.module)
    parser.add_argument("--processes", type=int, default=1, help="how many seeds to run at a time")
    parser.add_argument("--verbose", action="store_true", help="print the whole trace")
    parser.add_argument(
        "--record", action="store_true", help="print the run of --seed as JSON, for the console"
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="FIELD=VALUE", help="change a field of the profile"
    )
    return parser


def _print(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def _range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last) + 1)


def _changes(settings: Iterable[str], defaults: profiles.Profile) -> dict[str, Any]:
    types = {field.name: type(getattr(defaults, field.name)) for field in dataclasses.fields(defaults)}
    changes: dict[str, Any] = {}
    for setting in settings:
        name, _, text = setting.partition("=")
        kind = types.get(name, str)
        if kind is tuple:
            changes[name] = tuple(text.split(",")) if text else ()
        elif kind is bool:
            changes[name] = text.lower() in ("true", "1", "yes")
        else:
            changes[name] = kind(text)
    return changes


def _run_many(run: Callable[[int], Verdict], seeds: range, options: argparse.Namespace) -> int:
    started = time.perf_counter()
    verdicts: list[Verdict] = []
    with ExitStack() as stack:
        results: Iterable[Verdict] = map(run, seeds)
        if options.processes > 1:
            context = multiprocessing.get_context("spawn")
            pool = ProcessPoolExecutor(options.processes, context, prefer_source if options.bug else None)
            results = stack.enter_context(pool).map(run, seeds)
        for verdict in results:
            verdicts.append(verdict)
            if verdict.checker:
                _print(f"seed {verdict.seed}: {verdict.what}\n  replay: {_replay(verdict, options)}")
    failed = sum(bool(verdict.checker) for verdict in verdicts)
    took = time.perf_counter() - started
    _report_exemptions(verdicts)
    _print(
        f"{len(verdicts)} seeds, {failed} failed; {sum(v.operations for v in verdicts)} operations,"
        f" {sum(v.entries for v in verdicts)} entries, {sum(v.terms for v in verdicts)} terms,"
        f" {sum(v.starts for v in verdicts)} starts, {sum(v.snapshots for v in verdicts)} snapshots,"
        f" {sum(v.messages for v in verdicts)} messages, {sum(v.steps for v in verdicts)} steps,"
        f" {sum(v.simulated_seconds for v in verdicts):.0f} s simulated in {took:.1f} s"
    )
    return 1 if failed else 0


def _report_exemptions(verdicts: Iterable[Verdict]) -> None:
    """Count the seeds that have passed without all checks, so that a growing number is noticed."""
    for name, count in sorted(Counter(name for verdict in verdicts for name in verdict.exemptions).items()):
        _print(f"seeds with the exemption {name}: {count}")


def _replay(verdict: Verdict, options: argparse.Namespace) -> str:
    parts = [f"python -m {options.module}", f"--seed {verdict.seed}"]
    if options.mode:
        parts.append(f"--{options.mode}")
    if options.bug:
        parts.append(f"--bug {options.bug}")
    parts += [f"--set {setting}" for setting in options.set]
    return " ".join(parts)


def _report(verdict: Verdict, options: argparse.Namespace) -> None:
    if verdict.checker:
        if not options.verbose:
            _print("\n".join(verdict.tail[-TAIL_SHOWN:]))
        _print(f"\nseed {verdict.seed} FAILED  {verdict.what}\n  {verdict.profile}")
        _print(f"  replay: {_replay(verdict, options)} --verbose")
    _report_exemptions([verdict])
    _print(
        f"seed {verdict.seed} trace {verdict.digest}: {verdict.operations} operations,"
        f" {verdict.entries} entries, {verdict.terms} terms, {verdict.starts} starts,"
        f" {verdict.snapshots} snapshots, {verdict.messages} messages, {verdict.lines} lines,"
        f" {verdict.simulated_seconds:.1f} s simulated"
    )
