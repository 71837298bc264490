"""Leases on a follower: it forwards requests to the leader's lessor over the peer port.

etcd sends one HTTP request for each renewal. Kvorum's members collect the renewals that arrive during a
request, and send them together in the next one, to a path of their own. A leader that does not know this path
gets single requests. Nothing here waits for a leader: a call without an answer returns None, and
``server/leases/keeper.py`` retries it. That module also limits the number of single requests. Requests
for the time to live are collected in the same way. Source: etcd ``server/lease/leasehttp/http.go``.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Generic, TypeVar, final

from google.protobuf.message import DecodeError, Message

from kvorum.base import limits
from kvorum.cluster.forward import LeaderClient, PeerResponse, is_unknown_lease
from kvorum.proto.lease_pb2 import LeaseInternalRequest, LeaseInternalResponse
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpoint,
    LeaseCheckpointRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.proto.wire import fields
from kvorum.runtime.callbacks import settle

LEASE_ATTEMPT_SECONDS: Final = 2.0
"""How long a follower waits for one response of the leader about leases before it retries, perhaps with a new
leader (etcd: the whole request timeout; its leader answers after one second, ``leasehttp.applyTimeout``)."""

LEASES_PATH: Final = "/leases"
INTERNAL_PATH: Final = "/leases/internal"
BATCH_PATH: Final = "/leases/kvorum"
"""The path for several renewals in one request.

The request is a LeaseCheckpointRequest with the lease IDs. The response is another one with the TTLs: 0 for a
lease that does not exist, RENEW_SINGLY for one whose renewal has to wait.
"""
TTL_BATCH_PATH: Final = "/leases/kvorum-ttl"
"""The path for the time to live of several leases. The request is the same. The response consists of one
LeaseInternalResponse after the other."""

GONE: Final = 0
RENEW_SINGLY: Final = -1
"""Instead of a TTL: renew this lease by a request of its own, because the leader has to wait for it or does
not support batches."""
_BATCHES_NOT_SENT: Final = 1000
"""Batches that a leader does not get after it has refused one. Then Kvorum may have replaced etcd there."""
LEASE_NOT_FOUND_TTL: Final = -1
"""The TTL in the TimeToLive response for a lease that does not exist."""

Ttls = list[int | None]
T = TypeVar("T")
Answered = Callable[[list[T | None] | None], None]


class NoBatchesError(Exception):
    """The leader runs etcd or an older release, and takes only single requests."""


@final
class LeaderLeases:
    """The leader's leases, as seen from a follower."""

    def __init__(self, to_leader: LeaderClient) -> None:
        self._to_leader: Final = to_leader
        self._renewals: Final = Batches[int](to_leader, BATCH_PATH, read_renewals)
        self.queries: Final = Batches[LeaseTimeToLiveResponse](to_leader, TTL_BATCH_PATH, read_times_to_live)

    @property
    def has_leader(self) -> bool:
        """Whether another member is the leader."""
        return self._to_leader.leader() is not None

    @property
    def takes_query_batches(self) -> bool:
        """Whether another member is the leader, and has not refused a batch of ``queries``."""
        leader = self._to_leader.leader()
        return leader is not None and leader.id != self.queries.leader_without_batches

    async def renew(self, lease_id: int) -> int | None:
        """Renew one lease by a request of its own. Returns its TTL, GONE, or None to retry."""
        answer = await self._request(LEASES_PATH, LeaseKeepAliveRequest(ID=lease_id))
        return None if answer is None else read_renewal(answer.status, answer.body, lease_id)

    async def _request(self, path: str, request: Message) -> PeerResponse | None:
        """Send a request about one lease. Returns None if the answer takes too long."""
        body = request.SerializeToString()
        try:
            async with asyncio.timeout(LEASE_ATTEMPT_SECONDS):
                return await self._to_leader.post(path, body, LEASE_ATTEMPT_SECONDS)
        except TimeoutError:
            return None

    async def renew_many(self, lease_ids: Sequence[int]) -> Ttls:
        """Renew leases in the next batch. Returns for each its TTL, GONE, RENEW_SINGLY, or None to retry."""
        if not lease_ids:
            return []
        most = limits.MAX_LEASES_PER_REQUEST
        if len(lease_ids) > most:
            return [*await self.renew_many(lease_ids[:most]), *await self.renew_many(lease_ids[most:])]
        ttls = await self._renewals.ask(lease_ids)
        return [RENEW_SINGLY] * len(lease_ids) if ttls is None else ttls

    async def time_to_live_in_batch(self, lease_id: int) -> LeaseTimeToLiveResponse | None:
        """Return what ``time_to_live`` does. Raises NoBatchesError if that method has to be used."""
        found = await self.queries.ask([lease_id])
        if found is None:
            raise NoBatchesError
        return found[0]

    async def time_to_live(self, lease_id: int) -> LeaseTimeToLiveResponse | None:
        """Return a lease's remaining TTL, without a header; None to retry."""
        request = LeaseInternalRequest(LeaseTimeToLiveRequest=LeaseTimeToLiveRequest(ID=lease_id))
        answer = await self._request(INTERNAL_PATH, request)
        return None if answer is None else read_time_to_live(answer.status, answer.body, lease_id)

    def close(self) -> None:
        """Cancel the current batches, because the member stops."""
        self._renewals.close()
        self.queries.close()


