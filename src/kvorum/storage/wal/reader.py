"""Collects metadata, hard state, entries and markers from the records of a log.

A record's CRC does not cover its type, so the contents of the records are checked against each other. A log
is rejected if

- its metadata is missing or changes;
- a hard state is invalid, its term decreases, or it commits more than the log has;
- an entry leaves a gap, has no term, or would replace a committed entry.

An entry whose index is already in the log replaces that entry and all later ones. This is how an uncommitted
tail is dropped after another leader has overruled it (Raft Figure 7; etcd ``wal.ReadAll``). The same applies
to entries before the start. A snapshot from the leader replaces the whole log.
"""

from collections.abc import Callable, Sequence
from itertools import repeat
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.base.limits import MAX_PLAUSIBLE_TERM
from kvorum.base.steps import interruptible
from kvorum.proto import record_pb2
from kvorum.raft.codec import CodecError, decode_conf_state, decode_entry
from kvorum.raft.types import ENTRY_NORMAL, Entry, HardState
from kvorum.storage.wal.content import SegmentContent
from kvorum.storage.wal.decoder import DamagedRecordError, SegmentDecoder
from kvorum.storage.wal.disk import Disk
from kvorum.storage.wal.entries import EntryRun, StoredEntries
from kvorum.storage.wal.errors import (
    CorruptWalError,
    SnapshotMismatchError,
    SnapshotNotFoundError,
    TornTailError,
)
from kvorum.storage.wal.record import (
    CRC_TYPE,
    ENTRY_TYPE,
    METADATA_TYPE,
    SNAPSHOT_TYPE,
    STATE_TYPE,
    WalSnapshot,
    decode_state,
)

KEPT_BYTES: Final = 4 * 1024 * 1024
"""The memory for the newest entries, unless the caller has a budget. Most callers need only the last few."""
_RUN_BYTES: Final = 256 * 1024
"""Entries of about this size are dropped, and read again, together."""
_ENTRY_BYTES: Final = 128
"""The memory of an entry apart from its data."""


def decode_marker(data: bytes) -> WalSnapshot:
    """Decode a snapshot marker.

    Raises:
        CodecError: the bytes are not a snapshot marker.
    """
    if not data.startswith(b"\x08"):  # etcd always writes the index, so an empty message is another record
        raise CodecError("not a snapshot marker")
    try:
        message = record_pb2.Snapshot.FromString(data)
    except DecodeError as error:
        raise CodecError(f"not a snapshot marker: {error}") from error
    conf_state = None
    if message.HasField("conf_state"):
        conf_state = decode_conf_state(message.conf_state.SerializeToString())
    return WalSnapshot(message.index, message.term, conf_state)


