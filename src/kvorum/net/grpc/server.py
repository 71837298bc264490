"""The gRPC server, and the names that other packages import from this one.

A :class:`GrpcServer` has a method table and connections. A connection is a ``GrpcProtocol``
(``protocol.py``). It can also take over the transport of another protocol.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final, final

from kvorum.base import limits
from kvorum.net.grpc.call_counters import BIDI_STREAM, UNARY, RpcCounters
from kvorum.net.grpc.connection import CallConnection, StreamHandler, UnaryHandler
from kvorum.net.grpc.methods import GrpcOptions, MethodTable
from kvorum.net.grpc.protocol import GrpcProtocol
from kvorum.net.grpc.read_ahead import ReadAhead
from kvorum.net.grpc.windows import RequestWindows
from kvorum.net.sockets import wait_or_abort
from kvorum.runtime.memory import MemoryBudget

_SEARCH_PAUSE_SECONDS: Final = 1.0

type AllowsOrigin = Callable[[str, str, CallConnection], bool]
"""Returns whether a call with this ``origin`` and ``:authority`` on a connection may be answered."""


@final
class GrpcServer:
    """The method table, and all connections that use it.

    Calling the server (or ``protocol``) returns a protocol object: ``loop.create_server(server, host,
    port)``.
    """

    def __init__(
        self,
        options: GrpcOptions | None = None,
        logger: logging.Logger | None = None,
        *,
        alike: GrpcServer | None = None,
        allows_origin: AllowsOrigin | None = None,
        memory: MemoryBudget | None = None,
    ) -> None:
        """Create a server.

        Args:
            options: timeouts and sizes, from flags.
            logger: for failed handlers; by default ``kvorum.net``.
            alike: another server whose methods this one serves as well. The connections are separate.
            allows_origin: decides on calls with the field ``origin``, which browsers send.
            memory: has the pools for requests, responses and calls.
        """
        self.allows_origin: Final = allows_origin
        self.options: Final = options if options is not None else GrpcOptions()
        self.logger: Final = logger if logger is not None else logging.getLogger("kvorum.net")
        self.call_counters: Final[RpcCounters] = RpcCounters() if alike is None else alike.call_counters
        self.connections: Final[dict[GrpcProtocol, None]] = {}
        self.methods: Final[MethodTable] = MethodTable(self.call_counters) if alike is None else alike.methods
        self.memory: Final[MemoryBudget] = alike.memory if alike else memory or MemoryBudget()
        self.windows: Final[RequestWindows] = (
            alike.windows if alike else RequestWindows(self.memory.grpc_requests)
        )
        self.read_ahead: Final = ReadAhead(self.memory)
        self.loopbacks = 0
        """The connections of the JSON gateway, which are inside this process."""
        self.lost_calls = 0
        """The calls of lost connections that are not cancelled yet."""
        self._stopping = False
        self._search_at = 0.0
        self._all_closed: Final = asyncio.Event()

    def unary(self, path: str, handler: UnaryHandler) -> None:
        self.methods.add(path, handler, None, UNARY)

    def stream(self, path: str, handler: StreamHandler, kind: str = BIDI_STREAM) -> None:
        self.methods.add(path, None, handler, kind)

    @property
    def services(self) -> list[str]:
        """The names of the services with at least one method, sorted."""
        return sorted(self.methods.services)

    @property
    def sockets(self) -> int:
        """The number of open connections that have a file descriptor."""
        return len(self.connections) - self.loopbacks

    def protocol(self) -> GrpcProtocol:
        return GrpcProtocol(self)

    __call__ = protocol

    def drain(self) -> None:
        """Ask all clients to send new calls elsewhere. ``stop`` does that, too."""
        self._stopping = True
        for connection in list(self.connections):
            connection.drain()

    async def stop(self, grace_seconds: float) -> None:
        """Accept no more calls, give the open ones ``grace_seconds`` to end, then close all connections."""
        self.drain()
        if self.connections:
            self._all_closed.clear()
            await wait_or_abort(self.connections, self._all_closed, grace_seconds)
        while self.lost_calls:  # noqa: ASYNC110 - each turn cancels some
            await asyncio.sleep(0)

    # -- for GrpcProtocol ----------------------------------------------------------------------------------

    def opened(self, connection: GrpcProtocol) -> bool:
        """Register a new connection. Returns False if the server is shutting down."""
        self.connections[connection] = None
        self.call_counters.connections += 1
        return not self._stopping

    def closed(self, connection: GrpcProtocol) -> None:
        self.connections.pop(connection, None)
        if not self.connections:
            self._all_closed.set()

    def close_stalled_requests(self, now: float) -> None:
        """Close the connections whose requests have stalled for longest, while those crowd out new ones."""
        if not self.windows.is_short_of_memory or now < self._search_at:
            return
        self._search_at = now + _SEARCH_PAUSE_SECONDS
        pool = self.memory.grpc_requests
        holders = [one for one in self.connections if one.held]
        for connection in sorted(holders, key=GrpcProtocol.silent_since):
            is_stalled = now - connection.silent_since() >= limits.QUIET_CONNECTION_SECONDS
            if not is_stalled or pool.used <= pool.limit * 3 // 8:  # a quarter is then free for open windows
                return
            pool.count_closed()
            connection.evict()
