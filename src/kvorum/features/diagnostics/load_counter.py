"""Counts the requests that ``net/metering.py`` has chosen, and refuses those beyond a rate limit."""

from collections import deque
from collections.abc import Callable
from http import HTTPStatus
from typing import Final, Protocol, final

from kvorum import errors
from kvorum.api.caller import Callers
from kvorum.api.v2_auth.errors import too_many_requests
from kvorum.api.v3.interceptors.call_contents import first_keys
from kvorum.api.v3.kv_requests import KvRequests
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, RESOURCE_EXHAUSTED, EtcdError
from kvorum.features.diagnostics.limits import LOAD_SECONDS
from kvorum.features.diagnostics.load_table import Counts, LoadTable, RowKey
from kvorum.features.diagnostics.prefixes import prefix_of, prefix_of_request, shared_by
from kvorum.net.calls import Caller, CallRecord, Interceptor
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.net.metering import LARGE_BYTES
from kvorum.state.apply.operations import KvOp
from kvorum.storage.v2.paths import PREFIX as V2_KEYS

V2: Final = "/v2/"

_CONSOLE_FIELD: Final = ("kvorum-console", "1")
"""Each call of a console has this header. It only separates rows, and gives no permission or budget."""
_NAME_CHARACTERS: Final = 128
_REPORTS_PER_SECOND: Final = 1000
_REFUSING_CODES: Final = (
    errors.PERMISSION_DENIED,
    errors.UNAUTHENTICATED,
    RESOURCE_EXHAUSTED,
    HTTPStatus.UNAUTHORIZED.value,
    HTTPStatus.TOO_MANY_REQUESTS.value,
)
_REFUSING_TEXTS: Final = (
    errors.ERR_USER_EMPTY.message,
    errors.ERR_AUTH_FAILED.message,
    errors.ERR_PERMISSION_DENIED.message,
)
"""Refusals under a code that other errors have too. Locks and elections report all errors as UNKNOWN."""


class Limiter(Protocol):
    """The rate limits. Each ``admits_…`` takes the request from the client's budgets if they have room."""

    def admits_call(self, call: UnaryCall | StreamCall, message: bytes) -> bool: ...
    def admits_watch(self, call: StreamCall, key: bytes) -> bool: ...
    def admits_v2(self, request: HttpRequest) -> bool: ...
    def admits_v2_user(self, request: HttpRequest) -> bool: ...
    def charge(self, call: CallRecord, size: int) -> None: ...


