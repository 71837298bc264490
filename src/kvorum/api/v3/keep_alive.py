"""The method LeaseKeepAlive, which renews leases and responds in the order of a stream's requests.

Many clients open a stream for each renewal, and others keep thousands of streams that renew rarely. So a
stream has no task, which would cost more than the renewal. The only member of a cluster responds at once.
Otherwise, the renewals that all streams have received in one turn of the loop wait in one task, for the
majority or for the leader. A stream gets a task of its own only if that attempt fails, if one of its leases
must wait for the log, or if its client does not read. Source: etcd ``server/etcdserver/api/v3rpc/lease.go``.
"""

import asyncio
from typing import Final, final

from kvorum.api.gate import Gate
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, Responder, parse_streamed
from kvorum.errors import OK, EtcdError
from kvorum.net.grpc.stream_call import StreamCall, StreamListener
from kvorum.proto.rpc_pb2 import LeaseKeepAliveRequest
from kvorum.proto.wire import read_number, varint
from kvorum.server.leases.keeper import Leases
from kvorum.server.leases.renewal_budget import KEEPALIVES_PER_WRITE

# LeaseKeepAliveResponse: ID = 2, TTL = 3.
_ID_TAG: Final = b"\x10"
_TTL_TAG: Final = b"\x18"


@final
class KeepAliveService:
    """Handles LeaseKeepAlive."""

    def __init__(
        self, *, gate: Gate, responder: Responder, leases: Leases, streams: LongLivedStreams
    ) -> None:
        self.gate: Final = gate
        self.responder: Final = responder
        self.leases: Final = leases
        self.streams: Final = streams
        self._attempt: _SharedAttempt | None = None

    def register(self, server: Methods) -> None:
        """Register the method."""
        server.stream("/etcdserverpb.Lease/LeaseKeepAlive", self.keep_alive)

    def keep_alive(self, call: StreamCall) -> None:
        """Serve a stream. Raises EtcdError: ERR_NO_LEADER, ERR_STOPPED."""
        self.streams.add(call)
        call.listen(_KeepAliveStream(self, call))

    def next_attempt(self) -> "_SharedAttempt":
        """Return an attempt that has not begun. A confirmation counts only for requests that precede it."""
        attempt = self._attempt
        if attempt is None or attempt.has_begun or len(attempt.lease_ids) >= KEEPALIVES_PER_WRITE:
            attempt = _SharedAttempt(self.leases)
            self._attempt = attempt
        return attempt


@final
class _KeepAliveStream(StreamListener):
    """One stream. It takes no further requests until it has responded to those in ``lease_ids``.

    ``ttls`` has their results, with None for each lease that is not renewed yet.
    """

    __slots__ = ("_header", "_id_fields", "_refusal", "_service", "attempt", "call", "lease_ids", "ttls")

    def __init__(self, service: KeepAliveService, call: StreamCall) -> None:
        self._service: Final = service
        self.call: Final = call
        self.lease_ids: list[int] = []
        self._id_fields: list[bytes] = []
        """The same IDs, encoded for the responses."""
        self.ttls: list[int | None] = []
        self.attempt: _SharedAttempt | None = None
        self._header = b""
        self._refusal: EtcdError | None = None
        """Why the request after these is refused, which ends the stream."""

    def readable(self) -> None:
        """Renew the leases of the next requests, or respond with the results of a shared attempt."""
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
        """Forget the stream."""
        self._service.streams.remove(self.call)
        if self.attempt is not None:
            self.attempt.leave(self)

    def _take_requests(self) -> None:
        """Take some hundred requests at most, up to the first one that is unreadable or not permitted."""
        call, service = self.call, self._service
        most = 1 if call.unread == 1 else service.leases.batches.batch_size(call.connection)
        try:
            for body in call.take_some(most):
                self._add_request(body)
        except EtcdError as error:
            self._refusal = EtcdError(error.code, error.message)  # its frames refer to the requests
        # Made before the renewals: a lease that is answered as alive must have existed at the header's
        # revision.
        self._header = service.responder.header(service.responder.revision)
        if service.gate.users.enabled and self.lease_ids:
            self._check_permission()

    def _add_request(self, body: bytes) -> None:
        lease_id = read_number(body)
        if lease_id is None:
            lease_id = parse_streamed(LeaseKeepAliveRequest, body).ID
            encoded = varint(lease_id)
        else:
            encoded = body[1:]
        self.lease_ids.append(lease_id)
        self._id_fields.append(_ID_TAG + encoded if lease_id else b"")

    def _check_permission(self) -> None:
        self._refusal = self._service.gate.check_renewal(self.call, self.lease_ids) or self._refusal

    def _renew(self) -> bool:
        """Make the first attempt. Returns False if the stream has to wait for its results."""
        self.call.waiting_since = self.call.connection.engine.now
        ttls = self._service.leases.renew_if_alone(self.lease_ids)
        if ttls is None:
            self._service.next_attempt().join(self)
            return False
        self.ttls = ttls
        return True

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
        renewed = await leases.renew_all([self.lease_ids[at] for at in left], self.call.connection)
        for number, at in enumerate(left):
            self.ttls[at] = renewed[number]


@final
class _SharedAttempt:
    """One attempt to renew the leases of several streams, which begins in the next turn of the loop."""

    def __init__(self, leases: Leases) -> None:
        self._leases: Final = leases
        self.lease_ids: Final[list[int]] = []
        self.has_begun = False
        self._streams: Final[dict[_KeepAliveStream, int]] = {}
        """Where the leases of each stream begin in ``lease_ids``."""
        self._spent: Final[list[tuple[int, object]]] = []
        """What connections have taken from the budget. It stays counted if their streams end earlier."""
        self._task: asyncio.Task[None] | None = asyncio.get_running_loop().create_task(self._run())

    def join(self, stream: _KeepAliveStream) -> None:
        """Add the leases of a stream, and pause it until the results are known."""
        stream.attempt = self
        stream.call.pause()
        self._streams[stream] = len(self.lease_ids)
        self.lease_ids.extend(stream.lease_ids)
        if counted := len(stream.lease_ids) - 1:
            self._leases.batches.add(counted, stream.call.connection)
            self._spent.append((counted, stream.call.connection))

    def leave(self, stream: _KeepAliveStream) -> None:
        """Remove a stream that has ended. An attempt without streams must not delay others."""
        del self._streams[stream]
        if self.has_begun and not self._streams and self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        self.has_begun = True
        ttls: list[int | None] = [None] * len(self.lease_ids)
        try:
            if self._streams:
                ttls = await self._leases.try_to_renew(self.lease_ids)
        finally:
            self._finish(ttls)

    def _finish(self, ttls: list[int | None]) -> None:
        self._task = None
        for counted, client in self._spent:
            self._leases.batches.add(-counted, client)
        for stream, start in self._streams.items():
            stream.attempt = None
            stream.ttls = ttls[start : start + len(stream.lease_ids)]
            stream.call.resume()
        self._spent.clear()
        self._streams.clear()
