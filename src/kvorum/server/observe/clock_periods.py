"""Which recorded times a step of the wall clock puts in doubt, and by how much.

A step may be a correction, and nothing tells how long the clock had been wrong. So each time that a member
has recorded since the host's boot must also cover what the new clock would have shown. The member keeps the
periods in a small file, the *note*, because its clock may be corrected during or after a restart.

A host without a hardware clock carries its error over a reboot. So the periods of a boot in which the clock
is known to have never been synchronized count as part of the next boot.
"""

import json
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias, final

from kvorum.base.limits import CLOCK_TOLERANCE_MS
from kvorum.runtime.system.regular_files import check_regular
from kvorum.server.observe.wall_clock import ClockReading, WallClock
from kvorum.storage import small_files
from kvorum.storage.own_directory import check_not_replaced
from kvorum.storage.wal.disk import OsDisk

_MOST_PERIODS: Final = 32
"""Beyond this, the most similar neighbours are merged, which only makes their times less exact."""
_STATUS_SECONDS: Final = 1.0
"""The pause between two looks at the time service, which keeps them out of the path of each write."""

ClockNote: TypeAlias = dict[str, list[list[int]]]
"""Tables of numbers by name. The name of the periods is the ID of their boot."""


def read_note(path: Path) -> ClockNote:
    """Return a note. A missing or damaged one is empty."""
    with suppress(OSError, ValueError):
        check_regular(str(path))
        checksum, text = path.read_bytes().split(b" ", 1)
        if int(checksum) == zlib.crc32(text):
            return dict(json.loads(text))
    return {}


def write_note(path: Path, note: ClockNote) -> None:
    """Replace a note. It blocks, and raises OSError."""
    text = json.dumps(note).encode()
    check_not_replaced(path)
    small_files.replace(OsDisk(), path, lambda _: b"%d %b" % (zlib.crc32(text), text), is_durable=False)


class Period(NamedTuple):
    """The log entries or revisions after ``after``, up to ``last``, whose times cover the same offsets."""

    after: int
    last: int
    earliest_ms: int
    latest_ms: int
    """The recorded times lie between these two."""
    lowest: int
    highest: int
    """The offsets that the times cover once they are widened by the next two fields."""
    earlier_ms: int = 0
    later_ms: int = 0


