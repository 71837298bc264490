"""The memory of long messages that wait to be sent. What several messages share counts once."""

from collections import Counter
from typing import Final, final


@final
class SharedBytes:
    """Counts the references to lists of pieces, and to the pieces in them.

    For example, the watch responses to one range share a list. Those to overlapping ranges share long pieces.
    The caller keeps a list alive and unchanged while it is counted, so that its ``id`` stays unique.
    """

    def __init__(self) -> None:
        self.size_bytes = 0
        self._references: Final[Counter[int]] = Counter()

    def add(self, pieces: list[bytes]) -> None:
        """Count the pieces of a message that enters a queue."""
        if self._count(pieces, 1) == 1:
            self.size_bytes += sum(len(piece) for piece in pieces if self._count(piece, 1) == 1)

    def remove(self, pieces: list[bytes]) -> None:
        """Subtract the pieces of a message that leaves its queue."""
        if not self._count(pieces, -1):
            self.size_bytes -= sum(len(piece) for piece in pieces if not self._count(piece, -1))

    def _count(self, thing: object, change: int) -> int:
        count = self._references[id(thing)] = self._references[id(thing)] + change
        if not count:
            del self._references[id(thing)]
        return count
