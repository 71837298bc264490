"""A limit on open connections: all ports and files of a process share its file descriptors.

A connection is *quiet* while the server only waits for its client: to send a request or the rest of one, or
to read a response. It may stay so for any time, and is closed only if descriptors or memory run short.

Other connections are *busy*, for example with a watch. If both kinds together take too much memory, the
client that takes the most loses its newest ones. So a leak harms neither other clients nor what ran before.

The connection that has been quiet for longest is closed first. To protect working clients from a flood, those
that have never sent a request go before the others, if there are many. etcd has timeouts only before the
first request: five minutes for HTTP/1.1 headers, and for the first bytes of HTTP/2 10 s with TLS, or 120 s
with ``--listen-client-http-urls``.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf
from operator import itemgetter
from typing import Any, Final, Protocol, cast, final

from kvorum.base import limits
from kvorum.telemetry.closed_connections import count_closed

_PEER_SHARES: Final = 20
"""With 1,024 descriptors a twentieth is 43, enough for six other members to connect anew."""
_LEAST_PEER_SHARE: Final = 16
_CLOSED_SHARES: Final = 64
"""One search closes this part of all connections, so that not every new connection needs a search."""
_CLOSED_AT_ONCE: Final = 256
_CROWD_SHARE: Final = 1 / 4
"""A kind of connection with this share of all is a cause of the shortage."""
_SEARCH_PAUSE_SECONDS: Final = 0.05
_MEMORY_CHECK_SECONDS: Final = 1.0
_UNCHECKED_SHARES: Final = 16
"""New connections may take this part of the limit before the memory is checked. A check frees as much."""
_STREAM_BYTES: Final = limits.CALL_BYTES + limits.STREAM_HANDLER_BYTES

SILENT_BYTES: Final = 3 * 1024
"""The memory of a connection that has no protocol yet."""
PLAIN_BYTES: Final = 12 * 1024
"""That of an idle connection, without the requests and responses that the pools count."""
TLS_BYTES: Final = 40 * 1024
"""The same with TLS."""


class QuietConnection(Protocol):
    def quiet_since(self) -> float:
        """Return the loop's time of its last progress, or infinity if it is not quiet."""

    def is_used(self) -> bool:
        """Return whether it has had a request."""

    def idle_bytes(self) -> int:
        """Return an estimate of its memory."""

    def extra_info(self, name: str) -> Any:
        """Return what its transport knows."""

    def evict(self) -> None:
        """Close it at once. It is then no longer quiet."""


class UsedConnection(QuietConnection, Protocol):
    """A connection that has had a request."""

    def activity(self) -> object:
        """Return a hashable description of its open calls, which tells the programs of one host apart."""


def _client_of(connection: UsedConnection) -> tuple[str, object]:
    """Return the client's host, and whatever else the leaked connections of one program have in common.

    Connections count as one client if they have the same host, certificate, protocol and gRPC method.
    """
    address, session = connection.extra_info("peername"), connection.extra_info("ssl_object")
    certificate = None
    if session is not None:
        with suppress(ValueError):  # the session has failed
            certificate = session.getpeercert(True) or b""
    return address[0] if isinstance(address, tuple) else "", (certificate, connection.activity())


def _size_bytes(connection: QuietConnection) -> int:
    return connection.idle_bytes() + (_STREAM_BYTES if connection.quiet_since() == inf else 0)


def _leaked_first(used: list[UsedConnection]) -> list[UsedConnection]:
    """Sort connections, given the oldest first, by the memory that their clients had by then, descending."""
    sizes: Counter[object] = Counter()
    ranks = {}
    for connection in used:
        client = _client_of(connection)
        ranks[connection] = sizes[client] = sizes[client] + _size_bytes(connection)
    return sorted(used, key=ranks.__getitem__)[::-1]


type _Quiet = list[tuple[float, QuietConnection]]


def _by_age(connections: Iterable[QuietConnection]) -> _Quiet:
    """Return the quiet connections with their times, the oldest first."""
    return sorted(
        ((since, one) for one in connections if (since := one.quiet_since()) < inf), key=itemgetter(0)
    )


def _victims(quiet: _Quiet, total: int, now: float, *, is_urgent: bool) -> list[QuietConnection]:
    """Return the quiet connections to close next, when ``total`` connections compete for room.

    The kind that causes the shortage pays for it. Otherwise, a flood of unused connections or a leak of
    watches would displace the clients that only pause between their requests. So if a quarter of all
    connections have never sent a request, those go first, after ``UNUSED_CONNECTION_SECONDS``. If less than a
    quarter are quiet, one that has sent a request is kept for ``FORGOTTEN_CONNECTION_SECONDS``.
    """
    crowd = total * _CROWD_SHARE
    unused = [(since, one) for since, one in quiet if not one.is_used()]
    if len(unused) >= crowd:
        found = [one for since, one in unused if now - since >= limits.UNUSED_CONNECTION_SECONDS]
        if found or not is_urgent:
            return found[:_CLOSED_AT_ONCE]
    return [
        one
        for since, one in quiet
        if now - since >= limits.QUIET_CONNECTION_SECONDS
        and (len(quiet) >= crowd or not one.is_used() or now - since >= limits.FORGOTTEN_CONNECTION_SECONDS)
    ][:_CLOSED_AT_ONCE]


def raise_descriptor_limit() -> None:
    """Raise the soft limit of open files to the hard limit, as Go's runtime does at start."""
    import resource  # noqa: PLC0415 - Windows lacks it

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except OSError, ValueError:
            pass  # some systems report an unlimited hard limit and refuse it


