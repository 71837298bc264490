"""A queue that serves its owners in rotation, so that one with many items does not delay the others."""

from collections import OrderedDict
from typing import Final, final


@final
class RoundRobin[T]:
    """Distinct items by owner. The items of one owner keep their order."""

    __slots__ = ("queues",)

    def __init__(self) -> None:
        self.queues: Final[OrderedDict[object, OrderedDict[T, None]]] = OrderedDict()
        """For reading. The first owner is next, and no queue is empty."""

    def add(self, owner: object, item: T) -> None:
        """Add an item. One that waits already keeps its place."""
        queue = self.queues.get(owner)
        if queue is None:
            queue = self.queues[owner] = OrderedDict()
        queue[item] = None

    def pop(self) -> tuple[object, T]:
        """Remove and return the next item, after its owner. There must be one."""
        owner = next(iter(self.queues))
        return owner, self.pop_of(owner)

    def pop_of(self, owner: object) -> T:
        """Remove and return the first item of an owner, which then is the last owner."""
        queue = self.queues.pop(owner)
        item = queue.popitem(last=False)[0]
        if queue:
            self.queues[owner] = queue
        return item

    def remove(self, owner: object, item: T) -> bool:
        """Remove an item. Returns whether it was there."""
        queue = self.queues.get(owner)
        if queue is None or item not in queue:
            return False
        del queue[item]
        if not queue:
            del self.queues[owner]
        return True

    def clear(self) -> list[T]:
        """Remove and return all items."""
        items = [item for queue in self.queues.values() for item in queue]
        self.queues.clear()
        return items
