"""``backup``: copy a member, which may be running, into the directory of a new cluster of one member.

It has etcd's format, so Kvorum and etcd can start on it, with the v2 keys. The command has three steps:

1. It reads the log, and then copies the database. Together they contain every write that the member had
   on its own disk when the command began.
2. It applies the rest of the log to the copy. The commit index on disk may be older than the last answers, so
   no entry is left out, as with ``--force-new-cluster`` (``member/migrate/force_new_cluster.py``).
3. It replaces the members by one with a new ID. So the old cluster refuses a member that starts on the
   backup. Revisions are skipped now, because etcd may start on it, and again when Kvorum does.

Source: etcd 3.5 ``etcdutl/backup_command.go``, for the flags.
"""

import asyncio
import os
import secrets
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.v2 import V2Members
from kvorum.member.migrate.export_etcd_member import position_of, write_etcd_files
from kvorum.member.migrate.force_new_cluster import keep_vote
from kvorum.member.migrate.member_folders import MemberFolders, MemberLog, apply_entries, creating, replica_of
from kvorum.member.migrate.new_cluster import skip_revisions
from kvorum.member.start import skip_request
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.types import NONE, ConfState, Entry, HardState
from kvorum.runtime.helpers import process
from kvorum.server.crashes import explained
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.schema import SnapshotPosition
from kvorum.storage.v2.store import V2Store
from kvorum.storage.wal.errors import WalError, WalLockedError
from kvorum.tools.utl.backup import BackupError
from kvorum.tools.utl.convert import new_directory
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.stopped_member import check_is_current, stopped_member

_ATTEMPTS: Final = 5
"""A running member may replace or remove a file while it is read, but not five times in a row."""
_RETRY_SECONDS: Final = 0.5


class _DisturbedError(BackupError):
    """The files of a running member could not be read. Another attempt may succeed."""


def back_up_directory(
    data: DataDir,
    out: Path,
    out_wal_dir: str,
    *,
    with_v3: bool,
    bump: int | None,
    peer_urls: Sequence[str] = (),
) -> int:
    """Write a backup, and return its log index. If that fails, ``out`` is removed.

    ``peer_urls`` replace those of the member. A removed member has none, so that only a deliberate rescue
    copies its data, and no regular backup goes on with files that no longer change.

    Raises:
        BackupError, TakeoverError, DataDirError: The source has no complete member, or the target exists.
        BackendError, WalError, OSError: A file is damaged, or the disk failed.
    """
    with new_directory(out, out_wal_dir) as target, creating(target) as folders:
        copy = folders.snap / "copy"
        old, entries = _copy_member(data, copy, is_rescue=bool(peer_urls))
        with closing(Store.open(str(copy), clock=time.monotonic, synced=False)) as store:
            metadata = _make_new_cluster(store, old, entries, peer_urls, bump)
            state = HardState(store.applied.term, NONE, store.applied.index)
        write_etcd_files(folders, copy, metadata, state, (), with_v3=with_v3)
        if bump is None:
            skip_request.leave(folders.member)
        copy.unlink()
        os.unlink(lock_path(str(copy)))
    return state.commit


def _copy_member(data: DataDir, copy: Path, *, is_rescue: bool) -> tuple[Metadata, list[Entry]]:
    """Copy a member's database. Returns its IDs, and the log entries that the copy lacks."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return _copy_once(data, copy, is_rescue)
        except _DisturbedError:
            copy.unlink(missing_ok=True)
            time.sleep(_RETRY_SECONDS)
    return _copy_once(data, copy, is_rescue)


def _copy_once(data: DataDir, copy: Path, is_rescue: bool) -> tuple[Metadata, list[Entry]]:
    """Make one attempt. The log comes first, because the member removes entries that its database has."""
    folders = MemberFolders(data.member, data.wal)
    with suppress(WalLockedError), stopped_member(data, copy.parent) as member:
        if not is_rescue:
            check_is_current(data, member.log)
        entries = member.unapplied
        member.save(copy)
        return member.log.metadata, entries
    try:
        log = folders.read_log()
        _copy_beside_member(str(data.database), copy)
        position = position_of(copy)
        # The member has gone on since. It may have applied later entries, or those of a new leader.
        is_newer = position.index > log.last_index or position.term > log.state.term
        if is_newer:
            if folders.read_log().last_index < position.index:
                raise BackupError(
                    f"the database does not belong to the log, which lacks its entry {position.index}: back"
                    " up another member if this one's disk stalls, or check --wal-dir"
                )
            return log.metadata, []
        return log.metadata, _entries_after(position, log)
    except (BackupError, WalError, FileNotFoundError) as error:
        raise _DisturbedError(str(error)) from error


def _entries_after(position: SnapshotPosition, log: MemberLog) -> list[Entry]:
    """Return the entries that a database lacks. Raises BackupError if the log does not have its last one."""
    start = log.snapshot.metadata
    count = position.index - start.index
    last = log.entries[count - 1] if 0 < count <= len(log.entries) else start
    if (position.index, position.term) != (last.index, last.term):
        raise BackupError(
            f"the database does not belong to the log, which lacks its entry {position.index} of term"
            f" {position.term}: check --wal-dir"
        )
    return keep_vote(log.entries[count:], log.state.commit, log.metadata.NodeID)


def _copy_beside_member(path: str, copy: Path) -> None:
    """Copy the database of a running member.

    A member that restarts makes a new lock file, and then overwrites the pages of the reader. That can crash
    the reader, so it is a separate process.
    """
    identity = FileIdentity.of(path)
    numbers = (INITIAL_MAP_BYTES + 2 * os.path.getsize(path), *identity)
    done = asyncio.run(
        process.run("kvorum.storage.snapshot.compact_copy", [path, *map(str, numbers), str(copy)])
    )
    if FileIdentity.of(path) != identity:
        raise BackupError(f"the member has restarted, or has replaced {path}: try again")
    if done.code:
        raise BackupError(asyncio.run(explained(done, path)).error)


def _make_new_cluster(
    store: Store, old: Metadata, entries: Sequence[Entry], urls: Sequence[str], bump: int | None
) -> Metadata:
    """Apply the rest of the log, and replace the members by a new one. Returns the new IDs."""
    replica = replica_of(store, old)
    apply_entries(replica, entries)
    cluster, local = replica.cluster, replica.cluster.local
    if local is None and old.NodeID not in cluster.removed:
        raise BackupError("the member has not joined its cluster yet: back up another one")
    peer_urls = tuple(urls) or (local.peer_urls if local else ())
    if not peer_urls:
        raise BackupError(
            "the member was removed: back up another one, or add --peer-urls if it has the last copy of the"
            " data (procedure rescue-last-copy)"
        )
    skip_revisions(store, bump)
    v2 = cluster.mirror = V2Members(V2Store(store, time.time_ns))  # with the new index
    for member_id in list(cluster.members):
        cluster.remove(member_id)
    new_id = request_ids.member_id(peer_urls, secrets.token_hex())
    cluster.add(MemberInfo(new_id, peer_urls))
    # The new cluster has no version yet, so that every release of etcd accepts it.
    cluster.clear_version()
    v2.clear_version()
    store.applied.conf_state = encode_conf_state(ConfState((new_id,)))
    return Metadata(NodeID=new_id, ClusterID=request_ids.cluster_id([new_id]))