def connections_allowed() -> int:
    """Return how many connections the process may hold: its file descriptors less the reserve."""
    import resource  # noqa: PLC0415 - Windows lacks it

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

    def __init__(self, maximum: int | None = None, quiet_bytes: int = limits.QUIET_CONNECTIONS_BYTES) -> None:
        """``maximum`` defaults to what the open files allow. Quiet connections may take ``quiet_bytes``."""
        self.maximum: Final = maximum or connections_allowed()
        self.for_clients: Final = self.maximum - _peer_share(self.maximum)
        """With so many connections open on all ports, only other members are admitted."""
        self.on_full: Callable[[], None] = lambda: None
        """Called when a connection has found no room."""
        self.on_leak: Callable[[str], None] = lambda _: None
        """Called with the host whose connections take the most memory, before some are closed."""
        self.closed_quiet: Final[Counter[str]] = Counter()
        """The quiet connections that each shortage has closed. Its reader resets it."""
        self._counts: Final[list[Callable[[], int]]] = []
        self._sources: Final[list[Callable[[], Iterable[QuietConnection]]]] = []
        self._quiet_bytes: Final = quiet_bytes
        self._all_bytes: Final = quiet_bytes * limits.ALL_CONNECTIONS_FACTOR
        self._search_at = -inf
        self._memory_check: asyncio.TimerHandle | None = None
        self._unchecked = 0
        """Connections that were accepted since the last check of the memory."""

    def add(
        self, count: Callable[[], int], closable: Callable[[], Iterable[QuietConnection]] = tuple
    ) -> None:
        """Include a listener: the number of its connections, and those that may be closed while quiet."""
        self._counts.append(count)
        self._sources.append(closable)

    @property
    def used(self) -> int:
        return sum(count() for count in self._counts)

    def connections(self) -> list[QuietConnection]:
        """Return the connections of clients, without those inside the process."""
        return [one for source in self._sources for one in source() if one.idle_bytes()]

    def by_host(self) -> Counter[str]:
        addresses = (one.extra_info("peername") for one in self.connections())
        return Counter(address[0] for address in addresses if isinstance(address, tuple))

    def has_room(self, *, for_peers: bool) -> bool:
        return self.used < (self.maximum if for_peers else self.for_clients)

    def make_room(self, *, is_urgent: bool = True) -> bool:
        """Close some quiet connections, and return whether there were any. The room is free in the next turn.

        Unless it ``is_urgent``, used connections are spared while there are new ones that may stay silent.
        """
        now = asyncio.get_running_loop().time()
        if now < self._search_at:
            return False
        victims = _victims(self._quiet(), self.used, now, is_urgent=is_urgent)
        for connection in victims[: 1 + self.used // _CLOSED_SHARES]:
            count_closed("open_files")
            self.closed_quiet["open_files"] += 1
            connection.evict()
        if not victims:
            self._search_at = now + _SEARCH_PAUSE_SECONDS
        return bool(victims)

    def note_accepted(self) -> None:
        """Count a new connection. A burst is checked at once, because a second of it can fill the memory."""
        self._unchecked += 1
        is_burst = self._unchecked * TLS_BYTES > self._all_bytes // _UNCHECKED_SHARES
        if is_burst and self._memory_check is not None and self.used * TLS_BYTES > self._all_bytes:
            self._memory_check.cancel()
            self._check_memory()
        self.check_memory_soon()

    def check_memory_soon(self, seconds: float = _MEMORY_CHECK_SECONDS) -> None:
        """Schedule one check of the connections' memory, if there are enough to exceed it."""
        if self._memory_check is None and self.used * TLS_BYTES > self._quiet_bytes:
            self._memory_check = asyncio.get_running_loop().call_later(seconds, self._check_memory)

    def _check_memory(self) -> None:
        self._memory_check = None
        quiet = self._quiet()
        quiet_bytes = sum(one.idle_bytes() for _, one in quiet)
        if self._close_leaked(self._all_bytes - min(quiet_bytes, self._quiet_bytes)):
            quiet = self._quiet()
            quiet_bytes = sum(one.idle_bytes() for _, one in quiet)
        self._close_quiet(quiet, quiet_bytes - self._quiet_bytes)
        if self._unchecked:  # they may still be in their handshakes
            self._unchecked = 0
            self.check_memory_soon()

    def _close_leaked(self, room: int) -> bool:
        """Close connections if the busy ones exceed ``room``, and return whether they did.

        Quiet connections may be closed, too, because a leak of those may have taken the memory.
        """
        if self.used * (TLS_BYTES + _STREAM_BYTES) <= room:
            return False
        used = [
            cast("UsedConnection", one)
            for source in self._sources
            for one in source()
            if one.is_used() and one.idle_bytes()
        ]
        excess = sum(_size_bytes(one) for one in used if one.quiet_since() == inf) - room
        if excess <= 0:
            return False
        excess += room // _UNCHECKED_SHARES
        victims = _leaked_first(used)[:_CLOSED_AT_ONCE]
        self.on_leak(_client_of(victims[0])[0])
        for connection in victims:
            excess -= _size_bytes(connection)
            count_closed("memory")
            connection.evict()
            if excess <= 0:
                return True
        self.check_memory_soon(_SEARCH_PAUSE_SECONDS)
        return True

    def _close_quiet(self, quiet: _Quiet, excess: int) -> None:
        if excess <= 0:
            return
        victims = _victims(quiet, len(quiet), asyncio.get_running_loop().time(), is_urgent=True)
        for connection in victims:
            excess -= connection.idle_bytes()
            self.closed_quiet["memory"] += 1
            count_closed("memory")
            connection.evict()
            if excess <= 0:
                return
        self.check_memory_soon(_SEARCH_PAUSE_SECONDS if victims else _MEMORY_CHECK_SECONDS)

    def _quiet(self) -> _Quiet:
        return _by_age(one for source in self._sources for one in source())
