"""Checks that run before every handler: learner support, a leader if the client requires one, permissions.

A learner may lag without bound, so it answers only requests that don't need the newest state. A client can
refuse to be served by a partitioned member: it sets "hasleader" in its metadata. ``long_lived_streams.py``
repeats that check for streams that stay open. ``api/gate.py`` checks permissions.

Source: etcd ``api/v3rpc/interceptor.go`` (newUnaryInterceptor, newStreamInterceptor), ``util.go``
(isRPCSupportedForLearner).
"""

import asyncio
from functools import partial
from typing import Final, final

from kvorum.api.gate import INNER_KEYS, OWN_SERVICES, RPC_RULES, STREAM_KEYS, Gate, TokenNotAppliedError
from kvorum.api.v3.blocking_calls import without_code
from kvorum.api.v3.long_lived_streams import requires_leader
from kvorum.api.v3.service import parse
from kvorum.cluster.membership import Cluster
from kvorum.errors import (
    ERR_NO_LEADER,
    ERR_NOT_SUPPORTED_FOR_LEARNER,
    EtcdError,
)
from kvorum.net.grpc.call_counters import BIDI_STREAM
from kvorum.net.grpc.connection import StreamHandler, UnaryHandler
from kvorum.net.grpc.server import GrpcServer, StreamCall, UnaryCall
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.server.position import MemberPosition

RANGE: Final = "/etcdserverpb.KV/Range"
STATUS: Final = "/etcdserverpb.Maintenance/Status"
SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"


@final
class CheckedMethods:
    """Registers methods with a server, each behind the checks and its permission rule (``RPC_RULES``)."""

    def __init__(self, server: GrpcServer, member: MemberPosition, cluster: Cluster, gate: Gate) -> None:
        self._server: Final = server
        self._member: Final = member
        self._cluster: Final = cluster
        self._gate: Final = gate

    def unary(self, path: str, handler: UnaryHandler) -> None:
        """Register a unary method."""
        member, cluster, users, rule = self._member, self._cluster, self._gate.users, RPC_RULES[path]

        def checked(call: UnaryCall, body: bytes) -> None:
            if not member.leader or cluster.is_learner:
                refusal = self._refusal(call, body)
                if refusal is not None:
                    call.fail(refusal.code, refusal.message)
                    return
            if users.enabled and not self._may_run_now(rule, handler, call, body):
                return
            handler(call, body)

        self._server.unary(path, checked)

    def stream(self, path: str, handler: StreamHandler, kind: str = BIDI_STREAM) -> None:
        """Register a streaming method."""
        member, cluster, users, rule = self._member, self._cluster, self._gate.users, RPC_RULES[path]

        async def checked(call: StreamCall) -> None:
            if cluster.is_learner and path != SNAPSHOT and not path.startswith(OWN_SERVICES):
                raise ERR_NOT_SUPPORTED_FOR_LEARNER
            if not member.leader and requires_leader(call):
                raise ERR_NO_LEADER
            if users.enabled:
                await self._check_stream(rule, call)
            await handler(call)

        self._server.stream(path, checked, kind)

    def _refusal(self, call: UnaryCall, body: bytes) -> EtcdError | None:
        if self._cluster.is_learner and not is_answered_by_learners(call.method, body):
            return ERR_NOT_SUPPORTED_FOR_LEARNER()
        return ERR_NO_LEADER() if not self._member.leader and requires_leader(call) else None

    # --- permissions --------------------------------------------------------------------------------------

    def _may_run_now(self, rule: str, handler: UnaryHandler, call: UnaryCall, body: bytes) -> bool:
        """Return whether to call the handler now.

        A token may come from a log entry that this member has not applied yet. Then the handler runs after
        that entry is applied.

        Raises:
            EtcdError: the user lacks permission.
        """
        try:
            self._check(rule, call)
        except TokenNotAppliedError as early:
            again = partial(self._check_again, rule, handler, call, body)
            self._gate.when_applied(early.index, partial(call.run_deferred, again), len(body))
            return False
        return True

    def _check_again(self, rule: str, handler: UnaryHandler, call: UnaryCall, body: bytes) -> None:
        self._check(rule, call, final=True)
        handler(call, body)

    def _check(self, rule: str, call: UnaryCall, *, final: bool = False) -> None:
        try:
            self._gate.check(rule, call, final=final)
        except EtcdError as refused:
            raise (without_code(refused) if rule == INNER_KEYS else refused) from None

    async def _check_stream(self, rule: str, call: StreamCall) -> None:
        """Return once the client's user is known, if the method's rule requires one.

        Raises:
            EtcdError: the user lacks permission.
        """
        try:
            self._gate.check(rule, call)
        except TokenNotAppliedError as early:
            await self._applied(early.index)
            if rule != STREAM_KEYS:
                self._gate.check(rule, call, final=True)
        except EtcdError:
            if rule != STREAM_KEYS:
                raise

    async def _applied(self, index: int) -> None:
        """Wait until this member has applied the log entry at ``index``."""
        applied: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def settle() -> None:
            if not applied.done():
                applied.set_result(None)

        self._gate.when_applied(index, settle)
        await applied


def is_answered_by_learners(path: str, body: bytes) -> bool:
    """Return whether a learner may answer a unary call.

    Raises:
        EtcdError: the body cannot be parsed.
    """
    if path == RANGE:
        return parse(RangeRequest, body).serializable
    return path == STATUS or path.startswith(OWN_SERVICES)
