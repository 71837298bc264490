"""Runs with an operator, who works on a cluster with self-repair and follows its advice."""

import pytest

from kvorum.sim import cli
from tests.sim.operator.profile import OPERATOR_DEFAULTS, OPERATOR_TASKS, OperatorProfile
from tests.sim.operator.run import OPERATOR, OperatorRun

pytestmark = pytest.mark.long

IN_PAIRS = {"force_a_copy", "drill", "reuse_host", "change_all_addresses", "mount_over", "fill_disk"}
"""The tasks that CI already runs in ``test_paired.py``."""


def _trace(seed: int, *tasks: str) -> str:
    lines: list[str] = []
    profile = OperatorProfile(**OPERATOR_DEFAULTS, operator_tasks=tasks, founded_as_etcd=True)
    verdict = OperatorRun(seed, profile, lines.append).verdict()
    assert not verdict.checker, verdict.what
    return "\n".join(lines)


@pytest.mark.parametrize(
    "task",
    [
        pytest.param(task, marks=[pytest.mark.slow] if task in IN_PAIRS else [])
        for task in OPERATOR_TASKS
        if task != "force"
    ],
)
def test_a_task_ends_with_full_strength(task: str) -> None:
    assert _trace(1, task).count("the cluster has its full strength") == 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 101))
def test_tasks_with_accidents(seed: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--seed", str(seed)], OPERATOR) == 0, capsys.readouterr().out


@pytest.mark.slow
def test_a_member_joins_anew_after_its_clone_has_taken_its_place(capsys):
    assert cli.main(["--seed", "712700474", "--verbose"], OPERATOR) == 0
    assert "m2: the member will join its cluster anew" in capsys.readouterr().out


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace() -> None:
    tasks = "restore", "mount_late", "clone"
    assert _trace(2, *tasks) == _trace(2, *tasks)


def test_an_unknown_task_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--set", "operator_tasks=move,rest"], OPERATOR) == 2
    assert "no task rest" in capsys.readouterr().err


@pytest.mark.slow
def test_the_old_majority_exits_beside_a_forced_member_and_its_advice_helps() -> None:
    meeting = _trace(1, "force").split("operator: connects", 1)[1]
    assert meeting.count("was removed, and stops") == 2
    assert "set the member's old files aside" not in meeting
    assert ": EMPTY" in meeting


@pytest.mark.slow
def test_a_drill_on_a_forced_survivor_follows_the_advice_of_the_refusal() -> None:
    drill = _trace(2, "force", "drill").split("deletes the file identity")[1]
    assert drill.count("was removed, and stops") == 2
    assert "gets an empty disk" not in drill, "a restart is enough after the copy has gone"
