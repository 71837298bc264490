"""The order of a run with an operator: a founding and some tasks, each with a return to full strength."""

import asyncio
import random
from dataclasses import replace
from typing import Final, final

from kvorum.member.integrity.states import DataState
from kvorum.member.start.bootstrap import Bootstrap, Machine
from kvorum.sim.parts import silent_log
from kvorum.sim.platform.machine import SEGMENT_BYTES
from kvorum.sim.trace import ViolationError
from tests.sim.operator.cluster import OperatorCluster
from tests.sim.operator.commands import member_remove
from tests.sim.operator.comparison import Sample, ServiceRecord
from tests.sim.operator.hosts import Hosts, Round
from tests.sim.operator.remedies import Remedies
from tests.sim.operator.situation import HostSituation
from tests.sim.operator.tasks import EXCHANGE_SECONDS, OBSERVED_SECONDS, OperatorTasks
from tests.sim.operator.writes import WriteChecker
from tests.sim.storms.member import StormMember

RECOVERY_SECONDS: Final = 120.0
"""The time after a task within which all members must vote again. Several remedies may be needed."""
ABSENCE_SECONDS: Final = (1.0, 4.0, 8.0, 18.0)
"""After one of these times, the operator brings back a host although no member has asked for that."""


def _has_recovered(host: StormMember) -> bool:
    is_running = host.self_repair is not None and host.self_repair.shell.state is DataState.RUNNING
    return is_running and host.volume.hidden is None


@final
class Rounds:
    """One run with an operator."""

    def __init__(self, cluster: OperatorCluster, dice: random.Random) -> None:
        cluster.add_founders()
        self._cluster: Final = cluster
        self._hosts: Final = Hosts(cluster, dice)
        self._writes: Final = WriteChecker(self._hosts, random.Random(dice.random()))
        self._remedies: Final = Remedies(self._hosts, self._writes)

    async def run(self) -> None:
        """Do the tasks of the profile. Raises ViolationError."""
        cluster, hosts = self._cluster, self._hosts
        self._found()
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

    async def run_without_advice(self, outcome: ServiceRecord) -> None:
        """Do the first task as one half of a paired run, and record what the hosts serve."""
        cluster, hosts, writes = self._cluster, self._hosts, self._writes
        for host in hosts.dice.sample(hosts.members, cluster.profile.etcd_members):
            hosts.note(f"{host.name} behaves as etcd")
            host.config = replace(host.config, auto_join=False, auto_repair=False)
        self._found()
        await self._elect(hosts.members[0])
        cluster.spawn(writes.keep_writing())
        cluster.spawn(self._keep_sampling(outcome))
        hosts.note(f"operator: begins the task {cluster.profile.operator_tasks[0]}")
        await getattr(OperatorTasks(hosts, writes), cluster.profile.operator_tasks[0])()
        await asyncio.sleep(OBSERVED_SECONDS)
        were_away = [host for host in hosts.members if hosts.bring_back(host)]
        if were_away:
            await asyncio.sleep(OBSERVED_SECONDS)
        outcome.destroyed = len(writes.required.difference(*map(hosts.keys_of, hosts.members)))
        outcome.loses_by_chance, outcome.has_witness = hosts.round.is_rollback_hidden, hosts.round.has_witness
        outcome.next_choice = hosts.dice.random()

    async def _elect(self, host: StormMember) -> None:
        """Make a host the leader of a cluster that serves, so that both runs of a pair begin alike."""
        cluster = self._cluster
        while cluster.loop.now < RECOVERY_SECONDS:
            await asyncio.sleep(1.0)
            if await self._writes.check() and (leader := cluster.leader()):
                if leader is host:
                    await asyncio.sleep(EXCHANGE_SECONDS)
                    return
                running = leader.require()
                running.process.create_task(running.peers.leader_transfer.move_leader(host.id))
        raise ViolationError("full-strength", "the founders do not serve")

    async def _keep_sampling(self, outcome: ServiceRecord) -> None:
        hosts = self._hosts
        first_ids = {host: host.id for host in hosts.members}
        while True:
            hosts.check_mounted_volumes()
            outcome.seconds.append({})
            for host in (*hosts.members, *hosts.clones):
                if host not in hosts.stopped:
                    self._cluster.spawn(self._sample(host, first_ids.get(host, 0), outcome.seconds[-1]))
            await asyncio.sleep(1.0)

    async def _sample(self, host: StormMember, first_id: int, samples: dict[str, Sample]) -> None:
        situation = HostSituation(self._hosts, host, first_id)
        samples[host.name] = situation.sample(await self._writes.sample(host))

    def _found(self) -> None:
        if self._cluster.profile.founded_as_etcd or self._cluster.profile.etcd_members:
            for host in self._hosts.members:
                self._found_as_etcd(host)
        self._hosts.start(*self._hosts.members)

    def _found_as_etcd(self, host: StormMember) -> None:
        disk, dice = host.machine.disk, host.machine.dice
        machine = Machine(disk, SEGMENT_BYTES, dice.randrange, lambda raft: raft, host.machine.database.sync)
        Bootstrap(host.config, silent_log(), clock=self._cluster.loop.time, machine=machine).open(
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
        if gone := [host for host in hosts.stopped if host.id in extra]:
            await member_remove(hosts, gone[0])
        return bool(extra)

    def _check_ids(self, before: dict[StormMember, int]) -> None:
        done = self._hosts.round
        if self._hosts.is_healthy and not done.has_new_ids:
            for host, member_id in before.items():
                lacks_data = host.name in done.lost | done.unmounted or member_id in done.superseded
                if host.id != member_id and not lacks_data:
                    raise ViolationError(
                        "keeps-id", f"{host.name} has a new ID, although it had all its data"
                    )
