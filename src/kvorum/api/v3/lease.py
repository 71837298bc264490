"""The Lease service. Grants and revocations go through Raft; the leader renews leases without a log entry.

A follower forwards renewals and TimeToLive requests to the leader. Source: etcd
``server/etcdserver/api/v3rpc/lease.go``, ``quota.go``, ``server/etcdserver/v3_server.go``.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, Responder, Writes, parse, parse_streamed
from kvorum.api.v3.stepped_response import SteppedResponse
from kvorum.base.keyset import number_of
from kvorum.base.pieces import Piece, PieceWriter
from kvorum.base.steps import Steps
from kvorum.cluster.remote_lease_renewal import LEASE_NOT_FOUND_TTL
from kvorum.errors import EtcdError
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.proto.rpc_pb2 import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.proto.wire import delimited, varint
from kvorum.server.leases.keeper import Leases
from kvorum.server.reads.reader import Reader
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import LEASE_COST_BYTES
from kvorum.state.apply.range import STEP_KEYS, Sorter

# LeaseKeepAliveResponse: ID = 2, TTL = 3. LeaseLeasesResponse: leases = 2; LeaseStatus: ID = 1.
_ID_TAG: Final = b"\x10"
_TTL_TAG: Final = b"\x18"
_CHECKED_LEASES_PER_STEP: Final = 32
"""A check looks up a key of the lease for each range that the user may read."""
_LEASES_TAG: Final = b"\x12"
_STATUS_ID_TAG: Final = b"\x08"


@final
@dataclass(kw_only=True, eq=False)
class LeaseService:
    """Handles LeaseGrant, LeaseRevoke, LeaseKeepAlive, LeaseTimeToLive, LeaseLeases."""

    gate: Gate
    responder: Responder
    writes: Writes
    reader: Reader
    leases: Leases
    streams: LongLivedStreams
    blocking_calls: BlockingCalls

    def register(self, server: Methods) -> None:
        """Register the service's methods."""
        server.unary("/etcdserverpb.Lease/LeaseGrant", self.grant)
        server.unary("/etcdserverpb.Lease/LeaseRevoke", self.revoke)
        server.stream("/etcdserverpb.Lease/LeaseKeepAlive", self.keep_alive)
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

    # --- keepalives ---------------------------------------------------------------------------------------

    async def keep_alive(self, call: StreamCall) -> None:
        """Renew leases in the order of the client's requests.

        Requests that arrived together are answered together, some hundred at a time.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT, ERR_STOPPED, or a message cannot be parsed.
        """
        with self.streams.track(call):
            while await self._renew_next(call):
                pass

    async def _renew_next(self, call: StreamCall) -> int:
        """Answer the next requests in order. Returns their number, 0 once the client has half-closed.

        Renewals that must wait (on a follower, all of them) wait together. Requests with long unknown fields
        are not kept meanwhile.
        """
        batch_size = partial(self.leases.batches.batch_size, call.connection)
        lease_ids, refused = _parse_all(await call.read_some(batch_size))
        count = len(lease_ids)
        if count:
            await self._renew_some(call, lease_ids)
        if refused is not None:
            raise refused
        return count

    async def _renew_some(self, call: StreamCall, lease_ids: list[int]) -> None:
        leases = self.leases
        # Made before the renewals: a lease that is answered as alive must have existed at the header's
        # revision.
        header = self.responder.header(self.reader.revision)
        refused = self.gate.check_renewal(call, lease_ids) if self.gate.users.enabled else None
        ttls = await leases.renew_if_leader(lease_ids, call.connection)
        if None in ttls:
            first = ttls.index(None)
            await _write(call, [*map(partial(_keep_alive_response, header), lease_ids[:first], ttls[:first])])
            del lease_ids[:first], ttls[:first]
            if self.gate.users.enabled and await leases.wait_for_changes(lease_ids):
                refused = self.gate.check_renewal(call, lease_ids) or refused  # a new lease has its keys now
                del ttls[len(lease_ids) :]
            left = [lease_id for lease_id, ttl in zip(lease_ids, ttls, strict=True) if ttl is None]
            renewed = iter(await leases.renew_all(left, call.connection))
            ttls = [next(renewed) if ttl is None else ttl for ttl in ttls]
        await _write(call, [*map(partial(_keep_alive_response, header), lease_ids, ttls)])
        if refused is not None:
            raise refused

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
        else:
            answer = partial(self._answer_for_leader, call, request, self.gate.users.revision)
            self.blocking_calls.start(call, self._ttl_from_leader(call, request), result_of=answer)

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

    async def _ttl_from_leader(self, call: UnaryCall, request: LeaseTimeToLiveRequest) -> bytes:
        """Return the leader's answer, without header and keys. Raises EtcdError."""
        response = await self.leases.time_to_live(request.ID, request.keys, call.connection)
        return response.SerializeToString()

    def _answer_for_leader(
        self, call: UnaryCall, request: LeaseTimeToLiveRequest, users_revision: int, told: asyncio.Task[bytes]
    ) -> bytes | None:
        """Return the answer with what the leader told. If the keys are wanted, send it in steps."""
        described = told.result()
        if not request.keys:
            return self.responder.header(self.reader.revision) + described
        begin = partial(self._key_steps, call, request.ID, users_revision, described)
        SteppedResponse(call, begin, self.responder.reply_in_pieces, self.reader.long_reads).start()
        return None

    def _key_steps(
        self, call: UnaryCall, lease_id: int, users_revision: int, described: bytes
    ) -> Steps[tuple[int, list[Piece]]]:
        """Add the keys of a lease to the leader's answer.

        Raises:
            EtcdError: the user may not read all of the keys, or permissions have changed.
        """
        yield from self.reader.wait_for_lease_keys()
        if self.gate.users.enabled:
            self.gate.check_lease_keys(call, [lease_id])
            if self.gate.users.revision != users_revision:
                raise errors.ERR_AUTH_OLD_REVISION
        revision = self.reader.revision
        if lease_id not in self.leases.lessor or not LeaseTimeToLiveResponse.FromString(described).grantedTTL:
            # The lease did not exist at some moment of the call. The TTL and the keys may not fit together.
            missing = LeaseTimeToLiveResponse(ID=lease_id, TTL=LEASE_NOT_FOUND_TTL)
            return revision, [missing.SerializeToString()]
        return revision, [
            described,
            *(yield from self.leases.keys_in_steps(lease_id, self.reader.spool.for_read())),
        ]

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
            some = [*map(number_of, names[at : at + step])]
            if self.gate.users.enabled:
                self.gate.check_lease_keys(call, some)
            sorter.add(lessor.expiries(some))
        writer = PieceWriter(self.reader.spool.for_read())
        for number, part in enumerate(sorter.parts()):
            if number:
                yield
            statuses = [delimited(_LEASES_TAG, _STATUS_ID_TAG + varint(lease_id)) for _, lease_id in part]
            writer.add(b"".join(statuses))
        return revision, writer.finish()


async def _write(call: StreamCall, answers: list[bytes]) -> None:
    while answers and not call.write_batch(answers):
        await call.drained()


def _parse_all(bodies: list[bytes]) -> tuple[list[int], EtcdError | None]:
    """Return the lease IDs of the requests before the first unreadable one, and the error for that one."""
    lease_ids: list[int] = []
    try:
        lease_ids.extend(parse_streamed(LeaseKeepAliveRequest, body).ID for body in bodies)
    except EtcdError as error:
        return lease_ids, error.with_traceback(None)  # its frames refer to the requests
    return lease_ids, None


def _keep_alive_response(header: bytes, lease_id: int, ttl: int | None) -> bytes:
    """Encode a LeaseKeepAliveResponse. Fields that are 0 are left out."""
    id_field = _ID_TAG + varint(lease_id) if lease_id else b""
    return header + id_field + (_TTL_TAG + varint(ttl) if ttl else b"")
