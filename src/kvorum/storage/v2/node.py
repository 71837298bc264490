"""A node of the tree: a value, or a directory of nodes by name.

A node has its name, but not its path. The directories of one key with 40,000 parts would need 1.6 GB for
their paths, and a member of etcd logs such keys. So callers pass the path by which they have found a node.

Source: etcd 3.4.23 ``v2store/node.go``.
"""

import sys
from collections.abc import Iterator
from typing import Final, final

from kvorum.storage.v2.errors import NOT_FILE, TEST_FAILED, V2Error
from kvorum.storage.v2.event import NodeView
from kvorum.storage.v2.paths import join
from kvorum.storage.v2.times import NANOSECONDS

_FIELDS_BYTES: Final = 168
"""A node's JSON in a snapshot without name, path and value, at most."""
_PLAIN: Final = bytes(code for code in range(0x20, 0x80) if code not in b'"\\<>&?')
"""Characters that take one byte in JSON. The question mark stands for all characters beyond ASCII."""
_ESCAPED: Final = 0xFF
_MARK_ESCAPED: Final = bytes(code if code in _PLAIN else _ESCAPED for code in range(256))
_UNIQUE_NAME_BYTES: Final = 1 + 2 * 20
"""What a POST adds: a slash and 20 digits in the path, and those digits as the name."""


def growth_of(path: str, value: str) -> int:
    """Return how many bytes a write adds to a snapshot's JSON, at most. It may create all its directories."""
    path_bytes = _measure(path)
    directories = path.count("/") * (_FIELDS_BYTES + 2 * path_bytes)
    return directories + _FIELDS_BYTES + path_bytes + _UNIQUE_NAME_BYTES + _measure(value)


def _measure(text: str) -> int:
    """Return how many bytes a text takes in JSON, at most. An escaped character takes six."""
    raw = text.encode("ascii", "replace")
    marked = raw.translate(_MARK_ESCAPED)
    return len(raw) if marked == raw else len(raw) + 5 * marked.count(_ESCAPED)


def seconds_until(expires: int, now: int) -> int:
    """Return the whole seconds from ``now`` to ``expires`` (nanoseconds), rounded up, or 0 for no expiry."""
    return -((now - expires) // NANOSECONDS) if expires else 0


@final
class TreeNode:
    """A value, or a directory if ``children`` is not None.

    ``expires`` is in nanoseconds since 1970, or 0. ``id`` is the key of the node's record in the backend.
    The node keeps only the ID of its ``parent``, so there are no cycles. The root has no parent.
    ``path_bytes`` is the size of the path in JSON, at most. ``is_plain`` means that path and value can be
    written as JSON without escapes.
    Once a node is in the store's tree, only the content of ``children`` changes.
    """

    __slots__ = (
        "children",
        "created_index",
        "expires",
        "id",
        "is_plain",
        "json_bytes",
        "modified_index",
        "name",
        "parent_id",
        "path_bytes",
        "value",
    )

    def __init__(
        self,
        node_id: int,
        parent: TreeNode | None,
        name: str,
        index: int,
        value: str = "",
        expires: int = 0,
        *,
        is_dir: bool = False,
    ) -> None:
        name_bytes, value_bytes = _measure(name), _measure(value)
        is_plain = name_bytes + value_bytes == len(name) + len(value)
        self.id: Final = node_id
        self.parent_id: Final[int] = 0 if parent is None else parent.id
        self.name: Final = name
        self.created_index = index
        self.modified_index = index
        self.value: Final = value
        self.path_bytes: Final[int] = 0 if parent is None else parent.path_bytes + 1 + name_bytes
        self.json_bytes: Final[int] = _FIELDS_BYTES + self.path_bytes + name_bytes + value_bytes
        self.is_plain: Final[bool] = is_plain and (parent is None or parent.is_plain)
        self.expires = expires
        self.children: dict[str, TreeNode] | None = {} if is_dir else None

    def changed(self, parent: TreeNode, index: int, value: str, expires: int) -> TreeNode:
        """Return the node with a new value and expiry. ``index`` is that of the change."""
        node = TreeNode(self.id, parent, self.name, self.created_index, value, expires)
        node.children = self.children
        node.modified_index = index if self.children is None else self.modified_index  # as in etcd
        return node

    def view(self, path: str, now: int) -> NodeView:
        """Return the node as events show it, without its content. Its TTL counts from ``now``."""
        expires = self.expires
        is_dir = self.children is not None
        return NodeView(
            path,
            self.modified_index,
            self.created_index,
            None if is_dir else self.value,
            is_dir,
            expires,
            seconds_until(expires, now) if expires else 0,
            self.is_plain,
        )

    def listing(self, path: str, now: int, recursive: bool, ordered: bool) -> NodeView:
        """Return the node as reads show it: with a directory's content, or its subtree if ``recursive``.

        Hidden nodes, whose name begins with ``_``, are left out. ``ordered`` sorts by key.
        """
        top = self.view(path, now)
        waiting = [(self, top)]
        while waiting:
            node, view = waiting.pop()
            if node.children is None:
                continue
            names = [name for name in node.children if name[0] != "_"]
            if ordered:
                names.sort()
            prefix, shown = join(view.key, ""), [node.children[name] for name in names]
            nodes = [child.view(prefix + child.name, now) for child in shown]
            view.nodes = nodes
            if recursive:
                waiting += [pair for pair in zip(shown, nodes, strict=True) if pair[0].children is not None]
        return top

    def subtree(self) -> list[TreeNode]:
        """Return the node and everything below it, each directory before its content."""
        nodes = [self]
        for node in nodes:
            if node.children:
                nodes.extend(node.children.values())
        return nodes

    def walk(
        self, path: str, *, levels: int = sys.maxsize, ordered: bool = False
    ) -> Iterator[tuple[int, str, TreeNode]]:
        """Yield the level, path and node of this node (level 0) and of those below it, depth first.

        Nodes below ``levels`` are left out. ``ordered`` sorts by the bytes of the names, as Go sorts maps.
        """
        # For each open directory: the length of its path, and its remaining nodes.
        directories: list[tuple[int, Iterator[TreeNode]]] = []
        node = self
        while True:
            yield len(directories), path, node
            if node.children and len(directories) < levels:
                children = node.children.values()
                content = iter(sorted(children, key=_bytes_of_name) if ordered else children)
                directories.append((0 if path == "/" else len(path), content))
            while directories:
                length, content = directories[-1]
                if (following := next(content, None)) is not None:
                    node, path = following, f"{path[:length]}/{following.name}"
                    break
                directories.pop()
            else:
                return


def new_root() -> TreeNode:
    """Return the root of an empty tree. It has no record."""
    return TreeNode(0, None, "", 0, is_dir=True)


def compare(node: TreeNode, path: str, prev_value: str, prev_index: int, index: int) -> V2Error | None:
    """Return the error of a comparison with a node, or None. ``index`` is the store's index."""
    if node.children is not None:
        return V2Error(NOT_FILE, path, index)
    value_differs = bool(prev_value) and node.value != prev_value
    index_differs = bool(prev_index) and node.modified_index != prev_index
    if not value_differs and not index_differs:
        return None
    causes = []
    if value_differs:
        causes.append(f"[{prev_value} != {node.value}]")
    if index_differs:
        causes.append(f"[{prev_index} != {node.modified_index}]")
    return V2Error(TEST_FAILED, " ".join(causes), index)


def _bytes_of_name(node: TreeNode) -> bytes:
    return node.name.encode("utf-8", "surrogateescape")
