"""etcd's own end-to-end tests, which use ``etcdctl``. They start members by themselves: here, Kvorum's.

The peer proxy of etcd's robustness tests stops accepting after 17 failed connections to its member. A member
that is down for about ten seconds then gets no snapshot, whether it is etcd or Kvorum.
"""

import sys
from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import GO_RESULT, call, output_of, run_tests

_VERSION: Final = "3.7.4"
_TESTS: Final = "go.etcd.io/etcd/tests/v3/common"
_ETCDCTL: Final = "go.etcd.io/etcd/etcdctl/v3"
_LEFT_OUT: Final = {
    "TestAuthority": "it reads debug lines of Go's HTTP/2 server",
}


def _install(installed: Path) -> None:
    (installed / "go.mod").write_text("module kvorum/etcd\n\ngo 1.26.0\n")
    call("go", "get", "-t", f"{_TESTS}@v{_VERSION}", f"{_ETCDCTL}@v{_VERSION}", cwd=installed)
    call("go", "test", "-p", "1", "-tags", "e2e", "-c", "-o", "common.test", _TESTS, cwd=installed)
    call("go", "build", "-p", "1", "-o", "bin/etcdctl", _ETCDCTL, cwd=installed)
    etcd = installed / "bin" / "etcd"
    etcd.write_text(f'#!/bin/sh\nexec "{Path(sys.executable).parent / "kvorum"}" "$@"\n')
    etcd.chmod(0o755)


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    fixtures = Path(output_of("go", "list", "-tags", "e2e", "-f", "{{.Dir}}", _TESTS, cwd=installed))
    skip = "|".join(f"^{test}$" for test in _LEFT_OUT)
    options = ["-test.v", f"-test.skip={skip}", f"-bin-dir={installed / 'bin'}"]
    env = {"TMPDIR": str(data), "E2E_TEST_MINIMAL": "true"}  # minimal: without certificates that members make
    outcome = run_tests([installed / "common.test", *options], store, GO_RESULT, cwd=fixtures, env=env)
    reasons = [f"{test}: {reason}" for test, reason in _LEFT_OUT.items()]
    return Outcome(outcome.passed, outcome.failed, [*reasons, *outcome.left_out])


PROGRAMS: Final = (
    Program(
        name="etcd's end-to-end tests",
        version=_VERSION,
        needs=["go"],
        install=_install,
        run=_run,
        starts_members=True,
        limit_seconds=1800,
    ),
)
