"""``snapshot status`` and ``snapshot restore``: inspect a backup, and create a member's directory from it.

A backup is the output of ``etcdctl snapshot save``, from Kvorum or etcd: a bbolt file followed by its
SHA-256. A member's ``db`` file, of etcd or Kvorum, is accepted too, but has no checksum.

Restoring creates a new cluster. Its ID is new only if the
peer URLs or ``--initial-cluster-token`` are. Every member is restored from the same file with the same flags.
It starts with the keys, leases and users of the backup, and with the new members (``old_members.py``).
Source: etcd ``etcdutl/snapshot/v3_snapshot.go``.
"""

import asyncio
import hashlib
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from crc32c import crc32c

from kvorum.base.golang import human_bytes
from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.urls import parse_cluster, parse_urls
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.cluster.v2 import V2Members
from kvorum.member.joining import JoinError, initial_members
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.types import ConfState, HardState, Snapshot, SnapshotMetadata
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage import layout
from kvorum.storage.mvcc.backend import lock_path
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.lmdb_truncation import is_lmdb_file
from kvorum.storage.mvcc.revision import MAX_MAIN, from_etcd_key, is_tombstone, main_of
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot import process
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.schema import KEY, META, STORAGE_VERSION, SchemaError
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.v2.store import V2Store
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl import old_members
from kvorum.tools.utl.datadir import DataDir

_SECTOR_BYTES: Final = 512
"""Database sizes are multiples of this, so a file with 32 more bytes ends with a SHA-256."""
_DIGEST_BYTES: Final = 32
_READ_BYTES: Final = 1 << 20
_TERM: Final = 1
_MAX_BUMPED_REVISION: Final = MAX_MAIN // 2
"""The other half of the revisions remains for later writes."""
_DAMAGE: Final = (BboltError, SchemaError, ValueError, IndexError)
"""What reading a damaged backup raises."""


class BackupError(Exception):
    """The file is not a backup, or cannot be restored with these flags."""


@dataclass(frozen=True)
class BackupStatus:
    """The output of ``etcdutl snapshot status``, under its names."""

    hash: int
    """CRC-32C of all buckets in the file. It is not comparable with HashKV."""
    revision: int
    totalKey: int  # noqa: N815 - etcdutl's JSON
    """Number of keys."""
    totalSize: int  # noqa: N815 - etcdutl's JSON
    """Size of the database in bytes."""
    version: str
    """The release of etcd whose format the file has, since 3.6."""


@contextmanager
def as_bbolt(path: Path, folder: Path | None = None) -> Iterator[Path]:
    """Yield a backup as a bbolt file. A database of Kvorum is exported into ``folder``, or into ``TMPDIR``.

    A separate process reads the database, because LMDB can crash on a damaged copy.

    Raises:
        BackupError: The database is damaged, or has a newer format.
        OSError: The file cannot be read.
    """
    if not is_lmdb_file(str(path)):
        yield path
        return
    with tempfile.NamedTemporaryFile(prefix="kvorumutl-", dir=folder) as file:
        arguments = ["none", *map(str, (path, INITIAL_MAP_BYTES, 0, 0, file.fileno()))]
        done = asyncio.run(process.run("kvorum.storage.snapshot.export_bbolt", arguments, [file.fileno()]))
        if done.code:
            reason = "the file is truncated or damaged" if done.code < 0 else done.error
            raise BackupError(f"cannot read {path}: {reason}")
        yield Path(file.name)


def read_backup(path: Path) -> BackupStatus:
    """Read and check a whole backup.

    Raises:
        BackupError: The backup is damaged.
        OSError: The file cannot be read.
    """
    digest, newest, version = 0, b"", b""
    keys: set[bytes] = set()
    try:
        with as_bbolt(path) as source, BboltReader(str(source)) as reader:
            for bucket in reader.buckets:
                digest = crc32c(bucket, digest)
                for key, value in reader.records(bucket):
                    digest = crc32c(value, crc32c(key, digest))
                    if bucket == KEY:
                        newest = from_etcd_key(key)
                        (keys.discard if is_tombstone(newest) else keys.add)(key_of(value))
                    elif (bucket, key) == (META, STORAGE_VERSION):
                        version = value
            revision = main_of(newest) if newest else 0
            return BackupStatus(
                digest, revision, len(keys), reader.size_bytes, version.decode("utf-8", "replace")
            )
    except _DAMAGE as error:
        raise _damaged(path, error) from error


