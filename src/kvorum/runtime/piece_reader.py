"""Reads a response with deferred pieces (``base/pieces.py``) at the pace of its client."""

from collections import deque
from collections.abc import Iterable
from typing import Final, final

from kvorum.base.pieces import Piece, memory_of


@final
class PieceReader:
    """The part of a response that has not been passed to the connection yet. It must be closed."""

    __slots__ = ("_pieces", "length", "memory_bytes")

    def __init__(self, pieces: Iterable[Piece]) -> None:
        self._pieces: Final = deque(filter(len, pieces))
        self.length: Final = sum(map(len, self._pieces))
        self.memory_bytes = sum(map(memory_of, self._pieces))

    @property
    def done(self) -> bool:
        return not self._pieces

    @property
    def is_in_memory(self) -> bool:
        return all(isinstance(piece, bytes) for piece in self._pieces)

    def read(self, wanted_bytes: int = 0) -> bytes:
        """Return the next bytes, which takes about a millisecond at most. Returns b"" at the end.

        Raises as ``DeferredPiece.read``.
        """
        if not self._pieces:
            return b""
        piece = self._pieces[0]
        if isinstance(piece, bytes):
            part = piece
        else:
            part = piece.read(wanted_bytes)
            if len(piece):
                return part
        self._pieces.popleft()
        self.memory_bytes -= memory_of(piece)
        return part

    def close(self) -> None:
        self._pieces.clear()
        self.memory_bytes = 0
