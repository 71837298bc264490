"""etcd's own Go client, with locks, elections and transactions of its ``concurrency`` package."""

from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import GO_RESULT, SOURCES, call, pinned, run_tests


def _install(installed: Path) -> None:
    call("go", "test", "-c", "-o", installed / "client.test", cwd=SOURCES / "go")
    call("go", "build", "-buildvcs=false", "-o", installed / "quiet", "./quiet", cwd=SOURCES / "go")


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    return run_tests([installed / "client.test", "-test.v"], store, GO_RESULT, cwd=data)


PROGRAMS: Final = (
    Program(
        name="etcd client (Go)",
        version=pinned("go/go.mod", r"client/v3 v(\S+)"),
        needs=["go"],
        install=_install,
        run=_run,
    ),
)
