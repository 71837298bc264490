"""The client and the checks of the data. Each write has its own key, so a history is a list of keys."""

import asyncio
import random
from itertools import combinations, count
from typing import Final, final

from kvorum.member.integrity.states import HISTORY
from kvorum.proto.rpc_pb2 import PutRequest, RangeRequest, RangeResponse
from kvorum.sim.clients.kv import METHODS, Connection
from kvorum.sim.trace import ViolationError
from tests.sim.operator.comparison import Service
from tests.sim.operator.hosts import Hosts
from tests.sim.storms.member import StormMember

NOTICE_SECONDS: Final = 5.0
"""The time after a start or a new link within which members must have compared their histories."""
REPORT_SECONDS: Final = 20.0
"""The time within which two members that serve different histories must report that. A problem is
reported only after ten election timeouts, and each check waits for the members that are out of reach."""
_ALL: Final = RangeRequest(key=b"write-", range_end=b"write.", keys_only=True)


@final
class WriteChecker:
    """Writes and reads through all members, and remembers what they have acknowledged."""

    def __init__(self, hosts: Hosts, dice: random.Random) -> None:
        self._hosts: Final = hosts
        self._cluster: Final = hosts.cluster
        self._dice: Final = dice
        self._connection: Final = Connection(hosts.cluster, random.Random(dice.random()))
        self._numbers: Final = count()
        self.acknowledged: Final[set[bytes]] = set()
        self.restored: set[bytes] = set()
        """The keys of the backup that was restored in this round."""
        self.unwanted: Final[set[bytes]] = set()
        """The keys that a restore has taken back."""
        self.overwritten: Final[set[bytes]] = set()
        """During a restore, the keys that restored hosts had beyond the backup."""
        self._foreign: Final[set[bytes]] = set()
        """The keys that were sent to a second cluster."""
        self._unreported: dict[tuple[StormMember, StormMember], float] = {}
        """Since when two members serve different histories, and do not both report that."""
        self._removed_since: dict[StormMember, float] = {}
        """Since when a member serves although it reaches a peer that has removed it."""

    @property
    def required(self) -> set[bytes]:
        """The keys that the cluster must have."""
        return self.acknowledged - self._hosts.excused

    async def _call(self, host: StormMember, kind: str, body: bytes) -> bytes | None:
        outcome = await self._connection.call(
            host, METHODS[kind], body, self._cluster.profile.patience_seconds
        )
        return outcome.body if outcome.decided and not (outcome.refused or outcome.error) else None

    async def put(self, host: StormMember) -> bool:
        """Write a new key, and return whether that was acknowledged. Those of a second cluster may go."""
        key = b"write-%05d" % next(self._numbers)
        is_separate = host in self._hosts.separate
        if is_separate:
            self._hosts.separate[host].add(key)
            self._foreign.add(key)
        if await self._call(host, "put", PutRequest(key=key).SerializeToString()) is None:
            return False
        self._cluster.trace.note(f"{host.name} acknowledges {key.decode()}")
        if not is_separate:
            self.acknowledged.add(key)
        return True

    async def read(self, host: StormMember, request: RangeRequest = _ALL) -> RangeResponse | None:
        """Return the response to a read, or None if the member does not serve."""
        body = await self._call(host, "read", request.SerializeToString())
        return None if body is None else RangeResponse.FromString(body)

    async def keep_writing(self) -> None:
        """Write until the end of the run."""
        while not self._cluster.profile.idle:
            await asyncio.sleep(self._dice.expovariate(1 / self._cluster.profile.think_seconds))
            self._cluster.spawn(self.put(self._dice.choice(self._hosts.members)))

    async def sample(self, host: StormMember) -> Service:
        """Read all keys from a host, and judge the response."""
        required, own_keys = self.required, self._hosts.separate.get(host)
        if (response := await self.read(host)) is None:
            return Service.NONE
        keys = set(_history(response))
        if own_keys is not None:
            return Service.CORRECT if keys <= own_keys else Service.FOREIGN
        if keys & self._foreign:
            return Service.FOREIGN
        lacking = required - keys - self._hosts.excused - self.overwritten
        return Service.INCOMPLETE if lacking else Service.CORRECT

    async def keep_comparing(self) -> None:
        """Check until the end of the run that members report it if they serve different histories."""
        hosts = self._hosts
        while True:
            await asyncio.sleep(1.0)
            hosts.check_mounted_volumes()
            served = await self._read_all(list(hosts.members))
            self._check_removed(list(served))
            conflicts, now = self._conflicts(served), self._cluster.loop.now
            self._unreported = {
                pair: self._unreported.get(pair, now)
                for pair in conflicts
                if not all(map(_reports_history, pair))
            }
            for (first, second), since in self._unreported.items():
                if now > since + REPORT_SECONDS:
                    what = f"{first.name} and {second.name} serve different keys, and do not both report that"
                    raise ViolationError("two-histories", what)

    def _check_removed(self, serving: list[StormMember]) -> None:
        now = self._cluster.loop.now
        self._removed_since = {
            host: self._removed_since.get(host, now)
            for host in serving
            if any(_has_removed(peer, host) for peer in self._hosts.reached_by(host))
        }
        for host, since in self._removed_since.items():
            if now > since + NOTICE_SECONDS:
                raise ViolationError(
                    "serves-removed", f"{host.name} serves beside a peer that has removed it"
                )

    async def _read_all(self, hosts: list[StormMember]) -> dict[StormMember, RangeResponse]:
        responses = zip(hosts, await asyncio.gather(*map(self.read, hosts)), strict=True)
        return {host: response for host, response in responses if response is not None}

    def _conflicts(self, served: dict[StormMember, RangeResponse]) -> list[tuple[StormMember, StormMember]]:
        """Return the pairs that have one cluster ID and reach each other, but serve different histories."""
        return [
            (first, second)
            for first, second in combinations(served, 2)
            if served[first].header.cluster_id == served[second].header.cluster_id
            and not self._cluster.network.is_cut(first.address, second.address)
            and any(map(bytes.__ne__, _history(served[first]), _history(served[second]), strict=False))
        ]

    async def check(self) -> bool:
        """Check the data at the end of a round. Returns False if a member does not serve yet."""
        members = self._hosts.members
        if not await self.put(members[0]):
            return False
        required, served = self.required, await self._read_all(members)
        if self._conflicts(served):
            return False
        for host, response in served.items():
            keys = set(_history(response))
            if wrong := (keys & self.unwanted) | (self.restored - keys):
                raise ViolationError("restore-undone", f"{host.name} and the backup differ in {_text(wrong)}")
            if foreign := keys & self._foreign:
                raise ViolationError("foreign-data", f"{host.name} has {_text(foreign)} of another cluster")
            if lost := required - keys:
                raise ViolationError("lost-write", f"{host.name} lacks {_text(lost)}")
        if len(served) < len(members):
            return False
        self.restored = set()
        self._hosts.excused.difference_update(_history(served[members[0]]))
        return True


def _has_removed(peer: StormMember, host: StormMember) -> bool:
    """Return whether a host dials a peer that refuses it as removed."""
    if peer.running is None or host.running is None:
        return False
    own, other = host.running.node.cluster, peer.running.node.cluster
    is_dialed = any(str(peer.config.advertise_peer_urls[0]) in one.peer_urls for one in own.listed())
    return is_dialed and own.id == other.id and other.is_removed(host.id)


def _reports_history(host: StormMember) -> bool:
    problems = host.running.node.problems.current() if host.running else []
    return any(problem.kind == HISTORY for problem in problems)


def _history(response: RangeResponse) -> list[bytes]:
    return [one.key for one in sorted(response.kvs, key=lambda one: one.mod_revision)]


def _text(keys: set[bytes]) -> str:
    return f"{len(keys)} keys from {min(keys).decode()} to {max(keys).decode()}"