@final
class ClockPeriods:
    """The periods since the host's boot, oldest first. The last one is still open."""

    def __init__(self, clock: WallClock, note: ClockNote, written_ms: int = 0) -> None:
        """``written_ms`` is the last time that the previous run has recorded."""
        self._clock: Final = clock
        self._boot: Final = clock.boot
        self._periods = [Period(*row) for row in note.get(self._boot, [])]
        self._offset = note["offset"][0][0] if self._periods else 0
        self.is_saved = True
        self.was_corrected: Final = bool(note["corrected"][0][0]) if note.get("corrected") else None
        """Whether the clock had been set in the boot of the previous run. None means that nothing tells."""
        self._is_corrected = self.was_corrected if self._periods else None
        self._next_status = 0.0
        self._followed: tuple[int, int, int] | None = None
        if not self._periods and note.get("uncorrected"):
            self._carry_over([Period(*row) for row in note["uncorrected"]], note["offset"][0][0], written_ms)
        self.is_continued: Final = bool(self._periods)
        self.behind_ms = 0
        """How much the clock may have been behind when the member's previous run ended."""
        if self._periods:
            clock.resume(self._periods[-1].highest)
            behind_ms = clock.read().highest - self._offset
            self.behind_ms = behind_ms if behind_ms > CLOCK_TOLERANCE_MS else 0

    def _carry_over(self, periods: list[Period], old_offset: int, written_ms: int) -> None:
        """Continue an earlier boot's periods. An unseen correction may be as long as the pause since then."""
        now = self._clock.read()
        is_unseen = written_ms and self._clock.is_synchronized()
        self._offset, self.is_saved = min(now.offset, written_ms) if is_unseen else now.offset, False
        shift, newest = self._offset - old_offset, periods[-1]
        periods[-1] = newest._replace(
            earliest_ms=min(newest.earliest_ms, now.earliest_ms), latest_ms=max(newest.latest_ms, written_ms)
        )
        self._periods = [
            each._replace(lowest=each.lowest + shift, highest=each.highest + shift) for each in periods
        ]

    def _follow_status(self, now: ClockReading) -> None:
        """Ask the time service whether it has set the clock. Without one, a step is the only sign."""
        has_stepped = bool(self._periods) and abs(now.offset - self._offset) > CLOCK_TOLERANCE_MS
        if not self._is_corrected and (has_stepped or now.monotonic >= self._next_status):
            self._next_status, status = now.monotonic + _STATUS_SECONDS, self._clock.is_synchronized()
            if status is None:
                status = has_stepped or self._is_corrected
            if status != self._is_corrected:
                self._is_corrected, self.is_saved = status, False

    def begin_at_boot(self, now: ClockReading, after: int) -> None:
        """Replace a missing note: assume that the present clock gave the times to all after ``after``."""
        self._periods = [Period(after, after, max(1, now.offset), now.latest_ms, now.lowest, now.highest)]
        self._offset, self.is_saved = now.offset, False

    @property
    def doubtful(self) -> list[Period]:
        """The periods whose recorded times must be widened."""
        return [each for each in self._periods if each.earlier_ms or each.later_ms]

    def note(self) -> ClockNote:
        """Return what must outlast a restart, and count it as saved."""
        self.is_saved = True
        rows = [list(each) for each in self._periods]
        return {
            self._boot: rows,
            "offset": [[self._offset]],
            "corrected": [] if self._is_corrected is None else [[int(self._is_corrected)]],
            "uncorrected": rows if self._is_corrected is False else [],
        }

    def follow(self, now: ClockReading, last: int) -> list[Period]:
        """Take a reading, before it gives a time to anything after ``last``.

        Returns the periods whose doubt has grown, each with that growth.
        """
        offsets = now.offset, now.lowest, now.highest
        if offsets == self._followed and (self._is_corrected or now.monotonic < self._next_status):
            return []
        self._followed = offsets
        self._follow_status(now)
        if now.offset != self._offset:
            self._offset, self.is_saved = now.offset, False
        periods = self._periods
        grown: list[Period] = []
        if periods:
            newest = periods[-1]
            if max(abs(now.lowest - newest.lowest), abs(now.highest - newest.highest)) <= CLOCK_TOLERANCE_MS:
                return []
            latest_ms = max(newest.latest_ms, now.latest_ms + newest.highest - now.highest)
            periods[-1] = newest._replace(last=last, latest_ms=latest_ms)
        self._periods, self.is_saved = [], False
        for each in [each for each in periods if each.after < each.last]:
            missing = each.lowest - now.lowest, now.highest - each.highest
            earlier, later = (ms if ms > CLOCK_TOLERANCE_MS else 0 for ms in missing)
            if earlier or later:
                grown.append(each._replace(earlier_ms=earlier, later_ms=later))
            covered = each.lowest - earlier, each.highest + later
            self._periods.append(
                Period(*each[:4], *covered, each.earlier_ms + earlier, each.later_ms + later)
            )
        if len(self._periods) >= _MOST_PERIODS:
            _merge_two(self._periods)
        self._periods.append(Period(last, last, now.earliest_ms, now.latest_ms, now.lowest, now.highest))
        return grown


def _merge_two(periods: list[Period]) -> None:
    def difference(at: int) -> int:
        return sum(abs(one - other) for one, other in zip(periods[at][4:], periods[at + 1][4:], strict=True))

    at = min(range(len(periods) - 1), key=difference)
    fields = list(zip(periods[at], periods.pop(at + 1), strict=True))
    least, most = Period(*(min(pair) for pair in fields)), Period(*(max(pair) for pair in fields))
    periods[at] = most._replace(after=least.after, earliest_ms=least.earliest_ms, highest=least.highest)
