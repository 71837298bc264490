"""Hashes of the keyspace and of the database, calculated in slices.

``KeyHasher`` is etcd's hash of all keys (3.7, ``server/storage/mvcc/hash.go``). Members and tools compare
these hashes, so the result must equal etcd's for the same history. It is a CRC-32C over the bucket name
``key``, then over the key and value, in etcd's format, of every record up to a revision R. All records above
the compact revision count. Of the others, tombstones never count, and puts count only if a compaction at R
would keep them. There is one exception, as in etcd: if a compaction at R would keep no record at all, the
puts count that the last compaction has kept. etcd up to 3.5.15 deletes tombstones of the compacted revision
and later releases keep them, so this rule gives members of both kinds, and Kvorum's, equal hashes.

The exception is where members of etcd can differ although their data is the same: while one of them compacts,
or after an older release has got a snapshot from a newer one. Such a hash is marked as not comparable.

``HashKvJob`` is a HashKV request. It runs on the event loop through the open transaction, a few milliseconds
at a time, while writes continue. Records newer than R are ignored. The compactions that were requested before
the job may continue: they remove only records that do not count. Later ones wait for the job. (etcd holds its
read lock instead, and all writes wait.) If a snapshot replaces
the store during a job, the job begins again with the new contents. A HashKV uses the current revision if its
own revision no longer exists.

A compaction hashes each record before it deletes it (``compaction.py``). All members compact at the
same revisions, so they can compare these hashes later. The newest are kept in ``Compactions.hashes``.
For them, a tombstone of the revision R is a record that the compaction keeps, as in etcd since 3.5.16.

``HashJob`` is Maintenance.Hash: it covers the tables as committed, except the v2 tree, as in etcd. Kvorum has
its own tables, so this hash is equal only between Kvorum members with the same history.
"""

from bisect import bisect_left
from typing import TYPE_CHECKING, Final, NamedTuple, final

from crc32c import crc32c

from kvorum.base.tables import V2_TABLE_PREFIX
from kvorum.storage.mvcc.backend import CONSISTENT_INDEX, TERM, Backend, SnapshotExpiredError
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES, KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.keyvalue import key_of, key_of_stored
from kvorum.storage.mvcc.records import LARGE_RECORD_BYTES
from kvorum.storage.mvcc.revision import after_main, etcd_key, is_tombstone
from kvorum.storage.mvcc.scan import STEP_BYTES, HistoryPass

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store

SLICE_RECORDS: Final = 1024
"""Records per step, which take 1 to 2 ms."""
_IGNORED_META: Final = (CONSISTENT_INDEX, TERM)
"""Fields that also change with entries that leave the data as it is (etcd ``buckets.go``: DefaultIgnores)."""


class HashKvResult(NamedTuple):
    hash: int
    compact_revision: int
    revision: int
    """The current revision when the job began."""
    is_comparable: bool = True
    """Whether all members with the same data have this hash; see the module's docstring."""
    hash_revision: int = 0


def _hash_records(keys: list[bytes], stored: list[bytes], crc: int) -> int:
    parts: list[bytes] = []
    for at, value in enumerate(stored):
        parts.append(keys[at])
        if len(value) < LARGE_RECORD_BYTES:
            parts.append(value[:-CHECKSUM_BYTES])
        else:
            crc = crc32c(memoryview(value)[:-CHECKSUM_BYTES], crc32c(b"".join(parts), crc))
            parts.clear()
    return crc32c(b"".join(parts), crc)


