"""Converts a whole store from and to etcd's JSON, which etcd puts into its Raft snapshots.

The JSON is created only from the tables, so that another process can do it with the committed data. It is
also read into the tables, before a store loads them. Nothing here recurses, because directories may be nested
deeper than Python's stack.

Keys and values may contain any bytes. Those that are not UTF-8 are written as lone surrogates, so Kvorum
reads the same bytes again. etcd reads U+FFFD for each, as from its own snapshots.

etcd keeps its history in a ring. It is written as etcd would have filled it: the event of index i has
position i - 1. The ``ttl`` of past events is not stored (``tables.py``), so it is left out. A tree that lacks
writes has a field of Kvorum's own, which etcd ignores. Source: etcd 3.4.23 ``v2store/store.go`` (Save,
Recovery), ``node.go``, ``event_queue.go``.
"""

import re
import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final, Protocol

from kvorum.base import limits
from kvorum.base.go_json import lossless_json_string
from kvorum.base.tables import BackendTables, MemoryTables
from kvorum.storage.v2.deep_json import parse
from kvorum.storage.v2.event import NodeView, V2Event
from kvorum.storage.v2.hub import EventHistory
from kvorum.storage.v2.node import TreeNode, new_root
from kvorum.storage.v2.stats import NOTHING_DONE, Stats
from kvorum.storage.v2.store import NAMESPACES
from kvorum.storage.v2.tables import (
    EVENT_TABLE,
    LACKS_KEY,
    NODE_TABLE,
    STATE_KEY,
    STATE_TABLE,
    Records,
    StoredTree,
    pack_log_index,
    select_nodes,
    sorted_events,
    unpack_log_index,
)
from kvorum.storage.v2.times import ZERO_TIME, format_time, parse_time

_VERSION: Final = 2
"""The version that etcd writes into every store (``CurrentVersion``)."""
_LACKS_AFTER: Final = "KvorumLacksAfter"
"""The last field of a tree that lacks writes (``V2Store.lacks_after``)."""
_LACKS_AFTER_AT_END: Final = re.compile(rb'"%b":([0-9]{1,20})\}$' % _LACKS_AFTER.encode())
_END_BYTES: Final = 64
_TABLES: Final = (NODE_TABLE, EVENT_TABLE, STATE_TABLE)
_RECORD: Final = struct.Struct(">BHI")
"""Before each record for another member: number of the table, size of the key, size of the value."""


