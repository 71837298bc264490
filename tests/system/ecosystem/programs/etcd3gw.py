"""etcd3gw, OpenStack's client of the JSON gateway: its own tests, which come with the package.

Its module ``test_client`` is left out, because those tests need no server.
"""

from pathlib import Path
from typing import Final

from tests.system.ecosystem.environments import installer
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import run_tests

_VERSION: Final = "2.8.0"
_RESULT: Final = r"::(?P<test>\w+) (?P<result>PASS|FAIL|SKIP)"


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    address = store.addresses[-1]  # the client uses one member
    env = {"TOOZ_TEST_HTTP_URL": f"http://{address}", "TOOZ_TEST_ETCD_PORT": address.rpartition(":")[2]}
    pytest = (installed / "bin/pytest", "-v", "-p", "no:cacheprovider", f"--rootdir={data}")
    command = (*pytest, "--pyargs", "etcd3gw.tests.test_etcd3gw")
    return run_tests(command, store, _RESULT, cwd=data, env=env)


PROGRAMS: Final = (
    Program(
        name="etcd3gw",
        version=_VERSION,
        needs=(),
        install=installer(f"etcd3gw=={_VERSION}", "oslotest==6.2.0", "pytest==9.2.0"),
        run=_run,
    ),
)
