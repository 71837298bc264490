"""An operator's tasks must not end worse with self-repair than without it."""

from pathlib import Path

import pytest

from kvorum.sim import cli
from kvorum.sim.trace import ViolationError
from tests.sim.operator.comparison import (
    EXEMPTIONS,
    TOLERATED_SECONDS,
    Sample,
    Service,
    ServiceRecord,
    compare,
)
from tests.sim.operator.profile import OPERATOR_DEFAULTS, OPERATOR_TASKS, OperatorProfile
from tests.sim.operator.run import OPERATOR, OperatorRun

MANUAL = Path(__file__).parents[2] / "docs/concepts/integrity.md"


def _outcome(service: Service, seconds: int = TOLERATED_SECONDS + 1, **facts: bool) -> ServiceRecord:
    return ServiceRecord([{"m1": Sample(service, **facts)}] * seconds)


@pytest.mark.parametrize(
    ("outcome", "checker"),
    [
        (_outcome(Service.NONE), "serves-less"),
        (_outcome(Service.INCOMPLETE, 1, was_forced_beside_leader=True), "lost-write"),
        (_outcome(Service.FOREIGN, 1, is_unannounced_copy=True), "foreign-data"),
        (ServiceRecord(destroyed=1), "lost-write"),
    ],
)
def test_a_bad_outcome_fails_unless_the_control_has_it_too(outcome: ServiceRecord, checker: str) -> None:
    with pytest.raises(ViolationError, match=checker):
        compare(outcome, _outcome(Service.CORRECT))
    assert compare(outcome, outcome) == ()


def test_a_hidden_rollback_excuses_only_lost_writes() -> None:
    lost, foreign, control = map(_outcome, (Service.INCOMPLETE, Service.FOREIGN, Service.CORRECT))
    lost.loses_by_chance = foreign.loses_by_chance = True
    assert compare(lost, control) == ()
    with pytest.raises(ViolationError, match="foreign-data"):
        compare(foreign, control)


def test_a_hidden_rollback_does_not_excuse_a_witness_that_discards_the_last_copy() -> None:
    repaired, control = _outcome(Service.CORRECT), _outcome(Service.CORRECT)
    repaired.loses_by_chance, repaired.destroyed = True, 1
    assert compare(repaired, control) == ()
    repaired.has_witness = True
    with pytest.raises(ViolationError, match="survive only without self-repair"):
        compare(repaired, control)


def test_a_short_outage_is_tolerated_and_an_exempt_one_is_counted() -> None:
    control = _outcome(Service.CORRECT)
    assert compare(_outcome(Service.NONE, TOLERATED_SECONDS), control) == ()
    assert compare(_outcome(Service.NONE, is_unannounced_copy=True), control) == ("unannounced-copy",)


@pytest.mark.parametrize(
    "outcome",
    [
        _outcome(Service.CORRECT),
        _outcome(Service.CORRECT, waits_beside_other_history=True),
        _outcome(Service.INCOMPLETE, is_beside_refused_force=True),
    ],
)
def test_a_host_must_not_serve_while_it_exits_as_removed_in_the_control(outcome: ServiceRecord) -> None:
    """The survivor lacks a write in the control, which must not excuse the second history."""
    samples = {"m1": Sample(Service.NONE, exits_as_removed=True), "m2": Sample(Service.INCOMPLETE)}
    control = ServiceRecord([samples] * TOLERATED_SECONDS)
    with pytest.raises(ViolationError, match="serves-removed"):
        compare(outcome, control)
    assert compare(_outcome(Service.CORRECT, has_joined_empty=True), control) == ()


def test_the_manual_lists_each_exemption_with_its_reason() -> None:
    section = MANUAL.read_text().split("\n## Where a member serves less than etcd\n")[1].split("\n## ")[0]
    _, *rows = (line.strip("| ").split(" | ")[:2] for line in section.splitlines() if line.startswith("| "))
    assert rows == [[row.situation, row.reason] for row in EXEMPTIONS.values()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("task", "etcd_members", "exemptions"),
    [
        ("force_a_copy", 0, ("force-refused",)),
        pytest.param("drill", 0, (), marks=pytest.mark.slow),
        ("reuse_host", 1, ()),
        pytest.param("change_all_addresses", 0, (), marks=pytest.mark.slow),
        pytest.param("mount_over", 0, (), marks=pytest.mark.slow),
        ("fill_disk", 0, ()),
    ],
)
def test_an_idle_cluster_does_no_worse(task: str, etcd_members: int, exemptions: tuple[str, ...]) -> None:
    profile = OperatorProfile(
        **OPERATOR_DEFAULTS, operator_tasks=(task,), paired=True, idle=True, etcd_members=etcd_members
    )
    verdict = OperatorRun(1, profile, None).verdict()
    assert (verdict.what, verdict.exemptions) == ("", exemptions)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(len(OPERATOR_TASKS)), ids=OPERATOR_TASKS)
def test_each_task_does_no_worse(seed: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--paired", "--seed", str(seed)], OPERATOR) == 0, capsys.readouterr().out


@pytest.mark.parametrize(
    "arguments", ["--paired --set operator_tasks=", "--paired --set etcd_members=9", "--set etcd_members=1"]
)
def test_an_impossible_pair_is_refused(arguments: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(arguments.split(), OPERATOR) == 2
    assert "paired run" in capsys.readouterr().err
