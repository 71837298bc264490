"""A limit on the buffers of all connections together: unfinished requests, unsent answers, or calls."""

from typing import Final, Protocol, final

from kvorum import limits


class BufferedConnection(Protocol):
    """A connection."""

    def abort(self) -> None:
        """Cut the connection, which frees its buffers."""


@final
class BufferLimit:
    """The bytes buffered for each HTTP/2 connection, with a bound on their sum.

    Above the bound, the connections with the largest buffers are cut until a quarter of the bound is free.
    Without this reserve, the search for the largest buffers would run again for almost every further request.
    """

    def __init__(self, bound: int = limits.TOTAL_UNFINISHED_BYTES) -> None:
        self.total = 0
        self._bound: Final = bound
        self._held: Final[dict[BufferedConnection, int]] = {}

    def note(self, connection: BufferedConnection, size: int) -> None:
        """Record how many bytes are buffered for a connection now."""
        self.total += size - self._held.get(connection, 0)
        if size:
            self._held[connection] = size
        else:
            self._held.pop(connection, None)
        if self.total > self._bound:
            self._relieve()

    def forget(self, connection: BufferedConnection) -> None:
        """Remove a connection whose buffers are freed."""
        self.total -= self._held.pop(connection, 0)

    def _relieve(self) -> None:
        for connection in sorted(self._held, key=lambda each: self._held[each], reverse=True):
            if self.total <= self._bound * 3 // 4:
                return
            self.forget(connection)
            connection.abort()
