"""Random programs must get the same responses from Kvorum as from etcd.

Fields, codes, texts, revisions, events and hashes are compared. This is a short run of ``python -m
tests.system.api.differential``.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.system.api.differential.members import Members
from tests.system.api.differential.programs import make
from tests.system.api.differential.runner import Pair, shrunk

pytestmark = pytest.mark.long

STEPS: Final = 40
PROGRAMS: Final = {"kv": 25, "lease": 15, "watch": 8, "locks": 10, "chosen": 6, "bad": 10, "all": 12}


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    members = Members(tmp_path)
    running = Pair(members)
    yield running
    running.close()
    members.close()


@pytest.mark.parametrize("surface", PROGRAMS)
def test_programs_get_the_same_answers(pair: Pair, surface: str) -> None:
    for seed in range(PROGRAMS[surface]):
        steps = make(surface, seed, STEPS)
        difference = pair.run(steps)
        if difference is not None:
            again = pair.run(shrunk(pair, steps))
            pytest.fail(f"seed {seed}: {again or 'only after what ran before: ' + difference}")
