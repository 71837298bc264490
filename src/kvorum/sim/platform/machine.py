"""The machine of one member: a clock with drift, a disk that can lose data, and power that can fail.

The log and the ``.snap`` files are on the disk of ``storage/wal/memdisk.py``, the worst that POSIX allows:
after a power cut, each sector that was not synced may or may not be there. The database is a real LMDB file
in a temporary directory. Its unsynced sectors are lost in the same way (``DatabaseDisk``). A commit and
each sync can fail.

A process can end in two ways. After a kill, its writes stay in the kernel's cache: the next process reads
them, although a power cut could still destroy them. After a power cut, only synced data is certain to be
there.
"""

import errno
import os
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, final

from kvorum.raft.types import Entry, HardState
from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.sim.platform.process import Process
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Batch, Wal
from kvorum.storage.wal.writer import Done

SEGMENT_BYTES: Final = 16 * 1024
"""Small, so that a run cuts many segments."""


STALL_CHECK_SECONDS: Final = 0.25
WORK_SECONDS: Final = 0.02
START_OF_TIME: Final = 1.6e9
"""The wall clock at the start of a run, in seconds since 1970."""
_SECTOR_BYTES: Final = 512


@final
class DatabaseDisk:
    """The disk under the databases that one process has open.

    A database is a real LMDB file, so this disk cannot hold its writes back. It remembers the file's contents
    at each sync instead. A power cut then returns some of the sectors that have changed since to them.
    """

    def __init__(self) -> None:
        self.fail_at = -1
        """The number of syncs that still succeed, or -1 for all."""
        self._synced: Final[dict[int, bytes]] = {}

    def sync(self, handle: int) -> None:
        """Sync an open file. Raises OSError as ``fail_at`` says."""
        if self.fail_at == 0:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        self.fail_at = max(self.fail_at - 1, -1)
        status = os.fstat(handle)
        self._synced[status.st_ino] = os.pread(handle, status.st_size, 0)

    def cut_power(self, path: str, dice: random.Random) -> None:
        """Lose each unsynced sector of a closed database, or keep it, at random."""
        synced = self._synced.get(os.stat(path).st_ino) if os.path.exists(path) else None
        if synced is None:
            return
        lost_share = dice.choice((0.1, 0.5, 1.0))
        with open(path, "r+b") as file:
            contents = bytearray(file.read())
            for at in range(0, len(contents), _SECTOR_BYTES):
                if dice.random() < lost_share:
                    sector = slice(at, at + _SECTOR_BYTES)
                    contents[sector] = synced[sector] or bytes(_SECTOR_BYTES)
            file.seek(0)
            file.write(contents)


class SimulatedMachine:
    """A member's disk, wall clock and power, and the faults they have at the moment."""

    def __init__(self, loop: SimulatedLoop, directory: str, dice: random.Random) -> None:
        self.loop: Final = loop
        self.directory: Final = directory
        """The directory of the member's database, the only part on the real disk."""
        self.dice: Final = dice
        self.disk = MemoryDisk()
        self.database = DatabaseDisk()
        self.sync_seconds = 0.001
        """Average duration of a sync."""
        self.stalled_until = 0.0
        self.has_power = True
        """False from a power cut to the next start."""
        self.stop_at_save = False
        """Whether the member is asked to stop when it begins to save a ``.snap`` file."""
        self.wall_error_seconds = 0.0
        """How far the wall clock is ahead of the true time."""
        self.fail_next_sync = False
        self.fail_next_commit = False
        self.fail_next_install = False
        """Whether the power fails after the log got a snapshot's marker, before the database is replaced."""

    @property
    def loses_power(self) -> bool:
        """Whether a failure of the disk stands for a power cut."""
        return self.disk.fail_at == 0 or self.database.fail_at == 0 or self.fail_next_install

    def when_synced(self, process: Process, synced: Callable[[], None]) -> None:
        """Call ``synced`` when a sync that starts now is done. Stalls of the disk delay it."""
        loop = self.loop

        def check() -> None:
            if self.stalled_until > loop.now:
                loop.call_later(min(self.stalled_until - loop.now, STALL_CHECK_SECONDS), process.run, check)
            else:
                synced()

        took = self.sync_seconds * (0.5 + 0.5 * self.dice.expovariate(1.0)) + 0.0001
        loop.call_later(took, process.run, check)

    def work_seconds(self) -> float:
        """Return how long a thread or another process needs for a job."""
        return WORK_SECONDS * self.dice.expovariate(1.0)

    def wall_seconds(self) -> float:
        """Return the time of the wall clock, in seconds since 1970."""
        return START_OF_TIME + self.loop.now + self.wall_error_seconds

    def set_wall_clock(self) -> None:
        """Set the wall clock for the next run: usually to the first start's time, else up to an hour off."""
        back = -self.loop.now
        self.wall_error_seconds = self.dice.choice((back, back, back, back, -3600.0, 3600.0, 0.0))

    def inject_commit_errors(self, backend: Backend) -> None:
        """Make commits of a database fail as ``fail_next_commit`` says."""
        before = backend.before_commit

        def before_commit() -> None:
            if before is not None:
                before()
            if self.fail_next_commit:
                raise backend.fail("commit", OSError(errno.EIO, os.strerror(errno.EIO)))

        backend.before_commit = before_commit

    def process_died(self) -> None:
        """Drop the disk's open files and its faults: the process was killed."""
        self._clear_faults()
        self.disk.kill()

    def power_cut(self) -> None:
        """Cut the power. Each write that was not synced is kept or lost at random."""
        path = os.path.join(self.directory, "member", "snap", "db")
        self.database.cut_power(path, random.Random(self.dice.random()))
        self._clear_faults()
        self.has_power = False
        self.disk = self.disk.crash(self.dice)

    def _clear_faults(self) -> None:
        self.disk.fail_at = -1
        self.disk.fail_errno = errno.EIO
        self.disk.capacity_bytes = 1 << 40
        self.fail_next_sync = self.fail_next_install = self.fail_next_commit = False
        self.database = DatabaseDisk()

    def fill(self) -> None:
        self.disk.fail_errno = errno.ENOSPC
        self.disk.capacity_bytes = 0


