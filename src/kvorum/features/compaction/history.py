"""Measures how much of the quota a compaction at each revision would free.

Counting revisions is not enough, because values differ in size and old revisions may still be current. A
compaction frees the value that each change up to its revision has replaced, and the tombstones before it.
"""

from collections import deque
from typing import Final, final

from kvorum.storage.mvcc.backend import BBOLT_RECORD_BYTES
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.revision import is_tombstone, main_of, revision
from kvorum.storage.mvcc.scan import STEP_BYTES
from kvorum.storage.mvcc.store import Store

_STEP_RECORDS: Final = 128


@final
class HistorySizes:
    """The sizes of one store's history, accurate to ``precision_bytes``. Each change is read only once."""

    def __init__(self, store: Store, precision_bytes: int) -> None:
        self._store: Final = store
        self._precision_bytes: Final = precision_bytes
        self._parts: Final[deque[tuple[int, int]]] = deque()
        """Ascending revisions, each with what a compaction there frees in addition to the earlier parts."""
        self._position = b""
        """The first change that has not been measured. A leader's snapshot has the same earlier ones."""
        self._last_main = self._tombstone_bytes = 0

    @property
    def total_bytes(self) -> int:
        """What a compaction at the last measured revision would free."""
        return sum(size for _, size in self._parts)

    def revision_that_frees(self, wanted_bytes: float, surplus_bytes: float) -> int:
        """Return the oldest revision whose compaction frees this much, or 0 if it exceeds the surplus."""
        for main, size in self._parts:
            wanted_bytes -= size
            if wanted_bytes <= 0:
                return main if -wanted_bytes <= surplus_bytes else 0
        return 0

    def step(self, until: int) -> bool:
        """Measure some more changes. Returns True when all up to the revision ``until`` are measured."""
        store, read_bytes = self._store, 0
        while self._parts and self._parts[0][0] <= store.compact_revision:
            self._parts.popleft()
        start = max(self._position, revision(max(store.compact_revision, 0), 0))
        for count, (packed, kv) in enumerate(store.records(start)):
            main = main_of(packed)
            if main > until:
                break
            if count >= _STEP_RECORDS or read_bytes >= STEP_BYTES:
                self._position = packed
                return False
            # A compaction keeps the tombstones of its own revision, so only the next one frees them.
            if main > self._last_main:
                self._add(self._last_main + 1, self._tombstone_bytes)
                self._last_main, self._tombstone_bytes = main, 0
            if is_tombstone(packed):
                self._tombstone_bytes += len(kv) + BBOLT_RECORD_BYTES
            read_bytes += len(kv)
            replaced = store.index.newest_before(key_of(kv), packed)
            if replaced is not None and not is_tombstone(replaced):
                size = len(store.record(replaced))
                self._add(main, size + BBOLT_RECORD_BYTES)
                read_bytes += size
        self._position = revision(until + 1, 0)
        return True

    def _add(self, main: int, size: int) -> None:
        if not size or main <= self._store.compact_revision:
            return
        if self._parts and (self._parts[-1][0] == main or self._parts[-1][1] < self._precision_bytes):
            size += self._parts.pop()[1]
        self._parts.append((main, size))
