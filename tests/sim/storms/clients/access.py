"""Clients that lose their access while their calls wait.

A call may succeed only if its user had the permission at some moment between the call's start and its answer.
The model's users change when the first member applies an entry. So a follower that is behind must not decide
by its own users. Writes of keys are not called here, because the model checks their entries.

Changes of members take turns. A change that waited for another one needs the permission after that one ended.
"""

import asyncio
import random
from typing import TYPE_CHECKING, Final, NamedTuple, final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import LeaderRequest
from kvorum.sim.clients.kv import Connection, Outcome
from kvorum.sim.trace import ViolationError
from tests.sim.storms.checkers.model_auth import Access
from tests.sim.storms.clients.kv import LOGGED_OUT, StormClient
from tests.sim.storms.clients.locks import ELECTION
from tests.sim.storms.clients.users import PATIENCE_SECONDS, ROLE, ROOT

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

ANY_USER: Final = ""
WAITING_CHANGES: Final = 4
"""How many changes of members a client sends at once."""


class Probe(NamedTuple):
    """A call, and the role that it needs. The role root allows every call."""

    method: str
    request: Message
    role: str


_KEYS: Final = pb.RangeRequest(key=b"k", range_end=b"l")
READS: Final = (
    Probe("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"k00"), ROLE),
    Probe("/etcdserverpb.KV/Range", _KEYS, ROLE),
    Probe("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"a", range_end=b"z"), ROOT),
    Probe("/etcdserverpb.KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_range=_KEYS)]), ROLE),
    Probe("/v3electionpb.Election/Leader", LeaderRequest(name=ELECTION), ROOT),
    Probe("/etcdserverpb.Cluster/MemberList", pb.MemberListRequest(linearizable=True), ANY_USER),
    Probe("/etcdserverpb.Auth/UserList", pb.AuthUserListRequest(), ROOT),
    Probe("/etcdserverpb.Auth/UserGet", pb.AuthUserGetRequest(name=ROOT), ROOT),
)


@final
class AccessClient:
    """A client that makes calls whether it has the permission or not. Without ``user`` it never logs in."""

    def __init__(self, cluster: StormCluster, user: str, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._user: Final = user
        self._dice: Final = dice
        self._client: Final = StormClient(cluster, user or "anonymous", dice, user=user)
        self._history: Final = cluster.oracle.model.users.history

    async def run(self) -> None:
        """Make calls until the storm is over."""
        cluster, dice = self._cluster, self._dice
        while not cluster.is_closing:
            await asyncio.sleep(dice.expovariate(1.0) * cluster.profile.think_seconds)
            member = cluster.shuffled(dice)[0]
            outcome = await (self._change_members if dice.random() < 0.1 else self._read)(member)
            if self._user and outcome.error in LOGGED_OUT:
                await self._client.log_in(member)

    async def _read(self, member: StormMember) -> Outcome:
        probe, since = self._dice.choice(READS), self._now()
        outcome = await self._call(self._client.connection, member, probe)
        if outcome.body:
            self._check(member, probe, since)
        return outcome

    async def _change_members(self, member: StormMember) -> Outcome:
        """Send several changes at once. Each gives the member the address that it has."""
        urls = map(str, member.config.advertise_peer_urls)
        request = pb.MemberUpdateRequest(ID=member.id, peerURLs=urls)
        probe, since = Probe("/etcdserverpb.Cluster/MemberUpdate", request, ROOT), self._now()
        answered_at: dict[Connection, int] = {}  # in the order of the member's answers

        def connect() -> Connection:
            connection = Connection(self._cluster, self._dice)
            connection.token = self._client.connection.token
            connection.on_answer = lambda _: answered_at.update({connection: self._now()})
            return connection

        connections = [connect() for _ in range(WAITING_CHANGES)]
        outcomes = await asyncio.gather(*(self._call(each, member, probe) for each in connections))
        for connection, position in answered_at.items():
            if outcomes[connections.index(connection)].body:
                self._check(member, probe, since)
                since = position
        return outcomes[0]

    def _now(self) -> int:
        """Return the position of the current users in their history."""
        return len(self._history) - 1

    async def _call(self, connection: Connection, member: StormMember, probe: Probe) -> Outcome:
        body = probe.request.SerializeToString()
        outcome = await connection.call(member, probe.method, body, PATIENCE_SECONDS)
        told = outcome.error or ("allowed" if outcome.body else "no answer")
        self._cluster.trace.note(f"{self._client.name} {probe.method} at {member.name}: {told}")
        return outcome

    def _check(self, member: StormMember, probe: Probe, since: int) -> None:
        """Check a call that has succeeded against the users from position ``since`` of their history."""
        if not any(self._allows(access, probe.role) for access in self._history[since:]):
            raise ViolationError("access", f"{member.name} allowed {probe.method} to {self._client.name}")

    def _allows(self, access: Access, role: str) -> bool:
        if not access.enabled:
            return True
        roles = access.roles.get(self._user)
        return roles is not None and (role == ANY_USER or role in roles or ROOT in roles)
