"""The blocking form of ``recipes/lock.py``. Written by ``scripts/blocking_client.py``."""

from typing import final

from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.operations import Comparison
from kvorum.client.recipes.lock import AsyncLock
from kvorum.client.results import KeyValues
from kvorum.client.threads.portal import BlockingContext


@final
@guarded
class Lock(BlockingContext[AsyncLock]):
    """A lock that one client at a time can hold.

        with client.lock("reports") as lock:
            client.txn(when=[lock.held], then=[Put("report", "...")])

    Clients get the lock in the order in which they have asked. The client renews it until ``release``. If
    the program ends without that, the lock is free after ``ttl`` seconds. Tasks and threads that share this
    object wait for each other. The lock is not reentrant: an owner that asks again waits for itself, and the
    client logs a warning.

    A process that was paused, or cut off from the members, for ``ttl`` seconds has lost the lock, and another
    client may have it. The process can continue for a moment before it notices. With members of etcd, that
    can also happen after a pause of their leader. The client logs the loss, and three things help:

    - ``held`` in a transaction makes sure that a write to the store fails if the lock is lost.
    - ``token`` grows from each owner to the next. Other systems can refuse a token smaller than the last one.
    - ``release`` and the end of the block raise ``LeaseNotFoundError`` if the lock may have been lost. If the
      block ends with an exception, that exception is raised instead.

    A ``with`` statement in Python code releases the lock wherever it is interrupted. Compiled code,
    ``ExitStack`` and other wrappers cannot promise that, and a thread may hang. ``hold_seconds`` frees the
    lock in all these cases, although not for the other users of this same object. With asyncio or gevent, a
    signal handler can also interrupt the client's event loop, so cancel the task or use ``gevent.Timeout``.

    The lock also excludes ``etcdctl lock``, the Lock service, and ``concurrency.Mutex`` of etcd's Go client.
    """

    @property
    def token(self) -> int:
        """A fencing token: a number that is larger than that of each earlier owner."""
        return self._inner.token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the lock is still the client's."""
        return self._inner.held

    @property
    def lost(self) -> bool:
        """Whether the lock may have been lost since ``acquire``. It must still be released.

        It is also true while the user may not read the lock's key, until a read finds that key again.
        """
        return self._inner.lost

    def acquire(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Acquire the lock.

        Args:
            wait_seconds: How long to wait for other owners. 0 only tries. None means the limit that ``lock``
                was given, or else no limit.

        Returns:
            Whether the client has the lock.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        return self._portal.take(self._inner.acquire(wait_seconds=wait_seconds), self._inner.release)

    def release(self) -> None:
        """Release the lock. During an outage, the client logs a warning and retries in the background.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lock, so use ``with`` in a program that survives such exceptions.

        Raises:
            LeaseNotFoundError: The lock may have been lost before. Another client may have had it.
        """
        self._portal.finish(self._inner.release())

    def contenders(self) -> KeyValues:
        """Return the key of the lock's owner, and then those of the waiting clients, in their order.

        Each has the ``value`` that its client has given to ``lock``. Its ``create_revision`` is the fencing
        token. The result is empty if the lock is free. Users of one lock object appear one at a time.
        """
        return self._portal.run(self._inner.contenders())

    def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the lock may be lost, at most for ``wait_seconds``. Return ``lost``."""
        return self._portal.run(self._inner.wait_lost(wait_seconds=wait_seconds))
