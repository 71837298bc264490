"""Background jobs on the store: hashes, compactions, defragmentation and reads of many keys.

Each job runs in short slices, so that the loop serves other requests in between. ``precedence.py`` says
which one goes first.
"""

from collections import deque
from collections.abc import Callable
from contextlib import closing, nullcontext
from datetime import timedelta
from functools import partial
from math import inf
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.errors import ERR_COMPACTED, ERR_FUTURE_REV, ERR_STOPPED
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import call_back
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import Timers, pause
from kvorum.server.fair_lock import FairLock
from kvorum.server.maintenance.defragmentation import Defragmenter, database_sizes
from kvorum.server.maintenance.precedence import Precedence, RunOrStop
from kvorum.server.options import NodeOptions
from kvorum.server.reads.long_reads import LongReads
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.maintenance.hash import HashKvResult
from kvorum.storage.mvcc.scan import CompactedError, FutureRevisionError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.syncs import MAX_UNSYNCED_FOR_COMPACTION
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Histogram, histogram
from kvorum.telemetry.problems import Problems

COMPACTION_SECONDS_PER_PUT: Final = 0.0001
"""A slice of a compaction takes this long for each put since the last one. Removing a revision takes a
tenth of that, so the compaction gains on a client that writes a lot."""
COMPACTION_SLICE_SECONDS: Final = 0.003
"""Length of one slice of removing compacted revisions on an idle loop. Requests wait for a few slices."""

_WAIT_FOR_WATCHERS_SECONDS: Final = 3.0
"""How long a compaction waits for watchers that catch up. After a large revision, that is all of them."""


class Job[R](Protocol):
    """A hash that is computed in steps (``storage/mvcc/maintenance/hash.py``)."""

    @property
    def result(self) -> R: ...

    def step(self) -> bool:
        """Run one step. Returns True when the hash is complete."""

    def close(self) -> None: ...


@final
class Hashes:
    """Computes the hashes of one member's store for clients and members, one at a time.

    A hash of the keys holds back later compactions, and fails with an EtcdError if it has to give way to them
    too often. A hash stops when the requesting task is cancelled.
    """

    def __init__(
        self, store: Store, timers: Timers, run_or_stop_member: RunOrStop, precedence: Precedence
    ) -> None:
        self._precedence: Final = precedence
        self._store: Final = store
        self._timers: Final = timers
        self._run_or_stop_member: Final = run_or_stop_member
        self._lock: Final = FairLock()
        self.backend_seconds: Final = histogram("etcd_mvcc_hash_duration_seconds")
        self.revision_seconds: Final = histogram("etcd_mvcc_hash_rev_duration_seconds")

    async def hash_kv(self, revision: int, client: object = None) -> HashKvResult:
        """Hash the key space up to ``revision``; 0 means the current revision.

        ``client`` is the connection that asks, or None for members. They take turns.

        For the revision of one of the last compactions, return the hash from before that compaction.
        Raises ERR_COMPACTED, ERR_FUTURE_REV, ERR_STOPPED.
        """

        def begin() -> Job[HashKvResult]:
            try:
                return self._store.hash_kv_job(revision)
            except CompactedError:
                raise ERR_COMPACTED from None
            except FutureRevisionError:
                raise ERR_FUTURE_REV from None

        known = self._store.compactions.hashes
        # A compaction may find the hash while this one is calculated.
        found = None if revision in known else await self._run(begin, self.revision_seconds, client)
        found = known.get(revision, found)
        assert found is not None, "either known or calculated"
        if 0 < revision < found.hash_revision:  # a snapshot without this revision has replaced the store
            raise ERR_COMPACTED
        return found._replace(revision=self._store.revision) if revision in known else found

    async def hash_backend(self, client: object) -> int:
        """Hash the whole backend, after the running compactions. Raises EtcdError: ERR_STOPPED."""
        return await self._run(self._store.hash_job, self.backend_seconds, client, after_compactions=True)

    async def run[R](self, begin: Callable[[Store], Job[R]]) -> R:
        """Compute another kind of hash, which etcd's metrics do not count. Raises EtcdError: ERR_STOPPED."""
        return await self._run(partial(begin, self._store), None, None)

    async def _run[R](
        self,
        begin: Callable[[], Job[R]],
        seconds: Histogram | None,
        client: object,
        *,
        after_compactions: bool = False,
    ) -> R:
        async def attempt(_number: int) -> R:
            async with self._lock.held_for(client):
                # Nothing can be committed while an entry is applied in steps.
                while (
                    self._store.must_wait() or (after_compactions and self._store.compactions.is_pending)
                ) and not self._precedence.is_stopped:
                    if after_compactions:
                        self._store.compactions.check_can_finish()
                    await pause(self._timers, limits.HASH_POLL_SECONDS)
                if self._precedence.is_stopped:
                    raise ERR_STOPPED
                began = self._timers.time()
                holding = nullcontext() if after_compactions else self._precedence.holding("a hash")
                with holding as hold, closing(begin()) as job:
                    while not self._step(job):
                        await checkpoint(scheduler_of(self._timers).long, self)
                        if hold is not None:
                            hold.check()
                    if seconds is not None:
                        seconds.observe(self._timers.time() - began)
                    return job.result

        return await self._precedence.until_finished(attempt)

    def _step[R](self, job: Job[R]) -> bool:
        """Run one step. Returns True when complete. Raises ERR_STOPPED, also if the disk has failed."""
        outcome: bool | DamagedDatabaseError | None = None

        def step() -> None:
            nonlocal outcome
            try:
                outcome = job.step()
            except DamagedDatabaseError as error:  # only the hash fails
                outcome = error

        if self._store.must_wait() and not self._precedence.is_stopped:
            return False
        if not self._precedence.is_stopped:
            self._run_or_stop_member(step)
        if outcome is None:
            raise ERR_STOPPED
        if isinstance(outcome, DamagedDatabaseError):
            raise outcome
        return outcome


