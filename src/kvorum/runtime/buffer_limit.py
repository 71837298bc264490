"""A limit on the buffers of all connections together: unfinished requests, unsent answers, or calls."""

from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.runtime.shared_bytes import SharedBytes

_NOTHING: Final = 0, 0


class BufferedConnection(Protocol):
    """A connection."""

    def abort(self) -> None:
        """Cut the connection, which frees its buffers."""


@final
class BufferLimit:
    """The bytes buffered for each HTTP/2 connection, with a bound on their sum.

    Above the bound, the connections with the largest buffers are cut until a quarter of the bound is free.
    Without this reserve, the search for the largest buffers would run again for almost every further request.

    Connections add the buffers that they may have in common to ``shared``, and remove them when they are cut.
    """

    def __init__(self, bound: int = limits.TOTAL_UNFINISHED_BYTES) -> None:
        self.shared: Final = SharedBytes()
        self._bound: Final = bound
        self._own_bytes = 0
        self._held: Final[dict[BufferedConnection, tuple[int, int]]] = {}

    @property
    def total(self) -> int:
        """The size of all buffers."""
        return self._own_bytes + self.shared.size_bytes

    def note(self, connection: BufferedConnection, own: int, shared: int = 0) -> None:
        """Record how many bytes are buffered for a connection alone, and how many it has in ``shared``."""
        self._own_bytes += own - self._held.get(connection, _NOTHING)[0]
        if own or shared:
            self._held[connection] = own, shared
        else:
            self._held.pop(connection, None)
        if self.total > self._bound:
            self._relieve()

    def forget(self, connection: BufferedConnection) -> None:
        """Remove a connection whose buffers are freed."""
        self._own_bytes -= self._held.pop(connection, _NOTHING)[0]

    def _relieve(self) -> None:
        for connection in sorted(self._held, key=lambda each: sum(self._held[each]), reverse=True):
            if self.total <= self._bound * 3 // 4:
                return
            self.forget(connection)
            connection.abort()
