"""The deadlines of a gRPC connection itself. They are pure: the connection passes the time in, and acts."""

from math import inf
from typing import Final, final

GOAWAY_SECONDS = 1.0  # not final: tests change it
"""How long a graceful close waits for the answer to the PING that follows the first GOAWAY, before the second
GOAWAY names the last stream."""
CLOSE_SECONDS: Final = 1.0
"""How long a client may take to read a GOAWAY before its connection is cut (as in grpc-go)."""


@final
class Keepalive:
    """Decides when to ping a silent client, when to send the second GOAWAY, and when to cut the connection.

    A ping follows ``interval`` seconds of silence. Any bytes that arrive within ``timeout`` seconds count as
    its answer, so ``last_read`` is all that the methods need to know of the client.
    """

    __slots__ = ("_close_at", "_goaway_at", "_interval", "_ping_at", "_timeout", "sends_pings")

    def __init__(self, interval: float, timeout: float) -> None:
        self._interval: Final = interval
        self._timeout: Final = timeout
        self.sends_pings: Final = interval > 0 and timeout > 0
        self._ping_at = inf
        self._goaway_at = inf
        self._close_at = inf

    def take_ping(self, now: float, last_read: float) -> bool:
        """Return whether a ping is due, and if so, begin to wait for its answer."""
        if last_read < self._ping_at < inf:
            return False
        self._ping_at = now if now >= last_read + self._interval else inf
        return self._ping_at < inf

    def is_dead(self, now: float, last_read: float) -> bool:
        """Return whether a ping has had no answer in time."""
        return last_read < self._ping_at and now >= self._ping_at + self._timeout

    def begin_goaway(self, now: float) -> float:
        """Note the first GOAWAY. Returns when the second one is due."""
        self._goaway_at = now + GOAWAY_SECONDS
        return self._goaway_at

    def take_goaway(self, now: float) -> bool:
        """Return True once, when the second GOAWAY is due."""
        if now < self._goaway_at:
            return False
        self._goaway_at = inf
        return True

    def begin_close(self, now: float) -> float:
        """Note that the last bytes are written. Returns when the connection must be cut."""
        self._close_at = now + CLOSE_SECONDS
        return self._close_at

    def is_closing(self) -> bool:
        return self._close_at < inf

    def must_cut(self, now: float) -> bool:
        """Return whether the client's time to read the last bytes is over."""
        return now >= self._close_at

    def next_deadline(self, last_read: float) -> float:
        """Return the earliest time at which something can be due, or infinity."""
        ping = inf
        if self.sends_pings:
            ping = self._ping_at + self._timeout if self._ping_at < inf else last_read + self._interval
        return min(ping, self._goaway_at, self._close_at)
