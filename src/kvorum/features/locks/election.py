"""The Election service. The oldest key under an election's name belongs to the leader.

The key's value is what the leader has proclaimed. Campaign waits like Lock (``lock.py``).

A campaign's key may be deleted during the wait: its lease expires, or another client resigns for it. Then the
call fails, because the next candidate leads. etcd answers that the campaign has won.

Source: etcd ``server/etcdserver/api/v3election/election.go``, ``client/v3/concurrency/election.go``.
"""

import asyncio
from dataclasses import dataclass, field
from functools import partial
from typing import Final, final
from weakref import WeakValueDictionary

from kvorum import errors
from kvorum.api.v3.blocking_calls import without_code
from kvorum.api.v3.service import Methods, only_request, parse, parse_streamed
from kvorum.api.v3.shared import V3Api
from kvorum.api.v3.stepped_response import SteppedResponse
from kvorum.base.key_range import queue_key
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError, known_error
from kvorum.features.locks.election_observer import UNSURE, VACANT, KeptValues, Leadership, Subscription
from kvorum.features.locks.limits import ELECTION_OBSERVER_QUEUE_BYTES
from kvorum.features.locks.local_client import created_at, delete, get, put
from kvorum.features.locks.queues import QueueEntry, Queues
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import TxnRequest
from kvorum.proto.v3election_pb2 import (
    CampaignRequest,
    CampaignResponse,
    LeaderKey,
    LeaderRequest,
    ProclaimRequest,
    ResignRequest,
)
from kvorum.proto.wire import delimited, varint
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.state.apply.range import key_of, mod_revision_of

ERR_MISSING_LEADER_KEY: Final = known_error(errors.UNKNOWN, '"leader" field must be provided')
ERR_NOT_LEADER: Final = known_error(errors.UNKNOWN, "election: not leader")
ERR_NO_LEADER: Final = known_error(errors.UNKNOWN, "election: no leader")

_KV_TAG: Final = b"\x12"


@final
@dataclass(frozen=True)
class _Leader:
    """A leader's serialized KeyValue. Unlike bytes, it can have weak references."""

    kv: bytes


