"""Counts how much of its clients' work a member has failed in each recent second, for ``kvorumctl doctor``.

All calls of gRPC, the JSON gateway and the v2 API end in the interceptors, so a failure is counted whatever
its cause. Failures are counted exactly. Successes are estimated from the sample of ``net/metering.py``, so an
ordinary call costs nothing here. Each kind of work has its own counts, because many successful reads would
otherwise hide that all writes fail.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable
from http import HTTPStatus
from typing import Final, NamedTuple, final

from kvorum import errors
from kvorum.api.caller import Callers
from kvorum.api.v3.kv_requests import KvRequests
from kvorum.errors import EtcdError
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.server.position import MemberPosition
from kvorum.state.apply.operations import TxnOp
from kvorum.storage.v2.paths import PREFIX as V2_KEYS
from kvorum.telemetry.work_kinds import KIND_OF_METHOD, READS, RENEWALS, WATCHES

LIMIT: Final = "refused at a limit"
_ERROR: Final = "answered with an error or a timeout"
_GIVEN_UP: Final = "given up by the client after a long wait"

_KEPT_SECONDS: Final = 60
_PATIENCE_SECONDS: Final = 0.4
"""A client that leaves earlier, and well before its deadline, has probably just stopped."""
_FAILURES_PER_SECOND: Final = 32
"""Further failures of a kind in one second are counted without their clients and errors, to bound memory."""
_TEXT_CHARACTERS: Final = 128
_BLOCKING: Final = ("/Lock", "/Campaign")
_ALARMS: Final = (errors.ERR_NO_SPACE.message, errors.ERR_CORRUPT.message)
"""The status of a member shows these failures for exactly as long as they last."""
_BAD_REQUESTS: Final = ("larger than max", "too many fields", "grpc: received message")
_WITHOUT_CODE: Final = (errors.ERR_TIMEOUT.message, errors.ERR_NO_LEADER.message, "internal error")
"""Locks and elections report all errors as UNKNOWN, and INTERNAL is also the code for a malformed request."""


class WorkFailure(NamedTuple):
    """What some failures have in common. ``began`` is the second in which their clients began to wait."""

    how: str
    error: str = ""
    client: str = ""
    began: int = 0
    leader_changes: int = 0


@final
class SecondOfWork:
    """One kind of work in one second. ``total`` includes the failures."""

    __slots__ = ("failures", "total")

    def __init__(self) -> None:
        self.total = 0
        self.failures: Final[Counter[WorkFailure]] = Counter()


@final
class WorkOutcomes(Interceptor):
    """The outcomes of one member. It must be the first interceptor, so that it sees what others refuse.

    ``seconds`` has the time at which each recent second began, and its counts by kind, the newest last.
    ``running`` has the sampled calls that have not ended, and the streams that renew leases.
    """

    def __init__(
        self, callers: Callers, requests: KvRequests, position: MemberPosition, clock: Callable[[], float]
    ) -> None:
        self._callers: Final = callers
        self._requests: Final = requests
        self._position: Final = position
        self._clock: Final = clock
        self.current: defaultdict[str, SecondOfWork] = defaultdict(SecondOfWork)
        self.seconds: Final = deque([(clock(), self.current)], _KEPT_SECONDS)
        self.running: Final[dict[CallRecord, None]] = {}

    def next_second(self) -> None:
        self.current = defaultdict(SecondOfWork)
        self.seconds.append((self._clock(), self.current))

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        """Choose the methods of applications."""
        return self if _name_of(path) in KIND_OF_METHOD and not path.startswith("/grpc.") else None

    def for_route(self, path: str) -> Interceptor | None:
        return self if path.startswith(V2_KEYS) else None

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """Remember a call that may hang."""
        if call.weight or (isinstance(call, StreamCall) and self.kind_of(call) == RENEWALS):
            self.running[call] = None
        return True

    def received(self, call: CallRecord, message: bytes, weight: int) -> None:
        """Count the requests on a stream. Those on a stream of watches are not all new watches."""
        if weight and (kind := self.kind_of(call)) != WATCHES:
            self.current[kind].total += weight

    def authorized(self, call: CallRecord, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        """Count a new watch."""
        if isinstance(call, StreamCall):
            self.current[WATCHES].total += 1
        return True

    def refused(self, call: CallRecord, code: int, error: str) -> None:
        """Count a request that has not reached its handler."""
        if how := _how_failed(code, error):
            self.count_failure(call, how, error)

    def end(self, call: CallRecord) -> None:
        if not call.weight and not call.code and isinstance(call, UnaryCall):
            return
        self.running.pop(call, None)
        code, error = _status_of(call) if isinstance(call, HttpRequest) else (call.code, call.error)
        if code in (errors.CANCELLED, errors.DEADLINE_EXCEEDED):
            since = waiting_since(call)
            if since and self._clock() - since >= _patience_of(call):
                self.count_failure(call, _GIVEN_UP, "")
        elif code and (how := _how_failed(code, error)):
            self.count_failure(call, how, error)
        elif call.weight:
            self.current[self.kind_of(call)].total += call.weight

    def count_failure(self, call: CallRecord, how: str, error: str) -> None:
        """Count a failure of a call, or of one request on a stream."""
        second = self.current[self.kind_of(call)]
        is_stream = isinstance(call, StreamCall)
        if not is_stream:
            second.total += 1
        began = int((waiting_since(call) or self._clock()) if is_stream else call.started)
        changes = self._position.leader_changes
        failure = WorkFailure(how, error[:_TEXT_CHARACTERS], self.client_of(call), began, changes)
        if len(second.failures) >= _FAILURES_PER_SECOND and failure not in second.failures:
            failure = WorkFailure(how, "", "", began, changes)
        second.failures[failure] += 1

    def kind_of(self, call: CallRecord) -> str:
        if isinstance(call, HttpRequest):
            return "v2 reads" if call.method in ("GET", "HEAD") else "v2 writes"
        assert isinstance(call, GrpcCall)
        name = _name_of(call.method)
        if name == "Txn" and isinstance(call, UnaryCall):
            request = self._requests.of(call)
            if isinstance(request, TxnOp) and request.is_read_only:
                return READS
        return KIND_OF_METHOD[name]

    def client_of(self, call: CallRecord) -> str:
        """Return a call's host and user. It omits v2 users, because the v3 API may admit everyone."""
        caller = self._callers.of(call)
        name = (caller.user if isinstance(call, GrpcCall) else "") or caller.certificate
        return client_text(name, caller.host)


