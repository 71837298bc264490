"""Measures a peer's round-trip time and clock difference with a small GET every few seconds.

The round-trip time is smoothed as in TCP (RFC 6298 section 2: seven eighths of the old value, one of the
new). It is recorded every 30 seconds while the peer is healthy. Source of behaviour: etcd
``rafthttp/probing_status.go`` and the ``probing`` package.
"""

import asyncio
import json
import time
from datetime import UTC, datetime
from typing import Final, final

from kvorum.base import limits
from kvorum.base.duration import Duration
from kvorum.cluster.peer.peer_context import Link
from kvorum.net.http1.client_connection import RequestError
from kvorum.runtime.timers import next_period

PEER_PROBE_REPORT_SECONDS: Final = 30.0
"""How often the round-trip time of a healthy peer is recorded (etcd: ``statusMonitoringInterval``)."""
PEER_PROBE_TROUBLE_SECONDS: Final = 5.0
"""How often an unhealthy peer is logged (etcd: ``statusErrorInterval``)."""
PEER_CLOCK_DRIFT_SECONDS: Final = 1.0
"""A larger difference between two members' clocks is logged (etcd ``probing_status.go``)."""

PROBING_PATH: Final = "/raft/probing"
ROUND_TRIPPER: Final = "ROUND_TRIPPER_RAFT_MESSAGE"


@final
class Prober:
    """Probes one peer until it is stopped."""

    def __init__(self, link: Link) -> None:
        self._link: Final = link
        self.round_trip_seconds = 0.0
        """The smoothed round-trip time; 0.0 before the first answer."""
        self._drift_seconds = 0.0
        self.excess_drift_seconds = 0.0
        """The least difference between the clocks if it is certainly above the tolerance, and otherwise 0."""
        self._failure: Exception | None = None
        self._task: Final = link.tasks.spawn(self._run())

    def stop(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        report_at = loop.time() + PEER_PROBE_TROUBLE_SECONDS
        while True:
            await self._probe()
            if loop.time() >= report_at:
                report_at = loop.time() + self._report()
            await next_period(limits.PEER_PROBE_SECONDS)

    async def _probe(self) -> None:
        link = self._link
        url = link.picker.pick()
        started, sent = time.monotonic(), time.time()
        try:
            response = await link.posts.request(
                "GET",
                url,
                PROBING_PATH,
                timeout_seconds=limits.PEER_READ_SECONDS,
                max_bytes=limits.PEER_PROBE_BYTES,
            )
            seconds = time.monotonic() - started
            theirs = _their_clock(response.body)
        except (OSError, ValueError, OverflowError, RecursionError) as error:
            self._failure, self.excess_drift_seconds = error, 0.0
            return
        self._failure = None
        before = self.round_trip_seconds
        self.round_trip_seconds = before * 0.875 + seconds * 0.125 if before else seconds
        received = time.time()
        self._drift_seconds = received - seconds / 2 - theirs
        self.excess_drift_seconds = excess_drift(sent, theirs, received, self.excess_drift_seconds)

    def _report(self) -> float:
        """Record the round-trip time and log problems. Returns the seconds until the next report."""
        link, seconds = self._link, self.round_trip_seconds
        fields: dict[str, object] = {"round-tripper-name": ROUND_TRIPPER, "remote-peer-id": link.name}
        rtt = Duration.from_seconds(seconds)
        link.metrics.round_trip_seconds[link.name].observe(seconds)
        if self._drift_seconds > PEER_CLOCK_DRIFT_SECONDS:
            drift = Duration.from_seconds(self._drift_seconds)
            link.log.warn("prober found high clock drift", {**fields, "clock-drift": drift, "rtt": rtt})
        if self._failure is None:
            return PEER_PROBE_REPORT_SECONDS
        fields |= {"rtt": rtt, "error": self._failure}
        link.log.warn("prober detected unhealthy status", fields)
        return PEER_PROBE_TROUBLE_SECONDS


def excess_drift(sent: float, theirs: float, received: float, before: float) -> float:
    """Return the least difference between two clocks if it exceeds the tolerance, and 0 if it cannot.

    The peer has read its clock at some time between ``sent`` and ``received``. If the round trip was too slow
    to decide, the result is the earlier one, ``before``.
    """
    tolerance = limits.CLOCK_TOLERANCE_MS / 1000
    if (least := max(sent - theirs, theirs - received)) > tolerance:
        return least
    return before if max(received - theirs, theirs - sent) > tolerance else 0.0


def _their_clock(body: bytes) -> float:
    """Return the time in a probe's answer, in seconds since 1970. Raises ValueError if it is invalid."""
    answer = json.loads(body)
    if not isinstance(answer, dict) or answer.get("OK") is not True or not isinstance(answer.get("Now"), str):
        raise RequestError("unexpected probing answer")
    return datetime.fromisoformat(answer["Now"]).timestamp()


def health(now_seconds: float) -> bytes:
    """Return the answer to a probe: the member is healthy, and the time of its clock."""
    nanoseconds = int(now_seconds * 1e9)
    stamp = datetime.fromtimestamp(nanoseconds // 1_000_000_000, UTC).strftime("%Y-%m-%dT%H:%M:%S")
    fraction = f".{nanoseconds % 1_000_000_000:09d}".rstrip("0").rstrip(".")
    return f'{{"OK":true,"Now":"{stamp}{fraction}Z"}}\n'.encode()
