"""The recent slow calls of a member, each with its caller and its steps, and their lines in the log.

A fast call costs nothing here, not even a reading of the clock: a timer moves ``Meter.slow_before``, and only
calls that began before that time, or whose response has to wait for the client, are seen. The log line has
the form of etcd's traces. Source: etcd ``pkg/traceutil``, ``etcdserver/v3_server.go``.

That timer also shows when the event loop was late. It runs only while calls are in progress, and for a while
after any delay. An idle member uses Raft's tick instead.
"""

import time
from collections import deque
from http import HTTPStatus
from math import inf
from typing import Final, NamedTuple, final

from kvorum.api.v3.interceptors.call_contents import first_keys
from kvorum.base.duration import SECOND, Duration
from kvorum.base.golang import quote
from kvorum.base.utc import time_text
from kvorum.errors import CODE_NAMES, OK
from kvorum.features.diagnostics import limits, steps
from kvorum.features.diagnostics.steps import APPLY, CONSENSUS, QUEUE, SENDING, STEPS
from kvorum.features.host import Host
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.proto.timing_pb2 import SlowCall, SlowResponse
from kvorum.server.observe.request_text import LOGGED_KEY_BYTES
from kvorum.state.apply.operations import RangeOp, TxnOp
from kvorum.storage.v2.paths import PREFIX as V2_KEYS

_OPERATIONS: Final = {
    "Range": "range",
    "Put": "put",
    "DeleteRange": "delete_range",
    "Txn": "transaction",
    "Compact": "compact",
    "LeaseGrant": "lease_grant",
    "LeaseRevoke": "lease_revoke",
}
"""The methods that have steps, with their names in the log. Others, such as Lock, may wait on purpose."""
_TICK_SECONDS: Final = 0.025
"""Longest time between two ticks. The end of sending is found with this precision."""
_LEAST_PERIOD_SECONDS: Final = 0.01
"""Shortest time between two ticks. With a threshold that would need a shorter one, each call is timed."""
_LATE_SECONDS: Final = 0.01
"""A timer that is later than this shows that the event loop was busy."""
_PRECISE_SECONDS: Final = 10.0
"""How long the timer runs after a delay."""
_UNREAD_OF_CONNECTION: Final = 4


class _Unread(NamedTuple):
    """A call whose answer has waited for its client since ``answered``."""

    call: UnaryCall
    described: SlowCall
    answered: float


