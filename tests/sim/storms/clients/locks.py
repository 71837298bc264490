"""Clients that use locks and elections, and the check that the holder has the oldest key.

A lock call returns its key when all older keys with that name are gone. A campaign does the same, and other
clients may ask for the leader. The model has the whole history, so each response is checked against it. At
the revision of a lock's response, its key must be the oldest. A leader must have had the oldest key at some
revision since its campaign began.
"""

import asyncio
import random
from typing import TYPE_CHECKING, Final, final

from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest
from kvorum.proto.v3election_pb2 import (
    CampaignRequest,
    CampaignResponse,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    ProclaimRequest,
    ResignRequest,
)
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse, UnlockRequest
from kvorum.sim.trace import ViolationError
from tests.sim.storms.clients.kv import StormClient

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

CHECKER: Final = "lock"
LOCK: Final = b"lock"
ELECTION: Final = b"vote"
TTL_SECONDS: Final = 5
WAIT_SECONDS: Final = 6.0
"""How long a client waits for the lock or for its election."""
FIRST_LEASE: Final = 7_000_000


@final
class Locker:
    """A client that takes a lock or campaigns, holds it for a moment, and releases it."""

    def __init__(self, cluster: StormCluster, number: int, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self._client: Final = StormClient(cluster, f"s{number}", dice)
        self._lease = FIRST_LEASE + 1000 * number

    async def run(self) -> None:
        """Take locks and campaign until the storm is over."""
        cluster, dice = self._cluster, self._dice
        while not cluster.is_closing:
            await asyncio.sleep(dice.expovariate(3.0))
            self._lease += 1
            grant = LeaseGrantRequest(ID=self._lease, TTL=TTL_SECONDS)
            outcome = await self._client.do("grant", grant, cluster.shuffled(dice)[0])
            if outcome.decided and not outcome.refused and not outcome.error:
                await dice.choice((self._lock, self._lock, self._campaign))()
                revoke = LeaseRevokeRequest(ID=self._lease)
                await self._client.do("revoke", revoke, cluster.shuffled(dice)[0])

    async def _call(
        self,
        method: str,
        request: Message,
        wait_seconds: float = WAIT_SECONDS,
        member: StormMember | None = None,
    ) -> bytes | None:
        """Call a method of a member, by default of any. Returns None unless the call succeeds."""
        member = member or self._cluster.shuffled(self._dice)[0]
        self._cluster.trace.note(f"{self._client.name} {method} at {member.name}")
        outcome = await self._client.connection.call(
            member, method, request.SerializeToString(), wait_seconds
        )
        is_answer = outcome.decided and not outcome.refused and not outcome.error
        self._cluster.trace.note(f"{self._client.name} {method}: {outcome.error or is_answer}")
        return outcome.body if is_answer else None

    async def _lock(self) -> None:
        request = LockRequest(name=LOCK, lease=self._lease)
        if self._dice.random() < 0.3:
            body = await self._lock_twice(request)
        else:
            seconds = self._dice.choice((self._dice.random() * 0.05, WAIT_SECONDS))
            body = await self._call("/v3lockpb.Lock/Lock", request, seconds)
        if body is None:  # another member, or the same one, continues with the same key
            body = await self._call("/v3lockpb.Lock/Lock", request)
        if body is None:
            return
        response = LockResponse.FromString(body)
        revision = response.header.revision
        oldest, _ = self._cluster.oracle.model.first_created(LOCK + b"/", revision)
        if oldest != response.key:
            raise ViolationError(
                CHECKER, f"{response.key.decode()} has the lock at {revision}, {oldest.decode()} is older"
            )
        await asyncio.sleep(self._dice.random() * 0.3)
        self._check_held(response.key)
        if self._dice.random() < 0.7:
            await self._call("/v3lockpb.Lock/Unlock", UnlockRequest(key=response.key))

    async def _lock_twice(self, request: LockRequest) -> bytes | None:
        """Repeat a call at any member. The end of the first call is noticed only later."""
        members = self._cluster.shuffled(self._dice)[:2]
        first, second = members[0], self._dice.choice(members)
        _, body = await asyncio.gather(
            self._call("/v3lockpb.Lock/Lock", request, self._dice.random() * 0.5, first),
            self._call("/v3lockpb.Lock/Lock", request, WAIT_SECONDS, second),
        )
        return body

    def _check_held(self, key: bytes) -> None:
        """Check that only the end of its lease has taken the lock from this client."""
        oracle = self._cluster.oracle
        has_ended = any(lease == self._lease for lease, _ in oracle.revocations)
        if oracle.model.at(key, oracle.model.revision) is None and not has_ended:
            raise ViolationError(CHECKER, f"{key.decode()} was deleted while its client had the lock")

    async def _campaign(self) -> None:
        name = self._client.name.encode()
        request = CampaignRequest(name=ELECTION, lease=self._lease, value=name)
        body = await self._call("/v3electionpb.Election/Campaign", request)
        if body is None:
            return
        leader = CampaignResponse.FromString(body).leader
        self._check_led(leader.key, leader.rev)
        await self._call("/v3electionpb.Election/Proclaim", ProclaimRequest(leader=leader, value=name + b"!"))
        await self._ask_who_leads()
        if self._dice.random() < 0.7:
            await self._resign(leader)

    async def _resign(self, leader: LeaderKey) -> None:
        await self._call("/v3electionpb.Election/Resign", ResignRequest(leader=leader))

    async def _ask_who_leads(self) -> None:
        body = await self._call("/v3electionpb.Election/Leader", LeaderRequest(name=ELECTION))
        if body is not None:
            response = LeaderResponse.FromString(body)
            oldest = self._cluster.oracle.model.first_created(ELECTION + b"/", response.header.revision)
            if oldest != (response.kv.key, response.kv.create_revision):
                raise ViolationError(CHECKER, f"{response.kv.key.decode()} is reported to lead, not {oldest}")

    def _check_led(self, key: bytes, created: int) -> None:
        model = self._cluster.oracle.model
        revisions = range(created, model.revision + 1)
        if all(model.first_created(ELECTION + b"/", revision) != (key, created) for revision in revisions):
            raise ViolationError(
                CHECKER, f"{key.decode()} of {created} won the election, but never was the oldest key"
            )
