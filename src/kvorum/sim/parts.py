"""Adapters between a simulated member's parts: files, a background thread, and hooks for the checkers."""

import asyncio
import errno
import os
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, final

from kvorum.config.settings import Config
from kvorum.raft.types import ENTRY_NORMAL, Entry, Message, Snapshot
from kvorum.server.ready import MessageSender, StateMachine
from kvorum.server.snapshots.local import LoadedState
from kvorum.server.snapshots.transfer import SnapshotSink
from kvorum.sim.platform.machine import SimulatedMachine
from kvorum.sim.platform.process import Process
from kvorum.sim.trace import ViolationError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.wal import segments
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.logging import ERROR, Logger

DISK_ERRORS: Final = (OSError, BackendError, WalError)
"""Errors that a disk can cause. A member that gets one ends and starts again."""


FAULT_LINES: Final = (
    b"a request failed in a callback",
    b"ignored a log entry that cannot be applied",
    b"was the log corrupted, truncated, or lost?",
)
"""What a member logs when its own code fails and it can continue."""
DELIBERATE_FAULT: Final = "this caller fails on purpose"
"""The text of the exception that a test raises in a callback. It is no fault of the member."""


@final
class InjectedMemoryError(MemoryError):
    """A lack of memory that a test has caused. It may fail one request, and is no fault of the member."""


@final
class FaultOutput:
    """The output of a member's log. Lines that report a fault of the program end the run."""

    def write(self, level: int, line: bytes) -> None:
        """Check a line, and then fail as a closed stderr does.

        A fault is raised in the loop, because a logger continues after errors.
        """
        is_deliberate = DELIBERATE_FAULT.encode() in line or InjectedMemoryError.__name__.encode() in line
        if not is_deliberate and any(text in line for text in FAULT_LINES):
            asyncio.get_running_loop().call_soon(_fail, line.decode("utf-8", "replace"))
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))


def _fail(line: str) -> None:
    raise ViolationError("program", line)


def silent_log() -> Logger:
    """Return a logger that writes nothing, but ends the run if it reports a fault of the program."""
    return Logger((FaultOutput(),), level=ERROR)


@final
@dataclass(eq=False)
class SimulatedFiles:
    """The files of the log and the snapshots on the simulated disk (``member/start/files.py``)."""

    config: Config
    machine: SimulatedMachine
    wal: Wal
    snapshotter: Snapshotter
    received: SnapshotSink

    def save(self, snapshot: Snapshot) -> None:
        self.snapshotter.save(snapshot)

    def release_to(self, index: int) -> None:
        self.wal.release_to(index)

    def purge(self, newest: WalSnapshot) -> None:
        segments.purge(str(self.config.wal_path), ".wal", self.config.max_wals, self.machine.disk)
        self.snapshotter.purge(self.config.max_snapshots, newest)

    def install(self, index: int) -> LoadedState:
        if self.machine.fail_next_install:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return self.received.install(index)


@final
@dataclass(eq=False)
class ObservedNode:
    """The node as the Ready loop sees it.

    The Raft checker sees every entry before the node, every snapshot after it.
    """

    node: StateMachine
    applied: Callable[[Entry], None]
    installed: Callable[[Snapshot], None]
    configured: Callable[[int], None]

    def __post_init__(self) -> None:
        self.position = self.node.position
        self.leader_changed = self.node.leader_changed
        self.save_snapshot = self.node.save_snapshot

    def apply(self, entries: Sequence[Entry]) -> None:
        """Show the entries to the checkers, then apply them: the node answers clients while it applies."""
        for entry in entries:
            self.applied(entry)
        self.node.apply(entries)
        if any(entry.type != ENTRY_NORMAL for entry in entries):
            self.configured(self.position.applied_index)

    def install_snapshot(self, snapshot: Snapshot) -> None:
        self.node.install_snapshot(snapshot)
        self.installed(snapshot)


@final
class ObservedSender:
    """A transport that shows each message to the Raft checker before it sends it."""

    def __init__(self, transport: MessageSender, sent: Callable[[Message], None]) -> None:
        self._transport: Final = transport
        self._sent: Final = sent

    def send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            self._sent(message)
        self._transport.send(messages)


@final
@dataclass(eq=False)
class SimulatedThread:
    """The member's background thread, which runs one job after another (``BackgroundThread``)."""

    machine: SimulatedMachine
    process: Process
    failed: Callable[[BaseException], None]

    def __post_init__(self) -> None:
        self._waiting: deque[tuple[Callable[[], None], Callable[[], None]]] = deque()

    def submit(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        """Run ``work`` after the disk's delay, then call ``done`` on the loop."""
        self._waiting.append((work, done))
        if len(self._waiting) == 1:
            self.machine.when_synced(self.process, self._run)

    def _run(self) -> None:
        if not self._waiting:
            return  # the member stopped, and ``shutdown`` has finished all jobs
        work, done = self._waiting.popleft()
        try:
            work()
        except (*DISK_ERRORS, MemoryError) as error:
            self.failed(error)
            return
        self.process.call_soon(done)
        if self._waiting:
            self.machine.when_synced(self.process, self._run)

    def shutdown(self) -> None:
        """Finish all submitted jobs, as an executor does. Their ``done`` functions are not called.

        Raises:
            OSError, BackendError, WalError: the disk failed.
        """
        while self._waiting:
            self._waiting.popleft()[0]()
