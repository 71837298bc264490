"""Pauses between the steps of long requests."""

from typing import Final, final

from kvorum.base import limits
from kvorum.runtime.timers import Timers

PAUSE_SECONDS: Final = 0.002
"""Longest such pause. So long requests get two thirds of a busy member's time."""


@final
class StepPauses:
    """Leaves some loop turns to other work after each turn with steps of long requests."""

    __slots__ = ("_end", "_timers", "_turns")

    def __init__(self, timers: Timers) -> None:
        self._timers: Final = timers
        self._turns = 0
        self._end = 0.0

    def begin(self) -> None:
        """Begin a pause. Call it after the steps of a turn."""
        self._turns = limits.PAUSE_TURNS
        self._end = self._timers.time() + PAUSE_SECONDS

    def is_over(self) -> bool:
        """Return whether the next steps may run. Call it once in each turn."""
        if self._turns and self._timers.time() < self._end:
            self._turns -= 1
            return False
        return True
