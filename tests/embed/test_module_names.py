"""Modules of the program that have the names of standard ones."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


def test_a_module_beside_the_program_does_not_replace_one_of_the_member(tmp_path: Path) -> None:
    (tmp_path / "secrets.py").write_text("KEY = 1\n")
    (tmp_path / "program.py").write_text(
        "from kvorum.embed import Member\nwith Member():\n    import secrets\nsecrets.KEY\n"
    )
    subprocess.run([sys.executable, tmp_path / "program.py"], timeout=60, check=True)
