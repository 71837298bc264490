"""Takes an etcd snapshot's member list from its v2 tree, if the tree has one.

etcd up to 3.5.2 writes a member into the bucket ``members`` once and never updates it. So the bucket lacks
client URLs, changed peer URLs and promotions of learners, and etcd reads its own members from the tree. Later
releases keep both up to date, and from 3.6 on there is no tree. Source: etcd 3.5.1 ``membership/store.go``
(unsafeSaveMemberToBackend, membersFromStore).

After a restore with etcdctl 3.4, the buckets also have the members and removed members of the old cluster.
"""

import json
from collections.abc import Collection
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.base.tables import BackendTables
from kvorum.storage.v2.tables import cluster_directories
from kvorum.telemetry.logging import hex_id

MEMBERS: Final = b"members"
REMOVED: Final = b"members_removed"
_PARTS: Final = ("raftAttributes", "attributes")
"""The nodes of a member, in the order of their fields in the bucket's records."""
_PUBLISHED: Final = ("name", "clientURLs")


def adopt_members(tables: BackendTables, configured: Collection[int] = ()) -> None:
    """Update the member tables from the v2 tree beside them; do nothing if the tree lacks members.

    After a snapshot of etcd 3.6 or later, the first versions of Kvorum had a tree with only some members.
    A tree is complete if it has all members of the bucket, or exactly those that Raft has ``configured``.
    Raises ValueError.
    """
    parts: dict[int, dict[str, dict[str, object]]] = {}
    directories = cluster_directories(tables)
    for name, member in directories.get("members", {}).items():
        nodes = member.children or {}
        parts[int(name, 16)] = {part: json.loads(nodes[part].value) for part in _PARTS if part in nodes}
    removed = [int(name, 16) for name in directories.get("removed_members", {})]
    known = {*removed, *(number for number, member in parts.items() if _PARTS[0] in member)}
    in_bucket = (int(key, 16) for key, _ in tables.table(MEMBERS).iterate())
    if parts and known.issuperset(parts) and (parts.keys() == {*configured} or known.issuperset(in_bucket)):
        _write(tables, parts, removed)


def _write(tables: BackendTables, parts: dict[int, dict[str, dict[str, object]]], removed: list[int]) -> None:
    members = tables.table(MEMBERS)
    for key in [key for key, _ in members.iterate() if int(key, 16) not in parts]:
        members.delete(key)
    for number, known in parts.items():
        key = hex_id(number).encode()
        if "attributes" not in known:  # not published yet; the first configuration has its name
            before = json.loads(members.get(key) or b"{}")
            known["attributes"] = {name: before[name] for name in _PUBLISHED if name in before}
        fields: dict[str, object] = {"id": number}
        for part in _PARTS:
            fields.update(known.get(part, {}))
        members.put(key, json_text(fields).encode())
        tables.table(REMOVED).delete(key)
    for number in removed:
        tables.table(REMOVED).put(hex_id(number).encode(), b"removed")
