"""Leases on a follower: it forwards requests to the leader's lessor over the peer port.

etcd sends one HTTP request for each lease. Kvorum's members send batches, to paths of their own, and single
requests to a leader that lacks these paths. Nothing here waits for a leader: a call without an answer returns
None, and ``server/leases/requests.py`` retries it. Source: etcd ``server/lease/leasehttp/http.go``.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, final

from google.protobuf.message import DecodeError, Message

from kvorum.cluster.forward import LeaderClient, is_unknown_lease
from kvorum.proto.lease_pb2 import LeaseInternalRequest, LeaseInternalResponse
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpointRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.proto.wire import delimited, fields, varint

LEASE_ATTEMPT_SECONDS: Final = 2.0
"""How long a follower waits for a response about leases before it retries on another connection, if the
leader has been quick so far (etcd: the whole request timeout)."""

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
SENDER_HEADER: Final = "x-kvorum-sender"
"""The member ID and the Raft term of a batch's sender, in decimal."""

# LeaseCheckpointRequest: checkpoints = 1. LeaseCheckpoint: ID = 1, remaining_TTL = 2.
_LEASE_TAG: Final = b"\x0a"
_ID_TAG: Final = b"\x08"
_TTL_TAG: Final = b"\x10"

GONE: Final = 0
RENEW_SINGLY: Final = -1
"""Instead of a TTL: renew this lease by a request of its own, because the leader has to wait for it."""
_BATCHES_NOT_SENT: Final = 1000
"""Batches that a leader does not get after it has refused one. Then Kvorum may have replaced etcd there."""
LEASE_NOT_FOUND_TTL: Final = -1
"""The TTL in the TimeToLive response for a lease that does not exist."""

type Results[T] = list[T | None] | None
"""The result of each lease in a batch, or None if it needs a single request. None if the batch has failed."""
type Sender = tuple[int, int]
"""The member that has forwarded a batch, and its term at that moment."""
NO_SENDER: Final = (0, 0)


@final
class RemoteLessor[T]:
    """Sends one kind of request to another member that leads. ``sender`` describes this member."""

    def __init__(
        self,
        to_leader: LeaderClient,
        sender: Callable[[], Sender],
        batch: tuple[str, Callable[[int, bytes, Sequence[int]], Results[T]]],
        single: tuple[str, Callable[[int], Message], Callable[[int, bytes, int], T | None]],
    ) -> None:
        self._to_leader: Final = to_leader
        self._sender: Final = sender
        self._batch_path, self._read_batch = batch
        self._path, self._request, self._read = single
        self._leader_without_batches = self._batches_to_skip = 0
        self._attempt_seconds = LEASE_ATTEMPT_SECONDS

    async def ask(self, lease_ids: list[int]) -> Results[T]:
        """Send a batch. The leader may count this member as a part of its majority, in the current term."""
        if (leader := self._to_leader.leader()) is None:
            return None
        if leader.id == self._leader_without_batches and self._batches_to_skip:
            self._batches_to_skip -= 1
            return [None] * len(lease_ids)
        member, term = self._sender()
        body = b"".join([delimited(_LEASE_TAG, _ID_TAG + varint(one)) for one in lease_ids])
        headers = [(SENDER_HEADER, f"{member} {term}")]
        began = asyncio.get_running_loop().time()
        answer = await self._to_leader.post(
            self._batch_path, body, self._attempt_seconds, headers=headers, optional=True
        )
        self._note_attempt(began)
        if answer is None or self._sender() != (member, term):
            return None
        if answer.status == 404:
            self._leader_without_batches, self._batches_to_skip = leader.id, _BATCHES_NOT_SENT
            return [None] * len(lease_ids)
        return self._read_batch(answer.status, answer.body, lease_ids)

    async def ask_singly(self, lease_id: int) -> T | None:
        """Send etcd's request about one lease. Returns None if another attempt may succeed."""
        body = self._request(lease_id).SerializeToString()
        began = asyncio.get_running_loop().time()
        try:
            async with asyncio.timeout(self._attempt_seconds):
                answer = await self._to_leader.post(self._path, body, self._attempt_seconds)
        except TimeoutError:
            answer = None
        self._note_attempt(began)
        return None if answer is None else self._read(answer.status, answer.body, lease_id)

    def _note_attempt(self, began: float) -> None:
        """Allow the next attempt twice as long as this one took, so that a slow leader fails only one."""
        seconds = 2 * (asyncio.get_running_loop().time() - began)
        self._attempt_seconds = max(LEASE_ATTEMPT_SECONDS, min(seconds, self._to_leader.timeout_seconds))


def read_sender(header: str | None) -> Sender:
    """Parse SENDER_HEADER. Returns NO_SENDER if it is missing or invalid."""
    member, _, term = (header or "").partition(" ")
    try:
        return int(member), int(term)
    except ValueError:
        return NO_SENDER


def read_renewal(status: int, body: bytes, lease_id: int) -> int | None:
    """Return a lease's TTL from the leader's response, GONE, or None if another attempt may succeed."""
    if is_unknown_lease(status, body):
        return GONE
    try:
        response = LeaseKeepAliveResponse.FromString(body)
    except DecodeError:
        return None
    return response.TTL if (status, response.ID) == (200, lease_id) else None


def encode_renewals(lease_ids: list[int], ttls: list[int | None]) -> bytes:
    return b"".join(
        delimited(_LEASE_TAG, _ID_TAG + varint(one) + _TTL_TAG + varint(RENEW_SINGLY if ttl is None else ttl))
        for one, ttl in zip(lease_ids, ttls, strict=True)
    )


def read_renewals(status: int, body: bytes, lease_ids: Sequence[int]) -> Results[int]:
    """Return the TTLs from the response to a batch, or None if the response is unusable."""
    try:
        renewed = LeaseCheckpointRequest.FromString(body).checkpoints
    except DecodeError:
        return None
    if status != 200 or [one.ID for one in renewed] != list(lease_ids):
        return None
    return [None if one.remaining_TTL == RENEW_SINGLY else one.remaining_TTL for one in renewed]


def read_times_to_live(
    status: int, body: bytes, lease_ids: Sequence[int]
) -> Results[LeaseTimeToLiveResponse]:
    try:
        parts = [part for _, part in fields(body) if isinstance(part, bytes)]
        responses = [LeaseTimeToLiveResponse.FromString(part) for part in parts]
    except DecodeError, ValueError:
        return None
    if status != 200 or [response.ID for response in responses] != list(lease_ids):
        return None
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


def _query(lease_id: int) -> Message:
    return LeaseInternalRequest(LeaseTimeToLiveRequest=LeaseTimeToLiveRequest(ID=lease_id))


def _renewal(lease_id: int) -> Message:
    return LeaseKeepAliveRequest(ID=lease_id)


RENEWALS: Final = (BATCH_PATH, read_renewals), (LEASES_PATH, _renewal, read_renewal)
QUERIES: Final = (TTL_BATCH_PATH, read_times_to_live), (INTERNAL_PATH, _query, read_time_to_live)
