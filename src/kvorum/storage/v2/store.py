"""The store of the v2 API: a tree of keys with one index.

Every successful change increments the index by one and creates one event with that index. Missing parent
directories are created by the same change. Clients' keys are below ``/1``, and the cluster's members below
``/0`` (etcd ``StoreKeysPrefix``, ``StoreClusterPrefix``). Both share the index, so the index of a new cluster
doesn't start at zero.

Changes come from log entries, so every member makes the same ones. The clock only determines the ``ttl`` in
events. Reads use the tree in memory. Each change is also written to the backend's tables (``tables.py``), in
the transaction that updates the consistent index.

After a snapshot of etcd 3.6 or later, the tree may lack writes (``lacks_after``). It is then replaced by
another member's tree (``server/v2/recovery.py``).

A failed operation changes only counters. As in etcd, some failures are counted as successes, and one is
counted twice. Source: etcd 3.4.23 ``v2store/store.go``.
"""

from collections.abc import Callable, Collection
from itertools import repeat
from typing import Final, final

from kvorum.base import limits
from kvorum.base.steps import Steps, finish, interruptible
from kvorum.base.tables import BackendTables
from kvorum.runtime.memory import Pool
from kvorum.storage.v2 import event as actions
from kvorum.storage.v2 import stats as counters
from kvorum.storage.v2.errors import (
    DIR_NOT_EMPTY,
    KEY_NOT_FOUND,
    NODE_EXIST,
    NOT_DIR,
    NOT_FILE,
    RAFT_INTERNAL,
    ROOT_READ_ONLY,
    V2Error,
)
from kvorum.storage.v2.event import NodeView, V2Event
from kvorum.storage.v2.hub import EventHistory, V2Watcher, WatcherHub
from kvorum.storage.v2.listing import TOO_LARGE, Listing, is_long
from kvorum.storage.v2.node import TreeNode, compare, new_root, seconds_until
from kvorum.storage.v2.paths import clean
from kvorum.storage.v2.stats import Stats
from kvorum.storage.v2.tables import Records, StoredTree
from kvorum.storage.v2.times import NANOSECONDS
from kvorum.storage.v2.ttl import TtlQueue

V2_EXPIRIES_PER_ENTRY = 500
"""Expired keys that one log entry removes, in some 10 ms, for which other writes wait (etcd: no bound).
It is not final, so that tests can change it in compiled code."""

NAMESPACES: Final = ("/0", "/1")
_READ_ONLY: Final = frozenset(("/", *NAMESPACES))
_EARLIEST_EXPIRY: Final = 946_684_800 * NANOSECONDS
"""1 January 2000. An earlier expiry is ignored (etcd ``minExpireTime``)."""
_USERS: Final = "/2/"
"""The directory of users and roles."""
_STEP_REMOVED: Final = 256
"""Nodes removed in one step, which takes a millisecond."""
_STEP_FREED: Final = 2048
"""Removed nodes whose memory is freed in one step, which takes as long."""
_STEP_EXPIRED: Final = 32
"""Events of expired nodes in one step."""
_PARTS_PER_EVENT: Final = 16
_BYTES_PER_EVENT: Final = 2048
"""The parts of a key, and the size of the removed nodes, that take as long as another event."""


