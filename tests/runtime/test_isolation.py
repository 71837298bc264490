"""If Python ignores its environment variables, as in the Debian package, so do Kvorum's child processes."""

import os
import subprocess
import sys

import pytest

from tests.embed.test_frozen import APPLICATION


@pytest.mark.long
def test_the_fork_server_and_the_helpers_of_members_ignore_the_variables(tmp_path):
    (tmp_path / "lmdb.py").write_text("raise SystemExit('a module of the user')")
    variables = os.environ | {"PYTHONPATH": str(tmp_path), "PYTHONHOME": str(tmp_path)}
    command = [sys.executable, "-I", "-c", APPLICATION]
    printed = subprocess.check_output(command, cwd=tmp_path, env=variables, text=True)
    assert printed == "Member value\nLoopMember value\n"


@pytest.mark.parametrize("option", ["-I", "-Es"])
def test_a_child_finds_modules_where_its_parent_does(option, tmp_path):
    """A program that bundles its libraries adds their directory itself."""
    (tmp_path / "bundled.py").write_text("import sys; print(__name__, sys.argv[1:], sys.flags.no_user_site)")
    parent = """if True:
        import os, sys
        from kvorum.runtime.system.interpreter import module_command
        sys.path.append(os.environ["PYTHONHOME"])
        command = module_command("bundled")
        os.execv(command[0], [*command, "word"])
    """
    variables = os.environ | {"PYTHONHOME": str(tmp_path)}
    printed = subprocess.check_output([sys.executable, option, "-c", parent], env=variables, text=True)
    assert printed == "__main__ ['word'] 1\n"
