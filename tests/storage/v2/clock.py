"""A clock for tests of the v2 store."""

from typing import final


@final
class Clock:
    """A clock in nanoseconds that the test sets."""

    def __init__(self, now: int = 1_700_000_000_000_000_000) -> None:
        self.now = now

    def __call__(self) -> int:
        return self.now
