"""Makes the database of a backup that of a new cluster, and creates the log that belongs to it."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.cluster.v2 import V2Members
from kvorum.member.migrate import old_members
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.types import ConfState, HardState, Snapshot, SnapshotMetadata
from kvorum.state.apply.revision_skip import clock_revision, revision_after
from kvorum.storage.mvcc.revision import MAX_MAIN, after_main
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.snapshot.v2_buckets import read_any_v2
from kvorum.storage.v2.stats import Stats
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import Records
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal

TERM: Final = 1
_MAX_BUMPED_REVISION: Final = MAX_MAIN // 2
"""The other half of the revisions remains for later writes."""


class BumpError(Exception):
    """The revision cannot grow that much."""


def revision_now(revision: int) -> int:
    """Return where data with a revision would continue now (``state/apply/revision_skip.py``)."""
    return revision_after(revision, clock_revision(time.time_ns()))


def skip_revisions(store: Store, bump: int | None = None) -> None:
    """Skip and compact revisions, which clients may have seen since the backup. Raises BumpError.

    ``bump`` is their number. Without it, this host's clock decides, which suits only a cluster of one member.
    The index of the v2 API grows as well, if clients have v2 data.
    """
    if bump is None:
        store.skip_revisions(revision_now(store.revision) - store.revision)
        _advance_v2_index(store, revision_now)
    elif bump:
        if store.revision + bump > _MAX_BUMPED_REVISION:
            raise BumpError(f"revision {store.revision} cannot grow by {bump}")
        store.skip_revisions(bump - (store.revision == 1))  # etcd's tool counts from 0 if there was no write
        _advance_v2_index(store, lambda index: index + bump)


def complete_restore(store: Store, database: Path) -> None:
    """Add the v2 keys that etcd's tool has left unused in a database which it has just restored."""
    with BboltReader(str(database)) as reader:
        revision, tables = read_any_v2(reader)
        if not tables or any(value for _, value in store.records(after_main(revision))):
            return  # or they are left from an earlier backup, and etcd has served since
        Records(store).replace_events(())
        for name, records in tables.items():
            old_members.clear_table(store, name)
            for key, record in records:
                store.table(name).put(key, record)
    _advance_v2_index(store, lambda index: index + max(store.revision - revision, 0))
    V2Members(V2Store(store, time.time_ns)).restore(Cluster(0, 0, store))


def _advance_v2_index(store: Store, advanced: Callable[[int], int]) -> None:
    if old_members.has_v2_keys(store):
        records, stats = Records(store), Stats()
        records.put_state(advanced(records.load_state(stats)), stats)
        records.replace_events(())  # the history cannot have a gap


def replace_members(store: Store, members: Sequence[MemberInfo], warn: old_members.Warn) -> None:
    """Give a restored store the members of the new cluster, and the position at which its log begins."""
    old_members.remove_members(store)
    if len(members) == 1:
        old_members.remove_conditions(store, warn)
    else:  # etcd's tool may restore the others
        old_members.report_conditions(store, warn)
    cluster = Cluster(request_ids.cluster_id(member.id for member in members), 0, store)
    cluster.mirror = V2Members(V2Store(store, time.time_ns))
    for member in members:
        cluster.add(member)
    assert {*cluster.members} == {member.id for member in members}, "no member of the backup remains"
    store.applied.index, store.applied.term = len(members), TERM
    store.applied.conf_state = encode_conf_state(_conf_state(members))


def make_log(folder: Path, snap: Path, members: Sequence[MemberInfo], local: MemberInfo) -> None:
    """Create a snapshot and a log that begins after it.

    etcd also writes entries that add the members. If the snapshot file is lost, a leader sends these entries
    to new members, which then lack the backup's data. Without them, the member does not start.
    """
    cluster_id = request_ids.cluster_id(member.id for member in members)
    metadata = Metadata(NodeID=local.id, ClusterID=cluster_id)
    assert local.id in _conf_state(members).voters, "a restored member can vote"
    last = len(members)
    with closing(Wal.create(str(folder), metadata.SerializeToString())) as wal:
        state = _conf_state(members)
        Snapshotter(str(snap)).save(Snapshot(metadata=SnapshotMetadata(state, last, TERM)))
        wal.save_snapshot(WalSnapshot(last, TERM, state))
        wal.flush(wal.prepare(HardState(TERM, members[0].id, last), []))


def _conf_state(members: Sequence[MemberInfo]) -> ConfState:
    return ConfState(tuple(member.id for member in members))
