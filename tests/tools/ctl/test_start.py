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
assert main() == 0
print(*set(sys.modules) - before)
"""
PYTHON_PARSER = "google.protobuf.internal.python_message"
UNUSED = {
    PYTHON_PARSER, "google.protobuf.text_format", "calendar", "difflib", "json", "pickle",
    "shutil", "kvorum.client.public", "kvorum.config.feature_gates", "kvorum.runtime.system.changing_files",
    "kvorum.telemetry.logging", "kvorum.tools.cli.help", "kvorum.tools.ctl.commands.users",
}  # fmt: skip


def imported(*words: str, **environment: str) -> set[str]:
    """Return the modules that a command imports."""
    done = subprocess.run(
        [sys.executable, "-c", RUN, *words],
        env=clean_environment() | environment,
        input="\nput a b\n\n\n",
        capture_output=True,
        text=True,
        check=True,
    )
    return set(done.stdout.splitlines()[-1].split())


def packages(modules: set[str]) -> set[str]:
    """Return the packages that do not belong to Python."""
    standard = {*sys.stdlib_module_names, "_missing_stdlib_info"}  # Python 3.15 generates it in its build
    return {name.partition(".")[0].removesuffix("__mypyc") for name in modules} - standard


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


def test_a_call_needs_only_messages_and_connections(start_member: StartMember) -> None:
    endpoint = f"--endpoints={start_member(process.kvorum()).endpoint}"
    for words in ("put a b", "get a", "txn", "lease grant 60", "endpoint health", "member list"):
        modules = imported(endpoint, *words.split())
        assert packages(modules) == {"google", "hpack", "kvorum"}, words
        assert not modules & UNUSED, words

    # A module is imported when it is used, but a command that holds anything imports at its start.
    assert PYTHON_PARSER in imported(endpoint, "get", "a", PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python")
    assert {PYTHON_PARSER, "calendar"} <= imported(endpoint, "lock", "name", "true")


def test_a_client_with_tls_needs_nothing_of_a_listener() -> None:
    program = "import sys, kvorum.client.security as tls; tls.trusting(); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"kvorum.net.tls.handshake_queue", "kvorum.net.tls.dial"} & set(modules)