@final
class KeyHasher:
    """Hashes the records up to a revision. For ``step``, compactions above ``compact_revision`` wait."""

    def __init__(
        self, store: Store, revision: int, compact_revision: int, *, is_compaction: bool = False
    ) -> None:
        self._store = store
        self._upper = after_main(revision)
        self._keeps_tombstone = False
        self._lower = after_main(max(compact_revision, 0))
        self._pass: Final = HistoryPass(store.backend)
        self._is_compaction: Final = is_compaction
        """If so, the last compaction is complete, and has kept all records up to its revision."""
        self._has_begun = False
        self._revision = revision
        self._keeps = False
        """Whether a record was found that a compaction at the revision would keep. Mostly the revision's own
        is one, which saves a search and a second checksum for each record before the first kept one."""
        self._crc = self._crc_if_none_kept = crc32c(KEY_TABLE)

    def step(self, records: int = SLICE_RECORDS) -> bool:
        index, upper = self._store.index, self._upper
        # Without a compaction, the index has every record. A key without a past then has only this one.
        is_all_indexed = not self._store.compactions.is_pending
        for revisions, stored in self._pass.step(upper, records):
            unkept: list[int] = []
            for at in range(bisect_left(revisions, self._lower)):
                packed, key = revisions[at], key_of_stored(stored[at])
                if packed[11] & 1 or (
                    (not is_all_indexed or index.has_past(key)) and index.newest_before(key, upper) != packed
                ):
                    unkept.append(at)
            self.add(revisions, stored, unkept)
        return self._pass.position >= upper

    def add(self, revisions: list[bytes], stored: list[bytes], unkept: list[int]) -> None:
        """Hash the next batch of a ``HistoryPass``.

        ``unkept`` has the ascending positions of the records that a compaction at the revision removes. Those
        above the compact revision may be left out, because they count anyway.
        """
        if not self._has_begun:  # not earlier: a log entry must not depend on this read
            self._begin()
        for at, packed in enumerate(revisions):
            if self._keeps:
                break
            self._look_for_kept(packed, stored[at])
        if unkept and revisions[0] < self._lower:
            revisions, stored = revisions.copy(), stored.copy()
            for at in reversed(unkept):
                if revisions[at] < self._lower:
                    revisions.pop(at)
                    stored.pop(at)
        self._crc = _hash_records([etcd_key(packed) for packed in revisions], stored, self._crc)

    def _begin(self) -> None:
        """Look for a kept record where one is most likely. Before the first compaction, none is needed."""
        store = self._store
        if self._lower == after_main(0):
            self._keeps = True
        elif self._revision > 0 and (change := store.first_change(self._revision)):
            self._keeps = store.index.get_at(key_of(change), self._revision) is not None
            self._keeps_tombstone = self._is_compaction and not self._keeps
        self._has_begun = True

    def _look_for_kept(self, packed: bytes, stored: bytes) -> None:
        """Note whether a compaction would keep a record. If not, hash it for the case that none is kept."""
        index, key, is_put = self._store.index, key_of_stored(stored), not is_tombstone(packed)
        if is_put and index.newest_before(key, self._upper) == packed:
            self._keeps = True
        elif not self._keeps_tombstone and self._is_left_by_last_compaction(key, packed):
            record = etcd_key(packed) + stored[:-CHECKSUM_BYTES]
            self._crc_if_none_kept = crc32c(record, self._crc_if_none_kept)

    def _is_left_by_last_compaction(self, key: bytes, packed: bytes) -> bool:
        """Return whether a record is newer than the last compaction, or is a put that it keeps."""
        if packed >= self._lower:
            return True
        if is_tombstone(packed):
            return False
        return self._is_compaction or self._store.index.newest_before(key, self._lower) == packed

    @property
    def crc(self) -> int:
        return self._crc if self._keeps or self._keeps_tombstone else self._crc_if_none_kept

    @property
    def is_comparable(self) -> bool:
        """Whether all members with the same data have this hash, once ``step`` has returned True."""
        return self._keeps or self._lower == after_main(0)


@final
class HashKvJob:
    """A HashKV calculation. Later compactions wait for it, so close it or use it as a context manager."""

    def __init__(self, store: Store, revision: int) -> None:
        self._store = store
        self._begin(revision)
        self._open = True

    def _begin(self, revision: int) -> None:
        store = self._store
        self._hasher = KeyHasher(store, revision, store.compact_revision)
        self._revision = revision
        self._generation = store.generation
        self._compact_revision = store.compact_revision
        store.compactions.pin(self._compact_revision)
        self._current = store.revision
        self._done = False

    def step(self, records: int = SLICE_RECORDS) -> bool:
        assert self._open, "a closed job"
        store = self._store
        if self._generation != store.generation:
            pinned = self._compact_revision
            there = store.compact_revision <= self._revision <= store.revision
            self._begin(self._revision if there else store.revision)
            store.compactions.unpin(pinned)
        self._done = self._hasher.step(records)
        return self._done

    @property
    def result(self) -> HashKvResult:
        assert self._done, "not done"
        hasher = self._hasher
        return HashKvResult(
            hasher.crc, self._compact_revision, self._current, hasher.is_comparable, self._revision
        )

    def close(self) -> None:
        if self._open:
            self._open = False
            self._store.compactions.unpin(self._compact_revision)

    def __enter__(self) -> HashKvJob:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


@final
class HashJob:
    """A hash of the whole database as committed. If its snapshot expires, it begins again with a new one."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._begin()

    def _begin(self) -> None:
        self._snapshot = self._backend.snapshot()
        self._tables = [name for name in self._snapshot.tables if not name.startswith(V2_TABLE_PREFIX)]
        self._crc = crc32c(self._tables[0])

    def step(self, records: int = SLICE_RECORDS) -> bool:
        """Hash the next records; return True when done. Raises BackendError."""
        size = 0
        while self._tables and records > 0 and size < STEP_BYTES:
            table = self._tables[0]
            try:
                batch = self._snapshot.next_batch(table)
            except SnapshotExpiredError:
                self._backend.restarted_readers.add(self)
                self._begin()
                return False
            if batch is None:
                del self._tables[0]
                self._crc = crc32c(self._tables[0] if self._tables else b"", self._crc)
                break
            keys, stored = batch
            records -= len(keys)
            size += sum(len(value) for value in stored)
            if table == KEY_TABLE:
                keys = [etcd_key(key) for key in keys]
            elif table == META_TABLE:
                stored = [value for at, value in enumerate(stored) if keys[at] not in _IGNORED_META]
                keys = [key for key in keys if key not in _IGNORED_META]
            self._crc = _hash_records(keys, stored, self._crc)
        return not self._tables

    @property
    def result(self) -> int:
        assert not self._tables, "not done"
        return self._crc

    def close(self) -> None:
        self._backend.restarted_readers.discard(self)
        self._snapshot.close()
