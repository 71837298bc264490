"""The shape of the tree decides about reversed ranges, so it must be a red-black tree as in etcd."""

from random import Random

import pytest

from kvorum.state.auth.search_tree import SearchTree


def checked(node):
    """Return the ranges below a node in order, and the number of black nodes on each path."""
    if node is None:
        return [], 0
    (left, black), (right, other) = map(checked, node.children)
    assert black == other
    assert not (node.is_red and any(child and child.is_red for child in node.children))
    return [*left, (node.begin, node.end), *right], black + (not node.is_red)


@pytest.mark.parametrize("sorts_ends", [False, True])
def test_the_tree_is_ordered_and_balanced(sorts_ends):
    for size in range(1, 40):
        random = Random(size)
        ranges = [(b"%d" % random.randrange(10), random.choice((b"", b"x", b"y"))) for _ in range(size)]
        root = SearchTree(ranges, sorts_ends=sorts_ends)._root
        assert not root.is_red
        assert checked(root)[0] == sorted(ranges, key=lambda one: (one[0], sorts_ends and (one[1] or b"z")))


def test_a_range_contains_its_beginning_but_not_its_end():
    tree = SearchTree([(b"b", b"d"), (b"f", b"g"), (b"i", b"")], sorts_ends=False)
    assert bytes(key for key in b"abcdefghij" if tree.finds(bytes([key]), b"g")) == b"bcfij"
    assert not tree.finds(b"j", b"f")  # the search stops at the root
