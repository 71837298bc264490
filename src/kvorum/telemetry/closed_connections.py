"""Counts the clients that never get as far as a request.

Like descriptors, the counts of the connections that a limit has closed belong to the process. Those of
refused connections and credentials belong to a member.
"""

import errno
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, Literal, final, get_args

from kvorum.telemetry.work_kinds import REFUSAL_KINDS

PROBE_MARK: Final = "kvorum-probe"
"""A refused connection does not count if its first bytes have this text, as an ALPN protocol or in a header.
So ``kvorumctl doctor`` does not report its own probes."""

_ATTEMPTS: Final = 4
_ATTEMPT_SECONDS: Final = 5.0
"""Refusals within this time are one attempt, because one command may retry several times."""
_PAUSE_SECONDS: Final = 60.0
_SERIES_PER_REASON: Final = 256
_TEXT_CHARACTERS: Final = 256

type Limit = Literal[
    "open_files", "memory", "tcp_timeout", "tls_handshake_time", "tls_handshake_size", "tls_handshakes",
    "keepalive", "pings", "control_frames", "header_size", "body_size", "unread_input", "half_closed",
    "http_timeout",
]  # fmt: skip

CLOSED: Final[dict[str, int]] = dict.fromkeys(get_args(Limit.__value__), 0)


def count_closed(limit: Limit) -> None:
    CLOSED[limit] += 1


def count_lost(error: Exception | None) -> None:
    """Count a lost connection if the kernel has given up on the other host."""
    if isinstance(error, OSError) and error.errno in (errno.ETIMEDOUT, errno.EHOSTUNREACH):
        count_closed("tcp_timeout")


@final
@dataclass(slots=True)
class RefusalSeries:
    """Refusals for one reason without a long pause. ``address`` and ``detail`` are those of the last one."""

    first_at: float
    last_at: float
    attempt_at: float
    attempts: int = 1
    count: int = 0
    address: str = ""
    detail: str = ""


@final
class Refusals:
    """The connections and credentials that one member has refused, by port and reason.

    Refusals *go on* once there were four, each at least 5 s after the one before, and no pause of a minute.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.now: Final = clock
        self.totals: Final[dict[tuple[str, ...], float]] = {}
        self._series: Final[dict[tuple[str, str], dict[int, RefusalSeries]]] = {}
        """The series of each port and reason by their subjects, in the order of their last refusals."""

    def count(
        self, reason: str, address: str, detail: str = "", *, port: str = "client", subject: str = ""
    ) -> None:
        """Count a refusal. Each ``subject``, such as a token or a user, has its own series."""
        assert reason in REFUSAL_KINDS, reason
        now, key = self.now(), hash(subject)
        self.totals[port, reason] = self.totals.get((port, reason), 0) + 1
        known = self._series.setdefault((port, reason), {})
        series = known.pop(key, None)
        if series is None and len(known) >= _SERIES_PER_REASON:
            oldest = next(iter(known))
            if now - known[oldest].last_at <= _PAUSE_SECONDS:
                return  # if many subjects displaced each other, none would ever go on
            del known[oldest]
        if series is None or now - series.last_at > _PAUSE_SECONDS:
            series = RefusalSeries(now, now, now)
        elif now - series.attempt_at >= _ATTEMPT_SECONDS:
            series.attempts, series.attempt_at = series.attempts + 1, now
        series.count += 1
        series.last_at, series.address, series.detail = now, address, detail[:_TEXT_CHARACTERS]
        known[key] = series

    def count_login(self, name: str, address: str, *, is_user: bool) -> None:
        """Count a wrong name or password. A name that is no user's stays hidden: it may be a password."""
        self.count("password", address, f"the user {name}" if is_user else "an unknown user", subject=name)

    def going_on(self) -> Iterator[tuple[str, str, RefusalSeries]]:
        """Yield each port and reason whose refusals go on, with the most recent of its series."""
        now = self.now()
        for (port, reason), known in sorted(self._series.items()):
            series = next((one for one in reversed(known.values()) if one.attempts >= _ATTEMPTS), None)
            if series is not None and now - series.last_at <= _PAUSE_SECONDS:
                yield port, reason, series
