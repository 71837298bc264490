"""Compactions, done one after the other and in slices.

A compaction at R removes each key's revisions up to R except the newest. It removes that one too if it is a
tombstone older than R (etcd ``key_index.go``: compact). It has two phases:

1. Scan the revision tree up to R. Each record is read once, to verify it, to hash it so that members can
   compare their keyspaces later (``hash.py``), and to remove it from the index unless it is kept.
2. Delete those revisions from the tree, in the tree's order, so that whole pages become free. The scan has
   noted their sizes and checksums, so their values are not read again.

There is no hash if the compaction before this one was not complete when this one was requested. Members may
then differ in what they have already deleted. Source: etcd ``checkPrevCompactionCompleted``. In that case the
scan visits only the changes since the last compaction: a revision is superseded by a later change of its key,
so a key with removable revisions has a record since then. It begins with the last compaction's own revision,
because its tombstones were kept. The index supplies the older revisions of these keys, which are sorted in
buckets by main revision, and verified when they are deleted.

Deleting begins before the end of the scan only if the backlog reaches its limit. After a crash, the next
start builds the index from what is left in the tree, and the scan begins again. It finds all remaining
revisions that must be removed. The reason: the revisions of a key are deleted oldest first. So while any of
them is left, the change that superseded them is left, too.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, final

import lmdb

from kvorum.runtime import failpoint
from kvorum.storage.mvcc.backend import FINISHED_COMPACT, SCHEDULED_COMPACT
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES, META_TABLE, sum_of_checksums
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.keyvalue import key_of_stored
from kvorum.storage.mvcc.maintenance.hash import HashKvResult, KeyHasher
from kvorum.storage.mvcc.revision import (
    REVISION_BYTES,
    after_main,
    etcd_key,
    from_etcd_key,
    main_of,
    pack_revision,
)
from kvorum.storage.mvcc.scan import STEP_BYTES, HistoryPass

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store

MAX_COMPACTION_BATCH_PAGES: Final = 256
"""Database pages that one compaction batch may change. A commit writes each of them, and the loop waits."""
MAX_COMPACTION_HASHES: Final = 10
"""Compactions whose hash a member remembers, so that members can compare them (etcd: hashStorageMaxSize)."""
MAX_COMPACTION_BACKLOG_BYTES: Final = 48 * 1024 * 1024
"""Memory for revisions that a compaction has found but not yet deleted: up to 3 million."""

_NO_COMPACTION: Final = -1
_SCAN_RECORDS: Final = 256
_DELETE_RECORDS: Final = 64
"""Records handled between two checks of the clock: less than a millisecond."""
_GROUP_BYTES: Final = 192
"""The memory of a group of verified records, besides their revisions."""
_SORT_RECORDS: Final = 4096
"""Revisions sorted at once: 1 ms."""
_PAGE_RECORDS: Final = 8
"""Main revisions per page of the database, roughly; used to estimate how many pages deletions touch."""
_PAGE_DELETIONS: Final = 4
"""So many scattered deletions count as a page even within one transaction, which may fill many pages."""
_PAGE_FREED_BYTES: Final = 256 * 1024
"""Freeing so much counts as a page, because a commit sorts and writes the numbers of the free pages."""
_BUCKET_SHIFT: Final = 12
"""A bucket holds revisions to delete from 4,096 consecutive main revisions."""


def _records(packed: bytes) -> list[bytes]:
    return [packed[at : at + REVISION_BYTES] for at in range(0, len(packed), REVISION_BYTES)]


def _marker_bytes(main: int) -> bytes:
    return etcd_key(pack_revision(main, 0))


@final
class Compactions:
    """The compactions of a store: how far they have come, which are pending, and what they wait for.

    A compaction is scheduled, begun and finished, so ``finished_revision`` <= ``begun_revision`` <=
    ``revision``. Each is -1 before the first compaction. The table ``meta`` has the first and the last.
    """

    __slots__ = (
        "_holds",
        "_meta",
        "_pending",
        "_store",
        "begun_revision",
        "deleted",
        "fault",
        "finished_revision",
        "hashes",
        "pins",
        "revision",
        "work",
    )

    def __init__(self, store: Store) -> None:
        self._store: Final = store
        self._meta: Final = store.backend.table(META_TABLE)
        self._pending: Final[list[Compaction]] = []
        self._holds = 0
        """Number of running jobs for which compactions wait."""
        self.pins: Final[dict[int, int]] = {}
        """Revision -> number of readers. Compactions at a higher revision wait for these readers."""
        self.revision = self.begun_revision = self.finished_revision = _NO_COMPACTION
        self.hashes: Final[dict[int, HashKvResult]] = {}
        """The hashes of the last compactions by their revisions, each from before it deleted anything. Their
        ``compact_revision`` is that of the compaction before."""
        self.fault = ""
        """The damage that a compaction has met. No compaction can continue then."""
        self.deleted = 0
        """The revisions that compactions have deleted since the store was opened."""
        self.work = 0
        """The changes that compactions have visited, plus those deleted, plus one for each slice."""

    def load(self) -> None:
        """Continue from the markers in the database. Holds and pins stay, because their owners end them.

        Raises BackendError.
        """
        self._pending.clear()
        self.hashes.clear()
        self.fault = ""
        self.finished_revision = self._marker(FINISHED_COMPACT)
        scheduled = self._marker(SCHEDULED_COMPACT)
        self.revision = self.begun_revision = max(self.finished_revision, scheduled)
        self._store.index.forget_changes(self.revision)
        if scheduled > self.finished_revision:
            self._pending.append(Compaction(self._store, scheduled, None))

    def _marker(self, name: bytes) -> int:
        value = self._meta.get(name)
        if value is None:
            return _NO_COMPACTION
        try:
            return main_of(from_etcd_key(value))
        except ValueError as error:
            raise BackendError(f"meta/{name.decode()} is not a revision: {value!r}") from error

    def schedule(self, revision: int) -> None:
        """Add a compaction at a revision that ``Store.compact`` has checked."""
        previous = None if self._pending else self.revision
        self.revision = revision
        self._store.index.forget_changes(revision)
        self._meta.put(SCHEDULED_COMPACT, _marker_bytes(revision))
        self._pending.append(Compaction(self._store, revision, previous))

    @property
    def is_pending(self) -> bool:
        return bool(self._pending)

    def step(self, budget_seconds: float, clock: Callable[[], float], *, batch: int = 0) -> bool:
        """Work on the oldest pending compaction for about ``budget_seconds``; return True when none is left.

        If ``batch`` is not 0, the step visits at most that many changes.

        It commits after changing many pages. It makes no progress during a defragmentation, or while a
        reader or a HashKV job pins a revision below the compaction's, or after it has met a damaged record.
        Raises BackendError.
        """
        if self._store.must_wait():
            return False
        if not self._pending:
            return True
        job = self._pending[0]
        if self.fault or self._holds or any(revision < job.revision for revision in self.pins):
            return False
        assert self.finished_revision < job.revision <= self.revision, "compacted in order"
        self.begun_revision = job.revision
        self.work += 1
        try:
            is_done = job.step(clock() + budget_seconds, clock, batch)
        except DamagedDatabaseError as error:
            if self._store.backend.has_failed:
                raise
            self.fault = error.fault
            return False
        if is_done:
            assert not any(job.backlog()), "a finished compaction has deleted all that left the index"
            self._meta.put(FINISHED_COMPACT, _marker_bytes(job.revision))
            self.finished_revision = job.revision
            del self._pending[0]
        return not self._pending

    def finish(self) -> None:
        """Run all pending compactions to the end, however long that takes (for tools)."""
        while not self.step(1.0, lambda: 0.0):
            self.check_can_finish()
            assert not self._holds, "a defragmentation is running"

    def check_can_finish(self) -> None:
        if self.fault:
            raise DamagedDatabaseError(self._store.backend.path, self.fault)

    def skip_hash(self) -> bool:
        """Let the running compaction free its space sooner. Returns whether it has given up its hash."""
        return bool(self._pending) and self._pending[0].skip_hash()

    def backlog(self) -> set[bytes]:
        """Return the revisions that were removed from the index and are still in the tree."""
        return {packed for job in self._pending for packed in job.backlog()}

    def pin(self, revision: int) -> None:
        """Keep everything that can be read at a revision until ``unpin``."""
        self.pins[revision] = self.pins.get(revision, 0) + 1

    def unpin(self, revision: int) -> None:
        self.pins[revision] -= 1
        if not self.pins[revision]:
            del self.pins[revision]

    def hold(self) -> None:
        """Keep compactions waiting until ``release``, for a defragmentation."""
        self._holds += 1

    def release(self) -> None:
        self._holds -= 1


@final
class Compaction:
    """One compaction, at ``revision``. Call ``step`` until it returns True."""

    def __init__(self, store: Store, revision: int, previous: int | None) -> None:
        """``previous`` is the revision of the last compaction, or None if that was not complete."""
        self._store = store
        self.previous: Final = previous
        self._hasher: KeyHasher | None = None
        if previous is not None and revision:  # for HashKV, 0 stands for the current revision
            self._hasher = KeyHasher(store, revision, previous, is_compaction=True)
        self.revision: Final = revision
        self._bound: Final = after_main(revision)
        self._pass: Final = HistoryPass(store.backend)
        self._recent = b""
        """Where the changes since the last compaction begin."""
        self._verified: Final[deque[tuple[bytes, int, int, int]]] = deque()
        """Groups of scanned records to delete: their revisions, the sum of their checksums, their size, and
        the number of kept records between them."""
        self._scanned = False
        self._buckets: dict[int, bytearray] = {}
        self._doomed: list[bytes] = []
        self._found = 0
        self._touched = 0

    def backlog(self) -> Iterator[bytes]:
        for group in self._verified:
            yield from _records(group[0])
        yield from self._doomed
        for bucket in self._buckets.values():
            yield from _records(bytes(bucket))

    def step(self, until: float, clock: Callable[[], float], batch: int = 0) -> bool:
        """Work at least a little, and until the clock reaches ``until``; return True when all is done.

        If ``batch`` is not 0, it also ends after visiting that many changes.
        """
        left = batch if batch > 0 else sys.maxsize
        while True:
            if self._touched >= MAX_COMPACTION_BATCH_PAGES:
                if failpoint.enabled:
                    failpoint.hit("compactBeforeCommitBatch")
                self._store.commit()
                if failpoint.enabled:
                    failpoint.hit("compactAfterCommitBatch")
                self._touched = 0
            elif not self._scanned and not self._doomed and self._found < MAX_COMPACTION_BACKLOG_BYTES:
                left -= self._scan(min(left, _SCAN_RECORDS))
            elif self._found:
                self._delete()
            else:
                return True
            if left <= 0 or clock() >= until:
                return self._scanned and not self._found

    def skip_hash(self) -> bool:
        """Continue without a hash, if that saves reading old records. Returns whether it does.

        A key has at most one record from before the last compaction. So its revisions are still deleted
        oldest first, whether the scan has visited that record or not.
        """
        if self._pass.position >= self._recent:
            return False
        self._hasher, self._pass.position = None, self._recent
        return True

    def _keep_hash(self, hasher: KeyHasher) -> None:
        assert self.previous is not None, "there is a hasher only if the last compaction was complete"
        hashes = self._store.compactions.hashes
        hashes[self.revision] = HashKvResult(
            hasher.crc, self.previous, self.revision, hasher.is_comparable, self.revision
        )
        if len(hashes) > MAX_COMPACTION_HASHES:
            del hashes[min(hashes)]

    def _scan(self, count: int) -> int:
        """Visit the next records. Returns how many are from after the last compaction: up to ``count``."""
        store, hasher = self._store, self._hasher
        if not self._recent:
            # Set here and not in the constructor: the compactions before this one are complete only now.
            self._recent = after_main(max(store.compactions.finished_revision - 1, 0))
            if hasher is None or store.compactions.finished_revision <= 0:
                self._pass.position = self._recent
        is_recent, visited = self._pass.position >= self._recent, 0
        end, count = (self._bound, count) if is_recent else (self._recent, _SCAN_RECORDS)
        for revisions, stored in self._pass.step(end, count):
            unkept = self._prune(revisions, stored)
            if hasher is not None:
                hasher.add(revisions, stored, unkept)
            visited += len(revisions) if is_recent else 0
        store.compactions.work += visited
        self._scanned = self._pass.position >= self._bound
        if self._scanned and hasher is not None:
            self._keep_hash(hasher)
        return visited

    def _prune(self, revisions: list[bytes], stored: list[bytes]) -> list[int]:
        """Move the records that are not kept, and older ones of their keys, from the index to the backlog.

        Returns their positions in the batch.
        """
        index, compacted = self._store.index, after_main(self.revision - 1)
        unkept: list[int] = []
        for at, packed in enumerate(revisions):
            gone = index.prune(key_of_stored(stored[at]), packed, compacted, self._bound)
            if gone == packed:
                unkept.append(at)
            elif len(gone):
                if gone.endswith(packed):
                    unkept.append(at)
                self._collect(gone.removesuffix(packed))
        index.prune_finished()
        for first in range(0, len(unkept), _DELETE_RECORDS):
            group = unkept[first : first + _DELETE_RECORDS]
            kept = group[-1] + 1 - group[0] - len(group)
            self._add_group([revisions[at] for at in group], [stored[at] for at in group], kept)
        return unkept

    def _add_group(self, revisions: list[bytes], stored: list[bytes], kept: int) -> None:
        assert revisions[-1] < self._bound, "a compaction deletes nothing after its revision"
        size = sum(len(value) - CHECKSUM_BYTES for value in stored)
        self._verified.append((b"".join(revisions), sum_of_checksums(stored), size, kept))
        self._found += _GROUP_BYTES + len(revisions) * REVISION_BYTES

    def _collect(self, gone: bytes) -> None:
        self._found += len(gone)
        buckets = self._buckets
        for packed in _records(gone):
            number = main_of(packed) >> _BUCKET_SHIFT
            bucket = buckets.get(number)
            if bucket is None:
                buckets[number] = bytearray(packed)
            else:
                bucket += packed

    def _take(self) -> None:
        """Take and sort a part of the lowest bucket.

        The scan finds the revisions of one key in their order, and the parts of a large bucket keep that
        order.
        """
        number = min(self._buckets)
        bucket = self._buckets[number]
        size = min(len(bucket), _SORT_RECORDS * REVISION_BYTES)
        self._doomed = sorted(_records(bytes(bucket[:size])), reverse=True)
        assert self._doomed[0] < self._bound, "a compaction deletes nothing after its revision"
        if size == len(bucket):
            del self._buckets[number]
        else:
            del bucket[:size]

    def _delete(self) -> None:
        if failpoint.enabled:
            failpoint.hit("backend_before_compact_slice")
        backend = self._store.backend
        try:
            is_older = self._doomed or self._buckets
            deleted, size, most_pages = self._delete_older() if is_older else self._delete_group()
        except (lmdb.Error, DamagedDatabaseError) as error:
            raise backend.fail("delete", error) from error
        spanned = 1 + (main_of(deleted[-1]) - main_of(deleted[0])) // _PAGE_RECORDS
        pages = min(max(spanned, len(deleted) // _PAGE_DELETIONS), most_pages) + size // _PAGE_FREED_BYTES
        self._touched += pages
        self._found -= len(deleted) * REVISION_BYTES
        backend.key_value_bytes -= size
        backend.note_changes(len(deleted), pages * backend.change_bytes)
        self._store.compactions.deleted += len(deleted)
        self._store.compactions.work += len(deleted)

    def _delete_group(self) -> tuple[list[bytes], int, int]:
        """Delete records that the scan has verified.

        Returns their revisions, their size, and how many pages the commit writes for them at most. It does
        not write a page that has lost all its records.
        """
        packed, checksums, size, kept = self._verified.popleft()
        backend, revisions = self._store.backend, _records(packed)
        backend.keys.delete_verified(backend.txn, revisions, checksums)
        self._found -= _GROUP_BYTES
        return revisions, size, min(len(revisions), 1 + kept)

    def _delete_older(self) -> tuple[list[bytes], int, int]:
        """Verify and delete records from before the start of the scan. Returns as ``_delete_group`` does."""
        if not self._doomed:
            self._take()
        keys, txn = self._store.backend.keys, self._store.backend.txn
        revisions: list[bytes] = []
        size = 0
        while self._doomed and len(revisions) < _DELETE_RECORDS and size < STEP_BYTES:
            packed = self._doomed.pop()
            deleted = keys.pop(txn, packed)
            if deleted is None:
                raise keys.missing(packed)
            revisions.append(packed)
            size += deleted
        return revisions, size, len(revisions)
