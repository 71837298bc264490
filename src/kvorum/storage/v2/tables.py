"""The records of the v2 store in the backend, so that a restart finds everything that was applied.

Three tables are written while an entry is applied, in the transaction that also updates the consistent index:

| table | key | value |
|---|---|---|
| ``v2`` | ``state`` | the index and the counts of writes (``stats.py``) |
| ``v2`` | ``lacksAfter`` | the log index after which the tree lacks writes; missing if it is complete |
| ``v2_node`` | a node's ID, 8 bytes | created and modified index, expiry, flags, parent's ID, name, value |
| ``v2_event`` | the event's position in the ring, 2 bytes | action, and the two nodes that it shows |

Nodes have numbers as keys, because names may be longer than LMDB's keys. A directory has a lower number than
its content, so one pass over the table builds the tree. The first versions of Kvorum wrote a node's path
instead of its parent and name. Such records are still read. Those versions cannot read the present ones.

No record depends on this member's clock: the ``ttl`` in events is not stored, but computed from the expiry.
"""

import struct
from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Final, final

from kvorum.base import limits
from kvorum.base.steps import interruptible
from kvorum.base.tables import BackendTables
from kvorum.storage.v2 import event as events
from kvorum.storage.v2.event import NodeView, V2Event
from kvorum.storage.v2.node import TreeNode, new_root
from kvorum.storage.v2.stats import NOTHING_DONE, Stats

STATE_TABLE: Final = b"v2"
NODE_TABLE: Final = b"v2_node"
EVENT_TABLE: Final = b"v2_event"
STATE_KEY: Final = b"state"
LACKS_KEY: Final = b"lacksAfter"
_ID_BYTES: Final = 8
_NODE_KEY: Final = struct.Struct(">Q")
_NODE: Final = struct.Struct(">QQqBI")
_NODE_AND_PARENT: Final = struct.Struct(">QQqBIQ")
_EVENT_KEY: Final = struct.Struct(">H")
_EVENT: Final = struct.Struct(">BB")
_VIEW: Final = struct.Struct(">QQqBII")

_ACTIONS: Final = (
    events.CREATE,
    events.SET,
    events.UPDATE,
    events.DELETE,
    events.COMPARE_AND_SWAP,
    events.COMPARE_AND_DELETE,
    events.EXPIRE,
)
"""The actions. A record contains the position in this list."""
_EVENT_HEADS: Final = {
    action: [_EVENT.pack(number, flags) for flags in range(4)] for number, action in enumerate(_ACTIONS)
}
"""The beginning of a record, by action and flags."""

_REFRESH: Final = 1
_HAS_PREV: Final = 2
_DIR: Final = 1
_HAS_VALUE: Final = 2
_HAS_PARENT: Final = 4
"""A node's record has its parent and name, and not its path."""
_MEMBERS: Final = "0"
"""The name of the top directory with the cluster's members."""


@final
class Records:
    """The store's records in the backend."""

    __slots__ = ("_event", "_last_id", "_node", "_state")

    def __init__(self, tables: BackendTables) -> None:
        self._state: Final = tables.table(STATE_TABLE)
        self._node: Final = tables.table(NODE_TABLE)
        self._event: Final = tables.table(EVENT_TABLE)
        self._last_id = -2
        """The ID of the node that was stored last."""

    def put_state(self, index: int, stats: Stats) -> None:
        self._state.put(STATE_KEY, stats.pack(index), True)

    def load_state(self, stats: Stats) -> int:
        """Load the counts into ``stats``. Returns the index, or 0 if nothing is stored."""
        return stats.unpack(self._state.get(STATE_KEY) or NOTHING_DONE)

    def put_lacks_after(self, index: int | None) -> None:
        """Store the log index after which the tree lacks writes, or None for a complete tree."""
        if index is None:
            self._state.delete(LACKS_KEY)
        else:
            self._state.put(LACKS_KEY, pack_log_index(index))

    def load_lacks_after(self) -> int | None:
        return unpack_log_index(self._state.get(LACKS_KEY))

    def put_node(self, node: TreeNode) -> None:
        name = node.name.encode("utf-8", "surrogateescape")
        flags = _HAS_PARENT if node.children is None else _HAS_PARENT | _DIR
        head = _NODE_AND_PARENT.pack(
            node.created_index,
            node.modified_index,
            node.expires,
            flags,
            _ID_BYTES + len(name),
            node.parent_id,
        )
        is_adjacent, self._last_id = 0 <= node.id - self._last_id <= 1, node.id
        record = head + name + node.value.encode("utf-8", "surrogateescape")
        self._node.put(_NODE_KEY.pack(node.id), record, is_adjacent)

    def delete_node(self, node: TreeNode) -> None:
        self._node.delete(_NODE_KEY.pack(node.id))

    def nodes(self) -> Iterator[tuple[bytes, bytes]]:
        return self._node.iterate()

    def put_event(self, event: V2Event) -> None:
        """Store an event. It replaces the oldest one if the ring is full."""
        prev = event.prev_node
        flags = (_REFRESH if event.refresh else 0) | (0 if prev is None else _HAS_PREV)
        record = _EVENT_HEADS[event.action][flags] + _pack_view(event.node)
        if prev is not None:
            record += _pack_view(prev)
        self._event.put(_EVENT_KEY.pack(event.index % limits.V2_HISTORY_EVENTS), record, True)

    def delete_event(self, event: V2Event) -> None:
        """Delete an event that no newer one has replaced."""
        self._event.delete(_EVENT_KEY.pack(event.index % limits.V2_HISTORY_EVENTS))

    def replace_events(self, history: Iterable[V2Event]) -> None:
        """Store other events instead of the present ones."""
        for key, _ in list(self._event.iterate()):
            self._event.delete(key)
        for event in history:
            self.put_event(event)

    def events(self) -> list[V2Event]:
        """Return the history, oldest first, without TTLs."""
        return sorted_events(record for _, record in self._event.iterate())


