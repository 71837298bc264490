"""The blocking form of ``lease.py``. Written by ``scripts/blocking_client.py``."""

from typing import final

from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.lease import AsyncLease
from kvorum.client.threads.portal import BlockingContext


@final
@guarded
class Lease(BlockingContext[AsyncLease]):
    """A lease, which the client renews until it is revoked.

        with client.lease(10) as lease:
            client.put("services/web", "10.0.0.1", lease=lease)

    At the end of the block, the lease is revoked, and its keys are deleted. If the program ends without that,
    or is cut off from the members, they are deleted after ``ttl`` seconds. Dropping this object does not end
    the renewals, because the garbage collector must not decide when keys are deleted.

    ``lost`` is conservative: it is true as soon as ``ttl`` seconds have passed since the last successful
    renewal was *sent*. But a process that was paused may still act on a value that it read before the pause.
    To exclude that, let the transaction that writes compare a key of the lease. Do that also with members of
    etcd: a leader that was paused may confirm a renewal that the new leader never gets. ``lost`` is then late
    by up to ``ttl / 3``.

    The lease is also ``lost`` as soon as nothing will renew it: the client or its event loop was closed, or
    the task that renews was cancelled or has failed. Its keys then stay until it expires or is revoked.
    """

    @property
    def id(self) -> int:
        """The lease's ID, or 0 before it is granted."""
        return self._inner.id

    @property
    def ttl(self) -> int:
        """How long the lease lives without a renewal, in seconds. The members may choose a longer time."""
        return self._inner.ttl

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired, was revoked, or will not be renewed any more."""
        return self._inner.lost

    @property
    def remaining(self) -> float:
        """The seconds for which the lease is still guaranteed to live, or 0 if it is ``lost``."""
        return self._inner.remaining

    def __index__(self) -> int:
        """Return the ID. Raise RuntimeError before the lease is granted: 0 would make a key permanent."""
        return self._inner.__index__()

    def grant(self) -> None:
        """Grant the lease, and renew it from now on. If it is already granted, this does nothing.

        Raises:
            EtcdError: The members refuse it, or none has responded in time.
        """
        self._portal.take(self._inner._grant_unless_alive(), self._inner.revoke)

    def revoke(self) -> None:
        """Revoke the lease, and delete its keys. If it has expired already, this does nothing.

        After a fork, the lease stays the parent's. In the child, it is ``lost``, and this does nothing.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lease, so use ``with`` in a program that survives such exceptions.

        Raises:
            EtcdError: No member has responded in time. The lease then expires by itself.
        """
        self._portal.finish(self._inner.revoke())

    def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the lease is lost. Return False if it is still alive after ``wait_seconds``."""
        return self._portal.run(self._inner.wait_lost(wait_seconds=wait_seconds))
