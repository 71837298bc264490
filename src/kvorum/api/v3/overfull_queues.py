"""A limit on what the queues of all watch streams hold beyond their own limits.

A revision is queued as a whole, whatever its size. Streams that got it together share one copy, which counts
once. Streams that read it from the history at different times each have their own.
"""

from typing import Final, final

from kvorum.rpc.buffer_limit import BufferedConnection, BufferLimit


@final
class _Copy:
    """The events of a revision, and the calls whose queues hold them."""

    def __init__(self, name: int) -> None:
        self.name: Final = name
        self.size = 0
        self.calls: Final[dict[BufferedConnection, None]] = {}

    def abort(self) -> None:
        """End all of these calls, because only that frees the events."""
        for call in [*self.calls]:
            call.abort()


@final
class OverfullQueues:
    """Ends the calls that hold the largest copies, if all copies together exceed ``bound`` bytes."""

    def __init__(self, bound: int) -> None:
        self._limit: Final = BufferLimit(bound)
        self._copies: Final[dict[int, _Copy]] = {}
        self._copy_of: Final[dict[BufferedConnection, _Copy]] = {}

    def note(self, call: BufferedConnection, name: int, excess: int) -> None:
        """Record that a call's queue exceeds its limit. Calls with the same ``name`` share the excess."""
        known = self._copy_of.get(call)
        if known is not None and known.name != name:
            self.forget(call)
        copy = self._copies.get(name)
        if copy is None:
            copy = self._copies[name] = _Copy(name)
        self._copy_of[call], copy.calls[call] = copy, None
        if excess > copy.size:
            copy.size = excess
            self._limit.note(copy, excess)

    def forget(self, call: BufferedConnection) -> None:
        """Record that a call's queue is within its limit, or gone."""
        copy = self._copy_of.pop(call, None)
        if copy is not None:
            del copy.calls[call]
            if not copy.calls:
                del self._copies[copy.name]
                self._limit.forget(copy)
