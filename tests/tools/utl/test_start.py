"""kvorumutl starts fast, because each command imports only what it needs."""

import subprocess
import sys

import pytest

from tests.support.process import clean_environment

RUN = "import sys, kvorum.tools.utl.main; print(*sys.modules)"


@pytest.mark.long
def test_a_restore_loads_neither_the_server_nor_the_archive() -> None:
    done = subprocess.run(
        [sys.executable, "-c", RUN], env=clean_environment(), capture_output=True, text=True
    )
    modules = set(done.stdout.split())
    assert "kvorum.tools.utl.backup" in modules
    assert not modules & {"asyncio", "ssl", "kvorum.server", "kvorum.features.archive.catalogue"}
