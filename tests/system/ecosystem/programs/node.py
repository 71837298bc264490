"""The npm package ``etcd3``."""

import shutil
from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import SOURCES, call, pinned, run_tests

_FILES: Final = ("package.json", "package-lock.json", "client.test.js", "quiet.js")
_RESULT: Final = r"^(?P<result>ok|not ok) \d+ - (?P<test>.+)"


def _install(installed: Path) -> None:
    for name in _FILES:
        shutil.copy(SOURCES / "node" / name, installed)
    call("npm", "ci", "--ignore-scripts", cwd=installed)


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    return run_tests(
        ["node", "--test", "--test-timeout=60000", "--test-reporter=tap", "client.test.js"],
        store,
        _RESULT,
        cwd=installed,
    )


PROGRAMS: Final = (
    Program(
        name="etcd3 (Node)",
        version=pinned("node/package.json", r'"etcd3": "(.+)"'),
        needs=["node", "npm"],
        install=_install,
        run=_run,
    ),
)
