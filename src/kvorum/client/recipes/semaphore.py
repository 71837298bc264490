"""A semaphore for the processes of a cluster."""

from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import WaitTimeoutError
from kvorum.client.expiry import Seconds, Ttl, seconds_of
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text
from kvorum.client.recipes.leases import checked_hold
from kvorum.client.recipes.line import Place
from kvorum.client.recipes.misuse import caller, is_caller, warn_if_unused
from kvorum.client.recipes.waiting import Wait, shown
from kvorum.client.threads import forks
from kvorum.errors import DEADLINE_EXCEEDED


@final
@guarded_async
class AsyncSemaphore:
    """A lock that a fixed number of clients can hold at the same time.

        async with client.semaphore("downloads", 5):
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

    def __init__(
        self,
        client: CoreClient,
        name: Text,
        count: int,
        ttl: Ttl,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> None:
        self._client: Final = client
        self._name: Final = name
        self._count: Final = count
        self._ttl: Final = ttl
        self._wait_seconds: Final = seconds_of(wait_seconds)
        self._hold_seconds: Final = checked_hold(hold_seconds)
        self._places: Final[dict[Place, object]] = {}
        """The places, the oldest first, each with the task or thread that has taken it."""
        self._has_worked = False
        self._inherited = 0
        """How many places a parent process had when it forked."""
        forks.register(self)
        self._unused: Final = warn_if_unused(
            client, "the semaphore %s was never acquired: use `with` or `acquire`", shown(name)
        )

    def __repr__(self) -> str:
        lost = ", lost" if self.lost else ""
        return f"<AsyncSemaphore {shown(self._name)}, has {len(self._places)} of {self._count} places{lost}>"

    @property
    def lost(self) -> bool:
        """Whether a place that was taken with this object may have been lost.

        With ``hold_seconds``, a task or thread that has a place learns only about that one.
        """
        places = self._callers_place() or tuple(self._places)
        return any(place.lost for place in places) if places else self._inherited > 0

    async def __aenter__(self) -> AsyncSemaphore:
        if not await self.acquire():
            text = f"the semaphore {shown(self._name)} had no free place within {self._wait_seconds} s"
            raise WaitTimeoutError(DEADLINE_EXCEEDED, text)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.release()

    async def acquire(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Take a place.

        Args:
            wait_seconds: How long to wait for a free place. 0 only tries. None means the limit that
                ``semaphore`` was given, or else no limit.

        Returns:
            Whether the client has a place.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        self._unused.cancel()
        place = Place(self._client, self._name, self._ttl, turns=self._count, kind="semaphore")
        seconds = self._wait_seconds if wait_seconds is None else wait_seconds
        taken = await place.take(Wait(self._client, place.subject, seconds, has_worked=self._has_worked))
        self._has_worked = True
        if taken:
            place.guard(limits.UNWATCHED_SECONDS, self._hold_seconds)
            self._places[place] = caller()
        return taken

    async def release(self) -> None:
        """Release a place. A lost one comes first, so that the other users of this object keep theirs.

        With ``hold_seconds``, each place has its own time, so the place that this task or thread has taken
        last comes first. Where another one releases it, give each use an object of its own.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the place, so use ``with`` in a program that survives such exceptions.
        """
        if not self._places and self._inherited:
            self._inherited -= 1  # the place stays the parent's
            return
        if not self._places:
            raise RuntimeError("no place is taken")
        places = self._callers_place() or tuple(self._places)
        place = next((place for place in places if place.lost), places[0])
        del self._places[place]
        await place.leave()

    def _callers_place(self) -> tuple[Place, ...]:
        """Return the place that the caller has taken last, if places differ in how long they may be held."""
        if self._hold_seconds is None:
            return ()
        return tuple(place for place, owner in self._places.copy().items() if is_caller(owner))[-1:]

    def _after_fork(self) -> None:
        forks.keep(*self._places)
        self._inherited += len(self._places)
        self._places.clear()
