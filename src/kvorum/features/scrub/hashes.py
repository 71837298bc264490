"""The steps that the scrub and etcd's corruption checks share when they compare the members' hashes.

1. ``HashRequests`` asks all other members for a hash at one revision. Two hashes are comparable only if both
   members have compacted at the same revision, so the requests can run while this member hashes.
2. ``without_wrong_hashes`` leaves out the releases of etcd whose different hash proves nothing.
3. ``Vote`` finds the majority. Without one, a difference does not show which side is wrong.

The consequences differ, and so does the reason to try again. A scrub (``comparison.py``) judges only its own
member, and needs only a majority. A corruption check (``corruption.py``) judges all members, as etcd does.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from typing import Final, final

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.forward import PeerHttpClient
from kvorum.server.maintenance.peer_hashes import NoHash, PeerHash
from kvorum.server.versions.cluster_version import Version, ask_versions, parse_version
from kvorum.telemetry.logging import Logger, hex_id

_WRONG_HASHES: Final = (Version(3, 5, 5), Version(3, 5, 10))
"""From the first release to before the second, etcd stores a wrong hash if a restart interrupts a compaction
(etcd issue 15919)."""


@final
class HashRequests[T]:
    """One request to each of the other members. ``close`` cancels those that still wait."""

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[T], MemberInfo] = {}

    def send(
        self, members: Iterable[MemberInfo], ask: Callable[[MemberInfo], Coroutine[object, object, T]]
    ) -> None:
        """Replace the earlier requests, so that all responses are for the same revision."""
        self.close()
        self._tasks = {asyncio.create_task(ask(member)): member for member in members}

    async def responses(self, timeout_seconds: float | None = None) -> list[T | NoHash]:
        """Return the responses in the order of the members."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=timeout_seconds)
        late = "it has not responded in time"
        return [task.result() if task.done() else NoHash(one, late) for task, one in self._tasks.items()]

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()


async def without_wrong_hashes(
    own_hash: int, peers: Sequence[PeerHash], client: PeerHttpClient, log: Logger
) -> list[PeerHash]:
    """Leave out members whose hash differs and whose release may report a wrong one, or is unknown."""
    different = [peer.member for peer in peers if peer.hash != own_hash]
    versions = await ask_versions(different, client, log)
    first, fixed = _WRONG_HASHES
    left_out = []
    for member_id, said in versions.items():
        try:
            is_reliable = said is not None and not first <= parse_version(said.server) < fixed
        except ValueError:
            is_reliable = False
        if not is_reliable:
            left_out.append(member_id)
            log.warn(
                "ignored a different compaction hash: this release of etcd may report a wrong one",
                {"peer-id": hex_id(member_id), "version": said and said.server},
            )
    return [peer for peer in peers if peer.member.id not in left_out]


@final
class Vote[T]:
    """Groups the members that could be compared by their data, in the order of ``data``.

    A majority is more than half of all ``voters``, including those that are missing from ``data``. So at most
    one group is a majority, and a member that does not respond never helps to accuse another.
    """

    def __init__(self, data: Mapping[int, T], voters: Collection[int]) -> None:
        self.groups: Final[dict[T, list[int]]] = {}
        for member_id, value in data.items():
            self.groups.setdefault(value, []).append(member_id)
        self.majority: list[int] = []
        """The members of the group that is a majority, including those without a vote."""
        for members in self.groups.values():
            if sum(one in voters for one in members) > len(voters) // 2:
                self.majority = members
