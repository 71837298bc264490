"""The watch below ``on_change(current=True)``, which needs no history."""

from collections.abc import Sequence
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.keys import KeyRange, Keys, key_range
from kvorum.client.mistakes import check_watch
from kvorum.client.results import Event, KeyValue
from kvorum.client.watch import AsyncWatch
from kvorum.client.watching.stream import WatchStream
from kvorum.proto import rpc_pb2 as pb


async def read_all(client: CoreClient, keys: KeyRange) -> tuple[int, list[KeyValue]]:
    """Return the store's revision and the keys as of it, which are read in pages."""
    first = await client.range(keys, limit=limits.PAGE_KEYS)
    found = list(first)
    if first.more:
        async for page in client.pages(KeyRange(first[-1].key + b"\0", keys.end), revision=first.revision):
            found.extend(page)
    return first.revision, found


@final
class _CurrentKeys:
    """Reads the keys before each stream of a watch, and turns the differences into events.

    It does not refer to the watch, so that a watch that is dropped ends without the garbage collector.
    """

    def __init__(self, client: CoreClient, keys: Keys, *, previous: bool, puts: bool, deletes: bool) -> None:
        self._client: Final = client
        self._keys: Final = key_range(keys)
        self._previous, self._puts, self._deletes = previous, puts, deletes
        self._known: Final[dict[bytes, KeyValue]] = {}
        """The keys after all events so far."""
        self._read: tuple[int, list[KeyValue]] | None = None
        """The last read, until a member has confirmed the watch that follows it."""

    async def read(self) -> int:
        self._read = await read_all(self._client, self._keys)
        return self._read[0]

    def take(self, stream: WatchStream, response: pb.WatchResponse, new: Sequence[Event]) -> list[Event]:
        events = []
        if self._read is not None:
            (revision, found), self._read = self._read, None
            events = self._differences(revision, found, is_first=not stream.phase.is_confirmed)
            stream.cursor.next = revision + 1
        wanted = []
        for event in (*events, *stream.take(response, new)):
            previous = self._known.pop(event.key, None)
            if not event.deleted:
                self._known[event.key] = event.kv
            if self._deletes if event.deleted else self._puts:
                wanted.append(Event(event.kv, event.deleted, previous) if self._previous else event)
        return wanted

    def _differences(self, revision: int, found: Sequence[KeyValue], *, is_first: bool) -> list[Event]:
        gone = self._known.keys() - {kv.key for kv in found}
        if is_first and not (found or self._keys.end):
            gone = {self._keys.start}
        events = [Event(kv, False) for kv in found if kv != self._known.get(kv.key)]
        events += (Event(KeyValue(key, b"", revision, 0, 0, 0), True) for key in sorted(gone))
        return sorted(events, key=lambda event: event.revision)


def watch_for_callback(
    client: CoreClient,
    keys: Keys,
    current: bool,
    start_revision: int | None,
    previous: bool,
    puts: bool,
    deletes: bool,
) -> AsyncWatch:
    """Return the watch for these arguments of ``on_change``."""
    check_watch(keys, start_revision)
    if not current:
        return client.watch(
            keys, start_revision=start_revision, previous=previous, puts=puts, deletes=deletes
        )
    if start_revision:
        raise ValueError("current and start_revision exclude each other")
    watch = client.watch(keys, start_revision=1)  # the first read replaces this revision
    known = _CurrentKeys(client, keys, previous=previous, puts=puts, deletes=deletes)
    watch._stream.read_keys, watch._take = known.read, known.take
    return watch
