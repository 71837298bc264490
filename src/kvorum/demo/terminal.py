"""A terminal that delivers single keys, and redraws some lines below a fixed heading.

The heading is not redrawn, so that its addresses can be selected and copied. The cursor stays visible and the
alternate screen is not used, because nothing could undo either after SIGKILL.
"""

import asyncio
import os
import signal
import termios
import textwrap
import tty
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, Self, final

END_OF_INPUT: Final = "\x04"
_INPUT: Final = 0
_OUTPUT: Final = 1
_ESCAPE: Final = "\x1b"
_CLEAR_SCREEN: Final = "\x1b[H\x1b[J"
_CLEAR_LINE_END: Final = "\x1b[K"
_CLEAR_BELOW: Final = "\x1b[J"


def is_interactive() -> bool:
    """Return whether this process is in the foreground of a terminal that can move its cursor."""
    with suppress(OSError):
        is_foreground = os.tcgetpgrp(_INPUT) == os.getpgrp()
        return is_foreground and os.isatty(_OUTPUT) and os.environ.get("TERM") != "dumb"
    return False


@final
class LiveTerminal:
    """A context in which each key goes to ``on_key``. A closed terminal sends ``END_OF_INPUT``."""

    def __init__(self, heading: str, on_key: Callable[[str], None]) -> None:
        self._heading: Final = heading
        self._on_key: Final = on_key
        self._loop: Final = asyncio.get_running_loop()
        self._saved_mode: Final = termios.tcgetattr(_INPUT)
        self._shown: list[str] = []

    def __enter__(self) -> Self:
        self._begin("")
        self._loop.add_reader(_INPUT, self._read)
        for number in (signal.SIGWINCH, signal.SIGCONT):  # a resize and Ctrl-Z both move the lines
            self._loop.add_signal_handler(number, self._begin, _CLEAR_SCREEN)
        return self

    def __exit__(self, *_: object) -> None:
        for number in (signal.SIGWINCH, signal.SIGCONT):
            self._loop.remove_signal_handler(number)
        self._loop.remove_reader(_INPUT)
        with suppress(termios.error):  # the terminal may have been closed
            termios.tcsetattr(_INPUT, termios.TCSANOW, self._saved_mode)

    def draw(self, lines: Iterable[str]) -> None:
        """Replace the lines of the last call. Wrap long lines, and leave out those that do not fit."""
        columns = rows = 0
        with suppress(OSError):
            columns, rows = os.get_terminal_size(_OUTPUT)
        width, height = max((columns or 80) - 1, 1), max((rows or 24) - 1, 1)
        wrapped = [part for line in lines for part in textwrap.wrap(line, width) or [""]][:height]
        if wrapped != self._shown:
            up = f"{_ESCAPE}[{len(self._shown)}A" if self._shown else ""
            self._write(up + "".join(f"{line}{_CLEAR_LINE_END}\n" for line in wrapped) + _CLEAR_BELOW)
            self._shown = wrapped

    def _begin(self, clear: str) -> None:
        with suppress(termios.error):
            tty.setcbreak(_INPUT, termios.TCSANOW)
            mode = termios.tcgetattr(_INPUT)
            mode[tty.IFLAG] &= ~termios.IXON  # Ctrl-S would block the output, and with it the console
            termios.tcsetattr(_INPUT, termios.TCSANOW, mode)
        self._write(f"{clear}{self._heading}\n")
        self._shown = []

    def _write(self, text: str) -> None:
        remaining = text.encode("ascii", "replace")
        with suppress(OSError):  # ``_read`` reports a closed terminal
            while remaining:
                remaining = remaining[os.write(_OUTPUT, remaining) :]

    def _read(self) -> None:
        typed = ""
        with suppress(OSError):
            typed = os.read(_INPUT, 4096).decode("ascii", "replace")
        # Several characters at once are a function key or pasted text, which must not wipe disks.
        if len(typed) <= 1:
            self._on_key(typed.lower() or END_OF_INPUT)
