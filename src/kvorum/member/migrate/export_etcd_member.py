"""Writes the files of an etcd member from a Kvorum database: the reverse of ``import_etcd_member.py``.

etcd needs three things: the database as a bbolt file, a ``.snap`` file with the v2 tree, and a log. The
snapshot gets the index of the database, so the log contains only later entries.
"""

import os
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.presence import matching
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    MemberLog,
    TakeoverError,
    finish_step,
    replacing_database,
)
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.types import EMPTY_SNAPSHOT, Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.runtime.system.file_sync import sync_file
from kvorum.storage.layout import LOCK_NAME
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.ownership import hand_over
from kvorum.storage.snapshot.export_bbolt import export
from kvorum.storage.snapshot.schema import META, SnapshotPosition, own_position
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.v2.dump import lacks_after, save_json
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import recover
from kvorum.storage.wal.wal import Wal


def write_etcd_files(
    target: MemberFolders,
    database: Path,
    metadata: Metadata,
    state: HardState,
    entries: Sequence[Entry],
    *,
    with_v3: bool = True,
) -> None:
    """Write and sync the files of an etcd member.

    Args:
        target: empty folders.
        database: an LMDB file that no process has open.
        metadata: the IDs of the member and of its cluster.
        state: the hard state. Its commit index may be older than the database.
        entries: the end of the log. Those that the database contains are left out.
        with_v3: False leaves out the keys, leases, users and alarms of the v3 API.

    Raises:
        TakeoverError: the v2 tree is incomplete (``server/v2/recovery.py``).
        BackendError, OSError: the database cannot be read, or the disk failed.
    """
    snapshot = _write_database(database, target.database, with_v3)
    start = snapshot.metadata
    with closing(Wal.create(str(target.wal), metadata.SerializeToString())) as wal:
        if start.index:
            Snapshotter(str(target.snap)).save(snapshot)
            wal.save_snapshot(WalSnapshot(start.index, start.term, start.conf_state))
        committed = HardState(state.term, state.vote, max(state.commit, start.index))
        wal.flush(wal.prepare(committed, [entry for entry in entries if entry.index > start.index]))


def hand_to_etcd(folders: MemberFolders, log: MemberLog) -> None:
    """Convert a locked member in place. Raises WalError, and the errors of ``write_etcd_files``.

    The member takes a snapshot, which both programs can use. It stays Kvorum's until its database is
    replaced.
    """
    folders.finish_install(log)
    if position_of(folders.database).index:
        _replace_database(folders, log)
    else:  # the log has all data
        folders.database.unlink()
    (folders.member / LOCK_NAME).unlink()


def position_of(database: Path) -> SnapshotPosition:
    with CommittedReader(str(database), INITIAL_MAP_BYTES, None) as view:
        return own_position(lambda key: view.get(META, key))


def _replace_database(folders: MemberFolders, log: MemberLog) -> None:
    owner, snapshotter = folders.database.stat(), Snapshotter(str(folders.snap))
    with replacing_database(folders) as database:
        snapshot = _write_database(folders.database, database, with_v3=True)
        old, new = log.snapshot.metadata, snapshot.metadata
        snapshotter.remove_newer(old)
        try:
            with closing(recover(str(folders.wal), WalSnapshot(old.index, old.term)).wal) as wal:
                state = HardState(log.state.term, log.state.vote, max(log.state.commit, new.index))
                wal.flush(wal.prepare(state, []))
                snapshotter.save(snapshot)
                finish_step(folders.snap)
                wal.save_snapshot(WalSnapshot(new.index, new.term, new.conf_state))
        finally:
            of_log = (*matching(folders.wal, "*.wal*"), *matching(folders.wal, "[0-9].tmp"))
            for path in (database, *matching(folders.snap, "*.snap"), *of_log):
                hand_over(path, owner)
    for path in matching(folders.snap, "*.snap")[:-1]:
        path.unlink()  # etcd must not fall back on a snapshot without the v2 tree


def _write_database(source: Path, target: Path, with_v3: bool) -> Snapshot:
    """Write a database as a bbolt file, and return the snapshot at its index."""
    with CommittedReader(str(source), INITIAL_MAP_BYTES, None) as view:
        position = own_position(lambda key: view.get(META, key))
        if not position.index:  # the log has all data, and etcd creates its database
            return EMPTY_SNAPSHOT
        tree = save_json(view)
        if lacks_after(tree) is not None:
            raise TakeoverError("the member still waits for the v2 keys of another member: use that one")
        with open(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            export(view, file, with_v3=with_v3)
            file.flush()
            sync_file(file.fileno())
    return Snapshot(tree, SnapshotMetadata(position.conf_state, position.index, position.term))
