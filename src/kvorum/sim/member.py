"""A simulated member: the parts of ``member/running.py`` without sockets, started by the real bootstrap.

The parts and their assembly are the product's. What they run on is simulated (``parts.py``,
``platform/machine.py``, ``platform/network.py``). Every start goes through ``member/start/bootstrap.py``,
with the files that the last run left on the disk.
"""

import asyncio
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.config.settings import Config
from kvorum.errors import ERR_STOPPED
from kvorum.member.assembly import NodeEnvironment, assemble
from kvorum.member.start.bootstrap import Bootstrap, BootstrapError, JoinedCluster, Machine, OpenedFiles
from kvorum.net.http1.server import HttpServer, timed_server
from kvorum.net.priority_calls import ALL_HTTP
from kvorum.raft.config import RaftConfig
from kvorum.raft.log import LogLostError
from kvorum.runtime.memory import MemoryBudget
from kvorum.server.driver import Driver
from kvorum.server.integrity import Integrity
from kvorum.server.node import Node
from kvorum.server.options import NodeOptions
from kvorum.server.publish import Publisher
from kvorum.server.versions.cluster_version import LOCAL_VERSION
from kvorum.sim.parts import (
    DISK_ERRORS,
    ObservedNode,
    ObservedSender,
    SimulatedFiles,
    SimulatedThread,
    silent_log,
)
from kvorum.sim.peers import MemberPeers, MessagePeers, StreamPeers
from kvorum.sim.platform import programs
from kvorum.sim.platform.machine import SEGMENT_BYTES, RecordingWal, SimulatedMachine, SimulatedWriter
from kvorum.sim.platform.process import Process
from kvorum.sim.services import ObservedIds, SimulatedApi
from kvorum.sim.trace import Trace, ViolationError
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal.recovery import read_log
lazy from kvorum.sim.cluster import SimulatedCluster

START_ERRORS: Final = (*DISK_ERRORS, DamageError, LogLostError, BootstrapError)
CLOSE_SECONDS: Final = 0.005
"""How long a stopping member takes to close its clients' connections."""
EXIT_SECONDS: Final = (0.0, 0.002, 0.2)
"""How long a process may still run after a failure. A real one needs a few turns of its loop."""
EMBEDDED_SHARE: Final = 0.3
"""The share of failures after which a member stops in order, and does not exit."""


