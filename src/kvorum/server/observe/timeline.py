"""What the member has waited for in the last seconds. It explains a request after that has been slow.

Requests record nothing. Each round of the Ready loop records how far the log is appended, synced and
committed, and each batch of reads records its confirmation. ``steps.py`` divides a request's time by these.
"""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final, final

MERGED_SECONDS: Final = 0.002
"""Events that are closer than this share a record. This is the precision of the steps."""
RECORDS: Final = 4096
"""Records of each kind, in up to 700 KB. Under any load they cover 8 s, which is more than a timeout."""
_SPANS: Final = 256
_GAP_SECONDS: Final = 0.005


@final
class Spans:
    """The last periods in which something was the case, oldest first."""

    __slots__ = ("periods",)

    def __init__(self) -> None:
        self.periods: Final[deque[tuple[float, float]]] = deque(maxlen=_SPANS)

    def add(self, began: float, ended: float) -> None:
        """Record a period. One that nearly touches the last period extends it."""
        if self.periods and began <= self.periods[-1][1] + _GAP_SECONDS:
            began = self.periods.pop()[0]
        self.periods.append((began, ended))


@final
class Timeline:
    """The records of one member, with the times of its event loop."""

    __slots__ = ("_clock", "_marked_at", "_read_at", "delayed_at", "held", "marks", "reads", "stalls")

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock: Final = clock
        self.marks: Final[deque[tuple[float, int, int, int]]] = deque(maxlen=RECORDS)
        """A time, and the indexes up to which the log was then appended, synced and committed."""
        self.reads: Final[deque[tuple[float, float, int]]] = deque(maxlen=RECORDS)
        """For a batch of reads: when Raft was asked, when it confirmed, and the index to wait for."""
        self.held: Final = Spans()
        """When committed entries have waited for a sync of the database."""
        self.stalls: Final = Spans()
        """When the event loop was late, so that it could not notice a sync or a message."""
        self.delayed_at = -inf
        """When a sync, a call or a timer was last slow. For a while, ``stalls`` is then more precise."""
        self._marked_at = self._read_at = -1.0

    def mark(self, now: float, appended: int, synced: int, committed: int) -> None:
        if now - self._marked_at < MERGED_SECONDS:
            self.marks[-1] = (self._marked_at, appended, synced, committed)
        else:
            self._marked_at = now
            self.marks.append((now, appended, synced, committed))

    def confirm_reads(self, asked: float, index: int) -> None:
        now = self._clock()
        if now - self._read_at < MERGED_SECONDS:
            self.reads[-1] = (asked, now, index)
        else:
            self._read_at = now
            self.reads.append((asked, now, index))
