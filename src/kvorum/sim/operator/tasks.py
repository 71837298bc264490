"""The operator's work and mistakes, and the accidents meanwhile.

Each task begins in a cluster with its full strength. It may leave hosts stopped, isolated or without their
volumes: the operator brings those back on the members' advice, or after a while (``rounds.py``).
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, final

from kvorum.cluster.reconfigure import Reconfigure
from kvorum.errors import EtcdError
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.sim.member import SimulatedMember
from kvorum.sim.operator import backups
from kvorum.sim.operator.hosts import Hosts, keys_in
from kvorum.sim.operator.writes import NOTICE_SECONDS, WriteChecker
from kvorum.sim.trace import ViolationError
from kvorum.storage.mvcc.store import Store

EXCHANGE_SECONDS: Final = 3.0
"""After so long, all members have seen each other's state."""
_COMMAND_SECONDS: Final = 3.0


async def change_members(hosts: Hosts, change: Callable[[Reconfigure], Coroutine[Any, Any, object]]) -> None:
    """Send a membership change to the leader, if there is one. It may fail."""
    if (leader := hosts.cluster.leader()) is not None:
        running = leader.require()
        task = running.process.create_task(_try(change, running.node.reconfigure))
        until = hosts.cluster.loop.now + _COMMAND_SECONDS
        while not task.done() and hosts.cluster.loop.now < until:  # noqa: ASYNC110 - the process may die
            await asyncio.sleep(0.1)


async def _try(change: Callable[[Reconfigure], Coroutine[Any, Any, object]], members: Reconfigure) -> None:
    with suppress(EtcdError):
        await change(members)