@final
class CompactionTimes:
    """Runs the slices of compactions, measures them, and logs the end of each compaction."""

    def __init__(self, log: Logger) -> None:
        self._log: Final = log
        self.slice_ms: Final = histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds")
        self.index_ms: Final = histogram("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds")
        """The same slices in other buckets: each compacts the index together with the database."""
        self.total_ms: Final = histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds")
        self.last_ended: float | None = None
        """When the last compaction ended, on the loop's clock."""
        self._began: float | None = None
        self._compacted = 0
        """How many revisions the store had compacted when the running compaction began."""

    def run(self, store: Store, clock: Callable[[], float], seconds: float, batch: int) -> bool:
        finished = store.compactions.finished_revision
        began = clock()
        if self._began is None:
            self._began, self._compacted = began, store.compactions.deleted
        done = store.compactions.step(seconds, clock, batch=batch)
        now = clock()
        self.slice_ms.observe((now - began) * 1000)
        self.index_ms.observe((now - began) * 1000)
        if store.compactions.finished_revision != finished:
            self.total_ms.observe((now - self._began) * 1000)
            self.last_ended = now
            self._report(store, now - self._began)
            self._began, self._compacted = None if done else now, store.compactions.deleted
        return done

    def _report(self, store: Store, seconds: float) -> None:
        revision = store.compactions.finished_revision
        fields: dict[str, object] = {
            "compact-revision": revision,
            "took": timedelta(seconds=seconds),
            "number-of-keys-compacted": store.compactions.deleted - self._compacted,
        }
        if revision in store.compactions.hashes:
            fields["hash"] = store.compactions.hashes[revision].hash
        self._log.info("finished scheduled compaction", fields | database_sizes(store.backend))


