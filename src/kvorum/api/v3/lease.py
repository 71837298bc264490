"""The Lease service. Grants and revocations go through Raft; renewals are in ``keep_alive.py``.

A follower forwards TimeToLive requests to the leader. Source: etcd
``server/etcdserver/api/v3rpc/lease.go``, ``quota.go``, ``server/etcdserver/v3_server.go``.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.service import Methods, Responder, Writes, parse
from kvorum.api.v3.stepped_response import SteppedResponse
from kvorum.base.keyset import numbers_of
from kvorum.base.pieces import Piece, PieceWriter
from kvorum.base.steps import Steps
from kvorum.cluster.remote_lease_renewal import LEASE_NOT_FOUND_TTL, Batches
from kvorum.errors import EtcdError
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto.rpc_pb2 import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.runtime.scheduler import scheduler_of
from kvorum.server.leases.keeper import Leases
from kvorum.server.reads.reader import Reader
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import LEASE_COST_BYTES
from kvorum.state.apply.range import STEP_KEYS, Sorter

_CHECKED_LEASES_PER_STEP: Final = 32
"""A check looks up a key of the lease for each range that the user may read."""


@final
@dataclass(kw_only=True, eq=False)
class LeaseService:
    """Handles LeaseGrant, LeaseRevoke, LeaseTimeToLive, LeaseLeases."""

    gate: Gate
    responder: Responder
    writes: Writes
    reader: Reader
    leases: Leases
    blocking_calls: BlockingCalls

    def register(self, server: Methods) -> None:
        """Register the service's methods."""
        server.unary("/etcdserverpb.Lease/LeaseGrant", self.grant)
        server.unary("/etcdserverpb.Lease/LeaseRevoke", self.revoke)
        server.unary("/etcdserverpb.Lease/LeaseTimeToLive", self.time_to_live)
        server.unary("/etcdserverpb.Lease/LeaseLeases", self.list_leases)

    def grant(self, call: UnaryCall, body: bytes) -> None:
        """Grant a lease. Choose its ID if the request names none."""
        request = parse(LeaseGrantRequest, body)
        if not self.writes.quota.has_room_for(LEASE_COST_BYTES):
            call.fail(errors.ERR_NO_SPACE.code, errors.ERR_NO_SPACE.message)
            return
        if not request.ID:
            request.ID = self.leases.choose_id()
        self.writes.propose(call, request_numbers.LEASE_GRANT, request)

    def revoke(self, call: UnaryCall, body: bytes) -> None:
        """Revoke a lease and delete its keys."""
        self.writes.propose(call, request_numbers.LEASE_REVOKE, parse(LeaseRevokeRequest, body))

    # --- queries ------------------------------------------------------------------------------------------

    def time_to_live(self, call: UnaryCall, body: bytes) -> None:
        """Return a lease's remaining TTL and, if requested, its keys. Only the leader knows the TTL."""
        request = parse(LeaseTimeToLiveRequest, body)
        if self.gate.users.enabled and request.keys:
            self.gate.check_lease_keys(call, [request.ID])
        lessor = self.leases.lessor
        if lessor.primary and request.keys and self.leases.has_long_response(request.ID):
            self.reader.linearizable.wait(partial(self._answer_in_steps, call, request.ID))
        elif lessor.primary and self.leases.is_alone() and not self._is_changing(request):
            self._reply_ttl(call, self.leases.describe(request.ID, request.keys))
        elif lessor.primary and not request.keys:
            answer = partial(self._answer_as_leader, call, request, self.reader.timers.time())
            self.reader.linearizable.wait(lambda error: call.run_deferred(partial(answer, error)), len(body))
        elif not lessor.primary and (remote := self.leases.leader_leases) and remote.takes_query_batches:
            _ForwardedQuery(self, remote.queries, call, request).start()
        else:
            self.ask_leader(call, request)

    def _answer_as_leader(
        self, call: UnaryCall, request: LeaseTimeToLiveRequest, asked_at: float, error: EtcdError | None
    ) -> None:
        """Answer after the first attempt to confirm the leadership. Only further attempts need a task."""
        if error is None and self.leases.is_confirmed_primary(asked_at):
            self._reply_ttl(call, self.leases.describe(request.ID, keys=False))
        elif isinstance(error, errors.ERR_TIMEOUT):
            call.fail(error.code, error.message)
        else:
            self.ask_leader(call, request)

    def ask_leader(
        self, call: UnaryCall, request: LeaseTimeToLiveRequest, asked_at: float | None = None
    ) -> None:
        """Answer TimeToLive in a task, which waits for a leader and retries."""
        users_revision = self.gate.users.revision

        def answer(told: asyncio.Task[bytes]) -> None:
            described = LeaseTimeToLiveResponse.FromString(told.result())
            self.answer_for_leader(call, request, users_revision, described)

        self.blocking_calls.start(call, self._ttl_from_leader(call, request, asked_at), result_of=answer)

    def _is_changing(self, request: LeaseTimeToLiveRequest) -> bool:
        """Return whether a long write may have changed the answer only in part."""
        return self.reader.is_finishing_write and (request.keys or self.leases.may_change(request.ID))

    def _reply_ttl(self, call: UnaryCall, response: LeaseTimeToLiveResponse) -> None:
        self.responder.reply(call, self.reader.revision, response.SerializeToString())

    def _answer_in_steps(self, call: UnaryCall, lease_id: int, error: EtcdError | None) -> None:
        """Answer for a lease with very many keys, after a majority has confirmed the leader."""
        if error is None and not self.leases.lessor.primary:
            error = errors.ERR_LEADER_CHANGED()
        if error is not None:
            call.fail(error.code, error.message)
        else:
            begin = partial(self._ttl_steps, call, lease_id)
            SteppedResponse(call, begin, self.responder.reply_in_pieces, self.reader.long_reads).start()

    def _ttl_steps(self, call: UnaryCall, lease_id: int) -> Steps[tuple[int, list[Piece]]]:
        """Return the remaining TTL of a lease, and its keys in order.

        Raises:
            EtcdError: the leader or the permissions changed while the call waited for its turn.
        """
        yield from self.reader.wait_for_lease_keys()
        if not self.leases.lessor.primary:
            raise errors.ERR_LEADER_CHANGED
        if self.gate.users.enabled:
            self.gate.check_lease_keys(call, [lease_id])
        revision = self.reader.revision
        return revision, (yield from self.leases.describe_in_steps(lease_id, self.reader.spool.for_read()))

    async def _ttl_from_leader(
        self, call: UnaryCall, request: LeaseTimeToLiveRequest, asked_at: float | None
    ) -> bytes:
        """Return the leader's answer, without header and keys. Raises EtcdError."""
        response = await self.leases.time_to_live(request.ID, request.keys, call.connection, asked_at)
        return response.SerializeToString()

    def answer_for_leader(
        self,
        call: UnaryCall,
        request: LeaseTimeToLiveRequest,
        users_revision: int,
        told: LeaseTimeToLiveResponse,
    ) -> None:
        """Answer with what the leader told, and with this member's keys. Raises as ``_may_add_keys``."""
        lease_id = request.ID
        if not request.keys:
            self._reply_ttl(call, told)
        elif call.is_congested or self.reader.is_finishing_write or self.leases.has_long_response(lease_id):
            begin = partial(self._key_steps, call, users_revision, told)
            SteppedResponse(call, begin, self.responder.reply_in_pieces, self.reader.long_reads).start()
        elif self._may_add_keys(call, users_revision, told):
            told.keys.extend(self.leases.lessor.keys(lease_id))
            self._reply_ttl(call, told)
        else:
            self._reply_ttl(call, LeaseTimeToLiveResponse(ID=lease_id, TTL=LEASE_NOT_FOUND_TTL))

    def _may_add_keys(self, call: UnaryCall, users_revision: int, told: LeaseTimeToLiveResponse) -> bool:
        """Return False if the lease was missing at some moment of the call, so that the keys may not fit.

        Raises:
            EtcdError: the user may not read all of the keys, or permissions have changed.
        """
        if self.gate.users.enabled:
            self.gate.check_lease_keys(call, [told.ID])
            if self.gate.users.revision != users_revision:
                raise errors.ERR_AUTH_OLD_REVISION
        return told.grantedTTL != 0 and told.ID in self.leases.lessor

    def _key_steps(
        self, call: UnaryCall, users_revision: int, told: LeaseTimeToLiveResponse
    ) -> Steps[tuple[int, list[Piece]]]:
        """Add the keys of a lease to the leader's answer. Raises as ``_may_add_keys``."""
        yield from self.reader.wait_for_lease_keys()
        revision = self.reader.revision
        if not self._may_add_keys(call, users_revision, told):
            missing = LeaseTimeToLiveResponse(ID=told.ID, TTL=LEASE_NOT_FOUND_TTL)
            return revision, [missing.SerializeToString()]
        keys = yield from self.leases.keys_in_steps(told.ID, self.reader.spool.for_read())
        return revision, [told.SerializeToString(), *keys]

    def list_leases(self, call: UnaryCall, body: bytes) -> None:
        """Answer with the IDs of all leases, in order of expiry."""
        parse(LeaseLeasesRequest, body)
        SteppedResponse(
            call, partial(self._list_steps, call), self.responder.reply_in_pieces, self.reader.long_reads
        ).start()

    def _list_steps(self, call: UnaryCall) -> Steps[tuple[int, list[Piece]]]:
        revision, lessor = self.reader.revision, self.leases.lessor
        names = lessor.names()
        sorter: Sorter[tuple[float, int]] = Sorter(tuple, descending=False, limit=0)
        step = _CHECKED_LEASES_PER_STEP if self.gate.users.enabled else STEP_KEYS
        for at in range(0, len(names), step):
            if at:
                yield
            some = numbers_of(names[at : at + step])
            if self.gate.users.enabled:
                self.gate.check_lease_keys(call, some)
            sorter.add(lessor.expiries(some))
        writer = PieceWriter(self.reader.spool.for_read())
        for number, part in enumerate(sorter.parts()):
            if number:
                yield
            response = LeaseLeasesResponse()
            add = response.leases.add
            for _, lease_id in part:
                add().ID = lease_id
            writer.add(response.SerializeToString())
        return revision, writer.finish()


