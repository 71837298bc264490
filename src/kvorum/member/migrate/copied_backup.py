"""Starts a new cluster from a backup that was copied to ``member/snap/db``, with ``--force-new-cluster``.

etcd serves such a directory, and runbooks rely on that. Kvorum restores the file in place, as ``kvorumutl
snapshot restore`` would into a new directory, and keeps the backup in ``member/etcd-original``.

Only a file with the checksum of ``snapshot save`` is a backup. Any other database may be that of a member
whose log is in a forgotten ``--wal-dir``, and a new cluster would lack the writes that only this log has.

The log is prepared before the database is replaced, and appears last, by a rename. So a prepared log marks an
interrupted restore, and the next start with the flag begins again from the kept backup.
"""

import time
from contextlib import closing
from pathlib import Path
from typing import Final

from kvorum.base.presence import exists
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.migrate import new_cluster
from kvorum.member.migrate.etcd_original import keep_original, link_or_copy
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    TakeoverError,
    finish_step,
    remove_folder,
    replacing_database,
)
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage import layout
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import check_digest
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.schema import SchemaError
from kvorum.telemetry.logging import Logger, hex_id

_OF_FORMER_MEMBER: Final = (
    "snap/*.snap",
    "snap/*.snap.db",
    layout.REVISION_TIMES_FILE,
    layout.REVISION_CLOCK_FILE,
    layout.ARCHIVE_CLOCK_FILE,
    layout.ARCHIVE_BEHIND_FILE,
    layout.ARCHIVE_TIMELINE_FILE,
    layout.ARCHIVE_EMPTY_START_FILE,
)
"""The files that describe the history of a member that has used the directory before."""


def find_backup(folders: MemberFolders) -> Path | None:
    """Return the verified backup of a directory without a log, or None if its database may belong to a log.

    Raises:
        TakeoverError: the checksum is wrong.
        OSError: the file cannot be read.
    """
    if MemberFolders.of(folders.member.parent, "").segments():
        return None
    backup = folders.database
    if is_lmdb_file(str(backup)) and _prepared(folders).segments():
        backup = _kept_backup(folders)
    try:
        check_regular(str(backup))
        return backup if check_digest(str(backup)) else None
    except BboltError as error:
        raise TakeoverError(f"cannot restore the backup {backup}: {error}") from error


def restore_in_place(folders: MemberFolders, backup: Path, local: MemberInfo, log: Logger) -> None:
    """Turn ``backup`` into the files of a cluster whose only member is ``local``. The caller has the lock.

    Raises:
        TakeoverError: the backup is damaged; it is left as it is.
        BackendError, WalError, OSError: the disk failed.
    """
    prepared, kept = _prepared(folders), _kept_backup(folders)
    if backup != folders.database:
        with replacing_database(folders) as database:
            link_or_copy(backup, database)
    remove_folder(prepared.wal)
    with replacing_database(folders) as database:
        try:
            import_database(str(folders.database), str(database), None, b"")
        except (BboltError, SchemaError) as error:
            raise TakeoverError(f"cannot restore the backup {backup}: {error}") from error
        with closing(Store.open(str(database), clock=time.monotonic, with_keys=False)) as store:
            new_cluster.skip_revisions(store)
            new_cluster.replace_members(store, [local], log.warn)
        if not (exists(kept) and kept.samefile(folders.database)):
            keep_original(folders)
        for path in [path for pattern in _OF_FORMER_MEMBER for path in folders.member.glob(pattern)]:
            path.unlink()
        finish_step(folders.member)
        new_cluster.make_log(prepared.wal, folders.snap, [local], local)
        finish_step(prepared.wal)
    (segment,) = prepared.segments()
    segment.rename(folders.wal / segment.name)
    remove_folder(prepared.wal)
    finish_step(folders.wal)
    log.info(
        "restored a backup as a new cluster of one member",
        {
            "path": str(folders.database),
            "original": str(folders.member / layout.ETCD_ORIGINAL),
            "local-member-id": hex_id(local.id),
        },
    )


def _prepared(folders: MemberFolders) -> MemberFolders:
    return MemberFolders(folders.member, layout.unfinished(folders.wal / "restored"))


def _kept_backup(folders: MemberFolders) -> Path:
    return MemberFolders(folders.member / layout.ETCD_ORIGINAL, folders.wal).database
