"""What recipes do with their leases."""

import asyncio
import logging
import math
from contextlib import suppress
from typing import Final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import EtcdError, LeaseNotFoundError
from kvorum.client.expiry import Seconds, seconds_of
from kvorum.client.lease import AsyncLease
from kvorum.client.recipes.waiting import is_outage, may_pass, now
from kvorum.client.transport.deadlines import refusal_seconds
from kvorum.errors import ERR_LEASE_NOT_FOUND
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger(__name__)


async def revoke_now(client: CoreClient, lease: AsyncLease) -> None:
    """Delete a lease and its keys, within the timeout of this client. Raises EtcdError if that fails."""
    if lease._grant is not None and not lease._inherited:
        client._session.renewals.remove(lease._grant)
        request = pb.LeaseRevokeRequest(ID=lease.id)
        with suppress(LeaseNotFoundError):
            await client.call("Lease/LeaseRevoke", request, pb.LeaseRevokeResponse, repeatable=True)


async def revoke(client: CoreClient, lease: AsyncLease, seconds: float | None = None) -> None:
    """Delete a lease and its keys. During an outage, the client retries in the background until it is closed.

    A cluster that restarts gives each lease its whole time again, so the keys would block others for that
    long. The call raises no EtcdError, because that would replace the cancellation of a task that cleans up.

    The lease must not be granted again. ``seconds`` limits the wait for the first attempt, and None leaves
    that to the client's timeout.
    """
    if lease._grant is None or lease._inherited:
        return
    renewals = client._session.renewals
    renewals.remove(lease._grant)
    if client.closed:
        return
    tried = asyncio.Event()
    renewals.spawn(_retry(client, lease, tried)).add_done_callback(lambda _: tried.set())
    if seconds != 0:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await tried.wait()


async def _retry(client: CoreClient, lease: AsyncLease, tried: asyncio.Event) -> None:
    refusals, expiry = 0, now() + lease.ttl  # a cluster that refuses still lets the lease expire
    while True:
        try:
            await revoke_now(client, lease)
        except EtcdError as error:
            pause = limits.LONGEST_CALL_RETRY_SECONDS
            if not (retries := is_outage(client, error)):
                pause, refusals = refusal_seconds(refusals), refusals + 1
                retries = may_pass(client._session, error) and now() + pause < expiry
            if not tried.is_set() and not client.closed:
                until = "a retry succeeds or it expires" if retries else "it expires"
                _LOGGER.warning(
                    "cannot revoke the lease %x; its keys stay until %s: %s", lease.id, until, error
                )
            tried.set()
            if retries:
                await asyncio.sleep(pause)
                continue
        return


def checked_hold(hold_seconds: Seconds | None) -> float | None:
    """Return the longest holding time in seconds. Raises TypeError or ValueError."""
    seconds = seconds_of(hold_seconds, "hold_seconds")
    if seconds is not None and seconds <= 0:
        raise ValueError(f"hold_seconds must be positive, or None for no limit, not {hold_seconds!r}")
    return None if seconds == math.inf else seconds


def stop_renewing(client: CoreClient, lease: AsyncLease, subject: str, seconds: float) -> None:
    """End a hold that has reached its limit.

    The lease is left to expire instead of being revoked, so that its holder can stop before another begins.
    """
    if lease._grant is not None and not lease.lost:
        client._session.renewals.remove(lease._grant)
        _LOGGER.warning("this process has lost %s: its hold_seconds of %g s have passed", subject, seconds)


def lost(cause: str = "") -> LeaseNotFoundError:
    """Return the error for a client that no longer has what its lease protected.

    The cause becomes a note, because programs may compare the message with etcd's.
    """
    error = LeaseNotFoundError(ERR_LEASE_NOT_FOUND.code, ERR_LEASE_NOT_FOUND.message)
    if cause:
        error.add_note(cause)
    return error


def lost_at_once(subject: str) -> LeaseNotFoundError:
    """Return the error for a recipe whose new leases were all unknown when it first used them."""
    return lost(
        f"Each new lease for {subject} was gone at once. The cluster may be too slow for the ttl, or the"
        " endpoints may belong to different clusters."
    )
