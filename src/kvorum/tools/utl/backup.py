"""``snapshot status`` and ``snapshot restore``: inspect a backup, and create a member's directory from it.

A backup is the output of ``etcdctl snapshot save``, from Kvorum or etcd: a bbolt file followed by its
SHA-256. A member's ``db`` file, of etcd or Kvorum, is accepted too, but has no checksum.

Restoring creates a new cluster. Its ID is new only if the
peer URLs or ``--initial-cluster-token`` are. Every member is restored from the same file with the same flags.
It starts with the data of the backup at a later revision, and with the new members (``new_cluster.py``).
Source: etcd ``etcdutl/snapshot/v3_snapshot.go``.
"""

import os
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, NamedTuple
lazy import asyncio

from crc32c import crc32c

from kvorum.base.golang import human_bytes
from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.presence import exists
from kvorum.base.urls import Url, parse_cluster, parse_urls
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.config.typos import member_name_problem
from kvorum.member.migrate import new_cluster
from kvorum.member.start import skip_request
from kvorum.member.start.initial_cluster import JoinError, initial_members
from kvorum.runtime import garbage
from kvorum.runtime.system.file_sync import sync_path
from kvorum.runtime.system.platforms import require_64_bits
from kvorum.state.apply.revision_skip import BUMP, UNSKIPPED_BELOW
from kvorum.storage import layout
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.revision import from_etcd_key, is_tombstone, main_of
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.sync_record import has_record
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import BboltReader, check_digest
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.schema import KEY, META, STORAGE_VERSION, SchemaError
from kvorum.storage.wal.disk import OsDisk
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.datadir import DataDir
lazy from kvorum.runtime.helpers import process
lazy from kvorum.tools.utl.stopped_member import with_its_log

_CONNECT_SECONDS: Final = 2.0
_DAMAGE: Final = (BboltError, SchemaError, ValueError, IndexError)
"""What reading a damaged backup raises."""


class BackupError(Exception):
    """The file is not a backup, or cannot be restored with these flags."""


class BackupStatus(NamedTuple):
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
    if data := DataDir.around(path):
        with with_its_log(data, folder) as whole, _exported(whole, folder) as file:
            yield file
    else:
        with _exported(path, folder) as file:
            yield file


@contextmanager
def _exported(path: Path, folder: Path | None) -> Iterator[Path]:
    if not is_lmdb_file(str(path)):
        yield path
        return
    require_64_bits()
    with tempfile.NamedTemporaryFile(prefix="kvorumutl-", dir=folder) as file:
        arguments = ["none", *map(str, (path, INITIAL_MAP_BYTES, 0, 0, file.fileno()))]
        done = asyncio.run(process.run("kvorum.storage.snapshot.export_bbolt", arguments, [file.fileno()]))
        if done.code:
            reason = "the file is truncated or damaged" if done.code < 0 else done.error
            raise BackupError(f"cannot read {path}: {reason}")
        if has_record(str(path)):
            warn(
                f"{path} may lack the last writes, because its member was not shut down cleanly; to keep"
                " those in its log, name the file in the member's own directory"
            )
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
    print(f"warning: {text}", file=sys.stderr)


