"""Converts a stopped member of etcd 3.4 to 3.7 into a Kvorum member, in place or into another directory.

The member keeps its member ID, its cluster ID and its log. The database is converted from the bbolt file.

etcd stores the v2 tree only in its ``.snap`` files, so the tree is older than the database. The log entries
between the two are applied to the tree. Then both have the same index, and the member replays the log from
there as usual. From 3.6 on, etcd has no v2 keys, and 3.8 writes no ``.snap`` files. So for these releases, a
snapshot's marker in the log can take the place of its file.

A directory without ``db`` is from a time before the v3 store, or from ``etcdctl backup``. Then all data comes
from the ``.snap`` and the log. But unless the ``.snap`` is from etcd 2, the file was lost, and the
directory is refused.

In place, the decisive step renames the new database over etcd's. Until then the member is etcd's, and after a
crash the next start begins again. ``etcd_original.py`` keeps the way back. A ``.snap`` file that is made from
a marker waits in another folder until after that step, because etcd 3.6 cannot start on one without a tree.

Source: etcd ``server/etcdserver/server.go`` (NewServer), ``backend.go`` (recoverSnapshotBackend),
``api/snap/snapshotter.go``, ``etcdutl/backup_command.go`` for backups of the v2 store.
"""

import os
import re
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from kvorum.base.presence import exists, matching
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    MemberLog,
    TakeoverError,
    creating,
    locked,
    remove_folder,
    replacing_database,
)
from kvorum.member.migrate.old_layout import upgrade_layout
from kvorum.raft.types import Snapshot
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage import layout
from kvorum.storage.layout import LOCK_NAME
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.lmdb.files import BulkWriter
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.schema import META, STORAGE_VERSION, SchemaError, etcds_position
from kvorum.storage.snapshot.snap_file import Snapshotter, read_snap_file
from kvorum.storage.v2.dump import TreeError, load_v2
from kvorum.storage.v2.tables import NODE_TABLE, STATE_TABLE
from kvorum.storage.wal import segments
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import WalError
from kvorum.telemetry.logging import Logger, hex_id
lazy from kvorum.member.migrate import new_cluster
lazy from kvorum.member.migrate.etcd_original import copy_file, etcd_locks, keep_original
lazy from kvorum.member.migrate.v2_replay import ReplayError, TreeReplay
lazy from kvorum.storage.snapshot.bbolt_format import BboltError
lazy from kvorum.storage.snapshot.bbolt_reader import BboltReader, is_bbolt_file
lazy from kvorum.storage.snapshot.import_bbolt import import_database

_VERSION_2: Final = re.compile(rb'"Path":"/0/version",[^{}]*"Value":"2\.')
"""The cluster version in the v2 tree of a snapshot."""


@final
@dataclass(frozen=True)
class Converted:
    member_id: int
    cluster_id: int
    index: int
    """The log index of the database."""
    revision: int
    records: int
    left_out: tuple[str, ...]
    """Unknown buckets of etcd's database, which were not converted."""
    last_index: int


def is_etcd_member(folders: MemberFolders) -> bool:
    database = str(layout.database_file(folders.snap))
    if not folders.segments() or is_lmdb_file(database):
        return False
    # Before the v3 store, etcd wrote only a log. A Kvorum member has always had a lock file, too.
    return is_bbolt_file(database) or not exists(folders.member / LOCK_NAME)


def convert_if_needed(data_dir: str, wal_dir: str, log: Logger) -> None:
    """Convert the files of etcd or of an older Kvorum in the data directory. Blocks until it is done.

    Raises:
        TakeoverError: the directory can't be converted.
        WalError: the log is damaged.
        BackendError, OSError: the disk failed.
    """
    folders = MemberFolders.of(Path(data_dir), wal_dir)
    upgrade_layout(Path(data_dir), wal_dir, log)
    unfinished = layout.unfinished(folders.member)
    if exists(unfinished) and not exists(folders.member):
        raise TakeoverError(
            f"`kvorumutl` was interrupted and left {unfinished}: convert or restore the directory again"
        )
    if exists(layout.unfinished(folders.snap)) and is_lmdb_file(str(folders.database)):
        with locked(folders.member):
            _install_waiting_snapshot(folders)
    _check_wal_dir(folders, log)
    if not is_etcd_member(folders):
        return
    if wal_dir and not exists(folders.snap):
        raise TakeoverError(
            f"{wal_dir} has a log, but {folders.snap} is missing: check --data-dir, or remove the log's"
            " files too, for an empty member; keep a copy, because the writes in them are then lost"
        )
    with locked(folders.member), etcd_locks(folders):
        if is_etcd_member(folders):  # another process may have been faster
            _take_over(folders, log)


