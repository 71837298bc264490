"""Operators who raise and disarm alarms, compact, defragment, and compare members during the storm.

Members that hash the key space at the same revision, with the same compacted revision, must get the same
hash. A compaction with ``physical`` is answered when the old revisions are gone.
"""

import asyncio
import random
from typing import TYPE_CHECKING, Final, final

from kvorum.proto.rpc_pb2 import (
    AlarmRequest,
    CompactionRequest,
    DefragmentRequest,
    HashKVRequest,
    HashKVResponse,
)
from kvorum.sim.checkers.model import set_number
from kvorum.sim.clients.kv import Outcome
from kvorum.sim.clients.workload import UNKNOWN_ENUM
from kvorum.sim.trace import ViolationError
from tests.sim.storms.clients.kv import StormClient

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster

NOSPACE: Final = 1
CORRUPT: Final = 2
DEFRAGMENT_SECONDS: Final = 3.0
HASH_SECONDS: Final = 2.0
"""How long a member may take to hash its few keys. A missing response is no violation."""
HANG_UP_SECONDS: Final = 0.02
"""Some operators cancel the call within this time, while the member computes the hash."""


@final
class Maintainer:
    """An operator who runs maintenance requests."""

    def __init__(self, cluster: StormCluster, name: str, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self._client: Final = StormClient(cluster, name, dice)
        self._hashes: Final[dict[tuple[int, int], tuple[int, str]]] = {}
        """The hash and the first member that returned it, by revision and compacted revision."""
        self._second_hashes: Final[dict[tuple[int, int], tuple[int, str]]] = {}
        """Without keys, a compaction's hash may differ from that of a request (``maintenance/hash.py``)."""
        self._removed_until: Final[dict[int, int]] = {}
        """The last compaction that each member had finished when it sent its latest answer."""
        self._client.connection.on_answer = self._note_compaction

    async def run(self) -> None:
        """Maintain the cluster until the storm is over, then disarm the remaining alarms."""
        cluster, dice = self._cluster, self._dice
        while not cluster.is_closing:
            await asyncio.sleep(dice.expovariate(1.0))
            work = dice.choice((self._compare, self._compare, self._compact, self._alarm, self._defragment))
            await work()
        await self.repair()

    async def repair(self) -> None:
        """Compact if there is a quota, then disarm all alarms. After that, members accept writes."""
        model = self._cluster.oracle.model
        if self._cluster.profile.quota_bytes:
            await self._compact_to(model.revision)
        while model.alarms:
            for alarm, member_id in sorted(model.alarms):
                await self._set_alarm(AlarmRequest.AlarmAction.DEACTIVATE, alarm, member_id)

    async def _alarm(self) -> None:
        """Raise an alarm for some member, wait a little, and disarm it."""
        alarm = self._dice.choice((NOSPACE, NOSPACE, CORRUPT, UNKNOWN_ENUM))
        member_id = self._dice.choice(self._cluster.members).id
        await self._set_alarm(AlarmRequest.AlarmAction.ACTIVATE, alarm, member_id)
        await asyncio.sleep(self._dice.random() * 0.5)
        await self._set_alarm(AlarmRequest.AlarmAction.GET, 0, 0)
        await self._set_alarm(AlarmRequest.AlarmAction.DEACTIVATE, alarm, member_id)

    async def _set_alarm(self, action: int, alarm: int, member_id: int) -> Outcome:
        request = AlarmRequest(memberID=member_id)
        set_number(request, "action", action)
        set_number(request, "alarm", alarm)
        return await self._client.do("alarm", request, self._cluster.shuffled(self._dice)[0])

    async def _compact(self) -> None:
        """Compact, and wait until the old revisions are gone."""
        if self._cluster.profile.compactions:
            await self._compact_to(max(1, self._cluster.oracle.model.revision - self._dice.randrange(30)))

    async def _compact_to(self, revision: int) -> None:
        member = self._cluster.shuffled(self._dice)[0]
        request = CompactionRequest(revision=revision, physical=True)
        outcome = await self._client.do("compact", request, member)
        if outcome.body and self._removed_until[member.id] < revision:
            raise ViolationError("compaction", f"{member.name} answered before it had compacted {revision}")

    def _note_compaction(self, running: Running) -> None:
        self._removed_until[running.parts.member_id] = running.node.store.compactions.finished_revision

    async def _defragment(self) -> None:
        """Defragment a member. It may fail, because the member may stop or its disk may be full."""
        member = self._cluster.shuffled(self._dice)[0]
        request = DefragmentRequest().SerializeToString()
        await self._client.connection.call(
            member, "/etcdserverpb.Maintenance/Defragment", request, DEFRAGMENT_SECONDS
        )

    async def _compare(self) -> None:
        """Have all members hash the keys at the same revision, and compare the hashes."""
        newest = self._cluster.oracle.model.revision
        odd = (-newest,) if self._cluster.profile.negative_revisions else ()
        revision = self._dice.choice((0, newest, max(0, newest - self._dice.randrange(10)), *odd))
        for member in self._cluster.shuffled(self._dice):
            outcome = await self._client.connection.call(
                member,
                "/etcdserverpb.Maintenance/HashKV",
                HashKVRequest(revision=revision).SerializeToString(),
                self._dice.choice((HASH_SECONDS, HASH_SECONDS, self._dice.random() * HANG_UP_SECONDS)),
            )
            if outcome.decided and not outcome.refused and not outcome.error and revision >= 0:
                self._hashed(member.name, revision, HashKVResponse.FromString(outcome.body))

    def _hashed(self, member: str, revision: int, response: HashKVResponse) -> None:
        at = (revision or response.header.revision, response.compact_revision)
        known, first = self._hashes.setdefault(at, (response.hash, member))
        model = self._cluster.oracle.model
        may_be_of_compaction = 0 < response.compact_revision < at[0] <= model.compacted
        if (
            known != response.hash
            and may_be_of_compaction
            and not any(model.at(key, at[0]) for key in model.past)
        ):
            known, first = self._second_hashes.setdefault(at, (response.hash, member))
        if known != response.hash:
            raise ViolationError("hash-kv", f"{member} and {first} differ at revision {at[0]}")