def pack_log_index(index: int) -> bytes:
    return index.to_bytes(8, "big")


def unpack_log_index(record: bytes | None) -> int | None:
    return None if record is None else int.from_bytes(record, "big")


@final
class StoredTree:
    """The tree that the records of nodes describe. ``nodes`` has all but the root, in the order of their IDs.

    Raises:
        AssertionError: the records are not a tree.
    """

    def __init__(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        self.root: Final = new_root()
        self.nodes: Final[list[TreeNode]] = []
        self._directories: Final = {0: self.root}
        self._paths: Final[dict[int, str]] = {}
        """The paths of the directories that ``path_of`` has needed, by ID."""
        for key, record in interruptible(records):
            self._add(self._unpack_node(key, record))

    def add_missing(self, namespaces: Iterable[str]) -> list[TreeNode]:
        """Create the top directories with these paths, unless they exist. Returns the new ones."""
        known = len(self.nodes)
        for name in sorted({path[1:] for path in namespaces}.difference(self.root.children or ())):
            self._add(TreeNode(self.next_id, self.root, name, 0, is_dir=True))
        return self.nodes[known:]

    @property
    def next_id(self) -> int:
        return self.nodes[-1].id + 1 if self.nodes else 1

    def path_of(self, node: TreeNode) -> str:
        above = self._paths.get(node.parent_id)
        if above is None:
            names, directory = [], node
            while directory is not self.root:
                directory = self._directories[directory.parent_id]
                names.append(directory.name)
            above = self._paths[node.parent_id] = "/".join(reversed(names))
        return f"{above}/{node.name}"

    def fingerprints(self) -> list[bytes]:
        """Return a checksum of each node, sorted. It leaves out the IDs, which differ between members."""
        checksums = {0: b""}
        for node in interruptible(self.nodes):
            fields = (node.name, node.value, node.created_index, node.modified_index, node.expires)
            text = repr((*fields, node.children is None))
            checksums[node.id] = sha256(checksums[node.parent_id] + text.encode()).digest()
        return sorted(checksums.values())

    def _add(self, node: TreeNode) -> None:
        siblings = self._directories[node.parent_id].children
        assert siblings is not None
        assert node.name not in siblings, "the v2 tree has two nodes with the same path"
        siblings[node.name] = node
        self.nodes.append(node)
        if node.children is not None:
            self._directories[node.id] = node

    def _unpack_node(self, key: bytes, record: bytes) -> TreeNode:
        created, modified, expires, flags, size = _NODE.unpack_from(record)
        parent_id, path = _place_in(record)
        parent = self._directories.get(parent_id)
        *above, name = path.split("/")
        for part in above:
            parent = None if parent is None else (parent.children or {}).get(part)
        is_placed = parent is not None and parent.children is not None
        assert is_placed, f"the v2 tree has {path!r}, but not the directory it is in"
        value = record[_NODE.size + size :].decode("utf-8", "surrogateescape")
        (node_id,) = _NODE_KEY.unpack(key)
        node = TreeNode(node_id, parent, name, created, value, expires, is_dir=bool(flags & _DIR))
        node.modified_index = modified
        return node


def _place_in(record: bytes) -> tuple[int, str]:
    """Return the ID of a directory, and a node's path from there. Except in old records, that is its name."""
    _, _, _, flags, size = _NODE.unpack_from(record)
    if flags & _HAS_PARENT:
        parent_id, start = _NODE_KEY.unpack_from(record, _NODE.size)[0], _NODE.size + _NODE_KEY.size
    else:
        parent_id, start = 0, _NODE.size + len("/")
    return parent_id, record[start : _NODE.size + size].decode("utf-8", "surrogateescape")


def orphans_among(records: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, str]]:
    """Return the key and the name of each node that lacks a directory above it, after records were lost."""
    directories = {(0, "")}
    orphans: list[tuple[bytes, str]] = []
    for key, record in records:
        parent_id, path = _place_in(record)
        if (parent_id, path.rpartition("/")[0]) not in directories:
            orphans.append((key, path))
        elif _NODE.unpack_from(record)[3] & _DIR:
            directories.add((_NODE_KEY.unpack(key)[0], ""))
            directories.add((parent_id, path))
    return orphans


