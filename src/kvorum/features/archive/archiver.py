"""A member's work for the archive: it keeps what it has applied, and runs the actions of ``planner.py``.

Each member keeps its entries until it has seen them in the archive. It continues only from a mark that it
finds in its own log (``names.py``), because the archive may be that of another cluster, or of this one before
a restore. Failures of the store never stop the member; they become its problems (``problems.py``).
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, final

from kvorum.base.limits import KEPT_CLOCK_STEPS
from kvorum.errors import EtcdError
from kvorum.features.archive import hashes, limits, listings, names, snapshots
from kvorum.features.archive.backlog import Backlog
from kvorum.features.archive.batches import AppliedBatch
from kvorum.features.archive.encryption import Recipients
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.lag_note import LagNote
from kvorum.features.archive.names import ChangesFile, ClockStep, FullSnapshot, Mark, Position
from kvorum.features.archive.planner import (
    Action,
    ListTimeline,
    NotedTip,
    Planner,
    RecordClockStep,
    RecordHash,
    RemoveExpired,
    Schedule,
    Situation,
    State,
    TimelineListing,
    UploadChanges,
    UploadSnapshot,
    enough_bytes,
)
from kvorum.features.archive.precautions import Precautions
from kvorum.features.archive.problems import FailureReports
from kvorum.features.archive.recipient_check import RecipientCheck
from kvorum.features.archive.restore.refused_learners import without_refused_learners
from kvorum.features.archive.stores import ArchiveStore
from kvorum.features.archive.surroundings import Surroundings, replace_text
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import Entry
from kvorum.runtime.timers import until_next_period
from kvorum.server import requests
from kvorum.server.clocks.wall_clock import ClockReading, WallClock
from kvorum.server.node import Node
from kvorum.server.snapshots.transfer import SnapshotSource, TransferError
from kvorum.storage.layout import ARCHIVE_BEHIND_FILE
from kvorum.telemetry.logging import Logger

_TICK: Final = 0.05
"""The time between two checks whether a decision is due, as a share of ``--archive-max-lag``."""
_SLEEP: Final = 0.2
"""That time while the planner rests. It is shorter than any member waits with new changes."""
_LONGEST_REST_SECONDS: Final = 10.0
"""The longest time between two decisions, which also end the reports of old losses."""
_SYNC_POLL_SECONDS: Final = 0.01
"""The pause of an upload whose last entries are still being written to the member's log."""
_LATE_SECONDS: Final = 2.5
"""A member confirms each second that it has all committed entries. Without that, it may apply old ones."""
_FIRST_SNAPSHOT_SECONDS: Final = 3.0
"""For so long, a new cluster's clients wait for an archive that is slow."""


class _WrongRecipientError(ArchiveError):
    """The member leaves the uploads to the others. The problem ``archive-recipient`` says why."""


@dataclass(frozen=True)
class ArchiveOptions:
    """The flags ``--archive-*``, and what the member knows from before its start."""

    schedule: Schedule
    timeline_file: Path
    """Has the URL of the member's timeline, and the last mark that it has found there."""
    log_written_ms: int
    """When the member last wrote its log."""
    recipients: Recipients | None = None


