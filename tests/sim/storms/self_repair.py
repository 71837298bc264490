"""The real self-repair and the real scrubber in one run of a simulated member.

This module does what ``member/start/opening.py`` and ``member/running.py`` do in a real one. A member with
the flags has a process before it has a node, because it may wait for a long time before it opens its files.
"""

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final, cast, final
from unittest.mock import patch

from kvorum.config.settings import Config
from kvorum.features.scrub.scrubber import Scrubber
from kvorum.member.integrity import start_check
from kvorum.member.integrity.self_repair import admission, set_aside
from kvorum.member.integrity.self_repair.admission import AdmissionNeeds
from kvorum.member.integrity.shell import ChecksHost, IntegrityChecks
from kvorum.member.integrity.watch import Watch
from kvorum.member.start.bootstrap import (
    Bootstrap,
    BootstrapError,
    JoinedCluster,
    Machine,
    OpenedFiles,
    has_snapshots,
)
from kvorum.member.start.catch_up_check import CatchUpCheck
from kvorum.member.start.joining import find_members
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import timed_server
from kvorum.net.tls.dial import ClientTls
from kvorum.sim.parts import DISK_ERRORS, silent_log
from kvorum.sim.peers import StreamPeers, connect_to_member
from kvorum.sim.platform.process import Process
from kvorum.sim.trace import ViolationError
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

Opened = Callable[[OpenedFiles, Callable[[str], Store], bool], None]
"""Gets the files, the function that opens other databases, and whether the start was forced."""


@contextmanager
def failpoints(hit: Callable[[str], None]) -> Iterator[None]:
    """Call ``hit`` at each failpoint of self-repair while the context lasts, and at no other one."""
    with ExitStack() as stack:
        for module in (admission, set_aside, start_check):
            stack.enter_context(patch.object(module, "failpoint", SimpleNamespace(enabled=True, hit=hit)))
        yield


@final
class _TraceOutput:
    """Copies the log of self-repair to the trace, without the paths that differ between runs."""

    def __init__(self, cluster: StormCluster, member: StormMember) -> None:
        self._cluster: Final = cluster
        self._member: Final = member

    def write(self, level: int, line: bytes) -> None:
        """Add a line to the trace. An unexpected error ends the run, unless the disk has caused it."""
        fields = json.loads(line)
        if fields["msg"].startswith("the member stops"):
            self._member.exit_advice = fields["advice"]
        text = ": ".join(str(fields[key]) for key in ("msg", "name", "reason", "error") if key in fields)
        text = f"{self._member.name}: {text}".replace(self._cluster.directory, "")
        self._cluster.trace.note(text)
        if "unexpected error" in text and not self._member.machine.has_fault:
            self._cluster.loop.call_exception_handler({"exception": ViolationError("program", text)})


