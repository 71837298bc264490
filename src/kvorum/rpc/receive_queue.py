"""Connections with bytes to handle take turns.

One read of 256 KiB can contain 8,000 gRPC requests, which together take hundreds of milliseconds. So such a
read is handled in pieces. Requests of HTTP/1.1 are slower: a page of metrics takes some milliseconds, and
hundreds of clients can request one at the same time. So all their connections share the time of a turn.
"""

import asyncio
from collections import deque
from typing import Final, Protocol, final

from kvorum import limits
from kvorum.turn_queue import TurnTime

_SHORT_READS_SECONDS_PER_TURN: Final = 0.015
"""Time after which reads of one piece wait as well. Hundreds of connections may have one in the same turn."""


class Receiver(Protocol):
    """A connection with bytes that it has not handled yet."""

    def receive_piece(self) -> bool:
        """Handle some bytes. Returns whether there are more."""


@final
class ReceiveQueue:
    """The connections with unhandled bytes.

    Invariant: after work in one turn of the loop, the next turn is scheduled, and continues with the others.
    """

    __slots__ = ("_ends_at", "_is_running", "_scheduled", "_waiting", "short_reads")

    def __init__(self) -> None:
        self._waiting: Final[deque[Receiver]] = deque()
        self._scheduled = False
        self._ends_at = 0.0
        """When the work of this turn of the loop has to end, if ``_scheduled``."""
        self._is_running = False
        self.short_reads: Final = TurnTime(_SHORT_READS_SECONDS_PER_TURN)
        """The time in which short reads are handled at once, before the connections in the queue."""

    def add(self, connection: Receiver) -> None:
        """Add a connection that is not in the queue. If no other waits and there is time, begin at once."""
        self._waiting.append(connection)
        if len(self._waiting) == 1 and not self._is_running:
            loop = asyncio.get_running_loop()
            if not self._scheduled or loop.time() < self._ends_at:
                self._run(loop)

    def _turn(self) -> None:
        self._scheduled = False
        if self._waiting:
            self._run(asyncio.get_running_loop())

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        """Handle pieces until the time of this turn is used up. A connection that fails leaves the queue."""
        if not self._scheduled:
            self._scheduled = True
            self._ends_at = loop.time() + limits.RECEIVE_SECONDS_PER_TURN
            loop.call_soon(self._turn)
        waiting, self._is_running = self._waiting, True
        try:
            while waiting:
                connection = waiting.popleft()
                if connection.receive_piece():
                    waiting.append(connection)
                if loop.time() >= self._ends_at:
                    break
        finally:
            self._is_running = False
