"""Handles a long read from a socket in steps. One of 256 KiB can take hundreds of milliseconds."""

import asyncio
from collections.abc import Callable
from typing import Final, final

from kvorum.runtime.scheduler import Lane


@final
class PacedReading:
    """Handles the first piece of each read at once, and the others in a lane of the scheduler.

    The transport is not read while pieces wait, or while the receiver has paused.
    """

    __slots__ = ("_handle_piece", "_has_more", "_is_paused", "_is_queued", "_lane", "_transport")

    def __init__(self, transport: asyncio.Transport, lane: Lane, handle_piece: Callable[[], bool]) -> None:
        """``handle_piece`` handles some of the received bytes, and returns whether there are more."""
        self._transport: Final = transport
        self._lane: Final = lane
        self._handle_piece = handle_piece
        self._has_more = self._is_paused = self._is_queued = False

    @property
    def is_paused(self) -> bool:
        return self._is_paused

    def received(self) -> None:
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
        """Handle one piece. Returns whether the next one may follow."""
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
            self._lane.submit(self, self.receive_piece)


def _nothing_to_handle() -> bool:
    return False