@final
class LogReader:
    """Collects the contents of a log's segments, from a snapshot on.

    Feed it the segments in order, then call ``finish``. ``entries[i].index == start.index + 1 + i`` always
    holds. Without a start, entries are not decoded, because a log may omit entries that a snapshot from the
    leader has replaced.
    """

    def __init__(
        self,
        start: WalSnapshot | None,
        on_record: Callable[[str, int, int, bytes], None] | None = None,
        *,
        disk: Disk | None = None,
        kept_bytes: int = KEPT_BYTES,
    ) -> None:
        """``on_record(path, offset, type, data)`` receives each valid record, for tools that print a log.

        With the ``disk`` of the segments, only the newest entries stay in memory, about ``kept_bytes``.
        """
        self.start: Final = start or WalSnapshot()
        self._decodes_entries: Final = start is not None
        self.metadata: bytes | None = None
        self.state = HardState()
        self._disk: Final = disk
        self._kept_bytes: Final = kept_bytes
        self._kept: Final[list[Entry]] = []
        self._changes: Final[list[Entry]] = []
        self._runs: Final[list[EntryRun]] = []
        self._dropped = 0
        self._first_kept_run = 0
        self._bytes = 0
        """The memory that all entries would take, including replaced ones."""
        self._run_end = 0
        """The value of ``_bytes`` from which an entry begins a new run."""
        self.markers: list[WalSnapshot] = []
        self.matched = False
        self.last_index = self.start.index
        """Index of the last entry or marker (etcd ``enti``). The next segment is named after it."""
        self.crc = 0
        self.offset = 0
        """Where the last valid record of the latest segment ends."""
        self.tail_is_dirty = False
        """Whether anything other than zeros follows there."""
        self._chained = False
        self._start_term = 0
        """Term of the entry at the start's index, 0 if the log does not have it.

        ``etcdctl backup`` writes the entries after a snapshot first, and the snapshot's marker last.
        """
        self._on_record: Final = on_record

    @property
    def entries(self) -> Sequence[Entry]:
        """The entries after the start. The result is valid until the next ``feed``."""
        if self._disk is None or not self._dropped:
            return self._kept
        return StoredEntries(self._disk, self._runs, self._dropped, self._kept, self._changes)

    def feed(self, path: str, segment: SegmentContent | bytes, *, is_last: bool) -> None:
        """Read one segment.

        Raises:
            TornTailError: the last write was interrupted (last segment only); the collected data is valid.
            CorruptWalError: the segment is damaged.
            SnapshotMismatchError: the start's index has another term in this log.
        """
        decoder = SegmentDecoder(segment, self.crc, chained=self._chained, is_last=is_last)
        self._run_end = 0
        has_head = False  # a segment gets its name only when its metadata is durable
        try:
            for _ in interruptible(repeat(None)):
                crc = decoder.crc
                if decoder.next_entry() is None and not decoder.advance():
                    break
                kind = decoder.type
                if kind == ENTRY_TYPE:
                    if self._decodes_entries:
                        self._take_entry(decode_entry(decoder.data), path, decoder.start, crc)
                elif kind == STATE_TYPE:
                    self._take_state(decode_state(decoder.data))
                elif kind == SNAPSHOT_TYPE:
                    self._take_marker(decode_marker(decoder.data))
                elif kind == METADATA_TYPE:
                    if self.metadata is not None and self.metadata != decoder.data:
                        raise CodecError("conflicting metadata")
                    self.metadata, has_head = decoder.data, True
                elif kind != CRC_TYPE:
                    raise CodecError(f"unexpected record type {kind}")
                if self._on_record is not None:
                    self._on_record(path, decoder.start, kind, decoder.data)
        except DamagedRecordError as error:
            self.offset = decoder.offset
            if error.torn and has_head:
                raise TornTailError(path, error.offset) from None
            raise CorruptWalError(path, error.offset, error.reason) from None
        except CodecError as invalid:
            raise CorruptWalError(path, decoder.start, str(invalid)) from None
        finally:
            self.crc = decoder.crc
            self._chained = decoder.chained
            self.offset = decoder.offset
        if not has_head:
            raise CorruptWalError(path, decoder.offset, "no metadata record")
        self.tail_is_dirty = is_last and decoder.has_garbage()

    def finish(self, path: str) -> None:
        """Check the log as a whole; ``path`` is its last segment, for the message.

        Raises:
            CorruptWalError: the log has no metadata, or commits more entries than it has.
        """
        if self.metadata is None:
            raise CorruptWalError(path, self.offset, "no metadata record")
        if not self._decodes_entries:
            return
        held = self.start.index + self._dropped + len(self._kept)
        if self.state.commit > held:
            raise CorruptWalError(
                path, self.offset, f"entries are missing (committed {self.state.commit}, last is {held})"
            )

    def check_matched(self, directory: str) -> None:
        """Raise SnapshotNotFoundError unless the log has the marker of the start."""
        if not self.matched:
            raise SnapshotNotFoundError(
                f"wal: no snapshot marker (index {self.start.index}, term {self.start.term}) in {directory}"
            )

    def _take_entry(self, entry: Entry, path: str, offset: int, crc: int) -> None:
        if not 0 < entry.term < MAX_PLAUSIBLE_TERM:
            raise CodecError(f"entry {entry.index} with an impossible term {entry.term}")
        position = entry.index - self.start.index - 1
        if position >= 0:
            count = self._dropped + len(self._kept)
            if position > count:
                raise CodecError(f"entries are missing before index {entry.index}")
            if position < count:
                if entry.index <= self.state.commit and entry.term != self.entries[position].term:
                    raise CodecError(f"committed entry {entry.index} is replaced")
                self._truncate(position)
            if self._bytes >= self._run_end:
                self._begin_run(EntryRun(position, self._bytes, path, offset, crc))
            self._bytes += len(entry.data) + _ENTRY_BYTES
            self._kept.append(entry)
            if entry.type != ENTRY_NORMAL:
                self._changes.append(entry)
        else:
            self._start_term = entry.term if position == -1 else 0
            if self._runs:  # they are a tail that this entry, or an earlier one, has replaced
                self._truncate(0)
        self.last_index = entry.index

    def _begin_run(self, run: EntryRun) -> None:
        """Add a run, and drop the entries of the oldest ones that do not fit."""
        runs = self._runs
        runs.append(run)
        self._run_end = self._bytes + min(_RUN_BYTES, self._kept_bytes)
        if self._disk is not None:
            while self._bytes - runs[self._first_kept_run].bytes_before > self._kept_bytes:
                self._first_kept_run += 1
            dropped = runs[self._first_kept_run].position
            del self._kept[: dropped - self._dropped]
            self._dropped = dropped

    def _truncate(self, count: int) -> None:
        """Forget all entries but the first ``count``."""
        while self._runs and self._runs[-1].position >= count:
            self._runs.pop()
        while self._changes and self._changes[-1].index > self.start.index + count:
            self._changes.pop()
        self._first_kept_run = min(self._first_kept_run, len(self._runs))
        self._dropped = min(self._dropped, count)
        del self._kept[count - self._dropped :]
        self._run_end = 0

    def _take_state(self, state: HardState) -> None:
        if not self.state.term <= state.term < MAX_PLAUSIBLE_TERM or (
            state.term == 0 and not state.is_empty()
        ):
            raise CodecError(f"hard state with an impossible term {state.term}")
        self.state = state

    def _take_marker(self, marker: WalSnapshot) -> None:
        if marker.index == self.start.index and self._decodes_entries:
            if marker.term != self.start.term:
                raise SnapshotMismatchError(
                    f"wal: snapshot at index {marker.index} has term {marker.term} in the log, "
                    f"not {self.start.term}"
                )
            if not self.matched and self._start_term not in (0, marker.term):
                self._truncate(0)  # a snapshot from the leader has replaced the log
            self.matched = True
        self.markers.append(marker)
        self.last_index = max(self.last_index, marker.index)
