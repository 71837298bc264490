"""A mapping that follows the keys under a prefix."""

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.expiry import Seconds, seconds_of
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.keys import Text
from kvorum.client.recipes.mirror import Mirror
from kvorum.client.recipes.waiting import Wait, now
from kvorum.runtime.backoff import backoff


@final
@guarded_async
class AsyncCached[T](Mapping[str, T]):
    """The keys under a prefix, as a mapping in memory that follows the store.

        async with client.cached("config/", json.loads) as config:
            async for _ in config.changes():
                set_timeout(config["timeout"])

    The names are the keys without the prefix. Reading costs no call to the members.

    The mapping shows the store as it was at one revision. It contains each transaction completely or not at
    all. It never returns to an older revision, unless the cluster is restored from a backup. Usually it is
    some milliseconds behind. While the members cannot be reached or refuse it, it keeps its values, is
    ``stale``, and the client logs a warning. It is also out of date for a moment after the process was
    paused. Use ``wait`` to catch up. All readers share the decoded values, so do not change them.

    After each interruption, the mapping reads all its keys again, so it also follows a restored cluster.
    ``wait`` waits for that.

    In a program with threads, the mapping can change between two reads. So use ``copy``, ``items`` or
    ``values`` to read several keys, and not ``dict(config)``.

    The errors below are raised when the mapping is read.

    Raises:
        ValueError: ``decode`` has refused this value. The others can still be read.
        RuntimeError: The mapping is not open yet, or is closed.
        EtcdError: The client was closed, or the background task has failed. If that task was only cancelled,
            as at a shutdown, the mapping keeps its values and is ``stale``, and only waiting for a change
            raises this error.
    """

    def __init__(
        self, client: CoreClient, start: Text, decode: Callable[[bytes], T], wait_seconds: Seconds | None
    ) -> None:
        self._client: Final = client
        self._mirror: Final = Mirror(client, start, decode)
        self._wait_seconds: Final = seconds_of(wait_seconds)
        self._finalizer: Finalizer | None = None
        """Ends the task of an open mapping that the program has dropped."""

    def __repr__(self) -> str:
        return f"<AsyncCached {self._mirror.describe()}>"

    @property
    def stale(self) -> bool:
        """Whether the mapping may be out of date, because nothing brings the changes to it now.

        That is so while its watch has no member or its event loop does not run, and after the mapping or the
        client was closed or the background task has ended. The client notices a member that hangs after 15 s.
        """
        return self._mirror.stale

    @property
    def revision(self) -> int:
        """The revision that the mapping shows."""
        return self._mirror.revision

    async def __aenter__(self) -> AsyncCached[T]:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __getitem__(self, name: str) -> T:
        return self._mirror.read(lambda entries: entries[name]).value(name)

    def __contains__(self, name: object) -> bool:
        return self._mirror.read(lambda entries: name in entries)

    def __iter__(self) -> Iterator[str]:
        return iter(self._mirror.read(tuple))

    def __len__(self) -> int:
        return self._mirror.read(len)

    async def open(self) -> AsyncCached[T]:
        """Read the keys, follow them until ``close``, and return this mapping, without a ``with`` block.

            config = await client.cached("config/").open()

        A mapping to which the program no longer refers is closed.

        Raises:
            EtcdError: The user may not read the keys, or no member responds at the end of ``wait_seconds``.
        """
        wait = Wait(self._client, self._mirror.subject, self._wait_seconds)
        await wait.outlast(self._mirror.start)
        self._finalizer = self._finalizer or Finalizer(self._mirror.abandon)
        return self

    def copy(self) -> dict[str, T]:
        """Return all names and values, as of one revision."""
        return {name: entry.value(name) for name, entry in self._mirror.read(dict.copy).items()}

    def items(self) -> ItemsView[str, T]:
        """Return all names and values, as of one revision."""
        return self.copy().items()

    def values(self) -> ValuesView[T]:
        """Return all values, as of one revision."""
        return self.copy().values()

    def changes(self) -> AsyncChanges:
        """Return an iterator that returns at once, and then after each change of the mapping."""
        return AsyncChanges(self._mirror, self)

    async def wait(self, revision: int | None = 0, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the mapping shows a revision or a later one.

        Args:
            revision: The revision, such as that of a put. 0 is the present one: then the mapping shows all
                writes that had ended before this call.
            wait_seconds: The longest time to wait. None means no limit.

        If the keys have not changed since an older revision, only the members can confirm that, for which
        they examine all keys of the mapping.

        Returns:
            Whether the mapping shows the revision. False if it is closed, or is still behind at the end of
            ``wait_seconds`` although the cluster responds.

        Raises:
            EtcdError: An outage or a refusal lasts until the end of ``wait_seconds``.
        """
        if revision is not None and revision < 0:
            raise ValueError(f"{revision!r} is no revision. Use wait(written.revision), or wait()")
        mirror = self._mirror
        wait = Wait(self._client, mirror.subject, wait_seconds, has_worked=mirror.changes > 0)
        await mirror.resume()
        revision = revision or await wait.outlast(mirror.check)
        checks = 0
        is_over = False
        while mirror.revision < revision or mirror.in_doubt:
            if mirror.closed or is_over:
                return False
            pause = backoff(checks, limits.CHECK_SECONDS, limits.LONGEST_CHECK_SECONDS)
            if not await mirror.wait_news(min(wait.until, now() + pause)):
                await wait.outlast(mirror.check)
                checks += 1
                is_over = wait.is_over  # only after a response, so that False never hides an outage
        return True

    def close(self) -> None:
        """Stop following the store. The mapping cannot be read afterwards."""
        self._mirror.close()
        if self._finalizer is not None:
            self._finalizer.cancel()
        self._finalizer = None


@final
class AsyncChanges:
    """The changes of a mapping that follows the store, as an asynchronous iterator of revisions.

    It returns at once, and then whenever the mapping has changed. Changes that come quickly are returned as
    one. It ends when the mapping is closed.
    """

    def __init__(self, mirror: Mirror[Any], owner: object = None) -> None:
        self._owner: Final = owner
        """The mapping, which would be closed if nothing referred to it."""
        self._mirror: Final = mirror
        self._seen = -1

    def __repr__(self) -> str:
        return f"<AsyncChanges {self._mirror.describe()}>"

    def __aiter__(self) -> AsyncChanges:
        return self

    async def __anext__(self) -> int:
        mirror = self._mirror
        await mirror.resume()
        while mirror.changes == self._seen or mirror.closed:
            if mirror.closed:
                raise StopAsyncIteration
            await mirror.wait_news()
        self._seen = mirror.changes
        return mirror.changed_at

    def _unread(self, _: object) -> None:
        """Return the change once more, because the reader was interrupted."""
        self._seen = -1
