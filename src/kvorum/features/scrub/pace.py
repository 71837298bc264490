"""How long the scrubber rests between two slices of its work, so that clients hardly notice it.

A low priority alone is not enough. Hashes run on the event loop, and a container's CPU limit and most I/O
schedulers ignore the priority of the helper process.
"""

import asyncio
from typing import Final, final

from kvorum.runtime.timers import pause
from kvorum.server.node import Node

_BUSY_OPERATIONS_PER_SECOND: Final = 500
_BUSY_SHARE: Final = 0.03
"""The share of the time on a busy member. Three members hash at once, and may share two cores."""
_CALM_SHARE: Final = 0.25
"""The share on a member with fewer requests. On an idle member, the scrubber does not rest."""
_LOAD_SECONDS: Final = 0.1
"""The shortest time over which the load is measured."""
_LONGEST_REST_SECONDS: Final = 2.0
"""A slice that seems very long has mostly waited for the machine."""


@final
class Pace:
    """The pace of one member. Hashes work and rest under ``turn``, so that several take no more than one."""

    def __init__(self, node: Node) -> None:
        self._node: Final = node
        self.turn: Final = asyncio.Lock()
        self._measured_at, self._operations, self._rate = node.timers.time(), self._count(), 0.0

    async def rest(self, worked_seconds: float, *, is_urgent: bool) -> None:
        """Rest after a slice. ``is_urgent`` work holds something that the member needs back."""
        timers, operations = self._node.timers, self._count()
        now = timers.time()
        if now - self._measured_at >= _LOAD_SECONDS:
            self._rate = (operations - self._operations) / (now - self._measured_at)
            self._measured_at, self._operations = now, operations
        share = _BUSY_SHARE if self._rate >= _BUSY_OPERATIONS_PER_SECOND and not is_urgent else _CALM_SHARE
        seconds = min(worked_seconds * (1 / share - 1), _LONGEST_REST_SECONDS)
        await pause(timers, seconds if self._rate else 0.0)

    def _count(self) -> int:
        return self._node.position.applied_index + self._node.store.counters.ranges