@final
class OperatorTasks:
    """Has one method for each name in ``OPERATOR_TASKS``."""

    def __init__(self, hosts: Hosts, writes: WriteChecker) -> None:
        self._hosts: Final = hosts
        self._cluster: Final = hosts.cluster
        self._dice: Final = hosts.dice
        self._writes: Final = writes

    def _maybe(self) -> bool:
        return self._dice.random() < 0.5

    def _majority(self) -> list[SimulatedMember]:
        return self._hosts.some(len(self._hosts.members) // 2 + 1)

    async def _accident(self, *, may_harm: bool = True) -> None:
        """Let one member fall behind, lose its power in a while, or lose its data."""
        hosts, (host,) = self._hosts, self._hosts.some(1)
        if self._dice.random() >= self._cluster.profile.accidents:
            return
        match self._dice.choice(("stop", "isolate", "crash", *(("wipe", "damage") if may_harm else ()))):
            case "stop":
                hosts.stop(host)
            case "isolate":
                hosts.isolate(host)
            case "crash":
                self._cluster.loop.call_later(self._dice.uniform(0, 8), self._cut_power, host, hosts.round)
            case "wipe":
                hosts.wipe(host)
                hosts.start(host)
            case "damage":
                hosts.stop(host)
                with hosts.changing(host, "loses its log"):
                    hosts.round.lost.add(host.name)
                    hosts.round.damaged.add(host.name)
                    host.volume.wipe(str(host.config.wal_path))
                hosts.start(host)
        await hosts.pause()

    def _cut_power(self, host: SimulatedMember, during: object) -> None:
        if host.process is not None and self._hosts.round is during and not self._cluster.is_over:
            self._hosts.changed_at = self._cluster.loop.now
            self._cluster.crashed(host, power=True)

    async def _each(self, members: list[SimulatedMember], work: Callable[[SimulatedMember], None]) -> None:
        """Change the files of some members, which stop together or one after the other."""
        if self._maybe():
            self._hosts.stop(*members)
        for host in members:
            self._hosts.stop(host)
            work(host)
            self._hosts.start(host)
            await self._hosts.pause()

    # --- directories ----------------------------------------------------------------------------------------

    def _copy(self, host: SimulatedMember) -> None:
        with self._hosts.changing(host, "is copied to a new disk"):
            host.volume.restore(host.volume.copy(), leaves_trace=True)

    async def move(self) -> None:
        """Move any number of members to new disks."""
        await self._accident()
        await self._each(self._hosts.some(), self._copy)

    async def old_copy(self) -> None:
        """Give any number of members an earlier copy of their files."""
        hosts = self._hosts
        copies = {host: host.volume.copy() for host in hosts.some()}
        await hosts.pause()
        await self._accident(may_harm=False)

        def put_back(host: SimulatedMember) -> None:
            hosts.round.lost.add(host.name)
            with hosts.changing(host, "gets an old copy of its files"):
                host.volume.restore(copies[host], leaves_trace=True)

        await self._each(list(copies), put_back)

    async def roll_back(self) -> None:
        """Return any number of volumes to a snapshot, which leaves no trace. The others keep running."""
        await self._roll_back(self._hosts.some(), peers_know=True)

    async def roll_back_unseen(self) -> None:
        """Return a majority to a snapshot while the others are down. That may lose writes."""
        await self._roll_back(self._majority(), peers_know=False)

    async def _roll_back(self, members: list[SimulatedMember], *, peers_know: bool) -> None:
        hosts = self._hosts
        copies = {host: host.volume.copy() for host in members}
        if self._maybe() and (leader := self._cluster.leader()):  # so that a term is used twice
            self._cluster.crashed(leader, power=False)
            await asyncio.sleep(EXCHANGE_SECONDS)
        await self._writes.put(members[0])
        await asyncio.sleep(EXCHANGE_SECONDS)
        hosts.stop(*(members if peers_know else hosts.members))
        hosts.round.is_forked = not peers_know
        for host in members:
            hosts.round.lost.add(host.name)
            with hosts.changing(host, "is rolled back without a trace"):
                host.volume.restore(copies[host], leaves_trace=False)
        hosts.start(*members)

    async def mount_late(self) -> None:
        """Boot any number of members without their volumes, which may be new ones."""
        hosts, members = self._hosts, self._hosts.some()
        await self._accident(may_harm=False)
        hosts.stop(*members)
        hosts.round.is_forked = len(members) == len(hosts.members)  # they found an empty cluster
        is_moved = self._maybe()
        for host in members:
            if is_moved:
                self._copy(host)
            hosts.unmount(host)
        hosts.start(*members)

    async def never_mount(self) -> None:
        """Lose the volumes of one member or of a majority."""
        await self._accident(may_harm=False)
        await self._each(self._majority() if self._maybe() else self._hosts.some(1), self._hosts.wipe)

    async def clone(self) -> None:
        """Boot a copy of a member at another address, sometimes after a recovery drill in isolation."""
        hosts, (original,) = self._hosts, self._hosts.some(1)
        clone = self._cluster.new_twin(original, has_own_address=self._maybe())
        clone.config = replace(clone.config, initial_cluster_token=original.config.initial_cluster_token)
        hosts.clones.append(clone)
        hosts.note(
            f"operator: {clone.name} is a clone of {original.name} at {clone.config.advertise_peer_urls[0]}"
        )
        clone.volume.mount(original.volume.copy())
        if self._maybe():
            self._copy(clone)
        if self._maybe():
            hosts.isolate(clone)
            hosts.start(clone, is_forced=True)
            await asyncio.sleep(NOTICE_SECONDS)
            await self._writes.put(clone)
        hosts.stop(clone)
        hosts.bring_back(clone)
        await hosts.pause()
        await self._accident()
        await asyncio.sleep(NOTICE_SECONDS + 2)

    async def restore(self) -> None:
        """Restore a backup on all hosts, with the old or a new token."""
        hosts, writes, backup = self._hosts, self._writes, Path(self._cluster.directory, "backup")
        writes.restored = keys_in(backups.save(hosts.some(1)[0], backup))
        await writes.put(hosts.members[0])
        await hosts.pause()
        await self._accident()
        writes.unwanted.update(writes.acknowledged - writes.restored)
        token = hosts.members[0].config.initial_cluster_token + self._dice.choice(("", "", "+"))
        hosts.round.has_new_ids = True
        hosts.round.is_forked = bool(
            hosts.round.lost
        )  # that host may join the new cluster before its restore

        def restore(host: SimulatedMember) -> None:
            host.config = replace(host.config, initial_cluster_token=token)
            with hosts.changing(host, f"is restored with the token {token}"):
                backups.restore(host, backup)

        await self._each(hosts.some(len(hosts.members)), restore)

    async def lose_verdict(self) -> None:
        """Let a scrub outvote a member, and then damage the file with that verdict."""
        hosts = self._hosts
        host = next(one for one in hosts.members if one is not self._cluster.leader())
        path = str(host.config.member_path / "scrub")
        hosts.round.lost.add(host.name)
        hosts.stop(host)
        with hosts.changing(host, "gets a wrong key"):
            store = Store.open(str(host.config.database_path), clock=float)
            with store.write() as txn:
                txn.put(b"wrong", b"")
            store.close()
        hosts.start(host)
        await asyncio.sleep(2.0)
        if host.running is not None and host.self_repair is not None:
            host.running.process.create_task(host.self_repair.scrub())
        for _ in range(1000):
            await asyncio.sleep(0.01)
            if host.volume.exists(path) and b'"parts": ["' in host.volume.content(path):
                break
        else:
            raise ViolationError("wrong-data", f"no scrub outvotes {host.name}")
        hosts.stop(host)
        host.volume.flip_in_records(self._dice, "scrub")
        hosts.start(host)
        for _ in range(20):
            await asyncio.sleep(0.1)
            response = await self._writes.read(host, RangeRequest(key=b"wrong"))
            if response is not None and response.kvs:
                raise ViolationError("wrong-data", f"{host.name} serves the data for which it was outvoted")

    # --- members --------------------------------------------------------------------------------------------

    async def mistype(self) -> None:
        """Run a member briefly under an unknown name or that of another one, with or without its files."""
        hosts, (host, other) = self._hosts, self._hosts.some(2)
        await self._accident(may_harm=False)
        (hosts.wipe if self._maybe() else hosts.stop)(host)
        config, name = host.config, self._dice.choice(("typo", other.name))
        listed = config.initial_cluster.replace(f"{name}=", "other=").replace(f"{host.name}=", f"{name}=")
        host.config = replace(config, name=name, initial_cluster=listed)
        hosts.note(f"operator: calls {host.name} {name}")
        hosts.start(host)
        await hosts.pause()
        hosts.stop(host)
        host.config = config
        hosts.start(host)

    async def remove_and_add(self) -> None:
        """Replace a member as with etcd: ``member remove``, an empty directory, and often ``member add``."""
        hosts, (host,) = self._hosts, self._hosts.some(1)
        hosts.note(f"operator: removes {host.name}")
        await change_members(hosts, lambda members: members.remove_member(host.id))
        await hosts.pause()
        hosts.wipe(host)
        if self._dice.random() < 0.7:
            hosts.note(f"operator: adds {host.name}")
            urls = list(map(str, host.config.advertise_peer_urls))
            await change_members(hosts, lambda members: members.add_member(urls, is_learner=False))
            host.config = replace(host.config, initial_cluster_state="existing")
        await self._accident(may_harm=False)
        hosts.start(host)

    async def replace_host(self) -> None:
        """Lose a host for good, and start one with a new name and address."""
        hosts, (old,) = self._hosts, self._hosts.some(1)
        await self._accident(may_harm=False)
        hosts.wipe(old)
        hosts.members.remove(old)
        name = f"m{len(self._cluster.members) + 1}"
        new = self._cluster.add(name, [*(one.name for one in hosts.members), name], "new")
        hosts.members.append(new)
        listed, token = new.config.initial_cluster, old.config.initial_cluster_token
        for host in hosts.members:
            host.config = replace(host.config, initial_cluster=listed, initial_cluster_token=token)
        hosts.start(new)

    async def force(self) -> None:
        """Force any member without advice, while the others are only stopped or out of reach."""
        hosts, (host, *others) = self._hosts, self._hosts.some(len(self._hosts.members))
        await self._accident(may_harm=False)
        hosts.round.is_forked = True
        if self._maybe():
            hosts.stop(host)
            await hosts.pause()  # so it may lack writes
            hosts.stop(*others)
        elif self._dice.random() < 0.8:
            hosts.isolate(host)
        hosts.force(host)
        await hosts.pause()