@final
class SimulatedRepair:
    """Self-repair in one process. Create it inside that process."""

    def __init__(
        self, cluster: StormCluster, member: StormMember, process: Process, machine: Machine
    ) -> None:
        self._cluster: Final = cluster
        self._member: Final = member
        self._config: Final = member.config
        self.process: Final = process
        self.http: Final = timed_server(silent_log())
        host = ChecksHost(
            client=HttpClient(tls=cast("ClientTls", cluster.tls), connect=connect_to_member),
            files=member.volume.files,
            find_members=find_members,
            new_id=lambda: 1 + member.machine.dice.getrandbits(63),
            run_in_thread=partial(process.run_in_executor, None),
            archive_obstacle=self._archive_obstacle,
            fail=member.fail,
            stop_serving=lambda: None,  # simulated clients call the node, which has stopped
            stop_as_removed=member.stop_as_removed,
            open_files=partial(self._open_files, machine),
        )
        self._log: Final = Logger((_TraceOutput(cluster, member),))
        self.shell: Final = IntegrityChecks(member.config, host, self._log)
        self.watch: Final = Watch(self.shell)
        self._unused: OpenedFiles | None = None
        """The files while they are open, but have no node."""
        self.has_force_flag: Final = member.config.force_new_cluster
        self._is_forced = False
        self._bootstrap: Bootstrap
        self._scrubber: Scrubber | None = None
        self._catch_up_check: CatchUpCheck

    async def _archive_obstacle(self) -> str:
        await asyncio.sleep(self._member.work_seconds())
        return "the archive has a history" if self._cluster.repair_checker.archive_has_history else ""

    async def enter(self, opened: Opened) -> None:
        """Wait until the member may use its files, and pass them on. The process ends if that fails."""
        member, cluster = self._member, self._cluster
        try:
            parts = await start_check.StartCheck(self.shell).run(self.http)
            opened(parts, self._bootstrap.open_store, self._is_forced)
            member.start_error = ""
        except (*DISK_ERRORS, DamageError, BootstrapError) as error:
            member.start_error = str(error)
            text = f"{member.name} cannot start: {error}".replace(cluster.directory, "")
            checker = cluster.repair_checker
            is_out = member.exits_as_removed and member.id in checker.removed | checker.forced_out
            if not (is_out or member.machine.has_fault or checker.is_harmed(member)):
                raise ViolationError("recovery", text) from error
            cluster.trace.fault(text)
            self.die(power=member.machine.loses_power)

    def die(self, *, power: bool) -> None:
        """End the process from within."""
        self.process.end()
        self._cluster.loop.call_soon(self._crash, power)

    def _crash(self, power: bool) -> None:
        if self._member.self_repair is self:
            self._cluster.crashed(self._member, power=power)

    async def _open_files(
        self, machine: Machine, config: Config, joined: JoinedCluster | None
    ) -> OpenedFiles:
        self._member.volume.before_opening()
        # Raft logs an error when it finds that entries are lost, which is no fault of the program then.
        log = Logger(()) if self._cluster.repair_checker.is_harmed(self._member) else silent_log()
        self._bootstrap = Bootstrap(config, log, clock=self.process.time, machine=machine)
        is_new = not (self._bootstrap.has_data or config.database_path.exists())
        self._is_forced = config.force_new_cluster
        founds = is_new and joined is None and not has_snapshots(config, machine.disk)
        self._cluster.repair_checker.opens(
            self._member, founds=founds, joined=joined, is_forced=self._is_forced
        )
        if is_new:
            self._cluster.at_step("bootstrap_before_wal")
        parts = self._unused = self._bootstrap.open(joined)
        object.__setattr__(parts, "close", partial(self._close, parts.close))
        return parts

    def _close(self, close: Callable[[], None]) -> None:
        """Close the files, unless the tasks of a dead process ask for that while they are unwound."""
        if self.process.alive:
            self._unused = None
            close()

    def abandon(self) -> None:
        """Release the files of a process that has died without a node."""
        if self._unused is not None:
            self._unused.store.backend.abandon()
            self._unused.lock.release()

    def attach(self, running: Running) -> None:
        """Prepare a node that has not started yet."""
        peers, parts, machine = running.peers, running.parts, self._member.machine
        assert isinstance(peers, StreamPeers), "self-repair needs connections"
        self._unused = None
        self._catch_up_check = CatchUpCheck(self._config, parts.cluster, parts.raft)
        parts.raft.campaign_only_if(self._catch_up_check.has_all_members)
        self._scrubber = Scrubber(
            self._config,
            running.node,
            parts.raft,
            parts.wal,
            peers.client,
            peers.peering.source,
            peers.leader_transfer.before_stop,
            silent_log(),
            disk=machine.disk,
            wall_clock=machine.wall_seconds,
        )
        self._scrubber.install(self.http)

    def begin(self, running: Running) -> None:
        """Begin beside a node that has started."""
        assert isinstance(running.peers, StreamPeers), "self-repair needs connections"
        assert self._scrubber is not None, "attached before"
        tasks = running.peers.maintenance
        needs = AdmissionNeeds(tasks.removal, tasks.learners.promote, self._scrubber.verify_files)
        self.watch.start(self.http, running.driver, running.peers.transport, needs)

    def published(self) -> None:
        """Finish the start of a member that has caught up. Raises CatchUpCheckError."""
        assert self._scrubber is not None, "attached before"
        self._catch_up_check.finish()
        self._scrubber.start()

    async def scrub(self) -> None:
        """Return after a scrub that has begun since this call. The first call may join a running one."""
        assert self._scrubber is not None, "attached before"
        for _ in range(2):
            await self._scrubber.run()

    async def stop(self) -> None:
        """Begin no further action."""
        self.watch.stop()
        if self._scrubber is not None:
            await self._scrubber.stop()
