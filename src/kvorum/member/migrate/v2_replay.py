"""Brings the v2 tree, the members and Raft's configuration from an etcd snapshot up to the database's index.

etcd keeps the v2 tree in memory and writes it only with its snapshots, every 100,000 entries. Its database is
newer. When etcd restarts, it applies the entries between the two again, and skips the v3 requests among them.
This module does the same once, when an etcd member is converted.

If the snapshot contains members, or the log starts with its first entry, the v2 tree has the valid member
list (``storage/snapshot/import_members.py``). If a snapshot of a later release contains none, the database's
list is valid.

etcd may have had a higher limit on learners, and older releases do not count a learner after its update. So
the database decides whether a further learner was added. These releases also store an updated learner as a
voter, and refuse its promotion. If it remains unclear whether such a member votes, the conversion is refused.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.cluster import conf_changes
from kvorum.cluster.membership import Cluster
from kvorum.cluster.v2 import V2Members
from kvorum.errors import ERR_TOO_MANY_LEARNERS, EtcdError
from kvorum.member.migrate.old_members import clear_table
from kvorum.proto.membership_pb2 import ClusterMemberAttrSetRequest, ClusterVersionSetRequest
from kvorum.raft import confchange
from kvorum.raft.codec import CodecError, conf_change_of, decode_conf_state, encode_conf_state
from kvorum.raft.types import (
    CONF_CHANGE_ADD_LEARNER_NODE,
    CONF_CHANGE_ADD_NODE,
    CONF_CHANGE_REMOVE_NODE,
    CONF_CHANGE_UPDATE_NODE,
    ConfState,
    Entry,
    Snapshot,
)
from kvorum.server import requests
from kvorum.server.published import attributes_put
from kvorum.server.versions.cluster_version import OldReleaseError, check_not_older
from kvorum.state import request_numbers
from kvorum.state.apply.v2 import UnknownMethodError, V2Applier
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.import_members import MEMBERS, REMOVED, adopt_members
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import cluster_directories
from kvorum.storage.wal.entries import changes_among
from kvorum.telemetry.logging import hex_id

_INVALID_ENTRY: Final = (
    ValueError,
    CodecError,
    DecodeError,
    UnknownMethodError,
    conf_changes.BadContextError,
)


class ReplayError(Exception):
    """An entry that etcd's members don't write, or whose effect is unknown. The text is one line."""


@final
class TreeReplay:
    """Completes a store that has the database's keys and the snapshot's v2 tree, without committing it.

    Raises:
        ReplayError: an entry can't be applied, or neither the snapshot nor the database has members.
    """

    def __init__(self, store: Store, snapshot: Snapshot, cluster_id: int, member_id: int) -> None:
        self._store: Final = store
        self._term = snapshot.metadata.term
        self._v2: Final = V2Store(store, lambda: 0)
        self._tree_has_members: Final = snapshot.is_empty() or bool(cluster_directories(store).get("members"))
        self._final: Final = Cluster(cluster_id, member_id, store)
        """The members and removed members as the database has them."""
        try:
            check_not_older(self._final.version)
        except OldReleaseError as error:
            raise ReplayError(f"{error}: start etcd again, and downgrade the cluster first") from None
        if self._tree_has_members:
            for name in (MEMBERS, REMOVED):  # the database's tables are newer than the snapshot's tree
                clear_table(store, name)
            adopt_members(store)
        elif not self._final.members:
            raise ReplayError(
                "it has no members. `etcdctl backup` writes such a directory from a member of Kvorum: use"
                " `kvorumutl backup` instead"
            )
        self._cluster: Final = Cluster(cluster_id, member_id, store)
        if self._tree_has_members:
            self._cluster.mirror = V2Members(self._v2)
        self._applier: Final = V2Applier(self._v2, self._cluster)
        self._configuration = confchange.restore(snapshot.metadata.conf_state)
        self._maybe_learners: Final[set[int]] = set()
        """The members whose addition as a learner was skipped. etcd may have accepted it."""
        self._updated_learners: Final[set[int]] = set()

    def run(self, entries: Sequence[Entry]) -> None:
        """Apply the entries up to the consistent index, and store the resulting term and configuration."""
        changes = deque(changes_among(entries))
        for entry in entries:
            if entry.index > self._store.applied.index:
                break
            self._term = entry.term
            try:
                if changes and entry.index == changes[0].index:
                    self._change(changes.popleft(), changes)
                elif entry.data:
                    self._request(entry.data)
            except _INVALID_ENTRY as error:
                raise ReplayError(f"entry {entry.index} of the log: {error}") from error
        self._check_later_changes(changes)
        self._check_voters()
        self._store.applied.term = self._term
        self._store.applied.conf_state = encode_conf_state(self._configuration.conf_state())

    def _adopt_stored_configuration(self) -> None:
        """Take the configuration from the database, since the log does not show which changes etcd refused.

        After a restore, the database keeps that of the old cluster until a change succeeds.
        """

        def fits(state: ConfState) -> bool:
            return {*state.voters, *state.learners} == set(self._final.members)

        stored = decode_conf_state(self._store.applied.conf_state)
        if fits(stored) or not fits(self._configuration.conf_state()):
            self._configuration = confchange.restore(stored)

    def _check_later_changes(self, entries: Iterable[Entry]) -> None:
        """Refuse entries after the consistent index that add or promote a member after a learner's update.

        The member applies them after its start, and could decide differently from etcd. etcd 3.4 may have
        applied them long ago, because it stores the consistent index only when a key changes.
        """
        learners = {*self._maybe_learners, *self._configuration.conf_state().learners}
        was_updated = not learners.isdisjoint(self._updated_learners)
        for entry in entries:
            with suppress(CodecError, conf_changes.BadContextError):  # the member ignores such an entry
                for step in conf_changes.decode_steps(conf_change_of(entry)):
                    if step.kind == CONF_CHANGE_UPDATE_NODE:
                        was_updated |= step.member_id in learners
                    elif step.kind != CONF_CHANGE_REMOVE_NODE and was_updated:
                        raise ReplayError(
                            "the log ends with changes of members after the update of a learner: start etcd"
                            " again, put a key, and stop it"
                        )
                    elif step.kind == CONF_CHANGE_ADD_LEARNER_NODE:
                        learners.add(step.member_id)

    def _check_voters(self) -> None:
        """Refuse a voter that was updated as a learner, unless the database has it as a voter of Raft."""
        doubtful = self._updated_learners.intersection(self._configuration.conf_state().voters)
        doubtful.difference_update(
            decode_conf_state(self._store.applied.conf_state).voters, self._final.removed
        )
        if doubtful:
            raise ReplayError(
                f"the member {hex_id(min(doubtful))} was updated as a learner, and the files do not show"
                " whether it has a vote: start etcd again, and remove that member from the cluster"
            )

    def _change(self, entry: Entry, later: Iterable[Entry]) -> None:
        change = conf_change_of(entry)
        steps = conf_changes.decode_steps(change)
        if self._tree_has_members:
            try:
                self._cluster.check(steps)
            except ERR_TOO_MANY_LEARNERS:
                if not self._was_added(steps[0].member_id, later):
                    self._maybe_learners.add(steps[0].member_id)
                    return
            except EtcdError:
                return  # the change was no longer valid when etcd applied it, so it had no effect
            for step in steps:
                if step.kind == CONF_CHANGE_UPDATE_NODE and self._may_be_learner(step.member_id):
                    self._updated_learners.add(step.member_id)
                self._cluster.apply(step)
        elif self._store.applied.conf_state:
            self._adopt_stored_configuration()
            return
        self._configuration = confchange.apply(self._configuration, change.as_v2())

    def _may_be_learner(self, member_id: int) -> bool:
        return member_id in self._maybe_learners or member_id in self._configuration.conf_state().learners

    def _was_added(self, member_id: int, later: Iterable[Entry]) -> bool:
        """Return whether etcd has accepted the addition of a learner.

        After a refusal, it may have added a voter with the same ID, which depends on the URLs and the second.
        """
        member = self._final.member(member_id)
        if member is None:
            return self._final.is_removed(member_id)
        steps = (step for entry in later for step in conf_changes.decode_steps(conf_change_of(entry)))
        votes = [step for step in steps if (step.kind, step.member_id) == (CONF_CHANGE_ADD_NODE, member_id)]
        return member.is_learner or not votes or any(step.is_promotion for step in votes)

    def _request(self, data: bytes) -> None:
        _, number, body, _ = requests.decode(data)
        if number == request_numbers.V2:
            self._applier.apply(body)
        elif number == request_numbers.REVISION_SKIP:  # etcd has seen only the member's attributes
            self._applier.apply(attributes_put(body))
        elif not self._tree_has_members:
            return
        elif number == request_numbers.CLUSTER_VERSION_SET:
            with suppress(ValueError):  # a newer version, from which the cluster was downgraded later
                self._cluster.set_version(ClusterVersionSetRequest.FromString(body).ver)
        elif number == request_numbers.CLUSTER_MEMBER_ATTR_SET:
            request = ClusterMemberAttrSetRequest.FromString(body)
            attributes = request.member_attributes
            self._cluster.set_attributes(request.member_ID, attributes.name, list(attributes.client_urls))
