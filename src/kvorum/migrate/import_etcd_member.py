"""Converts an etcd member's data directory into a Kvorum member's. The original is only read.

The input is ``member/wal`` and ``member/snap`` of a stopped etcd 3.4 to 3.7. The result is ``member.kvorum``
beside them (``layout.py``), which the member uses from then on. It keeps its member ID and cluster ID, and
its log continues in a copy of the segments. The database is converted from the bbolt file.

etcd stores the v2 tree only in its ``.snap`` files, so the tree is older than the database. The log entries
between the two are applied to the tree. Then both have the same index, and the member replays the log from
there as usual.

A directory without ``db`` is from a time before the v3 store, or from ``etcdctl backup``. Then all data comes
from the ``.snap`` and the log. But unless the ``.snap`` is from etcd 2, the file was lost, and the
directory is refused.

The result is built in a folder with a temporary name, and renamed at the end. After a crash the next start
deletes that folder and begins again. Locks prevent etcd from using the original meanwhile. ``origin.json``
describes the original. If etcd has written to it since, the same member would exist with two different logs.
If a backup has replaced it, the operator expects that data. Kvorum refuses to start in both cases.

Source: etcd ``server/etcdserver/server.go`` (NewServer), ``backend.go`` (recoverSnapshotBackend),
``api/snap/snapshotter.go``, ``etcdutl/backup_command.go`` for backups of the v2 store.
"""

import fcntl
import json
import os
import re
import shutil
import time
from contextlib import ExitStack
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final, final

from kvorum import layout
from kvorum.logging import Logger, hex_id
from kvorum.migrate.member_folders import MemberFolders, MemberLog, creating
from kvorum.migrate.v2_replay import ReplayError, replay
from kvorum.mvcc.backend import SCHEDULED_COMPACT, BackendError, lock_path
from kvorum.mvcc.lmdb_files import BulkWriter
from kvorum.mvcc.store import Store
from kvorum.raft.types import Snapshot
from kvorum.snapshot.bbolt_format import BboltError
from kvorum.snapshot.bbolt_reader import BboltReader
from kvorum.snapshot.import_bbolt import IMPORT_ERRORS, import_database
from kvorum.snapshot.schema import KEY, META, SchemaError, etcds_position
from kvorum.snapshot.snap_file import Snapshotter
from kvorum.v2.store.dump import load_v2
from kvorum.wal import segments
from kvorum.wal.disk import OsDisk, lock_like_etcd
from kvorum.wal.segments import LOCK_NAME

ORIGIN_FILE: Final = "origin.json"
_VERSION_2: Final = re.compile(rb'"Path":"/0/version",[^{}]*"Value":"2\.')
"""The cluster version in the v2 tree of a snapshot."""


class TakeoverError(Exception):
    """The directory can't be converted, or has changed since. The text says why, and what to do."""


@final
@dataclass(frozen=True)
class Origin:
    """The end of the original's log when it was converted, and the revision of its database."""

    term: int
    vote: int
    commit: int
    last_index: int
    revision: int | None = None
    """The log cannot tell two restored backups apart. None without a database."""


@final
@dataclass(frozen=True)
class Converted:
    """The result of a conversion."""

    member_id: int
    cluster_id: int
    index: int
    """The log index of the database."""
    revision: int
    records: int
    left_out: tuple[str, ...]
    """Unknown buckets of etcd's database, which were not converted."""
    origin: Origin


def etcd_folders(data_dir: str, wal_dir: str) -> MemberFolders:
    """Return the folders of the etcd member in a data directory."""
    member = layout.etcd_member_folder(Path(data_dir))
    return MemberFolders(member, Path(wal_dir) if wal_dir else member / "wal")


def is_etcd_member(original: MemberFolders) -> bool:
    """Return whether the folders belong to an etcd member, not to a Kvorum member that started there."""
    if original.database.exists() or not segments.exists(str(original.wal)):
        return False
    # Before the v3 store, etcd wrote only a log. A Kvorum member has always had a lock file, too.
    return original.etcd_database.exists() or not (original.member / LOCK_NAME).exists()


