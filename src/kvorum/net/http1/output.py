"""The bytes on their way to an HTTP/1.1 client."""

import asyncio
from math import inf
from typing import Final, final

from kvorum.base import limits
from kvorum.runtime.memory import BufferedConnection, ConnectionPool


@final
class OutputBuffer:
    """Joins small answers into one write, and accounts for a client that does not read them.

    The output ``is_paused`` while the transport's buffer is full. That buffer then counts in the pool of
    unsent bytes, which closes connections if all clients together have too many. ``stalled_since`` is when a
    paused client was last seen to read, and infinity if the output is not paused.
    """

    __slots__ = (
        "_loop", "_owner", "_pieces", "_pool", "_size", "_stall_bytes", "_transport", "_unwritten",
        "_writable", "is_paused", "stalled_since",
    )  # fmt: skip

    def __init__(self, pool: ConnectionPool, loop: asyncio.AbstractEventLoop) -> None:
        self._pool: Final = pool
        self._loop: Final = loop
        self._owner: BufferedConnection | None = None
        self._transport: asyncio.Transport | None = None
        self._pieces: list[bytes] = []
        self._size = 0
        self._unwritten = 0
        self._writable: asyncio.Future[None] | None = None
        self._stall_bytes = 0
        self.is_paused = False
        self.stalled_since = inf

    def attach(self, transport: asyncio.Transport, owner: BufferedConnection) -> None:
        """Begin to write to a transport. The pool counts the bytes for ``owner``."""
        self._transport, self._owner = transport, owner

    def detach(self) -> bytes:
        """Give up the transport, and return what was not flushed. Later output is dropped."""
        self._transport = self._owner = None
        self._wake()
        return b"".join(self._pieces)

    def write(self, data: bytes) -> None:
        """Add bytes. They wait for ``flush``, unless there are many."""
        self._pieces.append(data)
        self._size += len(data)
        if self._size > limits.HTTP1_WRITE_BYTES:
            self.flush()

    def flush(self) -> None:
        """Pass all bytes to the transport in one write."""
        if self._pieces:
            pieces, self._pieces, self._size = self._pieces, [], 0
            if self._transport is not None:
                self._transport.write(b"".join(pieces) if len(pieces) > 1 else pieces[0])

    async def send(self, piece: bytes) -> None:
        """Write a piece of a stream, and wait while the client does not read."""
        if piece:
            follows_head = bool(self._pieces)  # whose writer has scheduled the flush
            self.write(piece)
            if not follows_head:
                self.flush()
            while self.is_paused and self._transport is not None:
                if self._writable is None or self._writable.done():
                    self._writable = self._loop.create_future()
                await self._writable

    def pause(self, now: float) -> None:
        self.is_paused = True
        self.stalled_since, self._stall_bytes = now, self.buffered_bytes()
        self._count()

    def resume(self) -> None:
        self.is_paused = False
        self.stalled_since = inf
        self._count()
        self._wake()

    def check_progress(self, now: float) -> float:
        """Return for how many seconds a paused client has read nothing. Reading slowly is not a stall."""
        if self.is_paused and self.buffered_bytes() != self._stall_bytes:
            self.stalled_since, self._stall_bytes = now, self.buffered_bytes()
        return now - self.stalled_since

    def set_unwritten(self, size: int) -> None:
        """Note the memory that the rest of the answer needs until it is written. It counts as unsent."""
        if size != self._unwritten:
            self._unwritten = size
            self._count()

    def take_piece(self, rest: int) -> None:
        """Note that a piece of a large answer is about to be written, and ``rest`` bytes follow it."""
        self._unwritten = rest
        self._count()

    def buffered_bytes(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def _count(self) -> None:
        owner = self._owner
        if owner is not None:
            self._pool.note(owner, self._unwritten + (self.buffered_bytes() if self.is_paused else 0))

    def _wake(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)
