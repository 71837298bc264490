"""All members of one run, with their network, the checkers and the clients."""

import asyncio
import os
import random
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.config.settings import Config
from kvorum.config.sources import load
from kvorum.member.start.bootstrap import JoinedCluster
from kvorum.raft.types import ENTRY_NORMAL, Entry, Message, Snapshot
from kvorum.sim.checkers.raft_invariants import RaftChecker
from kvorum.sim.checkers.responses import Oracle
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

HEARTBEAT_MS: Final = 100
CONNECT_SECONDS: Final = 0.5


class SimulatedCluster:
    """The members of one run. ``members`` holds every member that ever existed, in the order of creation."""

    member_type: type[SimulatedMember] = SimulatedMember
    machine_type = SimulatedMachine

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
        self.members: list[SimulatedMember] = []
        self.by_id: dict[int, SimulatedMember] = {}
        self.oracle = Oracle()
        self.raft_checker = RaftChecker(self.trace, self.by_id, profile.members)
        self.network: Final = Network(
            loop, random.Random(dice.random()), self._deliver, self._lost, self._deliver_snapshot
        )
        self.wires: Final = Wires(self.network, random.Random(dice.random()), self.at_host)
        self.tls: Final = SimulatedTls()
        self.snapshots = 0
        """How many snapshots members have installed."""
        self.network.loss = profile.loss
        self.network.delay_seconds = profile.delay_seconds
        self.network.bytes_per_second = profile.link_bytes_per_second
        self.network.snapshot_seconds = profile.snapshot_seconds
        self.is_closing = False
        """Whether the storm is over, so that clients stop."""
        self.is_over = False
        """Whether the run is over."""
        self.directory: Final = directory
        self.id = 0
        self._tasks: Final[list[asyncio.Task[object]]] = []
        self.on_crash: Callable[[SimulatedMember], None] = lambda member: None
        self.observer: Callable[[SimulatedMember, Message | None], None] = lambda member, message: None
        """Sees each step and each message of a member before the checkers do (``recording.py``)."""

    # --- members --------------------------------------------------------------------------------------------

    def create(self) -> None:
        self.add_founders()
        for member in self.members:
            member.start()
        self.id = request_ids.cluster_id(member.id for member in self.members)
        self._connect()

    def add_founders(self) -> None:
        names = [f"m{number}" for number in range(1, self.profile.members + 1)]
        for name in names:
            self.add(name, names, "new")

    def add(self, name: str, names: Sequence[str], state: str) -> SimulatedMember:
        """Create a machine whose ``--initial-cluster`` lists ``names``."""
        config = self.configure(name, names, state)
        number = len(self.members) + 1
        os.makedirs(config.data_dir)
        machine = self.machine_type(self.loop, config.data_dir, random.Random(self.dice.random()))
        machine.sync_seconds = self.profile.sync_seconds
        member = self.member_type(self, name, config, machine)
        added = number if state == "existing" else None
        member.address = member.id = request_ids.member_id([self._peer_url(name, state)], "sim", added)
        self.members.append(member)
        self.by_id[member.id] = member
        return member

    def configure(self, name: str, names: Sequence[str], state: str) -> Config:
        return load(
            [f"--{flag}={value}" for flag, value in self._flags(name, names, state).items()], {}, _SILENT
        )

    def _flags(self, name: str, names: Sequence[str], state: str) -> dict[str, str]:
        profile = self.profile
        return {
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
        }

    def _peer_url(self, name: str, state: str) -> str:
        """Return the URL that a member would have on a real network. Its ID is a hash of the URL."""
        scheme = "https" if self.profile.tls else "http"
        return f"{scheme}://{name}.sim:2380"

    def new_member(self, *, is_learner: bool) -> tuple[SimulatedMember, MemberInfo]:
        """Create a member that is not part of the cluster yet. The caller adds it, then starts it."""
        name = f"m{len(self.members) + 1}"
        member = self.add(name, [name], "existing")
        urls = (self._peer_url(name, "existing"),)
        return member, MemberInfo(member.id, urls, is_learner=is_learner)

    def join(self, member: SimulatedMember, info: MemberInfo) -> None:
        """Start a new member for the first time, after the cluster has added it."""
        member.joined = JoinedCluster(self.id, info, ())
        member.start()

    def nth(self, number: int) -> SimulatedMember:
        """Return one of the cluster's members, running or not."""
        there = [member for member in self.members if member.starts and not member.removed]
        return there[number % len(there)]

    @property
    def up(self) -> list[SimulatedMember]:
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
        name = host.partition(".")[0]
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
        self.observer(member, None)
        self.raft_checker.check(member)

    def sent(self, member: SimulatedMember, message: Message) -> None:
        self.observer(member, message)
        self.raft_checker.sent(member, message)

    def applied(self, member: SimulatedMember, entry: Entry) -> None:
        if self.raft_checker.apply(member, entry):
            self._apply_to_model(member, entry)

    def _apply_to_model(self, member: SimulatedMember, entry: Entry) -> None:
        operation = self.oracle.applied(entry)
        kind = "" if entry.type == ENTRY_NORMAL else " conf change"
        self.trace.note(f"{member.name} applies {entry.term}/{entry.index}{kind} {operation or ''}")

    def installed(self, member: SimulatedMember, snapshot: Snapshot) -> None:
        self.trace.note(f"{member.name} has installed a snapshot at {snapshot.metadata.index}")
        self.snapshots += 1
        self.raft_checker.installed(member, snapshot.metadata.index)

    def left(self, member: SimulatedMember) -> None:
        """Stop a member for good, because it learned that it was removed."""
        self.trace.fault(f"{member.name} was removed, and stops")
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
        self.trace.fault(f"{member.name} {'loses its power' if power else 'is killed'}")
        member.crash(power=power)
        self.on_crash(member)


def _check(task: asyncio.Task[object]) -> None:
    if not task.cancelled():
        task.result()


_SILENT: Final = Logger((), level=FATAL + 1)