class View(Protocol):
    """A read-only view of the backend."""

    def records(self, table: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of a table in order. A missing table has none."""


class EmptyTables(Protocol):
    """Tables that are filled in the order of their keys (``storage/mvcc/lmdb/files.py``)."""

    def append(self, table: bytes, records: Iterable[tuple[bytes, bytes]]) -> int:
        """Write records, sorted by key, into an empty table; return their number."""


# --- tables to JSON --------------------------------------------------------------------------------------


def save_json(view: View, *, members_only: bool = False) -> bytes:
    """Return the store in the tables as JSON, as etcd's ``Save``. Without records, return a new store's.

    With ``members_only``, leave out the history and clients' keys.

    Raises:
        OSError: as ``check_size``.
    """
    nodes = view.records(NODE_TABLE)
    tree = StoredTree(select_nodes(nodes, members=True) if members_only else nodes)
    tree.add_missing(NAMESPACES)
    events = () if members_only else view.records(EVENT_TABLE)
    history = sorted_events(record for _, record in events)
    stats = Stats()
    state = dict(view.records(STATE_TABLE))
    index = stats.unpack(state.get(STATE_KEY, NOTHING_DONE))
    lacks = unpack_log_index(state.get(LACKS_KEY))
    rest = (
        f',"WatcherHub":{{"EventHistory":{_history_json(history)}}},"CurrentIndex":{index},'
        f'"Stats":{stats.to_json(0)},"CurrentVersion":{_VERSION}'
    )
    rest += "}" if lacks is None else f',"{_LACKS_AFTER}":{lacks}}}'
    return b"".join((b'{"Root":', _tree_json(tree.root), rest.encode()))


def check_size(size: int) -> None:
    """Raise OSError if no member would accept a tree of this size. Members of etcd do not limit it."""
    if size > limits.PEER_SNAPSHOT_MESSAGE_BYTES:
        raise OSError(
            f"the v2 tree has more than the {limits.PEER_SNAPSHOT_MESSAGE_BYTES} bytes that a snapshot can"
            " carry; delete v2 keys"
        )


def _tree_json(root: TreeNode) -> bytearray:
    """Return the JSON of all nodes. It has the path of each, so it may be far larger than the tree."""
    text = bytearray()
    last_level = -1
    for level, path, node in root.walk("/", ordered=True):
        if level <= last_level:  # not the first node of its directory: close the deeper directories
            text += b"}}" * (last_level - level) + b","
        name = f"{lossless_json_string(node.name)}:" if level else ""
        children = "null}" if node.children is None else "{" if node.children else "{}}"
        text += (name + _json_up_to_children(path, node) + children).encode()
        check_size(len(text))
        last_level = level
    text += b"}}" * last_level
    return text


def _json_up_to_children(path: str, node: TreeNode) -> str:
    expires = format_time(node.expires) if node.expires else ZERO_TIME
    return (
        f'{{"Path":{lossless_json_string(path)},"CreatedIndex":{node.created_index},'
        f'"ModifiedIndex":{node.modified_index},"ExpireTime":"{expires}",'
        f'"Value":{lossless_json_string(node.value)},"Children":'
    )


def _history_json(history: list[V2Event]) -> str:
    """Return the history as etcd's ring."""
    capacity = limits.V2_HISTORY_EVENTS
    size = len(history)
    start = history[0].index if history else 0
    front = (start - 1) % capacity if size == capacity else 0
    ring = ["null"] * capacity
    for number, event in enumerate(history):
        ring[(front + number) % capacity] = _event_json(event)
    last = history[-1].index if history else 0
    back = (front + size) % capacity
    return (
        f'{{"Queue":{{"Events":[{",".join(ring)}],"Size":{size},"Front":{front},"Back":{back},'
        f'"Capacity":{capacity}}},"StartIndex":{start},"LastIndex":{last}}}'
    )


def _event_json(event: V2Event) -> str:
    prev = "" if event.prev_node is None else f',"prevNode":{event.prev_node.to_lossless_json()}'
    refresh = ',"refresh":true' if event.refresh else ""
    return f'{{"action":"{event.action}","node":{event.node.to_lossless_json()}{prev}{refresh}}}'


# --- JSON to tables --------------------------------------------------------------------------------------


def lacks_after(data: bytes) -> int | None:
    """Return the log index after which the tree in a JSON of Kvorum lacks writes; None if it is complete."""
    found = _LACKS_AFTER_AT_END.search(data[-_END_BYTES:])
    return None if found is None else int(found[1])


class TreeError(Exception):
    """The data is not a v2 store in etcd's JSON."""


def load_v2(data: bytes, tables: BackendTables) -> None:
    """Write the v2 store of an etcd snapshot into empty tables. Snapshots of etcd 3.6 and later have none.

    The history is read backwards from the store's index, up to the first gap.

    Raises:
        TreeError: the data is not a v2 store.
    """
    if not data:
        return
    records, stats = Records(tables), Stats()
    try:
        state = parse(data.decode("utf-8", "replace"))
        index = int(state["CurrentIndex"])
        stats.fill(state.get("Stats") or {})
        history = _read_history(state["WatcherHub"]["EventHistory"], index)
        for node in list(_read_tree(state["Root"])):
            records.put_node(node)
        for event in history:
            records.put_event(event)
    except (KeyError, TypeError, AttributeError, IndexError) as error:
        raise TreeError(f"not a store of etcd's v2 API: {error!r}") from error
    except ValueError as error:
        raise TreeError(str(error)) from error
    records.put_state(index, stats)
    records.put_lacks_after(lacks_after(data))


# --- tables to another member ----------------------------------------------------------------------------


def pack_records(view: View) -> bytes:
    """Return all records of the store, as another member of Kvorum gets them. The index comes last."""
    parts: list[bytes] = []
    for number, table in enumerate(_TABLES):
        for key, record in view.records(table):
            parts += (_RECORD.pack(number, len(key), len(record)), key, record)
    return b"".join(parts)


def unpack_records(data: bytes) -> MemoryTables:
    """Return the tables from ``pack_records``.

    Raises:
        ValueError, struct.error: the data is incomplete.
        IndexError, AssertionError: the data is invalid.
    """
    tables = MemoryTables()
    at, key = 0, b""
    while at < len(data):
        number, key_size, size = _RECORD.unpack_from(data, at)
        middle = at + _RECORD.size + key_size
        key, record = data[middle - key_size : middle], data[middle : middle + size]
        at = middle + size
        if at > len(data):
            raise ValueError("a record is incomplete")
        tables.table(_TABLES[number]).put(key, record)
    if key != STATE_KEY:
        raise ValueError("the last record is missing")
    return tables


# --- from one database to another ------------------------------------------------------------------------


def complete_up_to(view: View, applied_index: int) -> int:
    """Return the log index up to which the tree of a database has all writes.

    ``applied_index`` is the log index of the database.
    """
    lacks = unpack_log_index(dict(view.records(STATE_TABLE)).get(LACKS_KEY))
    return applied_index if lacks is None else lacks


def copy_v2(view: View, writer: EmptyTables, complete_to: int) -> None:
    """Copy the v2 store from another database into empty tables, without the members below ``/0``.

    The copy lacks the writes after the log index ``complete_to``.
    """
    state = {**dict(view.records(STATE_TABLE)), LACKS_KEY: pack_log_index(complete_to)}
    writer.append(STATE_TABLE, sorted(state.items()))
    writer.append(EVENT_TABLE, view.records(EVENT_TABLE))
    writer.append(NODE_TABLE, select_nodes(view.records(NODE_TABLE), members=False))


def _read_tree(root: dict[str, Any]) -> Iterator[TreeNode]:
    """Yield the nodes below the root, each directory before its content.

    The store keeps the path of a node that expires. So the JSON must be as long as all paths.
    """
    node, fields = new_root(), root
    waiting: list[tuple[TreeNode, int, str, dict[str, Any]]] = []
    while True:
        if children := fields["Children"]:
            waiting += [
                (node, len(fields["Path"]), name, child) for name, child in reversed(children.items())
            ]
        if not waiting:
            return
        parent, parent_length, name, fields = waiting.pop()
        if not name or "/" in name or len(fields["Path"]) < parent_length + len(name):
            raise ValueError(f"not a store of etcd's v2 API: a wrong name or path at {name[:100]!r}")
        node = TreeNode(
            node.id + 1,
            parent,
            name,
            int(fields["CreatedIndex"]),
            str(fields["Value"]),
            parse_time(fields["ExpireTime"]),
            is_dir=fields["Children"] is not None,
        )
        node.modified_index = int(fields["ModifiedIndex"])
        yield node


def _read_history(fields: dict[str, Any], index: int) -> list[V2Event]:
    """Return the events in order, from the last gap up to ``index``, as far as the history keeps them."""
    queue = fields["Queue"]
    slots = queue["Events"]
    front = int(queue["Front"])
    ring = [slots[(front + number) % len(slots)] for number in range(int(queue["Size"]))]
    events: list[V2Event] = []
    for slot in reversed(ring[-limits.V2_HISTORY_EVENTS :]):
        event = None if slot is None else _read_event(slot)
        if event is None or event.index != index - len(events):
            break
        events.append(event)
    history = EventHistory()
    for event in reversed(events):
        history.add(event)
    return list(history.events)


def _read_event(fields: dict[str, Any]) -> V2Event:
    prev = fields.get("prevNode")
    node = _read_view(fields["node"])
    return V2Event(
        str(fields["action"]),
        node,
        None if prev is None else _read_view(prev),
        node.modified_index,
        bool(fields.get("refresh")),
    )


def _read_view(fields: dict[str, Any]) -> NodeView:
    value = fields.get("value")
    expiration = fields.get("expiration")
    return NodeView(
        str(fields.get("key", "")),
        int(fields.get("modifiedIndex", 0)),
        int(fields.get("createdIndex", 0)),
        None if value is None else str(value),
        bool(fields.get("dir")),
        0 if expiration is None else parse_time(expiration),
        int(fields.get("ttl", 0)),
    )
