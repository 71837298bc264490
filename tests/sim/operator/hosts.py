"""The hosts as their operator sees them: processes under a supervisor, volumes, and links."""

import asyncio
import random
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.base.urls import parse_url
from kvorum.sim.trace import ViolationError
from tests.sim.operator.cluster import OperatorCluster
from tests.sim.storms.member import StormMember
from tests.sim.storms.platform.volume import VolumeCopy


def keys_in(content: bytes) -> set[bytes]:
    """Return the keys of ``writes.py`` in the bytes of logs, databases or backups."""
    return set(re.findall(rb"write-\d{5}", content))


def initial_cluster(hosts: list[StormMember]) -> str:
    """Return the ``--initial-cluster`` that lists these hosts."""
    return ",".join(f"{host.config.name}={host.config.advertise_peer_urls[0]}" for host in hosts)


def _is_leader(host: StormMember) -> bool:
    return host.running is not None and host.running.parts.raft.is_leader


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
    is_rollback_hidden: bool = False
    """Whether a majority was rolled back, and cannot learn that because members run etcd."""
    has_witness: bool = False
    """Whether a member with self-repair was spared by that rollback."""
    superseded: set[int] = field(default_factory=set)
    """The IDs under which a clone has followed the leader, so that the stopped original is an old copy."""
    has_new_ids: bool = False
    """Whether the operator has restored or forced the cluster."""
    copied: set[str] = field(default_factory=set)
    """The hosts whose files were copied one by one, which a member notices."""
    unannounced: set[str] = field(default_factory=set)
    """The hosts that run at another address than the member list says."""
    forced_beside_leader: set[str] = field(default_factory=set)
    """The hosts that were forced while they could reach a leader."""