@final
class Batches(Generic[T]):
    """The batches for one path. ``read`` returns the results in a response, given its status and body.

    Invariant: at most one batch is being sent. Leases that arrive meanwhile form the next batch.
    """

    def __init__(
        self, to_leader: LeaderClient, path: str, read: Callable[[int, bytes, Sequence[int]], list[T | None]]
    ) -> None:
        self._to_leader: Final = to_leader
        self._path: Final = path
        self._read: Final = read
        self._queue: Final[OrderedDict[Answered[T], Sequence[int]]] = OrderedDict()
        self._sender: asyncio.Task[None] | None = None
        self.leader_without_batches = 0
        """The ID of the leader that only supports single requests; 0 for none."""
        self._not_sent = 0
        """The number of batches that it has not got since it refused one."""

    async def ask(self, lease_ids: Sequence[int]) -> list[T | None] | None:
        """Return each lease's result, which is None to retry. Returns None if the leader lacks the path."""
        answered: asyncio.Future[list[T | None] | None] = asyncio.get_running_loop().create_future()
        callback = partial(settle, answered)
        self.add(lease_ids, callback)
        try:
            return await answered
        finally:
            self.remove(callback)

    def add(self, lease_ids: Sequence[int], answered: Answered[T]) -> None:
        """Call ``answered`` later with the result of ``ask``. It must not raise."""
        self._queue[answered] = lease_ids
        if self._sender is None:
            self._sender = asyncio.get_running_loop().create_task(self._send())

    def remove(self, answered: Answered[T]) -> None:
        """Undo ``add`` unless the leases have been sent, so that cancelled calls do not delay others."""
        self._queue.pop(answered, None)

    def close(self) -> None:
        """Cancel the current batch."""
        if self._sender is not None:
            self._sender.cancel()

    async def _send(self) -> None:
        taken = []
        try:
            while self._queue:
                taken = self._take()
                results = await self._post([lease_id for _, part in taken for lease_id in part])
                start = 0
                for answered, part in taken:
                    answered(None if results is None else results[start : start + len(part)])
                    start += len(part)
                taken = []
        finally:
            self._sender = None
            taken += self._queue.items()
            self._queue.clear()
            for answered, part in taken:
                answered([None] * len(part))

    def _take(self) -> list[tuple[Answered[T], Sequence[int]]]:
        """Remove and return the queued calls for the next batch: at least one, within the size limit."""
        taken: list[tuple[Answered[T], Sequence[int]]] = []
        size = 0
        while self._queue:
            size += len(next(iter(self._queue.values())))
            if taken and size > limits.MAX_LEASES_PER_REQUEST:
                break
            taken.append(self._queue.popitem(last=False))
        return taken

    async def _post(self, lease_ids: Sequence[int]) -> list[T | None] | None:
        leader = self._to_leader.leader()
        if leader is not None and leader.id == self.leader_without_batches:
            self._not_sent += 1
            if self._not_sent <= _BATCHES_NOT_SENT:
                return None
        self._not_sent = 0
        request = LeaseCheckpointRequest(checkpoints=[LeaseCheckpoint(ID=one) for one in lease_ids])
        answer = await self._to_leader.post(
            self._path, request.SerializeToString(), LEASE_ATTEMPT_SECONDS, optional=True
        )
        if answer is None:
            return [None] * len(lease_ids)
        if answer.status == 404:
            self.leader_without_batches = leader.id if leader is not None else 0
            return None if self.leader_without_batches else [None] * len(lease_ids)
        self.leader_without_batches = 0
        return self._read(answer.status, answer.body, lease_ids)


def read_renewal(status: int, body: bytes, lease_id: int) -> int | None:
    """Return a lease's TTL from the leader's response, GONE, or None if another attempt may succeed."""
    if is_unknown_lease(status, body):
        return GONE
    try:
        response = LeaseKeepAliveResponse.FromString(body)
    except DecodeError:
        return None
    return response.TTL if (status, response.ID) == (200, lease_id) else None


def read_renewals(status: int, body: bytes, lease_ids: Sequence[int]) -> Ttls:
    """Return the TTLs from the response to a batch, or None for each lease if the response is unusable."""
    try:
        renewed = LeaseCheckpointRequest.FromString(body).checkpoints
    except DecodeError:
        renewed = LeaseCheckpointRequest().checkpoints
    if status != 200 or [one.ID for one in renewed] != list(lease_ids):
        return [None] * len(lease_ids)
    return [one.remaining_TTL for one in renewed]


def read_times_to_live(
    status: int, body: bytes, lease_ids: Sequence[int]
) -> list[LeaseTimeToLiveResponse | None]:
    """Return the responses in a batch, or None for each lease if the batch is unusable."""
    try:
        parts = [part for _, part in fields(body) if isinstance(part, bytes)]
        responses = [LeaseTimeToLiveResponse.FromString(part) for part in parts]
    except (DecodeError, ValueError):
        responses = []
    if status != 200 or [response.ID for response in responses] != list(lease_ids):
        return [None] * len(lease_ids)
    return [*responses]


def read_time_to_live(status: int, body: bytes, lease_id: int) -> LeaseTimeToLiveResponse | None:
    """Return the TimeToLive response of the leader, or None if another attempt may succeed."""
    if is_unknown_lease(status, body):
        return LeaseTimeToLiveResponse(ID=lease_id, TTL=LEASE_NOT_FOUND_TTL)
    try:
        response = LeaseInternalResponse.FromString(body).LeaseTimeToLiveResponse
    except DecodeError:
        return None
    if (status, response.ID) != (200, lease_id):
        return None
    response.ClearField("header")
    return response
