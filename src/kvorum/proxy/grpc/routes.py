"""Spreads the calls of many clients over a few connections to one member, so that the clients take turns.

A member gives a turn to each connection, and the requests of one connection arrive in order. So on a single
connection, one client's backlog would delay all others, at etcd as well.

A client therefore borrows a connection of its own while it has calls in progress. If all are lent, it shares
one with clients that have about as many calls in progress as it has. However many clients are busy, one that
waits for each response is then behind at most one call of each other client.

The pool's own connection is always open, and decides which member is used. It stays free for priority calls:
lease renewals, and one login or probe of each client.
"""

import asyncio
from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, final

from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.proxy.limits import PROXY_LENT_CONNECTIONS

_SHARED_CALLS: Final = (1, 8, 64)
"""A client uses the first shared connection that allows the number of its calls, or else a further one."""
_RETRY_SECONDS: Final = 5.0
"""How long calls use the pool's connection after the member has refused another one."""


@final
class MemberRoute:
    """A further connection to the member of the pool's connection. It is opened when a call needs it."""

    def __init__(self, options: ConnectionOptions) -> None:
        self._options: Final = options
        self._connections: list[MemberConnection] = []
        """Only the last one gets new calls."""
        self._opening: asyncio.Task[None] | None = None
        self._retry_at = 0.0

    async def __call__(self, main: MemberConnection) -> MemberConnection:
        """Return the connection for a call, or ``main`` if the member accepts no other."""
        loop = asyncio.get_running_loop()
        while self._beside(main) is main and main.usable and self._retry_at <= loop.time():
            if self._opening is None or self._opening.done():
                self._opening = loop.create_task(self._open(main))
            await asyncio.shield(self._opening)
        return self._beside(main)

    @property
    def is_idle(self) -> bool:
        """Whether it has no calls. A transaction stays at the member even if its client has given up."""
        return not self._connections or not self._connections[-1].engine.calls

    def _beside(self, main: MemberConnection) -> MemberConnection:
        last = self._connections[-1] if self._connections else main
        return last if last.main is main and last.usable else main

    async def _open(self, main: MemberConnection) -> None:
        for former in self._connections:
            former.retire()
        self._connections = [former for former in self._connections if not former.closed]
        with suppress(OSError):
            connection = await MemberConnection.open(main.address, self._options)
            connection.main = main
            self._connections.append(connection)
        if self._beside(main) is main and main.usable:
            self._retry_at = asyncio.get_running_loop().time() + _RETRY_SECONDS

    def close(self) -> None:
        """Close the connections. Their calls end with an error."""
        if self._opening is not None:
            self._opening.cancel()
        for connection in self._connections:
            connection.close("the proxy stops")


@final
class Routes:
    """All further connections, and the clients that use them."""

    def __init__(self, options: ConnectionOptions) -> None:
        self.watches: Final = MemberRoute(options)
        self.slow_watches: Final = MemberRoute(options)
        """A member that lacks memory may close a connection with unread responses."""
        self.waits: Final = MemberRoute(options)
        """For locks and elections, which would keep a borrowed connection for hours."""
        self._streams: Final = MemberRoute(options)
        self._shared: Final = [MemberRoute(options) for _ in range(len(_SHARED_CALLS) + 1)]
        self._free: Final = [MemberRoute(options) for _ in range(PROXY_LENT_CONNECTIONS)]
        self._lent: Final[dict[Hashable, MemberRoute]] = {}
        self._calls: Final[Counter[Hashable]] = Counter()
        fixed = (self.watches, self.slow_watches, self.waits, self._streams)
        self._all: Final = (*fixed, *self._shared, *self._free)

    @contextmanager
    def of(self, connection: object, *, is_stream: bool, has_priority: bool) -> Iterator[MemberRoute | None]:
        """Return the route for a call that lasts until the block ends, or None for the pool's connection.

        A stream never shares one with the unary calls of others, which a member would hold back while the
        stream's client does not read.
        """
        if has_priority and is_stream:
            yield None
            return
        client = connection, has_priority  # a login does not even wait behind its own client's other calls
        calls = self._calls[client] = self._calls[client] + 1
        if client not in self._lent and not has_priority:
            for route in reversed(self._free):
                if route.is_idle:
                    self._free.remove(route)
                    self._lent[client] = route
                    break
        shared = self._streams if is_stream else self._shared[bisect_left(_SHARED_CALLS, calls)]
        try:
            yield None if has_priority and calls == 1 else self._lent.get(client, shared)
        finally:
            self._calls[client] -= 1
            if not self._calls[client]:
                del self._calls[client]
                if client in self._lent:
                    self._free.append(self._lent.pop(client))

    def close(self) -> None:
        for route in self._all:
            route.close()
