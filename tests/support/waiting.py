"""Waits for conditions that no log line announces, by polling with a timeout."""

import time
from collections.abc import Callable
from typing import Final

POLL_SECONDS: Final = 0.02
WAIT_SECONDS: Final = 30.0
NEVER_SECONDS: Final = 900
"""A timeout for which the code must not wait. It is longer than pytest lets a test run."""


class WaitError(AssertionError):
    """A condition did not become true in time. The text names it and the last value."""


def wait_until[T](
    look: Callable[[], T | None],
    what: str = "the condition",
    deadline_seconds: float = WAIT_SECONDS,
    poll_seconds: float = POLL_SECONDS,
) -> T:
    """Poll ``look`` until it returns something other than None and False. Raises WaitError.

    Zero and empty values are results, such as an exit status. To wait for a count, compare it with zero.
    """
    end = time.monotonic() + deadline_seconds
    while True:
        seen = look()
        if seen is not None and seen is not False:
            return seen
        if time.monotonic() > end:
            raise WaitError(f"{what}: not in {deadline_seconds:g} s")
        time.sleep(poll_seconds)
