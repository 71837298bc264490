"""Copies the cluster's members into the v2 tree below ``/0``, as etcd does.

etcd up to 3.5 reads its members from this tree when it starts, and sends the tree in its snapshots. Each
change of the tree also increments the index that v2 clients see. So every membership entry makes the same
changes here:

| path | content |
|---|---|
| ``/0/members/<id>/raftAttributes`` | peer URLs, and whether the member is a learner |
| ``/0/members/<id>/attributes`` | name and client URLs, once published |
| ``/0/removed_members/<id>`` | empty |
| ``/0/version`` | the cluster's version |

Source: etcd 3.4.23 ``etcdserver/api/membership/store.go``.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, final

from kvorum.base.go_json import json_text
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster, Mirror
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.store import V2Store
from kvorum.telemetry.logging import hex_id

_MEMBERS: Final = "/0/members"
_REMOVED: Final = "/0/removed_members"
_VERSION: Final = "/0/version"


@final
class V2Members(Mirror):
    """The copy of the membership in the v2 tree.

    A snapshot from etcd 3.6 or later contains no v2 tree. Then ``restore`` writes the members again. A tree
    from etcd may have anything below ``/0``. No method raises then, because an entry must not fail.
    """

    def __init__(self, store: V2Store) -> None:
        self._store: Final = store
        self.changes = 0
        """Rises when a member has started or left, or may have."""

    def restore(self, cluster: Cluster) -> None:
        """Write all members, removed members and the version."""
        for member_id in sorted(cluster.removed):
            self.member_removed(member_id)
        for member in cluster.listed():
            self.raft_attributes_set(member)
            if member.name:
                self.attributes_set(member)
        if cluster.version is not None:
            self.version_set(cluster.version)

    def has_all(self, cluster: Cluster) -> bool:
        paths = (f"{_MEMBERS}/{hex_id(member_id)}/raftAttributes" for member_id in cluster.applied)
        return all(self._store.peek(path) is not None for path in paths)

    def added_at(self) -> dict[str, int]:
        """Return the store's index at which each member was added."""
        try:
            members = self._store.find(_MEMBERS).children or {}
        except V2Error:
            return {}
        nodes = ((name, (member.children or {}).get("raftAttributes")) for name, member in members.items())
        return {name: node.created_index for name, node in nodes if node is not None}

    def member_added(self, member: MemberInfo) -> None:
        path = f"{_MEMBERS}/{hex_id(member.id)}/raftAttributes"
        try:
            self._store.create(path, False, _raft_attributes(member))
        except V2Error:
            with suppress(V2Error):
                self._store.update(path, _raft_attributes(member))

    def member_removed(self, member_id: int) -> None:
        """Remove a member, and record that its ID can't return."""
        self.changes += 1
        name = hex_id(member_id)
        with suppress(V2Error):
            self._store.delete(f"{_MEMBERS}/{name}", True, True)
        with suppress(V2Error):
            self._store.create(f"{_REMOVED}/{name}")

    def attributes_set(self, member: MemberInfo) -> None:
        self.changes += 1
        path = f"{_MEMBERS}/{hex_id(member.id)}/attributes"
        with suppress(V2Error):
            self._store.set(path, False, json_text(member.attributes()))

    def raft_attributes_set(self, member: MemberInfo) -> None:
        """Store a member's peer URLs, and whether it is a learner."""
        path = f"{_MEMBERS}/{hex_id(member.id)}/raftAttributes"
        try:
            self._store.update(path, _raft_attributes(member))
        except V2Error:
            with suppress(V2Error):
                self._store.create(path, False, _raft_attributes(member))

    def version_set(self, version: str) -> None:
        with suppress(V2Error):
            self._store.set(_VERSION, False, version)

    def clear(self) -> None:
        """Remove all members and removed members, for a new cluster."""
        for path in (_MEMBERS, _REMOVED):
            if self._store.names_in(path):
                self._store.delete(path, True, True)

    def clear_version(self) -> None:
        with suppress(V2Error):
            self._store.delete(_VERSION, False, False)


def is_rebuilt(before: Mapping[str, int], now: Mapping[str, int]) -> bool:
    """Return whether ``now`` is from a new tree, and not from a later state of the tree of ``before``.

    Both come from ``added_at``. Members of etcd 3.6 and later build a new tree for each snapshot, and add the
    members to it in any order. A single member may get its old index again by chance.
    """
    return any(now.get(name, index) != index for name, index in before.items())


def _raft_attributes(member: MemberInfo) -> str:
    fields: dict[str, object] = {"peerURLs": list(member.peer_urls) or None}
    if member.is_learner:
        fields["isLearner"] = True
    return json_text(fields)
