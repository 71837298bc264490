"""Durations of requests, for ``/metrics`` and for the log of slow requests.

Reading the clock and finding a bucket for each request would slow down every write. So requests of the same
type that arrive in one turn of the event loop, or are applied in a row, are measured together.
"""

import time
from collections.abc import Callable
from typing import Final, final

from kvorum.base.duration import SECOND, Duration
from kvorum.errors import ERR_COMPACTED, EtcdError
from kvorum.server.observe.request_text import EntryText, type_of
from kvorum.server.options import NodeOptions
from kvorum.state import request_numbers
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Histogram, Labels, histogram

_NOTHING: Final = -1


@final
class Durations:
    """One metric: a histogram for each combination of labels."""

    __slots__ = ("_name", "by_labels")

    def __init__(self, name: str) -> None:
        self._name: Final = name
        self.by_labels: Final[dict[Labels, Histogram]] = {}

    def observe(self, labels: Labels, seconds: float, count: int = 1) -> None:
        found = self.by_labels.get(labels)
        if found is None:
            found = self.by_labels[labels] = histogram(self._name)
        found.observe_many(seconds, count)


@final
class ApplyTimes:
    """Measures how long log entries take to apply.

    Entries in a row with the same type of request form a group. Each counts with the group's average.
    """

    __slots__ = (
        "_began",
        "_log",
        "applied",
        "durations",
        "failed",
        "number",
        "slow_seconds",
        "slow_total",
        "was_slow",
    )

    def __init__(self, slow_seconds: float, log: Logger) -> None:
        self.slow_seconds: Final = slow_seconds
        self._log: Final = log
        self.durations: Final = Durations("etcd_server_apply_duration_seconds")
        self.slow_total = 0
        self.was_slow: Callable[[], None] = lambda: None
        """Called when an entry has blocked the loop, before its call is answered."""
        self.number = _NOTHING
        """The field number of the group's requests."""
        self.applied = 0
        self.failed = 0
        self._began = 0.0

    def begin(self, number: int, seconds: float = 0.0) -> None:
        """End the group, and begin one of another type, which has taken some seconds already."""
        self.end()
        self.number = number
        self._began = time.perf_counter() - seconds

    def end(self) -> None:
        if self.applied:
            average = (time.perf_counter() - self._began) / self.applied
            version, operation = "v2" if self.number == request_numbers.V2 else "v3", type_of(self.number)
            if self.applied != self.failed:
                self.durations.observe((operation, "true", version), average, self.applied - self.failed)
            if self.failed:
                self.durations.observe((operation, "false", version), average, self.failed)
        self.number = _NOTHING
        self.applied = self.failed = 0

    def note_failure(self, seconds: float, data: bytes, error: EtcdError) -> None:
        """Count and log an entry that failed.

        A compaction that is not needed any more is no failure, as in etcd.
        """
        if isinstance(error, ERR_COMPACTED):
            return
        self.failed += 1
        self._log.warn("failed to apply request", {
            "took": Duration(round(seconds * SECOND)),
            "request": EntryText(data),
            "response": "",
            "error": error,
        })  # fmt: skip

    def log_slow(self, seconds: float, data: bytes, size: int, error: EtcdError | None) -> None:
        """Log an entry that took too long. ``size`` is that of its response."""
        self.slow_total += 1
        self.was_slow()
        log_slow_apply(
            self._log,
            seconds,
            self.slow_seconds,
            request=EntryText(data),
            response="" if error is not None else f"size:{size}",
            error=error,
        )


@final
class Arrivals:
    """Requests of one type that arrived in the same turn of the loop."""

    __slots__ = ("answered", "began", "number")

    def __init__(self, number: int, began: float) -> None:
        self.number: Final = number
        self.began: Final = began
        self.answered = 0
        """How many were answered since the last observation."""


