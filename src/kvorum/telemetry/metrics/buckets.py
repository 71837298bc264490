"""The counts of a histogram. Requests update them, so this module is compiled, unlike the registry."""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final, final


@final
class Histogram:
    """Counts observations by bucket. An observation takes about a quarter of a microsecond.

    Only one thread may write. A concurrent reader may see counts and sum that differ by one observation.

    Invariant: ``len(counts) == len(bounds) + 1``. The last count is for values above every bound.
    """

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds: Final = list(bounds)
        self.counts: Final = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Count one value, in the metric's unit (mostly seconds)."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def observe_many(self, value: float, count: int) -> None:
        """Count the same value several times."""
        self.counts[bisect_left(self.bounds, value)] += count
        self.total += value * count

    @property
    def count(self) -> int:
        """Number of observed values."""
        return sum(self.counts)
