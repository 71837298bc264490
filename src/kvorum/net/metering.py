"""Chooses the calls that all interceptors see (``calls.py``): a sample for the load, and the slow ones.

A sampled request has a weight: the number of requests that it stands for.

* The first requests of a connection in each period have the weight 1, so that a quiet client is seen.
* So has each large message, because a sample would miss the few that make most of the bytes.
* Of the others, some hundred a second are chosen, at random distances. The distance is the weight.

While rate limits are in force, no call is ordinary. Those that are not chosen have the weight 0.
"""

from random import Random
from typing import Final, final

LARGE_BYTES: Final = 64 * 1024
"""Messages of this size are always counted."""

_SAMPLES_PER_SECOND: Final = 200
_SAMPLES_OF_BURST: Final = 12
"""A sudden load doubles the distance after about so many samples."""
_PERIOD_SECONDS: Final = 5
_EXACT_OF_ALL: Final = 500
"""First requests in a period, which the connections share. Each has at least one."""
_EXACT_OF_ONE: Final = 15
_NO_PERIOD: Final = -1


@final
class Tally:
    """The state of one connection. It has used up its first requests in the period ``sampled_in``."""

    __slots__ = ("exact_left", "sampled_in", "seen_in")

    def __init__(self) -> None:
        self.sampled_in = 0
        self.seen_in = 0
        self.exact_left = 0


@final
class LoadSampler:
    """Chooses from a sequence. ``skipped`` is the number of items before the next sample."""

    __slots__ = ("_count", "_distance", "_last_count", "_random", "skipped")

    def __init__(self) -> None:
        self.skipped = 0
        self._distance = 1
        self._count = 0
        self._last_count = 0
        self._random: Final = Random(0)

    def weight(self) -> int:
        if self.skipped > 0:
            self.skipped -= 1
            return 0
        weight = self._distance
        self._count += weight
        beyond = self._count - 2 * self._last_count
        mean = max(1, self._last_count // _SAMPLES_PER_SECOND, beyond // _SAMPLES_OF_BURST)
        self._distance = 1 + int(self._random.random() * (2 * mean - 1))
        self.skipped = self._distance - 1
        return weight

    def next_second(self) -> None:
        """Adapt the distance to the second that has ended."""
        if not self._count:  # the load has ended, so the next item must not stand for its rest
            self.skipped, self._distance = 0, 1
        self._last_count, self._count = self._count, 0


@final
class Meter:
    """The samplers of one member. ``period`` equals no ``Tally.sampled_in`` while ``sees_all`` is set.

    A call that began before ``slow_before`` may be slow when it ends. A timer moves that time, so that a fast
    call needs no reading of the clock.
    """

    __slots__ = (
        "_connections",
        "_exact",
        "_period",
        "_seconds",
        "answers",
        "period",
        "requests",
        "sees_all",
        "slow_before",
    )

    def __init__(self) -> None:
        self.slow_before = float("-inf")
        self.requests: Final = LoadSampler()
        self.answers: Final = LoadSampler()
        """For the messages of streams."""
        self.sees_all = False
        self.period = 1
        self._period = 1
        self._seconds = 0
        self._connections = 0
        self._exact = 1

    def weight(self, tally: Tally, size: int) -> int:
        if size >= LARGE_BYTES:
            return 1
        if tally.sampled_in == self._period:
            return self.requests.weight()
        if tally.seen_in != self._period:
            tally.seen_in, tally.exact_left = self._period, self._exact
            self._connections += 1
        tally.exact_left -= 1
        if not tally.exact_left:
            tally.sampled_in = self._period
        return 1

    def see_all(self, wanted: bool) -> None:
        """Set whether all interceptors also see the calls with the weight 0."""
        self.sees_all = wanted
        self.period = _NO_PERIOD if wanted else self._period

    def next_second(self) -> None:
        """Adapt to the load. Call it once a second."""
        self.requests.next_second()
        self.answers.next_second()
        self._exact = max(1, min(_EXACT_OF_ONE, _EXACT_OF_ALL // max(1, self._connections)))
        self._seconds += 1
        if not self._seconds % _PERIOD_SECONDS:
            self._period += 1
            self._connections = 0
            self.see_all(self.sees_all)
