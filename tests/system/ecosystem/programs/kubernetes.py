"""The storage layer of the Kubernetes API server, with its own tests.

Those tests start etcd through a Go package. ``tests/system/ecosystem/kubernetes`` replaces this
package, so that they use Kvorum.
"""

from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import GO_RESULT, SOURCES, call, run_tests

_VERSION: Final = "0.37.4"
_PACKAGE: Final = "k8s.io/apiserver/pkg/storage/etcd3"
_MODULE: Final = f"""module kvorum/kubernetes

go 1.27.0

require k8s.io/apiserver v{_VERSION}

replace go.etcd.io/etcd/server/v3 => {SOURCES / "kubernetes"}
"""


def _install(installed: Path) -> None:
    (installed / "go.mod").write_text(_MODULE)
    call("go", "get", "-t", f"{_PACKAGE}@v{_VERSION}", cwd=installed)
    call("go", "test", "-p", "1", "-c", "-o", "storage.test", _PACKAGE, cwd=installed)


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    return run_tests([installed / "storage.test", "-test.v"], store, GO_RESULT, cwd=data)


PROGRAMS: Final = (
    Program(
        name="Kubernetes storage",
        version=_VERSION,
        needs=["go"],
        install=_install,
        run=_run,
        flags=["--watch-progress-notify-interval=1s"],  # some tests wait for the progress of a watch
        limit_seconds=1200,
    ),
)
