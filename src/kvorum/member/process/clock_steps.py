"""A wall clock that tests can move, in the members that a program starts (``fork_client.py``)."""

import time
from typing import Final

_seconds: Final = [0.0]


def install() -> None:
    """Make ``time.time`` and ``time.time_ns`` follow ``step``. Call this before the server is imported."""
    seconds, nanoseconds = time.time, time.time_ns
    vars(time)["time"] = lambda: seconds() + _seconds[0]
    vars(time)["time_ns"] = lambda: nanoseconds() + round(_seconds[0] * 1e9)


def step(seconds: float) -> None:
    """Move the clock. Raises ValueError if it was not installed."""
    if time.time.__module__ != __name__:
        raise ValueError("the clock of this process cannot be moved")
    _seconds[0] += seconds