@final
class Hosts:
    """The hosts of one run. A process that ends is started again, unless the operator has stopped it."""

    def __init__(self, cluster: OperatorCluster, dice: random.Random) -> None:
        self.cluster: Final = cluster
        self.dice: Final = dice
        """The operator's choices. No draw may depend on what members do, or paired runs would differ."""
        self.note: Final = cluster.trace.fault
        self.members: Final = list(cluster.members)
        """The hosts that should be voters."""
        self.clones: Final[list[StormMember]] = []
        self.separate: Final[dict[StormMember, set[bytes]]] = {}
        """The hosts that are meant to be clusters of their own, each with the keys that it may serve."""
        self._mounted: Final[dict[StormMember, dict[str, bytes]]] = {}
        """The content of the volumes that were mounted over running members."""
        self.stopped: Final[dict[StormMember, None]] = {}
        self.volumes: Final[dict[StormMember, tuple[VolumeCopy, set[bytes]]]] = {}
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

    def some(self, count: int = 0) -> list[StormMember]:
        """Return so many members in random order, or any number of them."""
        return self.dice.sample(self.members, count or self.dice.randint(1, len(self.members)))

    async def pause(self) -> None:
        """Wait as a script does between two steps, or as a person."""
        await asyncio.sleep(self.dice.choice((0.1, 1.0, 4.0)) * self.dice.uniform(0.5, 1.5))

    def _change(self, text: str) -> None:
        self.changed_at = self.cluster.loop.now
        self.note(f"operator: {text}")

    # --- processes ------------------------------------------------------------------------------------------

    def _supervise(self, host: StormMember) -> None:
        def restart() -> None:
            if host.process is not None or host in self.stopped or self.cluster.is_over:
                return
            if host.waits_for_directory and host.volume.hidden is not None:
                self._supervise(host)
                return
            if not host.config.auto_repair:
                self.abandon_hidden_files(host)
            host.start()

        self.cluster.loop.call_later(self.cluster.dice.uniform(0.05, 1.0), restart)

    def stop(self, *hosts: StormMember) -> None:
        """End processes until the operator starts them."""
        for host in hosts:
            self.stopped[host] = None
            if host.process is not None:
                self._change(f"stops {host.name}")
                host.crash(power=False)
            self.abandon_hidden_files(host)

    def start(self, *hosts: StormMember, is_forced: bool = False) -> None:
        """Start the processes that do not run."""
        for host in hosts:
            self.stopped.pop(host, None)
            if host.process is None:
                self._change(f"starts {host.name}{' with --force-new-cluster' if is_forced else ''}")
                if is_forced and any(map(_is_leader, self.reached_by(host))):
                    self.round.forced_beside_leader.add(host.name)
                host.config = replace(host.config, force_new_cluster=is_forced)
                host.start()
                if host not in self.separate:  # whose supervisor repeats a refused start
                    host.config = replace(host.config, force_new_cluster=False)

    def force(self, host: StormMember) -> None:
        """Restart a member once with ``--force-new-cluster``."""
        self.round.has_new_ids = True
        self.stop(host)
        self.start(host, is_forced=True)

    # --- volumes --------------------------------------------------------------------------------------------

    def keys_of(self, host: StormMember) -> set[bytes]:
        """Return the keys in a host's log and database."""
        return keys_in(host.volume.stored_bytes())

    @contextmanager
    def changing(self, host: StormMember, what: str) -> Iterator[None]:
        """Excuse the keys whose last undamaged copy is on a disk before a change, and not after it."""
        self._change(f"{host.name} {what}")
        before = self.keys_of(host)
        yield
        self.excuse_if_gone(before)

    def excuse_if_gone(self, keys: set[bytes]) -> None:
        """Excuse those keys that no member's undamaged volume has."""
        kept = [self.keys_of(one) for one in self.members if one.name not in self.round.damaged]
        self.excused.update(keys.difference(*kept, *(its for _, its in self.volumes.values())))

    def wipe(self, host: StormMember) -> None:
        """Stop a member, and destroy its files."""
        self.stop(host)
        self.round.lost.add(host.name)
        with self.changing(host, "gets an empty disk"):
            host.volume.wipe()

    def unmount(self, host: StormMember) -> None:
        """Leave a stopped member with an empty mount point."""
        self._change(f"{host.name} lacks its volume")
        self.volumes[host] = host.volume.copy(), self.keys_of(host)
        self.round.unmounted.add(host.name)
        host.volume.wipe()

    def mount(self, host: StormMember) -> None:
        """Mount a host's volume, even if its member runs on the files below the mount point."""
        with self.changing(host, "gets its volume mounted"):
            volume, _ = self.volumes.pop(host)
            if host.running is None:
                host.volume.mount(volume)
            else:
                host.volume.cover(volume)
                self._mounted[host] = host.volume.visible_files()

    def uncover(self, host: StormMember) -> None:
        """Unmount a volume that hides the files of a running member."""
        self._change(f"unmounts the volume of {host.name}")
        host.volume.uncover()

    def abandon_hidden_files(self, host: StormMember) -> None:
        """Note that a process is killed below a mount. The next one cannot know of the hidden files."""
        if host.volume.hidden is not None:
            self.round.lost.add(host.name)
            with self.changing(host, "leaves its files below the mount"):
                host.volume.forget_hidden()

    def check_mounted_volumes(self) -> None:
        """Check that no member has changed a volume that was mounted over its files."""
        for host, files in self._mounted.items():
            if host.config.auto_repair and host.volume.hidden and host.volume.visible_files() != files:
                raise ViolationError("older-files", f"{host.name} writes to the volume that hides its files")

    # --- links ----------------------------------------------------------------------------------------------

    def reached_by(self, host: StormMember) -> list[StormMember]:
        """Return the members to which a host has a link, and itself."""
        return [one for one in self.members if not self.cluster.network.is_cut(host.address, one.address)]

    def give_new_address(self, host: StormMember) -> None:
        """Move a stopped host to another address, and put that into the flags of all members."""
        name = self.cluster.moved_to[host.name] = f"{host.name}-{host.starts}.sim"
        self._change(f"{host.name} gets a new address")
        self.round.unannounced.add(host.name)
        host.config = replace(host.config, advertise_peer_urls=(parse_url(f"http://{name}:2380"),))
        self.update_flags()

    def update_flags(self) -> None:
        """Put the current members into the ``--initial-cluster`` of each of them."""
        for host in self.members:
            host.config = replace(host.config, initial_cluster=initial_cluster(self.members))

    def isolate(self, host: StormMember) -> None:
        """Cut all links of a host."""
        self._change(f"{host.name} is isolated")
        for other in self.cluster.members:
            if other is not host:
                self.cluster.network.cuts |= {(host.address, other.address), (other.address, host.address)}

    def bring_back(self, host: StormMember) -> bool:
        """Connect a host, mount its volume, and start it. Returns whether anything was missing."""
        network = self.cluster.network
        cuts = {link for link in network.cuts if host.address in link}
        was_away = bool(cuts) or host in self.volumes or host in self.stopped
        if cuts:
            self._change(f"connects {host.name}")
            network.cuts -= cuts
        if host in self.volumes:
            if self.dice.random() < 0.5 and host.running is not None:
                self.stop(host)
            self.mount(host)
        if host in self.stopped:
            self.start(host)
        return was_away
