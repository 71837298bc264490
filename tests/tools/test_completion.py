"""The completion scripts in real shells."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.peers import program
from tests.tools.shells import COMPLETED, FILES, SHELLS, typing


@pytest.mark.long
@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_completes_commands_flags_values_and_file_names(shell, tmp_path):
    program(shell)
    program("script")
    setup = f"kvorumctl completion {shell} >.setup; kvorumutl completion {shell} >>.setup"
    script = f"{FILES}; {setup}; {typing(shell, 'source ./.setup', COMPLETED)}"
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    printed = subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=variables, text=True)
    assert printed.splitlines() == list(COMPLETED.values())
