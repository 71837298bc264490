"""The members of the cluster, as ``MemberList`` shows them, stored in the backend together with the data.

Three tables of the backend hold the members, the removed members and the cluster version, with etcd's names
and etcd's JSON. They change only when an entry is applied, so they always match the consistent index. Raft's
own configuration (the voters) is in the ``ConfState``; this module adds names and addresses.
``conf_changes.py`` checks a change when it is applied, ``reconfig_check.py`` before it is proposed. Source:
etcd ``server/etcdserver/api/membership`` (member.go, store.go, cluster.go).
"""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.base.go_json import json_text
from kvorum.base.limits import MAX_RETURNING_MEMBERS
from kvorum.base.tables import CLUSTER_TABLE, RETURNING_KEY, V2_MEMBERS_KEY, BackendTables
from kvorum.cluster.conf_changes import Change, MemberInfo, adding, check, members_after
from kvorum.errors import EtcdError
from kvorum.raft.types import CONF_CHANGE_REMOVE_NODE, CONF_CHANGE_UPDATE_NODE
from kvorum.runtime import failpoint
from kvorum.telemetry.logging import Logger, hex_id

_VERSION_KEY: Final = b"clusterVersion"
_DOWNGRADE_KEY: Final = b"downgrade"
_REMOVED: Final = b"removed"

_LOWEST_VERSION: Final = "3.0.0"
"""The version of a new cluster until all members have answered."""
_NEWEST_VERSION: Final = (*map(int, ETCD_VERSION.split(".")[:2]), 0)
_VERSION: Final = re.compile(r"[0-9]{1,9}\.[0-9]{1,9}\.[0-9]{1,9}")

_V2_VERSION: Final = "/0/version"
_V2_ATTRIBUTES: Final = re.compile(r"/0/members/([0-9a-fA-F]{1,16})/attributes")


class Mirror:
    """A copy of the membership, updated with each change that is applied. This base class keeps none."""

    def member_added(self, member: MemberInfo) -> None:
        """Record a new member."""

    def member_removed(self, member_id: int) -> None:
        """Record that a member was permanently removed."""

    def attributes_set(self, member: MemberInfo) -> None:
        """Record the name and client URLs that a member has published."""

    def raft_attributes_set(self, member: MemberInfo) -> None:
        """Record a member's new peer URLs, or its promotion."""

    def version_set(self, version: str) -> None:
        """Record the cluster version."""


