"""The member of a storm: with self-repair, an archiver, watchers, and memory that can run out."""

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, final

from kvorum.config.settings import Config
from kvorum.member.start.bootstrap import Bootstrap, OpenedFiles
from kvorum.net.http1.server import HttpServer
from kvorum.server.integrity import Integrity
from kvorum.server.options import NodeOptions
from kvorum.sim.member import START_ERRORS, Running, SimulatedMember
from kvorum.sim.parts import (
    silent_log,
)
from kvorum.sim.peers import StreamPeers
from kvorum.sim.platform import programs
from kvorum.sim.platform.process import Process
from kvorum.state.watch.stream import WatchStream
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
from tests.sim.storms.faults.memory import Memory, is_injected
from tests.sim.storms.platform.machine import StormMachine
from tests.sim.storms.platform.process import StormProcess
from tests.sim.storms.platform.programs import STORM_PROGRAMS
from tests.sim.storms.platform.volume import Volume
from tests.sim.storms.self_repair import SimulatedRepair

if TYPE_CHECKING:
    from tests.sim.storms.clients.watches import SimulatedWatcher
    from tests.sim.storms.cluster import StormCluster

EXIT_CYCLE_SECONDS: Final = 4.0
"""Within this time, a removed member that its supervisor restarts has exited again."""
FRAGMENT_BYTES: Final = 200
"""Size limit of responses for watches that ask for fragments: a few events."""
PROGRESS_SECONDS: Final = 3.0
"""How often watches without events receive a progress notification."""