@final
class V2Store:
    """The tree with its index, history and watchers.

    Args:
        tables: the backend's tables. Their content is loaded.
        now: returns nanoseconds since 1970, for the ``ttl`` in events.
        log_index: returns the index of the log entry that is being applied, or was applied last.

    Paths are cleaned where necessary. Times (``expires``, ``cutoff``) are in nanoseconds since 1970;
    ``expires`` is 0 for no expiry.

    Invariants (``check_invariants``): a node is in its parent's children under its name; the queue
    contains exactly the nodes that expire; the newest event has the store's index; the tables have the
    same content as the tree.
    """

    __slots__ = (
        "_log_index",
        "_next_id",
        "_now",
        "_records",
        "_root",
        "_ttl",
        "changed_at",
        "expired_to",
        "hub",
        "index",
        "index_changes",
        "json_bytes",
        "lacks_after",
        "listings",
        "stats",
    )

    def __init__(
        self,
        tables: BackendTables,
        now: Callable[[], int],
        log_index: Callable[[], int] = lambda: 0,
        long_keys: Pool | None = None,
    ) -> None:
        self._now: Final = now
        self._log_index: Final = log_index
        self._records = Records(tables)
        self.hub: Final = WatcherHub(long_keys)
        self.stats: Final = Stats()
        self.listings: Final[dict[Listing, None]] = {}
        """The running listings."""
        self.index = 0
        self.index_changes: list[tuple[int, int]] | None = None
        """While this is a list, each change appends its log index and the new index."""
        self.json_bytes = 0
        """How many bytes the nodes take in a snapshot's JSON, at most."""
        self.changed_at = 0
        """The log index of the last entry that may have changed the tree, except by the expiry of nodes."""
        self.expired_to = 0
        """The latest time of expiry in an entry since the tree was loaded."""
        self.lacks_after: int | None = None
        """The log index after which the tree lacks writes of other members; None if it is complete."""
        self._next_id = 1
        self._root = new_root()
        self._ttl = TtlQueue()
        self.hub.history = self._take(LoadedTree(tables))

    # --- reads -------------------------------------------------------------------------------------------

    def get(self, path: str, recursive: bool = False, ordered: bool = False) -> V2Event:
        """Read a node, with a directory's content (everything below if ``recursive``), without hidden nodes.

        Raises:
            V2Error: KEY_NOT_FOUND, NOT_DIR; RAFT_INTERNAL: the paths may not fit into memory.
        """
        path = clean(path)
        if recursive and self.json_bytes > limits.V2_TREE_BYTES and is_long(self, path, recursive):
            raise V2Error(RAFT_INTERNAL, TOO_LARGE)  # it has grown since the caller asked ``is_long``
        node, now = self.read(path, recursive)
        view = node.view(path, now) if node.children is None else node.listing(path, now, recursive, ordered)
        return V2Event(actions.GET, view, None, self.index)

    def get_if_short(self, path: str, recursive: bool, ordered: bool) -> V2Event | None:
        """Read like ``get``, but return None if the read takes several steps (``listing.py``)."""
        path = clean(path)
        node = self._node_or_none(path[1:].split("/"))
        if node is None or node.children is not None:
            return None if is_long(self, path, recursive) else self.get(path, recursive, ordered)
        self._count_read(counters.GET_SUCCESS, recursive)
        return V2Event(actions.GET, node.view(path, self._now() if node.expires else 0), None, self.index)

    def read(self, path: str, recursive: bool) -> tuple[TreeNode, int]:
        """Return a node, and the time for its TTL. Counts as a read. Raises the same errors as ``get``."""
        try:
            node = self.find(clean(path))
        except V2Error:
            self._count_read(counters.GET_FAIL, recursive)
            raise
        self._count_read(counters.GET_SUCCESS, recursive)
        return node, self._now() if node.expires or node.children is not None else 0

    def _count_read(self, counter: int, recursive: bool) -> None:
        self.stats.counts[counter] += 1
        if recursive:
            self.stats.recursive_reads += 1

    def peek(self, path: str) -> str | None:
        """Return the value at a clean path, or None. Doesn't count as a read."""
        return self.peek_below(path[1:].split("/"))

    def peek_below(self, names: list[str]) -> str | None:
        """Do the same as ``peek``, with the parts of the path."""
        node = self._node_or_none(names)
        return None if node is None or node.children is not None else node.value

    def names_in(self, path: str) -> Collection[str]:
        """Return the names in the directory at a clean path, also hidden ones. Doesn't count as a read."""
        node = self._node_or_none(path[1:].split("/"))
        return () if node is None or node.children is None else node.children.keys()

    def _node_or_none(self, names: list[str]) -> TreeNode | None:
        node = self._root
        for name in names:
            child = None if node.children is None else node.children.get(name)
            if child is None:
                return None
            node = child
        return node

    def watch(self, path: str, recursive: bool = False, stream: bool = False, since: int = 0) -> V2Watcher:
        """Watch a key from index ``since`` on (0: from now on). See ``hub.py``.

        Raises:
            V2Error: EVENT_INDEX_CLEARED: the history doesn't reach back that far.
        """
        return self.hub.watch(clean(path), recursive, stream, since or self.index + 1, self.index)

    @property
    def next_expiry(self) -> int:
        """When the next node expires, or 0."""
        node = self._ttl.first()
        return 0 if node is None else node.expires

    def expiry_cutoff(self, now: int) -> int:
        """Return the time for the next log entry that removes expired nodes, or 0 if none has expired."""
        return self._ttl.cutoff(now, V2_EXPIRIES_PER_ENTRY)

    @property
    def nodes_made(self) -> int:
        """The approximate number of nodes ever created here, as a measure of allocated memory."""
        return self._next_id

    def stats_json(self) -> bytes:
        return self.stats.to_json(self.hub.count).encode()

    # --- changes -----------------------------------------------------------------------------------------

    def create(
        self, path: str, is_dir: bool = False, value: str = "", unique: bool = False, expires: int = 0
    ) -> V2Event:
        """Create a new node. With ``unique``, create it below ``path`` and name it after the index.

        Raises:
            V2Error: NODE_EXIST, NOT_DIR, ROOT_READ_ONLY.
        """
        if unique:
            path = f"{path}/{self.index + 1:020}"
        try:
            event = self._create(actions.CREATE, path, is_dir, value, expires, replace=False)
        except V2Error:
            self._count(counters.CREATE_FAIL)
            raise
        self._count(counters.CREATE_SUCCESS)
        return self._publish(event)

    def set(
        self, path: str, is_dir: bool = False, value: str = "", expires: int = 0, refresh: bool = False
    ) -> V2Event:
        """Create a node, or replace a value. ``refresh`` keeps the value, and doesn't wake watchers.

        Raises:
            V2Error: NOT_FILE (a directory exists there), NOT_DIR, ROOT_READ_ONLY; KEY_NOT_FOUND (refresh).
        """
        try:
            if refresh:
                value = self.find(clean(path)).value
            event = self._create(actions.SET, path, is_dir, value, expires, replace=True)
        except V2Error:
            self._count(counters.SET_FAIL)
            raise
        self._count(counters.SET_SUCCESS)
        return self._publish(event, refresh)

    def update(
        self,
        path: str,
        value: str = "",
        expires: int = 0,
        refresh: bool = False,
        *,
        only_files: bool = False,
    ) -> V2Event:
        """Change a node's value and expiry. For a directory, only the expiry can change.

        Raises:
            V2Error: KEY_NOT_FOUND, NOT_DIR, NOT_FILE (a value for a directory), ROOT_READ_ONLY;
                RAFT_INTERNAL: a directory, with ``only_files``.
        """
        path = clean(path)
        if path in _READ_ONLY:
            self._count(counters.UPDATE_SUCCESS)  # as etcd does
            raise V2Error(ROOT_READ_ONLY, "/", self.index)
        node = self._find_or_count(path, counters.UPDATE_FAIL)
        if node.children is not None and value:
            self._count(counters.UPDATE_SUCCESS)  # as etcd does
            raise V2Error(NOT_FILE, path, self.index)
        if node.children is not None and only_files:
            self._count(counters.UPDATE_SUCCESS)  # as etcd does
            raise V2Error(RAFT_INTERNAL, f"nodePath {path} : {V2Error(NOT_FILE)}")
        event = self._write(actions.UPDATE, path, node, node.value if refresh else value, expires)
        self._count(counters.UPDATE_SUCCESS)
        return self._publish(event, refresh)

    def compare_and_swap(
        self,
        path: str,
        prev_value: str = "",
        prev_index: int = 0,
        value: str = "",
        expires: int = 0,
        refresh: bool = False,
    ) -> V2Event:
        """Change a value if it equals ``prev_value`` (unless "") and has ``prev_index`` (unless 0).

        Raises:
            V2Error: TEST_FAILED, KEY_NOT_FOUND, NOT_FILE, NOT_DIR, ROOT_READ_ONLY.
        """
        path = clean(path)
        if path in _READ_ONLY:
            self._count(counters.COMPARE_AND_SWAP_SUCCESS)  # as etcd does
            raise V2Error(ROOT_READ_ONLY, "/", self.index)
        node = self._find_or_count(path, counters.COMPARE_AND_SWAP_FAIL)
        error = compare(node, path, prev_value, prev_index, self.index)
        if error is not None:
            self._count(counters.COMPARE_AND_SWAP_FAIL)
            raise error
        event = self._write(actions.COMPARE_AND_SWAP, path, node, node.value if refresh else value, expires)
        self._count(counters.COMPARE_AND_SWAP_SUCCESS)
        return self._publish(event, refresh)

    def delete(self, path: str, is_dir: bool = False, recursive: bool = False) -> V2Event:
        """Delete a value, an empty directory if ``is_dir``, or any directory if ``recursive``.

        Raises:
            V2Error: KEY_NOT_FOUND, NOT_DIR, NOT_FILE (a directory), DIR_NOT_EMPTY, ROOT_READ_ONLY.
        """
        return finish(self.delete_in_steps(path, is_dir, recursive))

    def delete_in_steps(self, path: str, is_dir: bool, recursive: bool) -> Steps[V2Event]:
        """Run ``delete`` in steps. Between them the store may be read, but not changed or committed."""
        path = clean(path)
        if path in _READ_ONLY:
            self._count(counters.DELETE_SUCCESS)  # as etcd does
            raise V2Error(ROOT_READ_ONLY, "/", self.index)
        node = self._find_or_count(path, counters.DELETE_FAIL)
        if node.children is not None and not recursive and (node.children or not is_dir):
            self._count(counters.DELETE_FAIL)
            raise V2Error(DIR_NOT_EMPTY if is_dir else NOT_FILE, path, self.index)
        del node  # it would keep all nodes below it until the last step
        return (yield from self._remove(actions.DELETE, path, counters.DELETE_SUCCESS))

    def compare_and_delete(self, path: str, prev_value: str = "", prev_index: int = 0) -> V2Event:
        """Delete a value if it equals ``prev_value`` (unless "") and has ``prev_index`` (unless 0).

        Raises:
            V2Error: TEST_FAILED, KEY_NOT_FOUND, NOT_FILE, NOT_DIR.
        """
        path = clean(path)
        node = self._find_or_count(path, counters.COMPARE_AND_DELETE_FAIL)
        error = compare(node, path, prev_value, prev_index, self.index)
        if error is not None:
            self._count(counters.COMPARE_AND_DELETE_SUCCESS)  # as etcd does
            raise error
        return finish(self._remove(actions.COMPARE_AND_DELETE, path, counters.COMPARE_AND_DELETE_SUCCESS))

    def expire_in_steps(self, cutoff: int) -> Steps[int]:
        """Delete nodes that expire by ``cutoff``, soonest first, with the rules of ``delete_in_steps``.

        Returns their number. Nodes that were deleted with their directory are not counted.
        """
        self.expired_to = max(self.expired_to, cutoff)
        expired = cost = 0
        while (node := self._ttl.first()) is not None and node.expires <= cutoff:
            path, before = self._ttl.path_of(node), self.json_bytes
            del node  # it would keep all nodes below it until the last step
            yield from self._remove(actions.EXPIRE, path, counters.EXPIRE_COUNT)
            expired += 1
            cost += 1 + path.count("/") // _PARTS_PER_EVENT + (before - self.json_bytes) // _BYTES_PER_EVENT
            if cost >= _STEP_EXPIRED:
                cost = 0
                yield
        return expired

    # --- implementation ----------------------------------------------------------------------------------

    def find(self, path: str) -> TreeNode:
        """Return the node at a clean path. Raises KEY_NOT_FOUND or NOT_DIR."""
        node = self._root
        if path == "/":
            return node
        names = path.split("/")
        for at in range(1, len(names)):
            children = node.children
            if children is None:
                raise V2Error(NOT_DIR, "/".join(names[:at]), self.index)
            child = children.get(names[at])
            if child is None:
                raise V2Error(KEY_NOT_FOUND, "/".join(names[: at + 1]), self.index)
            node = child
        return node

    def _find_or_count(self, path: str, counter: int) -> TreeNode:
        try:
            return self.find(path)
        except V2Error:
            self._count(counter)
            raise

    def _create(
        self, action: str, path: str, is_dir: bool, value: str, expires: int, *, replace: bool
    ) -> V2Event:
        """Add a node to the tree, with missing parent directories. Raises before it changes anything."""
        path = clean(path)
        if path in _READ_ONLY:
            raise V2Error(ROOT_READ_ONLY, "/", self.index)
        above, _, name = path.rpartition("/")
        directory = self._directory_at(above, replace)
        assert directory.children is not None
        old = directory.children.get(name)
        if old is not None:
            if not replace:
                raise V2Error(NODE_EXIST, path, self.index)
            if old.children is not None:
                raise V2Error(NOT_FILE, path, self.index)
        if expires < _EARLIEST_EXPIRY:
            expires = 0
        now = self._now() if expires or (old is not None and old.expires) else 0
        prev = None
        if old is not None:
            prev = old.view(path, now)
            if old.expires:
                self._ttl.discard(old)
        self.index += 1
        # A node that replaces another one keeps its ID and record.
        node = TreeNode(
            self._new_id() if old is None else old.id,
            directory,
            name,
            self.index,
            "" if is_dir else value,
            expires,
            is_dir=is_dir,
        )
        self._put(directory, name, node)
        if expires:
            self._ttl.put(node, path)
        self._records.put_node(node)
        return V2Event(action, node.view(path, now), prev, self.index)

    def _directory_at(self, path: str, replace: bool) -> TreeNode:
        """Return the directory at ``path``. Missing directories are created."""
        directory = self._root
        end = 0
        for name in path.split("/")[1:]:
            end += 1 + len(name)
            assert directory.children is not None
            node = directory.children.get(name)
            if node is None:
                node = TreeNode(self._new_id(), directory, name, self.index + 1, is_dir=True)
                self._put(directory, name, node)
                self._records.put_node(node)
            if node.children is None:
                if not replace:
                    self.stats.counts[counters.SET_FAIL] += 1  # as in etcd, besides the action's counter
                raise V2Error(NOT_DIR, path[:end], self.index)
            directory = node
        return directory

    def _put(self, directory: TreeNode, name: str, node: TreeNode | None) -> None:
        """Put a node into a directory, or remove one (None)."""
        children = directory.children
        assert children is not None
        old = children.get(name)
        if self.listings:
            for listing in self.listings:
                listing.save(directory, name, old)
        if node is None:
            del children[name]
        else:
            children[name] = node
            self.json_bytes += node.json_bytes - (0 if old is None else old.json_bytes)

    def _new_id(self) -> int:
        node_id = self._next_id
        self._next_id = node_id + 1
        return node_id

    def _write(self, action: str, path: str, old: TreeNode, value: str, expires: int) -> V2Event:
        now = self._now() if expires or old.expires else 0
        self.index += 1
        directory = self._parent_of(path)
        node = old.changed(directory, self.index, value, expires)
        self._put(directory, node.name, node)
        if expires:
            self._ttl.put(node, path)
        elif old.expires:
            self._ttl.discard(node)
        self._records.put_node(node)
        view = node.view(path, now)
        view.modified_index = self.index
        return V2Event(action, view, old.view(path, now), self.index)

    def _parent_of(self, path: str) -> TreeNode:
        return self.find(path.rpartition("/")[0] or "/")

    def _remove(self, action: str, path: str, counter: int) -> Steps[V2Event]:
        """Remove a node and everything below it, and notify all their watchers."""
        node = self.find(path)
        self.index += 1
        prev = node.view(path, self._now() if node.expires else 0)
        view = NodeView(path, self.index, node.created_index, None, node.children is not None)
        event = V2Event(action, view, prev, self.index)
        self._put(self._parent_of(path), node.name, None)
        removed = [node]
        del node
        for number, each in enumerate(removed, 1):
            if each.children:
                removed.extend(each.children.values())
            if each.expires:
                self._ttl.discard(each)
            self._records.delete_node(each)
            self.json_bytes -= each.json_bytes
            if not number % _STEP_REMOVED:
                yield
        self._count(counter)
        if self.hub.count:
            yield from self._notify_removed(path, removed[0], event)
        self._publish(event)
        del each
        yield from _free_in_steps(removed)
        return event

    def _notify_removed(self, path: str, top: TreeNode, event: V2Event) -> Steps[None]:
        """Notify the watchers of a removed node, and of the nodes below it."""
        hub, work = self.hub, 0
        hub.deletion = event
        for _, below, _ in top.walk(path, levels=hub.most_parts - path.count("/")):
            hub.notify_at(below, event, True)
            work += 1 + len(below) // _BYTES_PER_EVENT
            if work >= _STEP_REMOVED:
                work = 0
                yield
        hub.deletion = None

    def _count(self, counter: int) -> None:
        """Increment a counter, and store the counters with the index."""
        self.changed_at = self._log_index()
        if self.index_changes is not None:
            self.index_changes.append((self.changed_at, self.index))
        self.stats.counts[counter] += 1
        self._records.put_state(self.index, self.stats)

    def _publish(self, event: V2Event, refresh: bool = False) -> V2Event:
        """Add an event to the history, and notify the watchers."""
        event.refresh = refresh
        self._records.put_event(event)
        for dropped in self.hub.history.add(event):
            self._records.delete_event(dropped)
        if self.hub.count and not refresh:
            self.hub.notify(event)
        if event.node.key.startswith(_USERS):
            self.hub.on_users_changed()
        return event

    # --- loading -----------------------------------------------------------------------------------------

    def reload(self, tables: BackendTables, loaded: LoadedTree) -> None:
        """Take the content of the tables that a snapshot has replaced, and notify the watchers.

        ``loaded`` has that content. Afterwards it has the old nodes.
        """
        self._records = Records(tables)
        history = self._take(loaded)
        if self.lacks_after is not None:
            self.hub.close_watchers()
        self.hub.resume(history, self.index)

    def adopt_index(self, index: int) -> None:
        """Continue at another index. The history cannot have a gap, so it begins again."""
        self.index = index
        if self.index_changes is not None:
            self.index_changes.append((self._log_index(), index))
        self._records.put_state(index, self.stats)
        self._records.replace_events(())
        self.hub.close_watchers()
        self.hub.history = EventHistory()

    def mark_changed(self) -> None:
        """Note that the present entry may change the tree of some member."""
        self.changed_at = self._log_index()

    def declare_incomplete(self) -> None:
        self.lacks_after = 0
        self._records.put_lacks_after(0)
        self.hub.close_watchers()

    def declare_complete(self) -> None:
        self.lacks_after = None
        self._records.put_lacks_after(None)

    def is_newest(self, other: V2Store, index: int) -> bool:
        """Return whether another member's tree of a log index has all changes up to the present entry.

        An entry that removes expired nodes counts only if the other tree still has one of them. A leader of
        etcd 3.5 writes such an entry every 500 ms.
        """
        return self.changed_at <= index and not 0 < other.next_expiry <= self.expired_to

    def replace_in_steps(self, other: V2Store) -> Steps[None]:
        """Take the content of another store, which must not be used afterwards.

        The rules are those of ``delete_in_steps``. There must be no watchers.
        """
        records = self._records
        old = [self._root]
        for change, nodes in ((records.delete_node, old), (records.put_node, [other._root])):
            for number, node in enumerate(nodes, 1):
                if node.children:
                    nodes.extend(node.children.values())
                if number > 1:  # the root has no record
                    change(node)
                if not number % _STEP_REMOVED:
                    yield
        records.replace_events(other.hub.history.events)
        records.put_state(other.index, other.stats)
        self.declare_complete()
        self.index = records.load_state(self.stats)
        self._root, self._ttl, self._next_id = other._root, other._ttl, other._next_id
        self.json_bytes = other.json_bytes
        self.listings.clear()
        self.hub.history = other.hub.history
        self.hub.on_users_changed()
        self.changed_at = self._log_index()
        yield from _free_in_steps(old)

    def _take(self, loaded: LoadedTree) -> EventHistory:
        """Exchange the nodes for those that were loaded from the tables. Returns the loaded history."""
        self.index = self._records.load_state(self.stats)
        self._root, loaded.root = loaded.root, self._root
        self.listings.clear()  # the tree that they show no longer changes
        self._ttl, loaded.ttl = loaded.ttl, self._ttl
        self._next_id = loaded.next_id
        self.json_bytes = loaded.json_bytes
        self.lacks_after = self._records.load_lacks_after()
        self.changed_at = self._log_index()
        self.expired_to = 0
        now = self._now()
        for event in loaded.history.events:
            for view in (event.node, event.prev_node):
                if view is not None and now:
                    view.ttl = seconds_until(view.expiration, now)
        return loaded.history

    def check_invariants(self) -> None:
        nodes = self._root.subtree()[1:]
        for parent in (self._root, *nodes):
            for name, node in (parent.children or {}).items():
                assert (node.parent_id, node.name) == (parent.id, name)
                assert (node in self._ttl) == bool(node.expires)
                assert not node.expires or self.find(self._ttl.path_of(node)) is node
        assert len(self._ttl) == sum(bool(node.expires) for node in nodes)
        assert self.json_bytes == sum(node.json_bytes for node in (self._root, *nodes))
        assert not self.hub.history.events or self.hub.history.last_index == self.index
        assert self._records.load_state(Stats()) == self.index
        stored = StoredTree(self._records.nodes()).nodes
        assert list(map(_plain, stored)) == sorted(map(_plain, nodes))


