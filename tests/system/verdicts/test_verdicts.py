"""In each state, doctor's verdict is what clients experience, and its advice loses no write."""

import pytest

from tests.system.verdicts.states import STATES
from tests.system.verdicts.trial import Trial

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", STATES)
def test_the_verdict_is_true_and_the_advice_works(name, tmp_path):
    trial = Trial(name)
    trial.run(tmp_path)
    assert not trial.faults, trial.transcript()
