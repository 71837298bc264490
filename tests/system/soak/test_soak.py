"""A few seconds of the soak test, and the proof that it finds a lost write."""

import os
from pathlib import Path

import pytest

from tests.support import load
from tests.system.cluster.conftest import programs
from tests.system.soak.episodes import Plan, soak

pytestmark = pytest.mark.long

SEED = int(os.environ.get("KVORUM_TEST_SEED", "20161121"))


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
