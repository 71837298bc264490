"""Installs programs, and lets each of them use a new cluster. Left-out programs and tests have a reason."""

import importlib
import pkgutil
import shutil
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvorum.tools.cli import text_table
from tests.support import process
from tests.support.cluster import Cluster, forming
from tests.system.ecosystem import programs
from tests.system.ecosystem.control import controlling
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.step import Step

_LISTED: Final = 5
"""Some programs leave out many of their tests."""


@dataclass(frozen=True)
class Plan:
    """How to run programs."""

    sizes: Sequence[int]  # how many members each cluster has
    installed: Path  # the programs, each in a directory of its own; kept between runs
    directory: Path  # data and logs of this run
    say: Callable[[str], None]


@dataclass(frozen=True)
class Result:
    """What one program did with one cluster."""

    program: Program
    members: int
    outcome: Outcome
    seconds: float
    log: Path


def modules() -> list[str]:
    """Return the names of the modules with programs."""
    return [module.name for module in pkgutil.iter_modules(programs.__path__)]


def run_all(chosen: Iterable[str], plan: Plan) -> list[Result]:
    """Run the programs of these modules with a new cluster of each size."""
    results = []
    for name in chosen:
        for place, program in enumerate(importlib.import_module(name).PROGRAMS):
            missing = [need for need in program.needs if shutil.which(need) is None]
            if missing:
                plan.say(f"{program.name}: left out, this machine has no {', '.join(missing)}")
                continue
            results += _run(program, Step(name, place, plan.installed / program.slug), plan)
    return results


def _run(program: Program, step: Step, plan: Plan) -> list[Result]:
    plan.say(f"{program.name}: installing")
    step.installed.mkdir(parents=True, exist_ok=True)
    log = plan.directory / f"{program.slug}-install.log"
    started = time.monotonic()
    if failure := step.install(log):
        plan.say(f"{program.name}: the installation failed")
        return [
            Result(program, 0, Outcome(0, [f"the installation: {failure}"]), time.monotonic() - started, log)
        ]
    results = []
    for size in [0] if program.starts_members else plan.sizes:
        plan.say(f"{program.name}: running with {_members(size) if size else 'members of its own'}")
        results.append(_run_with(program, step, size, plan.directory / f"{program.slug}-{size}"))
        outcome = results[-1].outcome
        plan.say(f"{program.name}: {outcome.passed} passed, {len(outcome.failed)} failed")
    return results


def _run_with(program: Program, step: Step, size: int, directory: Path) -> Result:
    directory.mkdir()
    log = directory / "program.log"
    if size == 0:
        started = time.monotonic()
        outcome = step.run(Store([]), directory, log)
        return Result(program, size, outcome, time.monotonic() - started, log)
    with forming(directory, [process.kvorum()] * size, program.flags) as cluster:
        with controlling(cluster) as url:
            started = time.monotonic()
            outcome = step.run(Store([member.endpoint for member in cluster.members], url), directory, log)
            seconds = time.monotonic() - started
        outcome = replace(outcome, failed=[*outcome.failed, *_differences(cluster, log)])
        for member in cluster.members:
            (directory / f"{member.name}.log").write_text("\n".join(member.log_lines))
    if not outcome.failed:
        for data in directory.glob("*.etcd"):
            shutil.rmtree(data)  # 64 MiB and more of each member
    return Result(program, size, outcome, seconds, log)


def _differences(cluster: Cluster, log: Path) -> list[str]:
    """Check that all members have the same data after the program's work."""
    try:
        cluster.heal()
        cluster.check_equal()
    except AssertionError as error:
        with log.open("a") as end:
            end.write(f"{error}\n")
        return ["all members have the same data"]
    return []


def report(results: Sequence[Result]) -> str:
    """Return a table of the results, then the names of all tests that failed or were left out."""
    rows = [
        (
            f"{result.program.name} {result.program.version}".strip(),
            str(result.members or "-"),
            str(result.outcome.passed),
            str(len(result.outcome.failed)),
            str(len(result.outcome.left_out)),
            f"{result.seconds:.0f}",
        )
        for result in results
    ]
    lines = [text_table.render(("program", "members", "passed", "failed", "left out", "seconds"), rows)]
    for result in results:
        where = result.program.name + (f" with {_members(result.members)}" if result.members else "")
        left_out = result.outcome.left_out
        lines += [f"left out: {where}: {test}\n" for test in left_out[:_LISTED]]
        if len(left_out) > _LISTED:
            lines.append(f"left out: {where}: {len(left_out) - _LISTED} more\n")
        if result.outcome.failed:
            lines += [f"FAILED: {where}: {test}\n" for test in result.outcome.failed]
            lines.append(f"  log: {result.log}\n")
    return "".join(lines)


def _members(size: int) -> str:
    return f"{size} member{'s' if size != 1 else ''}"