def _take_over(folders: MemberFolders, log: Logger) -> None:
    log.info("taking over the data directory of an etcd member", path=str(folders.member))
    started = time.monotonic()
    entries = _read_log(folders)
    with replacing_database(folders) as database:
        done = _convert_database(folders, database, entries)
        keep_original(folders)
        snapshot, waiting = entries.snapshot, layout.unfinished(folders.snap)
        Snapshotter(str(folders.snap)).remove_newer(snapshot.metadata)
        remove_folder(waiting)
        if not snapshot.is_empty() and folders.saved_snapshot(snapshot.metadata) is None:
            OsDisk().make_dirs(str(waiting))
            Snapshotter(str(waiting)).save(snapshot)
        sync_path(folders.member)
    _install_waiting_snapshot(folders)
    for bucket in done.left_out:
        log.warn("skipped an unknown bucket", bucket=bucket)
    log.info(
        "took over the data directory of an etcd member; the original is unchanged",
        {
            "path": str(folders.member),
            "original": str(folders.member / layout.ETCD_ORIGINAL),
            "cluster-id": hex_id(done.cluster_id),
            "local-member-id": hex_id(done.member_id),
            "consistent-index": done.index,
            "current-rev": done.revision,
            "records": done.records,
            "took": f"{time.monotonic() - started:.3f}s",
        },
    )


def _install_waiting_snapshot(folders: MemberFolders) -> None:
    """Complete a takeover whose database is in place. After a crash, this can be repeated."""
    waiting = layout.unfinished(folders.snap)
    for path in matching(waiting, "*.snap"):
        Snapshotter(str(folders.snap)).save(read_snap_file(str(path)))
    remove_folder(waiting)
    sync_path(folders.member)


def _read_log(folders: MemberFolders) -> MemberLog:
    """Read etcd's log. Up to 3.5, only a ``.snap`` file has the v2 keys and the valid list of members."""
    databases = [path for path in (folders.database, *matching(folders.snap, "*.snap.db")) if exists(path)]
    if databases and not any(map(_has_storage_version, databases)):
        return folders.read_log()
    return folders.read_log_by_markers()


def _has_storage_version(path: Path) -> bool:
    """Return whether a database is from etcd 3.6 or later. The conversion reports a damaged one."""
    with suppress(BboltError), BboltReader(str(path)) as reader:
        return STORAGE_VERSION in dict(reader.records(META))
    return False


def _check_wal_dir(folders: MemberFolders, log: Logger) -> None:
    """Refuse to replay an old log over a backup that was restored without ``--wal-dir``."""
    inner = MemberFolders.of(folders.member.parent, "")
    if not inner.segments() or not folders.segments() or inner.wal.samefile(folders.wal):
        return
    for read in (MemberFolders.read_log, _read_log) if is_etcd_member(folders) else (MemberFolders.read_log,):
        with suppress(WalError):  # it is left from a move of the log
            if read(inner).snapshot.metadata.index > read(folders).snapshot.metadata.index:
                raise TakeoverError(
                    f"{folders.snap} belongs to the log in {inner.wal}, not to that in {folders.wal}: start"
                    " without --wal-dir, or restore again with --wal-dir"
                )
    log.warn("ignoring a second log; was a backup restored without --wal-dir?", path=str(inner.wal))


