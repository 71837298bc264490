"""Checks all retained segments of the log and the ``.snap`` files, while their member appends and purges.

A read of the last segment may overlap a write. It then sees a torn record, or a gap that the next read no
longer has. So a torn end is a fault only before an entry that the member knew to be durable, and each fault
must appear in two reads at the same place.
"""

import os
from collections.abc import Callable
from typing import Final, NamedTuple, final

from kvorum.raft.codec import CodecError, decode_entry
from kvorum.runtime.system.uncached_reads import UNREADABLE
from kvorum.storage.snapshot.snap_file import SnapFileError, read_snap_file
from kvorum.storage.wal.disk import Disk
from kvorum.storage.wal.errors import CorruptWalError, TornTailError
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import ENTRY_TYPE
from kvorum.storage.wal.segments import Segment, open_content, parse_segment_name

_READS: Final = 4
_SLICE_RECORDS: Final = 1000


class LogFiles(NamedTuple):
    """Where a member's log is, and what it must have."""

    wal_directory: str
    snap_directory: str
    first_needed: str
    """The path of the oldest segment that the member has open."""
    durable_index: int
    """A committed entry that the log has."""


class LogResult(NamedTuple):
    paths: list[str]
    faults: list[str]


def check_log(files: LogFiles, disk: Disk, rest: Callable[[], None] = lambda: None) -> LogResult:
    """Read the files, and call ``rest`` between slices. Raises OSError if a file cannot be read."""
    before: list[str] = []
    for _ in range(_READS):
        scan = _Scan(files, disk, rest)
        scan.read_segments()
        scan.read_snap_files()
        lasting = [fault for fault in scan.faults if fault in before]
        if lasting or not scan.faults:
            return LogResult(scan.paths, lasting)
        before = scan.faults
    raise OSError(f"each read of the log has found another fault, at last: {before[0]}")


@final
class _Scan:
    def __init__(self, files: LogFiles, disk: Disk, rest: Callable[[], None]) -> None:
        self._files: Final = files
        self._disk: Final = disk
        self._rest: Final = rest
        self.paths: Final[list[str]] = []
        self.faults: Final[list[str]] = []
        self._records = 0
        self._last_entry = b""

    def read_segments(self) -> None:
        directory = self._files.wal_directory
        names = ((name, parse_segment_name(name)) for name in self._disk.list(directory))
        segments = [Segment(os.path.join(directory, name), *numbers) for name, numbers in names if numbers]
        needed_from = os.path.basename(self._files.first_needed)
        if not segments:
            self.faults.append(f"the log segment {self._files.first_needed} is missing")
        reader: LogReader | None = None
        for before, segment in zip([None, *segments], segments, strict=False):
            if before is not None and before.sequence + 1 != segment.sequence:
                reader = None  # a power cut may undo a purge of older segments in any order
                if os.path.basename(before.path) >= needed_from and self._disk.exists(before.path):
                    self.faults.append(f"a segment is missing between {before.path} and {segment.path}")
            reader = self._read(segment, reader or LogReader(None, self._note), segment is segments[-1])

    def _read(self, segment: Segment, reader: LogReader, is_last: bool) -> LogReader | None:
        """Check a segment. Returns the reader if the next segment can continue its CRC."""
        assert not self.paths or self.paths[-1] < segment.path, "the CRC continues in the order of the log"
        self._last_entry = b""
        try:
            with open_content(self._disk, segment.path) as content:
                reader.feed(segment.path, content, is_last=is_last)
        except FileNotFoundError:
            return None  # it was purged
        except OSError as error:
            self._unreadable(segment.path, error)
            return None
        except TornTailError:
            pass
        except CorruptWalError as error:
            place = f"{error.reason} at byte offset {error.offset}"
            self.faults.append(f"the log segment {segment.path} is damaged: {place}")
            self.paths.append(segment.path)
            return None
        self.paths.append(segment.path)
        if is_last:
            self._check_end(segment, reader)
        elif not reader.offset:
            self.faults.append(f"the log segment {segment.path} is damaged: it has no records")
            return None
        return reader

    def _unreadable(self, path: str, error: OSError) -> None:
        if error.errno not in UNREADABLE:
            raise error
        self.faults.append(f"the file {path} is damaged: the disk cannot read it ({error.strerror})")

    def _check_end(self, segment: Segment, reader: LogReader) -> None:
        try:
            last = decode_entry(self._last_entry).index if self._last_entry else 0
        except CodecError:
            last = 0
        last = max(last, segment.index - 1, reader.last_index)
        if last < self._files.durable_index:
            self.faults.append(
                f"the log segment {segment.path} is damaged: its records end at byte offset {reader.offset},"
                f" with entry {last}, although later entries were written"
            )

    def _note(self, _path: str, _offset: int, kind: int, data: bytes) -> None:
        if kind == ENTRY_TYPE:
            self._last_entry = data
        self._records += 1
        if not self._records % _SLICE_RECORDS:
            self._rest()

    def read_snap_files(self) -> None:
        directory = self._files.snap_directory
        for path in (os.path.join(directory, one) for one in self._disk.list(directory)):
            if path.endswith(".snap") and parse_segment_name(os.path.basename(path)[:-4] + "wal"):
                try:
                    read_snap_file(path, self._disk)
                except FileNotFoundError:
                    continue  # it was purged
                except SnapFileError as error:
                    self.faults.append(str(error))
                except OSError as error:
                    self._unreadable(path, error)
                self.paths.append(path)
                self._rest()
