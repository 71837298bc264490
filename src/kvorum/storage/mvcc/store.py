"""The multi-version store: each write transaction creates one revision; reads work at any revision kept.

A change takes three steps, all on the event loop's thread, and none of them blocks. The index records the
key's new revision, the KeyValue is serialized, and its bytes are appended to the revision tree in the open
LMDB transaction. A read takes revisions from the index and fetches their bytes from the same transaction. The
bytes are passed on without being parsed. (etcd: ``server/mvcc/kvstore.go``, ``kvstore_txn.go``.)

A change is not durable by itself: the Raft log protects acknowledged writes, and ``commit_if_due`` makes the
database follow. Set the position ``applied`` before applying the changes of an entry, and commit only between
entries. Every commit includes the position (``applied.py``).

A snapshot from another member replaces all contents at once (``maintenance/``). The ``Store`` object, its
tables, its index and its backend stay valid and hold the new contents.

Work that grows with the keyspace runs in slices, which the event loop schedules between other work:
``Compactions.step`` and the hash jobs (``maintenance/compaction.py``, ``maintenance/hash.py``).

Invariants (``check_invariants``): ``compact_revision`` <= ``revision``; every revision in the index has a
record in the tree; every record has a revision in the index, except those that a running compaction has yet
to delete; the backend's ``key_value_bytes`` is the size of all records; the index's own invariants hold.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any, Final, Unpack, final

from kvorum.base.keyset import KeySet, group_keys
from kvorum.base.large_dict import LargeDict
from kvorum.base.limits import COMMIT_PART_BYTES, MIN_KEYS_TO_FREEZE
from kvorum.base.steps import interruptible
from kvorum.runtime import failpoint, garbage
from kvorum.storage.mvcc.applied import AppliedPosition
from kvorum.storage.mvcc.backend import Backend, Table
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.index import KeyIndex
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.maintenance.compaction import Compactions
from kvorum.storage.mvcc.maintenance.hash import HashJob, HashKvJob, HashKvResult
from kvorum.storage.mvcc.maintenance.install import PreparedStore, put_in_place
from kvorum.storage.mvcc.revision import main_of, pack_revision
from kvorum.storage.mvcc.revision_list import RevisionList
from kvorum.storage.mvcc.scan import CompactedError, FutureRevisionError
from kvorum.storage.mvcc.unfinished import remove_unfinished
from kvorum.storage.mvcc.view import RangeOptions, RangeResult, ReadView
from kvorum.storage.mvcc.write import WriteTxn


@final
class Counters:
    """Totals since the store was opened. Operations are counted as in etcd's mvcc metrics."""

    __slots__ = ("deletes", "put_bytes", "puts", "ranges", "scan_memory_bytes", "txns")

    def __init__(self) -> None:
        self.puts = self.put_bytes = self.deletes = self.ranges = self.txns = 0
        self.scan_memory_bytes = 0
        """The sum of all calls of ``Scan.count_memory``. Its change during a step belongs to that read."""


