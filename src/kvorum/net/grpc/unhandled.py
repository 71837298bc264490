"""The input of a gRPC connection that the engine has not handled yet."""

import asyncio
from collections.abc import Callable
from typing import final

from kvorum.net.http2.engine import Engine


@final
class UnhandledInput:
    """A read that is long or takes long, which the engine gets in pieces.

    ``data`` is the whole read until its last piece is handled, and empty otherwise. The transport is not read
    meanwhile, so that input waits in the kernel and slows its sender down.
    """

    __slots__ = ("_at", "data", "is_reading")

    def __init__(self) -> None:
        self.data = b""
        self._at = 0
        self.is_reading = True

    def keep(self, data: bytes, at: int) -> None:
        """Keep a read of which the engine has handled the first ``at`` bytes."""
        self.data, self._at = data, at

    def extend(self, data: bytes) -> None:
        """Add bytes that have arrived before the transport stopped, and free those that are handled."""
        self.data, self._at = self.data[self._at :] + data, 0

    def clear(self) -> None:
        self.data = b""

    def handle_piece(self, engine: Engine, now: float, may_continue: Callable[[], bool], size: int) -> bool:
        """Pass about ``size`` bytes to the engine. Returns whether they were the last ones."""
        data = self.data
        self._at = engine.receive(data, now, may_continue, self._at, size)
        if self._at != len(data):
            return False
        self.data = b""
        return True

    def pause_or_resume_reading(self, transport: asyncio.Transport, is_congested: bool) -> None:
        """Stop reading while bytes are unhandled, or the client doesn't read its answers."""
        stop = is_congested or bool(self.data)
        if stop == self.is_reading and not transport.is_closing():
            self.is_reading = not stop
            if stop:
                transport.pause_reading()
            else:
                transport.resume_reading()
