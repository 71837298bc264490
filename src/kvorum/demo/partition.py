"""The network partition of the demo, and what becomes of a write that is sent to the minority."""

import asyncio
import itertools
from typing import Final, final

from kvorum.client import EtcdError
from kvorum.demo.members import DemoCluster, DemoMember

_POLL_SECONDS: Final = 0.2


@final
class LeaderPartition:
    """Cuts the leader off, sends it a write, and looks for that write when the partition has healed."""

    def __init__(self, cluster: DemoCluster, tasks: asyncio.TaskGroup) -> None:
        self._cluster: Final = cluster
        self._tasks: Final = tasks
        self._numbers: Final = itertools.count(1)
        self._following: asyncio.Task[None] | None = None
        self.report: list[str] = []
        """The table's lines about the latest partition."""

    def toggle(self) -> None:
        """Cut the leader off, or heal the partition if there is one."""
        if self._cluster.cut_off:
            self._cluster.heal()
        elif member := self._cluster.cut_off_leader():
            if self._following:
                self._following.cancel()
            key = f"minority/{next(self._numbers)}"
            self._following = self._tasks.create_task(self._follow(member, key))

    async def _follow(self, member: DemoMember, key: str) -> None:
        """Report only what was observed, because a partition that heals early lets the write commit."""
        put = f"Put {key} on {member.name}"
        self.report = [f"{put}: waiting for a majority to store it"]
        try:
            await member.client.put(key, "sent during the partition")
            self.report = [f"{put}: acknowledged, because it reached a majority in time"]
            return
        except EtcdError as error:
            is_alone = member is self._cluster.cut_off and not member.needs_login
            reason = f"{member.name} alone is not a majority" if is_alone else error
            self.report = [f"{put}: FAILED, {reason}"]
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            if member is not self._cluster.cut_off and (outcome := await _outcome(member, key)):
                self.report.append(f"{member.name} has caught up, and {key} {outcome}.")
                return


async def _outcome(member: DemoMember, key: str) -> str:
    """Return what became of a write, or an empty string if the member cannot tell yet."""
    try:
        # Once a later entry of the log is applied, the earlier one is either committed or overwritten.
        await member.client.put("minority/healed", key)
        return "was committed after all" if await member.client.get(key) else "was discarded"
    except EtcdError:
        return ""
