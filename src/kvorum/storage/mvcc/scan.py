"""Scans: a range of many keys is read in steps, at one revision, while writes go on between the steps.

The index keeps every revision that no compaction has removed, so each step sees what the store held when the
scan began. Compactions at a later revision wait until the scan is closed. If a snapshot from another member
replaces the store, the scan raises ``StoreReplacedError``, and its reader must begin again.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, final

from kvorum.base.steps import Steps
from kvorum.storage.mvcc.backend import Backend, take_batch
from kvorum.storage.mvcc.index import key_value_in
from kvorum.storage.mvcc.key_log import count_within
from kvorum.storage.mvcc.keyvalue import key_of, without_value
from kvorum.storage.mvcc.revision import REVISION_BYTES, after_main, is_tombstone

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store

STEP_KEYS: Final = 512
STEP_BYTES: Final = 1024 * 1024
FETCHED_AT_ONCE: Final = 64
"""The maximum number of KeyValues in a small range, which is read without a scan."""
_CHANGES_PER_KEY: Final = 8
"""A count at an old revision compares this many created or deleted keys in the time that one lookup takes."""
_SAMPLE_DISTANCE: Final = 31
_BATCH_RECORDS: Final = 256
_RECORDS_PER_KEY: Final = 3
"""An unordered scan reads all records of the store if there are at most this many per key of its range.

