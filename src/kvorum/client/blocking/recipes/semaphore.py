"""The blocking form of ``recipes/semaphore.py``. Written by ``scripts/blocking_client.py``."""

from typing import final

from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.recipes.semaphore import AsyncSemaphore
from kvorum.client.threads.portal import BlockingContext


@final
@guarded
class Semaphore(BlockingContext[AsyncSemaphore]):
    """A lock that a fixed number of clients can hold at the same time.

        with client.semaphore("downloads", 5):
            ...

    Clients get a place in the order in which they have asked. All must use the same ``count``. Tasks and
    threads can share this object: each ``acquire`` takes a place of its own.

    A place is free again after ``release``, or ``ttl`` seconds after the program has ended. A process that
    was paused, or cut off from the members, for that long has lost its places, and may continue beside
    ``count`` others until it checks ``lost``. The client logs the loss. So use a semaphore to limit a load,
    and a lock to protect data.

    Each release makes all waiting clients read the list of waiters. This works well for several hundred of
    them.
    """

    @property
    def lost(self) -> bool:
        """Whether a place that was taken with this object may have been lost.

        With ``hold_seconds``, a task or thread that has a place learns only about that one.
        """
        return self._inner.lost

    def acquire(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Take a place.

        Args:
            wait_seconds: How long to wait for a free place. 0 only tries. None means the limit that
                ``semaphore`` was given, or else no limit.

        Returns:
            Whether the client has a place.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        return self._portal.take(self._inner.acquire(wait_seconds=wait_seconds), self._inner.release)

    def release(self) -> None:
        """Release a place. A lost one comes first, so that the other users of this object keep theirs.

        With ``hold_seconds``, each place has its own time, so the place that this task or thread has taken
        last comes first. Where another one releases it, give each use an object of its own.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the place, so use ``with`` in a program that survives such exceptions.
        """
        self._portal.finish(self._inner.release())
