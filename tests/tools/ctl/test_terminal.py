"""What kvorumctl and kvorumutl show to a person at a terminal, and not in a pipe."""

import os
import pty
import struct
import sys
import termios
from fcntl import ioctl
from pathlib import Path

import pytest

from kvorum.tools.cli.terminal import ProgressLine, coloured, harmless_text
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.process import clean_environment

pytestmark = pytest.mark.long


def typed(*words: str, columns: int = 200, **variables: str) -> tuple[int, str]:
    """Run a command on a terminal. Returns its exit code and everything that it wrote."""
    child, terminal = pty.fork()
    if not child:
        ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
        program = str(Path(sys.executable).parent / words[0])
        os.execve(program, words, {**clean_environment(), "TERM": "xterm", "COLUMNS": "", **variables})
    written = b""
    try:
        while piece := os.read(terminal, 1 << 16):
            written += piece
    except OSError:
        pass  # the command has ended
    os.close(terminal)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return status, written.decode().replace("\r\n", "\n")


def test_lists_are_tables_if_the_terminal_is_wide_enough(start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    command = ("kvorumctl", "--endpoints", member.endpoint, "member", "list")
    status, wide = typed(*command)
    assert status == 0
    assert wide.startswith("┌───")
    assert "│ started │ default │" in wide
    narrow = typed(*command, columns=60)[1]
    assert ", started, default, " in narrow
    assert typed(*command, "-w", "simple")[1] == narrow


def test_keys_cannot_control_the_terminal(start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    with Client(member.endpoint) as client:
        client.put(b"a\x1b]0;title\x07", "1\t\x9b2Jü".encode())
    assert typed("kvorumctl", "--endpoints", member.endpoint, "get", "a", "--prefix") == (
        0,
        "a\\x1b]0;title\\x07\n1\t\\xc2\\x9b2Jü\n",
    )
    assert typed("kvorumctl", "--endpoints", member.endpoint, "\x1b[2J")[1].startswith(
        '\x1b[31mError:\x1b[0m unknown command "\\x1b[2J"'
    )


def test_colours_reach_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    with open(os.openpty()[1], "w") as terminal:
        passed = coloured("PASS", "green", terminal)
        assert passed == "\x1b[32mPASS\x1b[0m"
        assert harmless_text(passed + "\x1b[2J", terminal) == passed + r"\x1b[2J"


def test_errors_are_red() -> None:
    assert typed("kvorumctl", "member", "add") == (128, "\x1b[31mError:\x1b[0m member name not provided\n")
    assert typed("kvorumctl", "member", "add", NO_COLOR="1") == (128, "Error: member name not provided\n")


def test_a_long_command_shows_its_progress(start_member: StartMember, tmp_path: Path) -> None:
    member = start_member(process.kvorum(), failpoints="backend_before_commit=sleep(1)")
    with Client(member.endpoint) as client:
        client.put(b"a", b"b")
    # Each commit waits, so a defragmentation may take longer than the usual timeout.
    status, shown = typed("kvorumctl", "--endpoints", member.endpoint, "--command-timeout=60s", "defrag")
    assert status == 0
    assert f"\rDefragmenting {member.endpoint}: " in shown
    assert shown.endswith("s\n")


def test_verify_and_a_redirected_export_show_their_progress(start_member: StartMember) -> None:
    def shown(tool: str, *words: str, setup: str = "pass") -> str:
        at_once = "from kvorum.tools.cli import terminal; terminal._FIRST_SECONDS = 0"
        program = f"{at_once}; {setup}; from kvorum.tools.{tool}.main import main; exit(main())"
        status, text = typed(sys.executable, "-c", program, *words)
        assert status == 0, text
        return text

    member = start_member(process.kvorum())
    export = ("ctl", "--endpoints", member.endpoint, "export")
    assert shown(*export) == '{"count":0}\n'
    assert "\rExporting keys" in shown(*export, setup="import os; os.dup2(os.pipe()[1], 1)")
    member.stop()
    verified = shown("utl", "verify", str(member.data_dir))
    assert "\rVerifying: " in verified
    assert "\r\x1b[Kall is well" in verified


@pytest.mark.parametrize(
    ("done", "total", "line"),
    [
        (0, 0, "Copying: 3 s"),
        (7, 0, "Copying: 7, 3 s"),
        (1, 4, "Copying ━━━━━━────────────────── 25%, 1 of 4, 3 s"),
        (5, 4, "Copying ━━━━━━━━━━━━━━━━━━━━━━━━ 100%, 5 of 4, 3 s"),
    ],
)
def test_the_line_of_progress(done: int, total: int, line: str) -> None:
    progress = ProgressLine("Copying", total)
    progress.add(done)
    assert progress.line(3.2) == line
