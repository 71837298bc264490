"""Watchers, and groups that find the watchers of a key.

Watchers of the same key, or of the same range, are its subscribers: a plain list. An event is matched with
these lists, and all watchers of a list receive the same events. Each watcher stores its index in its list. To
remove a watcher, the last watcher of the list is moved to that index.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final, final

from kvorum.base.limits import SHORT_REQUEST_BYTES
from kvorum.proto.wire import varint
from kvorum.state.watch.ranges import RangeIndex

if TYPE_CHECKING:
    from kvorum.state.watch.stream import WatchStream

PREV_KV: Final = 1
NO_PUT: Final = 2
NO_DELETE: Final = 4
VARIANTS: Final = 8
"""A watcher's variant is the sum of the options above: which events it receives, and in which form."""


def long_size(key: bytes, end: bytes) -> int:
    """Return the size of a watch's key and range end, or 0 if they are short."""
    size = len(key) + len(end)
    return size if size > SHORT_REQUEST_BYTES else 0


def encode_id(watch_id: int) -> bytes:
    return b"\x10" + varint(watch_id) if watch_id else b""


@final
class Watcher:
    """One watch of a stream.

    ``group`` is the hub's synced group, or the cohort with which the watcher catches up. It is None if the
    watcher is blocked because its stream's queue is full (``stream.blocked``), or has ended.

    ``next_revision`` is the first revision that a synced watcher wants, and the first that a blocked one
    missed.
    """

    __slots__ = (
        "end",
        "ended",
        "fragment",
        "group",
        "id",
        "id_field",
        "key",
        "long_key",
        "next_revision",
        "place",
        "plain",
        "progress",
        "quiet",
        "served_at",
        "single",
        "start_revision",
        "stream",
        "variant",
    )

    def __init__(
        self,
        stream: WatchStream,
        watch_id: int,
        key: bytes,
        end: bytes | None,
        *,
        single: bool,
        variant: int,
        fragment: bool,
        progress: bool,
        start_revision: int,
        next_revision: int,
    ) -> None:
        self.stream: Final = stream
        self.id: Final = watch_id
        self.id_field: Final = encode_id(watch_id)
        """``WatchResponse.watch_id``, encoded."""
        self.key: Final = key
        self.end: Final = end
        """The end of the range, None for no upper bound; unused if ``single``."""
        self.long_key: Final = long_size(key, end or b"")
        self.single: Final = single
        self.variant: Final = variant
        self.fragment: Final = fragment
        self.progress: Final = progress
        self.plain: Final = not (fragment or progress)
        """Whether responses need no fragments and no progress tracking."""
        self.start_revision: Final = start_revision
        """The revision that the client requested, 0 for none."""
        self.next_revision = next_revision
        self.quiet = True
        """Whether there were no events since the last progress tick (maintained only if ``progress``)."""
        self.served_at = next_revision - 1
        """The hub's revision when it last got events (maintained only if ``progress``)."""
        self.ended = False
        """Whether its history was compacted. As in etcd, the ID stays in use until the client cancels it."""
        self.group: WatcherGroup | None = None
        self.place = 0


@final
class WatcherGroup:
    """Watchers by key and by range.

    Invariants: no subscriber list is empty; a watcher's ``place`` is its index in its
    list, and its ``group`` is this group; ``size`` is the number of watchers.
    """

    __slots__ = ("_keys", "_ranges", "sent_revision", "size")

    def __init__(self) -> None:
        self._keys: dict[bytes, list[Watcher]] = {}
        self._ranges: RangeIndex[list[Watcher]] = RangeIndex()
        self.size = 0
        self.sent_revision = 0
        """If these were the synced watchers: the last revision that they received as such."""

    def add(self, watcher: Watcher) -> None:
        """Add a watcher that is in no group."""
        assert watcher.group is None, "a watcher is in one group"
        subscribers = (
            self._keys.get(watcher.key) if watcher.single else self._ranges.get(watcher.key, watcher.end)
        )
        if subscribers is not None:
            watcher.place = len(subscribers)
            subscribers.append(watcher)
        else:
            watcher.place = 0
            if watcher.single:
                self._keys[watcher.key] = [watcher]
            else:
                self._ranges.add(watcher.key, watcher.end, [watcher])
        watcher.group = self
        self.size += 1

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher of this group."""
        assert watcher.group is self, "not in this group"
        subscribers = (
            self._keys.get(watcher.key) if watcher.single else self._ranges.get(watcher.key, watcher.end)
        )
        assert subscribers is not None, "a watcher of a group is in a list"
        last = subscribers.pop()
        if last is not watcher:
            subscribers[watcher.place] = last
            last.place = watcher.place
        elif not subscribers:
            if watcher.single:
                del self._keys[watcher.key]
            else:
                self._ranges.remove(watcher.key, watcher.end)
        watcher.group = None
        self.size -= 1

    def count_within(self, changes: Sequence[tuple[int, bytes, bytes]], most: int) -> int:
        """Return how many of the changes match at most ``most`` subscriber lists in total."""
        if len(changes) * (1 + self._ranges.most_matches) <= most:
            return len(changes)
        matches = 0
        for number, (_, key, _) in enumerate(changes):
            matches += len(self.match_some(key, most + 1))
            if matches > most:
                return number
        return len(changes)

    def match(self, key: bytes) -> list[list[Watcher]]:
        """Return the subscriber lists that match the key; they are the group's own lists, not copies."""
        subscribers = self._keys.get(key)
        found = [subscribers] if subscribers is not None else []
        if len(self._ranges):
            self._ranges.stab(key, found)
        return found

    def match_some(self, key: bytes, enough: int) -> list[list[Watcher]]:
        """Return what ``match`` does, but stop the search after ``enough`` lists."""
        if self.size > enough and self._ranges.most_matches > enough:
            return [*islice(self.match_lazily(key, enough), enough)]
        return self.match(key)

    def match_lazily(self, key: bytes, at_once: int) -> Iterator[list[Watcher]]:
        """Yield what ``match`` returns, searching for ``at_once`` lists at a time. The group may change."""
        if key in self._keys:
            yield self._keys[key]
        yield from self._ranges.stab_lazily(key, at_once)

    def take(self, limit: int) -> list[Watcher]:
        """Remove and return up to ``limit`` watchers, in any order."""
        taken: list[Watcher] = []
        while self._keys and len(taken) < limit:
            key, subscribers = self._keys.popitem()
            rest = len(subscribers) - (limit - len(taken))
            if rest > 0:
                self._keys[key] = subscribers[:rest]
                subscribers = subscribers[rest:]
            taken += subscribers
        while len(self._ranges) and len(taken) < limit:
            start, end, subscribers = self._ranges.pop()
            rest = len(subscribers) - (limit - len(taken))
            if rest > 0:
                self._ranges.add(start, end, subscribers[:rest])
                subscribers = subscribers[rest:]
            taken += subscribers
        for watcher in taken:
            watcher.group = None
        self.size -= len(taken)
        return taken

    def subscriber_lists(self) -> list[list[Watcher]]:
        """Return all subscriber lists, in any order."""
        return [*self._keys.values(), *self._ranges.values()]