@final
@dataclass(eq=False)
class ElectionService:
    v3: V3Api
    queues: Queues
    kept: KeptValues
    _unsent: WeakValueDictionary[tuple[bytes, int], _Leader] = field(default_factory=WeakValueDictionary)
    """The leaders that Observe calls have read and not yet sent, by key and revision."""

    def install(self, server: Methods) -> None:
        server.unary("/v3electionpb.Election/Campaign", self.campaign)
        server.unary("/v3electionpb.Election/Proclaim", self.proclaim)
        server.unary("/v3electionpb.Election/Leader", self.leader)
        server.unary("/v3electionpb.Election/Resign", self.resign)
        server.stream("/v3electionpb.Election/Observe", self.observe, "server_stream")

    # --- campaigns --------------------------------------------------------------------------------------

    def campaign(self, call: UnaryCall, body: bytes) -> None:
        """Answer once the client's key leads."""
        request = parse(CampaignRequest, body)
        entry = QueueEntry(self.queues)
        name_bytes = len(request.name)
        self.v3.blocking_calls.start(call, self._campaign(call, request, entry), entry, name_bytes=name_bytes)

    async def _campaign(self, call: UnaryCall, request: CampaignRequest, entry: QueueEntry) -> bytes:
        name = request.name
        lease = await self.queues.client.session(call, request.lease, len(request.value))
        revision = await entry.join(call, _nomination(queue_key(name, lease), request.value, lease))
        del request  # thousands of calls may wait, and each may have a long value
        try:
            _, own = await entry.wait(call)
        except EtcdError:
            entry.stay()  # as in etcd: a client that repeats the call keeps its place
            raise
        if own is None:
            raise ERR_NOT_LEADER
        leader = LeaderKey(name=name, key=own[0], rev=own[1], lease=lease)
        return self.v3.responder.header(revision) + CampaignResponse(leader=leader).SerializeToString()

    def proclaim(self, call: UnaryCall, body: bytes) -> None:
        request = parse(ProclaimRequest, body)
        if not request.HasField("leader"):
            raise ERR_MISSING_LEADER_KEY
        name_bytes = len(request.leader.name)
        self.v3.blocking_calls.start(call, self._proclaim(call, request), name_bytes=name_bytes)

    async def _proclaim(self, call: UnaryCall, request: ProclaimRequest) -> bytes:
        client, leader = self.queues.client, request.leader
        lease = await client.session(call, leader.lease, len(leader.key) + len(request.value))
        change = TxnRequest(
            compare=[created_at(leader.key, leader.rev)], success=[put(leader.key, request.value, lease)]
        )
        revision, response = await client.txn(call, change)
        if not response.succeeded:
            raise ERR_NOT_LEADER
        return self.v3.responder.header(revision)

    def resign(self, call: UnaryCall, body: bytes) -> None:
        """Give up the client's leadership or candidacy. Succeeds also if the client has neither."""
        request = parse(ResignRequest, body)
        if not request.HasField("leader"):
            raise ERR_MISSING_LEADER_KEY
        name_bytes = len(request.leader.name)
        self.v3.blocking_calls.start(call, self._resign(call, request.leader), name_bytes=name_bytes)

    async def _resign(self, call: UnaryCall, leader: LeaderKey) -> bytes:
        await self.queues.client.session(call, leader.lease, len(leader.key))
        change = TxnRequest(compare=[created_at(leader.key, leader.rev)], success=[delete(leader.key)])
        revision, _ = await self.queues.client.txn(call, change)
        return self.v3.responder.header(revision)

    # --- queries ----------------------------------------------------------------------------------------

    def leader(self, call: UnaryCall, body: bytes) -> None:
        """Answer with the oldest key of the election."""
        prefix = parse(LeaderRequest, body).name + b"/"

        def answer(error: EtcdError | None) -> None:
            if error is not None:
                call.fail(errors.UNKNOWN, error.message)
            else:
                begin = partial(self._leader_steps, call, prefix)
                reads = self.queues.client.reader.long_reads
                SteppedResponse(call, begin, self.v3.responder.reply_in_pieces, reads, len(prefix)).start()

        self.queues.client.reader.linearizable.wait(answer, len(prefix))

    def _leader_steps(self, call: UnaryCall, prefix: bytes) -> Steps[tuple[int, list[bytes]]]:
        try:
            revision, kv = yield from self.queues.client.read_first_created(call, prefix)
        except EtcdError as refused:
            raise without_code(refused) from None
        if kv is None:
            raise ERR_NO_LEADER
        return revision, [delimited(_KV_TAG, kv)]

    async def observe(self, call: StreamCall) -> None:
        """Stream every leader and every value it proclaims, starting with the current leader.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS, ERR_NO_LEADER, ERR_STOPPED.
        """
        body = await only_request(call)
        prefix = parse_streamed(LeaderRequest, body).name + b"/"
        del body  # thousands of calls may wait, and each may have a long name
        with self.v3.streams.track(call), self.v3.blocking_calls.track(call, len(prefix)):
            woken = asyncio.Event()
            leadership = Leadership(
                partial(lanes().events.wake, call.connection, woken.set),
                ELECTION_OBSERVER_QUEUE_BYTES,
                self.queues.client.shared_key,
                self.kept,
            )
            subscription = Subscription(self.queues.client.key_observers, prefix, leadership)
            try:
                with self.queues.client.while_permitted(call, prefix):
                    await self._send_leaders(call, prefix, leadership, subscription, woken)
            except EtcdError as error:  # the stream ends without it, as in etcd; the client observes again
                call.chain.authorized(call, prefix, b"", error)
            finally:
                subscription.close()
                leadership.close()

    async def _send_leaders(
        self,
        call: StreamCall,
        prefix: bytes,
        leadership: Leadership,
        subscription: Subscription,
        woken: asyncio.Event,
    ) -> None:
        was_vacant = False
        while True:
            if leadership.queued:
                await self._send_queued(call, leadership, is_unchecked=was_vacant)
                was_vacant = False
            elif leadership.state == UNSURE:
                shared = await self._read_leader(call, prefix, leadership, subscription)
                was_vacant = leadership.state == VACANT
                await self._send_queued(call, leadership)
                del shared
            else:
                woken.clear()
                await woken.wait()

    async def _read_leader(
        self, call: StreamCall, prefix: bytes, leadership: Leadership, subscription: Subscription
    ) -> _Leader | None:
        """Queue the current leader. While the caller keeps the result, other calls get the same copy."""
        await self.queues.client.linearizable_read(call)
        subscription.observe_election()
        leadership.start_read()
        revision, kv = await self.queues.client.first_created(call, prefix)
        if kv is None:
            leadership.store_read(revision, None)
            return None
        key = self.queues.client.shared_key(kv)
        leader = self._unsent.setdefault((key, mod_revision_of(kv)), _Leader(kv))
        subscription.observe_leader(key)
        leadership.start_read()  # the answer is current, whatever changed during the read
        leadership.store_read(revision, leader.kv)
        return leader

    async def _send_queued(
        self, call: StreamCall, leadership: Leadership, *, is_unchecked: bool = False
    ) -> None:
        """Send all queued values. None of them is kept afterwards.

        ``is_unchecked``: the first one came without a read. To follow that leader is a new watch in etcd,
        for which the user's token and permission must still be valid.
        """
        while led := leadership.take():
            revision, kv = led
            # All observers share the value, which may be long.
            head = self.v3.responder.header(revision) + _KV_TAG + varint(len(kv))
            while not call.write_pieces(head, [kv]):
                if self.kept.pool.is_full:
                    raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
                await call.drained()
            if is_unchecked and self.queues.client.gate.users.enabled:
                self.queues.client.gate.check_range(call, key_of(kv), b"")
            is_unchecked = False
            if leadership.queued:  # thousands of observers may have as many values
                await checkpoint(lanes().events, call.connection)


def _nomination(key: bytes, value: bytes, lease: int) -> TxnRequest:
    return TxnRequest(compare=[created_at(key, 0)], success=[put(key, value, lease)], failure=[get(key)])