@final
class Archiver:
    """Keeps the archive up to date, from ``start`` to ``stop``."""

    def __init__(
        self,
        store: ArchiveStore,
        options: ArchiveOptions,
        log: Logger,
        *,
        node: Node,
        raft: RawNode,
        source: SnapshotSource,
        clock: WallClock,
        confirmed: Callable[[], ClockReading | None],
        surroundings: Surroundings,
        precautions: Precautions | None = None,
        recipient_check: RecipientCheck | None = None,
    ) -> None:
        """Begin to keep entries. ``confirmed`` gives a time whose committed entries have all been applied."""
        self._store: Final = store
        self._options: Final = options
        self._log: Final = log
        self._node: Final = node
        self._raft: Final = raft
        self._source: Final = source
        self._clock: Final = clock
        self._confirmed: Final = confirmed
        self._surroundings: Final = surroundings
        self._precautions: Final = precautions
        self._recipient_check: Final = recipient_check
        self._refusal, self._next_recipient_check = "", 0.0
        self._has_tried_snapshot: Final = asyncio.Event()
        self._run_in_thread: Final = surroundings.run_in_thread
        self._reports: Final = FailureReports(node.problems)
        self._backlog: Final = Backlog(node.memory.archive)
        self._last_old_entry: Final = raft.last_index
        self._saved_note = self._read_note()
        self._logged_timeline = self._saved_note.timeline if self._saved_note else ""
        self._created: Final = clock.read()
        self._offset = self._created.offset
        self.clock_steps: Final[list[ClockStep]] = []
        """The steps of the member's clock that the archive lacks."""
        self.planner: Final = Planner(options.schedule, self._saved_note, node.timers.time())
        self._lag_note: Final = LagNote(
            options.timeline_file.with_name(ARCHIVE_BEHIND_FILE), 2 * options.schedule.max_lag_seconds
        )
        self._was_behind: Final = bool(self._lag_note.since_ms)
        now_ms = max(self._created.steady_ms, options.log_written_ms)  # a clock may be behind after a boot
        known_ms = self._lag_note.since_ms or options.log_written_ms or now_ms
        self._age_at_start_seconds: Final = max(0, now_ms - known_ms) / 1000
        if self._was_behind:
            self.planner.unprotected_since = node.timers.time() - self._age_at_start_seconds
        self._tasks: Final[dict[asyncio.Task[None], None]] = {}
        self._is_running = self._is_asleep = self._is_noting_lag = False
        self.failures_total = self.uploaded_bytes = self._enough_bytes = 0
        self._rests_until = self._decided_at = self._next_watch = 0.0
        self._watch_seconds: Final = _TICK * options.schedule.max_lag_seconds - node.options.heartbeat_seconds
        """Raft's first tick after this pause is still within ``_TICK``."""
        self._checked = self._created
        self._decided_on: tuple[object, ...] = ()
        self._backlog.last = raft.first_index - 1
        self._keep(node.position.applied_index)
        node.position.when_applied.append(self._keep)
        node.position.when_ticked.append(self._on_raft_tick)

    def _keep(self, applied_index: int) -> None:
        """Add the entries that the member has just applied. Those from before its start are not new."""
        entries = self._raft.committed_after(self._backlog.last, applied_index)
        if not entries:
            return
        now, confirmed = self._read_clock(), self._confirmed()
        current = confirmed or self._created
        is_late = now.monotonic - current.monotonic > _LATE_SECONDS
        earliest_ms, latest_ms, name_ms = 0, now.time_ms, now.steady_ms
        if applied_index <= self._last_old_entry and (written_ms := self._options.log_written_ms):
            latest_ms, name_ms = written_ms, min(written_ms, name_ms)
        elif self._is_running:
            position = self._node.position
            is_own = position.is_leader and entries[0].term == position.term  # it has just committed them
            earliest_ms = min(now.time_of(current), now.time_ms) if is_late and not is_own else now.time_ms
        entries = without_refused_learners(entries, self._node.cluster)
        batch = AppliedBatch(entries, earliest_ms, latest_ms, self._node.store.revision)
        age_seconds = self._age_seconds(entries, now) if is_late or confirmed is None else 0.0
        self._backlog.add(batch, self._node.timers.time(), name_ms, age_seconds)

    def _age_seconds(self, entries: list[Entry], now: ClockReading) -> float:
        """Return how long the archive may have lacked some entries before this member applied them."""
        behind = now.monotonic - self._current().monotonic
        if self._confirmed() is None:
            archived = self.planner.note.mark.entry if self.planner.note else 0
            has_skipped = entries[0].index > max(archived, self._backlog.last) + 1
            new = [entry for entry in entries if entry.index > archived]
            if self._was_behind or has_skipped or any(map(requests.changes_data, new)):
                return self._age_at_start_seconds + behind
            return 0.0
        return behind if behind > _LATE_SECONDS else 0.0

    def _read_clock(self) -> ClockReading:
        """Return the present, and notice a step of the clock."""
        now = self._clock.read()
        step_ms, self._offset = now.offset - self._offset, now.offset
        if step_ms and len(self.clock_steps) < KEPT_CLOCK_STEPS:
            position = Position(now.time_ms, 0, Mark(self._backlog.last, names.NO_DIGEST))
            self.clock_steps.append(ClockStep(position, max(1, now.time_ms - step_ms), now.time_ms))
        return now

    def _current(self) -> ClockReading:
        return self._confirmed() or self._created

    @property
    def lag_seconds(self) -> float:
        """The age of the oldest change that this member does not know to be restorable."""
        behind = self._clock.read().monotonic - self._current().monotonic
        return max(self._applied_lag_seconds(), behind if behind > _LATE_SECONDS else 0.0)

    def _applied_lag_seconds(self) -> float:
        now, unprotected = self._node.timers.time(), self.planner.unprotected_since
        return now - min(self._backlog.missing_since, now if unprotected is None else unprotected)

    async def _note_lag(self, write: Callable[[], None]) -> None:
        self._lag_note.has_failed = not await self._write_note(self._lag_note.path, write)
        self._is_noting_lag = False

    async def _write_note(self, path: Path, write: Callable[[], None]) -> bool:
        """Write a file on the member's own disk. A failure is a problem of its own, and stops no upload."""
        try:
            await self._run_in_thread(write)
        except Exception as error:
            self._reports.note(path, error)
            return False
        self._reports.note(path, None)
        return True

    def start(self) -> None:
        """Begin to upload. The member must have joined its cluster."""
        self._is_running = True
        if self._precautions is not None:
            self._spawn(
                self._precautions.watch(self._node.problems, self._node.cluster.id, self._own_timeline)
            )
        self._tick()

    async def start_before_clients(self) -> None:
        """Begin to upload. A new, lone member waits for its snapshot, so that each write can be restored."""
        self.start()
        if self.planner.note is None and self._node.store.revision == len(self._node.cluster.members) == 1:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_tried_snapshot.wait(), _FIRST_SNAPSHOT_SECONDS)

    def _own_timeline(self) -> str | None:
        return self.planner.note.timeline if self.planner.note else None

    async def stop(self) -> None:
        """Upload the last changes, if that is quick. Call it while the member still has its peers."""
        self._is_running = False
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        planner = self.planner
        try:
            async with asyncio.timeout(limits.ARCHIVE_STOP_SECONDS):
                while planner.is_attached and self._backlog.waiting_since is not None:
                    is_attached = await self._list(planner.listing)
                    if not is_attached or not await self._upload_changes(planner.listing):
                        break
                await self._record_steps()  # last, so that its failure costs no changes
        except Exception as error:
            reason = str(error) or "the archive's storage, or this member's disk, is too slow"
            self._log.warn("stopping before the last changes are in the archive", error=reason)

    # --- running the planner's actions -------------------------------------------------------------------

    def _tick(self) -> None:
        if self._is_running:
            timers, lag = self._node.timers, self._options.schedule.max_lag_seconds
            try:
                self._check()
            finally:
                has_time = self._rests_until >= timers.time() + _SLEEP * lag
                self._is_asleep = has_time and self._watch_seconds >= 0
                share = _SLEEP if self._is_asleep else _TICK
                timers.call_later(until_next_period(timers, share * lag), self._tick)

    def _on_raft_tick(self, now: float) -> None:
        """Notice what cannot wait for the end of a sleep. The member is awake for Raft anyway."""
        if now >= self._next_watch and self._is_asleep and self._is_running:
            self._next_watch = now + self._watch_seconds
            is_due = now >= self._rests_until or self._node.memory.archive.used >= self._enough_bytes
            has_other_leader = self._node.position.leader != self._decided_on[0]
            if is_due or has_other_leader or self._clock.may_have_stepped(self._checked):
                self._node.timers.call_later(0, self._check)  # an error within Raft's tick stops the member

    def _check(self) -> None:
        if not self._is_running:
            return
        node, self._checked = self._node, self._read_clock()
        now = node.timers.time()
        # The planner has promised that nothing is due before ``_rests_until``, unless its inputs change.
        is_due = now >= self._rests_until or node.memory.archive.used >= self._enough_bytes
        if is_due or now >= self._decided_at + _LONGEST_REST_SECONDS or self._inputs() != self._decided_on:
            self._decide()
        now_ms, lag_seconds = self._checked.steady_ms, self._applied_lag_seconds()
        if not self._is_noting_lag and (write := self._lag_note.update(now_ms, lag_seconds)):
            self._is_noting_lag = True
            self._spawn(self._note_lag(write))

    def _inputs(self) -> tuple[object, ...]:
        """Return what ends the planner's rest when it changes."""
        node, waiting_since, steps = self._node, self._backlog.waiting_since, len(self.clock_steps)
        return node.position.leader, tuple(node.cluster.members), node.v2.replaced_at, waiting_since, steps

    def _situation(self) -> Situation:
        node, backlog, pool = self._node, self._backlog, self._node.memory.archive
        before = sum(
            node.position.leader != other < node.position.member_id for other in node.cluster.members
        )
        return Situation(
            now=node.timers.time(),
            wall_ms=self._read_clock().steady_ms,
            rank=0 if node.position.is_leader else 1 + before,
            members=len(node.cluster.members),
            first_kept=backlog.first,
            waiting_since=backlog.waiting_since,
            kept_bytes=pool.used,
            limit_bytes=pool.limit,
            clock_step=self.clock_steps[0] if self.clock_steps else None,
            repaired_at=node.v2.replaced_at,
        )

    def _decide(self) -> None:
        if not self._is_running:
            return
        at = self._situation()
        self._reports.show(self.planner.failures(at), at.now)
        while actions := self.planner.decide(at):
            for action in actions:
                self._spawn(self._attempt(action))
        self._rests_until, self._decided_at = self.planner.rests_until(at), at.now
        self._decided_on, self._enough_bytes = self._inputs(), enough_bytes(at)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def _attempt(self, action: Action) -> None:
        cause = None
        try:
            match action:
                case ListTimeline(known):
                    if known is None or self._refusal:
                        with suppress(ArchiveError):  # the listing or the next upload reports that
                            await self._check_recipients()
                    await self._list(known)
                case UploadChanges(known, is_gap):
                    await self._upload_changes(known, is_gap)
                case UploadSnapshot(timeline):
                    await self._upload_snapshot(self._files(timeline))
                case RemoveExpired(timeline, kept):
                    await self._remove_before(self._files(timeline), kept)
                case RecordHash(timeline):
                    await self._record_hash(self._files(timeline))
                case RecordClockStep(timeline, step):
                    await self._record_step(self._files(timeline), step)
                    await self._record_steps()
        except EtcdError:
            cause = ""  # there is no quorum
        except _WrongRecipientError:
            self.failures_total, cause = self.failures_total + 1, ""
        except Exception as error:
            self.failures_total += 1
            is_expected = isinstance(error, ArchiveError | OSError | TransferError)
            cause = (str(error) if is_expected else "") or repr(error)
        if cause is not None or isinstance(action, UploadSnapshot):
            self._has_tried_snapshot.set()
        self.planner.ended(self._node.timers.time(), action, cause)
        self._decide()

    def _files(self, timeline: str) -> TimelineFiles:
        return TimelineFiles(self._store, timeline, recipients=self._options.recipients)

    # --- reading the archive -----------------------------------------------------------------------------

    async def _list(self, known: TimelineListing | None) -> bool:
        """Learn what the archive has, and release those entries. Returns whether the member can continue."""
        if known is None:
            listing, is_own, has_noted = await self._find_timeline()
        else:
            listing = await self._run_in_thread(
                partial(listings.list_from, self._files(known.timeline), known.tip)
            )
            is_own = listing.tip != known.tip and await self._is_own(listing.tip)
            has_noted = listings.reaches(listing, self.planner.note)
        note, cause = self.planner.note, ""
        if note is not None and not has_noted:
            cause = f"{self._files(note.timeline).url} does not list the newest changes that it has had"
        self._reports.missing_changes(cause)
        if is_own and listing and listing.tip:
            self._backlog.release(listing.tip.end.mark.entry)
        self.planner.listed(self._situation(), listing, is_own)
        await self._save_note()
        return self.planner.is_attached

    async def _find_timeline(self) -> tuple[TimelineListing | None, bool, bool]:
        """Return the timeline that has this member's entries and True, or else one that ends before them.

        The third result says whether the archive still goes as far as the member has noted.
        """
        timelines = sorted(await self._run_in_thread(self._store.folders), reverse=True)
        last, note, has_noted = None, self.planner.note, False
        for name in [name for name in timelines if names.cluster_of(name) == self._node.cluster.id]:
            listing = await self._run_in_thread(partial(listings.list_from, self._files(name), None))
            has_noted = has_noted or listings.reaches(listing, note)
            if await self._is_own(listing.tip):
                return listing, True, True
            may_be_own = listing.tip is not None and listing.tip.end.mark.entry < self._backlog.first
            if may_be_own and (last is None or (note is not None and note.timeline == name)):
                last = listing
        return last, False, has_noted

    async def _is_own(self, tip: ChangesFile | None) -> bool:
        """Return whether the member has kept the entry at which some changes end."""
        if tip is not None and tip.end.mark.entry > self._node.position.applied_index:
            await self._node.reader.catch_up()
        return tip is not None and self._backlog.has(tip.end.mark)

    def _read_note(self) -> NotedTip | None:
        with suppress(OSError, ValueError):
            url, entry, digest = self._options.timeline_file.read_text().rsplit(maxsplit=2)
            archive, _, timeline = url.rpartition("/")
            if archive == self._store.url:
                return NotedTip(timeline, Mark(int(entry), digest))
        return None

    async def _save_note(self) -> None:
        note, path = self.planner.note, self._options.timeline_file
        if note is not None and note != self._saved_note:
            url = self._files(note.timeline).url
            text = f"{url} {note.mark.entry} {note.mark.digest}\n"
            is_saved = await self._write_note(path, partial(replace_text, path, text))
            self._saved_note = note if is_saved else None
            if note.timeline != self._logged_timeline:
                self._logged_timeline = note.timeline
                self._log.info("archiving", history=url)

    # --- writing it --------------------------------------------------------------------------------------

    async def _upload_changes(self, known: TimelineListing | None, is_gap: bool = False) -> bool:
        """Upload one file, if there is a request to upload. Without ``known``, it begins a timeline."""
        self._check_own_data()
        await self._check_recipients()
        former = self.planner.note
        if known is None and former is None:  # otherwise a missing folder means that its disk is not mounted
            await self._run_in_thread(self._store.create)
        tip = known.tip if known else None
        if tip is None or is_gap:
            after = Mark(base := self._backlog.before_newest(), names.NO_DIGEST)
        else:
            after, base = tip.end.mark, tip.base
        taken = self._backlog.take(after.entry, self._file_bytes())
        if taken is None:
            return False
        pieces, end = taken
        await self._until_durable(end.mark.entry)
        if tip is not None:  # listings need times that increase, whatever the clocks do
            end = end._replace(time_ms=max(end.time_ms, tip.end.time_ms + 1))
        files = self._files(known.timeline if known else self._new_timeline())
        assert after.entry < end.mark.entry, "each file advances its timeline"
        changes = ChangesFile(end, after, base)
        self.uploaded_bytes += await self._run_in_thread(partial(files.write, changes.name, pieces))
        self._backlog.release(end.mark.entry)
        self.planner.uploaded(at := self._situation(), files.name, changes)
        if is_gap and tip is not None:
            self._reports.gap(tip.end, at.now)
        elif known is None and former is not None:
            self._reports.new_timeline(former.timeline, at.now)
        await self._save_note()
        return True

    async def _until_durable(self, last: int) -> None:
        """Wait until this member's disk has the entries, which it may have applied before its own sync."""
        while self._raft.durable_index < last:  # noqa: ASYNC110 (an event would cost time in each sync)
            await asyncio.sleep(_SYNC_POLL_SECONDS)

    def _check_own_data(self) -> None:
        """Leave the uploads to other members if this one would record wrong revisions or hashes."""
        integrity = self._node.position.integrity
        if not integrity.may_upload:
            raise OSError(integrity.refusal().message)

    async def _check_recipients(self) -> None:
        """Leave the uploads to others if this member would not encrypt as they do. ``_refusal`` says why."""
        node, check = self._node, self._recipient_check
        is_known = self.planner.state is State.UPLOADING and node.timers.time() < self._next_recipient_check
        if check is not None and not is_known:
            members, may_create = set(node.cluster.members), self.planner.note is None
            self._refusal = await self._run_in_thread(partial(check.refusal, members, may_create))
            self._next_recipient_check = node.timers.time() + self._options.schedule.max_lag_seconds
            node.problems.update("archive-recipient", self._refusal)
        if self._refusal:
            raise _WrongRecipientError(self._refusal)

    def _new_timeline(self) -> str:
        tag = self._surroundings.random_hex(2)
        return names.new_timeline(self._node.cluster.id, self._clock.read().steady_ms, tag)

    def _file_bytes(self) -> int:
        """Return the size of a full file. The four copies of an upload get a quarter of the memory budget."""
        return min(limits.ARCHIVE_FILE_BYTES, self._node.memory.total // 16)

    async def _upload_snapshot(self, files: TimelineFiles) -> None:
        await self._check_recipients()
        with self._backlog.recording() as states:
            exported = await self._source.open_with_v2()
        with closing(exported):
            index = exported.snapshot.metadata.index
            position = next((state for last, state in states if state.mark.entry <= index <= last), None)
            if position is None:
                raise ArchiveError("the database was copied within a batch of entries")
            snapshot = FullSnapshot(position, self._surroundings.random_hex(4))
            await self._until_durable(position.mark.entry)
            size = await snapshots.upload(files, exported, snapshot, self._run_in_thread, self._file_bytes())
        self.uploaded_bytes += size
        self._log.info("archived a full snapshot", revision=position.revision, size_bytes=size)
        if not await self._run_in_thread(partial(listings.shows_snapshot, self._store, files.name, snapshot)):
            cause = f"{files.url} does not list the snapshot that this member has just uploaded"
            self._reports.report_loss("archive-missing", cause, self._node.timers.time())
            raise ArchiveError(cause)

    async def _record_hash(self, files: TimelineFiles) -> None:
        self._check_own_data()
        await self._check_recipients()
        if (found := await hashes.compute(self._node, self._backlog)) is not None:
            tag = self._surroundings.random_hex(4)
            size = await self._run_in_thread(partial(hashes.write, files, found, tag))
            self.uploaded_bytes += size
            self.planner.hashed(self._node.timers.time(), found.position.mark.entry, found.steps)

    async def _record_step(self, files: TimelineFiles, step: ClockStep) -> None:
        if not self._refusal:  # otherwise the archive has no times of this member
            await self._run_in_thread(partial(files.write, step.name, []))
        if step in self.clock_steps:
            self.clock_steps.remove(step)

    async def _record_steps(self) -> None:
        self._read_clock()
        while (timeline := self._own_timeline()) and self.clock_steps:
            await self._record_step(self._files(timeline), self.clock_steps[0])

    async def _remove_before(self, files: TimelineFiles, kept: FullSnapshot) -> None:
        listed = self.planner.listing.snapshots if self.planner.listing else []
        if any(one.position.mark.entry < kept.position.mark.entry for one in listed):
            damage = None
            try:
                await self._run_in_thread(partial(snapshots.check, files, kept))
            except DamagedError as error:
                damage = error
            if damage is not None:
                present = await self._run_in_thread(partial(files.names, names.SNAPSHOTS))
                if kept.name in present:  # otherwise it has expired
                    self._reports.report_loss("archive-damage", damage, self._node.timers.time())
                self.planner.found_damaged(kept)
                return
        if count := await self._run_in_thread(partial(snapshots.remove_before, files, kept)):
            self._log.info("removed expired files from the archive", files=count, before=str(kept.position))
