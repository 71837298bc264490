"""The blocking form of ``recipes/cached.py``. Written by ``scripts/blocking_client.py``."""

from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from typing import final

from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.recipes.cached import AsyncCached, AsyncChanges
from kvorum.client.threads.portal import Blocking, BlockingContext


@final
@guarded
class Cached[T](BlockingContext[AsyncCached[T]], Mapping[str, T]):
    """The keys under a prefix, as a mapping in memory that follows the store.

        with client.cached("config/", json.loads) as config:
            for _ in config.changes():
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

    @property
    def stale(self) -> bool:
        """Whether the mapping may be out of date, because nothing brings the changes to it now.

        That is so while its watch has no member or its event loop does not run, and after the mapping or the
        client was closed or the background task has ended. The client notices a member that hangs after 15 s.
        """
        return self._inner.stale

    @property
    def revision(self) -> int:
        """The revision that the mapping shows."""
        return self._inner.revision

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with suppress(EtcdError):  # the client is closed already
            self._portal.leave(self._inner, error)

    def __getitem__(self, name: str) -> T:
        return self._inner.__getitem__(name)

    def __contains__(self, name: object) -> bool:
        return self._inner.__contains__(name)

    def __iter__(self) -> Iterator[str]:
        return self._inner.__iter__()

    def __len__(self) -> int:
        return self._inner.__len__()

    def open(self) -> Cached[T]:
        """Read the keys, follow them until ``close``, and return this mapping, without a ``with`` block.

            config = client.cached("config/").open()

        A mapping to which the program no longer refers is closed.

        Raises:
            EtcdError: The user may not read the keys, or no member responds at the end of ``wait_seconds``.
        """
        self._portal.enter(self._inner)
        return self

    def copy(self) -> dict[str, T]:
        """Return all names and values, as of one revision."""
        return self._inner.copy()

    def items(self) -> ItemsView[str, T]:
        """Return all names and values, as of one revision."""
        return self._inner.items()

    def values(self) -> ValuesView[T]:
        """Return all values, as of one revision."""
        return self._inner.values()

    def changes(self) -> Changes:
        """Return an iterator that returns at once, and then after each change of the mapping."""
        return Changes.wrap(self._portal, self._inner.changes())

    def wait(self, revision: int | None = 0, *, wait_seconds: Seconds | None = None) -> bool:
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
        return self._portal.run(self._inner.wait(revision, wait_seconds=wait_seconds))

    def close(self) -> None:
        """Stop following the store. The mapping cannot be read afterwards."""
        with suppress(EtcdError):  # the client is closed already
            self._portal.call(lambda: self._inner.close())


@final
class Changes(Blocking[AsyncChanges]):
    """The changes of a mapping that follows the store, as an iterator of revisions.

    It returns at once, and then whenever the mapping has changed. Changes that come quickly are returned as
    one. It ends when the mapping is closed.
    """

    def __iter__(self) -> Changes:
        return self

    def __next__(self) -> int:
        return self._portal.next(self._inner.__anext__(), self._inner._unread)
