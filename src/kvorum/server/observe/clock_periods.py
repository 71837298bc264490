"""Which recorded times a step of the wall clock puts in doubt, and by how much.

A step may be a correction, and nothing tells how long the clock had been wrong. So each time that a member
has recorded since the host's boot must also cover what the new clock would have shown. The member keeps the
periods in a small file, the *note*, because its clock may be corrected during or after a restart.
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

    def __init__(self, clock: WallClock, note: ClockNote) -> None:
        self._boot: Final = clock.boot
        self._periods = [Period(*row) for row in note.get(self._boot, [])]
        self._offset = note["offset"][0][0] if self._periods else 0
        self.is_saved = True
        self.behind_ms = 0
        """How much the clock may have been behind when the member's previous run ended."""
        if self._periods:
            clock.resume(self._periods[-1].highest)
            behind_ms = clock.read().highest - self._offset
            self.behind_ms = behind_ms if behind_ms > CLOCK_TOLERANCE_MS else 0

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
        return {self._boot: [list(each) for each in self._periods], "offset": [[self._offset]]}

    def follow(self, now: ClockReading, last: int) -> list[Period]:
        """Take a reading, before it gives a time to anything after ``last``.

        Returns the periods whose doubt has grown, each with that growth.
        """
        if now.offset != self._offset:
            self._offset, self.is_saved = now.offset, False
        periods = self._periods
        grown: list[Period] = []
        if periods:
            newest = periods[-1]
            if max(abs(now.lowest - newest.lowest), abs(now.highest - newest.highest)) <= CLOCK_TOLERANCE_MS:
                return []
            periods[-1] = newest._replace(last=last, latest_ms=now.latest_ms + newest.highest - now.highest)
        self._periods, self.is_saved = [], False
        for each in (each for each in periods if each.after < each.last):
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
