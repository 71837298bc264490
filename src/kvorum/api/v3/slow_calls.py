"""The recent slow calls of a member, each with its caller and its steps, and their lines in the log.

``call_reports.py`` passes on the calls that were slow, and those whose answers could not be sent at once. The
log line has the form of etcd's traces. Source: etcd ``pkg/traceutil``, ``etcdserver/v3_server.go``.
"""

import time
from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple, final

from google.protobuf.message import DecodeError, Message

from kvorum.api.caller import Callers
from kvorum.base import limits
from kvorum.base.duration import SECOND, Duration
from kvorum.base.golang import quote
from kvorum.base.utc import time_text
from kvorum.errors import CODE_NAMES, OK
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto.elements import has_more_elements
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from kvorum.proto.timing_pb2 import SlowCall, SlowResponse
from kvorum.server import requests
from kvorum.server.node import Node
from kvorum.server.observe import steps
from kvorum.server.observe.request_text import LOGGED_KEY_BYTES
from kvorum.server.observe.steps import APPLY, CONSENSUS, QUEUE, SENDING, STEPS
from kvorum.telemetry.logging import Logger

_OPERATIONS: Final = {
    "/etcdserverpb.KV/Range": "range",
    "/etcdserverpb.KV/Put": "put",
    "/etcdserverpb.KV/DeleteRange": "delete_range",
    "/etcdserverpb.KV/Txn": "transaction",
    "/etcdserverpb.KV/Compact": "compact",
    "/etcdserverpb.Lease/LeaseGrant": "lease_grant",
    "/etcdserverpb.Lease/LeaseRevoke": "lease_revoke",
}
"""The methods that have steps, with their names in the log. Others, such as Lock, may wait on purpose."""
_REQUESTS: Final[dict[str, type[Message]]] = {
    "Range": RangeRequest,
    "Put": PutRequest,
    "DeleteRange": DeleteRangeRequest,
    "Txn": TxnRequest,
}
_MOST_ELEMENTS: Final = 2000
"""Fields of a request that is parsed for its key."""
_LATE_SECONDS: Final = 0.01
"""A timer that is later than this shows that the event loop was busy."""
_UNREAD_OF_CONNECTION: Final = 4


class _Unread(NamedTuple):
    """A call whose answer has waited for its client since ``answered``."""

    call: UnaryCall
    described: SlowCall
    answered: float


