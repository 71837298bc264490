"""The queue of nodes that expire, soonest first.

Nodes with equal times are ordered by path. So members expire them in the same order, even if they have loaded
the tree from a snapshot or restarted. In etcd's heap this order depends on earlier operations.
"""

from itertools import islice
from typing import Final, final

from kvorum.base.keyset import KeySet
from kvorum.storage.v2.node import TreeNode

_OFFSET: Final = 1 << 64
"""Added to a time, so that the bytes of negative times sort first."""
_TIME_BYTES: Final = 9


@final
class TtlQueue:
    """Nodes by their expiry. The length is the number of nodes.

    The queue is a sorted set. A heap would keep the entries of removed nodes, and dropping a million of them
    at once would block the event loop.
    """

    __slots__ = ("_key_of", "_keys", "_nodes")

    def __init__(self) -> None:
        self._keys: Final = KeySet()
        """The time and path of each node."""
        self._nodes: Final[dict[bytes, TreeNode]] = {}
        self._key_of: Final[dict[int, bytes]] = {}
        """By the ID of the node, which stays the same when the node is changed."""

    def __len__(self) -> int:
        return len(self._keys)

    def __contains__(self, node: TreeNode) -> bool:
        return self._nodes.get(self._key_of.get(node.id, b"")) is node

    def put(self, node: TreeNode, path: str) -> None:
        """Add a node, or update its time."""
        assert node.expires
        self.discard(node)
        key = (node.expires + _OFFSET).to_bytes(_TIME_BYTES) + path.encode("utf-8", "surrogatepass")
        self._keys.add(key)
        self._nodes[key] = node
        self._key_of[node.id] = key

    def discard(self, node: TreeNode) -> None:
        key = self._key_of.pop(node.id, None)
        if key is not None:
            self._keys.remove(key)
            del self._nodes[key]

    def path_of(self, node: TreeNode) -> str:
        return self._key_of[node.id][_TIME_BYTES:].decode("utf-8", "surrogatepass")

    def clear_gradually(self) -> None:
        """Remove all nodes one by one, so that other threads can run meanwhile."""
        self._keys.clear_gradually()
        while self._nodes:
            self._nodes.popitem()
            self._key_of.popitem()

    def cutoff(self, now: int, count: int) -> int:
        """Return a time by which the first ``count`` nodes expire, at most ``now``; or 0 if none has expired.

        More nodes may expire by that time only if they expire at exactly the same time.
        """
        first = self.first()
        if first is None or first.expires > now:
            return 0
        last = next(islice(self._keys, count - 1, None), None)
        return now if last is None else min(now, self._nodes[last].expires)

    def first(self) -> TreeNode | None:
        """Return the node that expires next, or None."""
        key = self._keys.first(b"")
        return None if key is None else self._nodes[key]
