"""Creates the JSON of a directory with very many nodes in steps, while other requests change the tree.

A listing shows the tree as it was when the listing began. So it ends, however fast other clients write.
Before the store changes what a directory contains, it saves the old child in each running listing
(``Listing.save``). This takes the same time for a directory of any size. Nodes themselves never change.

A listing saves at most one node for each change during its steps. The number of its steps depends only on the
nodes that it shows.
"""

from collections import deque
from collections.abc import Iterator
from heapq import merge
from itertools import chain, islice
from typing import Final, final

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.storage.v2.errors import RAFT_INTERNAL, V2Error
from kvorum.storage.v2.event import LONG_VALUE, NodeView
from kvorum.storage.v2.node import TreeNode
from kvorum.storage.v2.paths import clean, join
lazy from kvorum.storage.v2.store import V2Store

STEP_NODES: Final = 500
"""Nodes in one step, which takes a millisecond."""
STEP_CHARACTERS: Final = 1 << 17
"""Characters of JSON after which a step ends, because values may be large."""
_RUN_NODES: Final = 2048
"""Nodes that are sorted in one step."""
_VISIT_CHARACTERS: Final = 16
"""The characters that are written in the time of visiting a hidden node."""
TOO_LARGE: Final = "the listing is too large; list a part of the directory"
"""The cause of the error for JSON above V2_TREE_BYTES. Only members of etcd can write such a tree."""


def is_long(tree: V2Store, path: str, recursive: bool) -> bool:
    """Return whether a read returns more than one step."""
    try:
        waiting = [tree.find(clean(path))]
    except V2Error:
        return False
    nodes = characters = 0
    for directory in waiting:
        children = directory.children
        if not children:
            continue
        nodes += len(children)
        if nodes > STEP_NODES:
            return True
        for child in children.values():
            characters += child.path_bytes + len(child.value)
            if recursive and child.children:
                waiting.append(child)
    return characters > STEP_CHARACTERS


def list_in_steps(
    tree: V2Store, path: str, recursive: bool, ordered: bool, trim: str
) -> Steps[tuple[deque[bytes], int]]:
    """Return the JSON of a directory's listing in pieces, as ``NodeView.to_json``, and the store's index.

    Raises:
        V2Error: as ``V2Store.get``.
    """
    node, now = tree.read(path, recursive)
    index = tree.index
    listing = Listing(now, recursive, ordered, trim)
    tree.listings[listing] = None
    try:
        yield from listing.write(clean(path), node)
    finally:
        tree.listings.pop(listing, None)
    return listing.pieces, index


