"""The share of the event loop that a background job gets."""

from collections.abc import Callable, Iterator
from typing import Final, final

from kvorum.base import limits

_STEP_SECONDS: Final = 0.001
"""The time of one step of a job, roughly."""


@final
class JobShare:
    """Gives a job about as much time as other work has taken since its last slice.

    With one step in each turn of the loop, the job would fall behind a client that writes a lot.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock: Final = clock
        self._ended = clock()

    def seconds(self) -> float:
        """Return the time for the slice that begins now, at least that of one step."""
        return min(max(self._clock() - self._ended, _STEP_SECONDS), limits.LONGEST_JOB_SLICE_SECONDS)

    def steps(self) -> Iterator[None]:
        """Yield once for each step of a slice. Steps take half of the share, because some take long."""
        seconds = self.seconds()
        end = self._clock() + seconds / 2
        for _ in range(round(seconds / _STEP_SECONDS)):
            yield
            if self._clock() >= end:
                return

    def end_slice(self) -> None:
        """Note the end of a slice."""
        self._ended = self._clock()
