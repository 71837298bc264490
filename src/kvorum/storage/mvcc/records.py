"""Every read and write of a record passes through here, so that no damaged byte reaches a caller.

Values go in and come out without their checksums (``checksum.py``), and each change updates the digest of its
table (``file_format.py``). A read raises DamagedDatabaseError in these cases:

- A record has a wrong checksum, or records are not in order.
- A record that the index names is missing.
- The history of a store has other revisions than were written (``revision_list.py``).
- A user or a role is not the one that was last written.
- A search finds no record, and ends next to a damaged one, which may be the wanted record with a changed key.
- A whole table was read, and its count or its digest is wrong.
- LMDB finds a damaged page. It then refuses the whole transaction, so all later calls fail as well.

Tools also read files of older formats. Of their records, only the order and the count can be checked.
"""

import errno
import os
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, final

import lmdb
from crc32c import crc32c

from kvorum.storage.mvcc.checksum import (
    CHECKSUM_BYTES,
    KEY_TABLE,
    META_TABLE,
    RESIDUE,
    checksum_in,
    pack_checksum,
    seal,
    start_of,
    sum_of_checksums,
)
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.file_format import (
    FILE_KEYS,
    STRUCTURE_ERRORS,
    file_records,
    printable,
    read_digests,
)
from kvorum.storage.mvcc.lmdb.library import stored_table_names
from kvorum.storage.mvcc.lmdb.walk import proven_damage
from kvorum.storage.mvcc.revision import REVISION_BYTES, main_of, sub_of
from kvorum.storage.mvcc.revision_list import RevisionList

if TYPE_CHECKING:
    from lmdb import _Database

_BATCH_RECORDS: Final = 128
_BATCH_BYTES: Final = 16 * 1024
"""One call verifies this much, while it is in the CPU's cache. An iteration begins with fewer records,
because its caller may stop early."""
_PASS_BYTES: Final = 64 * 1024
"""The size of a batch for a caller that reads on, so that the cost of each batch matters more."""
LARGE_RECORD_BYTES: Final = 12 * 1024
"""From this size on, copying a record into such a batch costs more than separate calls of the CRC."""
_NO_CHECKSUM: Final = bytes(CHECKSUM_BYTES)
_COPIED_BYTES: Final = 448
"""Up to this size, it is cheaper to append a value to its key than to call the CRC for each of the two."""
_JOINED_BYTES: Final = 3072
"""A larger record is verified by itself, because that is cheaper than to copy it into a batch."""
_REMEMBERED_TABLES: Final = (b"authUsers", b"authRoles")
"""A running member reads these small tables by key, and an outdated page would restore revoked rights."""
_SUSPECT_TEXTS: Final = ["MDB_", *map(os.strerror, (errno.EINVAL, errno.EFAULT, errno.EFBIG, errno.ENOMEM))]
"""Errors that LMDB may get from wrong numbers in a page. They count as damage if a walk finds that page."""