class WrittenBatch(NamedTuple):
    """What one batch writes to the log."""

    hard_state: HardState | None
    entries: Sequence[Entry]
    marker: WalSnapshot | None


@final
class RecordingWal:
    """A ``Wal`` that records what it was given, to tell the Raft checker what a sync makes durable.

    The marker of the member's own snapshot replaces no entries, and a commit index makes nothing durable, so
    neither is recorded.
    """

    def __init__(self, wal: Wal) -> None:
        self._wal: Final = wal
        self.prepared: list[WrittenBatch] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wal, name)

    def prepare(
        self, hard_state: HardState | None, entries: Sequence[Entry], received: WalSnapshot | None = None
    ) -> Batch:
        self.prepared.append(WrittenBatch(hard_state, tuple(entries), received))
        return self._wal.prepare(hard_state, entries, received)


@final
@dataclass(eq=False)
class SimulatedWriter:
    """Writes a batch at once and syncs it after the disk's delay (``storage/wal/writer.py``).

    ``durable`` receives what a finished sync made durable, before the member does.
    """

    log: RecordingWal
    machine: SimulatedMachine
    process: Process
    durable: Callable[[Sequence[WrittenBatch]], None]

    def __post_init__(self) -> None:
        self._done: Done | None = None
        self._submitted_at = 0.0

    @property
    def busy(self) -> bool:
        return self._done is not None

    def stalled_seconds(self) -> float:
        """Return how long the current batch has been in progress, or 0.0 without one."""
        return self.process.time() - self._submitted_at if self._done is not None else 0.0

    def submit(self, batch: Batch, done: Done) -> None:
        """Make ``batch`` durable, then call ``done``."""
        assert self._done is None, "a batch is in progress"
        self._done = done
        self._submitted_at = self.process.time()
        written, self.log.prepared = self.log.prepared, []
        handle = -1
        if not batch.next_head:
            try:
                handle = self.log.write_unsynced(batch)
            except Exception as error:
                refused = error
                self.process.call_soon(lambda: self._finish(refused, 0.0))
                return
        self.machine.when_synced(self.process, lambda: self._synced(batch, handle, written))

    def _synced(self, batch: Batch, handle: int, written: list[WrittenBatch]) -> None:
        machine = self.machine
        failure: Exception | None = None
        try:
            if machine.fail_next_sync:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            if handle >= 0:
                machine.disk.fdatasync(handle)
            else:
                self.log.flush(batch)
        except Exception as error:
            failure = error
            self.log.fail(error)
        else:
            self.durable(written)
        self._finish(failure, self.stalled_seconds())

    def _finish(self, error: BaseException | None, took: float) -> None:
        done, self._done = self._done, None
        assert done is not None, "no batch is in progress"
        done(error, took)
