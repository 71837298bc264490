"""A large response is a list of pieces, so that it is never joined in memory.

A piece is bytes, or *deferred*: then only its length is known, and its bytes are read from the store when the
client is ready for them (``state/apply/stored_pieces.py``, ``runtime/piece_reader.py``).
"""

import sys
from collections.abc import Iterable
from typing import Protocol, TypeAlias


class DeferredPiece(Protocol):
    """A part of a response that is not in memory. It can be read once."""

    @property
    def memory_bytes(self) -> int:
        """The memory that this object needs."""

    def __len__(self) -> int:
        """Return the number of bytes that have not been read."""

    def read(self, wanted_bytes: int) -> bytes:
        """Return the next bytes, at least one. Only a part of a very long value exceeds ``wanted_bytes``.

        Raises:
            EtcdError: ERR_COMPACTED: the data has been removed from the store.
        """

    def pin(self) -> None:
        """Make compactions that would remove the data wait until ``unpin``."""

    def unpin(self) -> None:
        """Undo one ``pin``."""


Piece: TypeAlias = bytes | DeferredPiece


def memory_of(piece: Piece) -> int:
    """Return the memory that a piece needs."""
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
                parts.append(piece.read(sys.maxsize))
    return b"".join(parts)
