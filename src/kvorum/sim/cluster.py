"""All members of one run, with their network, the checkers and the clients."""

import asyncio
import os
import random
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.config.settings import Config
from kvorum.config.sources import load
from kvorum.member.start.bootstrap import JoinedCluster
from kvorum.raft.types import ENTRY_NORMAL, Entry, Message, Snapshot
from kvorum.sim.archiving import SimulatedArchive
from kvorum.sim.checkers.raft_invariants import RaftChecker
from kvorum.sim.checkers.responses import Oracle
from kvorum.sim.checkers.self_repair import RepairChecker
from kvorum.sim.member import SimulatedMember
from kvorum.sim.peers import MessagePeers
from kvorum.sim.platform.handshakes import SimulatedTls
from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.sim.platform.machine import SimulatedMachine
from kvorum.sim.platform.network import Network
from kvorum.sim.platform.wires import Wires
from kvorum.sim.profile import Profile
from kvorum.sim.trace import Trace
from kvorum.telemetry.logging import FATAL, Logger

if TYPE_CHECKING:
    from kvorum.sim.clients.leases import Holder
    from kvorum.sim.clients.watches import SimulatedWatcher

HEARTBEAT_MS: Final = 100
CONNECT_SECONDS: Final = 0.5
COLLIDING_FOUNDERS: Final = (9083, 16845, 63209, 2268, 4448)
"""Numbers in the host names of m1 to m5 that give all of them IDs with the same low 16 bits."""
COLLIDING_NEWCOMERS: Final = (3511, 242523, 135240, 8205, 42071, 19491, 33285, 18793, 27209)
"""The same for m1 to m9 as members that are added later. Their IDs also contain the time."""


