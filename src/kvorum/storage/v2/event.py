"""Changes (``V2Event``) and nodes (``NodeView``) as clients see them. Their JSON equals etcd's byte for byte.

An event is created once, when its log entry is applied. The response, the history and all watchers share it,
so it must not change. Source: etcd 3.4.23 ``v2store/event.go``, ``node_extern.go``; Go ``encoding/json``.
"""

from collections.abc import Callable, Iterator
from typing import Final, final

from kvorum.base.go_json import json_pieces, json_string, lossless_json_string
from kvorum.storage.v2.times import format_time

GET: Final = "get"
CREATE: Final = "create"
SET: Final = "set"
UPDATE: Final = "update"
DELETE: Final = "delete"
COMPARE_AND_SWAP: Final = "compareAndSwap"
COMPARE_AND_DELETE: Final = "compareAndDelete"
EXPIRE: Final = "expire"

_WRITING: Final = frozenset((SET, COMPARE_AND_SWAP, CREATE, UPDATE))

LONG_VALUE: Final = 1 << 16
"""Characters from which the JSON of a value is written in pieces. It takes up to 10 ms."""


@final
class NodeView:
    """A node as clients see it.

    ``value`` is None for directories and deleted nodes. ``expiration`` is in nanoseconds since 1970, or 0.
    ``ttl`` is the number of whole seconds to it when this view was created. ``nodes`` is the listed content
    of a directory, or None. ``is_plain`` is True only if key and value need no escapes in JSON.
    """

    __slots__ = (
        "created_index",
        "dir",
        "expiration",
        "is_plain",
        "key",
        "modified_index",
        "nodes",
        "ttl",
        "value",
    )

    def __init__(
        self,
        key: str,
        modified_index: int,
        created_index: int,
        value: str | None = None,
        is_dir: bool = False,
        expiration: int = 0,
        ttl: int = 0,
        is_plain: bool = False,
    ) -> None:
        self.key = key
        self.value = value
        self.dir = is_dir
        self.expiration = expiration
        self.ttl = ttl
        self.is_plain = is_plain
        self.nodes: list[NodeView] | None = None
        self.modified_index = modified_index
        self.created_index = created_index

    def to_json(self, trim: str = "") -> str:
        """Return etcd's JSON of the node and its listed content. ``trim`` is a prefix to remove from keys."""
        if not self.nodes:
            return self.leaf_json(trim)
        # Directories may be nested deeper than Python's stack. A level is a directory and its remaining
        # nodes.
        levels = [(self, iter(self.nodes))]
        parts = [self.opening(trim)]
        separator = ""
        while levels:
            node, rest = levels[-1]
            child = next(rest, None)
            if child is None:
                levels.pop()
                parts.append(node.closing())
                separator = ","
            elif child.nodes:
                levels.append((child, iter(child.nodes)))
                parts += (separator, child.opening(trim))
                separator = ""
            else:
                parts += (separator, child.leaf_json(trim))
                separator = ","
        return "".join(parts)

    def leaf_json(self, trim: str) -> str:
        """Return the JSON of the node without its content."""
        value = self.value
        if value is not None:
            key, expiry = self.key.removeprefix(trim), ""
            if not self.is_plain:
                key, value = json_string(key)[1:-1], json_string(value)[1:-1]
            if self.expiration:
                expiry = f',"expiration":"{format_time(self.expiration)}"'
                expiry += f',"ttl":{self.ttl}' if self.ttl else ""
            return (
                f'{{"key":"{key}","value":"{value}"{expiry},'
                f'"modifiedIndex":{self.modified_index},"createdIndex":{self.created_index}}}'
            )
        return "{" + ",".join(self._members_before(trim) + self._members_after()) + "}"

    def to_lossless_json(self) -> str:
        """Return the JSON of the node for a snapshot, which keeps bytes that are not UTF-8."""
        return "{" + ",".join(self._members_before("", lossless_json_string) + self._members_after()) + "}"

    def in_pieces(self, trim: str) -> Iterator[str]:
        """Yield the text of ``to_json`` in pieces, if the value is long."""
        if not self.value or len(self.value) < LONG_VALUE:
            yield self.to_json(trim)
            return
        value = self.value
        rest = NodeView(
            self.key, self.modified_index, self.created_index, "", False, self.expiration, self.ttl
        )
        # Only the value is found, because all quotes in the key are escaped.
        before, name, after = rest.to_json(trim).partition('"value":')
        yield before + name
        yield from json_pieces(value)
        yield after.removeprefix('""')

    def opening(self, trim: str) -> str:
        return "{" + "".join([member + "," for member in self._members_before(trim)]) + '"nodes":['

    def closing(self) -> str:
        return "]" + "".join(["," + member for member in self._members_after()]) + "}"

    def _members_before(self, trim: str, quote: Callable[[str], str] = json_string) -> list[str]:
        """Return the fields before ``nodes``. Empty ones are left out, as with Go's ``omitempty``."""
        members: list[str] = []
        key = self.key.removeprefix(trim)
        if key:
            members.append(f'"key":{quote(key)}')
        if self.value is not None:
            members.append(f'"value":{quote(self.value)}')
        if self.dir:
            members.append('"dir":true')
        if self.expiration:
            members.append(f'"expiration":"{format_time(self.expiration)}"')
        if self.ttl:
            members.append(f'"ttl":{self.ttl}')
        return members

    def _members_after(self) -> list[str]:
        members: list[str] = []
        if self.modified_index:
            members.append(f'"modifiedIndex":{self.modified_index}')
        if self.created_index:
            members.append(f'"createdIndex":{self.created_index}')
        return members