@final
class SlowCalls(Interceptor):
    """Keeps and logs the calls that take longer than ``--warning-*`` allows, from ``start`` to ``stop``."""

    def __init__(self, host: Host) -> None:
        node, config = host.node, host.config
        threshold = min(config.warning_apply_duration, config.warning_unary_request_duration)
        self._requests: Final = host.calls.requests
        self._meter: Final = host.calls.meter
        self._timeline: Final = node.ready.timeline
        self._proposals: Final = node.proposer.proposals
        self._reads: Final = node.reader.linearizable
        self._position: Final = node.position
        self._timers: Final = node.timers
        self._callers: Final = host.calls.callers
        self._log: Final = host.log
        self._threshold_seconds: Final = threshold.seconds
        self._kept: Final[deque[bytes]] = deque(maxlen=limits.SLOW_CALLS)
        self._unread: list[_Unread] = []
        self._total = 0
        self._second = -1
        self._in_second = 0
        self._slowest_in_second = 0.0
        self._due = inf
        """When the next tick is expected."""
        self._period_seconds: Final = self._threshold_seconds / 4
        self._heartbeat_seconds: Final = node.options.heartbeat_seconds
        self._has_timer = False
        self._stopped = False

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        return self if path.rpartition("/")[2] in _OPERATIONS else None

    def for_route(self, path: str) -> Interceptor | None:
        return self if path.startswith(V2_KEYS) else None

    def start(self) -> None:
        self._position.when_ticked.append(self._check_without_timer)
        self.move()

    def stop(self) -> None:
        self._stopped = True

    def move(self) -> None:
        """Let all interceptors see the calls that will have taken too long before the next tick."""
        self._move(self._timers.time())

    def _move(self, now: float) -> None:
        period = self._period_seconds if self._has_timer else self._heartbeat_seconds
        before = now - self._threshold_seconds + period
        self._meter.slow_before = before if period >= _LEAST_PERIOD_SECONDS else inf

    def _check_without_timer(self, now: float) -> None:
        if not self._has_timer:
            self._set_timer(now, self._needs_timer(now))

    def _needs_timer(self, now: float) -> bool:
        return now - self._timeline.delayed_at < _PRECISE_SECONDS or bool(self._unread)

    def _set_timer(self, now: float, is_needed: bool) -> None:
        """Note whether the last tick was late, and choose between the timer and Raft for the next one."""
        self._note_stall(now)
        self._has_timer, seconds, period = is_needed, self._heartbeat_seconds, self._period_seconds
        if is_needed:
            seconds = period if _LEAST_PERIOD_SECONDS <= period < _TICK_SECONDS else _TICK_SECONDS
            self._timers.call_later(seconds, self._tick)
        elif not self._position.is_leader:
            seconds *= 2  # a follower's tick waits for a heartbeat, which may have been dropped
        self._due = now + seconds
        self._move(now)

    def _tick(self) -> None:
        """Notice slow calls, a late event loop, and responses that have left."""
        now = self._timers.time()
        has_calls = self._proposals.has_unanswered or self._reads.pool.used > 0
        self._set_timer(now, not self._stopped and (has_calls or self._needs_timer(now)))
        if self._unread:
            sent = [one for one in self._unread if one.call.outgoing is None]
            self._unread = [one for one in self._unread if one.call.outgoing is not None]
            for call, described, answered in sent:
                described.steps[SENDING] += now - answered
                if self._admits(now - call.started, now):
                    self._keep(described)

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """Start the timer. The sample has each call of a quiet member, and enough of a busy one's."""
        if not self._has_timer:
            self._set_timer(self._timers.time(), True)
        return True

    def end(self, call: CallRecord) -> None:
        """Keep a call if it was slow, or follow its response. A long poll waits on purpose."""
        now = self._timers.time()
        if isinstance(call, HttpRequest):
            if not call.waits and self._admits(now - call.started, now):
                self._keep(self._describe_v2(call, now))
            return
        assert isinstance(call, UnaryCall)
        if call.outgoing is not None and call.code == OK and self._can_follow(call):
            self._unread.append(_Unread(call, self._describe_v3(call, now), now))
            self._check_without_timer(now)
        elif self._admits(now - call.started, now):
            self._keep(self._describe_v3(call, now))

    def response(self) -> bytes:
        now = self._timers.time()
        rest = SlowResponse(threshold_seconds=self._threshold_seconds, total=self._total)
        for call, described, answered in self._unread:
            if now - call.started > self._threshold_seconds:
                rest.calls.append(described)
                rest.calls[-1].steps[SENDING] += now - answered
                rest.calls[-1].result = "Unread"
                rest.total += 1
        return b"".join((*self._kept, rest.SerializeToString()))

    def _note_stall(self, now: float) -> None:
        if now - self._due > _LATE_SECONDS:
            self._timeline.stalls.add(self._due, now)
            if now - self._due > _TICK_SECONDS:
                self._timeline.delayed_at = now

    def _can_follow(self, call: UnaryCall) -> bool:
        same = sum(one.call.connection is call.connection for one in self._unread)
        return len(self._unread) < limits.UNREAD_SLOW_CALLS and same < _UNREAD_OF_CONNECTION

    def _admits(self, seconds: float, now: float) -> bool:
        """Count a call if it is slow, and return whether to keep it. Under overload, all calls are slow."""
        if seconds <= self._threshold_seconds:
            return False
        self._total += 1
        self._timeline.delayed_at = now
        if int(now) != self._second:
            self._second, self._in_second, self._slowest_in_second = int(now), 0, 0.0
        if self._in_second >= limits.SLOW_CALLS_PER_SECOND and seconds <= 2 * self._slowest_in_second:
            return False
        self._in_second += 1
        self._slowest_in_second = max(self._slowest_in_second, seconds)
        return True

    def _describe(
        self, call: CallRecord, now: float, method: str, result: str, periods: steps.Periods
    ) -> SlowCall:
        caller = self._callers.of(call)
        return SlowCall(
            time_ms=round(1000 * (time.time() - (now - call.started))),
            method=method,
            user=_short(caller.user),
            certificate=_short(caller.certificate),
            address=_short(caller.address),
            result=result,
            response_bytes=call.response_bytes,
            steps=steps.seconds_of(periods),
        )

    def _describe_v3(self, call: UnaryCall, now: float) -> SlowCall:
        method, entry, connection = call.method.rpartition("/")[2], self._proposals.answering, call.connection
        request = self._requests.of(call)
        is_read = method == "Range" or (isinstance(request, TxnOp) and request.is_read_only)
        is_local = isinstance(request, RangeOp | TxnOp) and request.serializable
        periods = self._periods(
            call.started, now, is_read=is_read, is_local=is_local, is_done=call.code == OK
        )
        blockable = (QUEUE, CONSENSUS, APPLY) if is_read else () if entry is None else (QUEUE,)
        until = now if connection.is_blocked and call in connection.waiting else connection.blocked_until
        periods = steps.overlaid(periods, connection.blocked_since, until, blockable, SENDING)
        described = self._describe(call, now, method, CODE_NAMES[call.code], periods)
        described.key, described.range_end = (key[:LOGGED_KEY_BYTES] for key in first_keys(request))
        return described

    def _describe_v2(self, request: HttpRequest, now: float) -> SlowCall:
        is_read, status = request.method in ("GET", "HEAD"), request.code
        is_done = HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES
        is_local = is_read and not request.is_linearizable
        periods = self._periods(request.started, now, is_read=is_read, is_local=is_local, is_done=is_done)
        result = "OK" if is_done else HTTPStatus(status).phrase.replace(" ", "") if status else "Canceled"
        described = self._describe(request, now, f"v2 {request.method}", result, periods)
        key = request.path[len(V2_KEYS) :] or "/"
        described.key = key.encode("utf-8", "surrogateescape")[:LOGGED_KEY_BYTES]
        return described

    def _periods(
        self, began: float, now: float, *, is_read: bool, is_local: bool, is_done: bool
    ) -> steps.Periods:
        self._note_stall(now)
        timeline, entry, applied = self._timeline, self._proposals.answering, self._position.applied_index
        if is_read:
            return [(began, now, APPLY)] if is_local else steps.of_read(timeline, began, now)
        if entry is not None:
            return steps.of_write(timeline, began, entry.arrivals.began, now, applied)
        # A write without a result waits for the oldest entry that is not applied.
        index = steps.next_index(timeline, began) if is_done else applied + 1
        return steps.of_write(timeline, began, began, now, index)

    def _keep(self, call: SlowCall) -> None:
        self._kept.append(SlowResponse(calls=[call]).SerializeToString())
        name, seconds = f"trace[{self._total}]", sum(call.steps)
        detail = {
            "key": quote(call.key),
            "range_end": quote(call.range_end),
            "user": quote(call.user.encode()),
            "certificate": quote(call.certificate.encode()),
            "remote": call.address,
            "result": call.result,
            "response_size": call.response_bytes,
        }
        self._log.info(
            f"{name} {_OPERATIONS.get(call.method, call.method)}",
            {
                "detail": "{" + "".join(f"{k}:{v}; " for k, v in detail.items() if v != '""') + "}",
                "duration": _duration(seconds),
                "start": time_text(call.time_ms),
                "end": time_text(call.time_ms + int(1000 * seconds)),
                "steps": [
                    f"{name} '{step}'  (duration: {_duration(spent)})"
                    for step, spent in zip(STEPS, call.steps, strict=True)
                ],
                "step_count": len(STEPS),
            },
        )


def _short(text: str) -> str:
    return text[:LOGGED_KEY_BYTES].encode(errors="replace").decode()


def _duration(seconds: float) -> Duration:
    return Duration(round(round(seconds, 6) * SECOND))
