"""The simulator must find each deliberate bug, with the right checker and within the bug's limit of seeds."""

import pytest

from kvorum.sim.cli import SIMULATOR, SimulatorCommand
from tests.sim.operator.run import OPERATOR
from tests.sim.storms.command import STORMS
from tests.sim.storms.profile import StormProfile
from tests.sim.storms.run import run

pytestmark = pytest.mark.long

BUGS = {**STORMS.bugs, **OPERATOR.bugs}

FIRST_SEEDS = {
    "admit-a-twin": 2,
    "begin-term-again": 9,
    "commit-after-failure": 3,
    "archive-trusts-the-clock": 2,
    "compact-during-transfer": 2,
    "distrust-every-copy": 3,
    "followers-expire-leases": 2,
    "force-again": 2,
    "former-leader-returns-at-once": 6,
    "forget-tombstones": 3,
    "found-beside-archive": 5,
    "found-without-all": 8,
    "hash-what-is-newer": 3,
    "hasty-handshake": 3,
    "ignore-term": 6,
    "hang-up-ends-member": 3,
    "ignore-witnesses": 2,
    "join-without-proof": 13,
    "keep-ignored-snapshots": 4,
    "keep-unfinished-revision": 15,
    "late-end-of-a-lock-call": 5,
    "late-lock-call-elsewhere": 3,
    "lose-a-callback": 3,
    "old-leader-renews": 5,
    "old-leader-revokes": 8,
    "open-gate": 3,
    "progress-of-the-future": 2,
    "promise-before-sync": 2,
    "publish-gives-up": 4,
    "queued-member-changes": 2,
    "read-from-before-auth": 7,
    "read-without-quorum": 2,
    "recover-without-floor": 5,
    "refuse-long-records": 22,
    "remove-below-three": 5,
    "serve-after-removal": 2,
    "snapshot-before-commit": 10,
    "snapshot-before-sync": 5,
    "snapshot-index-too-high": 10,
    "stop-commits-snapshot": 4,
    "trust-a-copy": 6,
    "vote-for-short-log": 3,
    "vote-twice": 2,
    "watch-fragment-lost": 8,
    "watch-from-negative": 2,
    "watch-gap": 3,
    "watch-repeat": 5,
}
"""Seeds that found a bug when this table was written. They are tried first, to save time."""

IN_THE_GATE = {"skip-fsync", "vote-twice", "watch-gap", "serve-after-removal"}
"""Planted bugs test the simulator and not the product, so the others run only before a release."""


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[] if name in IN_THE_GATE else [pytest.mark.slow]) for name in BUGS]
)
@pytest.mark.interpreted
def test_a_bug_is_found(name: str) -> None:
    _find(name, OPERATOR if name in OPERATOR.bugs else STORMS)


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[] if name in IN_THE_GATE else [pytest.mark.slow]) for name in SIMULATOR.bugs],
)
@pytest.mark.interpreted
def test_the_simulator_of_the_package_finds_its_bugs(name: str) -> None:
    _find(name, SIMULATOR)


def _find(name: str, command: SimulatorCommand) -> None:
    bug = command.bugs[name]
    found = []
    first = FIRST_SEEDS.get(name, 1)
    for seed in sorted(range(1, bug.within + 1), key=lambda seed: seed != first):
        verdict = command.run(seed, name, {})
        if verdict.checker in bug.caught_by:
            return
        found.append(verdict.checker or "nothing")
    pytest.fail(f"{name} ({bug.what}): not found by {bug.caught_by} within {bug.within} seeds, but {found}")


def test_an_exception_in_a_client_fails_the_run() -> None:
    verdict = run(1, StormProfile(users=True, users_seconds="never", seconds=2.0))  # type: ignore[arg-type]
    assert (verdict.checker, "TypeError" in verdict.what) == ("program", True)


def test_the_bugs_cover_many_checkers() -> None:
    assert len(BUGS) >= 20
    assert len({checker for bug in BUGS.values() for checker in bug.caught_by}) >= 10
