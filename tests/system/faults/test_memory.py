"""A member whose memory runs out, or is kept in RAM (``--memory-mlock``)."""

import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import StartMember
from tests.support import process


def test_memory_is_locked_or_the_member_says_why_not(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=["--memory-mlock"], wait=False)
    if os.geteuid() == 0 or resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY:
        member.wait_ready()
        status = Path(f"/proc/{member.pid}/status").read_text()
        (locked,) = (line.split()[1] for line in status.splitlines() if line.startswith("VmLck:"))
        assert int(locked) > 1000  # KiB
    else:
        assert member.wait_exit() == 1
        assert "ulimit -l unlimited" in member.log_tail()


_ASK_FOR_TOO_MUCH = """
import asyncio, sys
from kvorum.config.sources import load
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import Logger
from kvorum.member.process import ephemeral, lifecycle

log = Logger([FdOutput(2)])
config = load(ephemeral.complete_flags(sys.argv[1:]), {}, log)
lifecycle.run(config, log, lambda _: asyncio.get_running_loop().call_soon(bytes, 1 << 60))
"""


@pytest.mark.long
def test_a_lack_of_memory_in_a_callback_ends_the_member(tmp_path: Path) -> None:
    """The callback may have had to schedule the next tick."""
    command = [sys.executable, "-c", _ASK_FOR_TOO_MUCH, f"--data-dir={tmp_path}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, "out of memory" in done.stderr) == (1, True)
