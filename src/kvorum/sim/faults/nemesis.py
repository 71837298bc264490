"""The faults of members, disks, clocks and links during the storm.

Each fault is a method that acts now and, unless the fault is permanent, schedules its end. Faults may
overlap, and a majority may be down for a while. After the storm everything is repaired.
"""

import errno
import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from kvorum.sim.faults.membership import MembershipFaults
from kvorum.sim.member import SimulatedMember
lazy from kvorum.sim.cluster import SimulatedCluster


class Nemesis:
    """Injects faults into members, disks, clocks and links, at random times."""

    membership_type = MembershipFaults

    def __init__(self, cluster: SimulatedCluster, dice: random.Random) -> None:
        self._cluster = cluster
        self._dice: Final = dice
        self._membership_faults: Final = self.membership_type(cluster, dice)
        self._faults: Final[dict[str, Callable[[], None]]] = {
            "kill": partial(self._at_member, self._kill),
            "stop": partial(self._at_member, self._stop),
            "power_cut": partial(self._at_member, self._power_cut),
            "blackout": self._blackout,
            "pause": partial(self._at_member, self._pause),
            "isolate": partial(self._at_member, self._isolate),
            "split": self._split,
            "one_way": self._one_way,
            "bridge": self._bridge,
            "loss": self._loss,
            "delay": self._delay,
            "reorder": self._reorder,
            "breaks": self._breaks,
            "stall": partial(self._at_member, self._stall),
            "outage": partial(self._at_member, self._outage),
            "overwrite": self._overwrite,
            "slow_disk": partial(self._at_member, self._slow_disk),
            "sync_error": partial(self._at_member, self._sync_error),
            "disk_full": partial(self._at_member, self._disk_full),
            "commit_error": partial(self._at_member, self._commit_error),
            "cut_between_calls": partial(self._at_member, self._cut_between_calls),
            "install_error": partial(self._at_member, self._install_error),
            "transfer": self._transfer,
            "add": self._membership_faults.add,
            "remove": self._membership_faults.remove,
            "joint": self._membership_faults.change_jointly,
            "update": self._membership_faults.update,
        }
        self._over = False

    def start(self) -> None:
        self._schedule()

    def _schedule(self) -> None:
        cluster = self._cluster
        if cluster.profile.faults and not self._over:
            cluster.loop.call_later(
                self._dice.expovariate(1 / cluster.profile.fault_seconds), self._cause_fault
            )

    def _cause_fault(self) -> None:
        if self._over:
            return
        self._cause(self._dice.choice(self._cluster.profile.faults))
        self._schedule()

    def _cause(self, name: str) -> None:
        self._faults[name]()

    def end(self) -> None:
        self._over = True
        self._cluster.trace.fault("the storm is over")
        self._heal()

    def _heal(self) -> None:
        cluster = self._cluster
        network = cluster.network
        network.cuts.clear()
        network.loss = network.duplication = 0.0
        network.delay_seconds = cluster.profile.delay_seconds
        network.in_order = True
        cluster.wires.breaks = 0.0
        for member in cluster.members:
            machine = member.machine
            machine.stalled_until = 0.0
            machine.sync_seconds = cluster.profile.sync_seconds
            machine.fail_next_sync = machine.fail_next_install = machine.stop_at_save = False
            machine.fail_next_commit = False
            machine.disk.fail_at = machine.database.fail_at = -1
            machine.disk.capacity_bytes = 1 << 40
            if member.process is not None and member.process.paused:
                member.process.resume()
            self._restart(member)

    def _after(self, seconds: float, end: Callable[[], None]) -> None:
        def unless_over() -> None:
            if not self._over:
                end()

        self._cluster.loop.call_later(seconds, unless_over)

    def _duration(self) -> float:
        usual = self._dice.choice((0.2, 1.0, 3.0)) * self._dice.expovariate(1.0)
        return usual * self._cluster.profile.fault_lasts

    def _random_member(self) -> SimulatedMember | None:
        """Return a running member, or None. The leader is more likely than the others."""
        cluster = self._cluster
        leader = cluster.leader()
        if leader is not None and self._dice.random() < cluster.profile.leader_share:
            return leader
        return self._dice.choice(cluster.up) if cluster.up else None

    def _at_member(self, fault: Callable[[SimulatedMember], None]) -> None:
        if (member := self._random_member()) is not None:
            fault(member)

    # --- members --------------------------------------------------------------------------------------------

    def restart_later(self, member: SimulatedMember) -> None:
        """Restart a member after a while, or soon if the storm is over."""
        if self._over:
            self._cluster.loop.call_later(0.05, self._restart, member)
        else:
            self._after(0.05 + self._duration(), lambda: self._restart(member))

    def _restart(self, member: SimulatedMember) -> None:
        if member.process is None and member.starts and not member.removed and not self._cluster.is_over:
            member.start()

    def _kill(self, member: SimulatedMember) -> None:
        self._cluster.crashed(member, power=False)

    def _stop(self, member: SimulatedMember) -> None:
        """Ask a member to stop, now or when it next saves a snapshot."""
        if member.require().process.paused:
            return
        if self._dice.random() < 0.5:
            self._cluster.trace.fault(f"{member.name} is to stop when it saves a snapshot")
            member.machine.stop_at_save = True
        else:
            member.stop()

    def _power_cut(self, member: SimulatedMember) -> None:
        self._cluster.crashed(member, power=True)

    def _blackout(self) -> None:
        for member in [one for one in self._cluster.members if one.process is not None]:
            self._cluster.crashed(member, power=True)

    def _pause(self, member: SimulatedMember) -> None:
        if member.require().process.paused:
            return
        process = member.require().process
        process.paused = True
        seconds = self._duration()
        self._cluster.trace.fault(f"{member.name} is paused for {seconds:.3f}")

        def resume() -> None:
            if process.alive and process.paused:
                self._cluster.trace.note(f"{member.name} goes on")
                process.resume()

        self._after(seconds, resume)

    def _transfer(self) -> None:
        leader = self._cluster.leader()
        target = self._random_member()
        if leader is None or target is None or leader is target or leader.require().process.paused:
            return
        self._cluster.trace.fault(f"{leader.name} is to hand over to {target.name}")
        running = leader.require()

        def hand_over() -> None:
            running.parts.raft.transfer_leadership(target.id)
            running.node.ready.schedule_round()

        running.process.run(lambda: running.node.ready.run_or_stop_member(hand_over))

    # --- links --------------------------------------------------------------------------------------------

    def _cut(self, links: set[tuple[int, int]], what: str, seconds: float = 0.0) -> None:
        """Cut links, for ``seconds`` or for a random time."""
        network, trace = self._cluster.network, self._cluster.trace
        links = links - network.cuts
        network.cuts |= links
        trace.fault(what)

        def heal() -> None:
            network.cuts -= links
            trace.fault(f"healed: {what}")

        self._after(seconds or 0.1 + 2 * self._duration(), heal)

    def _isolate(self, member: SimulatedMember) -> None:
        others = [other for other in self._cluster.members if other is not member]
        self._cut(_links_between([member], others), f"{member.name} is cut off")

    def _split(self) -> None:
        members = list(self._cluster.members)
        self._dice.shuffle(members)
        at = self._dice.randrange(len(members) + 1)
        here, there = members[:at], members[at:]
        links = _links_between(here, there)
        self._cut(links, f"split: {names_of(here)} | {names_of(there)}")

    def _one_way(self) -> None:
        a, b = self._dice.choice(self._cluster.members), self._dice.choice(self._cluster.members)
        if a is not b:
            self._cut({(a.address, b.address)}, f"nothing gets from {a.name} to {b.name}")

    def _bridge(self) -> None:
        """Split the members into two halves that only one member can reach."""
        members = list(self._cluster.members)
        self._dice.shuffle(members)
        rest = members[1:]
        here, there = rest[::2], rest[1::2]
        links = _links_between(here, there)
        self._cut(links, f"{members[0].name} is the bridge of {names_of(here)} and {names_of(there)}")

    def _loss(self) -> None:
        network = self._cluster.network
        network.loss = self._dice.choice((0.02, 0.1, 0.4))
        network.duplication = self._dice.choice((0.0, 0.1))
        self._cluster.trace.fault(f"messages: {network.loss} lost, {network.duplication} doubled")

        def heal() -> None:
            network.loss, network.duplication = self._cluster.profile.loss, 0.0

        self._after(2 * self._duration(), heal)

    def _delay(self) -> None:
        network = self._cluster.network
        network.delay_seconds = self._dice.choice((0.01, 0.05, 0.3))
        self._cluster.trace.fault(f"messages take {network.delay_seconds}")

        def heal() -> None:
            network.delay_seconds = self._cluster.profile.delay_seconds

        self._after(2 * self._duration(), heal)

    def _reorder(self) -> None:
        network = self._cluster.network
        network.in_order = False
        network.duplication = self._dice.choice((0.0, 0.2))
        network.delay_seconds = max(network.delay_seconds, 0.02)
        self._cluster.trace.fault("messages come in any order")

        def heal() -> None:
            network.in_order = True
            network.duplication = 0.0
            network.delay_seconds = self._cluster.profile.delay_seconds

        self._after(2 * self._duration(), heal)

    def _breaks(self) -> None:
        """Break connections, with or without losing the data in flight."""
        wires = self._cluster.wires
        wires.breaks = self._dice.choice((0.01, 0.05, 0.2))
        self._cluster.trace.fault(f"connections break: {wires.breaks}")

        def heal() -> None:
            wires.breaks = 0.0

        self._after(2 * self._duration(), heal)

    # --- disks --------------------------------------------------------------------------------------------

    def _stall(self, member: SimulatedMember) -> None:
        seconds = 2 * self._duration()
        member.machine.stalled_until = self._cluster.loop.now + seconds
        self._cluster.trace.fault(f"{member.name}'s disk stalls for {seconds:.3f}")

    def _outage(self, member: SimulatedMember) -> None:
        """Stall a member's disk, and cut its network once a sync may wait. Both return almost together."""
        cluster = self._cluster
        begin, seconds = self._dice.uniform(0.0, 0.5), 2 * self._duration()
        member.machine.stalled_until = cluster.loop.now + begin + seconds + self._dice.uniform(0.0, 0.1)
        links = {(other.address, member.address) for other in cluster.members if other is not member}
        self._after(begin, lambda: self._cut(links, f"{member.name} has no disk and no network", seconds))

    def _overwrite(self) -> None:
        """Stall the leader's disk and cut it off, so that a new leader replaces entries during their sync.

        In half of the cases, the member loses its power soon after that sync.
        """
        cluster, member = self._cluster, self._cluster.leader()
        if member is None:
            return
        apart = 2.5 * cluster.profile.election_ms / 1000
        stalled = apart + self._dice.uniform(0.1, 1.0)
        member.machine.stalled_until = cluster.loop.now + stalled
        links = _links_between([member], [other for other in cluster.members if other is not member])
        self._cut(links, f"{member.name} is cut off while its disk stalls", apart)

        def cut_power() -> None:
            if member.running is not None:
                cluster.crashed(member, power=True)

        if self._dice.random() < 0.5:
            self._after(stalled + self._dice.uniform(0.0, 4 * member.machine.sync_seconds), cut_power)

    def _slow_disk(self, member: SimulatedMember) -> None:
        machine = member.machine
        machine.sync_seconds = self._dice.choice((0.03, 0.2))
        self._cluster.trace.fault(f"{member.name}'s disk takes {machine.sync_seconds}")

        def heal() -> None:
            machine.sync_seconds = self._cluster.profile.sync_seconds

        self._after(2 * self._duration(), heal)

    def _sync_error(self, member: SimulatedMember) -> None:
        member.machine.fail_next_sync = True
        self._cluster.trace.fault(f"{member.name}'s next sync fails")

    def _install_error(self, member: SimulatedMember) -> None:
        """Cut the power before the next received snapshot has replaced the database."""
        member.machine.fail_next_install = True
        self._cluster.trace.fault(f"{member.name} loses its power when it installs a snapshot")

    def _commit_error(self, member: SimulatedMember) -> None:
        member.machine.fail_next_commit = True
        self._cluster.trace.fault(f"{member.name}'s next commit fails")

    def _disk_full(self, member: SimulatedMember) -> None:
        member.machine.fill()
        self._cluster.trace.fault(f"{member.name}'s disk is full")

    def _cut_between_calls(self, member: SimulatedMember) -> None:
        """Cut the power during one of the member's next operations on its log or its database."""
        if self._dice.random() < 0.4:
            syncs = member.machine.database.fail_at = self._dice.randrange(4)
            self._cluster.trace.fault(f"{member.name} loses its power in {syncs} syncs of its database")
        else:
            disk = member.machine.disk
            disk.fail_at = self._dice.randrange(12)
            disk.fail_errno = errno.EIO
            self._cluster.trace.fault(f"{member.name} loses its power in {disk.fail_at} calls")


def _links_between(here: Sequence[SimulatedMember], there: Sequence[SimulatedMember]) -> set[tuple[int, int]]:
    links = {(a.address, b.address) for a in here for b in there}
    return links | {(receiver, sender) for sender, receiver in links}


def names_of(members: Sequence[SimulatedMember]) -> str:
    return " ".join(member.name for member in members) or "nobody"
