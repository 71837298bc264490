"""Counts the requests that ``net/metering.py`` has chosen, and refuses those beyond a rate limit."""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from kvorum.api.caller import Caller, Callers
from kvorum.api.load.budgets import Budget, Budgets
from kvorum.api.load.prefixes import prefix_of, prefix_of_request, shared_by
from kvorum.api.load.table import Counts, LoadTable, RowKey
from kvorum.api.v2.key_request import PREFIX as V2_KEYS
from kvorum.api.v2.key_request import parse_key_request
from kvorum.api.v2.responses import too_many_requests
from kvorum.base.limits import LOAD_SECONDS
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.metering import LARGE_BYTES
from kvorum.storage.v2.errors import V2Error

WATCH: Final = "/etcdserverpb.Watch/Watch"

_EXEMPT: Final = frozenset(
    {
        "/etcdserverpb.Auth/Authenticate",
        "/etcdserverpb.Lease/LeaseKeepAlive",
        "/etcdserverpb.Maintenance/Status",
        "/etcdserverpb.Cluster/MemberList",
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/List",
        "/grpc.health.v1.Health/Watch",
        "/kvorumpb.Checkup/Vitals",
        "/kvorumpb.Load/Top",
    }
)
"""Lease renewals, probes, and the calls with which an operator sees the effect of a limit. All of them
may need a login first: etcd's client logs in before it opens a stream."""
_PROBES: Final = {"/etcdserverpb.KV/Range": b"\n\x06health", "/etcdserverpb.Maintenance/Alarm": b""}
"""The requests of ``endpoint health``."""
_EVENT_STREAMS: Final = frozenset({WATCH, "/v3electionpb.Election/Observe"})
"""Other clients cause their answers, so these take nothing from a budget."""
_CONSOLE_FIELD: Final = ("kvorum-console", "1")
"""Each call of a console has this header. It only separates rows, and gives no permission or budget."""
_NAME_CHARACTERS: Final = 128
_REPORTS_PER_SECOND: Final = 1000


@final
class CountedCall:
    """A call that is counted. Its answers are taken from ``budgets``."""

    __slots__ = ("budgets", "caller", "has_prefix", "is_console", "method", "prefix", "uncounted", "weight")

    def __init__(self, caller: Caller, method: str, prefix: bytes, weight: int, is_console: bool) -> None:
        self.caller = caller
        self.is_console: Final = is_console
        self.method: Final = method
        self.prefix = prefix
        self.has_prefix = False
        """Whether a request of the stream has set the prefix."""
        self.weight = weight
        self.budgets: tuple[Budget, ...] = ()
        self.uncounted = -1
        """The size of an HTTP request until it is counted. Its user is known only with the answer."""


def key_of(caller: Caller, method: str, is_console: bool, prefix: bytes) -> RowKey:
    """Return the key of a row. Its size has a bound."""
    most = _NAME_CHARACTERS
    return caller.user[:most], caller.certificate[:most], caller.host[:most], method, is_console, prefix


def is_of_console(request: HttpRequest) -> bool:
    """Return whether a console has made a request of the v2 API."""
    return request.header(_CONSOLE_FIELD[0]) is not None


def v2_prefix(request: HttpRequest) -> bytes:
    """Return the prefix of a request for keys of the v2 API, or b""."""
    if not request.path.startswith(V2_KEYS):
        return b""
    return prefix_of(request.path[len(V2_KEYS) : 200].encode("utf-8", "surrogateescape"))


