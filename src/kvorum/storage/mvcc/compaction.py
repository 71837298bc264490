"""Compaction, done in slices.

A compaction at R removes each key's revisions up to R except the newest. It removes that one too if it is a
tombstone older than R (etcd ``key_index.go``: compact). etcd visits the whole index and then all revisions up
to R. This implementation visits only the changes since the last compaction: a revision is superseded by a
later change of its key, so a key with removable revisions has a record since then. The scan begins with the
last compaction's own revision, because its tombstones were kept.

1. Hash the keyspace at R, so that members can compare it later (``hash.py``).
2. Scan the revision tree in [last compaction, R]. For each record, remove its key's superseded revisions from
   the index.
3. Delete those revisions from the tree, in the tree's order, so that whole pages become free.

The first step is left out if the compaction before this one was not complete when this one was requested.
Members may then differ in what they have already deleted. Source: etcd ``checkPrevCompactionCompleted``.

Revisions found by the scan are collected in buckets by main revision, and deleted before the buckets exceed
their limit. After a crash in between, the next start builds the index from what is left in the tree, and the
scan begins again. It finds all remaining revisions that must be removed. The reason: the revisions of a key
are deleted oldest first. So while any of them is left, the change that superseded them is left, too.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, final

import lmdb

from kvorum.base.limits import COMPACTION_BATCH
from kvorum.runtime import failpoint
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.hash import HashKvResult, KeyHasher
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.revision import REVISION_BYTES, after_main, main_of
from kvorum.storage.mvcc.scan import STEP_BYTES

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store

MAX_COMPACTION_BATCH_PAGES: Final = 256
"""Database pages that one compaction batch may change. A commit writes each of them, and the loop waits."""
MAX_COMPACTION_HASHES: Final = 10
"""Compactions whose hash a member remembers, so that members can compare them (etcd: hashStorageMaxSize)."""
MAX_COMPACTION_BACKLOG_BYTES: Final = 48 * 1024 * 1024
"""Memory for revisions that a compaction has found but not yet deleted: 4 million of 12 bytes."""

_HASH_RECORDS: Final = 256
_SCAN_RECORDS: Final = 64
_DELETE_RECORDS: Final = 64
"""Records handled between two checks of the clock: some 0.2 ms."""
_SORT_RECORDS: Final = 4096
"""Revisions sorted at once: 1 ms."""
_PAGE_RECORDS: Final = 8
"""Main revisions per page of the database, roughly; used to estimate how many pages deletions touch."""
_BUCKET_SHIFT: Final = 12
"""A bucket holds revisions to delete from 4,096 consecutive main revisions."""


def _records(packed: bytes) -> list[bytes]:
    """Split concatenated packed revisions."""
    return [packed[at : at + REVISION_BYTES] for at in range(0, len(packed), REVISION_BYTES)]


@final
class Compaction:
    """One compaction, at ``revision``. Call ``step`` until it returns True."""

    __slots__ = (
        "_bound",
        "_buckets",
        "_doomed",
        "_found",
        "_hasher",
        "_position",
        "_scanned",
        "_store",
        "_touched",
        "_uncommitted",
        "on_done",
        "previous",
        "revision",
    )

    def __init__(
        self, store: Store, revision: int, on_done: Callable[[], None] | None, previous: int | None = None
    ) -> None:
        """``previous`` is the revision of the last compaction, or None if that was not complete."""
        self._store = store
        self.previous: Final = previous
        self._hasher: KeyHasher | None = None
        if previous is not None and revision:  # for HashKV, 0 stands for the current revision
            self._hasher = KeyHasher(store, revision, previous, is_compaction=True)
        self.revision: Final = revision
        self.on_done: Final = on_done
        self._bound: Final = after_main(revision)
        self._position = b""
        self._scanned = False
        self._buckets: dict[int, bytearray] = {}
        self._doomed: list[bytes] = []
        self._found = 0
        self._uncommitted = 0
        self._touched = 0

    def backlog(self) -> Iterator[bytes]:
        """Yield the revisions that were removed from the index and are still in the tree."""
        yield from self._doomed
        for bucket in self._buckets.values():
            yield from _records(bytes(bucket))

    def step(self, until: float, clock: Callable[[], float], batch: int = 0) -> bool:
        """Work at least a little, and until the clock reaches ``until``; return True when all is done.

        If ``batch`` is not 0, it also ends after visiting that many changes.
        """
        left = batch if batch > 0 else sys.maxsize
        while True:
            if self._uncommitted >= COMPACTION_BATCH or self._touched >= MAX_COMPACTION_BATCH_PAGES:
                if failpoint.enabled:
                    failpoint.hit("compactBeforeCommitBatch")
                self._store.commit()
                if failpoint.enabled:
                    failpoint.hit("compactAfterCommitBatch")
                self._uncommitted = self._touched = 0
            elif self._hasher is not None:
                self._hash(self._hasher)
            elif self._doomed or (
                self._buckets and (self._scanned or self._found >= MAX_COMPACTION_BACKLOG_BYTES)
            ):
                self._delete()
            elif self._scanned:
                return True
            else:
                self._scan(min(left, _SCAN_RECORDS))
                left -= _SCAN_RECORDS
            if left <= 0 or clock() >= until:
                return self._scanned and not self._doomed and not self._buckets

    def _hash(self, hasher: KeyHasher) -> None:
        if not hasher.step(_HASH_RECORDS):
            return
        self._hasher = None
        assert self.previous is not None, "there is a hasher only if the last compaction was complete"
        hashes = self._store.compaction_hashes
        hashes[self.revision] = HashKvResult(
            hasher.crc, self.previous, self.revision, hasher.is_comparable, self.revision
        )
        if len(hashes) > MAX_COMPACTION_HASHES:
            del hashes[min(hashes)]

    def _scan(self, count: int) -> None:
        """Visit the next records and remove what they supersede from the index."""
        store = self._store
        if not self._position:
            # Set here and not in the constructor: the compactions before this one are complete only now.
            self._position = after_main(max(store.finished_compact_revision - 1, 0))
        size = 0
        for packed, kv in store.records(self._position):
            if packed >= self._bound:
                break
            self._position = packed
            if count <= 0 or size >= STEP_BYTES:
                return
            count -= 1
            size += len(kv)
            store.compaction_work += 1
            gone = store.index.prune(key_of(kv), self._bound, COMPACTION_BATCH)
            if gone:
                self._collect(gone)
                if len(gone) == COMPACTION_BATCH * REVISION_BYTES:
                    # The key has more revisions to remove: visit this record again.
                    return
        self._scanned = True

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
        """Delete some of the lowest revisions found."""
        if failpoint.enabled:
            failpoint.hit("backend_before_compact_slice")
        if not self._doomed:
            self._take()
        store = self._store
        keys, txn = store.backend.keys, store.backend.txn
        page = b""
        count = size = 0
        try:
            while self._doomed and count < _DELETE_RECORDS and size < STEP_BYTES:
                packed = self._doomed.pop()
                deleted = keys.pop(txn, packed)
                if deleted is None:
                    raise keys.missing(packed)
                count, size = count + 1, size + deleted
                if packed > page:
                    # A page holds roughly _PAGE_RECORDS, so this record is on another page.
                    page = after_main(main_of(packed) + _PAGE_RECORDS)
                    self._touched += 1
        except (lmdb.Error, DamagedDatabaseError) as error:
            raise store.backend.fail("delete", error) from error
        self._found -= count * REVISION_BYTES
        store.backend.key_value_bytes -= size
        store.revisions_compacted(count)
        self._uncommitted += count