@final
class V2Event:
    """The result of an operation: ``node`` after it, and ``prev_node`` before it, or None.

    ``etcd_index`` is the store's index at the time of the response (header ``X-Etcd-Index``). Events with
    ``refresh`` are in the history, but don't wake watchers.
    """

    __slots__ = ("action", "characters", "etcd_index", "index", "node", "prev_node", "refresh", "value_size")

    def __init__(
        self,
        action: str,
        node: NodeView,
        prev_node: NodeView | None = None,
        etcd_index: int = 0,
        refresh: bool = False,
    ) -> None:
        self.action = action
        self.node = node
        self.prev_node = prev_node
        self.etcd_index = etcd_index
        self.refresh = refresh
        self.index = node.modified_index
        """The index of the change."""
        self.value_size = len(node.value or "") + (0 if prev_node is None else len(prev_node.value or ""))
        """The number of characters of both values."""
        self.characters = self.value_size + len(node.key) * (1 if prev_node is None else 2)
        """The number of characters of the keys and values."""

    @property
    def is_created(self) -> bool:
        """Whether the operation has created a node. The response has status 201 then."""
        return self.action == CREATE or (self.action == SET and self.prev_node is None)

    @property
    def writes_value(self) -> bool:
        """Whether the response has no nodes if the client asked for ``noValueOnSuccess``."""
        return self.action in _WRITING

    def in_pieces(self, trim: str = "") -> Iterator[str]:
        yield f'{{"action":"{self.action}","node":'
        yield from self.node.in_pieces(trim)
        if self.prev_node is not None:
            yield ',"prevNode":'
            yield from self.prev_node.in_pieces(trim)
        yield "}"

    def to_json(self, trim: str = "", end: str = "") -> bytes:
        """Return the response's body, followed by ``end``.

        ``trim`` (the store's prefix, "/1") is removed from keys.
        """
        prev_node = self.prev_node
        node = self.node.to_json(trim) if self.node.nodes else self.node.leaf_json(trim)
        if prev_node is None:
            return f'{{"action":"{self.action}","node":{node}}}{end}'.encode()
        prev = prev_node.leaf_json(trim)
        return f'{{"action":"{self.action}","node":{node},"prevNode":{prev}}}{end}'.encode()
