"""Interceptors for etcd's reports: the log lines of slow calls, and the durations of all calls.

Under high load all calls may be slow, so only some of them are described in each second. The lines show a
request in protobuf's text form, for which only protobuf's own message serves. Source: etcd
``api/v3rpc/interceptor.go`` (logUnaryRequestStats), ``server/etcdserver/txn/util.go``.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import ClassVar, Final, NamedTuple, final

from google.protobuf.message import DecodeError, Message

from kvorum.api.v3.interceptors.call_contents import number_after_header
from kvorum.base import limits
from kvorum.base.duration import SECOND, Duration
from kvorum.errors import CODE_NAMES, OK
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, TxnRequest
from kvorum.server.observe.durations import ApplyTimes, Durations, log_slow_apply
from kvorum.server.observe.request_text import text_of
from kvorum.state.apply.operations import TxnOp
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Labels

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
class HandlingTimes(Interceptor):
    """Measures the duration of every call, for ``--metrics=extensive``."""

    sees_every_end: ClassVar[bool] = True

    def __init__(self, counters: RpcCounters, durations: Durations, labels: Labels = ()) -> None:
        self._counters: Final = counters
        self.durations: Final = durations
        self._labels: Final = labels

    def for_method(self, path: str, is_stream: bool) -> Interceptor:
        """Return the interceptor with the labels of a method. Its histogram has zeros from the start."""
        method = self._counters.methods[path]
        labels = method.method, method.service, method.kind
        self.durations.observe(labels, 0.0, 0)
        return HandlingTimes(self._counters, self.durations, labels)

    def end(self, call: CallRecord) -> None:
        self.durations.observe(self._labels, self._counters.clock() - call.started)


@final
class SlowLog(Interceptor):
    """Logs the unary calls that take longer than ``slow_seconds``, and reads that are slow for ``times``."""

    def __init__(
        self, times: ApplyTimes, clock: Callable[[], float], log: Logger, slow_seconds: float
    ) -> None:
        self._times: Final = times
        self._clock: Final = clock
        self._log: Final = log
        self._slow_seconds: Final = slow_seconds
        self._second = -1
        self._described = 0
        """Calls described in the current second."""

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        """Leave out the streams, which may stay open for any time."""
        return None if is_stream else self

    def end(self, call: CallRecord) -> None:
        assert isinstance(call, UnaryCall)
        now = self._clock()
        seconds = now - call.started
        is_read = seconds > self._times.slow_seconds and call.request.path in _READS
        if (is_read or seconds > self._slow_seconds) and self._may_describe(int(now)):
            with suppress(DecodeError):  # a malformed request is not described
                self._describe(call, seconds, is_read=is_read)

    def _may_describe(self, second: int) -> bool:
        """Return whether to log one more call in this second. The logger would drop further lines anyway."""
        if second != self._second:
            self._second = second
            self._described = 0
        self._described += 1
        return self._described <= limits.LOG_SAMPLE_FIRST

    def _describe(self, call: UnaryCall, seconds: float, *, is_read: bool) -> None:
        if is_read and call.message:
            self._log_slow_read(call, seconds)
        if seconds > self._slow_seconds:
            stats = _stats_of(call)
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

    def _log_slow_read(self, call: UnaryCall, seconds: float) -> None:
        """Log a slow range or read-only transaction. Slow writes are logged when they are applied."""
        code, pieces, size = call.code, call.response, call.response_bytes
        if call.method == _KV + "Range":
            request: Message = RangeRequest.FromString(call.message)
            prefix, response = "read-only range ", f"range_response_count:{_count_of(pieces)} size:{size}"
        elif isinstance(call.parsed, TxnOp) and not call.parsed.writes:
            request = TxnRequest.FromString(call.message)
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


def _stats_of(call: UnaryCall) -> _Stats:
    kind = _DESCRIBED.get(call.method)
    if kind is None or not call.message:
        return _Stats()
    request = kind.FromString(call.message)
    code, pieces, size = call.code, call.response, call.response_bytes
    if isinstance(request, TxnRequest):
        if code != OK:
            return _Stats(0, 0, 0, 0)
        operations = request.success if number_after_header(pieces) else request.failure
        return _Stats(len(operations), sum(one.ByteSize() for one in operations), 0, size, text_of(request))
    count = 0
    if isinstance(request, DeleteRangeRequest) and code == OK:
        count = number_after_header(pieces)
    elif isinstance(request, RangeRequest):
        count = _count_of(pieces)
    return _Stats(int(isinstance(request, PutRequest)), len(call.message), count, size, text_of(request))


def _count_of(pieces: Sequence[bytes]) -> int:
    """Return the count of a RangeResponse. In a long one, the last piece has it."""
    if not pieces:
        return 0
    last = pieces[-1]
    return RangeResponse.FromString(last).count if len(last) <= _PARSED_BYTES else -1


def _time_before(seconds: float) -> str:
    """Return the time of some seconds ago, as etcd's log has it."""
    when = datetime.now(UTC) - timedelta(seconds=seconds)
    return when.isoformat(timespec="microseconds").replace("+00:00", "Z")
