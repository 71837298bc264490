"""What a person at a terminal gets: progress of long commands, colour, and no control characters of others.

Nothing of it is written to a file or a pipe. Colour also needs that ``NO_COLOR`` is not set.
"""

import os
import re
import sys
import threading
import time
from collections.abc import Callable
from typing import Final, TextIO, final

_FIRST_SECONDS: Final = 0.3
"""Commands that end sooner show no progress."""
_STEP_SECONDS: Final = 0.2
_BAR_WIDTH: Final = 24
_COLOURS: Final = {"red": 31, "green": 32}
_CONTROL: Final = re.compile(rb"(?!\x1b\[(?:31|32|0)m)[\x00-\x08\x0b-\x1f\x7f]|\xc2[\x80-\x9f]")
"""Control characters in UTF-8, except tabs, newlines and the colours above."""


def is_terminal(stream: TextIO) -> bool:
    """Return whether a person reads the stream on a terminal that can move its cursor."""
    return stream.isatty() and os.environ.get("TERM") not in (None, "", "dumb")


def harmless(data: bytes, stream: TextIO) -> bytes:
    """Return the data for a stream. A terminal gets control characters in the form ``\\x1b``.

    Keys and names come from other users. With control characters they could hide lines, or type commands.
    """
    if not stream.isatty():
        return data
    return _CONTROL.sub(lambda found: repr(found[0])[2:-1].encode(), data)


def harmless_text(text: str, stream: TextIO) -> str:
    """Do the same for text."""
    return harmless(text.encode("utf-8", "surrogateescape"), stream).decode("utf-8", "surrogateescape")


def coloured(text: str, colour: str, stream: TextIO) -> str:
    """Return the text for a stream, in colour if the stream can show it."""
    if not is_terminal(stream) or os.environ.get("NO_COLOR"):
        return text
    return f"\x1b[{_COLOURS[colour]}m{text}\x1b[0m"


@final
class ProgressLine:
    """A line on the terminal that shows how far a command is. It disappears at the end of ``with``.

    Args:
        what: What the command does now.
        total: The amount at the end, or 0 if it is not known.
        form: Formats an amount.
        is_hidden: Show nothing, because the command prints other lines to the terminal meanwhile.
    """

    def __init__(
        self, what: str, total: int = 0, form: Callable[[int], str] = str, *, is_hidden: bool = False
    ) -> None:
        self.is_shown: Final = is_terminal(sys.stderr) and not is_hidden
        self.total = total
        self.done = 0
        self._what: Final = what
        self._form: Final = form
        self._ended: Final = threading.Event()
        self._drawing: Final = threading.Thread(target=self._draw, daemon=True)
        self._lock: Final = threading.Lock()

    def __enter__(self) -> ProgressLine:
        if self.is_shown:
            self._drawing.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        if self._drawing.ident is not None:
            self._drawing.join()

    def add(self, amount: int = 1) -> None:
        """Count what was done. Any thread may call this."""
        with self._lock:
            self.done += amount

    def _draw(self) -> None:
        began = time.monotonic()
        if self._ended.wait(_FIRST_SECONDS):
            return
        while True:
            sys.stderr.write(f"\r{self.line(time.monotonic() - began)}\x1b[K")
            sys.stderr.flush()
            if self._ended.wait(_STEP_SECONDS):
                sys.stderr.write("\r\x1b[K")
                sys.stderr.flush()
                return

    def line(self, seconds: float) -> str:
        """Return the line after this time."""
        done, total = self.done, self.total
        if not total:
            amount = f"{self._form(done)}, " if done else ""
            return f"{self._what}: {amount}{seconds:.0f} s"
        part = min(done / total, 1.0)
        filled = round(part * _BAR_WIDTH)
        full, empty = "━─" if sys.stderr.encoding.lower() == "utf-8" else "#-"
        bar = full * filled + empty * (_BAR_WIDTH - filled)
        return f"{self._what} {bar} {part:.0%}, {self._form(done)} of {self._form(total)}, {seconds:.0f} s"
