"""The doctor as a command in the test's process."""

import json

import pytest

from tests.tools.ctl.conftest import kvorumctl as kvorumctl


@pytest.fixture
def doctor(kvorumctl):
    """Return a function that returns the report for some flags."""

    def run(*flags):
        done = kvorumctl(*flags, "doctor", "-w", "json")
        report = json.loads(done.stdout)
        assert (done.status, done.error) == (int(report["needs_action"]), [])
        return report

    return run
