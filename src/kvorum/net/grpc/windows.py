"""Backpressure for large requests: all connections together get windows for only some of them at a time."""

import asyncio
from typing import TYPE_CHECKING, Final, final

from kvorum.runtime.memory import Pool

if TYPE_CHECKING:
    from kvorum.net.grpc.connection import CallConnection

_STALL_SECONDS: Final = 1.0
"""If no request is completed for so long, the open windows no longer count: their clients may hang."""


@final
class RequestWindows:
    """The open windows, and the connections that wait in order. One window of any size is always possible."""

    def __init__(self, requests: Pool) -> None:
        self._requests: Final = requests
        self._open = Pool(requests.limit // 4)
        self._waiting: Final[dict[CallConnection, int]] = {}
        self._served: CallConnection | None = None
        self._stall: asyncio.TimerHandle | None = None

    @property
    def is_crowded(self) -> bool:
        """Whether no further request may wait. Each holds its first 64 KiB in the pool."""
        return bool(self._waiting) and self.is_short_of_memory

    @property
    def is_short_of_memory(self) -> bool:
        """Whether the rest of the pool is needed for the open windows."""
        return self._requests.used > self._requests.limit * 5 // 8

    def take(self, connection: CallConnection, size: int) -> bool:
        """Count a window if it may open now. Otherwise ``give_grants`` is called later."""
        if self._served is connection or (not self._waiting and self._fits(size)):
            self._served = None
            self._open.add(size, connection)
            return True
        self._waiting[connection] = size
        self._watch()
        return False

    def give_back(self, connection: CallConnection, size: int) -> None:
        if size := min(size, self._open.owners.get(connection, 0)):
            self._open.add(-size, connection)
            self._serve()

    def forget(self, connection: CallConnection) -> None:
        self._waiting.pop(connection, None)
        self.give_back(connection, self._open.used)

    def _fits(self, size: int) -> bool:
        return not self._open.used or self._open.has_room(size)

    def _serve(self) -> None:
        while self._waiting and self._fits(self._waiting[first := next(iter(self._waiting))]):
            del self._waiting[first]
            self._served = first
            first.give_grants()
            first.flush_soon()
            self._served = None
        if self._stall is not None:
            self._stall.cancel()
            self._stall = None
        self._watch()

    def _watch(self) -> None:
        if self._waiting and self._stall is None:
            self._stall = asyncio.get_running_loop().call_later(_STALL_SECONDS, self._skip_stalled)

    def _skip_stalled(self) -> None:
        self._open = Pool(self._open.limit)
        self._serve()
