"""tooz, OpenStack's library of groups and locks: its own tests, which come with the package."""

from pathlib import Path
from typing import Final

from tests.system.ecosystem.environments import installer
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import run_tests

_VERSION: Final = "9.2.0"
_RESULT: Final = r"::(?P<test>\w+::\w+) (?P<result>PASS|FAIL|SKIP|ERROR)"
_TESTS: Final = "tooz.tests.test_coordination::TestAPI", "tooz.tests.test_partitioner::TestPartitioner"
_ELSEWHERE: Final = "test_connection_error_bad_host"
"""This test connects to a port that is not a member's."""


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    env = {"TOOZ_TEST_URL": f"etcd3+{store.urls[-1]}"}  # the client uses one member
    pytest = (installed / "bin/pytest", "-v", "-p", "no:cacheprovider", f"--rootdir={data}")
    command = (*pytest, "-k", f"not {_ELSEWHERE}", "--pyargs", *_TESTS)
    return run_tests(command, store, _RESULT, cwd=data, env=env)


PROGRAMS: Final = (
    Program(
        name="tooz",
        version=_VERSION,
        needs=(),
        # The tests import the other drivers too.
        install=installer(
            f"tooz[etcd3gw,ipc,memcached,redis]=={_VERSION}",
            "etcd3gw==2.8.0",
            "fixtures==4.3.2",
            "testtools==2.9.2",
            "pytest==9.2.0",
        ),
        run=_run,
    ),
)
