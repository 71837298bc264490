"""The method LeaseKeepAlive, which renews leases and responds in the order of a stream's requests.

Many clients open a stream for each renewal, and others keep thousands of streams that renew rarely. So a
stream has no task, which would cost more than the renewal. The only member of a cluster responds at once.
Otherwise, the renewals join the next batch (``server/leases/requests.py``). A stream gets a task only if that
batch fails, if one of its leases needs a single request, or if its client does not read. Source: etcd
``server/etcdserver/api/v3rpc/lease.go``.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.api.gate import Gate
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, Responder, parse_streamed
from kvorum.errors import OK, EtcdError
from kvorum.net.grpc.stream_call import StreamCall, StreamListener
from kvorum.proto.rpc_pb2 import LeaseKeepAliveRequest
from kvorum.proto.wire import varint
from kvorum.server.leases.keeper import Leases

# LeaseKeepAliveResponse: ID = 2, TTL = 3.
_ID_TAG: Final = b"\x10"
_TTL_TAG: Final = b"\x18"


@final
class KeepAliveService:
    def __init__(
        self, *, gate: Gate, responder: Responder, leases: Leases, streams: LongLivedStreams
    ) -> None:
        self.gate: Final = gate
        self.responder: Final = responder
        self.leases: Final = leases
        self.streams: Final = streams

    def install(self, server: Methods) -> None:
        server.stream("/etcdserverpb.Lease/LeaseKeepAlive", self.keep_alive)

    def keep_alive(self, call: StreamCall) -> None:
        """Serve a stream. Raises EtcdError: ERR_NO_LEADER, ERR_STOPPED."""
        self.streams.add(call)
        self.gate.permits.add(call, partial(self.gate.refuses_user, call))
        call.listen(_KeepAliveStream(self, call))


@final
class _KeepAliveStream(StreamListener):
    """One stream. It takes no further requests until it has responded to those in ``lease_ids``.

    ``ttls`` has their results, with None for each lease that is not renewed yet.
    """

    __slots__ = ("_header", "_id_fields", "_refusal", "_service", "_waiter", "call", "lease_ids", "ttls")

    def __init__(self, service: KeepAliveService, call: StreamCall) -> None:
        self._service: Final = service
        self.call: Final = call
        self.lease_ids: list[int] = []
        self._id_fields: list[bytes] = []
        """The same IDs, encoded for the responses."""
        self.ttls: list[int | None] = []
        self._waiter: Callable[[list[int | None] | None], None] | None = None
        """The callback, while the stream waits for a batch."""
        self._header = b""
        self._refusal: EtcdError | None = None
        """Why the request after these is refused, which ends the stream."""

    def readable(self) -> None:
        """Renew the leases of the next requests, or respond with the results of a batch."""
        call = self.call
        if call.unread and not self.lease_ids and self._refusal is None:
            self._take_requests()
            if self.lease_ids and not self._renew():
                return
        if self.lease_ids:
            self._respond()
        if self.lease_ids:
            call.pause_for(self._complete())
        elif self._refusal is not None:
            call.fail(self._refusal.code, self._refusal.message)
        elif call.is_half_closed and not call.unread:
            call.finish(OK, "")

    def ended(self) -> None:
        self._service.streams.remove(self.call)
        self._service.gate.permits.remove(self.call)
        self._leave_batch()

    def _take_requests(self) -> None:
        """Take some hundred requests at most, up to the first one that is unreadable or not permitted."""
        call, service = self.call, self._service
        most = 1 if call.unread == 1 else service.leases.renewals.budget.batch_size(call.connection)
        try:
            for body in call.take_some(most):
                request = parse_streamed(LeaseKeepAliveRequest, body)
                request.DiscardUnknownFields()
                id_field = request.SerializeToString()  # the response has the same field with another tag
                self.lease_ids.append(request.ID)
                self._id_fields.append(_ID_TAG + id_field[1:] if id_field else b"")
        except EtcdError as error:
            self._refusal = EtcdError(error.code, error.message)  # its frames refer to the requests
        # Made before the renewals: a lease that is answered as alive must have existed at the header's
        # revision.
        self._header = service.responder.header(service.responder.revision)
        if service.gate.users.enabled and self.lease_ids:
            self._check_permission()

    def _check_permission(self) -> None:
        self._refusal = self._service.gate.check_renewal(self.call, self.lease_ids) or self._refusal

    def _renew(self) -> bool:
        """Make the first attempt. Returns False if the stream has to wait for its results."""
        self.call.waiting_since = self.call.connection.engine.now
        renewals = self._service.leases.renewals
        ttls = renewals.answer_now(self.lease_ids)
        if ttls is not None:
            self.ttls = ttls
            return True
        self.call.pause()
        self._waiter = self._answered
        renewals.add(self.lease_ids, self._waiter)
        if len(self.lease_ids) > 1:
            renewals.budget.add(len(self.lease_ids) - 1, self.call.connection)
        return False

    def _answered(self, ttls: list[int | None] | None) -> None:
        if self._waiter is not None:
            self._leave_batch()
            self.ttls = [None for _ in self.lease_ids] if ttls is None else ttls
            self.call.resume()

    def _leave_batch(self) -> None:
        if self._waiter is not None:
            renewals = self._service.leases.renewals
            renewals.remove(self._waiter)
            self._waiter = None
            if len(self.lease_ids) > 1:
                renewals.budget.add(1 - len(self.lease_ids), self.call.connection)

    def _respond(self) -> None:
        """Respond up to the first lease that is not renewed yet, unless the client does not read."""
        responses: list[bytes] = []
        for ttl in self.ttls:
            if ttl is None:
                break
            start = self._header + self._id_fields[len(responses)]
            responses.append(start + _TTL_TAG + varint(ttl) if ttl else start)
        if len(responses) == len(self.ttls):
            self.call.waiting_since = 0.0
        if responses and self.call.write_batch(responses):
            self.lease_ids = self.lease_ids[len(responses) :]
            self._id_fields = self._id_fields[len(responses) :]
            self.ttls = self.ttls[len(responses) :]

    async def _complete(self) -> None:
        """Wait until the next response can be sent. Raises EtcdError: ERR_NO_LEADER, ERR_TIMEOUT."""
        if self.ttls[0] is not None:
            await self.call.wait_for_room()
            return
        leases = self._service.leases
        if self._service.gate.users.enabled and await leases.wait_for_changes(self.lease_ids):
            self._check_permission()  # a new lease has its keys now
            del self.ttls[len(self.lease_ids) :]
        left = [at for at, ttl in enumerate(self.ttls) if ttl is None]
        renewed = await leases.renewals.ask([self.lease_ids[at] for at in left], self.call.connection)
        for number, at in enumerate(left):
            self.ttls[at] = renewed[number]
