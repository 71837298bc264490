"""No finding of an earlier search has returned: ``make test-recorded``."""

import subprocess

import pytest

from tests.release_runner.runner import outside_make
from tests.release_runner.search import RECORDED
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.recorded]

_LINES = (line.partition("#")[0].strip() for line in (ROOT / RECORDED).read_text().splitlines())
COMMANDS = list(filter(None, _LINES))


@pytest.mark.parametrize("command", COMMANDS)
def test_a_recorded_seed_passes(command):
    assert subprocess.run(["bash", "-c", command], cwd=ROOT, env=outside_make()).returncode == 0