def client_text(name: str, host: str) -> str:
    host = "a Unix socket" if host in ("", "@") else host[:_TEXT_CHARACTERS]
    return f"{name[:_TEXT_CHARACTERS]} at {host}" if name else host


def waiting_since(call: CallRecord) -> float:
    """Return since when a call has waited for the member, or 0 if it waits for events or for its client."""
    if isinstance(call, StreamCall):
        return call.waiting_since
    if isinstance(call, UnaryCall) and (call.method.endswith(_BLOCKING) or call in call.connection.waiting):
        return 0.0
    return call.started


def _patience_of(call: CallRecord) -> float:
    """Return after how long a cancellation is a timeout. A client cancels shortly before its deadline."""
    if isinstance(call, UnaryCall) and call.deadline is not None:
        return min(_PATIENCE_SECONDS, (call.deadline - call.started) / 2)
    return _PATIENCE_SECONDS


def _name_of(path: str) -> str:
    return path.rpartition("/")[2]


def _status_of(request: HttpRequest) -> tuple[int, str]:
    """Return the gRPC status that corresponds to the result of a v2 request."""
    if not request.code:
        return errors.CANCELLED, ""
    if isinstance(request.outcome, EtcdError):
        return request.outcome.code, request.outcome.message
    if request.code == HTTPStatus.TOO_MANY_REQUESTS:
        return errors.RESOURCE_EXHAUSTED, errors.ERR_REQUEST_TOO_MANY_REQUESTS.message
    if request.code >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return errors.UNAVAILABLE, f"HTTP status {request.code}"
    return errors.OK, ""


def _how_failed(code: int, error: str) -> str:
    """Return how the member has failed a call, or "" if the error is the right answer to the request."""
    if error in _ALARMS:
        return ""
    if error == errors.ERR_REQUEST_TOO_MANY_REQUESTS.message:
        return LIMIT
    if code == errors.RESOURCE_EXHAUSTED:
        return "" if any(words in error for words in _BAD_REQUESTS) else LIMIT
    return _ERROR if code in (errors.UNAVAILABLE, errors.DATA_LOSS) or error.startswith(_WITHOUT_CODE) else ""