@final
class RequestTimes:
    """Measures how long requests take from their arrival to their answer."""

    __slots__ = ("_arrivals", "_clock", "answered", "durations")

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock: Final = clock
        self._arrivals: Final[dict[int, Arrivals]] = {}
        self.answered: Final[list[Arrivals]] = []
        """Groups with answers to observe."""
        self.durations: Final = Durations("etcd_server_request_duration_seconds")

    def arrived(self, number: int) -> Arrivals:
        found = self._arrivals.get(number)
        if found is None:
            found = self._arrivals[number] = Arrivals(number, self._clock())
        return found

    def end_turn(self) -> None:
        """Begin new groups for the requests of the next turn."""
        self._arrivals.clear()

    def observe_answered(self) -> None:
        if self.answered:
            now = self._clock()
            for group in self.answered:
                self.durations.observe(("true", type_of(group.number)), now - group.began, group.answered)
                group.answered = 0
            self.answered.clear()

    def observe_failed(self, group: Arrivals) -> None:
        self.durations.observe(("false", type_of(group.number)), self._clock() - group.began)


@final
class RangeTimes:
    """Measures ranges of keys.

    Ranges that a majority has confirmed together are read one after the other, and count with their average.
    """

    __slots__ = ("_clock", "answered", "arrivals", "ranges", "requests", "txn_arrivals", "txns")

    def __init__(self, requests: Durations, clock: Callable[[], float]) -> None:
        self._clock: Final = clock
        self.requests: Final = requests
        self.ranges: Final = Durations("etcd_server_range_duration_seconds")
        self.answered = 0
        """Ranges of the current group."""
        self.arrivals = 0.0
        """The sum of the times at which they arrived."""
        self.txns = 0
        self.txn_arrivals = 0.0
        """The same for small transactions that only read."""

    def run(self, read_all: Callable[[], None]) -> None:
        began = time.perf_counter()
        read_all()
        if self.answered:
            self.observe(time.perf_counter() - began, self.arrivals / self.answered, self.answered)
            self.answered = 0
            self.arrivals = 0.0
        if self.txns:
            seconds = max(self._clock() - self.txn_arrivals / self.txns, 0.0)
            self.requests.observe(("true", "ReadonlyTxn"), seconds, self.txns)
            self.txns = 0
            self.txn_arrivals = 0.0

    def observe(self, seconds: float, arrived: float, count: int = 1, success: str = "true") -> None:
        """Observe some ranges that took ``seconds`` to read together, and arrived at a time on average."""
        self.ranges.observe((success,), seconds / count, count)
        self.requests.observe((success, "Range"), max(self._clock() - arrived, 0.0), count)


@final
class WatchTimes:
    __slots__ = ("control", "per_response", "total")

    def __init__(self) -> None:
        name = "etcd_debugging_server_watch_send_loop_watch_stream_duration"
        self.total: Final = histogram(f"{name}_seconds")
        self.per_response: Final = histogram(f"{name}_per_event_seconds")
        self.control: Final = histogram(
            "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds"
        )

    def observe(self, seconds: float, events: int) -> None:
        self.total.observe(seconds)
        self.per_response.observe(seconds / events)


@final
class NodeTimes:
    __slots__ = ("apply", "ranges", "requests", "watches")

    def __init__(
        self, requests: Durations, clock: Callable[[], float], log: Logger, options: NodeOptions
    ) -> None:
        self.requests: Final = requests
        self.apply: Final = ApplyTimes(options.slow_apply_seconds, log)
        self.ranges: Final = RangeTimes(requests, clock)
        self.watches: Final = WatchTimes()


def log_slow_apply(
    log: Logger,
    seconds: float,
    expected_seconds: float,
    *,
    prefix: str = "",
    request: object,
    response: str,
    error: object,
) -> None:
    fields: dict[str, object] = {
        "took": Duration(round(seconds * SECOND)),
        "expected-duration": Duration(round(expected_seconds * SECOND)),
        "prefix": prefix,
        "request": request,
        "response": response,
    }
    if error is not None:
        fields["error"] = error
    log.warn("apply request took too long", fields)
