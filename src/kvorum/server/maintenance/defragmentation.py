"""Runs Defragment: replaces the database by a copy without free pages (``storage/mvcc/maintenance/``).

Clients are served meanwhile, unlike in etcd. The copy needs as much disk space as the data. Source: etcd
``storage/backend/backend.go`` (defrag).
"""

import asyncio
import os
import shutil
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from typing import Final, final

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.errors import ERR_STOPPED, UNKNOWN, EtcdError
from kvorum.runtime import failpoint
from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_DAMAGED, NICENESS
from kvorum.runtime.scheduler import Lane, scheduler_of
from kvorum.runtime.timers import Timers, pause
from kvorum.server.crashes import explained
from kvorum.server.maintenance.precedence import Hold, Precedence, RunOrStop
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.errors import BackendError, fault_in
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.maintenance.defragment import (
    AT_ONCE,
    Change,
    DatabaseCopy,
    Defragmentation,
    ReplacedError,
)
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.storage.snapshot.room import room_for_copy
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Histogram, histogram

_PROGRAM: Final = "kvorum.storage.snapshot.compact_copy"
_MAX_ROUNDS: Final = 20
"""How often to write the changes to the copy before the last ones are written at once."""
_PAUSE_SECONDS: Final = 0.001
"""How long the loop runs at least between two shares of the thread."""


def database_sizes(backend: Backend) -> dict[str, object]:
    size, in_use = backend.size, backend.size_in_use
    return {
        "current-db-size-bytes": size,
        "current-db-size": human_bytes(size),
        "current-db-size-in-use-bytes": in_use,
        "current-db-size-in-use": human_bytes(in_use),
    }


async def _write(copy: DatabaseCopy, changes: list[Change], thread: ThreadPoolExecutor, lane: Lane) -> None:
    """Write changes to the copy in its thread.

    Beside a busy loop, the thread waits for the interpreter's lock at each record, and clients write faster
    than it copies. So for many changes, the loop stands still for the thread's share of the time.
    """
    ended = threading.Event()

    def write() -> None:
        try:
            copy.write(changes)
        finally:
            ended.set()

    loop = asyncio.get_running_loop()
    writing = loop.run_in_executor(thread, write)
    while len(changes) >= AT_ONCE and not writing.done() and not ended.wait(lane.end() - loop.time()):
        await asyncio.wait([writing], timeout=_PAUSE_SECONDS)
    await writing