@final
class _ForwardedQuery:
    """A follower's first attempt at ``Leases.time_to_live``, without the cost of a task."""

    def __init__(
        self,
        service: LeaseService,
        batches: Batches[LeaseTimeToLiveResponse],
        call: UnaryCall,
        request: LeaseTimeToLiveRequest,
    ) -> None:
        self._service: Final = service
        self._batches: Final = batches
        self._call: Final = call
        self._request: Final = request
        self._users_revision: Final = service.gate.users.revision
        self._asked_at: Final = service.reader.timers.time()
        self._told: LeaseTimeToLiveResponse | None = None
        self._is_waiting = True

    def start(self) -> None:
        """Ask the leader. Raises as ``BlockingCalls.add``."""
        self._service.blocking_calls.add(self._call, self._fail)
        self._call.on_cancel = self._leave
        self._batches.add((self._request.ID,), self._answered)

    def _answered(self, results: list[LeaseTimeToLiveResponse | None] | None) -> None:
        self._told = results[0] if results else None
        if self._is_waiting and self._told is not None and self._request.keys:
            self._service.reader.linearizable.wait(self._caught_up)
        else:
            self._caught_up(None)

    def _caught_up(self, error: EtcdError | None) -> None:
        if error is not None:
            self._told = None
        scheduler_of(self._service.reader.timers).requests.submit(self._call.connection, self._finish)

    def _finish(self) -> None:
        self._leave()
        self._call.run_deferred(self._answer)

    def _answer(self) -> None:
        if self._told is None:
            self._service.ask_leader(self._call, self._request, self._asked_at)
        else:
            self._service.answer_for_leader(self._call, self._request, self._users_revision, self._told)

    def _fail(self, error: EtcdError) -> None:
        self._leave()
        self._call.fail(error.code, error.message)

    def _leave(self) -> None:
        if self._is_waiting:
            self._is_waiting = False
            self._call.on_cancel = None  # a cycle
            self._batches.remove(self._answered)
            self._service.blocking_calls.remove(self._call)