@final
class LoadObserver:
    """The ``Observer`` of a member. ``tables`` has one table for each recent second, the newest last."""

    def __init__(self, callers: Callers, budgets: Budgets) -> None:
        self._callers: Final = callers
        self._budgets: Final = budgets
        self.tables: Final = deque([LoadTable()], LOAD_SECONDS + 1)
        self.on_refused: Callable[[Caller, str], None] = lambda _caller, _method: None
        """Called for the first refusal of each client and method in a second."""
        self._reported: Final[dict[RowKey, None]] = {}

    def next_second(self) -> None:
        """Begin a new table."""
        self.tables.append(LoadTable())
        self._reported.clear()

    def _row(self, entry: CountedCall, weight: int) -> Counts:
        row = self.tables[-1].row(key_of(entry.caller, entry.method, entry.is_console, entry.prefix))
        row.address = entry.caller.address[:_NAME_CHARACTERS]
        if weight > 1:
            row.is_estimate = True
        return row

    def _count(self, entry: CountedCall, size: int, weight: int, is_admitted: bool) -> None:
        row = self._row(entry, weight)
        row.requests += weight
        row.received += weight * size
        if not is_admitted:
            row.refused += weight

    def _report(self, entry: CountedCall) -> None:
        key = key_of(entry.caller, entry.method, False, b"")
        if key not in self._reported and len(self._reported) < _REPORTS_PER_SECOND:
            self._reported[key] = None
            self.on_refused(entry.caller, entry.method)

    def _count_sent(self, entry: CountedCall, size: int, weight: int) -> None:
        for budget in entry.budgets:
            budget.size -= size
        if weight:
            self._row(entry, weight).sent += weight * size

    def _admit(self, entry: CountedCall, size: int) -> bool:
        caller = entry.caller
        budgets = self._budgets.of(caller.user, caller.certificate, caller.host)
        if budgets and not self._budgets.admit(budgets, size):
            self._report(entry)
            return False
        if entry.method not in _EVENT_STREAMS:
            entry.budgets = budgets
        return True

    # --- gRPC and JSON ------------------------------------------------------------------------------------

    def called(self, call: UnaryCall, message: bytes, weight: int) -> bool:
        """Count a unary call, and return whether to serve it."""
        path = call.request.path
        prefix = prefix_of_request(path, message) if weight else b""
        is_console = _CONSOLE_FIELD in call.request.fields
        entry = CountedCall(self._callers.of_call(call), path, prefix, weight, is_console)
        is_free = not self._budgets.rules or path in _EXEMPT or _PROBES.get(path) == message
        is_admitted = is_free or self._admit(entry, len(message))
        if weight:
            self._count(entry, len(message), weight, is_admitted)
        if weight or entry.budgets:
            call.entry = entry
        return is_admitted

    def answered(self, call: UnaryCall, size: int) -> None:
        """Count the answer to a unary call."""
        entry: CountedCall = call.entry or CountedCall(
            self._callers.of_call(call), call.method, b"", 0, _CONSOLE_FIELD in call.request.fields
        )
        if not entry.weight and size >= LARGE_BYTES:
            entry.prefix = prefix_of_request(call.method, call.message)
        self._count_sent(entry, size, 1 if size >= LARGE_BYTES else entry.weight)

    def opened(self, call: StreamCall) -> bool:
        """Return whether to serve a new stream. A stream of watches is limited by its watches."""
        path, is_console = call.method, _CONSOLE_FIELD in call.request.fields
        call.entry = entry = CountedCall(self._callers.of_call(call), path, b"", 1, is_console)
        if not self._budgets.rules or path in _EXEMPT or path == WATCH or self._admit(entry, 0):
            return True
        self._count(entry, 0, 1, False)
        return False

    def received(self, call: StreamCall, message: bytes, weight: int) -> None:
        """Count a request on a stream."""
        entry: CountedCall = call.entry
        if not entry.caller.user:  # its token may have been too new
            entry.caller = self._callers.of_call(call)
        prefix = prefix_of_request(entry.method, message)
        request = CountedCall(entry.caller, entry.method, prefix, weight, entry.is_console)
        self._count(request, len(message), weight, True)
        if not entry.has_prefix:
            entry.prefix = prefix

    def watched(self, call: StreamCall, key: bytes) -> bool:
        """Return whether to create a watch. Events count under the prefix that a stream's watches share."""
        entry: CountedCall = call.entry
        if not entry.caller.user:
            entry.caller = self._callers.of_call(call)
        if self._budgets.rules and not self._admit(entry, len(key)):
            self._row(CountedCall(entry.caller, WATCH, prefix_of(key), 1, entry.is_console), 1).refused += 1
            return False
        if not entry.has_prefix:
            entry.prefix, entry.has_prefix = prefix_of(key), True
        elif not key.startswith(entry.prefix):
            entry.prefix = shared_by(entry.prefix, key)
        return True

    def sent(self, call: StreamCall, size: int, weight: int) -> None:
        """Count answers on a stream."""
        self._count_sent(call.entry, size, weight)

    # --- v2 -----------------------------------------------------------------------------------------------

    def requested(self, request: HttpRequest, weight: int) -> HttpResponse | None:
        """Apply the limits for the address and the certificate. Returns the refusal, or None."""
        request.entry = entry = self._v2_entry(request, weight)
        entry.uncounted = len(request.target) + len(request.body)
        if not self._budgets.rules or _is_refresh(request):
            return None
        return None if self._admit(entry, entry.uncounted) else self._refuse(request, entry)

    def identified(self, request: HttpRequest) -> HttpResponse | None:
        """Apply the limit for the user, whose password is checked now. Returns the refusal, or None."""
        entry: CountedCall | None = request.entry
        if entry is None or not self._budgets.rules or _is_refresh(request):
            return None
        budgets = self._budgets.of(request.user, "", "")
        if not self._budgets.admit(budgets, entry.uncounted):
            refusal = self._refuse(request, entry)
            self._report(entry)
            return refusal
        entry.budgets += budgets
        return None

    def responded(self, request: HttpRequest, size: int) -> None:
        """Count a piece of a response, and with the first one its request."""
        entry: CountedCall = request.entry or self._v2_entry(request, 0)
        self._count_request(request, entry, True)
        if request.waits:
            entry.budgets = ()
        self._count_sent(entry, size, 1 if size >= LARGE_BYTES else entry.weight)

    def _v2_entry(self, request: HttpRequest, weight: int) -> CountedCall:
        method = f"v2 {request.method[:8]}"
        if not request.path.startswith(V2_KEYS):
            method += " " + request.path.split("/", 3)[2]
        caller = self._callers.of_request(request)
        return CountedCall(caller, method, v2_prefix(request), weight, is_of_console(request))

    def _count_request(self, request: HttpRequest, entry: CountedCall, is_admitted: bool) -> None:
        if entry.uncounted >= 0:
            known = entry.caller
            if request.user:
                entry.caller = Caller(request.user, known.certificate, known.address, known.is_console)
            if entry.weight:
                self._count(entry, entry.uncounted, entry.weight, is_admitted)
            entry.uncounted = -1

    def _refuse(self, request: HttpRequest, entry: CountedCall) -> HttpResponse:
        self._count_request(request, entry, False)
        request.entry = None
        return too_many_requests()


def _is_refresh(request: HttpRequest) -> bool:
    """Return whether a request only renews the TTL of a key, which is the lease of the v2 API."""
    if request.method != "PUT" or not request.path.startswith(V2_KEYS) or len(request.body) > 1024:
        return False
    if "refresh" not in request.query_string and b"refresh" not in request.body:
        return False
    try:
        return parse_key_request(request, 0)[0].refresh is True
    except V2Error:
        return False
