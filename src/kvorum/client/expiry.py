"""Keys and leases that expire, because the client does not renew them."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from datetime import timedelta
from numbers import Real
from operator import index
from typing import Final, SupportsIndex, final

from kvorum.client import limits
from kvorum.client.errors import (
    ConditionFailedError,
    EtcdError,
    LeaseNotFoundError,
    PermissionDeniedError,
    RequestTooLargeError,
    error_of,
)
from kvorum.errors import DEADLINE_EXCEEDED, ERR_EMPTY_KEY, ERR_TOO_MANY_OPS
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.transport.session import ClientSession

type Ttl = float | timedelta
"""A time to live, in seconds or as a ``timedelta``."""

type Seconds = float | timedelta
"""Any other duration, in seconds or as a ``timedelta``."""

_DAY_SECONDS: Final = 86_400
_FOREVER_SECONDS: Final = (365 * _DAY_SECONDS, 365.25 * _DAY_SECONDS, 10**8, 2**31 - 1, 2**31)
"""Programs write multiples of these for "forever", and they must still work when Unix time reaches them."""


@final
class _Duration(int):
    """The seconds of a timedelta that resemble a Unix time. Their type lets them pass later checks."""


def _resembles_unix_time(seconds: float) -> bool:
    return abs(seconds - time.time()) < 400 * _DAY_SECONDS and all(seconds % one for one in _FOREVER_SECONDS)


def seconds_of(duration: Seconds | None, name: str = "wait_seconds") -> float | None:
    """Return a duration in seconds, or None for None. The errors have the name of the argument.

    Raises:
        TypeError: It is neither a number nor a timedelta.
        ValueError: It is NaN, or a Unix time near the present.
    """
    if duration is None:
        return None
    if isinstance(duration, timedelta):
        seconds = duration.total_seconds()
        return _Duration(math.ceil(seconds)) if _resembles_unix_time(seconds) else seconds
    if not isinstance(duration, int | float | Real):
        raise TypeError(f"{name} is a number of seconds, a timedelta or None, not {type(duration).__name__}")
    if math.isnan(duration):
        raise ValueError(f"{name} is a number of seconds, a timedelta or None, not NaN")
    if _resembles_unix_time(duration) and not isinstance(duration, _Duration):
        raise ValueError(f"{name}={duration} is a Unix time, not a duration. Pass seconds, or a timedelta")
    return duration


def ttl_seconds(ttl: Ttl) -> int:
    """Return a TTL in whole seconds, rounded up so that nothing expires early.

    Raises:
        TypeError: It is neither a number nor a timedelta.
        ValueError: It is not positive and finite. The members would silently use their minimum for 0.
    """
    if isinstance(ttl, bool) or not isinstance(ttl, int | float | Real | timedelta):
        raise TypeError(f"ttl is a number of seconds or a timedelta, not {type(ttl).__name__}")
    seconds = seconds_of(ttl, "ttl") or 0
    if not 0 < seconds < math.inf:
        raise ValueError(f"ttl must be a positive, finite number of seconds, not {ttl!r}")
    return seconds if isinstance(seconds, _Duration) else math.ceil(seconds)


async def grant(
    session: ClientSession, ttl: Ttl, lease_id: SupportsIndex, timeout_seconds: float | None
) -> pb.LeaseGrantResponse:
    """Create a lease. With the ID 0, the members choose one."""
    request = pb.LeaseGrantRequest(TTL=ttl_seconds(ttl), ID=index(lease_id))
    # If a response is lost, a retry leaves a spare lease, which expires. With an ID, it would be refused.
    return await session.call(
        "Lease/LeaseGrant", request, pb.LeaseGrantResponse, timeout_seconds, repeatable=not request.ID
    )


async def put_expiring(
    session: ClientSession, request: pb.PutRequest, ttl: Ttl, timeout_seconds: float | None
) -> pb.PutResponse:
    """Put a key with a new lease. The timeout is for all calls together."""
    if request.lease or request.ignore_lease:
        raise ValueError("ttl gives the key a new lease, so it cannot be combined with lease or keep_lease")
    now = asyncio.get_running_loop().time
    started = now()

    def left() -> float | None:
        return None if timeout_seconds is None else max(0.0, started + timeout_seconds - now())

    for _ in range(limits.GRANTS):
        request.lease = (await grant(session, ttl, 0, left())).ID
        try:
            return await session.call("KV/Put", request, pb.PutResponse, left())
        except LeaseNotFoundError:
            continue  # it has expired during a pause or an outage, and nothing was written
        except EtcdError as error:
            if _is_refusal(error):
                await _revoke(session, request.lease, left())
            raise
    raise error_of(DEADLINE_EXCEEDED, "the key was not written: each lease expired before the put arrived")


async def write_expiring(
    session: ClientSession,
    ttls: Collection[int],
    write: Callable[[Mapping[int, int]], Awaitable[bool]],
    timeout_seconds: float | None,
) -> bool:
    """Call ``write`` with the ID of a new lease for each TTL. It returns whether it has written.

    The leases are revoked if it certainly has not. The timeout is for each call.
    """
    tries = limits.GRANTS if ttls else 1
    while True:
        leases: dict[int, int] = {}
        used = False
        try:
            for ttl in sorted(ttls, reverse=True):
                leases[ttl] = (await grant(session, ttl, 0, timeout_seconds)).ID
            used = True  # also after a cancellation
            used = await write(leases)
        except LeaseNotFoundError:
            used, tries = False, tries - 1
            if not tries:
                raise
        except EtcdError as error:
            used = used and not _is_refusal(error)
            raise
        else:
            return used
        finally:
            if not used:
                await asyncio.gather(*(_revoke(session, lease, timeout_seconds) for lease in leases.values()))


async def _revoke(session: ClientSession, lease_id: int, timeout_seconds: float | None) -> None:
    with suppress(EtcdError):  # then it expires
        request = pb.LeaseRevokeRequest(ID=lease_id)
        await session.call("Lease/LeaseRevoke", request, pb.LeaseRevokeResponse, timeout_seconds)


def is_oversized(error: EtcdError) -> bool:
    """Return whether a request was refused for its bytes or the number of its operations."""
    return isinstance(error, RequestTooLargeError) or error.message == ERR_TOO_MANY_OPS.message


def _is_refusal(error: EtcdError) -> bool:
    """Return whether a put was certainly not executed. Otherwise, revoking its lease might delete the key.

    NoSpaceError is no such error: etcd executes the put that exceeds the quota.
    """
    refused = isinstance(error, PermissionDeniedError | ConditionFailedError) or is_oversized(error)
    return refused or error.message == ERR_EMPTY_KEY.message
