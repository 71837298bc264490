"""The standard streams of a command, through which the session and the printers read and write."""

import os
import sys
from typing import BinaryIO, Final, final
lazy from shutil import get_terminal_size

from kvorum.tools.cli.terminal import harmless, harmless_text, is_terminal
from kvorum.tools.ctl.passwords import Passwords


@final
class StandardStreams:
    """The process's stdin, stdout and stderr."""

    def __init__(self) -> None:
        self.passwords: Final = Passwords()

    def out(self, data: bytes) -> None:
        sys.stdout.buffer.write(harmless(data, sys.stdout))

    def error(self, text: str) -> None:
        """Write to stderr, after everything written to stdout so far."""
        sys.stdout.flush()
        sys.stderr.write(harmless_text(text, sys.stderr))

    def flush(self) -> None:
        sys.stdout.flush()

    def columns(self) -> int:
        """Return the width of the terminal, or 0 if stdout is a file or a pipe."""
        if not is_terminal(sys.stdout):
            return 0
        return get_terminal_size().columns

    def read(self) -> bytes:
        """Read stdin to its end."""
        return self._input().read()

    def read_line(self) -> bytes:
        """Read a line of stdin, including its newline if there is one."""
        return self._input().readline()

    def read_waiting(self) -> bytes:
        """Read the rest of a file, or what a pipe already has. Its writer may be waiting for the output."""
        stdin = self._input()
        if stdin.seekable():
            return stdin.read()
        waiting = b""
        if sys.platform != "win32" and not stdin.isatty():
            os.set_blocking(stdin.fileno(), False)
            try:
                waiting = stdin.read() or b""
            finally:
                os.set_blocking(stdin.fileno(), True)
        return waiting

    def _input(self) -> BinaryIO:
        self.passwords.stdin_has_data = True
        return sys.stdin.buffer
