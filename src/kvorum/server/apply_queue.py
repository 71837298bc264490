"""The queue of committed entries: each entry is applied completely before the next one begins.

Most entries are applied at once. An entry that changes or compares very many keys is applied in steps, a few
per loop turn, so that ticks, heartbeats, appends and ``/health`` continue. Meanwhile all reads see the
revision before the entry (``Store.paused``), and later entries wait. The database commits such an entry in
parts (``Store.commit_part``). If the member crashes or stops in between, the next start removes these parts,
and the log applies the entry again.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Final, final

from kvorum.base import limits
from kvorum.raft.codec import entries_size
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.runtime import failpoint
from kvorum.runtime.garbage import Freezer
from kvorum.runtime.scheduler import scheduler_of
from kvorum.server import requests
from kvorum.server.node import Node
from kvorum.server.snapshots.local import Snapshots
from kvorum.state.apply.applier import Applier, LongRequest, Result
from kvorum.storage.mvcc.scan import STEP_KEYS

JOB_GAP_SECONDS: Final = 0.025
"""The shortest gap that long log entries in a row leave for backups, hashes and compactions that wait. It is
longer than two of their checks (``HASH_POLL_SECONDS``)."""
JOB_GAP_SHARE: Final = 0.25
"""Such a gap is this share of the time of the entry before it. So these jobs get a fifth of the time."""
LONGEST_JOB_GAP_SECONDS: Final = 1.0
"""The longest such gap. Other writes wait during it."""

_WAKE_CHECK_SECONDS: Final = 0.1


@final
class ApplyQueue:
    """The committed entries that one member has yet to apply.

    Entries are applied once and in order. After each batch, the applied index equals the store's consistent
    index, and is not above the commit index. Assertions check this once for a batch.

    Further invariants: while a long entry is in progress (``_long``), the store is paused. Remaining work is
    scheduled, unless a snapshot is about to replace the store. This work is the next steps of the long entry,
    or the entries that wait for the next loop turn or for the end of a gap (``_is_deferred``).
    """

    def __init__(self, node: Node, *, raft: RawNode, applier: Applier, snapshots: Snapshots) -> None:
        self._position: Final = node.position
        self._store: Final = node.store
        self._proposals: Final = node.proposer.proposals
        self._reads: Final = node.reader.linearizable
        self._reconfigure: Final = node.reconfigure
        self._watch_hub: Final = node.watch_hub
        self._background_jobs: Final = node.background_jobs
        self._leases: Final = node.leases
        self._logins: Final = node.logins
        self._timers: Final = node.timers
        self._loop: Final = (loop := node.ready)
        self._times: Final = node.times.apply
        self._raft: Final = raft
        self._applier: Final = applier
        self._snapshots: Final = snapshots
        self._waiting: Final[deque[Entry]] = deque()
        self._pool: Final = node.memory.unapplied
        self._long: tuple[Entry, LongRequest, int] | None = None
        """The long entry, its request, and the term of the entry before."""
        self._freezer: Freezer | None = None
        self._long_since = 0.0
        self._long_ended = -inf
        self._gap_until = 0.0
        """Until when entries wait, so that background jobs get the store."""
        self._is_deferred = False
        self._delayed: Entry | None = None
        """The last entry that a failpoint has delayed."""
        self._lanes: Final = scheduler_of(self._timers)
        self._resume_step: Final = partial(loop.run_or_stop_member, self._resume)
        self._long_step: Final = partial(loop.run_or_stop_member, self._run_step)

    def apply(self, entries: Sequence[Entry]) -> None:
        queued = self._position.applied_index + (self._long is not None) + len(self._waiting)
        assert entries[0].index == queued + 1, "a batch continues the one before"
        assert entries[-1].index == queued + len(entries), "a batch has no gaps or repeats"
        self._waiting.extend(entries)
        size = entries_size(entries)
        self._snapshots.new_bytes += size
        self._pool.used += size
        if self._long is None and not self._is_deferred:
            self._apply_waiting()

    def stop(self) -> None:
        """Stop applying. A paused store stays paused and is closed without a commit."""
        self._waiting.clear()
        self._pool.used = 0
        self._long = self._freezer = None
        self._is_deferred = False

    def discard(self) -> None:
        """Drop all entries not yet applied: a snapshot that contains them replaces the store."""
        if self._long is not None:
            self._long[1].close()  # a compiled generator is not closed when it is dropped
            self._store.abandon_write()
            self._leases.clock.resume()
        self.stop()

    def _apply_waiting(self) -> None:
        """Apply entries until none is left, one turns out to be long, or the rest must be deferred.

        Entries are deferred while background jobs or syncs need the store, while a revision is still being
        delivered to its watchers, and when the lane's time is over. The last reason counts only after one
        entry, so that each turn makes progress.

        The store's position is set before an entry is applied, because a commit must hold both or neither.
        ``position.applied_index`` follows afterwards, because linearizable reads wait for it.
        """
        position, waiting = self._position, self._waiting
        store, applier, proposals = self._store, self._applier, self._proposals
        position.term = self._raft.term
        before, time, times = position.applied_index, self._timers.time, self._times
        now = time()
        end = self._lanes.consensus.end() if len(waiting) > 1 else inf
        gap = min(self._gap_until - now, limits.HASH_POLL_SECONDS)  # in parts, for the health checks
        if store.backend.is_held:
            gap = limits.HASH_POLL_SECONDS
            self._loop.timeline.held.add(now, now + gap)
        if len(waiting) > 1:
            self._watch_hub.begin_gathering()
        while waiting:
            if gap > 0 or self._watch_hub.delivery is not None:
                self._is_deferred = True
                self._timers.call_later(max(gap, 0), self._resume_step)
                break
            if now >= end and position.applied_index > before:
                self._is_deferred = True
                self._lanes.consensus.later(self, self._resume_step)
                break
            if failpoint.enabled and self._is_delayed(waiting[0]):
                break
            entry = waiting.popleft()
            self._pool.used -= len(entry.data)
            last_term = store.applied.term
            store.applied.index, store.applied.term = entry.index, entry.term
            if entry.type == ENTRY_NORMAL and entry.data:
                number, body, parsed, identity = proposals.begin_applying(entry.data)
                if number != times.number:
                    times.begin(number)
                result = applier.begin(number, body, parsed, identity)
                if isinstance(result, LongRequest):
                    times.end()
                    self._watch_hub.end_gathering()
                    self._leases.clock.pause()
                    self._long_since = now
                    self._schedule_step(entry, result, last_term)
                    return
                position.applied_index = entry.index
                times.applied += 1
                began, now = now, time()
                if result.error is not None or now - began > times.slow_seconds:
                    self._note_result(now - began, entry, result)
                proposals.applied(proposals.applying, entry.data, result)
                continue
            position.applied_index = entry.index
            if entry.type != ENTRY_NORMAL:
                self._reconfigure.apply(entry)
            else:
                self._begin_term()
            now = time()
        self._watch_hub.end_gathering()
        self._after_apply(position.applied_index)

    def _begin_term(self) -> None:
        """Start the leases' expiry if the entry just applied is the first of this member's term as leader."""
        position = self._position
        if position.is_leader and position.begun_term < self._store.applied.term == position.term:
            position.begun_term = position.term
            self._leases.begin_term()
            for listener in position.when_term_begins:
                listener()

    def _is_delayed(self, entry: Entry) -> bool:
        """Return whether a failpoint delays an entry. Only applying waits, as in etcd, not the event loop."""
        delays: list[float] = []
        woken = failpoint.woken("beforeApplyOneEntryNormal")
        if entry.type == ENTRY_NORMAL and entry.data and entry is not self._delayed:
            failpoint.hit("beforeApplyOneEntryNormal", delays.append)
        if not delays:
            return False
        self._delayed = entry
        self._is_deferred = True
        self._delay(delays[0], woken.is_set)
        return True

    def _delay(self, seconds: float, is_woken: Callable[[], bool]) -> None:
        """Resume after some time, or soon after the failpoint's sleeps were ended."""
        timers = self._timers
        step = min(seconds, _WAKE_CHECK_SECONDS)
        if step < seconds and not is_woken():
            timers.call_later(step, lambda: self._delay(seconds - step, is_woken))
        else:
            timers.call_later(step, self._resume_step)

    def _note_result(self, seconds: float, entry: Entry, result: Result) -> None:
        """Log an entry that failed or took too long, before its call is answered."""
        if seconds > self._times.slow_seconds:
            size = len(result.body) + sum(map(len, result.rest))
            self._times.log_slow(seconds, entry.data, size, result.error)
        if result.error is not None:
            self._times.note_failure(seconds, entry.data, result.error)

    def _resume(self) -> None:
        """Apply the entries for which the last loop turn had no time."""
        if self._is_deferred and not self._is_superseded():
            self._is_deferred = False
            self._apply_waiting()
            self._reads.run(self._position.applied_index)
            self._serve_priority_reads()
            self._loop.schedule_round()

    def _serve_priority_reads(self) -> None:
        """Answer the calls that need not wait for the entries that are left."""
        self._logins.look_ahead()
        self._reads.run_health_checks(self._raft.commit)

    def _check_batch(self, index: int) -> None:
        assert index == self._store.applied.index, "the store has exactly the applied entries"
        assert index <= self._raft.commit, "only committed entries are applied"
        assert self._watch_hub.revision == self._store.revision, "the watch hub has every revision"
        assert not self._store.paused, "only a long entry pauses the store"
        assert self._waiting or not self._pool.used, "the pool counts the entries that wait"

    def _after_apply(self, index: int) -> None:
        self._check_batch(index)
        self._times.end()
        self._proposals.times.observe_answered()
        for listener in self._position.when_applied:
            listener(index)
        self._raft.applied_to(index)
        self._store.commit_if_due(self._timers.time())
        if self._store.compactions.is_pending:
            self._background_jobs.compact()
        self._snapshots.after_apply(index)
        if failpoint.enabled:
            failpoint.hit("apply_after")

    def _schedule_step(self, entry: Entry, request: LongRequest, last_term: int) -> None:
        self._long = entry, request, last_term
        self._store.paused = True
        self._lanes.long.later(self, self._long_step)

    def _plan_gap(self) -> None:
        """After a long entry, delay the next entries if a job has had no time since the last long one."""
        store, now = self._store, self._timers.time()
        if store.is_awaited:
            share = min((now - self._long_since) * JOB_GAP_SHARE, LONGEST_JOB_GAP_SECONDS)
            if self._long_since - self._long_ended < max(share, JOB_GAP_SECONDS) / 2:
                self._gap_until = now + max(share, JOB_GAP_SECONDS)
        store.is_awaited, self._long_ended = False, now

    def _is_superseded(self) -> bool:
        """Return whether Raft has accepted a snapshot that covers all entries not yet applied.

        Raft then already has the snapshot's configuration, and no membership change in this queue may modify
        it.
        """
        return self._raft.first_index > self._position.applied_index + 1

    def _run_step(self) -> None:
        long = self._long
        if long is None or self._is_superseded():
            return
        entry, request, last_term = long
        time = self._timers.time
        self._store.paused = False
        freezer = self._freezer = self._freezer or Freezer()
        result = request.step()
        if result is not None:
            self._long = self._freezer = None
            self._leases.clock.resume()
            self._plan_gap()
            self._position.applied_index = entry.index
            self._times.begin(requests.decode(entry.data)[1], time() - self._long_since)
            self._times.applied += 1
            self._note_result(time() - self._long_since, entry, result)
            self._proposals.applied(requests.decode(entry.data)[0], entry.data, result)
            self._after_apply(entry.index)
            self._apply_waiting()
            self._reads.run(self._position.applied_index)
            self._loop.schedule_round()
            return
        freezer.step(STEP_KEYS, self._store.open_changes)
        if self._store.commit_part(entry.index - 1, last_term):
            self._lanes.long.spend()
        self._serve_priority_reads()
        self._schedule_step(entry, request, last_term)
