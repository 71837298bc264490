"""kvorumctl starts fast, because each command imports only what it needs.

A limit for the time would fail on a busy machine. So these tests bound the imports, which take most of it.
"""

import subprocess
import sys

import pytest

from tests.conftest import StartMember
from tests.support import process
from tests.support.process import clean_environment

pytestmark = pytest.mark.long

RUN = """
import sys
before = set(sys.modules)
from kvorum.tools.ctl.main import main
assert main(sys.argv[1:]) == 0
print(*sorted(set(sys.modules) - before))
"""


def imported(*words: str) -> set[str]:
    """Return the modules that a command imports."""
    done = subprocess.run(
        [sys.executable, "-c", RUN, *words],
        env=clean_environment(),
        capture_output=True,
        text=True,
        check=True,
    )
    return set(done.stdout.splitlines()[-1].split())


def packages(modules: set[str]) -> set[str]:
    """Return the packages that do not belong to Python."""
    return {name.partition(".")[0].removesuffix("__mypyc") for name in modules} - set(sys.stdlib_module_names)


def test_output_to_a_full_disk_ends_with_an_error() -> None:
    command = [sys.executable, "-m", "kvorum.tools.ctl.main", "version"]
    with open("/dev/full", "w") as full:
        done = subprocess.run(command, env=clean_environment(), stdout=full, stderr=subprocess.PIPE)
    assert (done.returncode, done.stderr) == (1, b"Error: cannot write the output: no space left on device\n")


def test_a_short_write_is_no_success(tmp_path) -> None:
    command = ["sh", "-c", 'ulimit -f 1; exec "$@" >"$0"', tmp_path / "help", sys.executable, "-u"]
    done = subprocess.run([*command, "-m", "kvorum.tools.ctl.main", "--help"], stderr=subprocess.PIPE)
    assert (done.returncode, done.stderr) == (1, b"Error: cannot write the output: file too large\n")


def test_the_version_needs_no_other_packages() -> None:
    modules = imported("version")
    assert packages(modules) == {"kvorum"}
    assert not modules & {"asyncio", "ssl", "logging", "kvorum.client"}


@pytest.mark.parametrize("words", ["put a b", "get a"])
def test_a_call_needs_only_messages_and_connections(words: str, start_member: StartMember) -> None:
    modules = imported("--endpoints", start_member(process.kvorum()).endpoint, *words.split())
    assert packages(modules) == {"google", "hpack", "kvorum"}
    assert not modules & {
        "kvorum.client.public",
        "kvorum.tools.ctl.commands.users",
        "kvorum.telemetry.logging",
        "shutil",
        "difflib",
        "kvorum.config.feature_gates",
        "kvorum.tools.cli.help",
    }
