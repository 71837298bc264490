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

from kvorum.apply.range import key_of, mod_revision_of
from kvorum.limits import ELECTION_OBSERVER_QUEUE_VALUES, SHORT_REQUEST_BYTES

UNSURE: Final = 0
VACANT: Final = 1
FOLLOWING: Final = 2

LeaderValue = tuple[int, bytes]
"""The revision for the response's header, and the leader's serialized KeyValue."""


def _short(key: bytes) -> bytes | int:
    """Return a key, or its hash if it is long. Python calculates that once for all observers."""
    return key if len(key) <= SHORT_REQUEST_BYTES else hash(key)


@final
class Leadership:
    """One client's view of an election.

    ``wake`` is called when the store must be read, and when the queue gets its first value. The client's call
    then takes all values. ``key_in`` returns the key of a KeyValue that was read from the store.

    Invariant: the queued values are older than the next read of the store.
    """

    __slots__ = (
        "_changed",
        "_key",
        "_key_in",
        "_max_queue_bytes",
        "_queue",
        "_queued_bytes",
        "_revision",
        "_wake",
        "state",
    )

    def __init__(
        self, wake: Callable[[], None], max_queue_bytes: int, key_in: Callable[[bytes], bytes] = key_of
    ) -> None:
        self.state = UNSURE
        self._changed = False
        self._key: bytes | int = b""
        self._revision = 0
        """The revision of the newest value. Changes up to it are ignored."""
        self._queue: Final[deque[LeaderValue]] = deque()
        self._queued_bytes = 0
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
        if not was_empty and (is_full or len(self._queue) >= ELECTION_OBSERVER_QUEUE_VALUES):
            self._queue.clear()
            self._queued_bytes = 0
            self.state = UNSURE
        else:
            self._queue.append((revision, kv))
            self._queued_bytes += len(kv)
        if was_empty:
            self._wake()

    @property
    def queued(self) -> int:
        """The number of queued values."""
        return len(self._queue)

    def take(self) -> LeaderValue | None:
        """Return the next value to send, or None if the queue is empty."""
        if not self._queue:
            return None
        led = self._queue.popleft()
        self._queued_bytes -= len(led[1])
        return led