def _damaged(path: Path, error: Exception) -> BackupError:
    """Return the error for a backup that raised one of ``_DAMAGE``."""
    is_named = isinstance(error, BboltError | SchemaError)
    return BackupError(str(error) if is_named else f"{path} has a damaged record: {error}")


def warn(text: str) -> None:
    """Print a warning about a restore."""
    print(f"warning: {text}", file=sys.stderr)


MakeDatabase = Callable[[Path], str]
"""Creates a database at a path, in place of a backup. Returns a text that identifies its
contents. The text is added to the cluster's token, so that members with other contents refuse each other."""


@dataclass(frozen=True)
class Restore:
    """One restoration, with the flags of ``etcdutl snapshot restore``."""

    source: Path | MakeDatabase
    data_dir: Path
    wal_dir: str = ""
    name: str = "default"
    initial_cluster: str = "default=http://localhost:2380"
    initial_cluster_token: str = "etcd-cluster"  # noqa: S105 - a name
    peer_urls: str = "http://localhost:2380"
    skip_hash_check: bool = False
    bump_revision: int = 0
    """How many revisions to skip after the backup's last one. All revisions before count as compacted."""

    def check(self) -> None:
        """Check the flags and the directories, but not the source. Raises BackupError."""
        self._members()
        data = DataDir(self.data_dir, self.wal_dir)
        unfinished = layout.unfinished(data.member)
        if self.data_dir.exists() and (
            not self.data_dir.is_dir() or {*self.data_dir.iterdir()} - {unfinished}
        ):
            raise BackupError(f'data-dir "{self.data_dir}" not empty or could not be read')
        if self.wal_dir and data.wal.exists():
            raise BackupError(f'wal-dir "{data.wal}" exists')

    def run(self) -> MemberInfo:
        """Create the directory. Returns its member.

        The files get their names only when they are complete. So a member cannot start with a part of them.
        If the process is killed while it writes them, the call can be repeated.

        Raises:
            BackupError: The backup or the flags are invalid. The directory is removed.
            BackendError, WalError, OSError: The disk failed. The directory is removed.
        """
        self.check()
        data = DataDir(self.data_dir, self.wal_dir)
        unfinished = layout.unfinished(data.member)
        if isinstance(self.source, Path) and not self.skip_hash_check:
            _check_digest(self.source)
        snap = unfinished / data.snap.name
        member, log = Path(os.path.realpath(data.member)), Path(os.path.realpath(data.wal))
        is_inside = log.is_relative_to(member)
        wal = unfinished / log.relative_to(member) if is_inside else layout.unfinished(data.wal)
        if wal.exists() and not unfinished.exists():  # not from an interrupted call
            raise BackupError(f'"{wal}" exists')
        _remove(wal, unfinished)
        try:
            for folder in (data.root, unfinished, snap):
                OsDisk().make_dirs(str(folder))
            members, local = self._members(self._make_database(snap / layout.DATABASE_FILE))
            self._make_new_cluster(str(snap / layout.DATABASE_FILE), members)
            _make_log(wal, snap, members, local)
            unfinished.rename(data.member)
            sync_path(data.root)
            if not is_inside:  # without its log, a member does not start on the database
                wal.rename(data.wal)
                sync_path(data.wal.parent)
        except BaseException as error:
            _remove(data.wal, data.member, wal, unfinished)
            if isinstance(error, _DAMAGE) and isinstance(self.source, Path):
                raise _damaged(self.source, error) from error
            raise
        return local

    def _members(self, contents: str = "") -> tuple[list[MemberInfo], MemberInfo]:
        """Return the new cluster's members by ID, and the member of this directory."""
        try:
            token = self.initial_cluster_token + contents
            members = initial_members(parse_cluster(self.initial_cluster), token)
            advertised = sorted(map(str, parse_urls(self.peer_urls.split(","))))
        except (ValueError, JoinError) as error:
            raise BackupError(str(error)) from error
        local = next((member for member in members if member.name == self.name), None)
        if local is None:
            raise BackupError(f'couldn\'t find local name "{self.name}" in the initial cluster configuration')
        if list(local.peer_urls) != advertised:
            raise BackupError(
                f"--initial-cluster has {self.name}={','.join(local.peer_urls)} but"
                f" --initial-advertise-peer-urls={','.join(advertised)}"
            )
        return sorted(members, key=lambda member: member.id), local

    def _make_database(self, target: Path) -> str:
        """Create the database, as a ``MakeDatabase`` does. A backup adds nothing to the token, as in etcd."""
        if not isinstance(self.source, Path):
            return f"{self.source(target)} {self.bump_revision}"
        with (
            as_bbolt(self.source, target.parent) as source,
            ProgressLine("Restoring", source.stat().st_size, human_bytes) as progress,
        ):
            import_database(str(source), str(target), None, b"", progress.add)
        return ""

    def _make_new_cluster(self, path: str, members: Sequence[MemberInfo]) -> None:
        store = Store.open(path, clock=time.monotonic, with_keys=False)
        try:
            old_members.remove_members(store)
            if len(members) == 1:
                old_members.remove_conditions(store, warn)
            else:  # etcd's tool may restore the others
                old_members.report_conditions(store, warn)
            cluster = Cluster(request_ids.cluster_id(member.id for member in members), 0, store)
            cluster.mirror = V2Members(V2Store(store, time.time_ns))
            for member in members:
                cluster.add(member)
            if self.bump_revision and store.revision + self.bump_revision > _MAX_BUMPED_REVISION:
                raise BackupError(f"revision {store.revision} cannot grow by {self.bump_revision}")
            if self.bump_revision:
                store.skip_revisions(self.bump_revision)
            store.consistent_index, store.term = len(members), _TERM
            store.conf_state = encode_conf_state(_conf_state(members))
        finally:
            store.close()
        os.unlink(lock_path(path))


