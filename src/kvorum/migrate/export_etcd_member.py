"""Writes the files of an etcd member from a Kvorum database: the reverse of ``import_etcd_member.py``.

etcd needs three things: the database as a bbolt file, a ``.snap`` file with the v2 tree, and a log. The
snapshot gets the index of the database, so the log contains only later entries.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from kvorum.limits import INITIAL_MAP_BYTES
from kvorum.migrate.import_etcd_member import TakeoverError
from kvorum.migrate.member_folders import MemberFolders
from kvorum.mvcc.lmdb_files import CommittedReader
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.types import Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.snapshot.export_bbolt import export
from kvorum.snapshot.schema import META, own_position
from kvorum.snapshot.snap_file import Snapshotter
from kvorum.v2.store.dump import lacks_after, save_json
from kvorum.wal.record import WalSnapshot
from kvorum.wal.wal import Wal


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
        TakeoverError: the v2 tree is incomplete (``v2/recovery.py``).
        BackendError, OSError: the database cannot be read, or the disk failed.
    """
    with CommittedReader(str(database), INITIAL_MAP_BYTES, None) as view:
        position = own_position(lambda key: view.get(META, key))
        if position.index:  # otherwise the log has all data, and etcd creates its database
            tree = save_json(view)
            if lacks_after(tree) is not None:
                raise TakeoverError("the member still waits for the v2 keys of another member: use that one")
            _write_database(view, target.etcd_database, with_v3)
            start = SnapshotMetadata(position.conf_state, position.index, position.term)
            Snapshotter(str(target.snap)).save(Snapshot(tree, start))
    wal = Wal.create(str(target.wal), metadata.SerializeToString())
    try:
        if position.index:
            wal.save_snapshot(WalSnapshot(position.index, position.term, position.conf_state))
        committed = HardState(state.term, state.vote, max(state.commit, position.index))
        wal.flush(wal.prepare(committed, [entry for entry in entries if entry.index > position.index]))
    finally:
        wal.close()


def _write_database(view: CommittedReader, path: Path, with_v3: bool) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        export(view, file, with_v3=with_v3)
        file.flush()
        os.fsync(file.fileno())
