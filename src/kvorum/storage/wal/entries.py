"""The entries of a log that is too long for the memory. The older ones are read again when they are used."""

from bisect import bisect_right
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final, overload

from kvorum.raft.codec import CodecError, decode_entry
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.storage.wal.decoder import DamagedRecordError, SegmentDecoder
from kvorum.storage.wal.disk import Disk
from kvorum.storage.wal.record import ENTRY_TYPE
from kvorum.storage.wal.segments import changed_error, open_content


class EntryRun(NamedTuple):
    """Where some consecutive entries begin in a segment. They end where the next run begins."""

    position: int
    """The number of entries before them."""
    bytes_before: int
    """The memory that those entries would take."""
    path: str
    offset: int
    crc: int


@final
class StoredEntries(Sequence[Entry]):
    """All entries of ``runs``: first ``dropped`` ones that are only on disk, and then the ``kept`` ones.

    Using a dropped entry raises OSError if its segment is gone or has changed.
    """

    def __init__(
        self, disk: Disk, runs: list[EntryRun], dropped: int, kept: list[Entry], changes: list[Entry]
    ) -> None:
        self._disk: Final = disk
        self._runs: Final = runs
        self.dropped: Final = dropped
        self._kept: Final = kept
        self.changes: Final = changes
        self._loaded: list[Entry] = []
        self._loaded_from = 0

    def __len__(self) -> int:
        return self.dropped + len(self._kept)

    @overload
    def __getitem__(self, at: int) -> Entry: ...

    @overload
    def __getitem__(self, at: slice) -> list[Entry]: ...

    def __getitem__(self, at: int | slice) -> Entry | list[Entry]:
        if isinstance(at, slice):
            return [self[position] for position in range(len(self))[at]]
        if at < 0:
            at = range(len(self))[at]
        if at >= self.dropped:
            return self._kept[at - self.dropped]
        if not 0 <= at - self._loaded_from < len(self._loaded):
            number = bisect_right(self._runs, at, key=lambda run: run.position)
            run = self._runs[number - 1]
            end = self._runs[number].position if number < len(self._runs) else self.dropped
            self._loaded, self._loaded_from = self._load(run, end - run.position), run.position
        return self._loaded[at - self._loaded_from]

    def _load(self, run: EntryRun, count: int) -> list[Entry]:
        entries: list[Entry] = []
        with open_content(self._disk, run.path) as content, suppress(DamagedRecordError, CodecError):
            decoder = SegmentDecoder(content, run.crc, chained=True, is_last=False)
            decoder.offset = run.offset
            while len(entries) < count and (decoder.next_entry() is not None or decoder.advance()):
                if decoder.type == ENTRY_TYPE:
                    entries.append(decode_entry(decoder.data))
        if len(entries) < count:
            raise changed_error(run.path, run.offset)
        return entries


def count_dropped(entries: Sequence[Entry]) -> int:
    """Return how many of the first entries are not in memory."""
    return entries.dropped if isinstance(entries, StoredEntries) else 0


def changes_among(entries: Sequence[Entry]) -> list[Entry]:
    """Return the entries that change the members, without reading the others again."""
    if isinstance(entries, StoredEntries):
        return entries.changes
    return [entry for entry in entries if entry.type != ENTRY_NORMAL]