@final
class Store:
    """The keyspace. All methods run on one thread; other threads read through ``Backend.snapshot``."""

    __slots__ = (
        "_freeze_above",
        "_is_abandoned",
        "_restored_keys",
        "_writing",
        "applied",
        "backend",
        "compactions",
        "counters",
        "generation",
        "index",
        "is_awaited",
        "paused",
        "restored_leases",
        "revision",
    )

    def __init__(self, backend: Backend, with_keys: bool = True) -> None:
        """Verify and load the contents of the backend. ``Store.open`` creates both. Raises BackendError."""
        self.backend: Final = backend
        self.index: Final = KeyIndex()
        self.applied: Final = AppliedPosition(backend)
        self.counters: Final = Counters()
        self.generation = 0
        """How often a snapshot has replaced the contents."""
        self.revision = 1
        """The revision of the last transaction that changed something; 1 for an empty store."""
        self.restored_leases: LargeDict[int] = LargeDict()
        """Keys with leases that were found when the store was opened."""
        self._writing: WriteTxn | None = None
        self._is_abandoned = False
        """Whether the index has a part of a transaction that will never end."""
        self.paused = False
        """Whether a transaction is open that continues in a later turn of the event loop. Until it ends,
        nothing can be committed, and other readers see the revision before it."""
        self.is_awaited = False
        """Whether a job has found the store paused, and waits. ``ApplyQueue`` resets it."""
        self._freeze_above = 0
        self.compactions: Final = Compactions(self)
        remove_unfinished(backend)
        for table in backend.file.tables.values():
            if table is not backend.keys:
                deque(interruptible(table.batches(backend.txn, b"", is_whole=True)), 0)
                table.remember(backend.txn)
        last = self._load_index(with_keys)
        self.index.load_finished()
        self._restored_keys = group_keys(self.restored_leases)
        self._load_position(main_of(last) if last else 0)

    def _load_index(self, with_keys: bool) -> bytes:
        backend = self.backend
        start = b"" if with_keys else backend.keys.last_key(backend.txn)
        listed, batches = RevisionList(), backend.keys.batches(backend.txn, start, is_whole=with_keys)
        try:
            last, backend.key_value_bytes = self.index.load(batches, self.restored_leases, listed)
        except (ValueError, IndexError) as error:  # the damage is older than the checksum
            raise DamagedDatabaseError(
                backend.path, f"a record in the table key is invalid: {error}"
            ) from error
        backend.keys.listed = listed if with_keys else None
        return last

    @classmethod
    def open(
        cls,
        path: str,
        *,
        beside_loop: bool = False,
        read_only: bool = False,
        with_keys: bool = True,
        **options: Any,
    ) -> Store:
        """Open or create the database file and build the index from it.

        The garbage collector is paused during loading, and the loaded keys are then frozen, because scanning
        them would free nothing. With ``beside_loop``, an event loop runs on another thread: the collector
        stays on, and no single step takes long. With ``read_only``, the file stays as it is, unless the
        caller commits. Without ``with_keys``, only the last record is loaded, for a tool that reads no keys.
        The other ``options`` are those of ``Backend``.
        Raises BackendError.
        """
        backend = Backend(path, is_new=beside_loop, **options)
        try:
            with nullcontext() if beside_loop else garbage.paused():
                store = cls(backend, with_keys)
            if backend.pending and not read_only:  # an unfinished revision was removed
                backend.commit()
        except BaseException:
            backend.abandon()
            raise
        backend.before_commit = store._write_consistent_index
        if not read_only:
            backend.remap()
        store._freeze_keys(0 if beside_loop else 1)
        return store

    def _load_position(self, newest_revision: int) -> None:
        """Read the applied index and the compaction markers from the backend."""
        self.applied.load()
        self.compactions.load()
        # The newest records may all have been tombstones that a compaction removed.
        self.revision = max(1, self.compactions.revision, newest_revision)

    def install(self, prepared: PreparedStore) -> None:
        """Replace all contents by a database that ``install.prepare`` has opened, and make this durable.

        Uncommitted changes are dropped, since the snapshot includes them. ``revision``, ``applied`` and
        ``compactions`` take the values of the new contents. Tables and the index that other objects hold stay
        valid; read views do not. HashKV jobs start again, and pending compactions count as done. ``prepared``
        then holds the old contents; call its ``dispose``.

        Raises:
            BackendError: the disk failed. Either file may be in place then, and each is complete.
        """
        assert not self._writing, "a snapshot inside a transaction"
        other = prepared.store
        put_in_place(prepared.path, self.backend)
        self.backend.swap_contents(other.backend)
        self.backend.key_value_bytes = other.backend.key_value_bytes
        self.index.swap_contents(other.index)
        self._load_position(other.revision)
        self._is_abandoned = False
        self.generation += 1
        self._freeze_keys()

    def take_leases(self) -> tuple[LargeDict[int], dict[bytes, KeySet]]:
        """Return ``restored_leases``, and the keys of each lease, for the lessor. The store forgets them."""
        taken = self.restored_leases, self._restored_keys
        self.restored_leases, self._restored_keys = LargeDict(), {}
        return taken

    # --- durability ---------------------------------------------------------------------------------------

    def _write_consistent_index(self) -> None:
        self.applied.write(0 if self._writing is None else self._writing.main)

    @property
    def dirty(self) -> bool:
        return self.backend.pending > 0 or self.applied.index != self.applied.written_index

    def commit(self) -> None:
        """Commit everything applied so far, together with the consistent index. Raises BackendError."""
        assert not self._writing, "a commit inside a transaction"
        assert not self.paused, "a commit within a log entry"
        self.backend.commit()
        if len(self.index) > self._freeze_above:
            self._freeze_keys()

    @property
    def open_changes(self) -> int:
        return 0 if self._writing is None else len(self._writing.changes)

    def must_wait(self) -> bool:
        """Return whether a job that commits has to wait, because the store is paused. Notes that it waits."""
        self.is_awaited |= self.paused
        return self.paused

    def commit_part(self, index: int, term: int) -> bool:
        """Commit what an unfinished transaction has written so far, if there is much to commit.

        ``index`` and ``term`` are those of the log entry before the transaction's. If the process dies, the
        next start removes the part (``unfinished.py``). Returns whether it committed. Raises BackendError.
        """
        writing = self._writing
        if writing is None or writing.size_bytes + self.backend.pending_bytes < COMMIT_PART_BYTES:
            return False
        applied = self.applied
        entry = applied.index, applied.term
        applied.index, applied.term = index, term
        self.backend.commit()
        applied.index, applied.term = entry
        writing.part_committed()
        if failpoint.enabled:
            failpoint.hit("backend_after_part")
        return True

    def _freeze_keys(self, generation: int = 1) -> None:
        """Exclude the keys from garbage collection: scanning them would free nothing."""
        garbage.freeze(generation)
        self._freeze_above = len(self.index) + max(MIN_KEYS_TO_FREEZE, len(self.index) >> 3)

    def commit_if_due(self, now: float) -> bool:
        """Commit if changes have waited long enough.

        Call it after each apply pass and, while ``dirty``, from a timer (``backend.due_in`` returns the
        delay). ``now`` is the clock's time. Returns whether it committed.
        """
        if (self.dirty or self.backend.must_grow) and not self.paused and self.backend.due_in(now) <= 0:
            self.commit()
            return True
        return False

    def close(self) -> None:
        """Commit, unless a transaction is open, and close the database. Raises BackendError."""
        if self.paused or self.backend.has_failed:  # the Raft log has the entries that are not committed
            self.backend.abandon()
            return
        assert not self._writing, "closed inside a transaction"
        self.backend.close()

    def table(self, name: bytes) -> Table:
        """Return the table of another package, which shares the LMDB transaction with the keys."""
        return self.backend.table(name)

    # --- transactions ---------------------------------------------------------------------------------------

    def write(self) -> WriteTxn:
        """Begin a write transaction; the previous one must have ended."""
        assert not self._writing, "two write transactions"
        self._writing = txn = WriteTxn(self)
        return txn

    def txn_ended(self, txn: WriteTxn) -> None:
        """Publish a transaction's changes as the current revision (called by WriteTxn.end)."""
        self._writing = None
        changes = txn.changes
        if changes:
            self.revision = txn.main
            backend = self.backend
            backend.pending += len(changes)
            backend.pending_bytes += txn.size_bytes
        counters = self.counters
        counters.puts += txn.puts
        counters.put_bytes += txn.put_bytes
        counters.deletes += txn.deletes
        counters.ranges += txn.ranges
        if txn.puts + txn.deletes + txn.ranges > 1:
            counters.txns += 1

    def txn_rolled_back(self, txn: WriteTxn) -> None:
        """Record that a transaction ended without changes (called by WriteTxn.rollback)."""
        self._writing = None
        self.backend.note_changes(2 * len(txn.changes), txn.size_bytes)

    def read(self) -> ReadView:
        """Return a view of the current revision, valid until the next write."""
        return ReadView(self)

    def get(self, key: bytes) -> bytes | None:
        is_ahead = self.paused or self._is_abandoned
        found = self.index.get_at(key, self.revision) if is_ahead else self.index.get(key)
        return None if found is None else self.record(found)

    def record(self, revision: bytes) -> bytes:
        return self.backend.keys.require(self.backend.txn, revision)

    def range(self, key: bytes, range_end: bytes = b"", **options: Unpack[RangeOptions]) -> RangeResult:
        """Return the keys of a range, at the current revision or an older one.

        ``range_end`` is exclusive. If it is empty, only ``key`` is read, and one zero byte is no upper bound.
        Raises CompactedError or FutureRevisionError.
        """
        return self.read().range(key, range_end, **options)

    @property
    def head(self) -> int:
        """The revision that the index represents.

        During a write transaction it is that transaction's revision, or -1 while the transaction is paused
        or was abandoned, and other readers must not see its changes.
        """
        if self._writing is None:
            return -1 if self._is_abandoned else self.revision
        return -1 if self.paused else self._writing.revision

    def abandon_write(self) -> None:
        """Drop the open transaction without undoing it: the database has failed, or ``install`` must
        follow. Until then, readers see the revision before it."""
        self._is_abandoned |= self._writing is not None
        self._writing = None
        self.paused = False

    def records(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the revision tree from a packed revision on, as (packed revision, KeyValue bytes).

        A missing record raises DamagedDatabaseError. Do not write or commit during the iteration.
        """
        return self.backend.keys.iterate(self.backend.txn, start)

    def first_change(self, main: int) -> bytes:
        """Return the first KeyValue that is stored for a revision, or b"" if there is none."""
        for packed, kv in self.records(pack_revision(main, 0)):
            return kv if main_of(packed) == main else b""
        return b""

    def kv_at(self, key: bytes, revision: int) -> bytes | None:
        """Return a key's KeyValue at a revision, not before ``intact_revision``; None if it has none."""
        self.counters.ranges += 1
        packed = self.index.get_at(key, revision)
        return None if packed is None else self.record(packed)

    def fetch(self, revisions: list[bytes]) -> list[bytes]:
        return [self.record(revision) for revision in revisions]

    # --- compaction and hashes ----------------------------------------------------------------------------

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read; -1 before the first compaction."""
        return self.compactions.revision

    @property
    def intact_revision(self) -> int:
        """The oldest revision from which watchers that catch up can read on."""
        return self.compactions.begun_revision

    def compact(self, revision: int) -> None:
        """Schedule the removal of what cannot be seen at or after a revision.

        ``Compactions.step`` does the work. Reads below the revision fail from now on.
        Raises CompactedError or FutureRevisionError.
        """
        if revision <= self.compact_revision:
            raise CompactedError
        if revision > self.revision:
            raise FutureRevisionError
        self.compactions.schedule(revision)

    def skip_revisions(self, count: int) -> None:
        """Continue ``count`` revisions later, and compact everything before.

        As in etcd, an empty KeyValue marks the new revision. Its key is empty, so no request can read it.
        """
        self.revision += count
        packed = pack_revision(self.revision, 0)
        self.backend.table(KEY_TABLE).put(packed, b"")
        self.index.put(b"", packed)
        self.compact(self.revision)

    def hash_kv_job(self, revision: int = 0) -> HashKvJob:
        """Begin a HashKV at a revision, 0 for the current one; see ``maintenance/hash.py``.

        Raises CompactedError or FutureRevisionError.
        """
        if 0 < revision < self.compact_revision:
            raise CompactedError
        if revision > self.revision:
            raise FutureRevisionError
        # etcd accepts negative revisions, whose hash covers no records.
        return HashKvJob(self, max(revision, -1) or self.revision)

    def hash_kv(self, revision: int = 0) -> HashKvResult:
        with self.hash_kv_job(revision) as job:
            while not job.step():
                pass
            return job.result

    def hash_job(self) -> HashJob:
        if self.dirty:
            self.commit()
        return HashJob(self.backend)

    # --- looking inside -----------------------------------------------------------------------------------

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; reads the whole store."""
        compactions = self.compactions
        assert -1 <= compactions.finished_revision <= compactions.begun_revision
        assert compactions.begun_revision <= compactions.revision <= self.revision
        self.index.check_invariants()
        indexed: dict[bytes, bytes] = {}
        for key, history in self.index.history():
            indexed.update((history[at : at + 12], key) for at in range(0, len(history), 12))
        doomed = compactions.backlog()
        uncounted = self.backend.key_value_bytes
        for packed, kv in self.backend.keys.iterate(self.backend.txn, is_whole=True):
            uncounted -= len(kv)
            assert main_of(packed) <= self.revision, "a record above the current revision"
            if packed not in doomed:
                assert indexed.pop(packed, None) == key_of(kv), (
                    f"a record that is not in the index: {packed!r}"
                )
        assert not indexed, f"revisions without records: {indexed}"
        assert not uncounted, f"the size of the records is wrong by {uncounted} bytes"
