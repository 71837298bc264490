"""Records when revisions are made, once a second, and keeps that in a file (``revision_times.py``).

The latest time of a revision is when this member has applied it. The earliest time needs a proof, because the
member may be behind without knowing it. A linearizable read is that proof: each revision that it does not
see is made after the read began. So a member that was down or cut off has a long span, not a wrong time.
A leader has a closer proof: no member can commit an entry before the leader has appended it.
"""

import asyncio
import time
import zlib
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, final

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import KEPT_CLOCK_STEPS
from kvorum.errors import EtcdError
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import until_next_period
from kvorum.server.clocks.revision_times import (
    RevisionTimes,
    SeenStep,
    TimeRow,
    TimesFile,
    read_steps,
    write_steps,
)
from kvorum.server.clocks.wall_clock import ClockReading, WallClock
from kvorum.server.node import Node
from kvorum.server.reads.linearizable import RoutineRead
from kvorum.storage.damage import DamageError
from kvorum.storage.layout import REVISION_CLOCK_FILE
from kvorum.telemetry.logging import Logger

_PERIOD_SECONDS: Final = 1.0
_QUIET_SECONDS: Final = 0.3
"""Such a pause between two changes ends a row early, so that a time within it has one answer."""
_CHECKED_ROWS: Final = 16
"""The newest rows of the file are compared with the store. They differ if the store has another history."""
_STOP_SECONDS: Final = 1.0
"""How long a member that stops waits for each write of the file."""
_RETRY_SECONDS: Final = 30.0
"""The pause after a write has failed. The next one writes the whole file."""
_THREAD: Final = "kvorum-times"