def convert(original: MemberFolders, target: MemberFolders) -> Converted:
    """Convert the folders of a stopped etcd member into those of a Kvorum member.

    After an error, nothing of the target is left. Raises the same errors as ``convert_if_needed``.
    """
    with creating(target) as temporary, etcd_locks(original):
        log = _read_log(original)
        done = _convert_database(original, temporary.database, log)
        for segment in segments.select_segments(OsDisk(), str(original.wal), log.snapshot.metadata.index):
            copy = temporary.wal / Path(segment.path).name
            copy_file(Path(segment.path), copy)
            copy.chmod(0o600)
        if not log.snapshot.is_empty():
            Snapshotter(str(temporary.snap)).save(Snapshot(metadata=log.snapshot.metadata))
        return done


def _convert_database(original: MemberFolders, target: Path, log: MemberLog) -> Converted:
    """Create and sync the database. The original is only read."""
    source = _source(original, log.snapshot.metadata.index)
    records, left_out = _make_database(original, source, str(target), log.snapshot)
    index, revision = _catch_up(original, source, str(target), log)
    if log.state.term <= new_cluster.TERM:
        left_out = tuple(name for name in left_out if name not in (STATE_TABLE, NODE_TABLE))
    names = tuple(name.decode("utf-8", "backslashreplace") for name in left_out)
    ids = log.metadata
    return Converted(ids.NodeID, ids.ClusterID, index, revision, records, names, log.last_index)


def _source(original: MemberFolders, snapshot_index: int) -> Path | None:
    """Return the bbolt file to convert, or None. It must not be older than the snapshot."""
    path = original.database
    if not exists(path):
        return None
    try:
        with BboltReader(str(path)) as reader:
            found = etcds_position(dict(reader.records(META)).get).index
    except (BboltError, SchemaError) as error:
        raise TakeoverError(f"cannot convert {path}: {error}") from error
    received = original.snap / f"{snapshot_index:016x}.snap.db"
    if found >= snapshot_index:
        return path
    if exists(received):  # etcd stopped before it had installed the received file
        return received
    raise TakeoverError(
        f"{path} stands at log index {found}, but the log begins behind the snapshot at index"
        f" {snapshot_index}: start etcd again, or restore the member's directory as a whole"
    )


def _make_database(
    original: MemberFolders, source: Path | None, path: str, snapshot: Snapshot
) -> tuple[int, tuple[bytes, ...]]:
    """Create the database from etcd's bbolt file and the snapshot's v2 tree."""
    try:
        if source is not None:
            taken = import_database(str(source), path, None, snapshot.data)
            return taken.records, taken.unknown_buckets
        if not snapshot.is_empty() and not _VERSION_2.search(snapshot.data):
            raise TakeoverError(
                f"the log in {original.wal} begins behind the snapshot at index {snapshot.metadata.index},"
                f" and there is no database {original.database}: restore the member's directory as a whole"
            )
        writer = BulkWriter(path, len(snapshot.data))
        try:
            load_v2(snapshot.data, writer)
            writer.finish()
        except BaseException:
            writer.abandon()
            raise
    except (BboltError, SchemaError, TreeError) as error:
        raise TakeoverError(f"cannot convert {original.member}: {error}") from error
    return 0, ()


def _catch_up(original: MemberFolders, source: Path | None, path: str, log: MemberLog) -> tuple[int, int]:
    """Bring v2 tree, members and configuration to the database's index. Returns index and revision."""
    store = Store.open(path, clock=time.monotonic)
    try:
        index = max(store.applied.index, log.snapshot.metadata.index)
        if index > log.last_index:
            raise TakeoverError(
                f"{original.database} stands at log index {index}, but the log in {original.wal} ends at"
                f" {log.last_index}: restore the member's directory as a whole"
            )
        store.applied.index = index
        TreeReplay(store, log.snapshot, log.metadata.ClusterID, log.metadata.NodeID).run(log.entries)
        if log.state.term <= new_cluster.TERM and source:
            new_cluster.complete_restore(store, source)
        revision = store.revision
    except ReplayError as error:
        store.backend.abandon()
        raise TakeoverError(f"cannot convert {original.member}: {error}") from error
    except BaseException:
        store.backend.abandon()
        raise
    store.close()
    os.unlink(lock_path(path))
    return index, revision
