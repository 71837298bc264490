"""Common steps of programs with a test tool of their own: start it, and read which tests passed."""

import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Store

SOURCES: Final = Path(__file__).parent
_PASSED: Final = {"ok", "pass", "passed", "successful"}
_LEFT_OUT: Final = {"ignored", "skip", "skipped"}
GO_RESULT: Final = r"^\s*--- (?P<result>PASS|FAIL|SKIP): (?P<test>\S+)"


def call(*command: str | Path, cwd: Path | None = None) -> None:
    """Run a command of an installation. Raises CalledProcessError."""
    subprocess.run(command, cwd=cwd, check=True)


def output_of(*command: str | Path, cwd: Path | None = None) -> str:
    """Return what a command prints, without the last newline. Raises CalledProcessError."""
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def environment(store: Store) -> dict[str, str]:
    """Return the environment in which our test programs find the members."""
    return os.environ | {"ETCD_ENDPOINTS": ",".join(store.addresses), "ETCD_CONTROL": store.control}


def pinned(path: str, pattern: str) -> str:
    """Return the version of a package in a file below this directory: the group of the pattern."""
    found = re.search(pattern, (SOURCES / path).read_text())
    assert found is not None, f"{pattern} is not in {path}"
    return found[1]


def run_tests(
    command: Sequence[str | Path], store: Store, line: str, *, cwd: Path, env: Mapping[str, str] | None = None
) -> Outcome:
    """Run a test tool, and read the results from its output while it runs.

    ``line`` is the pattern of a result, with the groups ``test`` and ``result``. A tool that fails without
    naming a test counts as a failed test.
    """
    results: dict[str, str] = {}
    with subprocess.Popen(
        command,
        cwd=cwd,
        env=environment(store) | dict(env or {}),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as tool:
        assert tool.stdout is not None
        for raw in tool.stdout:
            text = raw.decode(errors="replace")
            sys.stdout.write(text)
            if found := re.search(line, text):
                results[found["test"]] = found["result"].lower()
    passed = [test for test, result in results.items() if result in _PASSED]
    left_out = [test for test, result in results.items() if result in _LEFT_OUT]
    failed = [test for test in results if test not in {*passed, *left_out}]
    if not failed and (tool.returncode or not results):
        failed = [f"{command[0]} ended with status {tool.returncode} after {len(results)} tests"]
    return Outcome(
        len(passed), failed, [f"{test}: the program's own tests leave it out" for test in left_out]
    )
