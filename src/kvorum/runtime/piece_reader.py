"""Reads a response with deferred pieces (``base/pieces.py``) at the pace of its client."""

import asyncio
import sys
from collections import deque
from collections.abc import Iterable
from typing import Final, final

from kvorum.base import limits
from kvorum.base.pieces import Piece, memory_of
from kvorum.runtime.memory import Pool

_CROWDED_PART_BYTES: Final = 96 * 1024
"""While memory is short, a longer value is read again for each part, so that no slow client holds it all."""


@final
class PieceReader:
    """The part of a response that has not been passed to the connection yet. It must be closed.

    Compactions wait for the deferred pieces, so a slow client gets its whole response. They stop waiting if
    nothing is read for STALLED_RESPONSE_SECONDS. If the client continues later, the response fails only if a
    compaction has actually removed a part of it.

    Args:
        pieces: the response.
        responses: the pool in which the caller counts ``memory_bytes``, and the bytes that it has read.
    """

    __slots__ = ("_loop", "_pieces", "_read_at", "_responses", "_timer", "length", "memory_bytes")

    def __init__(self, pieces: Iterable[Piece], responses: Pool) -> None:
        self._pieces: Final = deque(filter(len, pieces))
        self._responses: Final = responses
        self.length: Final = sum(map(len, self._pieces))
        self.memory_bytes = sum(map(memory_of, self._pieces))
        self._loop: Final = asyncio.get_running_loop()
        self._read_at = self._loop.time()
        self._timer: asyncio.TimerHandle | None = None
        """Set while the deferred pieces are pinned."""
        self._pin()

    @property
    def done(self) -> bool:
        """Whether everything has been read."""
        return not self._pieces

    def read(self) -> bytes:
        """Return the next bytes, which takes about a millisecond at most. Returns b"" at the end.

        Raises:
            EtcdError: ERR_COMPACTED.
        """
        if not self._pieces:
            return b""
        self._read_at = self._loop.time()
        if self._timer is None:
            self._pin()
        piece = self._pieces[0]
        if isinstance(piece, bytes):
            part = piece
        else:
            is_crowded = self._responses.used > self._responses.limit // 4
            part = piece.read(_CROWDED_PART_BYTES if is_crowded else sys.maxsize)
            if len(piece):
                return part
            piece.unpin()
        self._pieces.popleft()
        self.memory_bytes -= memory_of(piece)
        return part

    def close(self) -> None:
        """Drop the rest, and let compactions continue."""
        self._unpin()
        self._pieces.clear()
        self.memory_bytes = 0

    def _pin(self) -> None:
        for piece in self._pieces:
            if not isinstance(piece, bytes):
                piece.pin()
        self._timer = self._loop.call_later(limits.STALLED_RESPONSE_SECONDS, self._unpin_if_stalled)

    def _unpin(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            for piece in self._pieces:
                if not isinstance(piece, bytes):
                    piece.unpin()

    def _unpin_if_stalled(self) -> None:
        left_seconds = self._read_at + limits.STALLED_RESPONSE_SECONDS - self._loop.time()
        if left_seconds > 0:
            self._timer = self._loop.call_later(left_seconds, self._unpin_if_stalled)
        else:
            self._unpin()
