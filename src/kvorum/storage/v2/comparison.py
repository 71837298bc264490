"""What members need to compare their v2 trees, and the requests that give them the same index.

No request of etcd sets the index, and a new one would divide members that know it from those that do not.
But a key that all members have just set carries each member's own index, so a compare-and-swap on that key
succeeds only on the members with one particular index, and increments it. A series of them raises the members
that lag and leaves the others alone. Every release that has a v2 store applies it in the same way, and so
does every replay of the log.

The index of a member that does not answer is unknown, so it cannot be raised. That member finds an
announcement of the others' index in the log, before the first write of a client.

A member or a replay that reaches the announcement with another index adopts the announced one if its tree is
unused. A used tree is durably marked as incomplete instead, provided that a majority had confirmed the index.
Its member then has no vote in comparisons and refuses v2 requests, until it has saved its own values and
copied another tree.

An announcement is void if the tree has changed since the given entry, and the proposer then repeats it. A
member that has loaded its tree between the two entries cannot tell, so it ignores the announcement and relies
on the following comparison.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from typing import Final, NamedTuple

from kvorum.base.steps import Steps, interruptible
from kvorum.storage.v2.errors import TEST_FAILED, V2Error
from kvorum.storage.v2.node import TreeNode
from kvorum.storage.v2.request import V2Request
from kvorum.storage.v2.store import V2Store

INDEX_KEY: Final = "/kvorum-index"
"""It is outside the directories that clients can read or watch."""
_OF_CLIENTS: Final = ("/1", "/2")
"""The directories of keys, and of users and roles."""
_STEP_NODES: Final = 250
_BYTES_PER_NODE: Final = 2048


class TreeSummary(NamedTuple):
    """A member's tree after one log entry. The hashes are empty if the tree was not hashed."""

    log_index: int
    v2_index: int
    is_unused: bool
    values: str = ""
    """The hash of the paths, values and expiry times."""
    nodes: str = ""
    """The same with the indexes of the nodes."""


def raising_requests(index: int, count: int) -> list[V2Request]:
    """Return requests that raise all indexes from ``index`` to ``index + count``, and add 2 to each index."""
    swaps = [V2Request("PUT", INDEX_KEY) for _ in range(count)]
    for prev_index, swap in enumerate(swaps, index + 1):
        swap.prev_index = prev_index
    return [V2Request("PUT", INDEX_KEY), *swaps, V2Request("DELETE", INDEX_KEY)]


def announcement(index: int, log_index: int, *, of_majority: bool) -> V2Request:
    """Return a request that states the index of an unused tree after a log entry.

    For etcd and older releases, it removes the keys that had expired by 1970, and thus has no effect.
    The arguments are in fields that they ignore in such a request.
    """
    request = V2Request("SYNC", INDEX_KEY)
    request.prev_index, request.expiration, request.recursive = index, log_index, of_majority
    return request


def apply_announcement(store: V2Store, request: V2Request) -> V2Error | None:
    """Adopt the announced index, or give up a used tree that has another. Returns an error if it is outdated.

    A store that knows no log indexes ignores it, like the member of etcd whose log it converts.
    """
    index, log_index, of_majority = request.prev_index, request.expiration, request.recursive
    if not 0 < store.changed_at <= log_index:
        return V2Error(TEST_FAILED, INDEX_KEY, store.index)
    store.mark_changed()  # of two concurrent announcements, all members follow the first
    if store.index != index and store.lacks_after is None:
        if is_unused(store):
            store.adopt_index(index)
        elif of_majority:
            store.declare_incomplete()
    return None


@contextmanager
def recording_indexes(store: V2Store) -> Iterator[Callable[[int], int]]:
    """Yield a function that returns the store's index after any log entry up to the end of the block."""
    changes = store.index_changes = [(0, store.index)]
    try:
        yield lambda log_index: next(index for at, index in reversed(changes) if at <= log_index)
    finally:
        store.index_changes = None


def is_unused(store: V2Store) -> bool:
    """Return whether neither the tree nor its history shows a write of a client."""
    if any(store.names_in(top) for top in _OF_CLIENTS):
        return False
    return not any(event.node.key.startswith(_OF_CLIENTS) for event in store.hub.history.events)


def hash_tree(store: V2Store) -> Steps[tuple[str, str]]:
    """Return the hashes of a ``TreeSummary``. The tree must not change between the steps."""
    values = nodes = work = 0
    for path, node in _client_nodes(store):
        text = f"{len(path)} {node.expires} {node.children is None} {path}{node.value}"
        checksum = sha256(text.encode("utf-8", "surrogateescape"))
        values ^= int.from_bytes(checksum.digest(), "big")
        checksum.update(b" %d %d" % (node.created_index, node.modified_index))
        nodes ^= int.from_bytes(checksum.digest(), "big")
        work += 1 + len(text) // _BYTES_PER_NODE
        if work >= _STEP_NODES:
            work = 0
            yield
    return f"{values:x}", f"{nodes:x}"


def right_members(trees: Mapping[int, TreeSummary], voters: set[int]) -> list[int]:
    """Return the members whose tree all others shall have, or none if that cannot be decided.

    Differing values need a majority of the voters. An unused tree has no vote, because a member that has run
    etcd 3.7 has lost its keys. Among trees with the same values, the most frequent one needs the fewest
    copies. Unless a majority has that one, all voters must be known: another may have had a majority.
    """
    if len({tree.nodes for tree in trees.values()}) == 1:
        return sorted(trees)
    used = {member: tree for member, tree in trees.items() if not tree.is_unused}
    voting = voters.difference(trees.keys() - used.keys())
    votes = [tree.values for member, tree in used.items() if member in voting]
    groups: dict[str, list[int]] = {}
    for member, tree in sorted(trees.items()):
        if 2 * votes.count(tree.values) > len(voting):
            groups.setdefault(tree.nodes, []).append(member)
    right = max(groups.values(), key=lambda group: (len(group), trees[group[0]].v2_index), default=[])
    return right if voting <= trees.keys() or 2 * len(voting.intersection(right)) > len(voting) else []


def values_only_in(store: V2Store, other: V2Store) -> bytes:
    """Return a line of JSON for each node that the other tree lacks, or has with another value."""
    lines = []
    for path, node in interruptible(_client_nodes(store)):
        try:
            found = other.find(path)
        except V2Error:
            found = None
        if found is None or (found.value, found.children is None) != (node.value, node.children is None):
            content = {"value": node.value} if node.children is None else {"dir": True}
            lines.append(json.dumps({"path": path, **content}) + "\n")
    return "".join(lines).encode()


def _client_nodes(store: V2Store) -> Iterator[tuple[str, TreeNode]]:
    for top in _OF_CLIENTS:
        if store.names_in(top):
            for level, path, node in store.find(top).walk(top):
                if level:
                    yield path, node
