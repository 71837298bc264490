"""The watch below ``on_change(current=True)``, which needs no history."""

from collections.abc import Sequence
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import CompactedError, EtcdError, FutureRevisionError, error_of
from kvorum.client.keys import KeyRange, Keys
from kvorum.client.mistakes import check_watch
from kvorum.client.results import Event, KeyValue
from kvorum.client.transport.calls import ClientStream
from kvorum.client.watch import AsyncWatch
from kvorum.errors import UNAVAILABLE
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
class CurrentWatch(AsyncWatch):  # type: ignore[misc]  # it is final for users
    """A watch that reads its keys before each stream, and returns the differences as events."""

    def __init__(self, client: CoreClient, keys: Keys, *, previous: bool, puts: bool, deletes: bool) -> None:
        super().__init__(
            client._session, keys, 1, previous=False, puts=True, deletes=True, max_bytes=0,
            timeout_seconds=client._timeout,
        )  # fmt: skip
        self._client: Final = client
        self._previous, self._puts, self._deletes = previous, puts, deletes
        self._known: Final[dict[bytes, KeyValue]] = {}
        """The keys after all events so far."""
        self._read: tuple[int, list[KeyValue]] | None = None
        """The last read, until a member has confirmed the watch that follows it."""

    async def _first_revision(self) -> int:
        self._read = await read_all(self._client, KeyRange(self._create.key, self._create.range_end))
        return self._read[0] + 1

    async def _recover(self, error: EtcdError, call: ClientStream | None) -> None:
        if isinstance(error, CompactedError | FutureRevisionError):
            if not self._phase.has_begun:
                return
            error, call = error_of(UNAVAILABLE, error.message), None
        await super()._recover(error, call)

    def _take(self, response: pb.WatchResponse, converted: Sequence[Event]) -> Sequence[Event]:
        events = []
        if self._read is not None:
            (revision, found), self._read = self._read, None
            events = self._differences(revision, found)
            self._cursor.move_to(revision + 1)
        wanted = []
        for event in (*events, *super()._take(response, converted)):
            previous = self._known.pop(event.key, None)
            if not event.deleted:
                self._known[event.key] = event.kv
            if self._deletes if event.deleted else self._puts:
                wanted.append(Event(event.kv, event.deleted, previous) if self._previous else event)
        return wanted

    def _differences(self, revision: int, found: Sequence[KeyValue]) -> list[Event]:
        gone = self._known.keys() - {kv.key for kv in found}
        if not (found or self._phase.has_begun or self._create.range_end):
            gone = {self._create.key}
        events = [Event(kv, False) for kv in found if kv != self._known.get(kv.key)]
        events += (Event(KeyValue(key, b"", revision, 0, 0, 0), True) for key in sorted(gone))
        return sorted(events, key=lambda event: event.revision)


def watch_for_callback(
    client: CoreClient,
    keys: Keys,
    current: bool,
    start_revision: int,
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
    return CurrentWatch(client, keys, previous=previous, puts=puts, deletes=deletes)