def select_nodes(records: Iterable[tuple[bytes, bytes]], *, members: bool) -> Iterator[tuple[bytes, bytes]]:
    """Yield the record of ``/0``, and either those below it (``members``) or all others."""
    inside: set[int] = set()
    for key, record in interruptible(records):
        parent_id, path = _place_in(record)
        is_top = not parent_id and path == _MEMBERS
        is_below = parent_id in inside or (not parent_id and path.startswith(f"{_MEMBERS}/"))
        if is_top or is_below:
            inside.update(_NODE_KEY.unpack(key))
        if is_top or is_below == members:
            yield key, record


def client_node_checksums(records: Iterable[tuple[bytes, bytes]]) -> Iterator[bytes]:
    """Yield a checksum for each record, without building the tree. It does not depend on the nodes' IDs.

    It is empty for the top directories, which a store creates by itself, and for the members below ``/0``.
    """
    directories = {0: b""}
    for key, record in select_nodes(records, members=False):
        created, modified, expires, flags, size = _NODE.unpack_from(record)
        parent_id, path = _place_in(record)
        place = directories[parent_id]
        for name in path.split("/"):
            place = sha256(place + name.encode("utf-8", "surrogateescape")).digest()
        if flags & _DIR:
            directories[_NODE_KEY.unpack(key)[0]] = place
        fields = place + _NODE.pack(created, modified, expires, flags & _DIR, 0)
        is_top = not parent_id and "/" not in path
        yield b"" if is_top else sha256(fields + record[_NODE.size + size :]).digest()


def has_client_nodes(records: Iterable[tuple[bytes, bytes]]) -> bool:
    return any(client_node_checksums(records))


def cluster_directories(tables: BackendTables) -> dict[str, dict[str, TreeNode]]:
    """Return the content of each directory in ``/0``, such as ``members``. It reads the whole table."""
    top = StoredTree(select_nodes(Records(tables).nodes(), members=True)).root.children or {}
    directories = (top[_MEMBERS].children or {}) if top else {}
    return {name: node.children or {} for name, node in directories.items()}


def sorted_events(records: Iterable[bytes]) -> list[V2Event]:
    """Parse the table of events. Returns them oldest first, without TTLs."""
    found = [_unpack_event(record) for record in interruptible(records)]
    found.sort(key=_index_of)
    return found


def _index_of(event: V2Event) -> int:
    return event.index


def _pack_view(view: NodeView) -> bytes:
    key = view.key.encode("utf-8", "surrogateescape")
    value = view.value
    if value is None:
        flags = _DIR if view.dir else 0
        return _VIEW.pack(view.modified_index, view.created_index, view.expiration, flags, len(key), 0) + key
    raw = value.encode("utf-8", "surrogateescape")
    head = _VIEW.pack(
        view.modified_index, view.created_index, view.expiration, _HAS_VALUE, len(key), len(raw)
    )
    return head + key + raw


def _unpack_view(record: bytes, at: int) -> tuple[NodeView, int]:
    modified, created, expiration, flags, key_size, value_size = _VIEW.unpack_from(record, at)
    at += _VIEW.size
    middle, end = at + key_size, at + key_size + value_size
    value = record[middle:end].decode("utf-8", "surrogateescape") if flags & _HAS_VALUE else None
    key = record[at:middle].decode("utf-8", "surrogateescape")
    return NodeView(key, modified, created, value, bool(flags & _DIR), expiration), end


def _unpack_event(record: bytes) -> V2Event:
    number, flags = _EVENT.unpack_from(record)
    node, end = _unpack_view(record, _EVENT.size)
    prev = _unpack_view(record, end)[0] if flags & _HAS_PREV else None
    return V2Event(_ACTIONS[number], node, prev, node.modified_index, bool(flags & _REFRESH))
