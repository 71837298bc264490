"""The checks before every handler: learner support, a leader if the client requires one, permissions.

A learner may lag without bound, so it answers only requests that don't need the newest state. A client can
refuse to be served by a partitioned member: it sets "hasleader" in its metadata. ``long_lived_streams.py``
repeats that check for streams that stay open. ``api/gate.py`` checks permissions. A member whose data
differs from that of the others refuses the calls that would use it (``features/scrub/scrubber.py``).

Source: etcd ``api/v3rpc/interceptor.go`` (newUnaryInterceptor, newStreamInterceptor), ``util.go``
(isRPCSupportedForLearner).
"""

from collections.abc import Coroutine
from functools import partial
from typing import Any, ClassVar, Final, final

from kvorum.api.gate import (
    INNER_KEYS,
    OPEN,
    OWN_SERVICES,
    ROOT,
    RPC_RULES,
    STREAM_KEYS,
    USER,
    Gate,
    TokenNotAppliedError,
    needs_right_data,
)
from kvorum.api.v3.blocking_calls import without_code
from kvorum.api.v3.kv_requests import RANGE, KvRequests
from kvorum.api.v3.long_lived_streams import requires_leader
from kvorum.cluster.membership import Cluster
from kvorum.errors import ERR_NO_LEADER, ERR_NOT_SUPPORTED_FOR_LEARNER, EtcdError
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.connection import CallPlan
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.parsed_request import ParsedRequest
from kvorum.server.position import MemberPosition

STATUS: Final = "/etcdserverpb.Maintenance/Status"
SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"


@final
class RequestChecks(Interceptor):
    """Applies the checks. A method without a permission rule (``RPC_RULES``) cannot be registered.

    This is the last interceptor that sees the beginning of a call, because it may run the handler later.
    """

    sees_every_begin: ClassVar[bool] = True

    def __init__(self, member: MemberPosition, cluster: Cluster, gate: Gate, rule: str = ROOT) -> None:
        self._member: Final = member
        self._integrity: Final = member.integrity
        self._cluster: Final = cluster
        self._gate: Final = gate
        self._users: Final = gate.users
        self._rule: Final = rule

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        """Return the checks with the method's rule. Every member answers gRPC's standard services."""
        rule = RPC_RULES[path]
        if rule == OPEN and path.startswith("/grpc."):
            return None
        return RequestChecks(self._member, self._cluster, self._gate, rule)

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """Check a unary call now, and a stream just before its handler."""
        if isinstance(call, StreamCall):
            call.start(self._run_stream)
            return False
        assert isinstance(call, UnaryCall), "routes have no such checks"
        if not self._integrity.may_read_linearizably:
            self._check_reading(call.method)
            if not self._member.is_leader and _is_linearizable(call, message):
                raise self._integrity.refusal()  # a follower that writes nothing falls behind
        if self._cluster.is_learner and not _is_for_learners(call, message):
            raise ERR_NOT_SUPPORTED_FOR_LEARNER
        if not self._member.leader and requires_leader(call):
            raise ERR_NO_LEADER
        if self._users.enabled:
            try:
                self._check(call, False)
            except TokenNotAppliedError as early:  # the handler runs after the token's entry is applied
                call.parsed = ParsedRequest(message)  # only the bytes are counted meanwhile
                again = partial(self._check_again, call, message)
                size = len(message) + call.request.text_bytes()
                self._gate.when_applied(early.index, partial(call.run_deferred, again), size)
                return False
        elif self._gate.v2_refusal is not None:
            self._gate.check_by_v2(call)
        return True

    def _check_reading(self, method: str) -> None:
        if not self._integrity.may_read and needs_right_data(method, self._integrity.may_authenticate):
            raise self._integrity.refusal()

    def _check_again(self, call: UnaryCall, message: bytes) -> None:
        self._check(call, True)
        call.request.plan.unary_handler(call, message)

    def _check(self, call: UnaryCall, is_final: bool) -> None:
        try:
            self._gate.check(self._rule, call, final=is_final)
        except EtcdError as refused:
            raise (without_code(refused) if self._rule == INNER_KEYS else refused) from None

    def _run_stream(self, call: StreamCall) -> Coroutine[Any, Any, None] | None:
        self._check_reading(call.method)
        if self._cluster.is_learner and call.method != SNAPSHOT and not call.method.startswith(OWN_SERVICES):
            raise ERR_NOT_SUPPORTED_FOR_LEARNER
        if not self._member.leader and requires_leader(call):
            raise ERR_NO_LEADER
        if self._users.enabled:
            try:
                self._gate.check(self._rule, call)
            except TokenNotAppliedError as early:
                size = call.request.text_bytes()
                self._gate.when_applied(early.index, partial(call.start, self._check_stream_again), size)
                return None
            except EtcdError:
                if self._rule != STREAM_KEYS:
                    raise
        elif self._gate.v2_refusal is not None:
            self._gate.check_by_v2(call)
        return self._call_handler(call)

    def _check_stream_again(self, call: StreamCall) -> Coroutine[Any, Any, None] | None:
        if self._rule != STREAM_KEYS:
            self._gate.check(self._rule, call, final=True)
        return self._call_handler(call)

    def _call_handler(self, call: StreamCall) -> Coroutine[Any, Any, None] | None:
        """Start the handler. The stream ends as soon as its rule would refuse the user."""
        if self._rule == ROOT:
            return self._gate.permits.serve(call, self._users.refuses_admin)
        if self._rule == USER:
            return self._gate.permits.serve(call, partial(self._gate.refuses_user, call))
        plan: CallPlan = call.request.plan
        assert plan.stream_handler is not None
        return plan.stream_handler(call)


def _is_linearizable(call: UnaryCall, message: bytes) -> bool:
    """Return whether a call is a linearizable range. Raises EtcdError for a malformed one."""
    return call.method == RANGE and not KvRequests.range(call, message).serializable


def _is_for_learners(call: UnaryCall, message: bytes) -> bool:
    """Return whether a learner may answer a call. Raises EtcdError for a malformed range."""
    if call.method == RANGE:
        return KvRequests.range(call, message).serializable
    return call.method == STATUS or call.method.startswith(OWN_SERVICES)