@final
class RecordFile:
    """The tables of an open file. Raises as ``read_digests``."""

    def __init__(self, path: str, env: lmdb.Environment, txn: lmdb.Transaction[bytes]) -> None:
        digests = read_digests(path, env, txn)
        self.path = path
        self.is_checked: Final = digests is not None
        self.fatal_fault = ""
        """The fault of a damaged page, after which LMDB refuses the transaction."""
        self.on_damage: Callable[[DamagedDatabaseError], None] | None = None
        self.tables: Final[dict[bytes, TableRecords]] = {}
        self._written: dict[bytes, int] = digests or {}
        for name in stored_table_names(txn):
            try:
                db = env.open_db(name, txn, create=False)
            except (lmdb.NotFoundError, *STRUCTURE_ERRORS) as error:
                raise self.damaged(f"its table {printable(name)} cannot be opened ({error})") from error
            self.tables[name] = TableRecords(self, name, db, self._written.get(name, 0))

    def stat(self, txn: lmdb.Transaction[bytes], db: _Database | None, *counters: str) -> int:
        """Return the sum of some of LMDB's counters of a table. Raises as a read does."""
        try:
            found: Any = txn.stat(db)
        except lmdb.Error as error:
            raise self.explain(error) from None
        return sum([int(found[name]) for name in counters])

    def create(self, name: bytes, env: lmdb.Environment, txn: lmdb.Transaction[bytes]) -> TableRecords:
        """Return a table; create it if it does not exist. Raises lmdb.Error."""
        if name not in self.tables:
            self.tables[name] = TableRecords(self, name, env.open_db(name, txn), 0)
            self.tables[name].remember(txn)
        return self.tables[name]

    def write_digests(self, txn: lmdb.Transaction[bytes]) -> None:
        """Write the digests if they have changed. Call it last before each commit. Raises lmdb.Error."""
        digests = {name: table.digest for name, table in self.tables.items()}
        if self.is_checked and digests != self._written:
            for key, stored in file_records(digests):
                txn.put(key, stored, db=self.tables[META_TABLE].db)
            self._written = digests
        keys = self.tables.get(KEY_TABLE)
        if keys is not None and keys.listed is not None and len(keys.listed.appended) >= _BATCH_RECORDS:
            keys.listed.pack()

    def committed_tables(self) -> dict[bytes, TableRecords]:
        """Return the tables for a read transaction on the last commit, which later changes do not affect."""
        return {
            name: TableRecords(self, name, table.db, self._written.get(name, 0))
            for name, table in self.tables.items()
        }

    def damaged(self, fault: str) -> DamagedDatabaseError:
        """Report a fault to ``on_damage``, and return the error to raise."""
        error = DamagedDatabaseError(self.path, fault)
        if self.on_damage is not None:
            self.on_damage(error)
        return error

    def explain(self, error: Exception) -> Exception:
        """Return the DamagedDatabaseError that an error of LMDB stands for, or else that error."""
        if isinstance(error, STRUCTURE_ERRORS):
            self.fatal_fault = f"LMDB has found an invalid page ({error})"
        elif not (self.fatal_fault and isinstance(error, lmdb.BadTxnError)):
            is_suspect = isinstance(error, lmdb.Error) and any(text in str(error) for text in _SUSPECT_TEXTS)
            is_suspect |= isinstance(error, OverflowError)
            tables = list(self._written) if isinstance(error, lmdb.BadDbiError) else []
            damage = proven_damage(self.path, tables) if is_suspect else None
            if damage is None:
                return error
            self.fatal_fault = damage.fault
        return self.damaged(self.fatal_fault)


