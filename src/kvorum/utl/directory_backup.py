"""``backup``: copy a member, which may be running, into the directory of a new cluster of one member.

Unlike ``snapshot save``, this backup contains the v2 keys. It has etcd's format, so Kvorum and etcd can start
on it. The command has three steps:

1. It reads the log, and then copies the database. Together they contain every write that the member had
   stored when the command began.
2. It applies the rest of the log to the copy. The commit index on disk may be older than the last answers, so
   no entry is left out, as with ``--force-new-cluster`` (``migrate/force_new_cluster.py``).
3. It replaces the members by one with a new ID. So the old cluster refuses a member that starts on the
   backup.

Source: etcd 3.5 ``etcdutl/backup_command.go``, for the flags.
"""

import os
import secrets
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvorum import request_ids
from kvorum.cluster.membership import MemberInfo
from kvorum.limits import INITIAL_MAP_BYTES
from kvorum.logging import Logger
from kvorum.migrate.export_etcd_member import write_etcd_files
from kvorum.migrate.member_folders import MemberFolders, MemberLog, creating
from kvorum.mvcc.backend import BackendError, lock_path
from kvorum.mvcc.lmdb_files import CommittedReader, FileIdentity, FileReplacedError
from kvorum.mvcc.store import Store
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.types import NONE, ConfState, Entry, HardState
from kvorum.server.replay import Replica
from kvorum.utl.backup import BackupError
from kvorum.utl.convert import check_is_kvorum, new_directory
from kvorum.utl.datadir import DataDir
from kvorum.utl.verify import TOGETHER_REMEDY
from kvorum.v2.membership import V2Members
from kvorum.wal.errors import WalError, WalLockedError

_ATTEMPTS: Final = 5
"""A running member may replace or remove a file while it is read, but not five times in a row."""
_RETRY_SECONDS: Final = 0.5


def back_up_directory(data: DataDir, out: Path, out_wal_dir: str, *, with_v3: bool) -> int:
    """Write a backup, and return its log index. If that fails, ``out`` is removed.

    Raises:
        BackupError, TakeoverError, DataDirError: The source has no complete member, or the target exists.
        BackendError, WalError, OSError: A file is damaged, or the disk failed.
    """
    check_is_kvorum(data)
    with new_directory(out, out_wal_dir) as target, creating(target) as folders:
        copy = folders.database
        log = _copy_member(data, copy)
        store = Store.open(str(copy), clock=time.monotonic, synced=False)
        try:
            metadata = _make_new_cluster(store, log)
            state = HardState(store.term, NONE, store.consistent_index)
        finally:
            store.close()
        write_etcd_files(folders, copy, metadata, state, (), with_v3=with_v3)
        copy.unlink()
        os.unlink(lock_path(str(copy)))
    return state.commit


def _copy_member(data: DataDir, copy: Path) -> MemberLog:
    """Read a member's log, and copy its database."""
    for attempts_left in reversed(range(_ATTEMPTS)):
        with ExitStack() as locks:
            try:
                locks.enter_context(data.locked())
            except WalLockedError:
                pass
            else:
                return _copy_once(data, copy, is_running=False)
        try:
            return _copy_once(data, copy, is_running=True)
        except (BackupError, BackendError, WalError, FileNotFoundError):
            if not attempts_left:
                raise
        copy.unlink(missing_ok=True)
        time.sleep(_RETRY_SECONDS)
    raise AssertionError("the last attempt returns or raises")


def _copy_once(data: DataDir, copy: Path, *, is_running: bool) -> MemberLog:
    """Make one attempt. The log comes first, because the member removes entries that its database has."""
    log = MemberFolders(data.member, data.wal).read_log()
    path = str(data.database)
    identity = FileIdentity.of(path) if is_running else None
    try:
        with CommittedReader(path, INITIAL_MAP_BYTES + 2 * os.path.getsize(path), identity) as view:
            view.copy_to(str(copy))
            # A member that restarts makes a new lock file, and then reuses the pages of this reader.
            if is_running and FileIdentity.of(path) != identity:
                raise FileReplacedError(path)
    except FileReplacedError:
        raise BackupError(f"the member has replaced {path} meanwhile: try again") from None
    return log


def _make_new_cluster(store: Store, log: MemberLog) -> Metadata:
    """Apply the rest of the log, and replace the members by a new one. Returns the new IDs."""
    old = log.metadata
    replica = Replica(store, Logger([]), cluster_id=old.ClusterID, member_id=old.NodeID)
    for entry in _unapplied(store, log):
        replica.apply((entry,))
        store.commit_if_due(time.monotonic())
    if replica.v2.lacks_after is not None:
        raise BackupError("the member still waits for the v2 keys of another member: back up that one")
    cluster, local = replica.cluster, replica.cluster.local
    if local is None:
        raise BackupError("the member has not joined its cluster yet, or was removed: back up another one")
    for member_id in list(cluster.members):
        cluster.remove(member_id)
    new_id = request_ids.member_id(local.peer_urls, secrets.token_hex())
    cluster.add(MemberInfo(new_id, local.peer_urls))
    # The new cluster has no version yet, so that every release of etcd accepts it.
    cluster.clear_version()
    V2Members(replica.v2).clear_version()
    store.conf_state = encode_conf_state(ConfState((new_id,)))
    return Metadata(NodeID=new_id, ClusterID=request_ids.cluster_id([new_id]))


def _unapplied(store: Store, log: MemberLog) -> Sequence[Entry]:
    """Return the entries that follow the last one in the database."""
    start = log.snapshot.metadata
    applied = store.consistent_index - start.index
    if applied < 0:
        raise BackupError(f"the database is older than the start of the log: {TOGETHER_REMEDY}")
    if 0 < applied <= len(log.entries) and log.entries[applied - 1].term != store.term:
        return ()  # a new leader has replaced these entries since they were read
    return log.entries[applied:]
