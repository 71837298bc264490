"""``status``: a summary of a member's database and log."""

from dataclasses import dataclass

from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.segments import list_segments
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.stopped_member import stopped_member


@dataclass(frozen=True)
class MemberStatus:
    """State of a member's database and log. Indexes are Raft's, sizes are bytes."""

    member_id: str
    cluster_id: str
    hash: int
    """HashKV at the revision. It equals ``endpoint hashkv`` of every member with the same history."""
    revision: int
    compact_revision: int
    keys: int
    size: int
    size_in_use: int
    consistent_index: int
    """The last entry applied to the database. The log has the later ones."""
    raft_term: int
    raft_commit: int
    wal_first_index: int
    wal_last_index: int
    wal_segments: int
    snapshot: str
    """Name of the newest ``.snap`` file, or an empty string."""


def read_status(data: DataDir) -> MemberStatus:
    """Read database and log. The keys are those after the log's last entry.

    Raises:
        DataDirError, BackendError, WalError, OSError: They cannot be read.
    """
    with stopped_member(data) as member:
        store, log = member.store, member.log
        size, size_in_use, applied = store.backend.size, store.backend.size_in_use, store.applied.index
        member.apply_all()
        segments = list_segments(OsDisk(), str(data.wal))
        return MemberStatus(
            member_id=f"{log.metadata.NodeID:x}",
            cluster_id=f"{log.metadata.ClusterID:x}",
            hash=store.hash_kv().hash,
            revision=store.revision,
            compact_revision=store.compact_revision,
            keys=len(store.index),
            size=size,
            size_in_use=size_in_use,
            consistent_index=applied,
            raft_term=log.state.term,
            raft_commit=log.state.commit,
            wal_first_index=segments[0].index,
            wal_last_index=log.last_index,
            wal_segments=len(segments),
            snapshot=(data.snap_names() or [""])[-1],
        )