Reading the records in their order takes a quarter of the time of finding each by its revision.
"""


class CompactedError(Exception):
    """A compaction has removed the requested revision."""


class FutureRevisionError(Exception):
    """The requested revision is above the current one."""


class StoreReplacedError(Exception):
    """A snapshot has replaced the store during a read."""


def main_of_read(store: Store, current: int, revision: int) -> int:
    """Return the main revision to read for a requested ``revision``, in a view at ``current``.

    Raises CompactedError or FutureRevisionError.
    """
    if revision <= 0 or revision == current:
        return current
    if revision > current:
        raise FutureRevisionError
    if revision < store.compactions.revision:
        raise CompactedError
    return revision


def fetch_batch(store: Store, revisions: list[bytes], most_bytes: int = STEP_BYTES) -> list[bytes]:
    return store.backend.keys.fetch(store.backend.txn, revisions, most_bytes)


@final
class Scan:
    """The keys of a range at one revision, in ascending or descending order.

    Close it, or use it as a context manager: compactions wait for it. Each read may raise
    StoreReplacedError.

    Args:
        current: the reader's current revision: the store's, or that of the reader's own transaction.
        key, range_end: as for ``Store.range``; not for a single key.
        revision: the revision to read, 0 for ``current``.

    Raises CompactedError or FutureRevisionError.
    """

    __slots__ = (
        "_at_end",
        "_backwards",
        "_bound",
        "_count_now",
        "_end",
        "_generation",
        "_open",
        "_position",
        "_start",
        "_unread",
        "_unvisited",
        "current",
        "fetched",
        "main",
        "seen",
        "store",
    )

    def __init__(
        self, store: Store, current: int, key: bytes, range_end: bytes, revision: int, backwards: bool
    ) -> None:
        main = main_of_read(store, current, revision)
        self.store: Final = store
        self._start = key
        self._end = None if range_end == b"\0" else range_end
        self._backwards: Final = backwards
        self._generation: Final = store.generation
        self._bound: Final = after_main(main)
        self.current: Final = current
        self.main: Final = main
        # During another reader's transaction, or after a later one, the index also counts changes that this
        # scan must not see.
        self._count_now: Final = store.index.count(key, self._end) if store.head == current else None
        self.seen = 0
        """How many existing keys the steps have found."""
        self.fetched: list[bytes] = []
        """The packed revisions of the KeyValues that ``read`` or ``fetch`` has returned last."""
        self._unread: list[bytes] = []
        self._unvisited: list[bytes] = []
        self._at_end = False
        self._position: bytes | None = None
        """Where ``read_unordered`` continues in the revision tree; None until it reads from there."""
        self._open = True
        store.compactions.pin(main)

    @property
    def done(self) -> bool:
        return self._at_end and not self._unread and not self._unvisited

    @property
    def has_unread(self) -> bool:
        """Whether the last ``read`` has stopped early because of the size of its KeyValues."""
        return bool(self._unread)

    def read(self, limit: int = STEP_KEYS, most_bytes: int = STEP_BYTES) -> list[bytes]:
        """Visit the next ``limit`` keys, fewer if they reach ``most_bytes``; return their KeyValues."""
        revisions = self._unread or self.step(limit)
        if 0 < len(self._unread) < min(len(self.fetched), limit) and not self._at_end:
            revisions += self.step(limit - len(revisions))  # a short batch would be copied once more
        kvs = self._fetch(revisions, most_bytes)
        self._unread = revisions[len(kvs) :]
        return kvs

    def read_without_values(self, limit: int = STEP_KEYS) -> list[bytes]:
        """Do the same as ``read``, but leave out the values.

        The index has all other fields, so only keys that have changed since the scan's revision need records.
        """
        self._check_replaced()
        if not self._unread:
            keys = self._unvisited or self._next_keys(limit)
            if self._at_head or not self._have_most_changed(keys):
                return self._read_from_index(keys)
            self._unread, self._unvisited = self.store.index.existing_at(keys, self._bound), []
            self.seen += len(self._unread)
        return [without_value(kv) for kv in self.read()] if self._unread else []

    def _have_most_changed(self, keys: list[bytes]) -> bool:
        """Estimate from a sample whether it is faster to read the records of all keys as a batch."""
        sample = [self.store.index.state(key) for key in keys[::_SAMPLE_DISTANCE]]
        return 2 * len([state for state in sample if state is None or state >= self._bound]) > len(sample)

    def _read_from_index(self, keys: list[bytes]) -> list[bytes]:
        index, backend = self.store.index, self.store.backend
        kvs: list[bytes] = []
        size = visited = 0
        at_head = self._at_head
        for state in [index.state(key) for key in keys]:  # a short loop overlaps the cache misses
            key = keys[visited]
            if state is not None and (at_head or state < self._bound):
                kvs.append(key_value_in(key, state))
            elif (found := index.newest_before(key, self._bound)) and not is_tombstone(found):
                kv = backend.keys.require(backend.txn, found)
                size += len(kv)
                kvs.append(without_value(kv))
            size += len(key)
            visited += 1
            if size >= STEP_BYTES:
                break
        self._unvisited = keys[visited:]
        self.seen += len(kvs)
        return kvs

    def step(self, limit: int = STEP_KEYS) -> list[bytes]:
        """Visit the next ``limit`` keys; return the packed revisions of those that existed."""
        keys, index = self._next_keys(limit), self.store.index
        found = index.revisions(keys) if self._at_head else index.existing_at(keys, self._bound)
        self.seen += len(found)
        return found

    def states(self, limit: int = STEP_KEYS) -> list[bytes]:
        """Visit the next ``limit`` keys; return the states (``index.py``) of those that existed.

        The step visits fewer keys if it has to read large KeyValues for them. The next call of this method
        continues with the others.
        """
        self._check_replaced()
        index = self.store.index
        if self._at_head and not self._unvisited:
            found = index.states(self._next_keys(limit))
        else:
            keys = self._unvisited or self._next_keys(limit)
            found, self._unvisited = index.states_at(keys, self._bound, self.store.record, STEP_BYTES)
        self.seen += len(found)
        return found

    @property
    def _at_head(self) -> bool:
        """Whether the index represents the scan's revision, so that deleted keys and pasts can be skipped."""
        return self.store.head == self.main

    def _next_keys(self, limit: int) -> list[bytes]:
        self._check_replaced()
        keys, has_more = self.store.index.known_keys(
            self._start, self._end, limit, backwards=self._backwards, dead=not self._at_head
        )
        if not has_more:
            self._at_end = True
        elif self._backwards:
            self._end = keys[-1]
        else:
            self._start = keys[-1] + b"\0"
        return keys

    def fetch(self, states: list[bytes]) -> list[bytes]:
        """Return the KeyValues of states or packed revisions: all, or the first ones if they are large."""
        return self._fetch([state[:REVISION_BYTES] for state in states], STEP_BYTES)

    def _fetch(self, revisions: list[bytes], most_bytes: int) -> list[bytes]:
        self._check_replaced()
        kvs = fetch_batch(self.store, revisions, most_bytes)
        self.fetched = revisions if len(kvs) == len(revisions) else revisions[: len(kvs)]
        return kvs

    def count_memory(self, size: int) -> None:
        """Report memory that the reader keeps beyond this step. A negative size reports that it is freed."""
        self.store.counters.scan_memory_bytes += size

    def read_unordered(self, wanted: Callable[[bytes], bool] | None = None) -> list[bytes]:
        """Return the next KeyValues, in any order. Do not combine it with the other ways to read.

        If the range is a large part of the store, this is much faster than ``read``, because the records are
        read in the order in which they are stored.

        ``wanted`` returns False for a record that may be left out, which saves its lookup in the index.
        It also gets old and deleted KeyValues. ``seen`` does not count what is left out.
        """
        if self._position is None:
            most = _RECORDS_PER_KEY * (self._count_now or 0)
            if self.seen or self.store.backend.count_records() > most:
                return self.read()
            self._position = b"\0"
        position = self._position
        self._check_replaced()
        records, last = take_batch(self.store.records(position), STEP_KEYS)
        self._at_end = last or records[-1][0] >= self._bound
        if records:
            self._position = records[-1][0] + b"\0"
        if wanted is not None:
            records = [record for record in records if wanted(record[1])]
        keys = [key_of(kv) for _, kv in records]
        newest = self.store.index.newest_at(keys, self._bound)
        start, end = self._start, self._end
        found = [
            kv
            for (packed, kv), key, current in zip(records, keys, newest, strict=True)
            if packed == current and key >= start and (end is None or key < end)
        ]
        self.seen += len(found)
        return found

    def count(self, limit: int = STEP_KEYS) -> Steps[int]:
        """Count the keys of the whole range, ``limit`` per step. Call it before the first ``step``."""
        total = self._count_now
        if total is None or self.main != self.current:
            total = yield from self._count_before_changes(limit)
        if total is not None:
            return total
        range_end = b"\0" if self._end is None else self._end
        scan = Scan(self.store, self.main, self._start, range_end, 0, backwards=False)
        scan.close()  # this scan holds the revision, so nothing is left if the steps are dropped
        while True:
            scan.seen += self.store.index.count_at(scan._next_keys(limit), self._bound)
            if scan.done:
                return scan.seen
            yield

    def _count_before_changes(self, limit: int) -> Steps[int | None]:
        """Derive the key count at ``main`` from that of the index, and the keys created and deleted since.

        Returns None if these are forgotten, or if visiting each key of the range is less work.
        """
        self._check_replaced()
        index, start, end = self.store.index, self._start, self._end
        created, deleted = index.created.since(self._bound), index.deleted.since(self._bound)
        if created is None or deleted is None:
            return None
        groups = created + deleted
        if sum(map(len, groups)) > _CHANGES_PER_KEY * index.count_known(start, end):
            return None
        total, compared = index.count(start, end), 0
        for number, keys in enumerate(groups):
            if compared >= _CHANGES_PER_KEY * limit:
                compared = 0
                yield
                self._check_replaced()
            found = count_within(keys, start, end)
            total += -found if number < len(created) else found
            compared += len(keys)
        return total

    def _check_replaced(self) -> None:
        if self._generation != self.store.generation:
            raise StoreReplacedError

    def close(self) -> None:
        if self._open:
            self._open = False
            self.store.compactions.unpin(self.main)

    def __enter__(self) -> Scan:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@final
class HistoryPass:
    """Reads the revision tree in order and in steps, between which the store may write and commit.

    ``position`` is a lower bound of the revisions that are left.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend: Final = backend
        self.position = b""

    def step(self, end: bytes, count: int) -> Iterator[tuple[list[bytes], list[bytes]]]:
        """Yield up to ``count`` records before ``end`` as ``TableRecords.batches`` does, fewer if large.

        After the last one, ``position`` is ``end``.
        """
        backend, size = self._backend, 0
        for revisions, stored in backend.keys.batches(backend.txn, self.position, min(count, _BATCH_RECORDS)):
            taken = min(count, len(revisions) if revisions[-1] < end else bisect_left(revisions, end))
            if taken < len(revisions):
                if taken:
                    yield revisions[:taken], stored[:taken]
                self.position = min(revisions[taken], end)
                return
            yield revisions, stored
            self.position = revisions[-1] + b"\0"
            count -= taken
            for value in stored:
                size += len(value)
            if not count or size >= STEP_BYTES:
                return
        self.position = end
