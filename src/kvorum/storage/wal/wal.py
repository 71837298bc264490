"""The write-ahead log: what a member must save before it responds, with one write and one sync per batch.

The work is divided between two threads. ``prepare`` runs on the event loop's thread: it encodes records,
updates the CRC, assigns offsets and decides when to cut a segment. So only this thread determines where the
log ends. ``flush`` runs in the WAL thread, which owns the files, and writes the batch as prepared. Batches
must be flushed in the order in which they were prepared, but ``prepare`` may run ahead of ``flush``. If the
kernel makes the syncs (``writer.py``), the event loop calls ``write_unsynced`` instead, and ``flush`` is used
only for cuts.

A change of only the commit index need not be saved (etcd ``raft.MustSync``): a member that lost it receives
it again. Such a batch has ``must_sync`` False. It stays in memory until the next batch that must be synced,
so there is nothing to flush or to wait for. ``write_commit`` puts it into the file earlier, without a sync.

When a segment is full, the last batch also carries the head of the next segment. ``flush`` writes this head
into a preallocated file, renames the file and syncs the directory (etcd ``wal.cut``). Then it seals the full
segment, so that the loss of its successor shows (``expected.py``).

Invariants (``check_invariants``):

- ``_offset`` is where the next byte goes in the newest segment, at most one batch beyond the segment size.
- Every offset is a multiple of 8.
- After one failure, the log stays unusable: an fsync that returned an error may succeed the next time without
  having written anything, so no later result can be trusted.
"""

import itertools
import logging
import os
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.base.limits import SLOW_FSYNC_SECONDS, WAL_SEGMENT_BYTES
from kvorum.raft.types import Entry, HardState
from kvorum.runtime import failpoint
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal import segments as segment_files
from kvorum.storage.wal.content import SegmentContent
from kvorum.storage.wal.disk import REWRITE_BYTES, Disk, OsDisk
from kvorum.storage.wal.errors import TornTailError, WalExistsError, WalFailedError
from kvorum.storage.wal.expected import NOTHING_EXPECTED, SEAL_BYTES, Expected, LogEnd
from kvorum.storage.wal.reader import KEPT_BYTES, LogReader
from kvorum.storage.wal.record import WalSnapshot, encode_batch, encode_head, encode_marker
from kvorum.storage.wal.segments import Segment, segment_name
from kvorum.storage.wal.tail import clear_after, was_cut_by_repair

MAX_DEFERRED_WAL_BYTES: Final = 128 * 1024
"""Commit indexes kept in memory until the next batch that must be synced (etcd ``pageWriter``'s buffer)."""

_LOGGER: Final = logging.getLogger(__name__)
_NO_STATE: Final = HardState()


@final
class Batch:
    """The data for one ``flush``: bytes, their offset, and the head of the next segment if this one is full.

    ``must_sync`` False means that the data stays in memory until the next batch. Such a batch need not be
    flushed.
    """

    __slots__ = ("data", "must_sync", "next_head", "next_index", "offset")

    def __init__(
        self, data: bytes, offset: int, must_sync: bool, next_head: bytes = b"", next_index: int = 0
    ) -> None:
        self.data: Final = data
        self.offset: Final = offset
        self.must_sync: Final = must_sync
        self.next_head: Final = next_head
        self.next_index: Final = next_index


_DEFERRED: Final = Batch(b"", 0, False)


