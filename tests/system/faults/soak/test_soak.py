"""A few seconds of the soak test, and the proof that it finds a lost write."""

import os
import random
from pathlib import Path

import pytest

from tests.support.clients import load
from tests.support.fixtures.clusters import programs
from tests.system.faults.soak.accidents import ACCIDENTS, EVENTS
from tests.system.faults.soak.episodes import Plan, soak
from tests.system.faults.soak.repairs import soak_repairs
from tests.system.repair.support import FAST

pytestmark = pytest.mark.long

SEED = int(os.environ.get("KVORUM_TEST_SEED", "20161121"))


@pytest.mark.slow
def test_a_short_run(tmp_path: Path) -> None:
    said: list[str] = []
    soak(Plan(programs(3), SEED, episodes=2, episode_seconds=3.0), tmp_path, said.append)
    assert sum(line.startswith("episode") for line in said) == 2, said


def test_a_lost_write_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Drop one change from the history that the check reads from each member."""
    whole = load.truth
    monkeypatch.setattr(load, "truth", lambda *arguments: whole(*arguments)[:-1])
    with pytest.raises(AssertionError, match="lost: "):
        soak(Plan(programs(1), SEED, episodes=1, episode_seconds=1.0), tmp_path, lambda _: None)


@pytest.mark.slow
def test_a_wiped_member_returns_to_a_secured_cluster(tmp_path):
    assert soak_repairs(["wipe"], random.Random(SEED), tmp_path, print, flags=FAST)["replaced"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("event", [name for name in EVENTS if name not in ACCIDENTS])
def test_a_cluster_outlasts_the_work_of_an_operator(event, tmp_path):
    soak_repairs([event], random.Random(SEED), tmp_path, print)


@pytest.mark.slow
def test_the_replacement_of_a_member_that_counts_as_intact_is_found(tmp_path, monkeypatch):
    monkeypatch.setitem(EVENTS, "secret wipe", EVENTS["wipe"])
    with pytest.raises(AssertionError, match="intact, but replaced"):
        soak_repairs(["secret wipe"], random.Random(SEED), tmp_path, print, flags=FAST)