def convert_if_needed(data_dir: str, wal_dir: str, log: Logger) -> None:
    """Convert the etcd member in the data directory, unless that was done before. Blocks until it is done.

    Raises:
        TakeoverError: the directory can't be converted.
        WalError: the original's log is damaged.
        BackendError, OSError: the disk failed.
    """
    root = Path(data_dir)
    original = etcd_folders(data_dir, wal_dir)
    target = layout.converted_folder(root)
    if target.is_dir():
        check_unchanged(original, target)
        return
    unfinished = layout.unfinished(original.member)
    if unfinished.exists() and not original.member.exists():
        raise TakeoverError(
            f"`kvorumutl` was interrupted and left {unfinished}: convert or restore the directory again"
        )
    wal = layout.converted_wal_dir(wal_dir) if wal_dir else str(target / "wal")
    if os.path.exists(wal) and not layout.unfinished(target).exists():
        raise TakeoverError(
            f"{wal} is the log of an earlier conversion, but {target} is missing: check --data-dir, or"
            " remove that log to lose all writes since that conversion"
        )
    if not is_etcd_member(original):
        return
    log.info("taking over the data directory of an etcd member", path=str(original.member), into=str(target))
    started = time.monotonic()
    done = convert(original, MemberFolders(target, Path(wal)))
    for bucket in done.left_out:
        log.warn("skipped an unknown bucket", bucket=bucket)
    log.info(
        "took over the data directory of an etcd member; the original is unchanged",
        {
            "path": str(original.member),
            "into": str(target),
            "cluster-id": hex_id(done.cluster_id),
            "local-member-id": hex_id(done.member_id),
            "consistent-index": done.index,
            "current-rev": done.revision,
            "records": done.records,
            "took": f"{time.monotonic() - started:.3f}s",
        },
    )


def convert(original: MemberFolders, target: MemberFolders) -> Converted:
    """Convert the folders of a stopped etcd member into those of a Kvorum member.

    After an error, nothing of the target is left. Raises the same errors as ``convert_if_needed``.
    """
    with creating(target) as temporary, _EtcdLocks(original):
        return _Conversion(original, temporary).run()


def check_unchanged(original: MemberFolders, target: Path) -> None:
    """Refuse to start if etcd has written to the original since the conversion."""
    try:
        known = Origin(**json.loads((target / ORIGIN_FILE).read_text()))
    except FileNotFoundError:
        return
    except (ValueError, TypeError) as error:
        raise TakeoverError(f"{target / ORIGIN_FILE} cannot be read: {error}") from None
    if not original.member.exists() or not segments.exists(str(original.wal)):
        return  # the original was deleted
    now = _origin(original, original.read_log())
    if None in (now.revision, known.revision):  # the file may have been deleted to free space
        now = replace(now, revision=known.revision)
    if now != known or original.database.exists():
        raise TakeoverError(
            f"{original.member} has changed since {target} was converted from it, so the two differ."
            " Check that --wal-dir is that of etcd. If etcd has not run together with other members since,"
            f" move {original.member} away to keep Kvorum's data. Otherwise, or to use a restored backup,"
            f" remove {target} and its log: that loses the writes that only Kvorum has"
        )


def _origin(original: MemberFolders, log: MemberLog) -> Origin:
    state = log.state
    return Origin(state.term, state.vote, state.commit, log.last_index, _revision_of(original.etcd_database))


def _revision_of(path: Path) -> int | None:
    """Return the revision of a bbolt file, or None if it is missing or damaged.

    A checksum would not do: etcd's tools rewrite the file even when they only hash it.
    """
    try:
        with BboltReader(str(path)) as reader:
            keys = reader.last_key(KEY), dict(reader.records(META)).get(SCHEDULED_COMPACT, b"")
    except (BboltError, FileNotFoundError):
        return None
    return int.from_bytes(max(keys)[:8], "big")


@final
class _EtcdLocks:
    """Keeps etcd from using a directory, by shared locks on the files that etcd locks, too."""

    def __init__(self, original: MemberFolders) -> None:
        self._original: Final = original
        self._files: Final = ExitStack()

    def __enter__(self) -> None:
        try:
            for segment in segments.list_segments(OsDisk(), str(self._original.wal)):
                self._lock(segment.path, ofd=True)
            if self._original.etcd_database.exists():
                self._lock(str(self._original.etcd_database), ofd=False)
        except BaseException:
            self._files.close()
            raise

    def __exit__(self, *_: object) -> None:
        self._files.close()

    def _lock(self, path: str, *, ofd: bool) -> None:
        """Lock a file as etcd does: segments with open file description locks, the bbolt file with flock."""
        handle = self._files.enter_context(open(path, "rb"))  # noqa: SIM115 - closed with the others
        try:
            if ofd:
                lock_like_etcd(handle.fileno(), exclusive=False)
            else:
                fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            raise TakeoverError(f"{path} is held by another process: stop the etcd member first") from None


