"""A limit on open connections: all ports and files of a process share its file descriptors."""

import resource
from collections.abc import Callable
from typing import Final, final

from kvorum.base import limits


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


@final
class ConnectionLimit:
    """A limit on the connections of several listeners together.

    Listeners for clients leave a share free for other members, so that clients cannot cut a member off.
    """

    def __init__(self, maximum: int | None = None) -> None:
        """``maximum``: by default what the limit of open files allows."""
        self.maximum: Final = maximum or connections_allowed()
        self._counts: Final[list[Callable[[], int]]] = []

    def add(self, count: Callable[[], int]) -> None:
        """Include a listener; ``count`` returns the number of its connections."""
        self._counts.append(count)

    def has_room(self, *, for_peers: bool) -> bool:
        """Return whether one more connection may be accepted."""
        free = self.maximum - sum(count() for count in self._counts)
        share = 0 if for_peers else min(limits.PEER_CONNECTIONS, self.maximum // 4)
        return free > share
