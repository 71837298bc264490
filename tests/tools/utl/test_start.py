"""kvorumutl starts fast, because each command imports only what it needs."""

import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.tools.ctl.main import main as kvorumctl
from tests.support.process import Member, clean_environment

RUN = """
import sys
from kvorum.tools.utl.main import main
assert main() == 0
print(*sys.modules)
"""
UNUSED = {
    "asyncio", "ssl", "google.protobuf.internal.python_message", "kvorum.server",
    "kvorum.features.archive.catalogue", "kvorum.member.migrate.member_folders",
}  # fmt: skip


@pytest.mark.long
def test_a_restore_loads_only_what_it_uses(kvorum: Member, tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    assert kvorumctl([f"--endpoints={kvorum.endpoint}", "snapshot", "save", backup]) == 0
    command = [
        sys.executable,
        "-c",
        RUN,
        "snapshot",
        "restore",
        backup,
        f"--data-dir={tmp_path / 'restored'}",
    ]
    modules = set(subprocess.check_output(command, env=clean_environment(), text=True).split())
    assert "kvorum.tools.utl.backup" in modules
    assert not modules & UNUSED
