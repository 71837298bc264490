"""The simulator's command in a pipeline."""

import subprocess
import sys

import pytest


@pytest.mark.long
def test_a_reader_that_leaves_early_causes_no_traceback():
    command = [sys.executable, "-m", "kvorum.sim", "--seed=396", "--verbose"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as simulator:
        simulator.stdout.close()
        assert (simulator.stderr.read(), simulator.wait()) == (b"", 141)
