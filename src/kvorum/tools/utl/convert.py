"""``convert``: create a Kvorum member's directory from an etcd member's, or the reverse.

A member converts an etcd directory when it starts on it (``member/migrate/import_etcd_member.py``). In that
direction, this command is for another disk or machine.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from kvorum.base.presence import exists, is_dir
from kvorum.cluster.membership import Cluster
from kvorum.member.migrate.export_etcd_member import hand_to_etcd, write_etcd_files
from kvorum.member.migrate.import_etcd_member import Converted, convert, is_etcd_member
from kvorum.member.migrate.member_folders import MemberFolders, MemberLog, TakeoverError, creating
from kvorum.member.migrate.old_layout import check_unchanged
from kvorum.member.migrate.old_members import has_v2_keys
from kvorum.member.start import skip_request
from kvorum.storage import layout
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal.disk import OsDisk
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.stopped_member import check_is_current, checked_folders, checked_log, stopped_member


def convert_directory(data_dir: Path, wal_dir: str, out: Path, out_wal_dir: str) -> Converted:
    """Convert an etcd member. If that fails, ``out`` is removed.

    Raises:
        TakeoverError: The source has no stopped etcd member, or the target exists.
        BackendError, WalError, OSError: A file is damaged, or the disk failed.
    """
    original = checked_folders(DataDir(data_dir, wal_dir))
    if is_dir(layout.converted_folder(data_dir)):
        raise TakeoverError(f"Kvorum has taken over {data_dir}, and has newer data: copy the whole directory")
    if not is_etcd_member(original):
        raise TakeoverError(f"{data_dir} is not a data directory of etcd")
    with new_directory(out, out_wal_dir) as target:
        return convert(original, target)


@dataclass(frozen=True)
class Exported:
    member_id: int
    cluster_id: int
    last_index: int
    cluster_version: str | None
    """etcd starts on the directory only if it is this release or the next one."""


def convert_to_etcd(
    data: DataDir, out: Path | None, out_wal_dir: str, *, discards_v2: bool = False
) -> Exported:
    """Convert a stopped Kvorum member, in place without ``out``. If that fails, ``out`` is removed.

    Raises:
        TakeoverError, DataDirError: The source has no Kvorum member, or the target exists.
        BackendError, WalError, OSError: The member is running, a file is damaged, or the disk failed.
    """
    original = MemberFolders.of(data.root, data.wal_dir)
    if data.member != original.member:
        check_unchanged(original, data.member)
    elif is_etcd_member(original):
        raise TakeoverError(f"{data.root} is a data directory of etcd, not of Kvorum")
    if out is None:
        with data.locked():
            if layout.database_file(data.snap) != MemberFolders.of(data.root, "").database:
                raise TakeoverError(
                    f"{data.root} has an older format: start Kvorum on it first, or use --out"
                )
            with data.store() as store:
                log = checked_log(data, store)
                done = _exported(data, store, log, discards_v2)
            hand_to_etcd(MemberFolders(data.member, data.wal), log)
        return done
    with (
        new_directory(out, out_wal_dir) as target,
        creating(target) as folders,
        stopped_member(data, folders.snap) as member,
    ):
        log, copy = member.log, folders.snap / "copy"
        done = _exported(data, member.store, log, discards_v2)
        member.save(copy)
        write_etcd_files(folders, copy, log.metadata, log.state, log.entries)
        copy.unlink()
    return done


def _exported(data: DataDir, store: Store, log: MemberLog, discards_v2: bool) -> Exported:
    """Return the result of a conversion. Raises TakeoverError if it would lose v2 keys."""
    check_is_current(data, log)  # etcd would vote with these files
    if skip_request.is_pending(data.member):
        raise TakeoverError(
            f"{data.root} has not served since its restore, and etcd would not skip the revisions that were"
            " used since the backup: start Kvorum on it first, or restore it with --bump-revision"
        )
    ids = log.metadata
    version = Cluster(ids.ClusterID, ids.NodeID, store).version
    # etcd 3.6 refuses to start with v2 keys, and earlier releases keep them.
    is_new = tuple(map(int, (version or "0.0").split(".")[:2])) >= (3, 7)
    if is_new and not discards_v2 and has_v2_keys(store):
        raise TakeoverError(
            f"the member has v2 keys or users, which etcd discards at the cluster version {version}:"
            " add --without-v2 if you need only the v3 data"
        )
    return Exported(ids.NodeID, ids.ClusterID, log.last_index, version)


@contextmanager
def new_directory(root: Path, wal_dir: str) -> Iterator[MemberFolders]:
    """Create an empty data directory, and yield the paths of its folders. An error removes it again.

    Raises:
        TakeoverError: The directory has other content than that of an interrupted call.
    """
    target = MemberFolders.of(Path(os.path.realpath(root)), wal_dir and os.path.realpath(wal_dir))
    if not layout.is_vacant(root):
        raise TakeoverError(f"{root} exists and is not empty")
    if exists(target.wal):
        raise TakeoverError(f"{target.wal} exists")
    fresh = not exists(root)
    OsDisk().make_dirs(str(root))
    try:
        yield target
    except BaseException:
        if fresh:
            with suppress(OSError):
                root.rmdir()
        raise
