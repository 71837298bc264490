"""The state behind one ``Election.Observe`` stream: which leader and which values to send.

The leader's key is the oldest under the election's name. While it exists, each new value is sent. When it is
deleted, the store is read to find the next leader. If there is none, the first key that is put leads.

    UNSURE -- read, there is a leader --> FOLLOWING -- key deleted, or queue full --> UNSURE
       \\-- read, there is no leader --> VACANT -- first put --> FOLLOWING

Values wait in a queue of limited size until the client has read the earlier ones. If the queue overflows, it
is dropped and the store is read again. So a slow client misses values in between, but never the last one.
etcd promises the same. Source: etcd ``client/v3/concurrency/election.go`` (observe).
"""

from collections import deque
from collections.abc import Callable
from typing import Final, final
from weakref import WeakValueDictionary

from kvorum.base.limits import SHORT_REQUEST_BYTES
from kvorum.features.locks import limits
from kvorum.runtime.memory import Pool
from kvorum.server.key_observers import KeyObserver, KeyObservers
from kvorum.state.apply.range import key_of, mod_revision_of

UNSURE: Final = 0
VACANT: Final = 1
FOLLOWING: Final = 2


type LeaderValue = tuple[int, bytes]
"""The revision for the response's header, and the leader's serialized KeyValue."""


def _short(key: bytes) -> bytes | int:
    """Return a key, or its hash if it is long. Python calculates that once for all observers."""
    return key if len(key) <= SHORT_REQUEST_BYTES else hash(key)


@final
class _Value:
    """A serialized KeyValue, counted while it exists. So thousands of queues can be dropped in one turn."""

    __slots__ = ("__weakref__", "_kept", "kv")

    def __init__(self, kv: bytes, kept: KeptValues) -> None:
        self.kv: Final = kv
        self._kept: Final = kept
        kept.pool.used += len(kv)

    def __del__(self) -> None:
        self._kept.pool.used -= len(self.kv)


@final
class KeptValues:
    """Counts the values that all observers keep. One that they share counts once."""

    def __init__(self, pool: Pool) -> None:
        self._values: Final[WeakValueDictionary[int, _Value]] = WeakValueDictionary()
        self.pool: Final = pool

    def keep(self, kv: bytes) -> _Value:
        """Count a value as long as the result is kept."""
        return self._values.get(id(kv)) or self._values.setdefault(id(kv), _Value(kv, self))


@final
class Leadership:
    """One client's view of an election.

    ``wake`` is called when the store must be read, and when the queue gets its first value. The client's call
    then takes all values. ``key_in`` returns the key of a KeyValue that was read from the store.

    Invariant: the queued values are older than the next read of the store.
    """

    __slots__ = (
        "_changed",
        "_kept",
        "_key",
        "_key_in",
        "_max_queue_bytes",
        "_queue",
        "_queued_bytes",
        "_revision",
        "_taken",
        "_wake",
        "state",
    )

    def __init__(
        self,
        wake: Callable[[], None],
        max_queue_bytes: int,
        key_in: Callable[[bytes], bytes] = key_of,
        kept: KeptValues | None = None,
    ) -> None:
        self.state = UNSURE
        self._changed = False
        self._key: bytes | int = b""
        self._revision = 0
        """The revision of the newest value. Changes up to it are ignored."""
        self._queue: Final[deque[tuple[int, _Value]]] = deque()
        self._queued_bytes = 0
        self._kept: Final = kept or KeptValues(Pool())
        self._taken: _Value | None = None
        """The value that the call is sending."""
        self._wake: Final = wake
        self._key_in: Final = key_in
        self._max_queue_bytes: Final = max_queue_bytes

    def start_read(self) -> None:
        """Note that a read of the store begins. Changes from now on make its result obsolete."""
        assert self.state == UNSURE, "the leader is known"
        self._changed = False

    def store_read(self, revision: int, kv: bytes | None) -> None:
        """Use the result of the read, unless the election has changed since the read began."""
        assert not self._queue, "queued values are older than the store's answer and must be sent first"
        if self._changed:
            return
        if kv is None:
            self.state = VACANT
        else:
            self._follow(revision, self._key_in(kv), kv)

    def key_changed(self, key: bytes, kv: bytes | None) -> None:
        """Process a key's new value, or None if it was deleted.

        An empty ``key`` means that any key may have changed.
        """
        self._changed = True
        if not key:
            self.state = UNSURE
            self._wake()
        elif self.state == VACANT:
            if kv is not None:
                self._follow(mod_revision_of(kv), key, kv)
        elif self.state == FOLLOWING and _short(key) == self._key:
            if kv is None:
                self.state = UNSURE
                self._wake()
            elif (revision := mod_revision_of(kv)) > self._revision:
                self._push(revision, kv)

    def _follow(self, revision: int, key: bytes, kv: bytes) -> None:
        self.state = FOLLOWING
        self._key = _short(key)
        self._push(revision, kv)

    def _push(self, revision: int, kv: bytes) -> None:
        self._revision = revision
        was_empty = not self._queue
        is_full = self._queued_bytes + len(kv) > self._max_queue_bytes
        is_full = is_full or len(self._queue) >= limits.ELECTION_OBSERVER_QUEUE_VALUES
        # An observer that is too far behind loses its queue, and reads the newest value from the store. One
        # that holds nothing always gets the value, so it advances even while the pool is full.
        if (self._queue and is_full) or ((self._queue or self._taken) and self._kept.pool.is_full):
            self._queue.clear()
            self._queued_bytes = 0
            self.state = UNSURE
        else:
            self._queue.append((revision, self._kept.keep(kv)))
            self._queued_bytes += len(kv)
        if was_empty:
            self._wake()

    @property
    def queued(self) -> int:
        return len(self._queue)

    def take(self) -> LeaderValue | None:
        if not self._queue:
            self._taken = None
            return None
        revision, self._taken = self._queue.popleft()
        self._queued_bytes -= len(self._taken.kv)
        return revision, self._taken.kv

    def close(self) -> None:
        """Drop all values, because the call has ended."""
        self._queue.clear()
        self._taken = None


@final
class Subscription:
    """Passes to a ``Leadership`` only the changes that matter in its state.

    It needs all keys of the election during a read and while there is no leader, but only until the first
    change. Otherwise, the work of a transaction would be its number of keys times the number of observers.
    """

    __slots__ = ("_leadership", "_observer", "_observers", "_prefix")

    def __init__(self, observers: KeyObservers, prefix: bytes, leadership: Leadership) -> None:
        self._observers: Final = observers
        self._prefix: Final = prefix
        self._leadership: Final = leadership
        self._observer: KeyObserver | None = None

    def observe_election(self) -> None:
        self.close()
        self._observer = self._observers.observe_prefix(self._prefix, self._changed)

    def observe_leader(self, key: bytes) -> None:
        self.close()
        self._observer = self._observers.observe_key(key, self._changed)

    def close(self) -> None:
        if self._observer is not None:
            self._observers.remove(self._observer)
            self._observer = None

    def _changed(self, key: bytes, kv: bytes | None) -> None:
        leadership = self._leadership
        before = leadership.state
        leadership.key_changed(key, kv)
        if leadership.state == UNSURE:
            self.close()
        elif leadership.state != before:
            self.observe_leader(key)
