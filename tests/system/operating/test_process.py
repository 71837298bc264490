"""Init scripts and operators find and signal a member as they do etcd."""

import signal
from pathlib import Path

import psutil
import pytest

from tests.proxy.support import ask
from tests.support.process import Member, Program, etcd, kvorum

pytestmark = [
    pytest.mark.long,
    pytest.mark.parametrize("program", [kvorum, etcd]),
]


def test_the_command_line_begins_with_the_program(program, tmp_path: Path) -> None:
    link = tmp_path / "etcd"
    link.symlink_to(program().command[0])
    member = Member(Program("linked", (str(link),)), tmp_path / "dàta dir", env={"KEPT": "yes"})
    with member:
        shown = Path(f"/proc/{member.pid}/cmdline").read_text().rstrip("\0").split("\0")
        assert shown == member.command()
        assert Path(f"/proc/{member.pid}/comm").read_text() == "etcd\n"
        assert psutil.Process(member.pid).environ()["KEPT"] == "yes"


@pytest.mark.parametrize(
    ("number", "status"), [(signal.SIGQUIT, 2), (signal.SIGABRT, 2), (signal.SIGHUP, -signal.SIGHUP)]
)
def test_signals_end_a_member_with_etcds_status(program, start_member, number, status) -> None:
    member = start_member(program(), flags=["--heartbeat-interval=10", "--election-timeout=100"])
    for harmless in (signal.SIGUSR1, signal.SIGUSR2, signal.SIGPIPE, signal.SIGXFSZ, signal.SIGWINCH):
        member.signal(harmless)
    assert ask(f"{member.url}/version", timeout=60)[0] == 200
    member.signal(number)
    assert member.wait_exit() == status
    # Python calls no thread the current one if the signal meets a thread that is just starting.
    starts = "goroutine ", "Current thread ", "Thread "
    has_stacks = any(line.startswith(starts) for line in member.log_lines)
    assert has_stacks == (status == 2)
