"""Leases that keep themselves alive."""

import asyncio
import math
from contextlib import suppress
from typing import Final, final

from kvorum.client import expiry, limits
from kvorum.client.errors import LeaseNotFoundError, cleanup_errors, error_of
from kvorum.client.expiry import Seconds, Ttl, seconds_of, ttl_seconds
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.mistakes import NOT_GRANTED
from kvorum.client.transport.renewals import Grant, clock
from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.transport.session import ClientSession

_NOT_GRANTED: Final = "the lease is not granted yet: use `with` or `grant` first"


@final
@guarded_async
class AsyncLease:
    """A lease, which the client renews until it is revoked.

        async with client.lease(10) as lease:
            await client.put("services/web", "10.0.0.1", lease=lease)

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

    def __init__(self, session: ClientSession, ttl: Ttl, timeout_seconds: float | None) -> None:
        self._session: Final = session
        self._timeout_seconds: Final = timeout_seconds
        self._wanted_ttl: Final = ttl_seconds(ttl)
        self._grant: Grant | None = None

    def __repr__(self) -> str:
        state = "not granted" if self._grant is None else f"id={self.id}, {'lost' if self.lost else 'alive'}"
        return f"<AsyncLease {state}, ttl={self.ttl}>"

    @property
    def id(self) -> int:
        """The lease's ID, or 0 before it is granted."""
        return NOT_GRANTED if self._grant is None else self._grant.id

    @property
    def ttl(self) -> int:
        """How long the lease lives without a renewal, in seconds. The members may choose a longer time."""
        return self._wanted_ttl if self._grant is None else self._grant.ttl

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired, was revoked, or will not be renewed any more."""
        return self._grant is not None and self._grant.lost

    @property
    def remaining(self) -> float:
        """The seconds for which the lease is still guaranteed to live, or 0 if it is ``lost``."""
        return 0.0 if self._grant is None or self._grant.lost else self._grant.expires_at - clock()

    @property
    def _inherited(self) -> bool:
        """Whether a parent process has granted the lease."""
        return self._grant is not None and self._grant.inherited

    def __index__(self) -> int:
        """Return the ID. Raise RuntimeError before the lease is granted: 0 would make a key permanent."""
        if self._grant is None:
            raise RuntimeError(_NOT_GRANTED)
        return self.id

    async def __aenter__(self) -> AsyncLease:
        await self.grant()
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with cleanup_errors(error):
            await self.revoke()

    async def grant(self) -> None:
        """Grant the lease, and renew it from now on. If it is already granted, this does nothing.

        Raises:
            EtcdError: The members refuse it, or none has responded in time.
        """
        await self._grant_unless_alive()

    async def _grant_unless_alive(self) -> bool:
        """Return whether this call has granted the lease."""
        if self._grant is not None and not self._grant.lost:
            return False
        for _ in range(limits.GRANTS):
            sent = clock()
            answer = await expiry.grant(self._session, self._wanted_ttl, 0, self._timeout_seconds)
            if clock() - sent < answer.TTL * 2 / 3:
                break
        else:
            raise error_of(DEADLINE_EXCEEDED, "the members take longer to grant the lease than it lives")
        if self.remaining:
            return False  # a concurrent call was faster. This second lease expires, too.
        grant = Grant(answer.ID)
        grant.renewed(sent, answer.TTL)
        self._session.renewals.add(grant)
        self._grant = grant
        return True

    async def revoke(self) -> None:
        """Revoke the lease, and delete its keys. If it has expired already, this does nothing.

        After a fork, the lease stays the parent's. In the child, it is ``lost``, and this does nothing.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lease, so use ``with`` in a program that survives such exceptions.

        Raises:
            EtcdError: No member has responded in time. The lease then expires by itself.
        """
        if self._grant is None or self._inherited:
            return
        self._session.renewals.remove(self._grant)
        request = pb.LeaseRevokeRequest(ID=self.id)
        revoking = asyncio.ensure_future(
            self._session.call(
                "Lease/LeaseRevoke", request, pb.LeaseRevokeResponse, self._timeout_seconds, repeatable=True
            )
        )
        revoking.add_done_callback(lambda task: task.cancelled() or task.exception())  # it may have no caller
        with suppress(LeaseNotFoundError):
            await asyncio.shield(revoking)  # anyio cancels also what cleans up after a cancellation

    async def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the lease is lost. Return False if it is still alive after ``wait_seconds``."""
        if self._grant is None:
            raise RuntimeError(_NOT_GRANTED)
        grant, seconds = self._grant, seconds_of(wait_seconds)
        until = math.inf if seconds is None else clock() + seconds
        while not grant.lost:
            if clock() >= until:
                return False
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, min(grant.expires_at, until) - clock())):
                    await grant.ended.wait()
        return True
