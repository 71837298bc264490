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
from kvorum.base import limits
from kvorum.base.keyset import numbers_of
from kvorum.base.pieces import Piece, PieceWriter
from kvorum.base.steps import Steps
from kvorum.cluster.remote_lease_renewal import LEASE_NOT_FOUND_TTL, Results
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import pause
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
    gate: Gate
    responder: Responder
    writes: Writes
    reader: Reader
    leases: Leases
    blocking_calls: BlockingCalls

    def install(self, server: Methods) -> None:
        server.unary("/etcdserverpb.Lease/LeaseGrant", self.grant)
        server.unary("/etcdserverpb.Lease/LeaseRevoke", self.revoke)
        server.unary("/etcdserverpb.Lease/LeaseTimeToLive", self.time_to_live)
        server.unary("/etcdserverpb.Lease/LeaseLeases", self.list_leases)

    def grant(self, call: UnaryCall, body: bytes) -> None:
        """Grant a lease. Choose its ID if the request names none, and put a raised TTL into the log."""
        request = parse(LeaseGrantRequest, body)
        if not self.writes.quota.has_room_for(LEASE_COST_BYTES):
            call.fail(errors.ERR_NO_SPACE.code, errors.ERR_NO_SPACE.message)
            return
        if not request.ID:
            request.ID = self.leases.choose_id()
        request.TTL = max(request.TTL, self.leases.lessor.minimum_ttl)
        self.writes.propose(call, request_numbers.LEASE_GRANT, request)

    def revoke(self, call: UnaryCall, body: bytes) -> None:
        self.writes.propose(call, request_numbers.LEASE_REVOKE, parse(LeaseRevokeRequest, body))

    # --- queries ------------------------------------------------------------------------------------------

    def time_to_live(self, call: UnaryCall, body: bytes) -> None:
        """Return a lease's remaining TTL and, if requested, its keys. Only the leader knows the TTL."""
        request = parse(LeaseTimeToLiveRequest, body)
        if self.gate.users.enabled and request.keys:
            self.gate.check_lease_keys(call, [request.ID])
        results = self.leases.queries.answer_now([request.ID])
        if results and results[0] is not None:
            self.answer_for_leader(call, request, self.gate.users.revision, results[0])
        else:
            _Query(self, call, request).start()

    def _reply_ttl(self, call: UnaryCall, response: LeaseTimeToLiveResponse) -> None:
        self.responder.reply(call, self.reader.revision, response.SerializeToString())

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
class _Query:
    """A TimeToLive call that waits for the leader's answer, and then for this member to have the keys."""

    def __init__(self, service: LeaseService, call: UnaryCall, request: LeaseTimeToLiveRequest) -> None:
        self._service: Final = service
        self._call: Final = call
        self._request: Final = request
        self._users_revision: Final = service.gate.users.revision
        self._asked_at: Final = service.reader.timers.time()
        self._retries: asyncio.Task[None] | None = None
        self._is_waiting = True

    def start(self) -> None:
        """Ask the leader. Raises as ``BlockingCalls.add``."""
        self._service.blocking_calls.add(self._call, self._fail)
        self._call.on_cancel = self._leave
        self._service.leases.queries.add([self._request.ID], self._answered)

    def _answered(self, results: Results[LeaseTimeToLiveResponse]) -> None:
        told = results[0] if results else None
        # A leader has applied the committed entries when it was confirmed.
        if self._is_waiting and told and self._request.keys and not self._service.leases.lessor.primary:
            self._service.reader.linearizable.wait(partial(self._caught_up, told))
        else:
            self._caught_up(told, None)

    def _caught_up(self, told: LeaseTimeToLiveResponse | None, error: EtcdError | None) -> None:
        finish = partial(self._finish, told, error)
        scheduler_of(self._service.reader.timers).requests.submit(self._call.connection, finish)

    def _finish(self, told: LeaseTimeToLiveResponse | None, error: EtcdError | None) -> None:
        if told is not None and error is None:
            self._leave()
            answer = self._service.answer_for_leader
            self._call.run_deferred(partial(answer, self._call, self._request, self._users_revision, told))
        elif self._is_waiting:
            self._retries = asyncio.get_running_loop().create_task(self._retry(pauses=error is not None))

    async def _retry(self, *, pauses: bool) -> None:
        if pauses:
            await pause(self._service.reader.timers, limits.LEASE_PRIMARY_RETRY_SECONDS)
        queries = self._service.leases.queries
        try:
            (told,) = await queries.ask([self._request.ID], self._call.connection, self._asked_at)
        except EtcdError as error:
            self._fail(error)
        else:
            self._answered([told])

    def _fail(self, error: EtcdError) -> None:
        self._leave()
        self._call.fail(error.code, error.message)

    def _leave(self) -> None:
        if self._is_waiting:
            self._is_waiting = False
            self._call.on_cancel = None  # a cycle
            self._service.leases.queries.remove(self._answered)
            self._service.blocking_calls.remove(self._call)
            if self._retries is not None:
                self._retries.cancel()
                self._retries = None
