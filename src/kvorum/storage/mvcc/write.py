"""Write transactions of the store."""

from typing import TYPE_CHECKING, Final, Unpack, final

import lmdb

from kvorum.base.keyset import count_fitting
from kvorum.base.steps import Steps, finish
from kvorum.proto.wire import SHORT, SHORT_VARINTS, varint
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.index import UPDATED_BYTES, unpack_origin
from kvorum.storage.mvcc.keyvalue import encode_around, encode_key, is_delete, key_of, lease_field
from kvorum.storage.mvcc.revision import pack_revision
from kvorum.storage.mvcc.scan import STEP_BYTES, STEP_KEYS, Scan, fetch_batch
from kvorum.storage.mvcc.view import RangeOptions, RangeResult, read_key, read_range, read_small_range

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store

RECORD_OVERHEAD_BYTES: Final = 64
"""What a record takes in LMDB's pages besides its value: revision, node header and slack."""


@final
class WriteTxn:
    """A write transaction: ``end`` publishes all its changes as one revision, ``rollback`` undoes them.

    It reads its own changes. No other code may use the store between ``Store.write`` and ``end`` or
    ``rollback``, unless ``Store.paused`` is set.
    """

    __slots__ = (
        "_backend",
        "_fresh",
        "_index",
        "_lmdb",
        "_records",
        "changes",
        "deletes",
        "main",
        "put_bytes",
        "puts",
        "ranges",
        "size_bytes",
        "store",
    )

    at_head: Final = True  # the index includes this transaction's changes
    _lmdb: lmdb.Transaction[bytes]

    def __init__(self, store: Store) -> None:
        self.store = store
        self._index = store.index
        self._backend = backend = store.backend
        self._lmdb = backend.txn
        self._records = backend.keys
        self.main: Final = store.revision + 1
        self.changes: list[bytes] = []
        """KeyValues in the form that watch events carry, one per change, in the order of sub revisions.

        A put has the stored KeyValue; a deletion has only key and mod revision (``keyvalue.is_delete``).
        """
        self._fresh = b""
        self.puts = self.put_bytes = self.deletes = self.ranges = 0
        self.size_bytes = 0
        """How much this transaction has added to the open LMDB transaction, roughly."""

    @property
    def revision(self) -> int:
        """The revision for response headers: this transaction's own once it has changed something."""
        return self.main if self.changes else self.main - 1

    def get(self, key: bytes) -> bytes | None:
        """Return the serialized KeyValue of a key, None if it does not exist.

        The transaction's own changes are included. Called before a put, it returns the put's ``prev_kv``.
        """
        return self.store.get(key)

    def put(self, key: bytes, value: bytes, lease: int = 0) -> bytes:
        """Set a key; return its serialized KeyValue. Raises BackendError."""
        changes = self.changes
        main = self.main
        packed = pack_revision(main, len(changes) << 1)
        attached = lease_field(lease) if lease else b""
        state = self._index.put(key, packed, attached)
        if len(state) < UPDATED_BYTES:
            revisions = self._fresh
            if not revisions:
                number = varint(main)
                revisions = self._fresh = b"\x10%b\x18%b\x20\x01" % (number, number)
        else:
            origin: tuple[int, int] = unpack_origin(state)
            created, version = origin
            count = SHORT_VARINTS[version] if version < SHORT else varint(version)
            revisions = b"\x10%b\x18%b\x20%b" % (varint(created), varint(main), count)
        kv = encode_around(key, revisions, value, attached)
        self._append(packed, kv)
        changes.append(kv)
        self.puts += 1
        self.put_bytes += len(key) + len(value)
        return kv

    def _append(self, packed: bytes, kv: bytes) -> None:
        try:
            records = self._records
            if not self._lmdb.put(packed, records.seal(packed, kv), True, True, True, records.db):
                raise self._backend.file.damaged(f"its table key has a record after revision {self.main - 1}")
            if records.listed is not None:
                records.listed.appended.append(packed)
            size = len(kv)
            self.size_bytes += size + RECORD_OVERHEAD_BYTES
            self._backend.key_value_bytes += size
            if size > self._index.largest_bytes:
                self._index.largest_bytes = size
        except lmdb.Error as error:
            raise self._backend.fail("write", error) from error

    def delete_batch(
        self, key: bytes, range_end: bytes, limit: int, *, fetch: bool
    ) -> tuple[int, list[bytes], bool]:
        """Delete the first ``limit`` keys of a range, fewer if the keys are long.

        With ``fetch``, this holds for their KeyValues, too.

        Returns the number of deleted keys, their KeyValues (with ``fetch``), and whether more may remain.
        """
        keys = self._keys(key, range_end, limit)
        more = len(keys) == limit
        fitting = count_fitting(keys, STEP_BYTES)
        if fitting < len(keys):
            more = True
            del keys[fitting:]
        previous: list[bytes] = []
        if fetch:
            previous = fetch_batch(self.store, self._index.revisions(keys))
            more = more or len(previous) < len(keys)
            del keys[len(previous) :]
        self._delete(keys)
        return len(keys), previous, more

    def delete_range_count(self, key: bytes, range_end: bytes = b"") -> int:
        """Delete keys and return their number. ``range_end`` is as for ``Store.range``.

        Raises BackendError.
        """
        keys = self._keys(key, range_end)
        self.deletes += 1
        self._delete(keys)
        return len(keys)

    def _keys(self, key: bytes, range_end: bytes, limit: int = 0) -> list[bytes]:
        if not range_end:
            return [key] if self._index.get(key) is not None else []
        return self._index.keys(key, None if range_end == b"\0" else range_end, limit)

    def _delete(self, keys: list[bytes]) -> None:
        changes = self.changes
        main = self.main
        mod = b"\x18" + varint(main)
        revisions = []
        for key in keys:
            packed = pack_revision(main, len(changes) << 1 | 1)
            kv = encode_key(key)
            self._append(packed, kv)
            revisions.append(packed)
            changes.append(kv + mod)
        self._index.tombstone(keys, revisions)

    def read_key(self, key: bytes, revision: int) -> bytes | None:
        self.ranges += 1
        return read_key(self.store, self.revision, key, revision) if revision else self.store.get(key)

    def small_range(self, key: bytes, range_end: bytes, limit: int) -> RangeResult | None:
        self.ranges += 1
        return read_small_range(self.store, self.revision, key, range_end, limit)

    def scan(self, key: bytes, range_end: bytes, revision: int = 0, *, backwards: bool = False) -> Scan:
        self.ranges += 1
        return Scan(self.store, self.revision, key, range_end, revision, backwards)

    def range(self, key: bytes, range_end: bytes = b"", **options: Unpack[RangeOptions]) -> RangeResult:
        self.ranges += 1
        return read_range(self.store, self.revision, key, range_end, **options)

    def part_committed(self) -> None:
        self._lmdb = self._backend.txn
        self.size_bytes = 0

    def end(self) -> int:
        self.store.txn_ended(self)
        return self.store.revision

    def rollback(self) -> None:
        """Undo all changes and end the transaction. Raises BackendError."""
        finish(self.undo())

    def undo(self) -> Steps[None]:
        try:
            yield from self._undo_changes()
        except Exception as error:  # the failure of the transaction has left a change half done
            raise self._backend.fail("undo a transaction", error) from error
        self.store.txn_rolled_back(self)

    def _undo_changes(self) -> Steps[None]:
        store = self.store
        read_bytes = 0

        def record(revision: bytes) -> bytes:
            nonlocal read_bytes
            kv = store.record(revision)
            read_bytes += len(kv)
            return kv

        for sub in range(len(self.changes) - 1, -1, -1):
            change = self.changes[sub]
            self._index.undo(key_of(change), record)
            packed = pack_revision(self.main, sub << 1 | is_delete(change))
            size = self._records.pop(self._lmdb, packed)
            assert size is not None, "a change without a record"
            self._backend.key_value_bytes -= size
            read_bytes += size
            if not sub % STEP_KEYS or read_bytes >= STEP_BYTES:
                read_bytes = 0
                yield

    def __enter__(self) -> WriteTxn:
        return self

    def __exit__(self, failed: type[BaseException] | None, *_: object) -> None:
        if failed is None:
            self.end()
        elif issubclass(failed, BackendError):
            self.store.abandon_write()
        else:
            self.rollback()
