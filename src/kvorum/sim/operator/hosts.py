"""The hosts as their operator sees them: processes under a supervisor, volumes, and links."""

import asyncio
import random
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.sim.platform.volume import VolumeCopy


def keys_in(content: bytes) -> set[bytes]:
    """Return the keys of ``writes.py`` in the bytes of logs, databases or backups."""
    return set(re.findall(rb"write-\d{5}", content))


@final
@dataclass
class Round:
    """What the operator and the accidents have done since the cluster last had its full strength."""

    lost: set[str] = field(default_factory=set)
    """The hosts that have lost some of their data or their ID for good."""
    damaged: set[str] = field(default_factory=set)
    unmounted: set[str] = field(default_factory=set)
    """The hosts that have started without their volume."""
    is_forked: bool = False
    """Whether the operator has made a second history possible, and may have to give up one."""
    has_new_ids: bool = False
    """Whether the operator has restored or forced the cluster."""


@final
class Hosts:
    """The hosts of one run. A process that ends is started again, unless the operator has stopped it."""

    def __init__(self, cluster: SimulatedCluster, dice: random.Random) -> None:
        self.cluster: Final = cluster
        self.dice: Final = dice
        self.note: Final = cluster.trace.fault
        self.members: Final = list(cluster.members)
        """The hosts that should be voters."""
        self.clones: Final[list[SimulatedMember]] = []
        self.stopped: Final[dict[SimulatedMember, None]] = {}
        self.volumes: Final[dict[SimulatedMember, tuple[VolumeCopy, set[bytes]]]] = {}
        """The volumes that are not mounted, each with its keys."""
        self.excused: Final[set[bytes]] = set()
        """The keys that the cluster may lose."""
        self.round = Round()
        self.changed_at = 0.0
        """When the operator has last changed a process, a volume or a link."""
        cluster.on_crash = self._supervise

    @property
    def has_lost_majority(self) -> bool:
        """Whether a majority of the voters has lost data for good."""
        return 2 * len(self.round.lost) >= len(self.members)

    @property
    def is_healthy(self) -> bool:
        """Whether a majority has all its data, and only one history exists."""
        return not (self.has_lost_majority or self.round.is_forked)

    def some(self, count: int = 0) -> list[SimulatedMember]:
        """Return so many members in random order, or any number of them."""
        return self.dice.sample(self.members, count or self.dice.randint(1, len(self.members)))

    async def pause(self) -> None:
        """Wait as a script does between two steps, or as a person."""
        await asyncio.sleep(self.dice.choice((0.1, 1.0, 4.0)) * self.dice.uniform(0.5, 1.5))

    def _change(self, text: str) -> None:
        self.changed_at = self.cluster.loop.now
        self.note(f"operator: {text}")

    # --- processes ------------------------------------------------------------------------------------------

    def _supervise(self, host: SimulatedMember) -> None:
        def restart() -> None:
            if host.process is None and host not in self.stopped and not self.cluster.is_over:
                host.start()

        self.cluster.loop.call_later(self.dice.uniform(0.05, 1.0), restart)

    def stop(self, *hosts: SimulatedMember) -> None:
        """End processes until the operator starts them."""
        for host in hosts:
            self.stopped[host] = None
            if host.process is not None:
                self._change(f"stops {host.name}")
                host.crash(power=False)

    def start(self, *hosts: SimulatedMember, is_forced: bool = False) -> None:
        """Start the processes that do not run."""
        for host in hosts:
            self.stopped.pop(host, None)
            if host.process is None:
                self._change(f"starts {host.name}{' with --force-new-cluster' if is_forced else ''}")
                host.config = replace(host.config, force_new_cluster=is_forced)
                host.start()
                host.config = replace(host.config, force_new_cluster=False)

    def force(self, host: SimulatedMember) -> None:
        """Restart a member once with ``--force-new-cluster``."""
        self.round.has_new_ids = True
        self.stop(host)
        self.start(host, is_forced=True)

    # --- volumes --------------------------------------------------------------------------------------------

    def keys_of(self, host: SimulatedMember) -> set[bytes]:
        """Return the keys in a host's log and database."""
        return keys_in(host.volume.stored_bytes())

    @contextmanager
    def changing(self, host: SimulatedMember, what: str) -> Iterator[None]:
        """Excuse the keys whose last undamaged copy is on a disk before a change, and not after it."""
        self._change(f"{host.name} {what}")
        before = self.keys_of(host)
        yield
        self.excuse_if_gone(before)

    def excuse_if_gone(self, keys: set[bytes]) -> None:
        """Excuse those keys that no member's undamaged volume has."""
        kept = [self.keys_of(one) for one in self.members if one.name not in self.round.damaged]
        self.excused.update(keys.difference(*kept, *(its for _, its in self.volumes.values())))

    def wipe(self, host: SimulatedMember) -> None:
        """Stop a member, and destroy its files."""
        self.stop(host)
        self.round.lost.add(host.name)
        with self.changing(host, "gets an empty disk"):
            host.volume.wipe()

    def unmount(self, host: SimulatedMember) -> None:
        """Leave a stopped member with an empty mount point."""
        self._change(f"{host.name} lacks its volume")
        self.volumes[host] = host.volume.copy(), self.keys_of(host)
        self.round.unmounted.add(host.name)
        host.volume.wipe()

    # --- links ----------------------------------------------------------------------------------------------

    def reached_by(self, host: SimulatedMember) -> list[SimulatedMember]:
        """Return the members to which a host has a link, and itself."""
        return [one for one in self.members if not self.cluster.network.is_cut(host.address, one.address)]

    def isolate(self, host: SimulatedMember) -> None:
        """Cut all links of a host."""
        self._change(f"{host.name} is isolated")
        for other in self.cluster.members:
            if other is not host:
                self.cluster.network.cuts |= {(host.address, other.address), (other.address, host.address)}

    def bring_back(self, host: SimulatedMember) -> bool:
        """Connect a host, mount its volume, and start it. Returns whether anything was missing."""
        network = self.cluster.network
        cuts = {link for link in network.cuts if host.address in link}
        was_away = bool(cuts) or host in self.volumes or host in self.stopped
        if cuts:
            self._change(f"connects {host.name}")
            network.cuts -= cuts
        if host in self.volumes:
            if host.running is not None and self.dice.random() < 0.5:
                self.stop(host)
            with self.changing(host, "gets its volume mounted"):
                host.volume.mount(self.volumes.pop(host)[0])
        if host in self.stopped:
            self.start(host)
        return was_away
