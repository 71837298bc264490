"""Connections with bytes to handle take turns.

One read of 256 KiB can contain 8,000 gRPC requests, which together take hundreds of milliseconds. So such a
read is handled in pieces. Requests of HTTP/1.1 are slower: a page of metrics takes some milliseconds, and
hundreds of clients can request one at the same time. So all their connections share the time of a turn.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.runtime.turn_queue import TurnTime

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


@final
class PacedReading:
    """Handles the first piece of each read at once, and the others through a queue.

    The transport is not read while pieces wait, or while the receiver has paused.
    """

    __slots__ = ("_handle_piece", "_has_more", "_is_paused", "_is_queued", "_queue", "_transport")

    def __init__(
        self, transport: asyncio.Transport, queue: ReceiveQueue, handle_piece: Callable[[], bool]
    ) -> None:
        """``handle_piece`` handles some of the received bytes, and returns whether there are more."""
        self._transport: Final = transport
        self._queue: Final = queue
        self._handle_piece = handle_piece
        self._has_more = self._is_paused = self._is_queued = False

    @property
    def is_paused(self) -> bool:
        """Whether the receiver has paused."""
        return self._is_paused

    def received(self) -> None:
        """Begin to handle the bytes of a read."""
        self._has_more = self._handle_piece()
        if self._has_more:
            self._transport.pause_reading()
            self._enqueue()

    def pause(self) -> None:
        """Handle and read nothing until `resume`."""
        self._is_paused = True
        self._transport.pause_reading()

    def resume(self) -> None:
        """Continue in a later turn of the loop."""
        self._is_paused = False
        if self._has_more:
            asyncio.get_running_loop().call_soon(self._enqueue)
        else:
            self._transport.resume_reading()

    def release(self) -> None:
        """End the reference cycle with the connection, which is lost."""
        self._handle_piece = _nothing_to_handle

    def receive_piece(self) -> bool:
        """Handle one piece for the queue. Returns whether the next one may follow."""
        if not self._is_paused:
            try:
                self._has_more = self._handle_piece()
            except BaseException:
                self._transport.abort()  # as the loop does if a protocol fails
                raise
        self._is_queued = self._has_more and not self._is_paused
        if not self._has_more and not self._is_paused:
            self._transport.resume_reading()
        return self._is_queued

    def _enqueue(self) -> None:
        if self._has_more and not self._is_queued and not self._is_paused:
            self._is_queued = True
            self._queue.add(self)


def _nothing_to_handle() -> bool:
    return False