def _free_in_steps(nodes: list[TreeNode]) -> Steps[None]:
    """Empty a list that has each directory before its content. To free a million nodes takes 0.3 s."""
    nodes.reverse()
    while len(nodes) > _STEP_FREED:
        del nodes[-_STEP_FREED:]
        yield


def _plain(node: TreeNode) -> tuple[object, ...]:
    return (
        node.id,
        node.parent_id,
        node.name,
        node.created_index,
        node.modified_index,
        node.value,
        node.expires,
        node.children is None,
    )


@final
class LoadedTree:
    """The nodes and the history in the tables. Any thread may load them.

    Missing namespaces are created, and events that exceed the history's bounds are deleted.
    """

    def __init__(self, tables: BackendTables) -> None:
        records = Records(tables)
        tree = StoredTree(records.nodes())
        for node in tree.add_missing(NAMESPACES):
            records.put_node(node)
        self.root = tree.root
        self.next_id = tree.next_id
        self.json_bytes = tree.root.json_bytes
        self.ttl = TtlQueue()
        for node in interruptible(tree.nodes):
            self.json_bytes += node.json_bytes
            if node.expires:
                self.ttl.put(node, tree.path_of(node))
        self.history: Final = EventHistory()
        for event in records.events():
            for dropped in self.history.add(event):
                records.delete_event(dropped)
        index = records.load_state(Stats())
        assert self.history.last_index in (0, index), "the newest event of the v2 tree is another one"

    def clear_gradually(self) -> None:
        """Free the nodes one by one, so that other threads can run meanwhile.

        The nodes do not change, because a listing may still read them.
        """
        self.ttl.clear_gradually()
        waiting, self.root = [self.root], new_root()
        for _ in interruptible(repeat(None)):
            if not waiting:
                break
            waiting.extend((waiting.pop().children or {}).values())
