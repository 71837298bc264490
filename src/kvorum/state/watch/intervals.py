"""An interval tree: an AVL tree ordered by start, whose nodes record the farthest end in their subtree.

A search skips every subtree that ends before the point and everything that starts after it. It therefore
visits O(log n) nodes, besides those on the way to a match. The tree stays balanced for any order of
insertion, so no client can make it deep by choosing what to watch.

Invariants: nodes ascend by (start, end); the heights of siblings differ by at most
one; ``height`` and ``farthest`` are those of the subtree.
"""

from collections.abc import Iterator
from typing import final


@final
class _Node[T]:
    __slots__ = ("end", "farthest", "height", "left", "right", "start", "value")

    def __init__(self, start: bytes, end: bytes, value: T) -> None:
        self.start = start
        self.end = end
        self.value = value
        self.farthest = end
        self.height = 1
        self.left: _Node[T] | None = None
        self.right: _Node[T] | None = None

    def precedes(self, start: bytes, end: bytes) -> bool:
        """Return whether this interval is before another one in the tree's order."""
        return self.start < start or (self.start == start and self.end < end)


@final
class IntervalTree[T]:
    """Distinct half-open intervals [start, end) of bytes, start < end, each with a value."""

    __slots__ = ("_root", "_size")

    def __init__(self) -> None:
        self._root: _Node[T] | None = None
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __bool__(self) -> bool:
        return self._size > 0

    def add(self, start: bytes, end: bytes, value: T) -> None:
        """Add an interval that is not in the tree."""
        assert start < end, "an empty interval"
        self._root = _insert(self._root, _Node(start, end, value))
        self._size += 1

    def remove(self, start: bytes, end: bytes) -> None:
        """Remove an interval that is in the tree."""
        self._root = _remove(self._root, start, end)
        self._size -= 1

    def stab(self, point: bytes, found: list[T]) -> None:
        """Append the values of all intervals that contain the point to ``found``."""
        if self._root is None:
            return
        stack = [self._root]
        while stack:
            node = stack.pop()
            if node.farthest <= point:
                continue
            if node.left is not None:
                stack.append(node.left)
            if node.start <= point:
                if point < node.end:
                    found.append(node.value)
                if node.right is not None:
                    stack.append(node.right)

    def stab_lazily(self, point: bytes, at_once: int) -> Iterator[T]:
        """Yield the same values as ``stab``, searching for ``at_once`` at a time.

        The tree may change meanwhile. Each interval that stays in it is found once.
        """
        last = None
        while nodes := _stab_after(self._root, point, last, at_once):
            yield from [node.value for node in nodes]
            last = nodes[-1]


def _stab_after[T](node: _Node[T] | None, point: bytes, last: _Node[T] | None, most: int) -> list[_Node[T]]:
    """Return the first ``most`` nodes after ``last`` that contain the point, in the tree's order."""
    found: list[_Node[T]] = []
    stack: list[_Node[T]] = []
    while len(found) < most:
        while node is not None and node.farthest > point:
            if last is None or last.precedes(node.start, node.end):
                stack.append(node)
                node = node.left
            else:
                node = node.right
        if not stack or stack[-1].start > point:
            break
        node = stack.pop()
        if point < node.end:
            found.append(node)
        node = node.right
    return found


def _height[T](node: _Node[T] | None) -> int:
    return 0 if node is None else node.height


def _refresh[T](node: _Node[T]) -> None:
    left, right = node.left, node.right
    farthest = node.end
    height = 0
    if left is not None:
        height = left.height
        if left.farthest > farthest:
            farthest = left.farthest
    if right is not None:
        if right.height > height:
            height = right.height
        if right.farthest > farthest:
            farthest = right.farthest
    node.farthest = farthest
    node.height = height + 1


def _rotate_right[T](node: _Node[T]) -> _Node[T]:
    top = node.left
    assert top is not None, "a rotation needs the child that rises"
    node.left, top.right = top.right, node
    _refresh(node)
    _refresh(top)
    return top


def _rotate_left[T](node: _Node[T]) -> _Node[T]:
    top = node.right
    assert top is not None, "a rotation needs the child that rises"
    node.right, top.left = top.left, node
    _refresh(node)
    _refresh(top)
    return top


def _balance[T](node: _Node[T]) -> _Node[T]:
    """Restore the balance of a node whose subtrees are balanced; return the subtree's new root."""
    lean = _height(node.left) - _height(node.right)
    if lean > 1:
        left = node.left
        assert left is not None, "the taller side is not empty"
        if _height(left.left) < _height(left.right):
            node.left = _rotate_left(left)
        return _rotate_right(node)
    if lean < -1:
        right = node.right
        assert right is not None, "the taller side is not empty"
        if _height(right.right) < _height(right.left):
            node.right = _rotate_right(right)
        return _rotate_left(node)
    _refresh(node)
    return node


def _insert[T](node: _Node[T] | None, new: _Node[T]) -> _Node[T]:
    if node is None:
        return new
    if node.precedes(new.start, new.end):
        node.right = _insert(node.right, new)
    else:
        assert (node.start, node.end) != (new.start, new.end), "an interval is added once"
        node.left = _insert(node.left, new)
    return _balance(node)


def _remove[T](node: _Node[T] | None, start: bytes, end: bytes) -> _Node[T] | None:
    assert node is not None, "the interval is in the tree"
    if node.start == start and node.end == end:
        return _join(node.left, node.right)
    if node.precedes(start, end):
        node.right = _remove(node.right, start, end)
    else:
        node.left = _remove(node.left, start, end)
    return _balance(node)


def _join[T](left: _Node[T] | None, right: _Node[T] | None) -> _Node[T] | None:
    if left is None:
        return right
    if right is None:
        return left
    rest, first = _pop_first(right)
    first.left, first.right = left, rest
    return _balance(first)


def _pop_first[T](node: _Node[T]) -> tuple[_Node[T] | None, _Node[T]]:
    """Remove the smallest node; return (the remaining subtree, that node)."""
    if node.left is None:
        return node.right, node
    rest, first = _pop_first(node.left)
    node.left = rest
    return _balance(node), first