@final
class Cluster:
    """The members of this cluster, by ID.

    Args:
        cluster_id: the ID that the cluster got at its bootstrap.
        local_id: the ID of this member.
        tables: the backend.
        log: None to log nothing.
        max_learners: ``--max-learners``; must be the same on all members, or their states diverge.

    Invariants: no ID is both a member and removed. ``members`` equals the backend's table, plus the assumed
    members (``assume``) whose entries are not applied yet.
    """

    def __init__(
        self,
        cluster_id: int,
        local_id: int,
        tables: BackendTables,
        *,
        log: Logger | None = None,
        max_learners: int = 1,
    ) -> None:
        self.id: Final = cluster_id
        self.local_id: Final = local_id
        self.mirror = Mirror()
        self.members: Final[dict[int, MemberInfo]] = {}
        self.removed: Final[set[int]] = set()
        self.returning: dict[int, tuple[int, ...]] = {}
        """The last removed members that no operator has removed by ID. Each has the ``fork`` of the forced
        start that has removed it, or an empty tuple if it may join anew."""
        self.version: str | None = None
        self.downgrade_target: str | None = None
        """The older version that the cluster may be downgraded to, or None."""
        self.publishes_by_v2: Final[set[int]] = set()
        """The members that have published themselves by a v2 request: all of Kvorum, and of etcd up to 3.4.
        They can apply v2 requests. Of the others, only a connection tells."""
        self.is_learner = False
        """Whether this member is a learner; cached because every request checks it."""
        self._assumed: Final[set[int]] = set()
        self._log: Final = log or Logger(())
        self._names: Final = {"cluster-id": hex_id(cluster_id), "local-member-id": hex_id(local_id)}
        self.max_learners: Final = max_learners
        self.recover(tables)

    def recover(self, tables: BackendTables) -> None:
        """Load everything from the backend, which is a new one after a snapshot has replaced the store."""
        self._members_table = tables.table(b"members")
        self._removed_table = tables.table(b"members_removed")
        self._cluster_table = tables.table(CLUSTER_TABLE)
        self._assumed.clear()
        self.members.clear()
        self.members.update(self._stored())
        self.removed.clear()
        self.removed.update(int(key, 16) for key, _ in self._removed_table.iterate())
        rows = json.loads(self._cluster_table.get(RETURNING_KEY) or b"[]")
        # A restore by etcd's tool keeps the rows, and may give their IDs to the new members.
        self.returning = {member_id: tuple(fork) for member_id, *fork in rows if member_id in self.removed}
        version = self._cluster_table.get(_VERSION_KEY)
        self.version = version.decode() if version is not None else None
        downgrade = self._cluster_table.get(_DOWNGRADE_KEY)
        fields = json.loads(downgrade) if downgrade is not None else {}
        self.publishes_by_v2.clear()
        self.publishes_by_v2.update(json.loads(self._cluster_table.get(V2_MEMBERS_KEY) or b"[]"))
        self.downgrade_target = fields["target-version"] if fields.get("enabled") else None
        self._update_is_learner()

    def report_recovered(self) -> None:
        """Log what ``recover`` has loaded. Some programs wait for these lines of etcd's after a restart."""
        log = self._log
        if self.downgrade_target is not None:
            log.info(
                "cluster is downgrading to target version",
                target_cluster_version=self.downgrade_target,
                current_server_version=ETCD_VERSION,
            )
        version = None if self.version is None else self.version.rpartition(".")[0]
        if version is not None:
            log.info("enabled capabilities for version", cluster_version=version)
        for member in self.listed():
            self._say(
                "recovered/added member from store",
                recovered_remote_peer_id=hex_id(member.id),
                recovered_remote_peer_urls=list(member.peer_urls),
                recovered_remote_peer_is_learner=member.is_learner,
            )
        if version is not None:
            log.info("set cluster version from store", cluster_version=version)

    def assume(self, members: Iterable[MemberInfo]) -> None:
        """Add members known from the configuration or a running member, before their entries are applied.

        Until then they are listed and connected to, as in etcd.
        """
        for member in members:
            if member.id not in self.members:
                self.members[member.id] = member
                self._assumed.add(member.id)
        self._update_is_learner()

    # --- reading ------------------------------------------------------------------------------------------

    @property
    def local(self) -> MemberInfo | None:
        """This member, or None if it is not in the cluster (yet)."""
        return self.members.get(self.local_id)

    def member(self, member_id: int) -> MemberInfo | None:
        return self.members.get(member_id)

    def listed(self) -> list[MemberInfo]:
        """Return the members, sorted by ID."""
        return [self.members[m] for m in sorted(self.members)]

    @property
    def applied(self) -> dict[int, MemberInfo]:
        return {m: info for m, info in self.members.items() if m not in self._assumed}

    def voters(self) -> list[MemberInfo]:
        return [member for member in self.listed() if not member.is_learner]

    def others(self) -> list[MemberInfo]:
        return [member for member in self.listed() if member.id != self.local_id]

    def is_removed(self, member_id: int) -> bool:
        """Return whether the ID belonged to a member that was removed; such an ID is never used again."""
        return member_id in self.removed

    @property
    def storage_version(self) -> str:
        """The release whose files etcd would have: that of the cluster, once the members have agreed on it.

        Kvorum's own files are the same for every cluster version.
        """
        if self.version in (None, _LOWEST_VERSION):
            return ETCD_VERSION.rpartition(".")[0] + ".0"
        return str(self.version)

    # --- membership changes -------------------------------------------------------------------------------

    def check(self, changes: Iterable[Change]) -> None:
        """Check whether a sequence of changes is valid, just before it is applied.

        Raises:
            EtcdError: as ``conf_changes.check``.
        """
        self._after(self.applied, self.removed, changes)

    def known_after(self, entries: Iterable[Iterable[Change]]) -> set[int]:
        """Return the IDs of the present and removed members, as they will be after the changes of entries."""
        members, removed = self.applied, self.removed
        for changes in entries:
            with suppress(EtcdError):  # a refused entry has no effect
                members, removed = self._after(members, removed, changes)
        return members.keys() | removed

    def apply(self, change: Change) -> None:
        member_id = change.member_id
        if change.kind == CONF_CHANGE_REMOVE_NODE:
            self.remove(member_id)
            if change.may_return:
                last = [*self.returning.items(), (member_id, change.fork or ())][-MAX_RETURNING_MEMBERS:]
                self.returning = dict(last)
                self._cluster_table.put(
                    RETURNING_KEY, json_text([[one, *fork] for one, fork in last]).encode()
                )
            return
        if change.is_promotion or change.kind == CONF_CHANGE_UPDATE_NODE:
            self._set_raft_attributes(change)
            return
        assert change.member is not None, "an addition has a member"
        self._store(change.member)
        self._say(
            "added member",
            added_peer_id=hex_id(member_id),
            added_peer_peer_urls=list(change.member.peer_urls),
        )
        self.mirror.member_added(change.member)

    def _set_raft_attributes(self, change: Change) -> None:
        member = members_after(self.members, change)[change.member_id]
        self._store(member)
        if change.is_promotion:
            self._say("promote member", promoted_member_id=hex_id(member.id))
        else:
            self._say(
                "updated member",
                updated_remote_peer_id=hex_id(member.id),
                updated_remote_peer_urls=list(member.peer_urls),
            )
        self.mirror.raft_attributes_set(member)

    def add(self, member: MemberInfo) -> None:
        """Add a member without checking whether it may be added."""
        self.apply(adding(member))

    def remove(self, member_id: int) -> None:
        """Remove a member permanently; its ID is never used again."""
        key = hex_id(member_id).encode()
        member = self.members.pop(member_id, None)
        self._assumed.discard(member_id)
        self.removed.add(member_id)
        self._members_table.delete(key)
        self._removed_table.put(key, _REMOVED)
        self._set_publishes_by_v2(member_id, False)
        self._update_is_learner()
        if member is not None:
            self._say(
                "removed member",
                removed_remote_peer_id=hex_id(member_id),
                removed_remote_peer_urls=list(member.peer_urls),
            )
        self.mirror.member_removed(member_id)

    # --- other entries ------------------------------------------------------------------------------------

    def has_served(self) -> bool:
        """Return whether any member has published client URLs, which it does before it serves clients."""
        return any(member.client_urls for member in self.applied.values())

    def set_attributes(
        self, member_id: int, name: str, client_urls: list[str], *, by_v2: bool = False
    ) -> None:
        """Set a member's published name and client URLs; ignored if the member was removed meanwhile.

        ``by_v2`` is whether the member has published them by a v2 request.
        """
        member = self.members.get(member_id)
        if failpoint.enabled:
            failpoint.hit("afterIsMemberExist")
        if member is None:
            self._log.warn(
                "skipped attributes update of removed member", self._names, updated_peer_id=hex_id(member_id)
            )
            return
        member = replace(member, name=name, client_urls=tuple(client_urls))
        if member_id in self._assumed:
            self.members[member_id] = member
        else:
            self._store(member)
        self.mirror.attributes_set(member)
        self._set_publishes_by_v2(member_id, by_v2)

    def clear_version(self) -> None:
        """Remove the cluster version and the target of a downgrade. The mirror is not changed."""
        self.version = self.downgrade_target = None
        for key in (_VERSION_KEY, _DOWNGRADE_KEY):
            self._cluster_table.delete(key)

    def set_version(self, version: str) -> None:
        """Set the cluster version, in the form ``major.minor.0``.

        Raises:
            ValueError: it is not a version, or it is newer than this member, which could then not start
                again; nothing has changed.
        """
        if _VERSION.fullmatch(version) is None or tuple(map(int, version.split("."))) > _NEWEST_VERSION:
            raise ValueError(f"invalid cluster version: {version!r}")
        short = version.rpartition(".")[0]
        if self.version is None:
            self._say("set initial cluster version", cluster_version=short)
        else:
            self._say("updated cluster version", {"from": self.version.rpartition(".")[0], "to": short})
        self._log.info("enabled capabilities for version", cluster_version=short)
        self.version = version
        self._cluster_table.put(_VERSION_KEY, version.encode())
        if version == self.downgrade_target:
            self._say("The server is ready to downgrade", target_version=version, server_version=ETCD_VERSION)
        self.mirror.version_set(version)

    def set_downgrade(self, enabled: bool, target: str) -> None:
        """Set whether the cluster may be downgraded, and to which version.

        Raises:
            ValueError: the target is not a version; nothing has changed.
        """
        if enabled and _VERSION.fullmatch(target) is None:
            raise ValueError(f"invalid downgrade version: {target!r}")
        self.downgrade_target = target if enabled else None
        fields = {"target-version": target if enabled else "", "enabled": enabled}
        self._cluster_table.put(_DOWNGRADE_KEY, json_text(fields).encode())

    def apply_v2_put(self, path: str, value: str) -> bool:
        """Apply a v2 PUT that concerns the membership. Returns False if the key is an ordinary one.

        Members up to 3.5 publish themselves and the cluster version this way (etcd ``apply_v2.go``).

        Raises:
            ValueError: the value is not one that members write.
        """
        if path == _V2_VERSION:
            self.set_version(value)
            return True
        match = _V2_ATTRIBUTES.fullmatch(path)
        if match is None:
            return False
        member = MemberInfo.from_json(value)
        self.set_attributes(int(match[1], 16), member.name, list(member.client_urls), by_v2=True)
        return True

    # --- inside -------------------------------------------------------------------------------------------

    def _set_publishes_by_v2(self, member_id: int, by_v2: bool) -> None:
        if by_v2 != (member_id in self.publishes_by_v2):
            self.publishes_by_v2.symmetric_difference_update((member_id,))
            self._cluster_table.put(V2_MEMBERS_KEY, json_text(sorted(self.publishes_by_v2)).encode())

    def check_invariants(self) -> None:
        assert not self.removed & self.members.keys(), "a removed member is still listed"
        assert self._stored() == self.applied, "the backend's members differ from those in memory"
        assert self.is_learner == (self.local is not None and self.local.is_learner)

    def _after(
        self, members: dict[int, MemberInfo], removed: set[int], changes: Iterable[Change]
    ) -> tuple[dict[int, MemberInfo], set[int]]:
        """Return the present and removed members after changes. Raises as ``conf_changes.check``."""
        for change in changes:
            check(members, removed, change, self.max_learners)
            members = members_after(members, change)
            if change.kind == CONF_CHANGE_REMOVE_NODE:
                removed = removed | {change.member_id}
        return members, removed

    def _stored(self) -> dict[int, MemberInfo]:
        return {int(key, 16): MemberInfo.from_json(value) for key, value in self._members_table.iterate()}

    def _store(self, member: MemberInfo) -> None:
        self._assumed.discard(member.id)
        self.members[member.id] = member
        self._members_table.put(hex_id(member.id).encode(), member.to_json())
        self._update_is_learner()

    def _update_is_learner(self) -> None:
        self.is_learner = self.local is not None and self.local.is_learner

    def _say(self, message: str, more: dict[str, object] | None = None, /, **fields: object) -> None:
        self._log.info(message, {**self._names, **(more or {})}, **fields)