@final
class Listing:
    """A running listing. ``now`` is the time for TTLs, and ``trim`` a prefix to remove from keys.

    ``pieces`` is the JSON so far.
    """

    __slots__ = ("_now", "_ordered", "_parts", "_recursive", "_saved", "_size", "_trim", "_work", "pieces")

    def __init__(self, now: int, recursive: bool, ordered: bool, trim: str) -> None:
        self.pieces: Final[deque[bytes]] = deque()
        self._now: Final = now
        self._recursive: Final = recursive
        self._ordered: Final = ordered
        self._trim: Final = trim
        self._saved: Final[dict[int, dict[str, TreeNode | None]]] = {}
        """By a directory's ID and a child's name: the child when the listing began, or None without one."""
        self._parts: Final[list[str]] = []
        self._size = 0
        self._work = 0
        """The characters written and children visited in this step."""

    def save(self, directory: TreeNode, name: str, child: TreeNode | None) -> None:
        """Keep a child that the store is about to replace or remove; None if it adds a new one."""
        self._saved.setdefault(directory.id, {}).setdefault(name, child)

    def write(self, path: str, top: TreeNode) -> Steps[None]:
        """Write the JSON of the node at a clean path, and of its content."""
        # A level is the end of a directory's JSON, the length of its prefix, and its remaining nodes.
        # The prefix is the directory's path and a slash. It is cut from ``path``, which belongs to the last
        # node, because the prefixes of all levels could take gigabytes.
        levels: list[tuple[str, int, Iterator[TreeNode]]] = [("", path.rindex("/") + 1, iter((top,)))]
        separator = ""
        while levels:
            closing, length, rest = levels[-1]
            prefix = path[: length - 1] + "/"
            node, separator = self._add_plain_values(prefix, rest, separator)
            if node is None:
                levels.pop()
                self._add(closing)
                self._work += length // _VISIT_CHARACTERS  # the prefix was copied
                separator = ","
                yield from self._pause_if_full()
                continue
            shown: Iterator[TreeNode] | None = None
            if node.children is not None and (self._recursive or node is top):
                shown = yield from self._shown(node)
            path = prefix + node.name
            view = node.view(path, self._now)
            if shown is None:
                if len(node.value) < LONG_VALUE:
                    self._add(separator + view.to_json(self._trim))
                else:
                    self._add(separator)
                    yield from self._add_long(view)
                separator = ","
            else:
                self._add(separator + view.opening(self._trim))
                levels.append((view.closing(), len(join(path, "")), shown))
                separator = ""
            yield from self._pause_if_full()
        self._end_piece()

    def _pause_if_full(self) -> Steps[None]:
        if len(self._parts) >= STEP_NODES or self._work >= STEP_CHARACTERS:
            self._end_piece()
            yield

    def _add_plain_values(
        self, prefix: str, nodes: Iterator[TreeNode], separator: str
    ) -> tuple[TreeNode | None, str]:
        """Write values without escapes and expiry, until the step is full. Their views take twice as long.

        Returns:
            The next node, which the caller must write, or None at the end; and the separator before it.
        """
        parts, prefix = self._parts, prefix.removeprefix(self._trim)
        for node in islice(nodes, max(0, STEP_NODES - 1 - len(parts))):
            work = self._work + node.json_bytes
            if work >= STEP_CHARACTERS or not node.is_plain or node.children is not None or node.expires:
                return node, separator
            self._work = work
            parts.append(
                f'{separator}{{"key":"{prefix}{node.name}","value":"{node.value}",'
                f'"modifiedIndex":{node.modified_index},"createdIndex":{node.created_index}}}'
            )
            separator = ","
        return next(nodes, None), separator

    def _add_long(self, view: NodeView) -> Steps[None]:
        for piece in view.in_pieces(self._trim):
            self._add(piece)
            if self._work >= STEP_CHARACTERS:
                self._end_piece()
                yield

    def _add(self, part: str) -> None:
        self._parts.append(part)
        self._work += len(part)

    def _end_piece(self) -> None:
        self.pieces.append("".join(self._parts).encode())
        self._size += len(self.pieces[-1])
        if self._size > limits.V2_TREE_BYTES:
            self.pieces.clear()
            raise V2Error(RAFT_INTERNAL, TOO_LARGE)
        self._parts.clear()
        self._work = 0

    def _shown(self, directory: TreeNode) -> Steps[Iterator[TreeNode] | None]:
        """Return the nodes that were in a directory, except hidden ones; None if there were none."""
        children = [*(directory.children or {}).values()]
        saved = self._saved.pop(directory.id, {})
        children += [child for child in saved.values() if child is not None]
        self._work += _VISIT_CHARACTERS * len(children)
        runs: list[list[TreeNode]] = []
        for at in range(0, len(children), _RUN_NODES):
            if at:
                yield
            run = [
                child
                for child in children[at : at + _RUN_NODES]
                if child.name[0] != "_" and (not saved or saved.get(child.name, child) is child)
            ]
            if self._ordered:
                run.sort(key=_name_of)
            if run:
                runs.append(run)
        if not runs:
            return None
        return merge(*runs, key=_name_of) if self._ordered else chain.from_iterable(runs)


def _name_of(node: TreeNode) -> str:
    return node.name
