"""Copies the intact records of a damaged database into a new one, and notes what is damaged or missing."""

import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple, final

from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import CONSISTENT_INDEX, FINISHED_COMPACT, SCHEDULED_COMPACT, Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE, checksum_in, seal, unseal
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.file_format import DIGESTS_KEY, FORMAT_KEY, parse_digests
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.lmdb.salvage import DamagedFile
from kvorum.storage.mvcc.lmdb.walk import Lost
from kvorum.storage.mvcc.maintenance.check import are_consistent
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.plausibility import is_plausible
from kvorum.storage.snapshot.schema import BUCKETS
from kvorum.storage.v2.tables import EVENT_TABLE, NODE_TABLE, STATE_TABLE

TABLES: Final = (*BUCKETS, STATE_TABLE, NODE_TABLE, EVENT_TABLE)
_FOREIGN_PAGE: Final = Lost(b"", None, "a page has the records of another table")


class DamagedRecord(NamedTuple):
    """A record whose checksum is wrong. Any of its bytes may be wrong, also those of its key."""

    key: bytes
    stored: bytes


def readable_key(record: DamagedRecord) -> bytes:
    """Return the client's key in a damaged record of the key table, as far as it can be read."""
    try:
        return key_of(record.stored)
    except IndexError:
        return b""


@dataclass
class TableDamage:
    records: dict[DamagedRecord, None] = field(default_factory=dict)
    ranges: list[Lost] = field(default_factory=list)
    is_stale: bool = False
    """Whether records with right checksums may be outdated, because the disk has lost a write."""
    has_outdated: bool = False
    """Whether the ranges have records from pages that may have been free."""

    def __bool__(self) -> bool:
        return bool(self.records or self.ranges or self.is_stale)


