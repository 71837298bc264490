"""Reads of the store: range results and ``ReadView``, the store at its current revision."""

from typing import TYPE_CHECKING, Final, TypedDict, final

from kvorum.base.steps import finish
from kvorum.storage.mvcc.keyvalue import without_value
from kvorum.storage.mvcc.revision import after_main, main_of
from kvorum.storage.mvcc.scan import (
    FETCHED_AT_ONCE,
    STEP_BYTES,
    Scan,
    StoreReplacedError,
    fetch_batch,
    main_of_read,
)

if TYPE_CHECKING:
    from kvorum.storage.mvcc.store import Store


@final
class RangeResult:
    """The result of a range request.

    ``kvs`` are serialized KeyValues in key order. ``count`` is the number of keys regardless of the limit.
    ``revision`` is the current revision, not the requested one.
    """

    __slots__ = ("count", "kvs", "revision")

    def __init__(self, kvs: list[bytes], count: int, revision: int) -> None:
        self.kvs = kvs
        self.count = count
        self.revision = revision


class RangeOptions(TypedDict, total=False):
    limit: int
    """The maximum number of KeyValues, 0 for all. It does not affect the count."""
    revision: int
    """The revision to read, 0 for the current one."""
    count_only: bool
    keys_only: bool


def read_range(
    store: Store,
    current: int,
    key: bytes,
    range_end: bytes,
    limit: int = 0,
    revision: int = 0,
    count_only: bool = False,
    keys_only: bool = False,
) -> RangeResult:
    """Read as ``Store.range`` does, with ``current`` as the current revision.

    ``current`` may be the revision of the open transaction.
    """
    if range_end and count_only and revision <= 0 and store.head == current:
        return RangeResult([], store.index.count(key, None if range_end == b"\0" else range_end), current)
    if range_end:
        with Scan(store, current, key, range_end, revision, backwards=False) as scan:
            count = finish(scan.count())
            found: list[bytes] = []
            while not (count_only or scan.done or 0 < limit <= len(found)):
                found += scan.step()
    else:
        one = store.index.get_at(key, main_of_read(store, current, revision))
        found = [] if one is None else [one]
        count = len(found)
    if count_only:
        return RangeResult([], count, current)
    kvs = store.fetch(found[:limit] if limit > 0 else found)
    return RangeResult([without_value(kv) for kv in kvs] if keys_only else kvs, count, current)


def read_key(store: Store, current: int, key: bytes, revision: int) -> bytes | None:
    """Return a key's KeyValue at a revision, or at ``current``. Raises as ``main_of_read``."""
    found = store.index.get_at(key, main_of_read(store, current, revision))
    return None if found is None else store.record(found)


def fits_one_step(store: Store, key: bytes, range_end: bytes, revision: int, limit: int) -> bool:
    """Return whether a range is sure to read few keys and bytes at a revision, or at the head if it is 0."""
    index, end = store.index, None if range_end == b"\0" else range_end
    keys = index.count_known(key, end) if revision else index.count(key, end)
    records = min(keys, limit + 1) if limit > 0 else keys
    return keys <= FETCHED_AT_ONCE and records * index.largest_bytes <= STEP_BYTES // 2


def read_small_range(
    store: Store, current: int, key: bytes, range_end: bytes, limit: int
) -> RangeResult | None:
    """Read a range at the head if it has few and small KeyValues; return None otherwise.

    This is the fast path for most ranges. It also returns None if ``current`` is not the head.
    """
    if store.head != current:
        return None
    end = None if range_end == b"\0" else range_end
    index = store.index
    if 0 < limit <= FETCHED_AT_ONCE:
        keys = index.keys(key, end, limit)
        count = len(keys) if len(keys) < limit else index.count(key, end)
    else:
        keys = index.keys(key, end, FETCHED_AT_ONCE + 1)
        count = len(keys)
        if count > FETCHED_AT_ONCE:
            return None
    kvs = fetch_batch(store, index.revisions(keys))
    return RangeResult(kvs, count, current) if len(kvs) == len(keys) else None


@final
class ReadView:
    """The store at its current revision.

    A view is valid until the next write. Used as a context manager, it is valid until the end of the block,
    and compactions wait for it. If a snapshot replaces the store, reads raise ``StoreReplacedError``.
    """

    __slots__ = ("_generation", "_held", "revision", "store")

    def __init__(self, store: Store) -> None:
        self.store = store
        self._generation: Final = store.generation
        self._held = False
        self.revision: Final = store.revision

    def __enter__(self) -> ReadView:
        self._held = True
        self.store.compactions.pin(self.revision)
        return self

    def __exit__(self, *_: object) -> None:
        self._held = False
        self.store.compactions.unpin(self.revision)

    def _check(self) -> Store:
        store = self.store
        if self.revision != store.revision:
            assert self._held, "a read view after a write"
        if self._generation != store.generation:
            raise StoreReplacedError
        return store

    @property
    def compact_revision(self) -> int:
        """Older revisions than this cannot be read."""
        return self.store.compactions.revision

    @property
    def database_bytes(self) -> int:
        return self.store.backend.size

    def get(self, key: bytes) -> bytes | None:
        store = self._check()
        if store.head == self.revision:
            return store.get(key)
        found = store.index.get_at(key, self.revision)
        return None if found is None else store.record(found)

    def read_key(self, key: bytes, revision: int) -> bytes | None:
        """Return what a range of one key finds at a revision, 0 for the view's. Raises as ``range``."""
        store = self._check()
        store.counters.ranges += 1
        if not revision and store.head == self.revision:
            return store.get(key)
        return read_key(store, self.revision, key, revision)

    def state(self, key: bytes) -> bytes | None:
        """Return a key's state in the index, None if it does not exist. The view must be ``at_head``."""
        return self._check().index.state(key)

    def unchanged_since(self, key: bytes, revision: int) -> int:
        """Return the key's last change up to a revision, or else the revision at which the history begins.

        A revision outside the history is returned as it is.
        """
        store = self._check()
        oldest = max(store.compactions.revision, 1)
        if not oldest < revision <= self.revision:
            return revision
        found = store.index.newest_before(key, after_main(revision))
        return oldest if found is None else max(main_of(found), oldest)

    @property
    def at_head(self) -> bool:
        """Whether the index represents this view, so that counting needs no scan."""
        return self.store.head == self.revision

    def shared_key(self, key: bytes) -> bytes:
        """Return an equal key. If the key exists, this is the index's object, which needs no more memory."""
        found = self.store.index.keys(key, key + b"\0", 1)
        return found[0] if found else key

    def small_range(self, key: bytes, range_end: bytes, limit: int) -> RangeResult | None:
        store = self._check()
        store.counters.ranges += 1
        return read_small_range(store, self.revision, key, range_end, limit)

    def scan(self, key: bytes, range_end: bytes, revision: int = 0, *, backwards: bool = False) -> Scan:
        store = self._check()
        store.counters.ranges += 1
        return Scan(store, self.revision, key, range_end, revision, backwards)

    def range(
        self,
        key: bytes,
        range_end: bytes = b"",
        *,
        limit: int = 0,
        revision: int = 0,
        count_only: bool = False,
        keys_only: bool = False,
    ) -> RangeResult:
        store = self._check()
        store.counters.ranges += 1
        return read_range(store, self.revision, key, range_end, limit, revision, count_only, keys_only)
