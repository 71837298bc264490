"""Limits on what a client may cost before its connection is closed.

Many frames of HTTP/2 cost the receiver work and the sender almost nothing. Each known attack uses another of
these frames. So there is one limit for all of them: each connection has a credit, and every useless frame
takes a part of it. The credit grows with time and with useful work, so normal clients never use it up. Time
is an argument, in seconds.
"""

from typing import Final, final

from kvorum.base import limits

PING_WITHOUT_STREAM_SECONDS: Final = 7200.0
"""grpc-go ``defaultPingTimeout``: etcd allows no keepalive without a stream, so more frequent pings count as
strikes."""


@final
class Credit:
    """A token bucket of ``size`` that refills at ``per_second`` and by the ``earned`` amounts.

    Invariant: ``left`` is never above ``size``.
    """

    __slots__ = ("left", "per_second", "size", "updated")

    def __init__(self, size: int, per_second: int, now: float) -> None:
        self.size: Final = float(size)
        self.per_second: Final = per_second
        self.left = float(size)
        self.updated = now

    def spend(self, amount: int, earned: int, now: float) -> bool:
        """Take ``amount`` from the bucket. Returns False if it is overdrawn.

        Args:
            amount: the cost.
            earned: what useful work has added since the last call.
            now: the time in seconds.
        """
        grown = self.left + earned + (now - self.updated) * self.per_second
        self.updated = now
        self.left = (grown if grown < self.size else self.size) - amount
        return self.left >= 0


@final
class PingPolicy:
    """grpc-go's keepalive enforcement (``http2_server.go``, ``handlePing``) with etcd's settings.

    A ping is a strike if it comes less than ``min_seconds`` after the previous one. While no stream is open,
    the minimum is two hours. Response headers or data sent since the last ping clear the strikes. A
    ``min_seconds`` of zero or less means grpc-go's default of five minutes, as in etcd.
    """

    __slots__ = ("is_enforced", "last_ping", "min_seconds", "seen_answers", "strikes")

    def __init__(self, min_seconds: float) -> None:
        self.min_seconds: Final = min_seconds if min_seconds > 0 else 300.0
        self.is_enforced = True
        self.last_ping = float("-inf")
        self.seen_answers = 0
        self.strikes = 0

    def allows(self, open_streams: int, answers: int, now: float) -> bool:
        """Check a ping. Returns False if there were too many.

        ``answers`` counts the answer frames sent so far.
        """
        last, self.last_ping = self.last_ping, now
        if answers != self.seen_answers or not self.is_enforced:
            self.seen_answers = answers
            self.strikes = 0
            return True
        if now - last < (self.min_seconds if open_streams else PING_WITHOUT_STREAM_SECONDS):
            self.strikes += 1
        return self.strikes <= limits.MAX_PING_STRIKES