@final
class Salvaged:
    """A new database with the intact records of a damaged one. Call ``close``.

    Raises:
        BackendError, OSError: The disk failed.
    """

    def __init__(self, source: Path, path: Path) -> None:
        self.path: Final = path
        self.damage: Final[defaultdict[bytes, TableDamage]] = defaultdict(TableDamage)
        self.has_checksums = True
        self.has_free_list = False
        self.has_lost_all = True
        """Whether the trees have given no record."""
        self._has_sealed_damage = False
        self._digests: dict[bytes, int] | None = None
        self._sums: Final = Counter[bytes]()
        self._histories: dict[bytes, list[bytes]] | None = None
        self.backend: Final = Backend(str(path), clock=time.monotonic, synced=False)
        try:
            with DamagedFile(str(source)) as file:
                self._copy(file)
        except (DamagedDatabaseError, FileNotFoundError) as error:
            for table in TABLES:
                self.damage[table].ranges.append(Lost(b"", None, str(error)))
        except BaseException:
            self.backend.abandon()
            raise

    def _copy(self, file: DamagedFile) -> None:
        self.has_checksums = _has_checksums(file)
        for table in TABLES:
            damage, has_records = self.damage[table], False
            for item in file.records(table):
                if isinstance(item, Lost):
                    damage.ranges.append(item)
                    damage.is_stale |= has_records and not item.start and item.end is None  # wrong counters
                    continue
                has_records = True
                if self._take(table, *item):
                    continue
                if not self._is_of_another_table(table, *item):
                    damage.records[DamagedRecord(*item)] = None
                elif _FOREIGN_PAGE not in damage.ranges:  # its keys say nothing about those that are lost
                    damage.ranges.append(_FOREIGN_PAGE)
        if not {KEY_TABLE, META_TABLE} <= {*file.tables} or {*file.tables} - {*TABLES}:
            for table in {*TABLES} - {*file.tables}:
                self.damage[table].ranges.append(Lost(b"", None, "the table is missing"))
        # Without checksums, only the records of keys show which table they are from.
        known = TABLES if self.has_checksums else (KEY_TABLE,)
        if lacking := [table for table in known if self.damage[table].ranges]:
            self.has_free_list = file.has_free_list()
            for key, stored in file.orphans():
                any(self._take(table, key, stored) for table in lacking)
        if self._has_sealed_damage:
            self._distrust_checksums()

    def _is_of_another_table(self, table: bytes, key: bytes, stored: bytes) -> bool:
        """After a lost write, a page has the records of its last owner, which may be LMDB's free list."""
        if (
            len(key) == 8
            and len(stored) % 8 == 0
            and 0 < int.from_bytes(stored[:8], "little") < len(stored) // 8
        ):
            return True  # a transaction's ID, and a count that is followed by page numbers
        return self.has_checksums and any(
            unseal(one, key, stored) is not None for one in TABLES if one != table
        )

    def _distrust_checksums(self) -> None:
        """Continue as with format 4, because checksums and digests were computed from damaged records."""
        for table in TABLES:
            self.damage[table].is_stale |= bool(self.lacking_sum(table))
        self.has_checksums, self._digests = False, None

    def check_history(self) -> None:
        """Distrust the checksums if the keys of a whole database contradict each other."""
        if not are_consistent(self.backend.table(KEY_TABLE).iterate(), *(self.compactions or (0, 0))):
            self._distrust_checksums()

    def _take(self, table: bytes, key: bytes, stored: bytes) -> bool:
        if table == META_TABLE and key == FORMAT_KEY:
            return True
        value = unseal(table, key, stored) if self.has_checksums else stored
        if value is None:
            return False
        if not is_plausible(table, key, value):
            if self.has_checksums:
                self._has_sealed_damage = True
                self._sums[table] += checksum_in(stored)
            return False
        self.put(table, key, value)
        self.has_lost_all = False
        return True

    def put(self, table: bytes, key: bytes, value: bytes) -> None:
        """Add a record, unless it is there."""
        if table == META_TABLE and key == DIGESTS_KEY:
            self._digests = parse_digests(value)
            return
        if self.backend.table(table).get(key) is not None:
            return
        self.backend.table(table).put(key, value, table == KEY_TABLE)
        self._sums[table] += checksum_in(seal(table, key, value))
        if self.backend.due_in(time.monotonic()) <= 0:
            self.backend.commit()

    def lacking_sum(self, table: bytes) -> int | None:
        """Return the sum of the checksums that a table lacks, or None if its digest is lost."""
        return (
            None if self._digests is None else (self._digests.get(table, 0) - self._sums[table]) % (1 << 64)
        )

    def may_be_outdated(self, table: bytes) -> bool:
        """Return whether a table's damage could hide a lost write, which leaves intact but old records.

        It cannot if the checksums of the damaged records are exactly what the table's digest lacks.
        """
        damage = self.damage[table]
        explained = sum(checksum_in(record.stored) for record in damage.records)
        return bool(damage) and self.lacking_sum(table) != explained

    def check_digests(self) -> bool:
        """Forget the damage of tables that have their digests again. Returns whether all tables are whole."""
        for table in TABLES if self._digests is not None else ():
            damage = self.damage[table]
            if not self.lacking_sum(table):
                self.damage[table] = TableDamage()
            elif not damage:
                damage.is_stale = True
        return not any(self.damage.values())

    @property
    def index(self) -> int | None:
        """The index of the last log entry that the database had, or None if that record is lost."""
        value = self.backend.table(META_TABLE).get(CONSISTENT_INDEX)
        return None if value is None and self.damage[META_TABLE] else int.from_bytes(value or b"", "big")

    @property
    def compactions(self) -> tuple[int, int] | None:
        """The revisions of the last finished and the last scheduled compaction, or None if one is lost."""
        finished, scheduled = map(self.backend.table(META_TABLE).get, (FINISHED_COMPACT, SCHEDULED_COMPACT))
        if self.damage[META_TABLE] and (finished is None or scheduled is None):
            return None
        return main_of(finished) if finished else 0, main_of(scheduled) if scheduled else 0

    def neighbours(self, key: bytes, revision: bytes) -> list[tuple[int, bytes]]:
        """Return a key's record before a packed revision with 1, and the one after it with -1.

        The first call reads the whole table, for the keys of all damaged records.
        """
        table = self.backend.table(KEY_TABLE)
        if self._histories is None:
            self._histories = {readable_key(each): [] for each in self.damage[KEY_TABLE].records}
            for packed, kv in table.iterate():
                if (history := self._histories.get(key_of(kv))) is not None:
                    history.append(packed)
        history = self._histories.get(key, [])
        at = bisect_left(history, revision)
        around = ((1, history[max(0, at - 1) : at]), (-1, history[at : at + 1]))
        return [(step, table.get(packed) or b"") for step, found in around for packed in found]

    def close(self) -> None:
        self.backend.close()


def _has_checksums(file: DamagedFile) -> bool:
    """Return whether a file has format 5 or later. Any one table may have a page of another one."""
    for table in file.tables:
        for count, item in enumerate(file.records(table)):
            if not isinstance(item, Lost) and unseal(table, *item) is not None:
                return True
            if count >= 100:
                break
    return not file.tables


@contextmanager
def opened(path: Path, *, with_keys: bool = True) -> Iterator[Store]:
    """Open a database that is being built. It is committed at the end, but not synced."""
    store = Store.open(str(path), clock=time.monotonic, synced=False, with_keys=with_keys)
    try:
        yield store
    except BaseException:
        store.backend.abandon()
        raise
    store.close()


def remove_database(path: Path) -> None:
    path.unlink(missing_ok=True)
    Path(lock_path(str(path))).unlink(missing_ok=True)
