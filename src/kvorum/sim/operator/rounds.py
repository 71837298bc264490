"""The order of a run with an operator: a founding and some tasks, each with a return to full strength."""

import asyncio
import random
from typing import Final, final

from kvorum.member.self_repair.states import RepairState
from kvorum.member.start.bootstrap import Bootstrap, Machine
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.sim.operator.hosts import Hosts, Round
from kvorum.sim.operator.remedies import Remedies
from kvorum.sim.operator.tasks import OperatorTasks, change_members
from kvorum.sim.operator.writes import WriteChecker
from kvorum.sim.parts import silent_log
from kvorum.sim.platform.machine import SEGMENT_BYTES
from kvorum.sim.trace import ViolationError

RECOVERY_SECONDS: Final = 120.0
"""The time after a task within which all members must vote again. Several remedies may be needed."""
ABSENCE_SECONDS: Final = (1.0, 4.0, 8.0, 18.0)
"""After one of these times, the operator brings back a host although no member has asked for that."""


def _has_recovered(host: SimulatedMember) -> bool:
    is_running = host.self_repair is not None and host.self_repair.shell.state is RepairState.RUNNING
    return is_running and not host.volume.is_mounted_over


@final
class Rounds:
    """One run with an operator."""

    def __init__(self, cluster: SimulatedCluster, dice: random.Random) -> None:
        cluster.add_founders()
        self._cluster: Final = cluster
        self._hosts: Final = Hosts(cluster, dice)
        self._writes: Final = WriteChecker(self._hosts, random.Random(dice.random()))
        self._remedies: Final = Remedies(self._hosts, self._writes)

    async def run(self) -> None:
        """Do the tasks of the profile. Raises ViolationError."""
        cluster, hosts = self._cluster, self._hosts
        if cluster.profile.founded_as_etcd:
            for host in hosts.members:
                self._found_as_etcd(host)
        hosts.start(*hosts.members)
        cluster.spawn(self._writes.keep_writing())
        cluster.spawn(self._writes.keep_comparing())
        await self._recover()
        for name in cluster.profile.operator_tasks:
            hosts.note(f"operator: begins the task {name}")
            hosts.round, ids = Round(), {host: host.id for host in hosts.members}
            await getattr(OperatorTasks(hosts, self._writes), name)()
            await self._recover()
            self._check_ids(ids)
        cluster.trace.note(f"done: {len(self._writes.required)} writes are kept")

    def _found_as_etcd(self, host: SimulatedMember) -> None:
        disk, dice = host.machine.disk, self._hosts.dice
        machine = Machine(disk, SEGMENT_BYTES, dice.randrange, lambda raft: raft, host.machine.database.sync)
        Bootstrap(host.config, silent_log(), clock=self._cluster.loop.time, machine=machine).begin(
            None
        ).close()

    async def _recover(self) -> None:
        hosts, loop = self._hosts, self._cluster.loop
        until = loop.now + RECOVERY_SECONDS
        due = {host: loop.now + hosts.dice.choice(ABSENCE_SECONDS) for host in hosts.members}
        while loop.now < until:
            await asyncio.sleep(0.5)
            self._remedies.follow()
            for host in hosts.members:
                if loop.now >= due[host]:
                    hosts.bring_back(host)
            if self._all_vote():
                hosts.stop(*hosts.clones)
                if not await self._remove_lost_host() and await self._writes.check() and self._all_vote():
                    self._cluster.network.cuts.clear()
                    hosts.note("the cluster has its full strength")
                    return
        states = "; ".join(f"{one.name} {one.describe()}" for one in hosts.members)
        raise ViolationError("full-strength" if hosts.is_healthy else "advice-helps", states)

    def _all_vote(self) -> bool:
        hosts = self._hosts
        runs = [one.running for one in hosts.members if one.running and _has_recovered(one)]
        if hosts.volumes or len(runs) < len(hosts.members) or len({one.node.cluster.id for one in runs}) > 1:
            return False
        return all(
            not (running.unfinished_work() or running.node.damage.cause)
            and running.node.position.leader
            and {one.id for one in running.node.cluster.voters()} >= {one.id for one in hosts.members}
            for running in runs
        )

    async def _remove_lost_host(self) -> bool:
        """Remove the member of a host that another one has replaced. Returns whether any other is listed."""
        hosts = self._hosts
        extra = hosts.members[0].require().node.cluster.members.keys() - {one.id for one in hosts.members}
        gone = extra & {one.id for one in hosts.stopped}
        if gone:
            await change_members(hosts, lambda members: members.remove_member(min(gone)))
        return bool(extra)

    def _check_ids(self, before: dict[SimulatedMember, int]) -> None:
        done = self._hosts.round
        if self._hosts.is_healthy and not done.has_new_ids:
            for host, member_id in before.items():
                if host.id != member_id and host.name not in done.lost | done.unmounted:
                    raise ViolationError(
                        "keeps-id", f"{host.name} has a new ID, although it had all its data"
                    )
