"""Records when revisions are made, once a second, and keeps that in a file (``revision_times.py``).

The latest time of a revision is when this member has seen it. The earliest time needs a proof, because the
member may be behind without knowing it. A linearizable read is that proof: each revision that it does not
see is made after the read began. So a member that was down or cut off has a long span, not a wrong time.
"""

import asyncio
import zlib
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, final

from kvorum.errors import EtcdError
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import until_next_period
from kvorum.server.node import Node
from kvorum.server.observe.clock_periods import ClockNote, ClockPeriods, read_note, write_note
from kvorum.server.observe.revision_times import RevisionTimes, TimeRow, TimesFile
from kvorum.server.observe.wall_clock import ClockReading, WallClock, timesyncd_status
from kvorum.server.reads.linearizable import RoutineRead
from kvorum.storage.damage import DamageError
from kvorum.storage.layout import REVISION_CLOCK_FILE
from kvorum.telemetry.logging import Logger

_PERIOD_SECONDS: Final = 1.0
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
        self.wall: Final = WallClock(log, is_synchronized=timesyncd_status)
        self._last_reading = self.wall.read()
        self._periods = ClockPeriods(self.wall, {})
        self._note_path: Final = path.with_name(REVISION_CLOCK_FILE)
        self._file: Final = TimesFile(path, node.cluster.id, node.position.member_id)
        self._log: Final = log
        self._times = RevisionTimes()
        self._revision = 0
        """The revision of the last row."""
        self._current_ms = 0
        """Newer revisions than that are made after this time."""
        self.confirmed: ClockReading | None = None
        """When the last confirmed read began. The member has applied all that was committed by then."""
        self._saved = 0
        """The rows that the file has. With 0, it is written anew."""
        self._writing: asyncio.Future[None] | None = None
        self._is_running = self._is_reading = False
        self._retry_at = 0.0

    async def start(self) -> None:
        """Read the file, and begin to record. The member must have applied its log."""
        times = await in_own_thread(self._file.read, _THREAD, daemon=True)
        if self._is_of_store(times):
            note = await in_own_thread(partial(read_note, self._note_path), _THREAD, daemon=True)
            self._times, self._revision = times, times[-1].revision
            self._periods = ClockPeriods(self.wall, note, times[-1].latest_ms)
            if not note and times[-1].earliest_ms <= (now := self.wall.read()).latest_ms:
                self._periods.begin_at_boot(now, times.find(now.offset)[1])
            self._read_clock()
            self._current_ms = times[-1].earliest_ms
            if self._periods.doubtful:
                times.doubt()
        self._is_running = True
        self._note()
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
        now = self._read_clock()
        if self._revision < revision <= self._node.store.revision:
            return min(self._current_ms, now.earliest_ms), now.latest_ms
        return self._times.span_of(revision)

    def history_seconds(self) -> float:
        """Return the least age of the first change after the last compaction, or 0 if it is unknown."""
        _, latest_ms = self.span_of(max(self._node.store.compact_revision, 1) + 1)
        return max(0, self.wall.read().earliest_ms - latest_ms) / 1000 if latest_ms else 0.0

    def revision_at(self, time_ms: int) -> tuple[int, int]:
        """Return what ``RevisionTimes.find`` does. The present and the future have the current revision."""
        now_ms, found = self._read_clock().latest_ms, self._times.find(time_ms)
        is_present = time_ms >= now_ms and found[1] == self._revision
        return (now_ms, self._node.store.revision) if is_present else found

    def rival_of(self, time_ms: int) -> int:
        """Return what ``RevisionTimes.rival_of`` does."""
        return self._times.rival_of(time_ms)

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
                self._current_ms, self.confirmed = self._last_reading.earliest_of(asked), asked

    def _read_clock(self) -> ClockReading:
        """Return the present, and widen the times that a step of the clock puts in doubt."""
        now = self.wall.read()
        for period in self._periods.follow(now, self._revision):
            self._times.widen(period.after, period.last, period.earlier_ms, period.later_ms)
            self._saved = 0
        if self._current_ms and now.lowest < self._last_reading.lowest:
            self._current_ms = max(1, self._current_ms + now.lowest - self._last_reading.lowest)
        self._last_reading = now
        return now

    def _note(self) -> None:
        """Add a row if there are new revisions."""
        self._read_clock()
        revision = self._node.store.revision
        if revision > self._revision:
            self._times.add(TimeRow(*self.span_of(revision), revision, self._content_of(revision)))
            self._revision = revision
            if self._times.thin_out(self._node.store.compact_revision):
                self._saved = 0
        self._save()

    def _save(self) -> None:
        is_due = self._node.timers.time() >= self._retry_at or not self._is_running
        if not self._periods.is_saved:
            self._saved = 0
        if is_due and self._writing is None and self._saved < len(self._times):
            with suppress(RuntimeError):  # the system has no thread now; the next second tries again
                rows, note = self._times.copy(self._saved), None if self._saved else self._periods.note()
                self._writing = in_own_thread(partial(self._write, rows, note), _THREAD, daemon=True)
                self._writing.add_done_callback(self._written)
                self._saved = len(self._times)

    def _write(self, rows: RevisionTimes, note: ClockNote | None) -> None:
        """Append rows, or replace both files. A kill between the two only widens the rows once more."""
        if note is None:
            self._file.append(rows)
        else:
            self._file.replace(rows)
            write_note(self._note_path, note)

    def _written(self, writing: asyncio.Future[None]) -> None:
        self._writing = None
        error = writing.exception()
        if error is not None:
            self._saved, self._retry_at = 0, self._node.timers.time() + _RETRY_SECONDS
            self._log.warn("failed to save the times of revisions", error=error)
            self._node.problems.report("revision-times", error)
        else:
            self._node.problems.clear("revision-times")
