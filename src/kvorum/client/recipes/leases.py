"""What recipes do with their leases."""

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvorum.client.errors import DeadlineExceededError, EtcdError, LeaseNotFoundError, UnavailableError
from kvorum.errors import ERR_LEASE_NOT_FOUND

if TYPE_CHECKING:
    from kvorum.client.lease import AsyncLease

_LOGGER: Final = logging.getLogger(__name__)


async def revoke(lease: "AsyncLease") -> None:
    """Delete a lease and its keys. If that fails, they are deleted when the lease expires.

    The call raises no EtcdError, because that would replace the cancellation of a task that cleans up.
    """
    with suppress(EtcdError):
        try:
            await lease.revoke()
        except (UnavailableError, DeadlineExceededError) as error:
            _LOGGER.warning("cannot revoke the lease %x; its keys stay until it expires: %s", lease.id, error)


def lost() -> LeaseNotFoundError:
    """Return the error for a client that no longer has what its lease protected."""
    return LeaseNotFoundError(ERR_LEASE_NOT_FOUND.code, ERR_LEASE_NOT_FOUND.message)
