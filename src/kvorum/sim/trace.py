"""The trace of a run: one line per event, a hash of all lines, and the last lines for the failure message.

Two runs of a seed are the same if and only if their hashes are equal. A line may therefore contain only what
the seed determines: no address, no path, no time of day, no order of a set.
"""

import hashlib
from collections import deque
from collections.abc import Callable
from typing import Final, final

TAIL_LINES: Final = 400
"""Lines kept for the report of a failure."""


class ViolationError(Exception):
    """A property did not hold. ``checker`` names the check that failed."""

    def __init__(self, checker: str, what: str) -> None:
        super().__init__(f"{checker}: {what}")
        self.checker: Final = checker


@final
class Trace:
    """The trace of one run. ``echo`` also receives each line at once."""

    def __init__(self, clock: Callable[[], float], echo: Callable[[str], None] | None = None) -> None:
        self._clock: Final = clock
        self._echo: Final = echo
        self._hash: Final = hashlib.blake2b(digest_size=8)
        self.lines = 0
        self.on_fault: Callable[[str], None] = lambda text: None
        self.tail: Final[deque[str]] = deque(maxlen=TAIL_LINES)

    def note(self, text: str) -> None:
        line = f"{self._clock():9.4f} {text}"
        self._hash.update(line.encode())
        self.lines += 1
        self.tail.append(line)
        if self._echo is not None:
            self._echo(line)

    def fault(self, text: str) -> None:
        """Add a line about a fault or its end. The console shows these (``static/texts/raft.js``)."""
        self.note(text)
        self.on_fault(text)

    @property
    def digest(self) -> str:
        """The hash of all lines so far."""
        return self._hash.hexdigest()