@final
class TableRecords:
    """The records of one table, in any transaction. The methods raise DamagedDatabaseError and lmdb.Error."""

    __slots__ = ("_checksums", "_file", "_is_checked", "_start", "db", "digest", "listed", "name")

    def __init__(self, file: RecordFile, name: bytes, db: _Database, digest: int) -> None:
        self._file: Final = file
        self._is_checked: Final = file.is_checked
        self._start: Final = start_of(name)
        self.name: Final = name
        self.db: Final = db
        self.digest = digest
        self.listed: RevisionList | None = None
        """The keys that the open write transaction must have, for the key table of a loaded store."""
        self._checksums: dict[bytes, bytes] | None = None
        """The checksum of each record in the open write transaction, after ``remember``."""

    def remember(self, txn: lmdb.Transaction[bytes]) -> None:
        """Make later reads of users and roles notice an outdated record. Does nothing for other tables."""
        if self.name in _REMEMBERED_TABLES and self._is_checked and self._checksums is None:
            records = self.iterate(txn, is_whole=True)
            self._checksums = {key: seal(self.name, key, value)[-CHECKSUM_BYTES:] for key, value in records}

    def inherit(self, original: TableRecords) -> None:
        """Take what is remembered about the table of which this one is an exact copy."""
        self.listed, self._checksums = original.listed, original._checksums

    # --- single records -----------------------------------------------------------------------------------

    def get(self, txn: lmdb.Transaction[bytes], key: bytes) -> bytes | None:
        """Return the value of a key, or None if it was never written or has been deleted."""
        stored = self._find(txn, key)
        return None if stored is None else self._value(key, stored)

    def require(self, txn: lmdb.Transaction[bytes], key: bytes) -> bytes:
        try:
            stored = txn.get(key, None, self.db)
        except lmdb.Error as error:
            raise self._file.explain(error) from None
        if stored is None:
            raise self.missing(key)
        return self._value(key, stored)

    def last_key(self, txn: lmdb.Transaction[bytes]) -> bytes:
        try:
            cursor = txn.cursor(self.db)
            return self._intact_key(cursor) if cursor.last() else b""
        except lmdb.Error as error:
            raise self._file.explain(error) from None

    def _find(self, txn: lmdb.Transaction[bytes], key: bytes) -> bytes | None:
        """Return what is stored for a key, unverified, or None if the key is verified to be absent."""
        try:
            stored = txn.get(key, None, self.db)
            if stored is None and self._is_checked:
                self._check_gap(txn.cursor(self.db), key)
        except lmdb.Error as error:
            raise self._file.explain(error) from None
        known = self._checksums
        if known is not None and known.get(key) != (stored and stored[-CHECKSUM_BYTES:]):
            raise self._damaged(key, "is not the one that was last written")
        return stored

    def _seek(self, txn: lmdb.Transaction[bytes], key: bytes) -> lmdb.Cursor[bytes] | None:
        """Return a cursor on the first record from a key on, or None. Verify the result of the search."""
        cursor = txn.cursor(self.db)
        if not key:
            return cursor if cursor.first() else None
        if not cursor.set_key(key):
            self._check_gap(cursor, key)
        return cursor if cursor.set_range(key) else None

    def _check_gap(self, cursor: lmdb.Cursor[bytes], key: bytes) -> None:
        """Verify the two records between which a search for a key has ended without success."""
        has_next = cursor.set_range(key)
        if has_next and self._intact_key(cursor) <= key:
            raise self._damaged(key, "is out of order")
        if (cursor.prev() if has_next else cursor.last()) and self._intact_key(cursor) >= key:
            raise self._damaged(key, "is out of order")

    def _intact_key(self, cursor: lmdb.Cursor[bytes]) -> bytes:
        key, stored = cursor.item()
        if not self._describes_file(key):
            self._value(key, stored)
        return key

    def _describes_file(self, key: bytes) -> bool:
        return self.name == META_TABLE and key in FILE_KEYS

    def _value(self, key: bytes, stored: bytes, end: int = -CHECKSUM_BYTES) -> bytes:
        """Verify a record, and return its value. With an ``end`` of 0, nothing is copied."""
        if not self._is_checked:
            return stored
        if len(stored) <= _COPIED_BYTES:
            crc: int = crc32c(key + stored, self._start)
        else:
            crc = crc32c(stored, crc32c(key, self._start))
        if crc != RESIDUE or len(stored) < CHECKSUM_BYTES:
            raise self._damaged(key, "has a wrong checksum")
        return stored[:end]

    def missing(self, key: bytes) -> DamagedDatabaseError:
        """Report that the file lacks a record that the index names, and return the error to raise."""
        return self._damaged(key, "is missing")

    def _damaged(self, key: bytes, fault: str) -> DamagedDatabaseError:
        is_revision = self.name == KEY_TABLE and len(key) == REVISION_BYTES
        record = f"of revision {main_of(key)}.{sub_of(key)}" if is_revision else f'"{printable(key)}"'
        return self._file.damaged(f"the record {record} in its table {printable(self.name)} {fault}")

    # --- changes ------------------------------------------------------------------------------------------

    def seal(self, key: bytes, value: bytes) -> bytes:
        """Return what to store for a new record, and add it to the digest."""
        if not self._is_checked:
            return value
        if len(value) <= _COPIED_BYTES:
            crc: int = crc32c(key + value, self._start)
        else:
            crc = crc32c(value, crc32c(key, self._start))
        self.digest += crc
        checksum: bytes = pack_checksum(crc)
        if self._checksums is not None:
            self._checksums[key] = checksum
        return value + checksum

    def sealed(self, records: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """Yield what to store for new records. Those that describe another file are left out."""
        for key, value in records:
            if not self._describes_file(key):
                yield key, self.seal(key, value)

    def put(self, txn: lmdb.Transaction[bytes], key: bytes, value: bytes) -> None:
        """Set the value of a key. Nothing is written over a damaged record."""
        stored = self._find(txn, key)
        if stored is not None:
            self._forget(key, stored)
        sealed = self.seal(key, value)
        # An append fills the pages of revisions that a tool copies in order. It fails unless the key is last.
        if self.name != KEY_TABLE or not txn.put(key, sealed, True, True, True, self.db):
            txn.put(key, sealed, True, True, False, self.db)
        if self.listed is not None:
            self.listed.add(key)

    def delete(self, txn: lmdb.Transaction[bytes], key: bytes) -> bool:
        """Remove a key, unless its record is damaged; return False if it did not exist."""
        stored = self._find(txn, key)
        if stored is None:
            return False
        self._forget(key, stored)
        return txn.delete(key, b"", self.db)

    def pop(self, txn: lmdb.Transaction[bytes], key: bytes) -> int | None:
        """Remove a key; return the size of its value, or None without one. Commit nothing after an error."""
        stored = txn.pop(key, self.db)
        return None if stored is None else self._forget(key, stored)

    def delete_verified(self, txn: lmdb.Transaction[bytes], keys: list[bytes], checksums: int) -> None:
        """Remove ascending revisions without reading them again. Commit nothing after an error.

        ``checksums`` is the ``sum_of_checksums`` of what ``batches`` has returned for them.
        """
        if checksums > self.digest:
            raise self._damaged(keys[0], "is outdated")
        delete, db = txn.delete, self.db
        for key in keys:
            if not delete(key, b"", db):
                raise self.missing(key)
        self.digest -= checksums
        if self.listed is not None:
            self.listed.remove(keys)

    def _forget(self, key: bytes, stored: bytes) -> int:
        size = len(stored)
        if self._is_checked:
            self._value(key, stored, 0)
            size, checksum = size - CHECKSUM_BYTES, checksum_in(stored)
            if checksum > self.digest:
                raise self._damaged(key, "is outdated")
            self.digest -= checksum
        if self.listed is not None:
            self.listed.remove([key])
        if self._checksums is not None:
            self._checksums.pop(key, None)
        return size

    # --- many records -------------------------------------------------------------------------------------

    def fetch(self, txn: lmdb.Transaction[bytes], keys: list[bytes], most_bytes: int) -> list[bytes]:
        """Return the values of keys that the index names, until they have ``most_bytes``."""
        get, db = txn.get, self.db
        parts: list[bytes] = []
        values: list[bytes] = []
        size = verified = 0
        try:
            for key in keys:
                stored = get(key, None, db)
                if stored is None:
                    raise self.missing(key)
                if len(stored) > _JOINED_BYTES:
                    values.append(self._value(key, stored))
                    verified += len(stored)
                else:
                    parts.append(key)
                    parts.append(stored)
                    values.append(stored[:-CHECKSUM_BYTES] if self._is_checked else stored)
                size += len(stored)
                if size >= most_bytes:
                    break
                if size >= verified + _BATCH_BYTES:
                    self._verify(parts)
                    parts, verified = [], size
        except lmdb.Error as error:
            raise self._file.explain(error) from None
        self._verify(parts)
        return values

    def _verify(self, parts: list[bytes]) -> None:
        if not self._are_intact(parts):
            for at in range(0, len(parts), 2):
                self._value(parts[at], parts[at + 1])

    def _are_intact(self, parts: list[bytes]) -> bool:
        """Verify keys and stored values in turn with one call. If that fails, each must be verified alone."""
        return self._is_checked and self.name == KEY_TABLE and crc32c(b"".join(parts), RESIDUE) == RESIDUE

    def iterate(
        self, txn: lmdb.Transaction[bytes], start: bytes = b"", *, is_whole: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records from a key on, in order, up to the first damaged or missing one.

        With ``is_whole``, the count and the digest of the table are verified after its last record.
        """
        for keys, stored in self.batches(txn, start, _BATCH_RECORDS if is_whole else 0, is_whole=is_whole):
            for at, key in enumerate(keys):
                yield key, stored[at][:-CHECKSUM_BYTES]

    def batches(
        self,
        txn: lmdb.Transaction[bytes],
        start: bytes,
        wanted: int = _BATCH_RECORDS,
        *,
        is_whole: bool = False,
    ) -> Iterator[tuple[list[bytes], list[bytes]]]:
        """Read as ``iterate`` does, but yield lists of keys and of stored values, which are never empty.

        To save a copy, each value still ends with its checksum, or with four zero bytes in an older format.
        ``wanted`` is the most records in a batch, or 0 if the caller may need only the first few.
        """
        count = digest = 0
        last = ahead = b""
        is_whole = is_whole or (self._checksums is not None and not start)
        try:
            cursor = self._seek(txn, start)
            source: Iterator[tuple[bytes, bytes]] = iter(()) if cursor is None else cursor.iternext()
            while True:
                most = wanted or min(3 * count + 1, _BATCH_RECORDS)
                parts, size = _take(source, most, _PASS_BYTES if wanted else _BATCH_BYTES)
                if not parts:
                    break
                keys, stored = parts[::2], parts[1::2]
                count += len(keys)
                if self.listed is None:
                    are_expected = _ascend(last, keys)
                else:
                    if len(ahead) < len(keys) * REVISION_BYTES:  # one search serves batches of large records
                        ahead = self.listed.following(start, most)
                    are_expected = b"".join(keys) == ahead[: len(keys) * REVISION_BYTES]
                if are_expected and self._are_sealed(parts, size):
                    last, ahead = keys[-1], ahead[len(keys) * REVISION_BYTES :]
                    digest += sum_of_checksums(stored) if is_whole else 0
                    yield keys, stored
                else:  # damage is reported only if the caller reads that far
                    for at, key in enumerate(keys):
                        if not self._describes_file(key):
                            self._check_next(key, stored[at], last, ahead[:REVISION_BYTES])
                            last, ahead = key, ahead[REVISION_BYTES:]
                            digest += checksum_in(stored[at]) if self._is_checked else 0
                            yield [key], [stored[at] if self._is_checked else stored[at] + _NO_CHECKSUM]
                start = parts[-2] + b"\0"
            if self.listed is not None and (lacking := self.listed.following(start, 1)):
                raise self.missing(lacking)
            if is_whole:
                self._check_totals(count, int(txn.stat(self.db)["entries"]), digest)
        except lmdb.Error as error:
            raise self._file.explain(error) from None

    def _are_sealed(self, parts: list[bytes], size: int) -> bool:
        """Return whether keys and stored values, in turn, are known to have right checksums."""
        if not self._is_checked or self.name == META_TABLE:
            return False
        if self.name == KEY_TABLE and 2 * size < len(parts) * LARGE_RECORD_BYTES:
            return self._are_intact(parts)
        for at in range(0, len(parts), 2):
            stored = parts[at + 1]
            if len(stored) < CHECKSUM_BYTES or crc32c(stored, crc32c(parts[at], self._start)) != RESIDUE:
                return False
        return True

    def _check_next(self, key: bytes, stored: bytes, last: bytes, listed: bytes) -> None:
        self._value(key, stored, 0)
        if key <= last:
            raise self._damaged(key, "is out of order")
        if self.listed is not None and key != listed:
            raise self.missing(listed) if b"" < listed < key else self._damaged(key, "should not exist")

    def _check_totals(self, count: int, expected: int, digest: int) -> None:
        name = printable(self.name)
        if count != expected:
            raise self._file.damaged(
                f"{count} records were read from its table {name}, which should have {expected}"
            )
        if digest != self.digest:
            raise self._file.damaged(
                f"its table {name} has other records than were written, so the disk may have lost a write"
            )


def _take(source: Iterator[tuple[bytes, bytes]], count: int, most_bytes: int) -> tuple[list[bytes], int]:
    parts: list[bytes] = []
    size = 0
    for key, stored in source:
        parts.append(key)
        parts.append(stored)
        size += len(stored)
        count -= 1
        if not count or size >= most_bytes:
            break
    return parts, size


def _ascend(last: bytes, keys: list[bytes]) -> bool:
    for key in keys:
        if key <= last:
            return False
        last = key
    return True
