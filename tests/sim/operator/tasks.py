"""The operator's work and mistakes, and the accidents meanwhile.

Each task begins in a cluster with its full strength. It may leave hosts stopped, isolated or without their
volumes: the operator brings those back on the members' advice, or after a while (``rounds.py``).
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final, final

from kvorum.member.integrity.advice import UNCERTAIN_FORCE
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.sim.trace import ViolationError
from kvorum.storage.layout import IDENTITY_FILE
from kvorum.storage.mvcc.store import Store
from tests.sim.operator import backups
from tests.sim.operator.commands import member_add, member_remove, member_update
from tests.sim.operator.comparison import TOLERATED_SECONDS, Service
from tests.sim.operator.hosts import Hosts, initial_cluster, keys_in
from tests.sim.operator.writes import NOTICE_SECONDS, WriteChecker
from tests.sim.storms.member import StormMember

EXCHANGE_SECONDS: Final = 3.0
"""After so long, all members have seen each other's state."""
OBSERVED_SECONDS: Final = TOLERATED_SECONDS + 4.0
"""For so long, the operator leaves a situation as it is, so that a paired run can notice an outage."""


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

    def _majority(self) -> list[StormMember]:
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

    def _cut_power(self, host: StormMember, during: object) -> None:
        if host.process is not None and self._hosts.round is during and not self._cluster.is_over:
            self._hosts.changed_at = self._cluster.loop.now
            self._cluster.crashed(host, power=True)
            self._hosts.abandon_hidden_files(host)

    async def _each(self, members: list[StormMember], work: Callable[[StormMember], None]) -> None:
        """Change the files of some members, which stop together or one after the other."""
        if self._maybe():
            self._hosts.stop(*members)
        for host in members:
            self._hosts.stop(host)
            work(host)
            self._hosts.start(host)
            await self._hosts.pause()

    # --- directories ----------------------------------------------------------------------------------------

    def _copy(self, host: StormMember) -> None:
        self._hosts.round.copied.add(host.name)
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

        def put_back(host: StormMember) -> None:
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

    async def _roll_back(self, members: list[StormMember], *, peers_know: bool) -> None:
        hosts = self._hosts
        copies = {host: host.volume.copy() for host in members}
        if self._maybe() and (leader := self._cluster.leader()):  # so that a term is used twice
            self._cluster.crashed(leader, power=False)
            await asyncio.sleep(EXCHANGE_SECONDS)
        await self._writes.put(members[0])
        await asyncio.sleep(EXCHANGE_SECONDS)
        hosts.stop(*(members if peers_know else hosts.members))
        hosts.round.is_forked = not peers_know
        if peers_know and self._cluster.profile.etcd_members:
            has_witness = any(host.config.auto_repair for host in hosts.members if host not in members)
            unaware = [host for host in members if not (has_witness and host.config.auto_repair)]
            hosts.round.has_witness = has_witness
            hosts.round.is_rollback_hidden = 2 * len(unaware) > len(hosts.members)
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

    async def mount_over(self) -> None:
        """Reboot one host after the other without its volume, and later mount all volumes at once."""
        hosts = self._hosts
        for host in hosts.some(len(hosts.members)):
            hosts.stop(host)
            hosts.unmount(host)
            hosts.start(host)
            await asyncio.sleep(TOLERATED_SECONDS)
            if await self._writes.read(host) is None:  # so the operator notices the missing volume
                hosts.stop(host)
                hosts.mount(host)
                hosts.start(host)
            await asyncio.sleep(EXCHANGE_SECONDS)
        await self._writes.put(hosts.members[0])
        for host in list(hosts.volumes):
            hosts.mount(host)

    async def fill_disk(self) -> None:
        """Fill the disks of any number of members for a while, during which they may restart."""
        hosts, members = self._hosts, self._hosts.some()
        await self._accident()
        for host in members:
            hosts.note(f"the disk of {host.name} is full")
            host.machine.keep_full(True)
            if self._maybe():
                hosts.stop(host)
                hosts.start(host)
        await asyncio.sleep(OBSERVED_SECONDS)
        for host in members:
            hosts.note(f"operator: makes room on {host.name}")
            host.machine.keep_full(False)

    def _new_clone(self, *, has_own_address: bool) -> StormMember:
        hosts, (original,) = self._hosts, self._hosts.some(1)
        clone = self._cluster.new_twin(original, has_own_address=has_own_address)
        clone.config = replace(clone.config, initial_cluster_token=original.config.initial_cluster_token)
        hosts.clones.append(clone)
        hosts.note(
            f"operator: {clone.name} is a clone of {original.name} at {clone.config.advertise_peer_urls[0]}"
        )
        clone.volume.mount(original.volume.copy())
        return clone

    async def clone(self) -> None:
        """Boot a copy of a member at another address, sometimes after a recovery drill in isolation."""
        hosts, clone = self._hosts, self._new_clone(has_own_address=self._maybe())
        if self._maybe():
            self._copy(clone)
        if self._maybe():
            hosts.isolate(clone)
            hosts.separate[clone] = hosts.keys_of(clone)
            hosts.start(clone, is_forced=True)
            await asyncio.sleep(NOTICE_SECONDS)
            await self._writes.put(clone)
        hosts.stop(clone)
        hosts.bring_back(clone)
        await hosts.pause()
        await self._accident()
        await asyncio.sleep(NOTICE_SECONDS + 2)
        if clone.running and clone.running.node.position.leader and clone not in hosts.separate:
            hosts.round.superseded |= {clone.id} & {host.id for host in hosts.stopped}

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
        # Under the same IDs, a restored member of etcd follows another one that is not restored yet.
        has_same_ids = token == hosts.members[0].config.initial_cluster_token
        hosts.round.is_rollback_hidden = has_same_ids and self._cluster.profile.etcd_members > 1
        hosts.round.is_forked = bool(
            hosts.round.lost
        )  # that host may join the new cluster before its restore

        def restore(host: StormMember) -> None:
            host.config = replace(host.config, initial_cluster_token=token)
            with hosts.changing(host, f"is restored with the token {token}"):
                writes.overwritten.update(hosts.keys_of(host) - writes.restored)
                backups.restore(host, backup)

        await self._each(hosts.some(len(hosts.members)), restore)
        writes.overwritten.clear()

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
        if not all(member.config.auto_repair for member in hosts.members):  # only those have a scrubber here
            return
        if host.running is not None and host.self_repair is not None:
            host.running.process.create_task(host.self_repair.scrub())
        for _ in range(1000):
            await asyncio.sleep(0.01)
            if host.volume.exists(path) and b'"parts": ["' in host.volume.content(path):
                break
        else:
            raise ViolationError("wrong-data", f"no scrub outvotes {host.name}")
        hosts.stop(host)
        host.volume.flip_in_records(host.machine.dice, "scrub")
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
        await member_remove(hosts, host)
        await hosts.pause()
        hosts.wipe(host)
        if self._dice.random() < 0.7:
            await member_add(hosts, host)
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
        new.config = replace(new.config, initial_cluster_token=old.config.initial_cluster_token)
        hosts.update_flags()
        hosts.start(new)

    async def force(self) -> None:
        """Force any member without advice, while the others are stopped, out of reach or partly lost."""
        hosts, (host, *others) = self._hosts, self._hosts.some(len(self._hosts.members))
        await self._accident(may_harm=False)
        hosts.round.is_forked = True
        if self._maybe():
            hosts.stop(host)
            await hosts.pause()  # so it may lack writes
            profile = self._cluster.profile
            if profile.paired and not profile.idle:  # in both runs, however long an election takes
                await asyncio.sleep(NOTICE_SECONDS)
            hosts.stop(*others)
            if self._maybe():  # a real loss, in which the operator picks the worse of two survivors
                for lost in others[1:]:
                    hosts.wipe(lost)
        elif self._dice.random() < 0.8:
            hosts.isolate(host)
        hosts.force(host)
        await hosts.pause()

    async def lose_site(self) -> None:
        """Force the last member. The others have stopped or are cut off, and return in any order."""
        hosts, (survivor, *site) = self._hosts, self._hosts.some(len(self._hosts.members))
        hosts.round.is_forked = True
        if self._maybe():  # so that the survivor or an old member has a shorter log
            behind, other = hosts.some(2)
            hosts.stop(behind)
            await asyncio.sleep(EXCHANGE_SECONDS)
            await self._put_in_step(other)
        hosts.isolate(survivor)
        hosts.stop(*self._dice.choice((site, site, site[:1], [], [])))
        for _ in range(self._dice.choice((1, 1, 2))):
            hosts.force(survivor)
            await asyncio.sleep(NOTICE_SECONDS)
            await self._put_in_step(survivor)
            if self._maybe():  # after an ordinary start, the flag takes effect again
                hosts.stop(survivor)
                hosts.start(survivor)
                await asyncio.sleep(EXCHANGE_SECONDS)
        if self._dice.random() < 0.3:  # the site has its power back before its network
            hosts.start(*site)
            await asyncio.sleep(NOTICE_SECONDS)
        are_together = self._maybe()
        for host in self._dice.sample(site, len(site)):
            hosts.bring_back(host)
            if not are_together:
                await hosts.pause()

    async def _put_in_step(self, host: StormMember) -> None:
        """Write a key. That takes equally long in both runs of a pair."""
        await asyncio.gather(self._writes.put(host), asyncio.sleep(self._cluster.profile.patience_seconds))

    # --- addresses ------------------------------------------------------------------------------------------

    async def change_address(self) -> None:
        """Move a member or its copy to a new address, with ``member update`` before or after its start."""
        hosts, (host,) = self._hosts, self._hosts.some(1)
        hosts.stop(host)
        hosts.give_new_address(host)
        if self._maybe():
            self._copy(host)
        await asyncio.sleep(NOTICE_SECONDS)
        if self._maybe():
            hosts.start(host)
            await asyncio.sleep(OBSERVED_SECONDS)
        await member_update(hosts, host)
        hosts.start(host)

    async def change_all_addresses(self) -> None:
        """Give all hosts new addresses. ``member update`` then finds no leader, so force the last one."""
        hosts = self._hosts
        survivor = self._cluster.leader() or hosts.members[0]
        hosts.stop(*hosts.members)
        for host in hosts.members:
            hosts.give_new_address(host)
        hosts.start(*hosts.members)
        await asyncio.sleep(NOTICE_SECONDS)
        hosts.round.is_forked = True
        hosts.force(survivor)
        await asyncio.sleep(OBSERVED_SECONDS)
        await member_update(hosts, survivor)
        joined = [survivor]
        for host in (member for member in hosts.members if member is not survivor):
            if await self._writes.read(host) is None:
                hosts.wipe(host)
                await member_add(hosts, host)
                host.config = replace(host.config, initial_cluster=initial_cluster([*joined, host]))
                hosts.start(host)
            joined.append(host)
            await asyncio.sleep(NOTICE_SECONDS)
        hosts.update_flags()

    # --- second clusters ------------------------------------------------------------------------------------

    async def _run_second_cluster(
        self, host: StormMember, *, is_forced: bool, is_dialed: bool = False
    ) -> None:
        """Run a host as a cluster of its own, and write to it. Only members that dial it may stop."""
        hosts = self._hosts
        others = {member: member.running for member in hosts.members if member is not host}
        hosts.separate.setdefault(host, hosts.keys_of(host))
        hosts.start(host, is_forced=is_forced)
        await asyncio.sleep(OBSERVED_SECONDS)
        await self._writes.put(host)
        await asyncio.sleep(EXCHANGE_SECONDS)
        # Members of etcd accept any peer with their cluster's ID.
        if all(member.config.auto_repair for member in hosts.members):
            if await self._writes.sample(host) is Service.FOREIGN:
                raise ViolationError("foreign-data", f"{host.name} has become part of the first cluster")
            for member, running in others.items():
                if member.running is not running and not is_dialed:
                    raise ViolationError("quorum-stopped", f"{member.name} has stopped beside {host.name}")
        hosts.stop(host)

    async def force_a_copy(self) -> None:
        """Make a test cluster with real data: force a copy under a new name, address and token."""
        clone = self._new_clone(has_own_address=True)
        if self._maybe():
            self._copy(clone)
        if self._maybe():
            self._hosts.stop(*(host for host in self._hosts.members if host.name == clone.config.name))
            await asyncio.sleep(NOTICE_SECONDS)
        clone.config = replace(clone.config, name="test", initial_cluster_token=clone.name)
        clone.config = replace(clone.config, initial_cluster=initial_cluster([clone]))
        await self._run_second_cluster(clone, is_forced=True)

    async def drill(self) -> None:
        """Force a copy on an isolated host, and boot it once on the network before the real files return."""
        hosts, (host,) = self._hosts, self._hosts.some(1)
        hosts.stop(host)
        hosts.isolate(host)
        real = host.volume.copy()
        host.volume.restore(real, leaves_trace=True)
        await self._run_second_cluster(host, is_forced=True)
        if UNCERTAIN_FORCE in host.start_error:  # it is a copy of a forced survivor, so follow the advice
            hosts.note(f"operator: deletes the file identity of {host.name}")
            host.volume.unlink(str(host.config.member_path / IDENTITY_FILE))
            await self._run_second_cluster(host, is_forced=True)
        hosts.bring_back(host)
        await self._run_second_cluster(host, is_forced=False, is_dialed=True)
        del hosts.separate[host]
        hosts.note(f"operator: {host.name} gets its real files back")
        host.volume.restore(real, leaves_trace=False)
        hosts.stop(*hosts.members)  # the copy has stopped the others, and a restart must be all they need
        hosts.start(*hosts.members)

    async def reuse_host(self) -> None:
        """Remove a member, and run a new cluster at its address, which the others' flags still list."""
        hosts, (host,) = self._hosts, self._hosts.some(1)
        await member_remove(hosts, host)
        hosts.wipe(host)
        config, name = host.config, self._dice.choice(("solo", host.name))
        host.config = replace(config, name=name, initial_cluster_state="new")
        host.config = replace(host.config, initial_cluster=initial_cluster([host]))
        await self._run_second_cluster(host, is_forced=False)
        hosts.wipe(host)
        del hosts.separate[host]
        host.config = config
        await member_add(hosts, host)
        hosts.start(host)