@final
class SlowCalls:
    """Keeps and logs the calls that take longer than ``threshold_seconds``."""

    def __init__(self, node: Node, callers: Callers, log: Logger, threshold_seconds: float) -> None:
        self._node: Final = node
        self._callers: Final = callers
        self._log: Final = log
        self._threshold_seconds: Final = threshold_seconds
        self._kept: Final[deque[bytes]] = deque(maxlen=limits.SLOW_CALLS)
        self._unread: list[_Unread] = []
        self._total = 0
        self._second = -1
        self._in_second = 0
        self._slowest_in_second = 0.0
        self._due = float("inf")
        """When the next ``tick`` is expected."""

    def tick(self, now: float, period_seconds: float) -> None:
        """Notice a late event loop, and answers that have left. The next call follows after the period."""
        self._note_stall(now)
        self._due = now + period_seconds
        if self._unread:
            sent = [one for one in self._unread if one.call.outgoing is None]
            self._unread = [one for one in self._unread if one.call.outgoing is not None]
            for call, described, answered in sent:
                described.steps[SENDING] += now - answered
                if self._admits(now - call.started, now):
                    self._keep(call.method, described)

    def ended(self, call: UnaryCall, code: int, response_bytes: int, now: float) -> None:
        """Handle a call that has its answer, or was cancelled."""
        if call.method not in _OPERATIONS:
            return
        if code == OK and call.outgoing is not None and self._can_follow(call):
            self._unread.append(_Unread(call, self._describe(call, code, response_bytes, now), now))
        elif self._admits(now - call.started, now):
            self._keep(call.method, self._describe(call, code, response_bytes, now))

    def response(self) -> bytes:
        """Return the SlowResponse."""
        now = self._node.timers.time()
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
            self._node.timeline.stalls.add(self._due, now)

    def _can_follow(self, call: UnaryCall) -> bool:
        same = sum(one.call.connection is call.connection for one in self._unread)
        return len(self._unread) < limits.UNREAD_SLOW_CALLS and same < _UNREAD_OF_CONNECTION

    def _admits(self, seconds: float, now: float) -> bool:
        """Count a call if it is slow, and return whether to keep it. Under overload, all calls are slow."""
        if seconds <= self._threshold_seconds:
            return False
        self._total += 1
        if int(now) != self._second:
            self._second, self._in_second, self._slowest_in_second = int(now), 0, 0.0
        if self._in_second >= limits.SLOW_CALLS_PER_SECOND and seconds <= 2 * self._slowest_in_second:
            return False
        self._in_second += 1
        self._slowest_in_second = max(self._slowest_in_second, seconds)
        return True

    def _describe(self, call: UnaryCall, code: int, response_bytes: int, now: float) -> SlowCall:
        self._note_stall(now)
        method, caller = call.method.rpartition("/")[2], self._callers.of_call(call)
        entry = self._node.proposals.answering
        request = _parsed(method, call.message if entry is None else requests.decode(entry[3])[2])
        key, range_end = _keys_of(request)
        return SlowCall(
            time_ms=round(1000 * (time.time() - (now - call.started))),
            method=method,
            key=key[:LOGGED_KEY_BYTES],
            range_end=range_end[:LOGGED_KEY_BYTES],
            user=_short(caller.user),
            certificate=_short(caller.certificate),
            address=_short(caller.address),
            result=CODE_NAMES[code],
            response_bytes=response_bytes,
            steps=steps.seconds_of(self._periods(call, code, request, now)),
        )

    def _periods(self, call: UnaryCall, code: int, request: Message | None, now: float) -> steps.Periods:
        node, began, connection = self._node, call.started, call.connection
        entry, reads = node.proposals.answering, _reads_of(request)
        blockable: tuple[int, ...] = (QUEUE, CONSENSUS, APPLY)
        if entry is not None:
            periods = steps.of_write(node.timeline, began, entry[4].began, now, node.applied_index)
            blockable = (QUEUE,)
        elif reads and all(read.serializable for read in reads):
            periods = [(began, now, APPLY)]
        elif reads is not None or call.method.endswith("/Range"):
            periods = steps.of_read(node.timeline, began, now)
        else:  # a write without a result waits for the oldest entry that is not applied
            index = steps.next_index(node.timeline, began) if code == OK else node.applied_index + 1
            periods, blockable = steps.of_write(node.timeline, began, began, now, index), ()
        until = now if call in connection.waiting else connection.blocked_until
        return steps.overlaid(periods, connection.blocked_since, until, blockable, SENDING)

    def _keep(self, path: str, call: SlowCall) -> None:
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
            f"{name} {_OPERATIONS[path]}",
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


def _parsed(method: str, body: bytes) -> Message | None:
    kind = _REQUESTS.get(method)
    with suppress(DecodeError):
        if kind is not None and body and not has_more_elements(body, kind, _MOST_ELEMENTS):
            return kind.FromString(body)
    return None


def _keys_of(request: Message | None) -> tuple[bytes, bytes]:
    """Return the first key of a request, and the end of its range."""
    if isinstance(request, TxnRequest):
        for operation in (*request.success, *request.failure):
            if kind := operation.WhichOneof("request"):
                return _keys_of(getattr(operation, kind))
        request = request.compare[0] if request.compare else None
    return getattr(request, "key", b""), getattr(request, "range_end", b"")


def _reads_of(request: Message | None) -> list[RangeRequest] | None:
    """Return the ranges of a request that only reads, and None for any other."""
    if not isinstance(request, TxnRequest):
        return [request] if isinstance(request, RangeRequest) else None
    reads: list[RangeRequest] = []
    for operation in (*request.success, *request.failure):
        if kind := operation.WhichOneof("request"):
            if (inner := _reads_of(getattr(operation, kind))) is None:
                return None
            reads += inner
    return reads


def _short(text: str) -> str:
    return text[:LOGGED_KEY_BYTES].encode(errors="replace").decode()


def _duration(seconds: float) -> Duration:
    return Duration(round(round(seconds, 6) * SECOND))
