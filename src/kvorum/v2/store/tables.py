"""The records of the v2 store in the backend, so that a restart finds everything that was applied.

Three tables are written while an entry is applied, in the transaction that also updates the consistent index:

| table | key | value |
|---|---|---|
| ``v2`` | ``state`` | the index and the counts of writes (``stats.py``) |
| ``v2`` | ``lacksAfter`` | the log index after which the tree lacks writes; missing if it is complete |
| ``v2_node`` | a node's ID, 8 bytes | created and modified index, expiry, whether a directory, path, value |
| ``v2_event`` | the event's position in the ring, 2 bytes | action, and the two nodes that it shows |

Nodes have numbers as keys, because paths may be longer than LMDB's keys. No record depends on this member's
clock: the ``ttl`` in events is not stored, but computed from the expiry.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import Final, final

from kvorum import limits
from kvorum.tables import BackendTables
from kvorum.v2.store import event as events
from kvorum.v2.store.event import NodeView, V2Event
from kvorum.v2.store.node import TreeNode
from kvorum.v2.store.stats import NOTHING_DONE, Stats

STATE_TABLE: Final = b"v2"
NODE_TABLE: Final = b"v2_node"
EVENT_TABLE: Final = b"v2_event"
STATE_KEY: Final = b"state"
LACKS_KEY: Final = b"lacksAfter"
_NODE_KEY: Final = struct.Struct(">Q")
_NODE: Final = struct.Struct(">QQqBI")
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
_ACTION_NUMBERS: Final = {action: number for number, action in enumerate(_ACTIONS)}

_REFRESH: Final = 1
_HAS_PREV: Final = 2
_DIR: Final = 1
_HAS_VALUE: Final = 2


@final
class Records:
    """The store's records in the backend."""

    __slots__ = ("_event", "_node", "_state")

    def __init__(self, tables: BackendTables) -> None:
        self._state: Final = tables.table(STATE_TABLE)
        self._node: Final = tables.table(NODE_TABLE)
        self._event: Final = tables.table(EVENT_TABLE)

    def put_state(self, index: int, stats: Stats) -> None:
        """Store the index and the counts."""
        self._state.put(STATE_KEY, stats.pack(index))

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
        """Return what ``put_lacks_after`` stored."""
        return unpack_log_index(self._state.get(LACKS_KEY))

    def put_node(self, node: TreeNode) -> None:
        """Store a node."""
        path = node.path.encode("utf-8", "surrogateescape")
        head = _NODE.pack(
            node.created_index, node.modified_index, node.expires, node.children is not None, len(path)
        )
        self._node.put(_NODE_KEY.pack(node.id), head + path + node.value.encode("utf-8", "surrogateescape"))

    def delete_node(self, node: TreeNode) -> None:
        """Delete a node."""
        self._node.delete(_NODE_KEY.pack(node.id))

    def nodes(self) -> Iterator[TreeNode]:
        """Yield all nodes in no particular order. They are not connected to each other."""
        for key, record in self._node.iterate():
            yield unpack_node(key, record)

    def put_event(self, event: V2Event) -> None:
        """Store an event. It replaces the oldest one if the ring is full."""
        prev = event.prev_node
        flags = (_REFRESH if event.refresh else 0) | (0 if prev is None else _HAS_PREV)
        record = _EVENT.pack(_ACTION_NUMBERS[event.action], flags) + _pack_view(event.node)
        if prev is not None:
            record += _pack_view(prev)
        self._event.put(_EVENT_KEY.pack(event.index % limits.V2_HISTORY_EVENTS), record)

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
    """Return the record for a log index."""
    return index.to_bytes(8, "big")


def unpack_log_index(record: bytes | None) -> int | None:
    """Return the log index in a record, or None without one."""
    return None if record is None else int.from_bytes(record, "big")


def unpack_node(key: bytes, record: bytes) -> TreeNode:
    """Parse a record of the table of nodes."""
    created, modified, expires, is_dir, size = _NODE.unpack_from(record)
    end = _NODE.size + size
    path = record[_NODE.size : end].decode("utf-8", "surrogateescape")
    value = record[end:].decode("utf-8", "surrogateescape")
    node = TreeNode(_NODE_KEY.unpack(key)[0], path, created, value, expires, is_dir=bool(is_dir))
    node.modified_index = modified
    return node


def sorted_events(records: Iterable[bytes]) -> list[V2Event]:
    """Parse the table of events. Returns them oldest first, without TTLs."""
    found = [_unpack_event(record) for record in records]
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