@final
class LoadCounter(Interceptor):
    """The load of one member. ``tables`` has one table for each recent second, the newest last.

    ``on_refused`` is called for the first refusal of each client and method in a second.
    """

    def __init__(
        self,
        callers: Callers,
        requests: KvRequests,
        limiter: Limiter | None,
        on_refused: Callable[[Caller, str], None] | None,
    ) -> None:
        self._callers: Final = callers
        self._requests: Final = requests
        self._limiter: Final = limiter
        self._on_refused: Final = on_refused
        self.tables: Final = deque([LoadTable()], LOAD_SECONDS + 1)
        self._reported: Final[dict[RowKey, None]] = {}

    def next_second(self) -> None:
        self.tables.append(LoadTable())
        self._reported.clear()

    def key_of(self, call: CallRecord, prefix: bytes) -> tuple[RowKey, str]:
        """Return the key of a call's row, and the caller's address. Their sizes have a bound."""
        caller, most = self._callers.of(call), _NAME_CHARACTERS
        if isinstance(call, GrpcCall):
            method, is_console = call.request.path, _CONSOLE_FIELD in call.request.fields
        else:
            assert isinstance(call, HttpRequest)
            method, is_console = f"v2 {call.method[:8]}", call.by_console
            if not call.path.startswith(V2_KEYS):
                method += " " + call.path.split("/", 3)[2]
        key = caller.user[:most], caller.certificate[:most], caller.host[:most], method, is_console, prefix
        return key, caller.address[:most]

    def for_route(self, path: str) -> Interceptor | None:
        return self if path.startswith(V2) else None

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """Count a call, and refuse it if a budget is used up."""
        if isinstance(call, HttpRequest):
            return self._begin_v2(call)
        assert isinstance(call, (UnaryCall, StreamCall))
        path, is_stream = call.request.path, isinstance(call, StreamCall)
        is_admitted = self._limiter is None or self._noted(call, self._limiter.admits_call(call, message))
        if call.weight and isinstance(call, UnaryCall):
            call.prefix = _prefix(path, message, self._requests.before_handler(call, message))
        if call.weight or (is_stream and not is_admitted):  # a stream counts by its requests
            self._count(call, call.prefix, len(message), call.weight or 1)
        if not is_admitted:
            call.fail(RESOURCE_EXHAUSTED, ERR_REQUEST_TOO_MANY_REQUESTS.message)
        return is_admitted

    def _begin_v2(self, request: HttpRequest) -> bool:
        request.request_bytes = len(request.target) + len(request.body)
        request.by_console = request.header(_CONSOLE_FIELD[0]) is not None
        self._callers.of(request)  # records the caller
        if self._limiter is not None and not self._noted(request, self._limiter.admits_v2(request)):
            request.respond(too_many_requests())
            return False
        return True

    def received(self, call: CallRecord, message: bytes, weight: int) -> None:
        assert isinstance(call, StreamCall)
        prefix = prefix_of_request(call.method, message)
        if weight:
            self._count(call, prefix, len(message), weight)
        if not call.has_watches:
            call.prefix = prefix

    def authorized(self, call: CallRecord, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        """Apply the limit for the user of a v2 request, or all limits for a new watch.

        Events count under the prefix that the watches of a stream share.
        """
        limiter = self._limiter
        if isinstance(call, HttpRequest):
            return limiter is None or self._noted(call, limiter.admits_v2_user(call))
        assert isinstance(call, StreamCall)
        if refusal is not None:
            self._row(call, prefix_of(key), 1).refused += 1
            return True
        if limiter is not None and not self._noted(call, limiter.admits_watch(call, key)):
            self._row(call, prefix_of(key), 1).refused += 1
            return False
        if not call.has_watches:
            call.prefix, call.has_watches = prefix_of(key), True
        elif not key.startswith(call.prefix):
            call.prefix = shared_by(call.prefix, key)
        return True

    def sent(self, call: CallRecord, size: int, weight: int) -> None:
        """Count responses, and take them from the budgets."""
        if call.is_charged and self._limiter is not None:
            self._limiter.charge(call, size)
        if weight:
            self._row(call, call.prefix, weight).sent += weight * size

    def end(self, call: CallRecord) -> None:
        """Count the response. A v2 request is counted with it, because its user is known only now.

        A call is refused if it lacks a login or a permission, or meets a limit. It has its request's weight.
        """
        size = call.response_bytes
        weight = 1 if size >= LARGE_BYTES else call.weight
        if isinstance(call, HttpRequest):
            is_admitted = call.code != HTTPStatus.TOO_MANY_REQUESTS
            call.prefix = v2_prefix(call)
            call.is_charged = call.is_charged and not call.waits
            if call.weight and not call.cancelled:
                self._count(call, call.prefix, call.request_bytes, call.weight)
            if not is_admitted:
                size = 0
        elif weight and not call.weight and isinstance(call, UnaryCall):
            call.prefix = _prefix(call.method, call.message, self._requests.of(call))
        if call.code and (call.code in _REFUSING_CODES or call.error in _REFUSING_TEXTS):
            refused = call.weight or int(isinstance(call, StreamCall))
            if refused:
                self._row(call, call.prefix, refused).refused += refused
        if size:
            self.sent(call, size, weight)

    def _row(self, call: CallRecord, prefix: bytes, weight: int) -> Counts:
        key, address = self.key_of(call, prefix)
        row = self.tables[-1].row(key)
        row.address = address
        if weight > 1:
            row.is_estimate = True
        return row

    def _count(self, call: CallRecord, prefix: bytes, size: int, weight: int) -> None:
        row = self._row(call, prefix, weight)
        row.requests += weight
        row.received += weight * size

    def _noted(self, call: CallRecord, is_admitted: bool) -> bool:
        """Return the limiter's decision, after reporting a refusal."""
        if is_admitted:
            return True
        user, certificate, host, method, _, _ = self.key_of(call, b"")[0]
        key = user, certificate, host, method, False, b""
        if self._on_refused and key not in self._reported and len(self._reported) < _REPORTS_PER_SECOND:
            self._reported[key] = None
            self._on_refused(self._callers.of(call), method)
        return False


def _prefix(path: str, message: bytes, request: KvOp | None) -> bytes:
    return prefix_of_request(path, message) if request is None else prefix_of(first_keys(request)[0])


def v2_prefix(request: HttpRequest) -> bytes:
    """Return the prefix of a request for keys of the v2 API, or b""."""
    if not request.path.startswith(V2_KEYS):
        return b""
    return prefix_of(request.path[len(V2_KEYS) : 200].encode("utf-8", "surrogateescape"))
