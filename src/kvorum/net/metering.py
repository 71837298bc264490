"""Chooses the requests that ``api/load`` looks at. Any other request costs three comparisons.

A request that is looked at has a weight: the number of requests that it stands for.

* The first requests of a connection in each period have the weight 1, so that a quiet client is seen.
* So has each large message, because a sample would miss the few that make most of the bytes.
* Of the others, some hundred a second are chosen, at random distances. The distance is the weight.

While rate limits are in force, all requests are looked at. Those that are not chosen have the weight 0.
"""

from random import Random
from typing import Any, Final, Protocol, final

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


class Observer(Protocol):
    """Counts and limits requests. The methods that return a value return whether to serve the request."""

    def called(self, call: Any, message: bytes, weight: int) -> bool:
        """Note the request of a unary call."""

    def answered(self, call: Any, size: int) -> None:
        """Note the answer to a unary call that has an ``entry``, or a large answer."""

    def opened(self, call: Any) -> bool:
        """Note a new stream."""

    def received(self, call: Any, message: bytes, weight: int) -> None:
        """Note a request on a stream."""

    def watched(self, call: Any, key: bytes) -> bool:
        """Note a new watch of a stream."""

    def sent(self, call: Any, size: int, weight: int) -> None:
        """Note answers on a stream."""

    def requested(self, request: Any, weight: int) -> Any:
        """Note an HTTP request. Returns the response that refuses it, or None."""

    def identified(self, request: Any) -> Any:
        """Note that the user of an HTTP request is known. Returns as ``requested``."""

    def responded(self, request: Any, size: int) -> None:
        """Note a piece of the response to an HTTP request that has an ``entry``, or a large response."""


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
        """Return the weight of the next item."""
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
    """The samplers of one member. ``period`` equals no ``Tally.sampled_in`` while ``sees_all`` is set."""

    __slots__ = (
        "_connections",
        "_exact",
        "_period",
        "_seconds",
        "answers",
        "observer",
        "period",
        "requests",
        "sees_all",
    )

    def __init__(self) -> None:
        self.observer: Observer | None = None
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
        """Return the weight of a connection's next request."""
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
        """Set whether the observer also gets the requests with the weight 0."""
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
