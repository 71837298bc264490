"""Applies the budgets to requests. Renewals and probes are free, so that a limit costs no lease."""

from collections.abc import Callable
from typing import Final, final

from kvorum.api.caller import Callers
from kvorum.features.rate_limits.budgets import Budget, Budgets
from kvorum.net.calls import CallRecord
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.net.priority_calls import HEALTH_READ, PRIORITY_METHODS

_WATCH: Final = "/etcdserverpb.Watch/Watch"
_PROBES: Final = {"/etcdserverpb.KV/Range": HEALTH_READ, "/etcdserverpb.Maintenance/Alarm": b""}
"""The requests of ``endpoint health``."""
_EVENT_STREAMS: Final = frozenset({_WATCH, "/v3electionpb.Election/Observe"})
"""Other clients cause their answers, so these take nothing from a budget."""


@final
class CallLimiter:
    """Sets ``is_charged`` of each admitted call whose responses count, too."""

    def __init__(
        self, budgets: Budgets, callers: Callers, is_v2_refresh: Callable[[HttpRequest], bool]
    ) -> None:
        self._budgets: Final = budgets
        self._callers: Final = callers
        self._is_v2_refresh: Final = is_v2_refresh

    def admits_call(self, call: UnaryCall | StreamCall, message: bytes) -> bool:
        path = call.request.path
        if (
            not self._budgets.rules
            or path in PRIORITY_METHODS
            or path == _WATCH
            or _PROBES.get(path) == message
        ):
            return True
        budgets = self._budgets_of(call)
        is_admitted = self._budgets.admit(budgets, len(message))
        call.is_charged = is_admitted and bool(budgets) and path not in _EVENT_STREAMS
        return is_admitted

    def admits_watch(self, call: StreamCall, key: bytes) -> bool:
        return not self._budgets.rules or self._budgets.admit(self._budgets_of(call), len(key))

    def admits_v2(self, request: HttpRequest) -> bool:
        """Apply the limits for the address and the certificate. The user is known only later."""
        request.is_charged = bool(self._budgets.rules) and not self._is_v2_refresh(request)
        return not request.is_charged or self._budgets.admit(self._budgets_of(request), request.request_bytes)

    def admits_v2_user(self, request: HttpRequest) -> bool:
        budgets = self._budgets
        return not request.is_charged or budgets.admit(
            budgets.of(request.user, "", ""), request.request_bytes
        )

    def charge(self, call: CallRecord, size: int) -> None:
        for budget in self._budgets_of(call):
            budget.size -= size

    def _budgets_of(self, call: CallRecord) -> tuple[Budget, ...]:
        caller = self._callers.of(call)
        return self._budgets.of(caller.user, caller.certificate, caller.host)
