"""A short run of the random programs with users and roles."""

from pathlib import Path

import pytest

from tests.system.differential.auth.programs import make
from tests.system.differential.auth.runner import Runner

pytestmark = pytest.mark.long


def test_programs_get_the_same_answers(tmp_path: Path) -> None:
    runner = Runner(tmp_path)
    try:
        for seed in range(12):
            difference = runner.run(make(seed, 50))
            if difference is not None:
                pytest.fail(
                    f"python -m tests.system.differential.auth --seeds {seed} --steps 50: {difference}"
                )
    finally:
        runner.close()
    assert runner.compared > 500