@final
class StormMember(SimulatedMember):
    """One member of a storm over all its starts. A repair changes its ``id``."""

    machine: StormMachine
    _cluster: StormCluster

    def __init__(self, cluster: StormCluster, name: str, config: Config, machine: StormMachine) -> None:
        super().__init__(cluster, name, config, machine)
        self.volume: Final = Volume(machine, config)
        self.self_repair: SimulatedRepair | None = None
        """Self-repair, from the start of a process to its end."""
        self.before_start: Final[list[Callable[[], None]]] = []
        """What happens to the member's files before its next start."""
        self.waits_for_directory = False
        """Whether the member has failed below a mount, and begins again only when its own files are back."""
        self.start_error = ""
        """Why the last start with self-repair has failed, if it has."""
        self.exit_advice = ""
        """The advice that the member has logged when it last exited as removed."""
        self._stayed_out_at = -math.inf
        self.streams: Final[dict[WatchStream, SimulatedWatcher]] = {}
        self.memory: Final = Memory(
            lambda where: cluster.trace.fault(f"{name} runs out of memory in {where}")
        )

    @property
    def process(self) -> Process | None:
        """The member's process. With self-repair, it exists before ``running``."""
        run = self.running or self.self_repair
        return None if run is None else run.process

    @property
    def exits_as_removed(self) -> bool:
        """Whether the member has just exited as removed, and so may do that at each start."""
        return self._cluster.loop.now < self._stayed_out_at + EXIT_CYCLE_SECONDS

    @property
    def _may_exit(self) -> bool:
        """Whether the member meets an operator's mistakes without self-repair. It then exits like etcd."""
        return self._cluster.has_supervisors and not self.config.auto_repair

    # --- starting -----------------------------------------------------------------------------------------

    def start(self, *, alone: bool = False) -> None:
        """Start from the files on the disk; with ``alone``, as a new cluster of one member."""
        while self.before_start:
            self.before_start.pop(0)()
        cluster, config = self._cluster, self.config
        self.waits_for_directory = False
        process, machine = self._boot()
        if config.auto_repair or cluster.profile.default_flags:
            with process.inside():
                self.self_repair = SimulatedRepair(cluster, self, process, machine)
                process.create_task(self.self_repair.enter(partial(self._opened, process)))
            return
        if alone:
            config = replace(cluster.configure(self.name, [self.name], "existing"), force_new_cluster=True)
        log = Logger(()) if self._may_exit else silent_log()
        bootstrap = Bootstrap(config, log, clock=process.time, machine=machine)
        try:
            if self._may_exit:
                self.joined = None if bootstrap.has_data else cluster.cluster_to_join(self)
            parts = bootstrap.open(self.joined)
        except START_ERRORS as error:
            self._could_not_start(error)
            return
        self._opened(process, parts, bootstrap.open_store, alone)

    def _new_process(self, rate: float) -> Process:
        cluster = self._cluster
        turn_seconds = cluster.dice.choice((0.0002, 0.001, 0.004)) if cluster.profile.small_steps else 0.0
        return StormProcess(cluster.loop, rate, lambda: cluster.stepped(self), self, turn_seconds)

    def _could_not_start(self, error: Exception) -> None:
        if self._may_exit:
            self._trace.fault(f"{self.name} could not start: {type(error).__name__}")
            self._cluster.crashed(self, power=False)
        else:
            super()._could_not_start(error)

    def _opened(
        self, process: Process, parts: OpenedFiles, open_store: Callable[[str], Store], alone: bool
    ) -> None:
        self.id = parts.member_id
        self._cluster.by_id[self.id] = self
        with process.inside():
            self._run(process, parts, open_store, alone or self._is_log_synced(parts))

    def _integrity(self) -> Integrity:
        return super()._integrity() if self.self_repair is None else self.self_repair.shell.integrity

    def _peer_server(self) -> HttpServer:
        return super()._peer_server() if self.self_repair is None else self.self_repair.http

    def _node_options(self) -> NodeOptions:
        profile, options = self._cluster.profile, super()._node_options()
        if profile.small_limits:
            options.memory.unapplied.limit, options.memory.raft_log.limit = 1000, 4000
        return replace(options, quota_bytes=profile.quota_bytes, watch_progress_seconds=PROGRESS_SECONDS)

    def _start_services(self, running: Running) -> None:
        cluster = self._cluster
        hub = running.node.watch_hub
        hub.on_ready = self._streams_ready
        hub.queue_bytes = cluster.profile.watch_queue_bytes
        hub.max_response_bytes = FRAGMENT_BYTES
        if cluster.archive is not None:
            cluster.archive.attach(self, running)
        if self.self_repair is not None:
            cluster.repair_checker.started(self)
            self.self_repair.attach(running)
        super()._start_services(running)
        if self.self_repair is not None:
            self.self_repair.begin(running)
        if isinstance(running.peers, StreamPeers):
            learners = running.peers.maintenance.learners
            learners.on_request = lambda member_id: cluster.oracle.promotions.update([member_id])
        if cluster.is_closing:
            self.end_maintenance()

    def _finish_start(self, running: Running) -> None:
        if self.self_repair is not None:
            self.self_repair.published()
        super()._finish_start(running)

    # --- running ------------------------------------------------------------------------------------------

    def end_maintenance(self) -> None:
        """Stop automatic maintenance. After the storm no request may fail, so the leader must not change."""
        running = self.require()
        if self._cluster.profile.care and isinstance(running.peers, StreamPeers):
            with running.process.inside():
                running.peers.maintenance.stop()

    def _streams_ready(self) -> None:
        running = self.require()
        running.process.call_soon(lambda: self._notify_readers(running))

    def _notify_readers(self, running: Running) -> None:
        for stream in running.node.watch_hub.take_ready():
            watcher = self.streams.get(stream)
            if watcher is not None and not stream.closed:
                watcher.readable()

    def run_program(self, arguments: Sequence[str], given: bytes) -> tuple[int, bytes, bytes]:
        """Run a program that the member started."""
        return programs.run(STORM_PROGRAMS, arguments, given)

    def accept(self) -> asyncio.Protocol | None:
        """Return the protocol for a new connection. With self-repair, a member without a node listens too."""
        if self.running is None and self.self_repair is not None:
            with self.self_repair.process.inside():
                return self.self_repair.http.protocol()
        return super().accept()

    def describe(self) -> str:
        """Describe the member's state, for the failure message."""
        if self.running is None and self.self_repair is not None:
            return f"waits: {self.self_repair.shell.status().waits_for}"
        return super().describe()

    # --- failing ------------------------------------------------------------------------------------------

    def _removed(self) -> None:
        if self.self_repair is None:
            self.stop_as_removed()
        else:
            self.self_repair.watch.removed()

    def stop_as_removed(self) -> None:
        """Stop the member, because it has learned that it was removed. Without a node, its start fails."""
        self._stayed_out_at = self._cluster.loop.now
        super()._removed()

    def _is_expected(self, error: BaseException) -> bool:
        is_damage = self.self_repair is not None and isinstance(error, DamageError)
        return super()._is_expected(error) or is_injected(error) or is_damage or self._may_exit

    def _record_failure(self, running: Running, error: BaseException) -> None:
        self.memory.repair()
        super()._record_failure(running, error)
        if self.self_repair is not None:
            self.self_repair.watch.failed(error)
            self.waits_for_directory = self.self_repair.shell.rejoins and not isinstance(error, DamageError)

    def _end_after_failure(self, running: Running, error: BaseException) -> None:
        if self.self_repair is not None and self.self_repair.shell.rejoins:
            self._trace.note(f"{self.name} restarts: {error}".replace(self._cluster.directory, ""))
            self._cluster.loop.call_soon(self._stop_to_rejoin, running)
        else:
            super()._end_after_failure(running, error)

    def _stop_to_rejoin(self, running: Running) -> None:
        if self.running is running:
            self.stop()

    # --- ending -------------------------------------------------------------------------------------------

    def stop(self) -> None:
        """Ask the member to stop, as SIGTERM does."""
        if not self.stopping:
            self.memory.repair()
        super().stop()

    async def _end(self, running: Running) -> None:
        if self._cluster.archive is not None:
            await self._cluster.archive.stop(self)
        if self.self_repair is not None:
            await self.self_repair.stop()
        self.end_maintenance()
        await super()._end(running)

    def _close(self, running: Running) -> None:
        is_current = self.running is running
        super()._close(running)
        if is_current and self.running is None:
            self.self_repair = None

    def crash(self, *, power: bool) -> None:
        """Crash: cut the machine's power, or kill only the process."""
        self_repair, self.self_repair = self.self_repair, None
        if self.running is None and self_repair is not None:
            self_repair.process.end()
            self_repair.abandon()
            self._cluster.wires.process_ended(self, power=power)
        super().crash(power=power)
        self.volume.after_end()

    def _release_resources(self, running: Running, *, power: bool) -> None:
        if self._cluster.archive is not None:
            self._cluster.archive.wrote_log(self)
        super()._release_resources(running, power=power)

    def _notify_clients(self) -> None:
        watchers = list(self.streams.values())
        self.streams.clear()
        super()._notify_clients()
        for watcher in watchers:
            watcher.lost()

    def erase(self) -> None:
        """Remove the database's directory after the run."""
        if self.process is not None:
            self.crash(power=False)
        self.volume.forget_hidden()
        super().erase()