def _check_digest(backup: Path) -> None:
    """Check the SHA-256 after the database."""
    with backup.open("rb") as file:
        left = os.fstat(file.fileno()).st_size - _DIGEST_BYTES
        if left < 0 or left % _SECTOR_BYTES:
            raise BackupError("snapshot missing hash but --skip-hash-check=false")
        digest = hashlib.sha256()
        while left:
            piece = file.read(min(left, _READ_BYTES))
            digest.update(piece)
            left -= len(piece)
        expected = file.read()
    if digest.digest() != expected:
        raise BackupError(f"expected sha256 {expected.hex()}, got {digest.hexdigest()}")


def _conf_state(members: Sequence[MemberInfo]) -> ConfState:
    return ConfState(tuple(member.id for member in members))


def _remove(*folders: Path) -> None:
    for folder in folders:
        shutil.rmtree(folder, ignore_errors=True)


def _make_log(folder: Path, snap: Path, members: Sequence[MemberInfo], local: MemberInfo) -> None:
    """Create a snapshot and a log that begins after it.

    etcd also writes entries that add the members. If the snapshot file is lost, a leader sends these entries
    to new members, which then lack the backup's data. Without them, the member does not start.
    """
    cluster_id = request_ids.cluster_id(member.id for member in members)
    metadata = Metadata(NodeID=local.id, ClusterID=cluster_id)
    last = len(members)
    wal = Wal.create(str(folder), metadata.SerializeToString())
    try:
        state = _conf_state(members)
        Snapshotter(str(snap)).save(Snapshot(metadata=SnapshotMetadata(state, last, _TERM)))
        wal.save_snapshot(WalSnapshot(last, _TERM, state))
        wal.flush(wal.prepare(HardState(_TERM, members[0].id, last), []))
    finally:
        wal.close()
