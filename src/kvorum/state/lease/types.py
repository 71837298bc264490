"""Types shared by lease code: IDs, TTLs, errors."""

from collections.abc import Callable
from typing import Final, NamedTuple

NO_LEASE: Final = 0


class NotPrimaryError(Exception):
    """This member is not the leader, so it does not know when leases expire."""


class TimeToLive(NamedTuple):
    """The remaining time of a lease in seconds, negative after its expiry, and the TTL that was granted."""

    remaining: int
    granted: int


def minimum_ttl(election_ticks: int, tick_ms: int) -> int:
    """Return the shortest TTL granted, in seconds: one and a half elections, so that a lease outlives one."""
    return -(-(3 * election_ticks // 2) * tick_ms // 1000)


def choose_id(generate: Callable[[], int], taken: Callable[[int], bool]) -> int:
    """Return an ID for a lease whose client gave none: positive, the low 63 bits of a generated number."""
    while True:
        lease_id = generate() & ((1 << 63) - 1)
        if lease_id != NO_LEASE and not taken(lease_id):
            return lease_id
