"""When revisions were made: a table with a row for each second or burst of changes, and its file.

A row says that the revisions after those of the previous row, up to its own, were made between two times. A
row that is lost or merged only makes a span longer. It never makes one wrong.

The file has a header with the IDs of the cluster and the member, and then the rows. Each row has a checksum
of the file up to it. So the rows before a torn or damaged one stay valid.

A second file has the last steps of the member's clock: a checksum, and JSON with a row for each step.
"""

import json
import os
import struct
import zlib
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.base.time_search import EARLIEST_MS, PlacedStep, answers_at
from kvorum.runtime.system.file_sync import sync_file
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage import small_files
from kvorum.storage.own_directory import check_not_replaced
from kvorum.storage.wal.disk import OsDisk

COMPACTED_ROWS: Final = 4096
"""Rows of compacted revisions. Keys that have not changed for long still have these revisions."""

_HEADER: Final = struct.Struct("<8sQQ")
_MAGIC: Final = b"kvtimes1"
_ROW: Final = struct.Struct("<qqqq")
_CHECKSUM: Final = struct.Struct("<I")
_STORED_BYTES: Final = _ROW.size + _CHECKSUM.size


class TimeRow(NamedTuple):
    """``earliest_ms`` is 0 if it is unknown. ``content`` is a checksum of the revision's first change."""

    earliest_ms: int
    latest_ms: int
    revision: int
    content: int


class SeenStep(NamedTuple):
    """A step of the member's clock after the row of a revision."""

    revision: int
    from_ms: int
    to_ms: int


@final
class RevisionTimes:
    """The rows in the order of their revisions, in one array for each column."""

    def __init__(self, most_rows: int = limits.REVISION_TIME_ROWS) -> None:
        self._most_rows: Final = most_rows
        self._columns: Final = tuple(array("q") for _ in TimeRow._fields)
        self._earliest, self._latest, self._revisions, _ = self._columns
        self._is_ordered = True
        """Whether the latest times are set and never go back, so that a binary search finds a time."""

    def __len__(self) -> int:
        return len(self._revisions)

    def __getitem__(self, at: int) -> TimeRow:
        return TimeRow(*(column[at] for column in self._columns))

    def add(self, row: tuple[int, ...]) -> None:
        """Append a row with a newer revision."""
        self._is_ordered &= row[1] >= (self._latest[-1] if self else EARLIEST_MS)
        for column, value in zip(self._columns, row, strict=True):
            column.append(value)

    def copy(self, start: int = 0, stop: int | None = None) -> RevisionTimes:
        copied = RevisionTimes(self._most_rows)
        for target, column in zip(copied._columns, self._columns, strict=True):
            target.extend(column[start:stop])
        return copied

    def rows_up_to(self, revision: int) -> int:
        return bisect_right(self._revisions, revision)

    def span_of(self, revision: int) -> tuple[int, int]:
        """Return the earliest and the latest time of a revision. 0 means that a time is unknown."""
        at = bisect_left(self._revisions, revision)
        return (self._earliest[at], self._latest[at]) if at < len(self) and revision > 0 else (0, 0)

    def find(self, time_ms: int, steps: Iterable[SeenStep] = ()) -> tuple[int, int, int]:
        """Return the latest time and the revision of the row before the first that was recorded after a time.

        Without such a row, they are the time of the first row and 0. If a clock was wrong, the row is the
        first candidate (``base/time_search.py``), and the third result is the last one's revision, or else 0.
        """
        placed = [
            PlacedStep(self.rows_up_to(revision) - 1, from_ms, to_ms) for revision, from_ms, to_ms in steps
        ]
        if self._is_ordered and not placed:
            at = last = bisect_right(self._latest, time_ms) - 1
        else:
            answers = answers_at(self._latest, time_ms, placed)
            at, last = answers[0], answers[-1]
        rival = self._revisions[last] if last > at else 0
        return self._latest[max(at, 0)] if self else 0, self._revisions[at] if at >= 0 else 0, rival

    def thin_out(self, compact_revision: int) -> bool:
        """Merge old rows in pairs if there are too many. Returns whether it did."""
        count = bisect_left(self._revisions, compact_revision)
        if count < COMPACTED_ROWS:
            count = len(self) // 2 if len(self) >= self._most_rows else 0
        count -= count % 2
        for column in self._columns if count else ():
            first = 0 if column is self._earliest else 1
            column[:count] = column[first:count:2]
        return count > 0


@final
class TimesFile:
    """The file of one member. The methods block, and only one may run at a time."""

    def __init__(self, path: Path, cluster_id: int, member_id: int) -> None:
        self._path: Final = path
        self._header: Final = _HEADER.pack(_MAGIC, cluster_id, member_id)
        self._checksum = 0

    def read(self) -> RevisionTimes:
        """Return the valid rows. A file that cannot be read, or is another member's, has none."""
        times = RevisionTimes()
        try:
            check_regular(str(self._path))
            with self._path.open("rb") as file:
                is_own = file.read(_HEADER.size) == self._header
                data = file.read(_STORED_BYTES * limits.REVISION_TIME_ROWS) if is_own else b""
        except OSError:
            return times
        checksum = zlib.crc32(self._header)
        for at in range(0, len(data) - _STORED_BYTES + 1, _STORED_BYTES):
            checksum = zlib.crc32(data[at : at + _ROW.size], checksum)
            if (checksum,) != _CHECKSUM.unpack_from(data, at + _ROW.size):
                break
            times.add(_ROW.unpack_from(data, at))
        return times

    def replace(self, times: RevisionTimes) -> None:
        """Write the whole file. Raises OSError."""
        self._checksum = zlib.crc32(self._header)
        unfinished = self._path.with_suffix(".tmp")
        check_not_replaced(self._path)
        unfinished.unlink(missing_ok=True)
        with open(os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(self._header + self._encoded(times))
            if len(times) > 1:  # a crash of the machine must not lose the old rows
                file.flush()
                sync_file(file.fileno())
        check_not_replaced(self._path)
        unfinished.replace(self._path)

    def append(self, times: RevisionTimes) -> None:
        """Add rows to the file that ``replace`` has written, without a sync. Raises OSError."""
        check_not_replaced(self._path)
        with open(os.open(self._path, os.O_WRONLY | os.O_APPEND), "wb") as file:
            file.write(self._encoded(times))

    def _encoded(self, times: RevisionTimes) -> bytearray:
        data = bytearray()
        for row in map(_ROW.pack, *times._columns, strict=True):
            self._checksum = zlib.crc32(row, self._checksum)
            data += row + _CHECKSUM.pack(self._checksum)
        return data


def read_steps(path: Path) -> list[SeenStep]:
    """Return the steps in a file. A missing or damaged one has none, like that of release 0.2.0."""
    with suppress(OSError, ValueError):
        check_regular(str(path))
        checksum, text = path.read_bytes().split(b" ", 1)
        if int(checksum) == zlib.crc32(text):
            return [SeenStep(*row) for row in json.loads(text).get("steps", [])]
    return []


def write_steps(path: Path, steps: list[SeenStep]) -> None:
    """Replace the file of steps. It blocks, and raises OSError."""
    text = json.dumps({"steps": steps}).encode()
    check_not_replaced(path)
    small_files.replace(OsDisk(), path, lambda _: b"%d %b" % (zlib.crc32(text), text), is_durable=False)