@final
class BackgroundJobs:
    """Runs the background jobs of one member.

    Invariant: until ``stop``, a slice is scheduled (``_compacting``) while there are revisions to compact.
    """

    def __init__(
        self,
        store: Store,
        hub: WatchHub,
        timers: Timers,
        run_or_stop_member: RunOrStop,
        log: Logger,
        options: NodeOptions,
        problems: Problems,
    ) -> None:
        self._store: Final = store
        self._hub: Final = hub
        self._timers: Final = timers
        self._run_or_stop_member: Final = run_or_stop_member
        self._log: Final = log
        self._compaction_batch: Final = options.compaction_batch
        self._pause_seconds: Final = options.compaction_sleep_seconds
        """The longest time between two slices of a compaction."""
        self.is_throttled = True
        """Whether compactions make that pause. It is not needed before the member serves."""
        self.precedence: Final = Precedence(store, timers, options.quota_bytes, problems, log)
        self.hashes: Final = Hashes(store, timers, run_or_stop_member, self.precedence)
        self.defragmenter: Final = Defragmenter(store, timers, run_or_stop_member, self.precedence, log)
        self._compaction_waiters: Final[deque[tuple[int, Callable[[], None]]]] = deque()
        self._puts = 0
        """How many puts the store had done at the last slice."""
        self._operations = 0
        """The same for all reads and writes."""
        self._compacting = False
        self._not_begun: Final[deque[tuple[int, float]]] = deque()
        """Compactions that have not begun: the revision, and until when it waits for watchers."""
        self.compaction_times: Final = CompactionTimes(log)
        self.reads: Final = LongReads(timers, options.memory, lambda: store.counters.scan_memory_bytes)
        self.compact()  # the member may have stopped during a compaction

    def stop(self) -> None:
        """Stop all jobs, because the store is about to be closed."""
        self.precedence.is_stopped = True
        self.reads.stop()

    # --- compaction ---------------------------------------------------------------------------------------

    def compact(self) -> None:
        """Start removing compacted revisions, if there are any and that is not running already."""
        store, not_begun = self._store, self._not_begun
        if store.compact_revision > (not_begun[-1][0] if not_begun else store.intact_revision):
            not_begun.append((store.compact_revision, self._timers.time() + _WAIT_FOR_WATCHERS_SECONDS))
        if store.compactions.is_pending and not self._compacting:
            self._compacting = True
            self._puts = store.counters.puts
            self._timers.call_later(0, lambda: self._run_or_stop_member(self._compact))

    def when_compacted(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once the revisions of all applied compactions are durably removed."""
        # Only the store knows of a compaction while its entry is being applied.
        if self._compacting or self._store.compactions.is_pending:
            self._compaction_waiters.append((self._store.compact_revision, callback))
        else:
            self._store.backend.syncs.when_durable(partial(self._answer, callback))

    def _compact(self) -> None:
        if self.precedence.is_stopped:
            return
        store, waiters = self._store, self._compaction_waiters
        work = store.compactions.work
        done = self._compact_slice()
        self.precedence.after_slice()
        if done:
            self._compacting = False
        else:
            seconds = self._next_pause(store.compactions.work - work)
            self._timers.call_later(seconds, lambda: self._run_or_stop_member(self._compact))
            if store.paused or not waiters or waiters[0][0] > store.compactions.finished_revision:
                return
        if failpoint.enabled:
            failpoint.hit("compactBeforeSetFinishedCompact")
        store.commit()  # compacted revisions must not reappear after a crash
        if failpoint.enabled:
            failpoint.hit("compactAfterSetFinishedCompact")
        while waiters and (done or waiters[0][0] <= store.compactions.finished_revision):
            store.backend.syncs.when_durable(partial(self._answer, waiters.popleft()[1]))

    def _answer(self, callback: Callable[[], None]) -> None:
        call_back(self._log, callback)

    def _next_pause(self, work: int) -> float:
        """Return the seconds to wait after a slice that has handled ``work`` changes.

        etcd pauses once for each batch, and a slice is mostly a part of a batch. So an idle member makes only
        that part of the pause, and so does an urgent compaction.
        """
        store = self._store
        counters = store.counters
        before, self._operations = self._operations, counters.ranges + counters.puts + counters.deletes
        if store.paused:
            return limits.HASH_POLL_SECONDS
        if not self.is_throttled:
            return 0.0
        batch = self._compaction_batch or limits.COMPACTION_BATCH
        if (self._operations == before or self.precedence.is_urgent) and 0 < work < batch:
            return self._pause_seconds * work / batch
        return self._pause_seconds

    def _compact_slice(self) -> bool:
        store, clock = self._store, self._timers.time
        to_keep_up = (store.counters.puts - self._puts) * COMPACTION_SECONDS_PER_PUT
        self._puts = store.counters.puts
        lane = scheduler_of(self._timers).maintenance
        seconds = inf if self.precedence.is_urgent else max(COMPACTION_SLICE_SECONDS, to_keep_up)
        end = min(clock() + seconds, lane.end())
        while not self._waits_for_watchers() and not self._waits_for_syncs():
            finished = store.compactions.finished_revision
            done = self.compaction_times.run(store, clock, end - clock(), self._compaction_batch)
            if done or store.compactions.finished_revision == finished or clock() >= end:
                return done
        return False

    def _waits_for_syncs(self) -> bool:
        """Return whether further commits would let the file grow, because its free pages are not durable."""
        backend = self._store.backend
        return backend.is_held or backend.unsynced_commits >= MAX_UNSYNCED_FOR_COMPACTION

    def _waits_for_watchers(self) -> bool:
        """Return whether the next compaction would begin now, and remove what watchers are about to read."""
        store, not_begun = self._store, self._not_begun
        while not_begun and not_begun[0][0] <= store.intact_revision:
            not_begun.popleft()
        if not not_begun or store.compactions.finished_revision < store.intact_revision:
            return False
        revision, until = not_begun[0]
        return self._timers.time() < until and self._hub.catch_up.is_reading_before(revision)
