"""A lock for the processes of a cluster."""

import asyncio
import weakref
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import WaitTimeoutError, cleanup_errors
from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text, encode
from kvorum.client.operations import Comparison
from kvorum.client.recipes.leases import checked_hold, lost
from kvorum.client.recipes.line import Place, keys_of, read_line
from kvorum.client.recipes.misuse import caller, log_once, warn_if_unused
from kvorum.client.recipes.waiting import Wait, checked_wait, shown
from kvorum.client.results import KeyValues, key_values
from kvorum.client.threads import forks
from kvorum.errors import DEADLINE_EXCEEDED

_OWNED: Final[weakref.WeakValueDictionary[tuple[int, bytes], AsyncLock]] = weakref.WeakValueDictionary()
"""The locks that this process has, by the identity of the client's session and the name."""


@final
@guarded_async
class AsyncLock:
    """A lock that one client at a time can hold.

        async with client.lock("reports") as lock:
            await client.txn(when=[lock.held], then=[Put("report", "...")])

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

    def __init__(
        self,
        client: CoreClient,
        name: Text,
        ttl: Ttl,
        value: Text = "",
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> None:
        self._client: Final = client
        self._name: Final = name
        self._ttl: Final = ttl
        self._value: Final = encode(value)
        self._wait_seconds: Final = checked_wait(wait_seconds)
        self._hold_seconds: Final = checked_hold(hold_seconds)
        self._sharing = asyncio.Lock()
        """Makes the users of this object wait for each other, so that ``_place`` belongs to one of them."""
        self._place: Place | None = None
        self._has_worked = False
        self._inherited = False
        """Whether a parent process held the lock when it forked."""
        self._owner: object = None
        """The task or thread that has acquired the lock."""
        self._unused: Final = warn_if_unused(
            client, "the lock %s was never acquired: use `with` or `acquire`", shown(name)
        )
        forks.register(self)

    def __repr__(self) -> str:
        place = self._place
        state = "not acquired" if place is None else "lost" if place.lost else f"held, token {place.token}"
        return f"<AsyncLock {shown(self._name)}, {state}>"

    @property
    def token(self) -> int:
        """A fencing token: a number that is larger than that of each earlier owner."""
        return self._owned().token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the lock is still the client's."""
        return self._owned().held

    @property
    def lost(self) -> bool:
        """Whether the lock may have been lost since ``acquire``. It must still be released.

        It is also true while the user may not read the lock's key, until a read finds that key again.
        """
        return self._inherited if self._place is None else self._place.lost

    async def __aenter__(self) -> AsyncLock:
        if not await self.acquire():
            text = f"the lock {shown(self._name)} was not free within {self._wait_seconds} s"
            raise WaitTimeoutError(DEADLINE_EXCEEDED, text)
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with cleanup_errors(error):
            await self.release()

    async def acquire(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Acquire the lock.

        Args:
            wait_seconds: How long to wait for other owners. 0 only tries. None means the limit that ``lock``
                was given, or else no limit.

        Returns:
            Whether the client has the lock.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        self._unused.cancel()
        seconds = self._wait_seconds if wait_seconds is None else checked_wait(wait_seconds)
        place = Place(self._client, self._name, self._ttl)
        wait = Wait(self._client, place.subject, seconds, has_worked=self._has_worked)
        name = self._owned_name
        if seconds is None and (owned := _OWNED.get(name)) is not None and owned._owner is caller():
            text = "a task or thread that has %s asks for it again; the lock is not reentrant, so it waits"
            log_once(self._client, text, place.subject)
        try:
            async with asyncio.timeout(seconds):
                await self._sharing.acquire()
        except TimeoutError:
            if self._place is None:  # the other user of this object may be waiting for an outage to end
                await wait.outlast(lambda client: client.count(keys_of(self._name)))
            return False
        try:
            if await place.take(wait, self._value):
                self._place, self._owner, _OWNED[name] = place, caller(), self
                place.guard(limits.UNWATCHED_SECONDS, self._hold_seconds)
        finally:
            self._has_worked = wait.has_worked
            if self._place is None:
                self._sharing.release()
        return self._place is not None

    async def release(self) -> None:
        """Release the lock. During an outage, the client logs a warning and retries in the background.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lock, so use ``with`` in a program that survives such exceptions.

        Raises:
            LeaseNotFoundError: The lock may have been lost before. Another client may have had it.
        """
        if self._place is None and self._inherited:
            self._inherited = False  # the lock stays the parent's
            return
        place, self._place, self._owner = self._owned(), None, None
        if _OWNED.get(self._owned_name) is self:
            del _OWNED[self._owned_name]
        try:
            is_lost = await place.leave_checked()
        finally:
            self._sharing.release()
        if is_lost:
            raise lost(
                f"Another client may have had {place.subject}: its key was deleted, its lease was revoked or"
                " not renewed in time, or its hold_seconds have passed."
            )

    async def contenders(self) -> KeyValues:
        """Return the key of the lock's owner, and then those of the waiting clients, in their order.

        Each has the ``value`` that its client has given to ``lock``. Its ``create_revision`` is the fencing
        token. The result is empty if the lock is free. Users of one lock object appear one at a time.
        """
        self._unused.cancel()
        return key_values(await read_line(self._client, self._name))

    async def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the lock may be lost, at most for ``wait_seconds``. Return ``lost``."""
        return self.lost or await self._owned().wait_lost(wait_seconds)

    def _after_fork(self) -> None:
        forks.keep(self._sharing, self._place)
        self._inherited = self._inherited or self._place is not None
        self._sharing, self._place, self._owner = asyncio.Lock(), None, None

    @property
    def _owned_name(self) -> tuple[int, bytes]:
        return id(self._client._session), encode(self._name)

    def _owned(self) -> Place:
        if self._place is None:
            raise forks.parents("the lock") if self._inherited else RuntimeError("the lock is not acquired")
        return self._place