@final
class _Conversion:
    """One conversion into new folders."""

    def __init__(self, original: MemberFolders, target: MemberFolders) -> None:
        self._original: Final = original
        self._target: Final = target

    def run(self) -> Converted:
        """Create and sync all files."""
        original, target = self._original, self._target
        log = original.read_log()
        metadata, snapshot, origin = log.metadata, log.snapshot, _origin(original, log)
        records, left_out = self._make_database(snapshot)
        index, revision = self._catch_up(log)
        self._copy_log(snapshot)
        if not snapshot.is_empty():
            Snapshotter(str(target.snap)).save(Snapshot(metadata=snapshot.metadata))
        _write_durable(target.member / ORIGIN_FILE, json.dumps(asdict(origin)).encode() + b"\n")
        names = tuple(name.decode("utf-8", "backslashreplace") for name in left_out)
        return Converted(metadata.NodeID, metadata.ClusterID, index, revision, records, names, origin)

    def _make_database(self, snapshot: Snapshot) -> tuple[int, tuple[bytes, ...]]:
        """Create the database from etcd's bbolt file and the snapshot's v2 tree."""
        path = str(self._target.database)
        source = self._source(snapshot.metadata.index)
        try:
            if source is not None:
                taken = import_database(str(source), path, None, snapshot.data)
                return taken.records, taken.unknown_buckets
            if not snapshot.is_empty() and not _VERSION_2.search(snapshot.data):
                raise TakeoverError(
                    f"the log in {self._original.wal} begins behind the snapshot at index"
                    f" {snapshot.metadata.index}, and there is no database {self._original.etcd_database}:"
                    " restore the member's directory as a whole"
                )
            writer = BulkWriter(path, len(snapshot.data))
            try:
                load_v2(snapshot.data, writer)
                writer.finish()
            except BaseException:
                writer.abandon()
                raise
        except IMPORT_ERRORS as error:
            if isinstance(error, BackendError | OSError):
                raise
            raise TakeoverError(f"cannot convert {self._original.member}: {error}") from error
        return 0, ()

    def _source(self, snapshot_index: int) -> Path | None:
        """Return the bbolt file to convert, or None. It must not be older than the snapshot."""
        path = self._original.etcd_database
        if not path.exists():
            return None
        found = _index_of(path)
        received = self._original.snap / f"{snapshot_index:016x}.snap.db"
        if found >= snapshot_index:
            return path
        if received.exists():  # etcd stopped before it had installed the received file
            return received
        raise TakeoverError(
            f"{path} stands at log index {found}, but the log begins behind the snapshot at index"
            f" {snapshot_index}: start etcd again, or restore the member's directory as a whole"
        )

    def _catch_up(self, log: MemberLog) -> tuple[int, int]:
        """Bring v2 tree, members and configuration to the database's index. Returns index and revision."""
        metadata, _, snapshot, entries = log
        path = str(self._target.database)
        store = Store.open(path, clock=time.monotonic)
        try:
            index = max(store.consistent_index, snapshot.metadata.index)
            if index > log.last_index:
                raise TakeoverError(
                    f"{self._original.etcd_database} stands at log index {index}, but the log in"
                    f" {self._original.wal} ends at {log.last_index}: restore the member's directory as a"
                    " whole"
                )
            store.consistent_index = index
            replay(store, snapshot, entries, cluster_id=metadata.ClusterID, member_id=metadata.NodeID)
            revision = store.revision
        except ReplayError as error:
            store.backend.abandon()
            raise TakeoverError(f"cannot convert {self._original.member}: {error}") from error
        except BaseException:
            store.backend.abandon()
            raise
        store.close()
        os.unlink(lock_path(path))
        return index, revision

    def _copy_log(self, snapshot: Snapshot) -> None:
        """Copy the segments that contain the snapshot's index or later entries."""
        chosen = segments.select_segments(OsDisk(), str(self._original.wal), snapshot.metadata.index)
        for segment in chosen:
            copy = self._target.wal / Path(segment.path).name
            shutil.copyfile(segment.path, copy)
            copy.chmod(0o600)
            with copy.open("rb") as file:
                os.fsync(file.fileno())


def _index_of(path: Path) -> int:
    try:
        with BboltReader(str(path)) as reader:
            return etcds_position(dict(reader.records(META)).get).index
    except (BboltError, SchemaError) as error:
        raise TakeoverError(f"cannot convert {path}: {error}") from error


def _write_durable(path: Path, data: bytes) -> None:
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
