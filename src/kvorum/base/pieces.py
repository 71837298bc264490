"""A large response is a list of pieces, so that it is never joined in memory.

A piece is bytes, or *deferred*: then its bytes wait in a temporary file until the client is ready for them
(``server/reads/spool.py``, ``runtime/piece_reader.py``).
"""

from collections.abc import Callable, Iterable
from typing import Final, Protocol, final

GATHERED_BYTES: Final = 240 * 1024
"""Shorter parts of a response are joined into one piece."""


class DeferredPiece(Protocol):
    """A part of a response that is not in memory. It can be read once."""

    @property
    def memory_bytes(self) -> int:
        """The memory that this object needs."""

    def __len__(self) -> int:
        """Return the number of bytes that have not been read."""

    def read(self, wanted_bytes: int = 0) -> bytes:
        """Return the next bytes, at least one. A caller that can use ``wanted_bytes`` gets more at once.

        Raises:
            EtcdError: DATA_LOSS: the disk has failed. RESOURCE_EXHAUSTED: a read has lost its space.
        """


type Piece = bytes | DeferredPiece
type Keep = Callable[[bytes, int], Piece]
"""Gets the next bytes of a response and its size with them, and returns their piece. May raise EtcdError."""


def keep_in_memory(data: bytes, _size: int) -> Piece:
    return data


@final
class PieceWriter:
    """Collects the parts of a response that already has ``size`` bytes.

    Nothing is divided into pieces before the response exceeds ``undivided_bytes``.
    """

    __slots__ = ("_keep", "_parts", "_parts_bytes", "_pieces", "_size", "_undivided_bytes")

    def __init__(self, keep: Keep, size: int = 0, undivided_bytes: int = 0) -> None:
        self._undivided_bytes: Final = undivided_bytes
        self._keep: Final = keep
        self._size = size
        self._pieces: Final[list[Piece]] = []
        self._parts: Final[list[bytes]] = []
        self._parts_bytes = 0

    def add(self, part: bytes) -> int:
        """Append bytes. Returns the change in the memory that the response needs."""
        self._parts.append(part)
        self._parts_bytes += len(part)
        if self._parts_bytes < GATHERED_BYTES or self._size + self._parts_bytes <= self._undivided_bytes:
            return len(part)
        return len(part) + self.end_piece()

    def end_piece(self) -> int:
        """Make a piece of the bytes that are in none yet. Returns the change in memory."""
        size = self._parts_bytes
        if not size:
            return 0
        self._size += size
        self._pieces.append(self._keep(b"".join(self._parts), self._size))
        self._parts.clear()
        self._parts_bytes = 0
        return memory_of(self._pieces[-1]) - size

    def finish(self) -> list[Piece]:
        self.end_piece()
        return self._pieces


def memory_of(piece: Piece) -> int:
    return len(piece) if isinstance(piece, bytes) else piece.memory_bytes


def in_memory(pieces: Iterable[Piece]) -> list[bytes]:
    """Return the pieces that are not deferred."""
    return [piece for piece in pieces if isinstance(piece, bytes)]


def joined(pieces: list[Piece]) -> bytes:
    """Read all pieces into one message. Raises as ``DeferredPiece.read``."""
    parts: list[bytes] = []
    for piece in pieces:
        if isinstance(piece, bytes):
            parts.append(piece)
        else:
            while len(piece):
                parts.append(piece.read())
    return b"".join(parts)