@final
class Defragmenter:
    """Defragments one member's database. Calls that arrive during a run share its result."""

    def __init__(
        self, store: Store, timers: Timers, run_or_stop_member: RunOrStop, precedence: Precedence, log: Logger
    ) -> None:
        self._precedence: Final = precedence
        self._store: Final = store
        self._timers: Final = timers
        self._run_or_stop_member: Final = run_or_stop_member
        self._log: Final = log
        self._running: asyncio.Task[EtcdError | None] | None = None
        self.on_change: Callable[[bool], None] | None = None
        """Called with True before the work begins, and with False when it has ended."""
        self.seconds: Final[Histogram] = histogram("etcd_disk_backend_defrag_duration_seconds")

    @property
    def is_running(self) -> bool:
        return self._running is not None

    async def run(self) -> None:
        """Return when the database is defragmented.

        Raises:
            EtcdError: ERR_STOPPED, or UNKNOWN if the disk is full or fails, or if it had to give way too
                often. The old database is still used.
        """
        if self._running is None:
            self._running = asyncio.get_running_loop().create_task(self._report())
            self._running.add_done_callback(self._ended)
        error = await asyncio.shield(self._running)
        if error is not None:
            raise error

    async def stop(self) -> None:
        """Cancel a running defragmentation, and wait until its thread and its files are gone."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])

    def _ended(self, _task: asyncio.Task[EtcdError | None]) -> None:
        self._running = None
        if self.on_change is not None:
            self.on_change(False)

    async def _report(self) -> EtcdError | None:
        if self.on_change is not None:
            self.on_change(True)
            await pause(self._timers, limits.HASH_POLL_SECONDS)  # clients learn of it before the work begins
        backend, started = self._store.backend, self._timers.time()
        before = backend.size
        self._log.info("defragmenting", {"path": backend.path, **database_sizes(backend)})
        try:
            await self._precedence.until_finished(self._defragment)
        except EtcdError as error:
            if not self._precedence.is_stopped:
                self._log.warn("failed to defragment", error=error)
            return error
        except ReplacedError:  # the new contents came from another member, in a new file
            return None
        except (BackendError, OSError) as error:
            self._log.warn("failed to defragment", error=error)
            return EtcdError(UNKNOWN, str(error))
        took = self._timers.time() - started
        self.seconds.observe(took)
        sizes = {"current-db-size-bytes-diff": backend.size - before, **database_sizes(backend)}
        self._log.info(
            "finished defragmenting directory", {"path": backend.path, **sizes}, took=f"{took:.3f}s"
        )
        return None

    async def _defragment(self, earlier_attempts: int) -> None:
        store = self._store
        async with AsyncExitStack() as turn:
            await self._wait_to_begin(turn)
            with room_for_copy(os.path.dirname(store.backend.path), store.backend.size_in_use):
                # A process cannot raise its priority later, so only a new attempt can hurry.
                await self._replace_by_copy(turn, 0 if earlier_attempts else NICENESS)

    async def _wait_to_begin(self, turn: AsyncExitStack) -> None:
        """Wait until the store is ready and ``turn`` allows a process. Neither wait holds up another job."""
        store = self._store

        def is_busy() -> bool:
            self._check_running()
            return bool(store.compactions.is_pending or store.must_wait() or store.backend.restarted_readers)

        with self._precedence.waiting("a defragmentation waits for compactions, a hash or a snapshot"):
            while True:
                while is_busy():
                    store.compactions.check_can_finish()
                    await pause(self._timers, limits.HASH_POLL_SECONDS)
                await turn.enter_async_context(process.turn_for(_PROGRAM))
                if not is_busy():
                    return
                await turn.aclose()

    async def _replace_by_copy(self, turn: AsyncExitStack, niceness: int) -> None:
        store = self._store
        directory = tempfile.mkdtemp(prefix=TEMPORARY_PREFIX, dir=os.path.dirname(store.backend.path))
        thread = ThreadPoolExecutor(1, "kvorum-defragment")
        self._run_or_stop_member(store.commit)
        work = Defragmentation(store)
        try:
            with self._precedence.holding("a defragmentation") as hold:
                path = os.path.join(directory, "db")
                await self._copy(work, hold, path, niceness)
                await turn.aclose()
                await self._catch_up(work, hold, path, thread)
        finally:
            work.close()
            await asyncio.get_running_loop().run_in_executor(thread, shutil.rmtree, directory, True)
            thread.shutdown(wait=False)

    async def _copy(self, work: Defragmentation, hold: Hold, path: str, niceness: int) -> None:
        backend = self._store.backend
        if failpoint.enabled:
            failpoint.hit_or_fail("defragOpenFileError")
            failpoint.hit("defragBeforeCopy")
            failpoint.hit_or_fail("defragdbFail")
        numbers = (backend.map_bytes, *FileIdentity.of(backend.path))
        arguments = [backend.path, *map(str, numbers), path, str(niceness)]

        def let_go() -> None:
            work.close()  # at once, because a process that waits for the disk ends late
            copying.reschedule(0)

        try:
            async with asyncio.timeout(None) as copying:
                hold.let_go = let_go
                async with process.start_now(_PROGRAM, arguments, ()) as child:
                    done = await process.result_of(child)
        except TimeoutError:
            hold.check()
            raise
        finally:
            hold.let_go = work.close
        hold.check()
        work.check_not_replaced()
        done = await explained(done, backend.path)
        if done.code == DATABASE_DAMAGED:
            raise backend.file.damaged(fault_in(done.error))
        if done.code:
            raise OSError(done.error)

    async def _catch_up(
        self, work: Defragmentation, hold: Hold, path: str, thread: ThreadPoolExecutor
    ) -> None:
        backend, loop = self._store.backend, asyncio.get_running_loop()
        copy = await loop.run_in_executor(thread, DatabaseCopy, path, backend, work.last_revision)
        taken: list[Change] = []
        try:
            for number in range(_MAX_ROUNDS):
                if number:
                    await loop.run_in_executor(thread, copy.backend.resume)
                    await loop.run_in_executor(thread, copy.write, taken)
                await self._write_changes(work, hold, copy, thread)
                await loop.run_in_executor(thread, copy.commit)
                await loop.run_in_executor(thread, copy.backend.suspend)
                await self._until_unpaused(hold)
                taken = work.take()
                if not work.waiting:
                    break
            hold.let_go = lambda: None  # finishing is now the fastest way
            await self._replace(work, copy, taken)
        finally:
            work.close()  # compactions need not wait until a large file is freed
            await loop.run_in_executor(thread, copy.backend.abandon)

    async def _replace(self, work: Defragmentation, copy: DatabaseCopy, taken: list[Change]) -> None:
        """Complete the copy and put it in place. Log entries wait meanwhile.

        The copy is durable at once, so it must not be ahead of the log. It is not, once the store's own last
        commit is durable.
        """
        store = self._store
        store.backend.holds += 1
        try:
            self._run_or_stop_member(store.commit)
            while store.backend.syncs.unsynced:
                await pause(self._timers, _PAUSE_SECONDS)
                self._check_running()
            self._run_or_stop_member(store.commit)
            work.complete(copy, taken)
            self._run_or_stop_member(lambda: work.replace(copy))
        finally:
            store.backend.holds -= 1

    async def _write_changes(
        self, work: Defragmentation, hold: Hold, copy: DatabaseCopy, thread: ThreadPoolExecutor
    ) -> None:
        """Write changes to the copy, until one trip to the thread has had all of them."""
        lane = scheduler_of(self._timers).maintenance
        while True:
            await self._until_unpaused(hold)
            changes = work.take()
            while work.waiting and lane.admits(self):
                changes += work.take()
            is_last = not work.waiting
            await _write(copy, changes, thread, lane)
            if is_last:
                return

    async def _until_unpaused(self, hold: Hold) -> None:
        """Wait until no log entry is partly applied. Raises ERR_STOPPED or GaveWayError."""
        self._check_running()
        while self._store.must_wait():
            await pause(self._timers, limits.HASH_POLL_SECONDS)
            self._check_running()
        hold.check()

    def _check_running(self) -> None:
        if self._precedence.is_stopped:
            raise ERR_STOPPED