@final
class RevisionClock:
    """The times of one member's revisions. A thread writes the file, so a stalled disk delays only that."""

    def __init__(self, node: Node, path: Path, log: Logger) -> None:
        self._node: Final = node
        self.wall: Final = WallClock(log)
        self._offset = self.wall.read().offset
        self._steps: list[SeenStep] = []
        self._steps_path: Final = path.with_name(REVISION_CLOCK_FILE)
        self._file: Final = TimesFile(path, node.cluster.id, node.position.member_id)
        self._log: Final = log
        self._times = RevisionTimes()
        self._revision = 0
        """The revision of the last row."""
        self._stopped_ms = 0
        """Newer revisions than those of the previous run are made after this time."""
        self.confirmed: ClockReading | None = None
        """When the last confirmed read began. The member has applied all that was committed by then."""
        self._saved = 0
        """The rows that the file has. With 0, it is written anew."""
        self._writing: asyncio.Future[None] | None = None
        self._is_running = self._is_reading = False
        self._retry_at = 0.0
        self._applied_index = self._applied_revision = 0
        self._applied_at = self.wall.read()
        """When the member has applied that revision."""
        self._begun_at: ClockReading | None = None
        """When this member, as the leader, appended the first revision that has no row."""

    async def start(self) -> None:
        """Read the file, and begin to record. The member must have applied its log."""
        times = await in_own_thread(self._file.read, _THREAD, daemon=True)
        if self._is_of_store(times):
            self._steps = await in_own_thread(partial(read_steps, self._steps_path), _THREAD, daemon=True)
            self._times, self._revision, self._stopped_ms = times, times[-1].revision, times[-1].earliest_ms
        self._is_running = True
        self._note()
        self._applied_index = self._node.position.applied_index
        self._node.position.when_applied.append(self._on_applied)
        self._tick()

    async def stop(self) -> None:
        """Record the last revisions. The store must still be open."""
        if self._is_running:
            self._note()
            self._is_running = False
            for _ in range(2):  # a running write lacks the last row
                self._save()
                if self._writing is not None:
                    await asyncio.wait([self._writing], timeout=_STOP_SECONDS)

    def abandon(self) -> None:
        """Stop without using the store or the file again, as a member that has failed must."""
        self._is_running = False

    def span_of(self, revision: int) -> tuple[int, int]:
        """Return the earliest and the latest time of a revision. 0 means that a time is unknown."""
        newest = self._node.store.revision
        return (
            self._new_span(newest) if self._revision < revision <= newest else self._times.span_of(revision)
        )

    def _new_span(self, last: int) -> tuple[int, int]:
        now, before = self._read_clock(), self._begun_at or self.confirmed
        latest_ms = now.time_of(self._applied_at if self._applied_revision == last else now)
        return min(now.time_of(before) if before else self._stopped_ms, latest_ms), latest_ms

    def history_seconds(self) -> float:
        """Return the least age of the first change after the last compaction, or 0 if it is unknown."""
        _, latest_ms = self.span_of(max(self._node.store.compact_revision, 1) + 1)
        return max(0, self.wall.read().time_ms - latest_ms) / 1000 if latest_ms else 0.0

    def revision_at(self, time_ms: int) -> tuple[int, int, int]:
        """Return what ``RevisionTimes.find`` does. The largest time gives the present and its revision."""
        if self._is_running:
            self._note()
        now_ms, steps = self._read_clock().time_ms, self._steps
        if time_ms == MAX_INT64:
            return now_ms, self._node.store.revision, 0
        if self._times and now_ms < (last_ms := self._times[-1].latest_ms):  # as after a boot
            steps = [*steps, SeenStep(self._revision, last_ms, now_ms)]
        return self._times.find(time_ms, steps)

    def steps(self) -> list[SeenStep]:
        """Return the last steps of the clock, except those before the last compaction."""
        return [one for one in self._steps if one.revision >= self._node.store.compact_revision]

    def _is_of_store(self, times: RevisionTimes) -> bool:
        """Return whether the rows are about the store's history, and not from before a restore."""
        store = self._node.store
        if not times or not store.compact_revision <= times[-1].revision <= store.revision:
            return False
        first = max(times.rows_up_to(store.compact_revision), len(times) - _CHECKED_ROWS)
        rows = [times[at] for at in range(min(first, len(times) - 1), len(times))]
        return all(row.content == self._content_of(row.revision) for row in rows)

    def _content_of(self, revision: int) -> int:
        try:
            return zlib.crc32(self._node.store.first_change(revision))
        except DamageError:  # the store has reported it
            return 0

    def _on_applied(self, index: int) -> None:
        revision = self._node.store.revision
        if revision > max(self._applied_revision, self._revision):
            now = self.wall.read()
            if now.monotonic - self._applied_at.monotonic >= _QUIET_SECONDS:
                self._add_row(self._applied_revision)
            if self._applied_revision <= self._revision:
                self._begun_at = self._appended_as_leader(now)
            self._applied_revision, self._applied_at = revision, now
        self._applied_index = index

    def _appended_as_leader(self, now: ClockReading) -> ClockReading | None:
        """Return when this member appended the first entry of the present batch, if it has led since."""
        position, appended_at = self._node.position, -inf
        for marked_at, appended, _, _ in reversed(self._node.ready.timeline.marks):
            if appended <= self._applied_index:
                break
            appended_at = marked_at
        else:
            return None
        if not position.is_leader or appended_at <= position.leader_since:
            return None
        loop_time = max(self._node.timers.time(), time.monotonic())  # uvloop's stands still during a turn
        return now._replace(time_ms=now.time_ms - int(1000 * (loop_time - appended_at)))

    def _tick(self) -> None:
        if not self._is_running:
            return
        self._node.timers.call_later(until_next_period(self._node.timers, _PERIOD_SECONDS), self._tick)
        if self._node.position.leader and not self._is_reading:
            self._is_reading = True
            self._node.reader.linearizable.wait(RoutineRead(partial(self._confirmed, self.wall.read())))
        else:
            self._note()

    def _confirmed(self, asked: ClockReading, error: EtcdError | None) -> None:
        self._is_reading = False
        if self._is_running:
            self._note()
            if error is None:
                self.confirmed = asked

    def _read_clock(self) -> ClockReading:
        now = self.wall.read()
        step_ms, self._offset = now.offset - self._offset, now.offset
        if step_ms:
            step = SeenStep(self._revision, max(1, now.time_ms - step_ms), now.time_ms)
            self._steps, self._saved = [*self._steps, step][-KEPT_CLOCK_STEPS:], 0
        return now

    def _note(self) -> None:
        self._read_clock()
        self._add_row(self._node.store.revision)
        self._save()

    def _add_row(self, revision: int) -> None:
        if revision > self._revision:
            self._times.add(TimeRow(*self._new_span(revision), revision, self._content_of(revision)))
            self._revision, self._begun_at = revision, None
            if self._times.thin_out(self._node.store.compact_revision):
                self._saved = 0

    def _save(self) -> None:
        is_due = self._node.timers.time() >= self._retry_at or not self._is_running
        if is_due and self._writing is None and self._saved < len(self._times):
            with suppress(RuntimeError):  # the system has no thread now; the next second tries again
                rows, steps = self._times.copy(self._saved), None if self._saved else self._steps
                self._writing = in_own_thread(partial(self._write, rows, steps), _THREAD, daemon=True)
                self._writing.add_done_callback(self._written)
                self._saved = len(self._times)

    def _write(self, rows: RevisionTimes, steps: list[SeenStep] | None) -> None:
        if steps is None:
            self._file.append(rows)
        else:
            self._file.replace(rows)
            write_steps(self._steps_path, steps)

    def _written(self, writing: asyncio.Future[None]) -> None:
        self._writing = None
        error = writing.exception()
        if error is not None:
            self._saved, self._retry_at = 0, self._node.timers.time() + _RETRY_SECONDS
            self._log.warn("failed to save the times of revisions", error=error)
            self._node.problems.report("revision-times", error)
        else:
            self._node.problems.clear("revision-times")
