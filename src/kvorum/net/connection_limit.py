"""A limit on open connections: all ports and files of a process share its file descriptors."""

import resource
from collections.abc import Callable
from typing import Final, final

from kvorum.base import limits

_PEER_SHARES: Final = 20
"""With 1,024 descriptors a twentieth is 43, enough for six other members to connect anew."""
_LEAST_PEER_SHARE: Final = 16


def raise_descriptor_limit() -> None:
    """Raise the soft limit of open files to the hard limit, as Go's runtime does at start."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except (OSError, ValueError):
            pass  # some systems report an unlimited hard limit and refuse it


def connections_allowed() -> int:
    """Return how many connections the process may hold: its file descriptors less the reserve."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return 1 << 20
    return max(soft - limits.RESERVED_FILE_DESCRIPTORS, 16)


def _peer_share(maximum: int) -> int:
    """Return how many connections are reserved for other members."""
    return min(limits.PEER_CONNECTIONS, max(maximum // _PEER_SHARES, min(maximum // 4, _LEAST_PEER_SHARE)))


@final
class ConnectionLimit:
    """A limit on the connections of several listeners together.

    Listeners for clients leave a share free for other members, so that clients cannot cut a member off.
    """

    def __init__(self, maximum: int | None = None) -> None:
        """``maximum``: by default what the limit of open files allows."""
        self.maximum: Final = maximum or connections_allowed()
        self.for_clients: Final = self.maximum - _peer_share(self.maximum)
        """With so many connections open on all ports, only other members are admitted."""
        self.on_full: Callable[[], None] = lambda: None
        """Called when a connection has found no room."""
        self._counts: Final[list[Callable[[], int]]] = []

    def add(self, count: Callable[[], int]) -> None:
        """Include a listener; ``count`` returns the number of its connections."""
        self._counts.append(count)

    @property
    def used(self) -> int:
        """The number of open connections."""
        return sum(count() for count in self._counts)

    def has_room(self, *, for_peers: bool) -> bool:
        """Return whether one more connection may be accepted."""
        return self.used < (self.maximum if for_peers else self.for_clients)
