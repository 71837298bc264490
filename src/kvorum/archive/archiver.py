"""A member's work for the archive: it uploads what it has applied, unless another member has.

Committed entries are the same on all members, so any member may upload them, and two uploads of the same
entries do no harm. The archive therefore does not depend on who leads. Each member keeps its entries until it
has seen them there. The leader only has the shortest wait. If it dies, cannot reach the store, or is a member
of etcd, the next member's wait ends, and that member continues at the same entry.

A member continues only from a mark that it finds in its own log (``names.py``). Otherwise:

- The archive ends at a mark that the member has found there earlier, and has noted in its data directory.
  Then the history continues after a gap.
- In all other cases, the archive may be that of another cluster, or of this one before a restoration. The
  member leaves it untouched, and begins a new history.

Both need a full snapshot, which is uploaded beside the changes.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, NamedTuple, final

from kvorum.archive import names, snapshots
from kvorum.archive.backlog import Backlog
from kvorum.archive.batches import AppliedBatch
from kvorum.archive.encryption import Recipients
from kvorum.archive.errors import ArchiveError
from kvorum.archive.files import HistoryFiles
from kvorum.archive.names import ChangesFile, FullSnapshot, Mark
from kvorum.archive.snapshots import beside_loop
from kvorum.archive.stores import ArchiveStore
from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.backoff import backoff
from kvorum.server.node import Node
from kvorum.server.observe.revision_clock import RevisionClock
from kvorum.server.snapshots.transfer import SnapshotSource, TransferError
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics

# These times are shares of ``--archive-max-lag``.
_TICK: Final = 0.05
_LEADER_WAIT: Final = 0.4
_FOLLOWER_WAIT: Final = 0.6
_RANK_WAIT: Final = 0.1
"""Each follower waits this much longer than the one before, so that one of them takes over, not all."""
_GAP_WAIT: Final = 2.0
"""Before a gap or a new history, other members get time to continue. Followers wait a multiple of it.
A member that could only begin a new history waits until all have had their turn for a gap."""
_SNAPSHOT_WAIT: Final = 6.0
"""The same before a missing snapshot, if another member has uploaded the last changes."""

_LONGEST_PAUSE_SECONDS: Final = 600.0
"""Snapshots and removals are repeated with a growing pause, because each attempt is costly."""
_IDLE_SECONDS: Final = 300.0
"""How often an idle member checks that the archive is still there, and what has expired."""
_LATE_MS: Final = 2500
"""A member confirms each second that it has all committed entries. Without that, it may apply old ones."""


@dataclass(frozen=True)
class ArchiveOptions:
    """The flags ``--archive-*``, and the file in which the member keeps its history and its last mark."""

    max_lag_seconds: float
    snapshot_seconds: float
    retention_seconds: float
    history_file: Path
    recipients: Recipients | None = None


class _Seen(NamedTuple):
    """What a listing has shown of a history."""

    files: HistoryFiles
    tip: ChangesFile | None
    """The changes that reach furthest."""
    snapshots: list[FullSnapshot]


def _note(files: HistoryFiles, tip: ChangesFile) -> str:
    return f"{files.url} {tip.end.mark.entry} {tip.end.mark.digest}\n"


def _replace(path: Path, text: str) -> None:
    unfinished = path.with_suffix(".tmp")
    unfinished.write_text(text)
    unfinished.replace(path)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


@final
class Archiver:
    """Keeps the archive up to date, from ``start`` to ``stop``. No failure of the store stops the member."""

    def __init__(
        self,
        store: ArchiveStore,
        options: ArchiveOptions,
        node: Node,
        raft: RawNode,
        source: SnapshotSource,
        revision_clock: RevisionClock,
        log: Logger,
        *,
        log_written_ms: int,
    ) -> None:
        """Begin to keep entries. ``log_written_ms`` is when the member wrote its log before this start."""
        self._store: Final = store
        self._options: Final = options
        self._node: Final = node
        self._raft: Final = raft
        self._source: Final = source
        self._log: Final = log
        self._clock: Final = node.timers.time
        self._backlog: Final = Backlog(node.memory.archive)
        self._old_log: Final = raft.last_index, log_written_ms
        self._seen: _Seen | None = None
        self._tip: ChangesFile | None = None
        """The newest changes in the archive that are known to be this member's entries too."""
        self._noted = ""
        """The URL of the history and the last mark that ``_tip`` had, as in the history file."""
        with suppress(OSError, UnicodeError):
            self._noted = options.history_file.read_text()
        self._created_ms: Final = _now_ms()
        self._revision_clock: Final = revision_clock
        self._is_uploader = False
        self._quiet_since = inf
        """Since when listings have worked, and have shown no upload of another member."""
        self._listed_at = -inf
        self._unprotected_since: float | None = self._clock()
        """Since when the newest changes lack a snapshot."""
        self._tasks: Final[dict[str, asyncio.Task[None]]] = {}
        self._failures: Final[Counter[str]] = Counter()
        """The failures in a row of each kind of work."""
        self._not_before: Final[dict[str, float]] = {}
        """Work in the background needs a listing that has begun after this time."""
        self._failures_total = self._bytes_total = 0
        node.problems.clear("archive-changes")
        self._backlog.last = raft.first_index - 1
        self._keep(node.applied_index)
        node.when_applied(self._keep)

    def _keep(self, applied_index: int) -> None:
        """Add the entries that the member has just applied. Those from before its start are not new."""
        entries = self._raft.committed_after(self._backlog.last, applied_index)
        if entries:
            time_ms = (applied_index <= self._old_log[0] and self._old_log[1]) or _now_ms()
            current_ms = self._current_ms()
            earliest_ms = current_ms if time_ms - current_ms > _LATE_MS else time_ms
            self._backlog.add(AppliedBatch(entries, earliest_ms, time_ms, self._node.revision), self._clock())

    def _current_ms(self) -> int:
        """Return a time whose committed entries the member has all applied; 0 before ``start``."""
        return max(self._revision_clock.confirmed_ms, self._created_ms) if self._tasks else 0

    @property
    def lag_seconds(self) -> float:
        """The age of the oldest change that this member does not know to be restorable."""
        times = (self._backlog.waiting_since, self._unprotected_since)
        ages = [self._clock() - since for since in times if since is not None]
        behind_ms = _now_ms() - (self._current_ms() or self._created_ms)
        return max([*ages, behind_ms / 1000 if behind_ms > _LATE_MS else 0.0])

    def bind(self, metrics: Metrics) -> None:
        """Connect the metrics to their sources."""
        metrics.bind("kvorum_archive_failures_total", lambda: self._failures_total)
        metrics.bind("kvorum_archive_lag_seconds", lambda: self.lag_seconds)
        metrics.bind("kvorum_archive_uploaded_bytes_total", lambda: self._bytes_total)

    def start(self) -> None:
        """Begin to upload. The member must have joined its cluster."""
        self._tasks["changes"] = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Upload the last changes, if that is quick. Call it while the member still has its peers."""
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        with suppress(ArchiveError, EtcdError, TimeoutError):
            async with asyncio.timeout(limits.ARCHIVE_STOP_SECONDS):
                while self._tip is not None and self._backlog.waiting_since is not None:
                    await self._look()
                    if not self._can_continue() or not await self._upload_changes():
                        break

    # --- when to work ------------------------------------------------------------------------------------

    def _rank(self) -> int:
        """Return 0 for the leader, and 1, 2 and so on for the others."""
        node = self._node
        before = sum(node.leader != other < node.member_id for other in node.cluster.members)
        return 0 if node.is_leader else 1 + before

    def _has_waited(self, since: float | None, share: float) -> bool:
        return since is not None and self._clock() - since >= share * self._options.max_lag_seconds

    def _has_due_changes(self) -> bool:
        rank, pool = self._rank(), self._node.memory.archive
        if pool.used >= (pool.limit // 2 if rank else min(limits.ARCHIVE_FILE_BYTES, pool.limit // 4)):
            return self._backlog.waiting_since is not None
        wait = _FOLLOWER_WAIT + rank * _RANK_WAIT if rank else _LEADER_WAIT
        return self._has_waited(self._backlog.waiting_since, wait)

    def _is_due(self) -> bool:
        if self._has_due_changes():
            return True
        if self._unprotected_since is not None:
            return self._has_waited(self._listed_at, _LEADER_WAIT)
        return self._clock() - self._listed_at >= _IDLE_SECONDS

    async def _run(self) -> None:
        while True:
            share = _TICK
            if self._is_due():
                if not await self._attempt("changes", self._step):
                    self._quiet_since, share = inf, _LEADER_WAIT
                elif self._is_uploader and self._has_due_changes():
                    share = 0
                else:
                    share = _RANK_WAIT
            await asyncio.sleep(share * self._options.max_lag_seconds)

    async def _attempt(self, work: str, run: Callable[[], Awaitable[None]]) -> bool:
        """Run some work, and return whether it succeeded. The log gets its first failure, and its return."""
        try:
            await run()
        except EtcdError:
            return False  # there is no quorum
        except MemoryError:
            raise
        except Exception as error:
            self._failures_total += 1
            self._failures[work] += 1
            if self._failures[work] == 1:
                reason = error if isinstance(error, ArchiveError | OSError | TransferError) else repr(error)
                self._log.warn("cannot write the archive; retrying", work=work, error=reason)
            return False
        if self._failures.pop(work, 0):
            self._log.info("the archive works again", work=work)
        return True

    async def _step(self) -> None:
        await self._look()
        rank = self._rank()
        try:
            if not self._can_continue():
                members = len(self._node.cluster.members)
                turn = 1 + rank + (members if self._seen and not self._is_noted() else 0)
                if members == 1 or self._has_waited(self._quiet_since, turn * _GAP_WAIT):
                    await self._begin()
            elif self._has_due_changes() and (
                self._is_uploader or self._has_waited(self._quiet_since, rank * _RANK_WAIT)
            ):
                await self._upload_changes()
        finally:
            self._remove_expired()  # also if the store is full
        self._take_snapshot_if_due()

    # --- reading the archive -----------------------------------------------------------------------------

    def _files(self, history: str) -> HistoryFiles:
        return HistoryFiles(self._store, history, recipients=self._options.recipients)

    async def _look(self) -> None:
        """Learn what the archive has, and release those entries."""
        before, began = self._seen, self._clock()
        if before is None or self._tip is None:
            seen = await self._find_history()
        else:
            seen = await self._list(before)
        self._seen = seen
        if seen and seen.tip and seen.tip != self._tip and await self._is_own(seen.tip.end.mark):
            self._is_uploader, self._quiet_since = False, inf
            await self._advance(seen.files, seen.tip)
        if self._tip is not None and not self._can_continue():
            self._tip, self._quiet_since = None, inf
        self._listed_at = began
        self._quiet_since = min(self._quiet_since, self._clock())
        self._note_protection()

    async def _list(self, known: _Seen) -> _Seen:
        """List a history from its known end on, or from its last snapshot on if that end is gone."""
        files = known.files
        start = names.changes_from(known.tip.end.time_ms) if known.tip else names.SNAPSHOTS
        listed = await beside_loop(partial(files.names, start))
        if known.tip is None or known.tip.name not in listed:
            for snapshot in [*names.snapshots_in(listed)[-1:], None]:
                start = names.changes_from(snapshot.position.time_ms) if snapshot else names.CHANGES
                listed = await beside_loop(partial(files.names, start))
                if any(name.startswith(names.CHANGES) for name in listed):
                    break
        changes = names.changes_in(listed)
        tip = max(changes, key=lambda each: (each.end.mark.entry, each == known.tip), default=None)
        return _Seen(files, tip, names.snapshots_in(listed))

    async def _find_history(self) -> _Seen | None:
        """Return the history that has this member's entries, or else one that ends before them."""
        histories = sorted(await beside_loop(self._store.folders), reverse=True)
        last = None
        for name in (name for name in histories if names.cluster_of(name) == self._node.cluster.id):
            seen = await self._list(_Seen(self._files(name), None, []))
            if seen.tip is not None and await self._is_own(seen.tip.end.mark):
                return seen
            may_be_own = seen.tip is not None and seen.tip.end.mark.entry < self._backlog.first
            if may_be_own and (last is None or self._noted.startswith(seen.files.url)):
                last = seen
        return last

    async def _is_own(self, mark: Mark) -> bool:
        """Return whether the member has kept the entry of a mark."""
        if mark.entry > self._node.applied_index:
            await self._node.catch_up()
        return self._backlog.has(mark)

    def _is_noted(self) -> bool:
        """Return whether the archive ends at the mark that this member has last found there."""
        seen = self._seen
        return bool(seen and seen.tip and _note(seen.files, seen.tip) == self._noted)

    def _can_continue(self) -> bool:
        seen, tip = self._seen, self._tip
        return bool(seen and tip and seen.tip == tip and self._backlog.first <= tip.end.mark.entry + 1)

    async def _advance(self, files: HistoryFiles, tip: ChangesFile) -> None:
        self._tip = tip
        self._backlog.release(tip.end.mark.entry)
        if not self._noted.startswith(files.url):
            self._log.info("archiving", history=files.url)
        self._noted = _note(files, tip)
        await beside_loop(partial(_replace, self._options.history_file, self._noted))

    def _last_snapshot(self) -> FullSnapshot | None:
        """Return the newest snapshot after the last gap."""
        seen, tip = self._seen, self._tip
        last = seen.snapshots[-1] if seen is not None and seen.snapshots else None
        return last if last is not None and tip is not None and last.position.mark.entry > tip.base else None

    def _note_protection(self) -> None:
        if self._last_snapshot() is not None:
            self._unprotected_since = None
        elif self._unprotected_since is None:
            self._unprotected_since = self._backlog.waiting_since or self._clock()

    # --- writing it --------------------------------------------------------------------------------------

    async def _begin(self) -> None:
        """Begin a history, or continue one after a gap."""
        before, is_gap = self._seen, self._is_noted()
        had_history = self._noted.startswith(f"{self._store.url}/")
        if not had_history:  # otherwise a missing folder means that its disk is not mounted
            await beside_loop(self._store.create)
        if not is_gap:
            name = names.new_history(self._node.cluster.id, _now_ms())
            self._seen = _Seen(self._files(name), None, [])
        if not await self._upload_changes():
            return
        if is_gap and before and before.tip:
            self._log.warn("the archive has a gap: no member has kept the entries", after=str(before.tip.end))
        elif had_history:
            self._log.warn(
                "began a new history: the last one is gone, or does not end with this cluster's entries"
            )

    async def _upload_changes(self) -> bool:
        """Upload one file, if there is a request to upload."""
        seen, tip = self._seen, self._tip
        after = tip.end.mark if tip else Mark(self._backlog.before_newest(), names.NO_DIGEST)
        taken = self._backlog.take(after.entry, limits.ARCHIVE_FILE_BYTES)
        if seen is None or taken is None:
            return False
        pieces, end = taken
        if seen.tip is not None:  # listings need times that never decrease, whatever the clocks do
            end = end._replace(time_ms=max(end.time_ms, seen.tip.end.time_ms))
        changes = ChangesFile(end, after, tip.base if tip else after.entry)
        self._bytes_total += await beside_loop(partial(seen.files.write, changes.name, pieces))
        self._seen, self._is_uploader = seen._replace(tip=changes), True
        await self._advance(seen.files, changes)
        self._note_protection()
        return True

    def _take_snapshot_if_due(self) -> None:
        seen, tip, last = self._seen, self._tip, self._last_snapshot()
        if seen is None or tip is None:
            return
        if last is None:
            waited = self._has_waited(self._quiet_since, (1 + self._rank()) * _SNAPSHOT_WAIT)
            is_due = self._is_uploader or waited
        else:
            is_old = _now_ms() - last.position.time_ms >= 1000 * self._options.snapshot_seconds
            is_due = self._is_uploader and is_old and tip.end.mark.entry > last.position.mark.entry
        if is_due:
            self._in_background("snapshot", partial(self._take_snapshot, seen.files))

    async def _take_snapshot(self, files: HistoryFiles) -> None:
        with self._backlog.recording() as states:
            exported = await self._source.open_with_v2()
        with closing(exported):
            index = exported.snapshot.metadata.index
            position = next((state for last, state in states if state.mark.entry <= index <= last), None)
            if position is None:
                raise ArchiveError("the database was copied within a batch of entries")
            size = await snapshots.upload(files, exported, position)
        self._bytes_total += size
        self._log.info("archived a full snapshot", revision=position.revision, size_bytes=size)
        self._listed_at = -inf

    def _remove_expired(self) -> None:
        seen, seconds = self._seen, self._options.retention_seconds
        if seen and self._tip and seconds and (self._is_uploader or self._node.is_leader):
            kept = snapshots.oldest_needed(seen.snapshots, _now_ms() - round(1000 * seconds))
            if kept is not None:
                self._in_background("retention", partial(self._remove_before, seen.files, kept))

    async def _remove_before(self, files: HistoryFiles, kept: FullSnapshot) -> None:
        if count := await beside_loop(partial(snapshots.remove_before, files, kept)):
            self._log.info("removed expired files from the archive", files=count, before=str(kept.position))

    def _in_background(self, work: str, run: Callable[[], Awaitable[None]]) -> None:
        """Start some work, unless it is running, has just failed, or has ended after the last listing."""

        async def attempt() -> None:
            await self._attempt(work, run)
            failures, first = self._failures[work], self._options.max_lag_seconds
            pause = backoff(failures - 1, first, _LONGEST_PAUSE_SECONDS) if failures else 0.0
            self._not_before[work] = self._clock() + pause

        if self._listed_at > self._not_before.get(work, -inf):
            self._not_before[work] = inf
            self._tasks[work] = asyncio.create_task(attempt())
