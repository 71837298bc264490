"""Reports on calls that have ended: log lines for slow ones, durations for ``--metrics=extensive``, traces.

Fast calls cost nothing here, not even a reading of the clock. A timer moves ``RpcCounters.reported_before``,
and only calls that began before that time are reported. Under high load all calls may be slow, so only some
of them are described in each second. Source: etcd ``api/v3rpc/interceptor.go`` (logUnaryRequestStats),
``server/etcdserver/txn/util.go``.
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, final

from google.protobuf.message import DecodeError, Message

from kvorum.api.v3.slow_calls import SlowCalls
from kvorum.api.v3.tracing import Traces
from kvorum.base import limits
from kvorum.base.duration import SECOND, Duration
from kvorum.base.pieces import Piece, in_memory
from kvorum.errors import CODE_NAMES, OK
from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.proto.rpc_pb2 import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from kvorum.runtime.timers import Timers
from kvorum.server.observe.durations import ApplyTimes, Durations, log_slow_apply
from kvorum.server.observe.request_text import text_of
from kvorum.telemetry.logging import Logger

LEAST_REPORT_PERIOD_SECONDS: Final = 0.01
"""Shortest time between two searches for slow calls. With a lower threshold, each call is timed."""

_TICK_SECONDS: Final = 0.025
"""Longest time between two ticks of ``SlowCalls``. It finds the end of sending with this precision."""
_PARSED_BYTES: Final = 64 * 1024
"""Longest answer that is parsed for its counts."""
_KV: Final = "/etcdserverpb.KV/"
_READS: Final = frozenset({_KV + "Range", _KV + "Txn"})
_DESCRIBED: Final[dict[str, type[Message]]] = {
    _KV + "Range": RangeRequest,
    _KV + "Put": PutRequest,
    _KV + "DeleteRange": DeleteRangeRequest,
    _KV + "Txn": TxnRequest,
}


class _Stats(NamedTuple):
    """Numbers of a call for the log. As in etcd, -1 means that the number is unknown."""

    request_count: int = -1
    request_size: int = -1
    response_count: int = -1
    response_size: int = -1
    content: str = ""


@final
class CallReports:
    """Receives the calls of one member that may be slow (``RpcCounters.report``).

    Args:
        slow_seconds: unary calls that take longer are logged (``--warning-unary-request-duration``).
        slow_calls: receives the unary calls that may be slow.
        extensive: whether to measure all calls.
        traces: receives all calls, unless it is None.
    """

    def __init__(
        self,
        counters: RpcCounters,
        times: ApplyTimes,
        timers: Timers,
        log: Logger,
        slow_seconds: float,
        slow_calls: SlowCalls,
        *,
        extensive: bool,
        traces: Traces | None = None,
    ) -> None:
        self._counters: Final = counters
        self._times: Final = times
        self._timers: Final = timers
        self._log: Final = log
        self._slow_seconds: Final = slow_seconds
        self._slow_calls: Final = slow_calls
        self._stopped = False
        self.durations: Final = Durations("grpc_server_handling_seconds") if extensive else None
        self._shortest: Final = min(slow_seconds, self._times.slow_seconds)
        self._traces: Final = traces
        self._period_seconds: Final = 0.0 if extensive or traces is not None else self._shortest / 4
        """Time between two moves of ``reported_before``; 0 if all calls are reported."""
        self._second = -1
        self._described = 0
        """Calls described in the current second."""

    def start(self) -> None:
        """Begin to receive calls."""
        self._counters.report = self._report
        self._counters.clock = self._timers.time
        self._times.was_slow = self.move
        if self.durations is not None:
            for method in self._counters.methods.values():
                self.durations.observe((method.method, method.service, method.kind), 0.0, 0)
        if self._period_seconds < LEAST_REPORT_PERIOD_SECONDS:
            self._counters.reported_before = math.inf
        self._tick()

    def stop(self) -> None:
        """Stop the timer."""
        self._stopped = True

    def _tick(self) -> None:
        if not self._stopped:
            self.move()
            is_moving = LEAST_REPORT_PERIOD_SECONDS <= self._period_seconds < _TICK_SECONDS
            seconds = self._period_seconds if is_moving else _TICK_SECONDS
            self._timers.call_later(seconds, self._tick)
            self._slow_calls.tick(self._timers.time(), seconds)

    def move(self) -> None:
        """Let all calls be reported that will have taken too long before the next move."""
        if self._counters.reported_before < math.inf:
            margin = self._shortest - self._period_seconds
            self._counters.reported_before = self._timers.time() - margin

    def _report(self, call: UnaryCall | StreamCall, code: int, pieces: Sequence[Piece]) -> None:
        now = self._timers.time()
        seconds = now - call.started
        if self.durations is not None:
            method = call.request.plan.counters
            self.durations.observe((method.method, method.service, method.kind), seconds)
        if self._traces is not None:
            self._traces.record(call, code, seconds)
        if not isinstance(call, UnaryCall) or (seconds <= self._shortest and call.outgoing is None):
            return
        self._slow_calls.ended(call, code, sum(map(len, pieces)), now)
        is_read = seconds > self._times.slow_seconds and call.request.path in _READS
        if (is_read or seconds > self._slow_seconds) and self._may_describe(int(now)):
            with suppress(DecodeError):  # a malformed request is not described
                self._describe(call, seconds, code, pieces, is_read=is_read)

    def _may_describe(self, second: int) -> bool:
        """Return whether to log one more call in this second. The logger would drop further lines anyway."""
        if second != self._second:
            self._second = second
            self._described = 0
        self._described += 1
        return self._described <= limits.LOG_SAMPLE_FIRST

    def _describe(
        self, call: UnaryCall, seconds: float, code: int, pieces: Sequence[Piece], *, is_read: bool
    ) -> None:
        if is_read and call.message:
            self._log_slow_read(call, seconds, code, pieces)
        if seconds > self._slow_seconds:
            stats = _stats_of(call, code, pieces)
            self._log.warn(
                "request stats",
                {
                    "start time": _time_before(seconds),
                    "time spent": Duration(round(seconds * SECOND)),
                    "remote": call.peer,
                    "response type": call.method,
                    "request count": stats.request_count,
                    "request size": stats.request_size,
                    "response count": stats.response_count,
                    "response size": stats.response_size,
                    "request content": stats.content,
                },
            )

    def _log_slow_read(self, call: UnaryCall, seconds: float, code: int, pieces: Sequence[Piece]) -> None:
        """Log a slow range or read-only transaction. Slow writes are logged when they are applied."""
        size = sum(map(len, pieces))
        if call.method == _KV + "Range":
            request: Message = RangeRequest.FromString(call.message)
            prefix, response = "read-only range ", f"range_response_count:{_count_of(pieces)} size:{size}"
        elif call.method == _KV + "Txn":
            request = TxnRequest.FromString(call.message)
            if not _is_read_only(request):
                return
            prefix, response = "read-only txn ", f"size:{size}"
        else:
            return
        self._times.slow_total += 1
        log_slow_apply(
            self._log,
            seconds,
            self._times.slow_seconds,
            prefix=prefix,
            request=text_of(request),
            response=response if code == OK else "",
            error=None if code == OK else CODE_NAMES[code],
        )


def _stats_of(call: UnaryCall, code: int, pieces: Sequence[Piece]) -> _Stats:
    kind = _DESCRIBED.get(call.method)
    if kind is None or not call.message:
        return _Stats()
    request = kind.FromString(call.message)
    size = sum(map(len, pieces))
    if isinstance(request, TxnRequest):
        if code != OK:
            return _Stats(0, 0, 0, 0)
        succeeded = size <= _PARSED_BYTES and TxnResponse.FromString(b"".join(in_memory(pieces))).succeeded
        operations = request.success if succeeded else request.failure
        return _Stats(len(operations), sum(one.ByteSize() for one in operations), 0, size, text_of(request))
    count = 0
    if isinstance(request, DeleteRangeRequest) and code == OK and size <= _PARSED_BYTES:
        count = DeleteRangeResponse.FromString(b"".join(in_memory(pieces))).deleted
    elif isinstance(request, RangeRequest):
        count = _count_of(pieces)
    return _Stats(int(isinstance(request, PutRequest)), len(call.message), count, size, text_of(request))


def _count_of(pieces: Sequence[Piece]) -> int:
    """Return the count of a RangeResponse. In a long one, the last piece has it."""
    if not pieces:
        return 0
    last = in_memory(pieces)[-1]
    return RangeResponse.FromString(last).count if len(last) <= _PARSED_BYTES else -1


def _is_read_only(request: TxnRequest) -> bool:
    return all(
        operation.WhichOneof("request") == "request_range"
        or (operation.HasField("request_txn") and _is_read_only(operation.request_txn))
        for operation in (*request.success, *request.failure)
    )


def _time_before(seconds: float) -> str:
    """Return the time of some seconds ago, as etcd's log has it."""
    when = datetime.now(UTC) - timedelta(seconds=seconds)
    return when.isoformat(timespec="microseconds").replace("+00:00", "Z")