@final
@dataclass(frozen=True)
class Running:
    """One run of a member, with its parts."""

    process: Process
    parts: OpenedFiles
    wal: RecordingWal
    writer: SimulatedWriter
    driver: Driver
    node: Node
    peers: MemberPeers
    databases: list[Store]
    """All databases that the member has opened."""
    background: SimulatedThread
    services: SimulatedApi
    failed: asyncio.Future[BaseException] = field(default_factory=asyncio.Future)
    """Gets the error after which the member cannot continue."""
    published: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the member has finished its start."""

    def unfinished_work(self) -> str:
        """Return what the member has yet to finish besides its log, or an empty text."""
        if self.failed.done():
            return "its end"
        if not self.published.is_set():
            return "its start"
        if self.node.background_jobs.defragmenter.is_running:
            return "a defragmentation"
        return "a compaction" if self.node.store.compactions.is_pending else ""


class SimulatedMember:
    """One member over all its starts. ``running`` is None while it is down."""

    def __init__(
        self, cluster: SimulatedCluster, name: str, config: Config, machine: SimulatedMachine
    ) -> None:
        self.name: Final = name
        self.config = config
        self.machine = machine
        self.id = 0
        """The member's ID."""
        self.address = 0
        """What the network calls the machine: the member's first ID."""
        self.running: Running | None = None
        self.starts = 0
        self.joined: JoinedCluster | None = None
        """What the member knows of the cluster before its first start. None for the founding members."""
        self.stopping = False
        """Whether the member was asked to stop and has not ended yet."""
        self.removed = False
        """Whether the member was removed from the cluster. It never starts again."""
        self.calls: Final[dict[object, Callable[[], None]]] = {}
        """Pending client calls to this member, with the function to call if the member dies."""
        self._cluster = cluster
        self._trace: Final[Trace] = cluster.trace

    def require(self) -> Running:
        """Return the current run. The member must be up."""
        assert self.running is not None, f"{self.name} is down"
        return self.running

    @property
    def process(self) -> Process | None:
        return None if self.running is None else self.running.process

    def commit_in_files(self) -> int:
        """Return the commit index that a program finds in the log's files now."""
        return read_log(str(self.config.wal_path), disk=self.machine.disk).state.commit

    # --- starting -----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start from the files on the disk.

        If the disk fails during the start, the member crashes. Any other failure is a violation.
        """
        process, machine = self._boot()
        bootstrap = Bootstrap(self.config, silent_log(), clock=process.time, machine=machine)
        try:
            parts = bootstrap.open(self.joined)
        except START_ERRORS as error:
            self._could_not_start(error)
            return
        with process.inside():
            self._run(process, parts, bootstrap.open_store, self._is_log_synced(parts))

    def _boot(self) -> tuple[Process, Machine]:
        """Switch the machine on. Returns a new process, and the machine as the bootstrap sees it."""
        assert self.process is None, "started twice"
        cluster, machine = self._cluster, self.machine
        self.starts += 1
        process = self._new_process(1.0 + cluster.dice.uniform(-1, 1) * cluster.profile.clock_drift)
        machine.has_power = True
        if cluster.profile.clock_steps:
            machine.set_wall_clock()
        return process, Machine(
            machine.disk,
            SEGMENT_BYTES,
            cluster.dice.randrange,
            self._limit_raft,
            machine.database.sync,
            lambda: int(machine.wall_seconds() * 1e9),
        )

    def _new_process(self, rate: float) -> Process:
        return Process(self._cluster.loop, rate, lambda: self._cluster.stepped(self), self)

    def _is_log_synced(self, parts: OpenedFiles) -> bool:
        # The log was synced when it was written past its end; only the preallocated rest was not.
        return not self.machine.disk.is_dirty(parts.wal.segment_paths()[-1])

    def _run(
        self, process: Process, parts: OpenedFiles, open_store: Callable[[str], Store], is_durable: bool
    ) -> None:
        """Connect the parts and start, inside the process.

        ``is_durable``: no power cut can change the log.
        """
        cluster = self._cluster
        self.running = self._assemble(process, parts, open_store)
        self._trace.note(
            f"{self.name} started: term {parts.raft.term} last {parts.raft.status().last_index}"
            f" commit {parts.raft.commit} applied {parts.store.applied.index}"
        )
        cluster.observer(self, None)
        cluster.raft_checker.started(self, is_durable)
        process.create_task(self._publish(self.running))  # first: a real member proposes before it applies
        self._start_services(self.running)

    def _start_services(self, running: Running) -> None:
        running.driver.start()
        running.peers.start()

    async def _publish(self, running: Running) -> None:
        """Publish the member's name. A real member exits if this fails."""
        publisher = Publisher(
            self.config, running.node.proposer.propose, running.parts.cluster, running.failed, silent_log()
        )
        try:
            await publisher.publish()
            self._finish_start(running)
        except ERR_STOPPED:
            return
        except Exception as error:
            self.fail(error)

    def _finish_start(self, running: Running) -> None:
        running.published.set()

    def _limit_raft(self, raft: RaftConfig) -> RaftConfig:
        """Make messages and windows so small that a few entries fill them, if the profile says so."""
        if not self._cluster.profile.tiny_raft:
            return raft
        choice = self.machine.dice.choice
        return replace(
            raft,
            max_size_per_message=choice((0, 60, 200, 500)),
            max_committed_size_per_ready=choice((100, 2000, 5000)),
            max_uncommitted_size=choice((300, 2000, raft.max_uncommitted_size)),
            max_inflight_messages=choice((1, 2, 5)),
            max_inflight_bytes=choice((0, 500, 900)),
        )

    def _could_not_start(self, error: Exception) -> None:
        is_failing = self.machine.disk.fail_at == 0 or self.machine.disk.capacity_bytes == 0
        if is_failing and isinstance(error, DISK_ERRORS):
            self._trace.fault(f"{self.name} could not start: {type(error).__name__}")
            self._cluster.crashed(self, power=True)
            return
        raise ViolationError("recovery", f"{self.name} cannot start: {error}") from error

    def _assemble(self, process: Process, parts: OpenedFiles, open_store: Callable[[str], Store]) -> Running:
        """Build the product's node on a simulated host."""
        cluster, config = self._cluster, self.config
        wal = RecordingWal(parts.wal)
        databases = [parts.store]
        self.machine.inject_commit_errors(parts.store.backend)
        peers = self._make_peers(process, parts, open_store, databases)
        writer = SimulatedWriter(
            wal, self.machine, process, lambda written: cluster.raft_checker.durable(self, written)
        )
        background = SimulatedThread(self.machine, process, self.fail)
        ids = ObservedIds(cluster.dice.getrandbits(63), cluster.oracle.assign_id)
        host = NodeEnvironment(
            timers=process,
            call_soon=process.call_soon,
            wal=wal,
            writer=writer,
            files=SimulatedFiles(config, self.machine, parts.wal, parts.snapshotter, peers.peering.sink),
            save_in_background=self._in_background,
            sync_in_background=self._sync_database,
            sender=ObservedSender(peers.notices, lambda message: cluster.sent(self, message)),
            connections=peers.connections,
            is_sending_snapshot=peers.peering.source.in_flight
            if cluster.profile.keeps_log
            else lambda: False,
            ids=ids,
            failed=self.fail,
            removed=self._removed,
            wall_clock=lambda: int(self.machine.wall_seconds() * 1e9),
            observed=self._observed,
            integrity=self._integrity(),
        )
        driver = assemble(config, parts, self._node_options(), host, silent_log())
        # No leader asks for versions here. After a snapshot, the member knows none, as in a new cluster.
        parts.cluster.version = "3.5.0" if cluster.profile.old_release else str(LOCAL_VERSION.of_cluster)
        peers.attach(driver)
        node = driver.node
        services = SimulatedApi(node, ids, silent_log())
        return Running(process, parts, wal, writer, driver, node, peers, databases, background, services)

    def _integrity(self) -> Integrity:
        return Integrity()

    def _peer_server(self) -> HttpServer:
        return timed_server(silent_log(), priority_prefixes=ALL_HTTP)

    def _observed(self, driver: Driver) -> ObservedNode:
        cluster = self._cluster
        return ObservedNode(
            driver,
            lambda entry: cluster.applied(self, entry),
            lambda snapshot: cluster.installed(self, snapshot),
            lambda index: cluster.raft_checker.configured(self, index),
        )

    def _make_peers(
        self, process: Process, parts: OpenedFiles, open_store: Callable[[str], Store], databases: list[Store]
    ) -> MemberPeers:
        """Return the transport to the other members. Databases that it opens are added to the list."""
        cluster = self._cluster

        def open_another(path: str) -> Store:
            databases.append(open_store(path))
            return databases[-1]

        if cluster.profile.streams:
            http = self._peer_server()
            return StreamPeers(
                self.config, parts, open_another, silent_log(), self.machine.wall_seconds, cluster.tls, http
            )
        return MessagePeers(self.config, parts, open_another, silent_log(), process, cluster.network)

    def _node_options(self) -> NodeOptions:
        config = self.config
        return NodeOptions(
            memory=MemoryBudget(),  # the same on every machine
            heartbeat_seconds=config.heartbeat_interval_ms / 1000,
            election_seconds=config.election_timeout_ms / 1000,
            lease_checkpoints=True,
            strict_reconfig_check=False,
            max_request_bytes=config.max_request_bytes,
            random=self._cluster.dice.randrange,
        )

    # --- the world outside the parts ----------------------------------------------------------------------

    def work_seconds(self) -> float:
        return self.machine.work_seconds()

    def run_program(self, arguments: Sequence[str], given: bytes) -> tuple[int, bytes, bytes]:
        return programs.run(programs.PROGRAMS, arguments, given)

    async def dial(
        self, process: Process, factory: Callable[[], asyncio.Protocol], host: str
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Connect to another member. Raises OSError."""
        return await self._cluster.wires.dial(self, process, factory, host)

    def accept(self) -> asyncio.Protocol | None:
        """Return the protocol for a new connection, or None if the member does not listen."""
        running = self.running
        if running is None or not isinstance(running.peers, StreamPeers):
            return None
        with running.process.inside():
            return running.peers.http.protocol()

    def _removed(self) -> None:
        """Stop the member, because it has learned that it was removed."""
        running = self.running
        if running is not None and running.process.alive:
            running.process.end()
            self._cluster.loop.call_soon(self._cluster.left, self)

    def fail(self, error: BaseException) -> None:
        """End the member soon, because of an error. Only errors that the simulator has caused are allowed.

        Until then its calls and background jobs still run, as in a real member. A process then exits. A
        member in another program's loop stops in the usual order instead (``embed/in_loop.py``).
        """
        if isinstance(error, ViolationError):
            # A round may run within the read of a peer's stream, which would catch the error and only close.
            self._cluster.loop.call_exception_handler({"exception": error})
            raise error
        if not self._is_expected(error):
            violation = ViolationError("program", f"{self.name} has an internal error: {error!r}")
            violation.__cause__ = error
            self.fail(violation)
        running = self.running
        if running is None or running.failed.done():
            return
        self._trace.fault(f"{self.name} failed: {type(error).__name__}")
        self._record_failure(running, error)
        running.failed.set_result(error)
        if self.machine.loses_power:
            running.process.end()
            self._cluster.loop.call_soon(self._exit, running, True)
        else:
            self._end_after_failure(running, error)

    def _is_expected(self, error: BaseException) -> bool:
        return isinstance(error, DISK_ERRORS)

    def _record_failure(self, running: Running, error: BaseException) -> None:
        running.parts.store.backend.forbid_commits()

    def _end_after_failure(self, running: Running, error: BaseException) -> None:
        dice = self.machine.dice
        if dice.random() < EMBEDDED_SHARE:
            self.stop()
        else:
            self._cluster.loop.call_later(dice.choice(EXIT_SECONDS), self._exit, running, False)

    def _exit(self, running: Running, power: bool) -> None:
        if self.running is running:
            self._cluster.crashed(self, power=power)

    def _in_background(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        self.require().background.submit(work, done)
        if self.machine.stop_at_save:
            self.machine.stop_at_save = False
            self.stop()

    def _sync_database(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        """Sync the database in the background. That takes longer than a sync of the log."""
        running = self.require()
        commit = running.parts.store.backend.syncs.next_commit()
        assert commit is not None, "the Ready loop has taken it"
        self._cluster.raft_checker.syncs_database(self, commit.index)
        running.process.call_later(self.work_seconds(), running.background.submit, work, done)

    def describe(self) -> str:
        if self.running is None:
            return "removed" if self.removed else "down"
        status, unfinished = self.running.parts.raft.status(), self.running.unfinished_work()
        return (
            f"{status.role_name} of {status.lead:x} in term {status.term}, log to {status.last_index}, commit"
            f" {status.commit}, applied {self.running.node.position.applied_index}"
            + (f", has not finished {unfinished}" if unfinished else "")
            + "".join(f", {one.cause}" for one in self.running.node.problems.current())
        )

    # --- ending -------------------------------------------------------------------------------------------

    def stop(self) -> None:
        """Ask the member to stop, as SIGTERM does."""
        if not self.stopping:
            self.stopping = True
            running = self.require()
            self._trace.fault(f"{self.name} is asked to stop")
            running.process.run(lambda: running.process.create_task(self._end(running)))

    async def _end(self, running: Running) -> None:
        """Stop in the order of ``stop`` in ``member/running.py``."""
        running.services.stop()
        await asyncio.sleep(CLOSE_SECONDS)
        if not running.failed.done():
            await running.peers.leader_transfer.before_stop()
        await running.driver.close()
        await running.peers.stop()
        self._close(running)

    def _close(self, running: Running) -> None:
        """Close the files. No other part of the member runs at this point."""
        if self.running is not running or not running.process.alive:
            return
        try:
            running.background.shutdown()
            running.parts.close()
        except DISK_ERRORS as error:
            self._trace.fault(f"{self.name} could not close its files: {type(error).__name__}")
            running.process.end()
            self._cluster.loop.call_soon(self._exit, running, self.machine.loses_power)
            return
        self._trace.fault(f"{self.name} has stopped")
        running.process.end()
        self._release_resources(running, power=False)
        self.running = None
        self.stopping = False
        self._notify_clients()
        self.machine.process_died()
        self._cluster.on_crash(self)

    def crash(self, *, power: bool) -> None:
        """Crash: cut the machine's power, or kill only the process."""
        running, self.running = self.running, None
        self.stopping = False
        if running is not None:
            running.process.end()
            self._notify_clients()
            self._release_resources(running, power=power)
            running.parts.lock.release()
        if power:
            self.machine.power_cut()
        else:
            self.machine.process_died()

    def _release_resources(self, running: Running, *, power: bool) -> None:
        """Release what the kernel would release for a dead process: its connections and its databases."""
        self._cluster.wires.process_ended(self, power=power)
        for store in running.databases:
            store.backend.abandon()

    def _notify_clients(self) -> None:
        calls = list(self.calls.values())
        self.calls.clear()
        for broken in calls:
            broken()

    def erase(self) -> None:
        """Remove the database's directory after the run."""
        if self.process is not None:
            self.crash(power=False)
        shutil.rmtree(self.machine.directory, ignore_errors=True)
