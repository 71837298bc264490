"""The counts of a histogram. Requests update them, so this module is compiled, unlike the registry."""

from collections.abc import Sequence
from typing import Final, final


@final
class Histogram:
    """Counts observations by bucket. An observation takes about a quarter of a microsecond.

    Only one thread may write. A concurrent reader may see counts and sum that differ by one observation.

    Invariant: ``len(counts) == len(bounds) + 1``. The last count is for values above every bound.
    """

    __slots__ = ("_bucket", "bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds: Final = list(bounds)
        self._bucket = 0
        """The bucket of the last value. The next one is mostly near it."""
        self.counts: Final = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Count one value, in the metric's unit (mostly seconds)."""
        self.observe_many(value, 1)

    def observe_many(self, value: float, count: int) -> None:
        """Count the same value several times."""
        bounds, bucket = self.bounds, self._bucket
        while bucket < len(bounds) and value > bounds[bucket]:
            bucket += 1
        while bucket and value <= bounds[bucket - 1]:
            bucket -= 1
        self._bucket = bucket
        self.counts[bucket] += count
        self.total += value * count

    @property
    def count(self) -> int:
        return sum(self.counts)
