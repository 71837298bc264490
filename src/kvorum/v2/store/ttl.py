"""The queue of nodes that expire, soonest first.

Nodes with equal times are ordered by path. So members expire them in the same order, even if they have loaded
the tree from a snapshot or restarted. In etcd's heap this order depends on earlier operations.
"""

from heapq import heapify, heappop, heappush
from typing import Final, final

from kvorum.v2.store.node import TreeNode

_STALE_ALLOWED: Final = 64


@final
class TtlQueue:
    """Nodes by their expiry. The length is the number of nodes.

    Changing or removing a node leaves its old heap entry, which is skipped later. Invariant: each node of
    ``_live`` has an entry with its time, and there are at most 2 * len(_live) + 64 entries.
    """

    __slots__ = ("_heap", "_live")

    def __init__(self) -> None:
        self._heap: list[tuple[int, str, int]] = []
        self._live: dict[int, TreeNode] = {}

    def __len__(self) -> int:
        return len(self._live)

    def __contains__(self, node: TreeNode) -> bool:
        return self._live.get(node.id) is node

    def put(self, node: TreeNode) -> None:
        """Add a node, or update its time."""
        assert node.expires
        self._live[node.id] = node
        heappush(self._heap, (node.expires, node.path, node.id))
        if len(self._heap) > 2 * len(self._live) + _STALE_ALLOWED:
            self._heap = [(live.expires, live.path, live.id) for live in self._live.values()]
            heapify(self._heap)

    def discard(self, node: TreeNode) -> None:
        """Remove a node, if it is in the queue."""
        self._live.pop(node.id, None)

    def clear_gradually(self) -> None:
        """Remove all nodes one by one, so that other threads can run meanwhile."""
        while self._live:
            self._live.popitem()
        while self._heap:
            self._heap.pop()

    def cutoff(self, now: int, count: int) -> int:
        """Return a time by which the first ``count`` nodes expire, at most ``now``; or 0 if none has expired.

        More nodes may expire by that time only if they expire at exactly the same time.
        """
        taken: list[tuple[int, str, int]] = []
        while len(taken) < count and (node := self.first()) is not None and node.expires <= now:
            taken.append(heappop(self._heap))
        for entry in taken:
            heappush(self._heap, entry)
        if len(taken) == count:
            return taken[-1][0]
        return now if taken else 0

    def first(self) -> TreeNode | None:
        """Return the node that expires next, or None."""
        heap = self._heap
        while heap:
            expires, _, node_id = heap[0]
            node = self._live.get(node_id)
            if node is not None and node.expires == expires:
                return node
            heappop(heap)
        return None
