"""The tree in which etcd looks up permissions, needed only for reversed ranges.

If the end of a requested range is not after its key, etcd's answer depends on the shape of its tree. Members
of Kvorum and etcd in one cluster must agree about each request in the log. So this tree has the same shape: a
red-black tree (Cormen et al., "Introduction to Algorithms", chapter 13).

etcd 3.7 sorts ranges with the same first key by their ends, and earlier releases do not. The cluster version
selects the order. Members of etcd with different releases may disagree with each other.
"""

from collections.abc import Iterable
from typing import Final, final


def _reach(end: bytes) -> tuple[bool, bytes]:
    """Return an end in a form that can be compared."""
    return not end, end


@final
class _Node:
    """A range, which may have no end (``b""``). ``children`` are the left and the right one.

    ``reach`` is the furthest end of this range and those below, if it has one, or "no end" (``_reach``).
    """

    __slots__ = ("begin", "children", "end", "is_red", "parent", "reach")

    def __init__(self, begin: bytes, end: bytes, parent: _Node | None) -> None:
        self.begin: Final = begin
        self.end: Final = end
        self.parent = parent
        self.children: Final[list[_Node | None]] = [None, None]
        self.is_red = parent is not None
        self.reach = _reach(end)


@final
class SearchTree:
    """Ranges in the order in which etcd inserts them."""

    __slots__ = ("_root", "_sorts_ends")

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]], *, sorts_ends: bool) -> None:
        """With ``sorts_ends``, the tree has the order of etcd 3.7."""
        self._sorts_ends: Final = sorts_ends
        self._root: _Node | None = None
        for begin, end in ranges:
            self._insert(begin, end)
        nodes: list[_Node] = [*filter(None, [self._root])]
        for node in nodes:
            nodes += filter(None, node.children)
        for node in reversed(nodes):  # each node before its parent
            if node.parent is not None:
                node.parent.reach = max(node.parent.reach, node.reach)
                node.parent = None  # a cycle

    def finds(self, key: bytes, range_end: bytes) -> bool:
        """Return whether etcd permits the reversed range from ``key`` to ``range_end``.

        It needs a range that contains the key. But etcd does not search below a range that lies between the
        end and the key.
        """
        waiting = [self._root]
        while waiting:
            node = waiting.pop()
            if node is None or node.reach <= (False, key):
                continue  # no range below contains the key
            if key < node.begin:
                waiting.append(node.children[0])
            elif not node.end or key < node.end:
                return True
            elif node.begin < range_end:
                waiting += node.children
        return False

    def _insert(self, begin: bytes, end: bytes) -> None:
        parent, below, side = None, self._root, 0
        while below is not None:
            is_left = begin < below.begin
            if self._sorts_ends and begin == below.begin:
                is_left = _reach(end) < _reach(below.end)
            parent, side = below, int(not is_left)
            below = below.children[side]
        node = _Node(begin, end, parent)
        if parent is None:
            self._root = node
        else:
            parent.children[side] = node
            self._balance(node)

    def _balance(self, node: _Node) -> None:
        """Restore the rule that a red node has a black parent."""
        while (parent := node.parent) is not None and parent.is_red:
            top = parent.parent
            assert top is not None, "the root is black"
            side = int(top.children[1] is parent)
            uncle = top.children[1 - side]
            if uncle is not None and uncle.is_red:
                parent.is_red = uncle.is_red = False
                top.is_red = top.parent is not None
                node = top
                continue
            if parent.children[1 - side] is node:
                self._rotate(parent, side)
                parent = node
            parent.is_red, top.is_red = False, True
            self._rotate(top, 1 - side)
            return

    def _rotate(self, node: _Node, side: int) -> None:
        """Move a node down to a side. Its child on the other side takes its place."""
        child = node.children[1 - side]
        assert child is not None, "only a child can take the place"
        moved = node.children[1 - side] = child.children[side]
        if moved is not None:
            moved.parent = node
        parent = child.parent = node.parent
        if parent is None:
            self._root = child
        else:
            parent.children[int(parent.children[1] is node)] = child
        child.children[side] = node
        node.parent = child
