"""The client and the checks of the data. Each write has its own key, so a history is a list of keys."""

import asyncio
import random
from itertools import combinations, count
from typing import Final, final

from kvorum.proto.rpc_pb2 import PutRequest, RangeRequest, RangeResponse
from kvorum.sim.clients.kv import METHODS, Connection
from kvorum.sim.member import SimulatedMember
from kvorum.sim.operator.hosts import Hosts
from kvorum.sim.trace import ViolationError

NOTICE_SECONDS: Final = 5.0
"""The time after a start or a new link within which members must have compared their histories."""
_ALL: Final = RangeRequest(key=b"write-", range_end=b"write.", keys_only=True)


@final
class WriteChecker:
    """Writes and reads through all members, and remembers what they have acknowledged."""

    def __init__(self, hosts: Hosts, dice: random.Random) -> None:
        self._hosts: Final = hosts
        self._cluster: Final = hosts.cluster
        self._dice: Final = dice
        self._connection: Final = Connection(hosts.cluster, dice)
        self._numbers: Final = count()
        self.acknowledged: Final[set[bytes]] = set()
        self.restored: set[bytes] = set()
        """The keys of the backup that was restored in this round."""
        self.unwanted: Final[set[bytes]] = set()
        """The keys that a restore has taken back."""

    @property
    def required(self) -> set[bytes]:
        """The keys that the cluster must have."""
        return self.acknowledged - self._hosts.excused

    async def _call(self, host: SimulatedMember, kind: str, body: bytes) -> bytes | None:
        outcome = await self._connection.call(
            host, METHODS[kind], body, self._cluster.profile.patience_seconds
        )
        return outcome.body if outcome.decided and not (outcome.refused or outcome.error) else None

    async def put(self, host: SimulatedMember) -> bool:
        """Write a new key, and return whether that was acknowledged. The writes of a clone need not stay."""
        key = b"write-%05d" % next(self._numbers)
        if await self._call(host, "put", PutRequest(key=key).SerializeToString()) is None:
            return False
        self._cluster.trace.note(f"{host.name} acknowledges {key.decode()}")
        if host not in self._hosts.clones:
            self.acknowledged.add(key)
        if any(one.volume.is_mounted_over for one in self._cluster.up):  # it writes to hidden files
            self._hosts.excuse_if_gone({key})
        return True

    async def read(self, host: SimulatedMember, request: RangeRequest = _ALL) -> RangeResponse | None:
        """Return the response to a read, or None if the member does not serve."""
        body = await self._call(host, "read", request.SerializeToString())
        return None if body is None else RangeResponse.FromString(body)

    async def keep_writing(self) -> None:
        """Write until the end of the run."""
        while True:
            await asyncio.sleep(self._dice.expovariate(1 / self._cluster.profile.think_seconds))
            await self.put(self._dice.choice(self._hosts.members))

    async def keep_comparing(self) -> None:
        """Compare linearizable reads of all processes until the end of the run."""
        cluster = self._cluster
        while True:
            await asyncio.sleep(1.0)
            if cluster.loop.now >= self._hosts.changed_at + NOTICE_SECONDS:
                await self._compare(cluster.up)

    async def _compare(self, hosts: list[SimulatedMember]) -> dict[SimulatedMember, RangeResponse]:
        cuts = set(self._cluster.network.cuts)
        responses = zip(hosts, await asyncio.gather(*map(self.read, hosts)), strict=True)
        served = {host: response for host, response in responses if response is not None}
        for one, other in combinations(served, 2):
            is_same_cluster = served[one].header.cluster_id == served[other].header.cluster_id
            if not is_same_cluster or (one.address, other.address) in cuts:
                continue
            for first, second in zip(_history(served[one]), _history(served[other]), strict=False):
                if first != second:
                    what = f"{one.name} serves {first.decode()} where {other.name} serves {second.decode()}"
                    raise ViolationError("two-histories", what)
        return served

    async def check(self) -> bool:
        """Check the data at the end of a round. Returns False if a member does not serve yet."""
        members = self._hosts.members
        if not await self.put(members[0]):
            return False
        required, served = self.required, await self._compare(members)
        for host, response in served.items():
            keys = set(_history(response))
            if wrong := (keys & self.unwanted) | (self.restored - keys):
                raise ViolationError("restore-undone", f"{host.name} and the backup differ in {_text(wrong)}")
            if lost := required - keys:
                raise ViolationError("lost-write", f"{host.name} lacks {_text(lost)}")
        if len(served) < len(members):
            return False
        self.restored = set()
        self._hosts.excused.difference_update(_history(served[members[0]]))
        return True


def _history(response: RangeResponse) -> list[bytes]:
    return [one.key for one in sorted(response.kvs, key=lambda one: one.mod_revision)]


def _text(keys: set[bytes]) -> str:
    return f"{len(keys)} keys from {min(keys).decode()} to {max(keys).decode()}"
