"""How many append messages (MsgApp) this member exchanges, how fast, and how long it takes to send them.

``/v2/stats`` shows these statistics. Source of behaviour: etcd ``v2stats/queue.go``, ``leader.go``.
"""

import math
from collections import deque
from time import monotonic
from typing import Final, final

_LAST: Final = 200
_FRESH_SECONDS: Final = 1.0


@final
class AppendCounter:
    """Counts the messages of one direction, and measures the rate of the last 200."""

    __slots__ = ("_last", "total")

    def __init__(self) -> None:
        self.total = 0
        """How many messages there have been since the start."""
        self._last: Final[deque[tuple[float, int]]] = deque(maxlen=_LAST)

    def add(self, size: int) -> None:
        """Count a message whose entries have ``size`` bytes."""
        self.total += 1
        self._last.append((monotonic(), size))

    def rates(self) -> tuple[float, float]:
        """Return messages and bytes per second; zeros if the last message is older than a second."""
        last = self._last
        if not last or monotonic() - last[-1][0] > _FRESH_SECONDS:
            last.clear()
            return 0.0, 0.0
        seconds = last[-1][0] - last[0][0]
        if seconds <= 0:
            return 0.0, 0.0
        return len(last) / seconds, sum(size for _, size in last) / seconds

    def json(self, direction: str) -> str:
        """Return the fields of ``/v2/stats/self``. As in etcd, rates are left out while they are zero."""
        count = f'"{direction}AppendRequestCnt":{self.total}'
        messages, size = self.rates()
        if not messages:
            return count
        return f'{count},"{direction}PkgRate":{_number(messages)},"{direction}BandwidthRate":{_number(size)}'


@final
class FollowerStats:
    """How long it took to send messages to one follower, in milliseconds."""

    __slots__ = ("_squares", "_sum", "current", "failed", "maximum", "minimum", "sent")

    def __init__(self) -> None:
        self.sent = 0
        self.failed = 0
        self.current = 0.0
        self.maximum = 0.0
        self.minimum = 2.0**63  # as in etcd, until the first message was sent
        self._sum = 0.0
        self._squares = 0.0

    def succeeded(self, messages: int, seconds: float) -> None:
        """Count messages that were sent together in this time."""
        took = self.current = seconds * 1000
        self.sent += messages
        self.maximum = max(self.maximum, took)
        self.minimum = min(self.minimum, took)
        self._sum += took * messages
        self._squares += took * took * messages

    def json(self) -> str:
        """Return the object of ``/v2/stats/leader``."""
        average = self._sum / self.sent if self.sent else 0.0
        deviation = math.sqrt(max(self._squares / self.sent - average**2, 0.0)) if self.sent else 0.0
        return (
            f'{{"latency":{{"current":{_number(self.current)},"average":{_number(average)},'
            f'"standardDeviation":{_number(deviation)},"minimum":{_number(self.minimum)},'
            f'"maximum":{_number(self.maximum)}}},'
            f'"counts":{{"fail":{self.failed},"success":{self.sent}}}}}'
        )


def _number(value: float) -> str:
    """Return a number without an exponent, rounded to six decimals."""
    return f"{value:.6f}".rstrip("0").rstrip(".")
