"""A few simulated storms (``make sim`` runs a thousand), and the check that a seed always gives one trace."""

import os
import re
import subprocess
import sys

import pytest

from kvorum.sim import cli
from kvorum.sim.profile import adjusted
from tests.sim.storms.command import STORMS
from tests.sim.storms.profile import StormProfile, draw
from tests.sim.storms.run import run

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_a_storm_of_long_requests() -> None:
    """Every request takes many steps, between which members crash, elect leaders and install snapshots."""
    verdict = run(3, adjusted(draw(3), {"small_steps": True}))
    assert not verdict.checker, verdict.what
    assert verdict.entries


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_storm(seed: int) -> None:
    verdict = run(seed)
    assert not verdict.checker, f"python -m tests.sim --seed {seed} --verbose\n{verdict.what}"
    assert verdict.operations
    assert verdict.entries


@pytest.mark.parametrize("seed", [1, 7])
def test_a_storm_of_the_package(seed: int) -> None:
    verdict = cli.SIMULATOR.run(seed, None, {})
    assert not verdict.checker, f"python -m kvorum.sim --seed {seed} --verbose\n{verdict.what}"
    assert verdict.entries


@pytest.mark.slow
def test_a_storm_with_automatic_maintenance() -> None:
    """No fault ends a term here, so the second one comes from the member with the highest priority."""
    profile = StormProfile(care=True, streams=True, seconds=10.0, think_seconds=0.2, faults=("add",))
    verdict = run(1, profile)
    assert not verdict.checker, verdict.what
    assert verdict.terms > 1


@pytest.mark.slow
def test_a_storm_with_an_archive() -> None:
    """The store fails and the clocks step, while members restart. Every storm must pass its checks.

    In some storms, no time has a single answer, and each change of the uploads gives a seed
    another storm. So the test continues until the search by time has answered despite a step.
    """
    profile = StormProfile(
        archive=True, think_seconds=0.4, watchers=0, faults=("kill", "stop"), fault_seconds=3.0
    )
    answered = r"the clock of m. steps.*archive: [1-9]\d* of 20 times were found"
    for seed in range(10, 20):
        lines: list[str] = []
        verdict = run(seed, profile, echo=lines.append)
        assert not verdict.checker, verdict.what
        if verdict.starts > 3 and re.search(answered, " ".join(lines)):
            return
    pytest.fail("no storm with restarts and a step of a clock left a time that the search could find")


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        712700968,  # a member with a wrong clock is killed while its disk stalls
        712700987,  # a member has a wrong clock only in a run without a quorum
        712701141,  # a member is added after the storm
        712701273,  # members whose clocks disagree take turns in uploading
    ],
)
def test_a_rare_storm(seed):
    verdict = run(seed)
    assert not verdict.checker, verdict.what


@pytest.mark.slow
def test_a_storm_with_many_faults() -> None:
    """This storm takes longest, so it must have had several terms and restarts."""
    profile = adjusted(StormProfile(), {"members": 5, "faults": draw(3).faults, "snapshot_count": 15})
    verdict = run(1000, profile)
    assert not verdict.checker, verdict.what
    assert verdict.terms > 1
    assert verdict.starts > 5


def _trace_of(seed: int, module: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", module, "--seed", str(seed), "--set", "seconds=5"],
        env={**os.environ, "PYTHONHASHSEED": "random"},
        capture_output=True,
        text=True,
        check=True,
    )
    found = re.search(r"trace ([0-9a-f]{16})", done.stdout)
    assert found is not None, done.stdout
    return found[1]


def test_the_same_seed_gives_the_same_trace() -> None:
    """The trace must be the same after other runs in this process, and in a process with other clocks."""
    short = {"seconds": 5.0}
    here = run(3, adjusted(draw(3), short)).digest
    assert run(3, adjusted(draw(3), short)).digest == here
    assert _trace_of(3, "tests.sim") == _trace_of(3, "tests.sim.elsewhere") == here
    assert run(2, adjusted(draw(2), short)).digest != here


@pytest.mark.interpreted
def test_a_failed_seed_prints_the_command_to_replay_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--seed", "1", "--bug", "skip-fsync", "--set", "members=3"], STORMS) == 1
    printed = capsys.readouterr().out
    assert "persist-before-send" in printed
    assert "replay: python -m tests.sim --seed 1 --bug skip-fsync --set members=3 --verbose" in printed
    assert "started: term" in printed


def test_many_seeds_print_a_summary(capsys: pytest.CaptureFixture[str]) -> None:
    calm = ["--set", "faults=", "--set", "seconds=1", "--set", "leases=0"]
    assert cli.main(["--seeds", "1..2", *calm], STORMS) == 0
    assert "2 seeds, 0 failed" in capsys.readouterr().out
    assert cli.main(["--seeds", "1..2", "--set", "colour=red"], STORMS) == 2
    assert "a profile has no colour" in capsys.readouterr().err