@final
class Wal:
    """A log on disk. Created by :meth:`create`, :meth:`open` or :meth:`open_for_read`.

    Most fields need no lock, because they belong to one half of the work. ``prepare`` owns the log as it will
    be: ``_state``, ``_crc``, ``_offset``, ``_last_index`` and ``_deferred``. The thread that writes owns the
    log as it is: ``written``, ``_next_segment`` and ``bytes_written``. Both use ``_segments``.
    """

    __slots__ = (
        "_clock",
        "_crc",
        "_deferred",
        "_deferred_bytes",
        "_directory",
        "_disk",
        "_failure",
        "_last_index",
        "_lock",
        "_metadata",
        "_next_segment",
        "_offset",
        "_reading",
        "_segment_bytes",
        "_segments",
        "_start",
        "_state",
        "_temporary_count",
        "_unsafe_no_fsync",
        "_writable",
        "bytes_written",
        "sequence",
        "written",
    )

    def __init__(
        self,
        directory: str,
        segments: list[Segment],
        start: WalSnapshot,
        *,
        disk: Disk,
        writable: bool = True,
        segment_bytes: int = WAL_SEGMENT_BYTES,
        unsafe_no_fsync: bool = False,
        clock: Callable[[], float] = time.perf_counter,
    ) -> None:
        """Internal; use the class methods."""
        self.bytes_written = 0
        """Number of bytes written to the disk so far (``etcd_disk_wal_write_bytes_total``)."""
        self._directory: Final = directory
        self._segments = segments
        self._start: Final = start
        self._writable: Final = writable
        self._disk: Final = disk
        self._segment_bytes: Final = segment_bytes
        self._unsafe_no_fsync: Final = unsafe_no_fsync
        self._clock: Final = clock
        self._reading = True
        self._failure: BaseException | None = None
        self._metadata = b""
        self._state = _NO_STATE
        self._crc = 0
        self._offset = 0
        self.written = 0
        """Where the data in the newest segment ends. ``_offset`` also counts the prepared batches."""
        self.sequence = segments[-1].sequence if segments else 0
        """The number of that segment."""
        self._last_index = start.index
        self._deferred: list[bytes] = []
        """Records that ``_crc`` already covers, so the next batch must begin with them."""
        self._deferred_bytes = 0
        self._next_segment: Segment | None = None
        self._temporary_count = 0
        self._lock: Final = threading.Lock()
        """Guards ``_segments`` between a cut and ``release_to``. It is never held over a sync."""

    # --- opening --------------------------------------------------------------------------------------------

    @classmethod
    def create(
        cls,
        directory: str,
        metadata: bytes,
        *,
        disk: Disk | None = None,
        segment_bytes: int = WAL_SEGMENT_BYTES,
        unsafe_no_fsync: bool = False,
        clock: Callable[[], float] = time.perf_counter,
    ) -> Wal:
        """Create a log with an empty snapshot marker, ready for ``prepare``.

        A crash leaves a complete log or none.

        Raises:
            WalExistsError: there is a log already.
            OSError: the disk failed.
        """
        disk = disk or OsDisk()
        directory = os.path.normpath(directory)
        if segment_files.exists(directory, disk):
            raise WalExistsError(f"wal: there is a log in {directory} already")
        head, crc = encode_head(metadata, 0, None)
        marker, crc = encode_marker(WalSnapshot(), crc)
        segment = segment_files.create_first(disk, directory, head + marker, segment_bytes)
        wal = cls(
            directory,
            [segment],
            WalSnapshot(),
            disk=disk,
            segment_bytes=segment_bytes,
            unsafe_no_fsync=unsafe_no_fsync,
            clock=clock,
        )
        wal._reading = False
        wal._metadata = metadata
        wal._crc = crc
        wal._offset = wal.written = wal.bytes_written = len(head) + len(marker)
        return wal

    @classmethod
    def open(
        cls,
        directory: str,
        start: WalSnapshot,
        *,
        disk: Disk | None = None,
        segment_bytes: int = WAL_SEGMENT_BYTES,
        unsafe_no_fsync: bool = False,
        clock: Callable[[], float] = time.perf_counter,
    ) -> Wal:
        """Open and lock a log at a snapshot whose marker it has.

        Call ``read_all`` next, then ``prepare``.

        Raises:
            WalNotFoundError: all segments start after the snapshot, or one is missing.
            WalLockedError: another process has the log open.
            OSError: the disk failed.
        """
        disk = disk or OsDisk()
        segments = segment_files.select_segments(disk, directory, start.index)
        segment_files.lock_segments(disk, segments)
        return cls(
            os.path.normpath(directory),
            segments,
            start,
            disk=disk,
            segment_bytes=segment_bytes,
            unsafe_no_fsync=unsafe_no_fsync,
            clock=clock,
        )

    @classmethod
    def open_for_read(cls, directory: str, start: WalSnapshot, *, disk: Disk | None = None) -> Wal:
        """Open a log for reading only: without locks or changes, ignoring a torn tail.

        Raises:
            WalNotFoundError: all segments start after the snapshot, or one is missing.
            OSError: the disk failed.
        """
        disk = disk or OsDisk()
        segments = segment_files.select_segments(disk, directory, start.index)
        return cls(os.path.normpath(directory), segments, start, disk=disk, writable=False)

    def read_all(
        self, expected: Expected = NOTHING_EXPECTED, kept_bytes: int = KEPT_BYTES
    ) -> tuple[bytes, HardState, Sequence[Entry]]:
        """Read everything after the start; return metadata, hard state and entries.

        Entries after the hard state's commit index may still be replaced. If the log was opened for writing,
        it is then ready for ``prepare``. Only the newest entries are in memory, about ``kept_bytes``.

        Raises:
            TornTailError: the last write was interrupted; see :func:`kvorum.storage.wal.recovery.repair`.
            CorruptWalError: the log is damaged or has less than ``expected``.
            SnapshotNotFoundError: the log has no marker for the start.
            SnapshotMismatchError: the log has the start with another term.
            OSError: the disk failed.
        """
        assert self._reading, "a log is read once, after it was opened"
        reader = LogReader(self._start, disk=self._disk, kept_bytes=kept_bytes)
        tail = self._segments[-1]
        for segment in self._segments:
            with segment_files.open_content(self._disk, segment.path, segment.handle) as content:
                try:
                    reader.feed(segment.path, content, is_last=segment is tail)
                except TornTailError:
                    expected.check(reader, tail, content.size, True)
                    if self._writable:
                        raise
        if reader.offset == content.size and was_cut_by_repair(self._disk, tail, content.size):
            expected = expected._replace(is_preallocated=False)  # Kvorum 0.3.0 has crashed in that repair
        expected.check(reader, tail, content.size, False)
        reader.finish(tail.path)
        reader.check_matched(self._directory)
        metadata = reader.metadata
        assert metadata is not None
        self._reading = False
        self._metadata = metadata
        self._state = reader.state
        self._crc = reader.crc
        self._offset = self.written = reader.offset
        self._last_index = reader.last_index
        if self._writable:
            self._rewrite_tail(tail, content)
            self._clear_tail(tail, content.size, reader.tail_is_dirty)
        return metadata, reader.state, reader.entries

    def _rewrite_tail(self, tail: Segment, content: SegmentContent) -> None:
        """Write the last segment again as it was read, so that the sync of ``_clear_tail`` covers all of it.

        After a failed sync, Linux keeps the unwritten pages in its cache and marks them clean, so they can be
        read, but no later sync writes them. Nothing tells this process which pages those are. Earlier
        segments have none, because a segment is cut only after a successful sync.
        """
        if not self._unsafe_no_fsync:
            for at in range(0, self._offset, REWRITE_BYTES):
                self._disk.rewrite(tail.handle, content.read(at, min(at + REWRITE_BYTES, self._offset)), at)

    def _clear_tail(self, tail: Segment, size: int, is_dirty: bool) -> None:
        """Zero everything after the end of the log, and sync the log.

        If half of the old data were overwritten by new records, a reader would continue into the other half.
        The sync includes the segment's name. If a process is killed between a write and its sync, the kernel
        may not have synced either; but from now on this member acts on these entries.
        """
        if is_dirty:
            warn_of_cut(tail.path, self._offset)
            clear_after(self._disk, tail, self._offset, self._segment_bytes)
        elif size < self._segment_bytes:
            self._disk.preallocate(tail.handle, self._segment_bytes)
        if not self._unsafe_no_fsync:
            self._disk.fdatasync(tail.handle)
            self._disk.sync_dir(self._directory)

    # --- writing: the loop's half ---------------------------------------------------------------------------

    @property
    def state(self) -> HardState:
        return self._state

    @property
    def failure(self) -> BaseException | None:
        """The error that made the log unusable; None if it is usable."""
        return self._failure

    def prepare(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        received: WalSnapshot | None = None,
    ) -> Batch:
        """Encode records into a batch for ``flush``, without I/O. Call it only on the event loop's thread.

        ``received`` is the marker of a snapshot from the leader that replaces the log; its ``.snap`` file
        must be durable. The marker comes before the hard state, which comes before the entries. If the write
        is torn anywhere, either the old log is left, or the snapshot with those entries that reached the
        disk. A marker is not valid without the hard state that commits it (``valid_snapshots``). If some of
        the entries are committed as well, a second hard state after them commits them.

        Raises:
            ValueError: as ``prepare_snapshot``.
            WalFailedError: the log failed earlier.
        """
        self._check_usable()
        before = self._state
        if hard_state is not None and hard_state.is_empty():
            hard_state = None
        must_sync = bool(entries) or received is not None
        if hard_state is not None:
            must_sync = must_sync or hard_state.term != before.term or hard_state.vote != before.vote
            self._state = hard_state
        elif not must_sync:
            return _DEFERRED
        head = b""
        if received is not None:
            head = self._encode_marker(received)
            if hard_state is not None:
                at_snapshot = HardState(
                    hard_state.term, hard_state.vote, min(hard_state.commit, received.index)
                )
                first, self._crc = encode_batch((), at_snapshot, self._crc)
                head += first
                if hard_state.commit <= received.index:
                    hard_state = None
        data, self._crc = encode_batch(entries, hard_state, self._crc)
        if entries:
            self._last_index = entries[-1].index
        return self._place(head + data if head else data, must_sync)

    def prepare_snapshot(self, marker: WalSnapshot) -> Batch:
        """Encode the marker of a snapshot whose .snap file is durable, as ``prepare`` does.

        Raises:
            ValueError: a snapshot other than the empty one has no ConfState (etcd
                ``ValidateSnapshotForWrite``).
            WalFailedError: the log failed earlier.
        """
        self._check_usable()
        return self._place(self._encode_marker(marker), True)

    def save_snapshot(self, marker: WalSnapshot) -> None:
        """Write the marker of a snapshot and sync.

        This blocks. On an event loop, submit the batch of ``prepare_snapshot`` instead.

        Raises:
            ValueError, WalFailedError, OSError: as ``prepare_snapshot`` and ``flush``.
        """
        self.flush(self.prepare_snapshot(marker))

    def _encode_marker(self, marker: WalSnapshot) -> bytes:
        if marker.conf_state is None and marker.index > 0:
            raise ValueError(f"snapshot marker without ConfState: {marker}")
        data, self._crc = encode_marker(marker, self._crc)
        self._last_index = max(self._last_index, marker.index)
        return data

    def _place(self, data: bytes, must_sync: bool) -> Batch:
        """Assign an offset to encoded records. Records that need no sync wait for those that do."""
        if not must_sync and self._deferred_bytes + len(data) < MAX_DEFERRED_WAL_BYTES:
            self._deferred.append(data)
            self._deferred_bytes += len(data)
            return _DEFERRED
        if self._deferred:
            self._deferred.append(data)
            data = b"".join(self._deferred)
            self._deferred.clear()
            self._deferred_bytes = 0
        assert not (self._offset | len(data)) & 7, "length fields are aligned, so that no crash tears one"
        offset = self._offset
        self._offset = offset + len(data)
        if self._offset < self._segment_bytes:
            return Batch(data, offset, True)
        head, self._crc = encode_head(self._metadata, self._crc, self._state)
        self._offset = len(head)
        return Batch(data, offset, True, head, self._last_index + 1)

    def _check_usable(self) -> None:
        failure = self._failure
        if failure is not None:
            raise WalFailedError(f"wal: unusable since an earlier failure: {failure}") from failure
        assert self._writable, "the log was opened for reading only"
        assert not self._reading, "read_all comes first"

    # --- writing: the WAL thread's half ---------------------------------------------------------------------

    def flush(self, batch: Batch) -> float:
        """Make a batch durable with one write and sync; return the duration in seconds.

        Call it only in the WAL thread, with batches in the order in which they were prepared.

        Raises:
            OSError: the disk failed; the log is now unusable.
            WalFailedError: the log failed earlier.
        """
        self._check_usable()
        if not batch.data:
            if failpoint.enabled:
                failpoint.hit("wal_before_write")
            return 0.0
        assert batch.offset <= self.written, "a reader would stop at a hole in the log"
        try:
            tail = self._segments[-1]
            started = self._clock()
            if failpoint.enabled:
                self._write_with_failpoints(tail, batch)
            elif self._unsafe_no_fsync:
                self._disk.pwrite(tail.handle, batch.data, batch.offset)
            else:
                self._disk.write_durable(tail.handle, batch.data, batch.offset)
            took = self._clock() - started
            self.bytes_written += len(batch.data)
            self.written = batch.offset + len(batch.data)
            if took > SLOW_FSYNC_SECONDS:
                _LOGGER.warning(
                    "slow fdatasync",
                    extra={"took": f"{took:.3f}s", "expected-duration": f"{SLOW_FSYNC_SECONDS:g}s"},
                )
            if batch.next_head:
                self._cut(tail, batch)
        except BaseException as error:
            self.fail(error)
            raise
        return took

    def write_unsynced(self, batch: Batch) -> int:
        """Write a batch without a sync; return the handle of the file that the caller must sync.

        It replaces ``flush``, under the same rules, for batches that do not end a segment. The batch is
        durable once the file is synced. If the sync fails, call ``fail``.

        Raises:
            OSError: the disk failed; the log is now unusable.
            WalFailedError: the log failed earlier.
        """
        self._check_usable()
        assert not batch.next_head, "a cut is more than a write and a sync"
        assert batch.offset <= self.written, "a reader would stop at a hole in the log"
        tail = self._segments[-1]
        try:
            self._disk.pwrite(tail.handle, batch.data, batch.offset)
        except BaseException as error:
            self.fail(error)
            raise
        self.bytes_written += len(batch.data)
        self.written = batch.offset + len(batch.data)
        return tail.handle

    def write_commit(self, hard_state: HardState) -> bool:
        """Write a change of only the commit index without a sync, so that it outlives the process.

        Call it on the event loop's thread, while no batch is in progress. The record stays deferred: the next
        batch writes the same bytes again, and syncs them. Raises as ``flush``.

        Returns False, and does nothing, if many records are deferred. So ``prepare`` can still defer one.
        """
        if self._deferred_bytes >= MAX_DEFERRED_WAL_BYTES // 2:
            return False
        batch = self.prepare(hard_state, ())
        assert not batch.must_sync, "only the commit index has changed"
        self.write_unsynced(Batch(b"".join(self._deferred), self._offset, False))
        return True

    def fail(self, error: BaseException) -> None:
        """Make the log unusable after a failed write, or after a failed sync by the caller.

        The file's name is added to the error, because the operating system does not provide it.
        """
        if isinstance(error, OSError) and error.filename is None:
            error.filename = self._segments[-1].path
        self._failure = error

    @property
    def allows_kernel_sync(self) -> bool:
        """Whether the operating system can sync the handle that ``write_unsynced`` returns."""
        return isinstance(self._disk, OsDisk) and not self._unsafe_no_fsync

    def _write_with_failpoints(self, tail: Segment, batch: Batch) -> None:
        """Write and sync in two calls, with failpoints before, between and after them."""
        disk = self._disk
        failpoint.hit("wal_before_write")
        cut = failpoint.hit_partial("wal_after_partial_write", len(batch.data))
        if cut >= 0:
            disk.pwrite(tail.handle, batch.data[:cut], batch.offset)
            failpoint.act("wal_after_partial_write")
        disk.pwrite(tail.handle, batch.data, batch.offset)
        failpoint.hit("wal_before_fsync")
        if not self._unsafe_no_fsync:
            disk.fdatasync(tail.handle)
        failpoint.hit("wal_after_fsync")

    def _cut(self, tail: Segment, batch: Batch) -> None:
        """Start the next segment: write its head, rename it, sync the directory, seal the full one.

        In this order, a crash at any point leaves a valid log.
        """
        disk = self._disk
        end = batch.offset + len(batch.data)
        assert self.written == end, "a cut removes no record"
        disk.truncate(tail.handle, end)
        self.make_next_segment()
        fresh = self._next_segment
        assert fresh is not None
        disk.pwrite(fresh.handle, batch.next_head, 0)
        if not self._unsafe_no_fsync:
            # The preallocated size must be durable too, or a torn write could look like a truncation.
            disk.fdatasync(fresh.handle)
        self.bytes_written += len(batch.next_head)
        if failpoint.enabled:
            failpoint.hit("wal_cut_before_rename")
        sequence = tail.sequence + 1
        path = os.path.join(self._directory, segment_name(sequence, batch.next_index))
        disk.rename(fresh.path, path)
        self._next_segment, self.sequence, self.written = None, sequence, len(batch.next_head)
        with self._lock:
            self._segments.append(Segment(path, sequence, batch.next_index, fresh.handle))
        if failpoint.enabled:
            failpoint.hit("wal_cut_after_rename")
        if not self._unsafe_no_fsync:
            disk.sync_dir(self._directory)
            disk.truncate(tail.handle, end + SEAL_BYTES)
            disk.fdatasync(tail.handle)
        if failpoint.enabled:
            failpoint.hit("wal_cut_after_dir_fsync")
        _LOGGER.info("created a new WAL segment", extra={"path": path})

    def make_next_segment(self) -> None:
        """Preallocate the next segment's file, unless it exists. Call it in the WAL thread when idle.

        The names alternate, so this is never the file that was renamed last (etcd ``filePipeline``).

        Raises:
            OSError: the disk failed. The log stays usable, and the cut tries again.
        """
        if self._next_segment is not None:
            return
        disk = self._disk
        path = os.path.join(self._directory, f"{self._temporary_count % 2}.tmp")
        segment = Segment(path, 0, 0, disk.open(path, write=True, create=True))
        try:
            segment_files.lock_segment(disk, segment)
            disk.truncate(segment.handle, 0)
            disk.preallocate(segment.handle, self._segment_bytes)
        except BaseException:
            disk.close(segment.handle)
            raise
        self._temporary_count += 1
        self._next_segment = segment

    # --- keeping and closing --------------------------------------------------------------------------------

    def release_to(self, index: int) -> None:
        """Close the segments that a reader starting at ``index`` does not need; ``purge`` can remove them.

        The newest segment that starts before ``index`` is kept, and all later ones (etcd ``ReleaseLockTo``).
        """
        with self._lock:
            keep = len(self._segments) - 1
            for at, segment in enumerate(self._segments):
                if segment.index >= index:
                    keep = at - 1
                    break
            if keep <= 0:
                return
            released = self._segments[:keep]
            self._segments = self._segments[keep:]
        for segment in released:
            self._disk.close(segment.handle)

    def end_at(self, sequence: int, offset: int) -> LogEnd | None:
        """Return a position after a sync, or None if syncs are turned off."""
        return None if self._unsafe_no_fsync else LogEnd(self._metadata, sequence, offset)

    def close(self) -> LogEnd | None:
        """Write deferred records, sync, and close all files. No flush may be running.

        Returns where the log ends, if it is now durable up to there.

        Raises:
            OSError: the disk failed; the files are closed nevertheless.
        """
        end = None
        try:
            if self._writable and not self._reading and self._failure is None:
                if self._deferred:
                    self.flush(self._place(b"", True))
                elif not self._unsafe_no_fsync:
                    self._disk.fdatasync(self._segments[-1].handle)
                end = self.end_at(self.sequence, self.written)
        finally:
            self._reading = True
            self._failure = self._failure or WalFailedError("the log is closed")
            spare = self._next_segment
            self._next_segment = None
            for segment in [*self._segments, *([spare] if spare else [])]:
                if segment.handle >= 0:
                    self._disk.close(segment.handle)
                    segment.handle = -1
            with suppress(PermissionError):  # the spare has no records, so it may stay
                if spare is not None and self._disk.exists(spare.path) and not is_replaced(spare.path):
                    self._disk.unlink(spare.path)
        return end

    def is_overwritten(self) -> bool:
        """Return whether another file has taken the name of the last segment. Any thread may ask."""
        tail = self._segments[-1]
        try:
            return os.fstat(tail.handle).st_nlink == 0 and os.path.exists(tail.path) and tail.handle >= 0
        except OSError:  # the log is closed
            return False

    def segment_paths(self) -> list[str]:
        """Return the paths of the open segments, oldest first."""
        with self._lock:
            return [segment.path for segment in self._segments]

    def open_segments(self) -> list[tuple[str, int]]:
        """Return the path and the handle of each segment that a start would read. Any thread may ask."""
        with self._lock:
            return [(segment.path, segment.handle) for segment in self._segments]

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; for tests and simulation, after every step."""
        assert self._offset % 8 == 0
        with self._lock:
            held = list(self._segments)
        assert held
        for before, after in itertools.pairwise(held):
            assert after.sequence == before.sequence + 1
        if self._writable and self._failure is None:
            assert all(segment.handle >= 0 for segment in held)
        assert self._deferred_bytes == sum(map(len, self._deferred)) < MAX_DEFERRED_WAL_BYTES


def warn_of_cut(path: str, offset: int) -> None:
    """Warn that the end of the log is dropped, because a lost block can look like an interrupted write."""
    _LOGGER.warning(
        "cutting off the incomplete end of the log: a crash interrupted a write, or the disk lost data",
        extra={"path": path, "offset": offset},
    )
