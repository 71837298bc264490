"""A short run of the random programs with users and roles."""

from contextlib import closing
from itertools import product
from pathlib import Path

import pytest

from tests.system.api.differential.auth import permissions
from tests.system.api.differential.auth.programs import LOG_IN, make
from tests.system.api.differential.auth.runner import Runner

pytestmark = pytest.mark.long


def test_programs_get_the_same_answers(tmp_path: Path) -> None:
    runner = Runner(tmp_path)
    try:
        for seed in range(12):
            difference = runner.run(make(seed, 50))
            if difference is not None:
                pytest.fail(
                    f"python -m tests.system.api.differential.auth --seeds {seed} --steps 50: {difference}"
                )
    finally:
        runner.close()
    assert runner.compared > 500


def test_random_roles_permit_the_same_requests(tmp_path: Path) -> None:
    with closing(Runner(tmp_path)) as runner:
        for seed in range(16):
            if difference := runner.run(permissions.make(seed, 120)):
                command = f"python -m {__package__} --permissions --seeds {seed} --steps 120"
                pytest.fail(f"{command}: {difference}")
    methods = {method for method, _ in runner.decisions} - {LOG_IN}
    assert len(methods) == 17
    assert [one for one in product(methods, (True, False)) if runner.decisions[one] < 3] == []
