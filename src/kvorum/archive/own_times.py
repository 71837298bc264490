"""Which times in the archive a step of this member's clock puts in doubt. It does no input or output.

Every member gives times to all entries, but the archive gets only those of the member that uploads them.
An upload counts from its beginning, because one that seems to fail may still arrive.
"""

from typing import Final, final

from kvorum.archive.batches import widened
from kvorum.archive.names import NO_DIGEST, ClockStep, Mark, Position
from kvorum.base.limits import CLOCK_TOLERANCE_MS
from kvorum.server.observe.clock_periods import ClockNote, ClockPeriods, Period
from kvorum.server.observe.wall_clock import ClockReading, WallClock


@final
class OwnTimes:
    """The uploads of a member since its host's boot, and the records that they need."""

    def __init__(self, clock: WallClock, note: ClockNote, last_old_entry: int, written_ms: int) -> None:
        """``written_ms`` is when an earlier run with this archive last wrote its log, or 0."""
        self.periods: Final = ClockPeriods(clock, note, written_ms)
        self._last_old_entry: Final = last_old_entry
        self.uploads: tuple[int, int] | None = None
        """The index before the first uploaded entry, and that of the last. The note has only the former."""
        if self.periods.is_continued and note["uploads"]:
            self.uploads = note["uploads"][0][0], last_old_entry
        elif not note and written_ms and written_ms >= (now := clock.read()).offset:
            self.periods.begin_at_boot(now, 0)  # ``ClockStep.widen`` tells the entries by their times
            self.uploads = 0, last_old_entry
        self._needed = [Period(*row) for row in note.get("needed", [])]
        self._unrecorded = [Period(*row) for row in note.get("unrecorded", [])]
        self._inherited = [Period(*row) for row in note.get("inherited", [])]
        """At most one period: the uploads of earlier boots whose clock may never have been corrected."""
        self._hints = [Period(*row) for row in note.get("hints", [])]
        """Such periods with the first step after them, until the archive has them."""
        if note and clock.boot not in note:
            self._inherit(note, clock.read())

    def _inherit(self, note: ClockNote, now: ClockReading) -> None:
        ranges = [(each.after, each.last) for each in self._inherited]
        ranges += [(row[0], self._last_old_entry) for row in note["uploads"]]
        self._inherited = []
        if ranges and not self.periods.was_corrected:
            self._inherited = [
                Period(min(ranges)[0], ranges[-1][1], 1, now.latest_ms, now.offset, now.offset)
            ]

    def note(self) -> ClockNote:
        """Return what must outlast a restart, and count it as saved."""
        return {
            **self.periods.note(),
            "uploads": [[self.uploads[0]]] if self.uploads else [],
            "needed": [list(each) for each in self._needed],
            "unrecorded": [list(each) for each in self._unrecorded],
            "inherited": [list(each) for each in self._inherited],
            "hints": [list(each) for each in self._hints],
        }

    def follow(self, now: ClockReading, last: int) -> None:
        """Take a reading, before it gives a time to the entries after ``last``."""
        if self.periods.follow(now, max(last, self._last_old_entry)):
            self._plan_records()
        if self._inherited and abs(ms := now.offset - self._inherited[0].lowest) > CLOCK_TOLERANCE_MS:
            self._hints.append(self._inherited.pop()._replace(earlier_ms=max(0, -ms), later_ms=max(0, ms)))
            self.periods.is_saved = False

    def uploading(self, after: int, last: int) -> None:
        """Take an upload that has times of the entries after ``after``, up to ``last``."""
        if self.uploads is None or after < self.uploads[0]:
            self.periods.is_saved = False
        known = self.uploads or (after, last)
        self.uploads = min(after, known[0]), max(last, known[1])
        self._plan_records()

    def with_doubt(self, after: int, batches: list[bytes]) -> list[bytes]:
        """Return the batches after an entry with widened times, in case the step is never recorded."""
        for step in [_record_of(each) for each in self.periods.doubtful if each.last > after]:
            batches = [widened(batch, step) for batch in batches]
        return batches

    def _plan_records(self) -> None:
        after, last = self.uploads or (0, 0)
        own = [
            each._replace(after=max(after, each.after), last=min(last, each.last))
            for each in self.periods.doubtful
        ]
        needed = [each for each in own if each.after < each.last]
        for new in [each for each in needed if each not in self._needed]:
            others = [each for each in self._unrecorded if each.after < new.after or each.last > new.last]
            self._unrecorded, self.periods.is_saved = [*others, new], False
        self._needed = needed

    @property
    def unrecorded(self) -> ClockStep | None:
        """The next record that the archive needs."""
        if self._unrecorded:
            return _record_of(self._unrecorded[0])
        return _record_of(self._hints[0], is_hint=True) if self._hints else None

    def recorded(self, step: ClockStep) -> None:
        """Take a record that has been written."""
        self._unrecorded = [each for each in self._unrecorded if _record_of(each) != step]
        self._hints = [each for each in self._hints if _record_of(each, is_hint=True) != step]
        self.periods.is_saved = False


def _record_of(period: Period, *, is_hint: bool = False) -> ClockStep:
    times = max(1, period.earliest_ms - period.earlier_ms), max(1, period.latest_ms + period.later_ms)
    end = Position(times[0], 0, Mark(period.last, NO_DIGEST))
    return ClockStep(end, period.after, *times, (period.earlier_ms, period.later_ms), is_hint)