class SimulatedCluster:
    """The members of one run. ``members`` holds every member that ever existed, in the order of creation."""

    has_supervisors = False
    """Whether a member without self-repair may exit at any error, as etcd does, and is then started again."""

    def __init__(
        self,
        profile: Profile,
        dice: random.Random,
        directory: str,
        loop: SimulatedLoop,
        echo: Callable[[str], None] | None = None,
    ) -> None:
        self.profile = profile
        self.dice: Final = dice
        self.loop: Final = loop
        self.trace: Final = Trace(loop.time, echo)
        self.members: Final[list[SimulatedMember]] = []
        self.by_id: Final[dict[int, SimulatedMember]] = {}
        self.moved_to: Final[dict[str, str]] = {}
        """The host name of each machine whose address has changed. Nothing responds at its former ones."""
        self.oracle: Final = Oracle()
        self.raft_checker = RaftChecker(self.trace, self.by_id, profile.members)
        self.repair_checker = RepairChecker(self)
        self.network: Final = Network(
            loop, random.Random(dice.random()), self._deliver, self._lost, self._deliver_snapshot
        )
        self.wires: Final = Wires(self.network, random.Random(dice.random()), self.at_host)
        self.tls: Final = SimulatedTls()
        self.archive: Final = (
            SimulatedArchive(self, random.Random(dice.random())) if profile.archive else None
        )
        self.snapshots = 0
        """How many snapshots members have installed."""
        self.network.loss = profile.loss
        self.network.delay_seconds = profile.delay_seconds
        self.network.bytes_per_second = profile.link_bytes_per_second
        self.network.snapshot_seconds = profile.snapshot_seconds
        self.watchers: Final[list[SimulatedWatcher]] = []
        self.holders: Final[list[Holder]] = []
        self.lease_ends: Final[dict[int, float]] = {}
        """When each lease expired."""
        self.is_closing = False
        """Whether the storm is over, so that clients stop."""
        self.is_over = False
        """Whether the run is over."""
        self.directory: Final = directory
        self._config: Config | None = None
        self.id = 0
        self._tasks: Final[list[asyncio.Task[object]]] = []
        self.on_crash: Callable[[SimulatedMember], None] = lambda member: None
        self.at_step: Callable[[str], None] = lambda name: None
        """Called at each step of a repair or a founding. May end the process (``faults/self_repair.py``)."""
        self.observer: Callable[[SimulatedMember, Message | None], None] = lambda member, message: None
        """Sees each step and each message of a member before the checkers do (``recording.py``)."""

    # --- members --------------------------------------------------------------------------------------------

    def create(self) -> None:
        """Start the founding members."""
        self.add_founders()
        for member in self.members:
            member.start()
        self.id = request_ids.cluster_id(member.id for member in self.members)
        if not self.profile.self_repair:  # which has its own ways to tell a member of its removal
            self._connect()

    def add_founders(self) -> None:
        """Create the machines of the founding members."""
        names = [f"m{number}" for number in range(1, self.profile.members + 1)]
        for name in names:
            self.add(name, names, "new")

    def add(self, name: str, names: Sequence[str], state: str) -> SimulatedMember:
        """Create a machine whose ``--initial-cluster`` lists ``names``."""
        config = self.configure(name, names, state)
        number = len(self.members) + 1
        os.makedirs(config.data_dir)
        machine = SimulatedMachine(self.loop, config.data_dir, random.Random(self.dice.random()))
        machine.sync_seconds = self.profile.sync_seconds
        member = SimulatedMember(self, name, config, machine)
        added = number if state == "existing" else None
        member.address = member.id = request_ids.member_id([self._peer_url(name, state)], "sim", added)
        self.members.append(member)
        self.by_id[member.id] = member
        return member

    def configure(self, name: str, names: Sequence[str], state: str, *, alone: bool = False) -> Config:
        """Return a member's configuration. ``alone`` makes it a new cluster (``--force-new-cluster``)."""
        profile = self.profile
        flags = {
            "name": name,
            "data-dir": os.path.join(self.directory, name),
            "initial-advertise-peer-urls": self._peer_url(name, state),
            "initial-cluster": ",".join(f"{other}={self._peer_url(other, state)}" for other in names),
            "initial-cluster-state": state,
            "initial-cluster-token": "sim",
            "snapshot-count": str(profile.snapshot_count),
            "experimental-snapshot-catchup-entries": str(profile.catchup_entries),
            "backend-batch-interval": f"{profile.batch_interval_ms}ms",
            "heartbeat-interval": str(HEARTBEAT_MS),
            "election-timeout": str(profile.election_ms),
            "pre-vote": "true" if profile.pre_vote else "false",
            "max-wals": "2",
            "max-snapshots": "2",
            "max-request-bytes": str(profile.request_bytes),
            "force-new-cluster": "true" if alone else "false",
        }
        if profile.care:
            priority = str(int(name.removeprefix("m")) - 1)
            flags |= {"auto-defrag": "true", "auto-promote-learners": "true", "leader-priority": priority}
        if profile.self_repair:
            flags |= {
                "auto-join": "false" if profile.default_flags else "true",
                "auto-repair": "false" if profile.default_flags else "true",
                "auto-remove-after": f"{profile.remove_after_seconds:g}s",
                "scrub-interval": f"{profile.scrub_seconds:g}s",
                "max-learners": "3",  # so that only self-repair keeps members from joining together
                "wal-dir": os.path.join(self.directory, f"{name}-log") if profile.wal_dir else "",
            }
        return load([f"--{flag}={value}" for flag, value in flags.items()], {}, _SILENT)

    def _peer_url(self, name: str, state: str) -> str:
        """Return the URL that a member would have on a real network. Its ID is a hash of the URL."""
        if not self.profile.colliding_ids:
            scheme = "https" if self.profile.tls else "http"
            return f"{scheme}://{name}.sim:2380"
        hosts = COLLIDING_FOUNDERS if state == "new" else COLLIDING_NEWCOMERS
        return f"http://{name}-{hosts[int(name[1:]) - 1]}.sim:2380"

    def new_member(self, *, is_learner: bool) -> tuple[SimulatedMember, MemberInfo]:
        """Create a member that is not part of the cluster yet. The caller adds it, then starts it."""
        name = f"m{len(self.members) + 1}"
        member = self.add(name, [name], "existing")
        urls = (self._peer_url(name, "existing"),)
        return member, MemberInfo(member.id, urls, is_learner=is_learner)

    def new_twin(self, member: SimulatedMember, *, has_own_address: bool) -> SimulatedMember:
        """Create a machine with a member's flags. No client uses it, and it is not restarted."""
        name = f"t{len(self.members) + 1}"
        twin = self.add(name, [name], "new")
        url, own = (str(one.config.advertise_peer_urls[0]) for one in (member, twin))
        twin.config = replace(
            twin.config,
            name=member.name,
            initial_cluster=member.config.initial_cluster.replace(url, own if has_own_address else url),
            advertise_peer_urls=(twin if has_own_address else member).config.advertise_peer_urls,
        )
        twin.removed = True
        return twin

    def join(self, member: SimulatedMember, info: MemberInfo) -> None:
        """Start a new member for the first time, after the cluster has added it."""
        member.joined = JoinedCluster(self.id, info, ())
        member.start()

    def nth(self, number: int) -> SimulatedMember:
        """Return one of the cluster's members, running or not."""
        there = [member for member in self.members if member.starts and not member.removed]
        return there[number % len(there)]

    def shuffled(self, dice: random.Random) -> list[SimulatedMember]:
        """Return the cluster's members, running or not, in random order."""
        there = [member for member in self.members if member.starts and not member.removed]
        dice.shuffle(there)
        return there

    @property
    def up(self) -> list[SimulatedMember]:
        """The members that run."""
        return [member for member in self.members if member.running is not None]

    def leader(self) -> SimulatedMember | None:
        """Return the leader with the highest term, or None without one."""
        leading = [member for member in self.up if member.require().parts.raft.is_leader]
        return max(leading, key=lambda member: member.require().parts.raft.term, default=None)

    # --- events -----------------------------------------------------------------------------------------

    def _deliver(self, message: Message) -> None:
        member = self.by_id.get(message.to)
        if member is None or member.running is None:
            return
        running = member.running
        if running.peers.peering.is_removed(message.from_):
            # Real members answer "410 Gone" to a member that was removed.
            self._notify_sender(
                message, lambda sender: sender.require().peers.peering.removed_from_cluster(message.to)
            )
            return
        running.process.run(lambda: running.peers.peering.receive(message))

    def _deliver_snapshot(
        self, to: int, whole: bytes, pieces: Sequence[bytes], answered: Callable[[bool], None]
    ) -> None:
        member = self.by_id.get(to)
        running = None if member is None else member.running
        if running is None:
            answered(False)
            return
        process, peers = running.process, running.peers
        assert isinstance(peers, MessagePeers), "StreamPeers do not use this network"

        async def receive() -> None:
            answered(await peers.receive_snapshot(whole, pieces))

        process.run(lambda: process.create_task(receive()))

    def at_host(self, host: str) -> SimulatedMember | None:
        """Return the member at a host name of ``_peer_url``."""
        name = host.partition(".")[0].partition("-")[0]
        if self.moved_to.get(name, host) != host:
            return None
        return next((member for member in self.members if member.name == name), None)

    def _connect(self) -> None:
        """Let members connect to each other regularly.

        The other members reject the connections of a removed member. In this way it learns of its removal.
        """
        for member in self.up:
            running = member.require()
            for other in [other for other in self.up if self._rejects(other, member)]:
                running.process.run(partial(running.peers.peering.removed_from_cluster, other.id))
        if not self.is_over:
            self.loop.call_later(CONNECT_SECONDS, self._connect)

    def _rejects(self, other: SimulatedMember, member: SimulatedMember) -> bool:
        is_cut = self.network.is_cut(member.id, other.id) or self.network.is_cut(other.id, member.id)
        running = other.require()
        return not is_cut and not running.process.paused and running.peers.peering.is_removed(member.id)

    def _lost(self, message: Message) -> None:
        """Report a lost message to its sender in some cases, as a broken connection would."""
        if self.dice.random() < 0.3:
            self._notify_sender(message, lambda member: member.require().driver.unreachable(message.to))
            self._notify_sender(message, lambda member: member.require().driver.not_sent(message))

    def _notify_sender(self, message: Message, notify: Callable[[SimulatedMember], None]) -> None:
        sender = self.by_id[message.from_]
        running = sender.running
        if running is not None:
            node = running.node
            running.process.call_soon(lambda: node.ready.run_or_stop_member(lambda: notify(sender)))

    def stepped(self, member: SimulatedMember) -> None:
        """Check a member after one of its steps."""
        self.observer(member, None)
        self.raft_checker.check(member)

    def sent(self, member: SimulatedMember, message: Message) -> None:
        """Check a message that a member sends."""
        self.observer(member, message)
        self.raft_checker.sent(member, message)

    def applied(self, member: SimulatedMember, entry: Entry) -> None:
        """Check an entry that a member is about to apply."""
        if not self.raft_checker.apply(member, entry):
            return
        if self.profile.self_repair:
            self.repair_checker.applied(entry)
        revoked = len(self.oracle.revocations)
        operation = self.oracle.applied(entry)
        if self.archive is not None:
            self.archive.applied(entry.index)
        kind = "" if entry.type == ENTRY_NORMAL else " conf change"
        self.trace.note(f"{member.name} applies {entry.term}/{entry.index}{kind} {operation or ''}")
        for lease, number in self.oracle.revocations[revoked:]:
            self.lease_ends[lease] = self.loop.now
            if not number:
                for holder in self.holders:
                    holder.ended(lease, self.loop.now)

    def installed(self, member: SimulatedMember, snapshot: Snapshot) -> None:
        """Record that a member has installed a snapshot."""
        self.trace.note(f"{member.name} has installed a snapshot at {snapshot.metadata.index}")
        self.snapshots += 1
        self.raft_checker.installed(member, snapshot.metadata.index)

    def cluster_to_join(self, member: SimulatedMember) -> JoinedCluster | None:
        """Return the cluster that an empty member under a supervisor joins, or None if it founds one."""
        return member.joined

    def left(self, member: SimulatedMember) -> None:
        """Stop a member for good, because it learned that it was removed."""
        self.trace.fault(f"{member.name} was removed, and stops")
        if self.profile.self_repair or self.has_supervisors:  # its supervisor starts it again
            self.crashed(member, power=False)
            return
        member.removed = True
        member.crash(power=False)

    def spawn(self, work: Coroutine[Any, Any, object]) -> None:
        """Run a coroutine in the background. If it raises an error, the run ends."""
        task = self.loop.create_task(work)
        self._tasks.append(task)
        task.add_done_callback(_check)

    def close(self) -> None:
        """Cancel the coroutines of ``spawn`` at the end of the run."""
        self.is_over = True
        for task in self._tasks:
            task.cancel()

    def crashed(self, member: SimulatedMember, *, power: bool) -> None:
        """Crash a member."""
        self.trace.fault(f"{member.name} {'loses its power' if power else 'is killed'}")
        member.crash(power=power)
        self.on_crash(member)


def _check(task: "asyncio.Task[object]") -> None:
    if not task.cancelled():
        task.result()


_SILENT: Final = Logger((), level=FATAL + 1)