type MakeDatabase = Callable[[Path], str]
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
    bump_revision: int | None = None
    """How many revisions to skip after the backup's last one. By default, the first start decides that."""
    used_revisions: Sequence[tuple[int | None, int]] = ()
    """The IDs of earlier clusters, each with a revision that it has reached and that the bump must exceed."""
    choose_members: Callable[[Sequence[MemberInfo]], str] | None = None
    """Given the members in the backup, returns a list that replaces ``initial_cluster``."""

    def check(self) -> None:
        """Check the flags and the directories, but not the source. Raises BackupError."""
        if self.choose_members is None:
            self._members()
        data = DataDir(self.data_dir, self.wal_dir)
        if not layout.is_vacant(self.data_dir):
            raise BackupError(f'data-dir "{self.data_dir}" not empty or could not be read')
        if self.wal_dir and exists(data.wal):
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
        if exists(wal) and not exists(unfinished):  # not from an interrupted call
            raise BackupError(f'"{wal}" exists')
        _remove(wal, unfinished)
        try:
            for folder in (data.root, unfinished, snap, wal):
                OsDisk().make_dirs(str(folder))
            contents = self._make_database(snap / layout.DATABASE_FILE)
            members, local = self._with_chosen_members(snap / layout.DATABASE_FILE)._members(contents)
            self._make_new_cluster(str(snap / layout.DATABASE_FILE), members)
            new_cluster.make_log(wal, snap, members, local)
            if self.bump_revision is None:
                skip_request.leave(unfinished)
            if not is_inside:  # the log comes first: the files are complete when the member's folder exists
                wal.rename(data.wal)
                sync_path(data.wal.parent)
            unfinished.rename(data.member)
            sync_path(data.root)
        except BaseException as error:
            _remove(data.wal, data.member, wal, unfinished)
            if isinstance(error, _DAMAGE) and isinstance(self.source, Path):
                raise _damaged(self.source, error) from error
            raise
        return local

    def _with_chosen_members(self, database: Path) -> Restore:
        if self.choose_members is None:
            return self
        with closing(Store.open(str(database), clock=time.monotonic, with_keys=False)) as store:
            return replace(self, initial_cluster=self.choose_members(Cluster(0, 0, store).listed()))

    def _members(self, contents: str = "") -> tuple[list[MemberInfo], MemberInfo]:
        """Return the new cluster's members by ID, and the member of this directory."""
        if problem := member_name_problem(self.name):
            raise BackupError(problem)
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
            import_database(str(source), str(target), None, b"", progress.add if progress.is_shown else None)
        return ""

    def _make_new_cluster(self, path: str, members: Sequence[MemberInfo]) -> None:
        garbage.freeze(None)  # a store begins with a collection, which would scan all imported modules
        store = Store.open(path, clock=time.monotonic, with_keys=False)
        try:
            last = store.revision
            if self.bump_revision is None:
                # This protects a first start of 0.4.0, but must not take a revision ahead of the clock.
                new_cluster.skip_revisions(store, BUMP if last < UNSKIPPED_BELOW else 0)
                first = new_cluster.revision_now(store.revision)
            else:
                new_cluster.skip_revisions(store, self.bump_revision)
                first = store.revision
            self._check_unused(last, first, members)
            new_cluster.replace_members(store, members, warn)
        finally:
            store.close()
        os.unlink(lock_path(path))

    def _check_unused(self, restored: int, revision: int, members: Sequence[MemberInfo]) -> None:
        """Refuse a first revision that was used, unless the new cluster already serves on the other hosts."""
        own = request_ids.cluster_id(member.id for member in members)
        reached = {cluster for cluster, last in self.used_revisions if last >= revision}
        others = (parse_urls(member.peer_urls) for member in members if member.name != self.name)
        if reached == {own} and any(_is_listening(url) for urls in others for url in urls):
            return
        used = max((last for _, last in self.used_revisions), default=0)
        if used >= revision:
            bump = ((used - restored) // BUMP + 1) * BUMP
            raise BackupError(
                f"the restored cluster would begin at revision {revision}, but a timeline of the archive has"
                f" reached {used}: give --bump-revision={bump} on every host. If the other hosts were"
                " just restored and only this one is late, run the command while they serve"
            )


def _is_listening(url: Url) -> bool:
    if url.is_unix:
        return os.path.exists(url.address)
    with suppress(OSError), socket.create_connection((url.host, url.port), _CONNECT_SECONDS):
        return True
    return False


def _check_digest(backup: Path) -> None:
    """Check the SHA-256 after the database."""
    try:
        has_digest = check_digest(str(backup))
        if not has_digest and not is_lmdb_file(str(backup)):
            with BboltReader(str(backup)):  # no flag helps with a truncated file, or with another format
                pass
    except BboltError as error:
        raise BackupError(str(error)) from error
    if not has_digest:
        raise BackupError("snapshot missing hash but --skip-hash-check=false")


def _remove(*folders: Path) -> None:
    for folder in folders:
        shutil.rmtree(folder, ignore_errors=True)
