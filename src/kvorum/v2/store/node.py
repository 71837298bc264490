"""A node of the tree: a value, or a directory of nodes by name.

Source: etcd 3.4.23 ``v2store/node.go``.
"""

from typing import Final, final

from kvorum.v2.store.errors import NOT_FILE, TEST_FAILED, V2Error
from kvorum.v2.store.event import NodeView
from kvorum.v2.store.times import NANOSECONDS

_FIELDS_BYTES: Final = 168
"""A node's JSON in a snapshot without name, path and value, at most."""
_PLAIN: Final = bytes(code for code in range(0x20, 0x80) if code not in b'"\\<>&?')
"""Characters that take one byte in JSON. The question mark stands for all characters beyond ASCII."""


def json_bytes_of(path: str, value: str) -> int:
    """Return how many bytes a node takes in a snapshot's JSON, at most. An escaped character takes six."""
    return _measure(path, value)[0]


def _measure(path: str, value: str) -> tuple[int, bool]:
    """Return ``json_bytes_of``, and whether all characters are plain."""
    text = (path + path[path.rfind("/") + 1 :] + value).encode("ascii", "replace")
    escaped = len(text.translate(None, _PLAIN))
    return _FIELDS_BYTES + len(text) + 5 * escaped, not escaped


def seconds_until(expires: int, now: int) -> int:
    """Return the whole seconds from ``now`` to ``expires`` (nanoseconds), rounded up, or 0 for no expiry."""
    return -((now - expires) // NANOSECONDS) if expires else 0


@final
class TreeNode:
    """A value, or a directory if ``children`` is not None.

    ``expires`` is in nanoseconds since 1970, or 0. ``id`` is the key of the node's record in the backend.
    ``is_plain`` means that path and value can be written as JSON without escapes.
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
        "path",
        "value",
    )

    def __init__(
        self, node_id: int, path: str, index: int, value: str = "", expires: int = 0, *, is_dir: bool = False
    ) -> None:
        self.id: Final = node_id
        self.path: Final = path
        self.created_index = index
        self.modified_index = index
        self.value: Final = value
        json_bytes, is_plain = _measure(path, value)
        self.json_bytes: Final = json_bytes
        self.is_plain: Final = is_plain
        self.expires = expires
        self.children: dict[str, TreeNode] | None = {} if is_dir else None

    def changed(self, index: int, value: str, expires: int) -> "TreeNode":
        """Return the node with a new value and expiry. ``index`` is that of the change."""
        node = TreeNode(self.id, self.path, self.created_index, value, expires)
        node.children = self.children
        node.modified_index = index if self.children is None else self.modified_index  # as in etcd
        return node

    def view(self, now: int) -> NodeView:
        """Return the node as events show it, without its content. Its TTL counts from ``now``."""
        expires = self.expires
        is_dir = self.children is not None
        return NodeView(
            self.path,
            self.modified_index,
            self.created_index,
            None if is_dir else self.value,
            is_dir,
            expires,
            seconds_until(expires, now) if expires else 0,
        )

    def listing(self, now: int, recursive: bool, ordered: bool) -> NodeView:
        """Return the node as reads show it: with a directory's content, or its subtree if ``recursive``.

        Hidden nodes, whose name begins with ``_``, are left out. ``ordered`` sorts by key.
        """
        top = self.view(now)
        waiting = [(self, top)]
        while waiting:
            node, view = waiting.pop()
            if node.children is None:
                continue
            shown = [child for name, child in node.children.items() if name[0] != "_"]
            if ordered:
                shown.sort(key=_path_of)
            nodes = [child.view(now) for child in shown]
            view.nodes = nodes
            if recursive:
                waiting += [pair for pair in zip(shown, nodes, strict=True) if pair[0].children is not None]
        return top

    def subtree(self) -> "list[TreeNode]":
        """Return the node and everything below it, each directory before its content."""
        nodes = [self]
        for node in nodes:
            if node.children:
                nodes.extend(node.children.values())
        return nodes


def compare(node: TreeNode, prev_value: str, prev_index: int, index: int) -> V2Error | None:
    """Return the error of a comparison with a node, or None. ``index`` is the store's index."""
    if node.children is not None:
        return V2Error(NOT_FILE, node.path, index)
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


def _path_of(node: TreeNode) -> str:
    return node.path
