"""Starts a new cluster from a backup that was copied to ``member/snap/db``, with ``--force-new-cluster``.

etcd serves such a directory, and runbooks rely on that. Kvorum restores the file in place, as ``kvorumutl
snapshot restore`` would into a new directory, and keeps the backup in ``member/etcd-original``.

The log appears last, by a rename. Until then the directory is still a backup, and after a crash the next
start with the flag begins again.
"""

import shutil
import time
from contextlib import closing
from pathlib import Path
from typing import Final

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.migrate import new_cluster
from kvorum.member.migrate.etcd_original import keep_original
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    TakeoverError,
    finish_step,
    remove_folder,
    replacing_database,
)
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage import layout
from kvorum.storage.mvcc.lmdb_truncation import is_lmdb_file
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import check_digest
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.schema import SchemaError
from kvorum.storage.snapshot.snap_file import snap_name
from kvorum.telemetry.logging import Logger, hex_id

_OWN_SNAPSHOT: Final = snap_name(new_cluster.TERM, 1)
"""What an interrupted restore may have left."""


def is_copied_backup(folders: MemberFolders) -> bool:
    """Return whether a database without a log is all that a directory has.

    If a member has run there, its log is lost or ``--wal-dir`` is wrong. A new cluster would then lack the
    writes that only the log has.
    """
    return not (
        {path.name for path in folders.snap.glob("*.snap")} - {_OWN_SNAPSHOT}
        or (folders.member / layout.REVISION_TIMES_FILE).exists()
        or MemberFolders.of(folders.member.parent, "").segments()
    )


def restore_in_place(folders: MemberFolders, local: MemberInfo, log: Logger) -> None:
    """Turn the backup into the files of a cluster whose only member is ``local``. The caller has the lock.

    Raises:
        TakeoverError: the backup is damaged; it is left as it is.
        BackendError, WalError, OSError: the disk failed.
    """
    with replacing_database(folders) as database:
        _convert(folders.database, database)
        with closing(Store.open(str(database), clock=time.monotonic, with_keys=False)) as store:
            new_cluster.replace_members(store, [local], log.warn)
        if not (is_lmdb_file(str(folders.database)) and (folders.member / layout.ETCD_ORIGINAL).exists()):
            keep_original(folders)
    unfinished = MemberFolders(folders.member, layout.unfinished(folders.wal / "restored"))
    remove_folder(unfinished.wal)
    new_cluster.make_log(unfinished.wal, folders.snap, [local], local)
    finish_step(unfinished.wal)
    (segment,) = unfinished.segments()
    segment.rename(folders.wal / segment.name)
    remove_folder(unfinished.wal)
    finish_step(folders.wal)
    log.info(
        "restored a backup as a new cluster of one member",
        {
            "path": str(folders.database),
            "original": str(folders.member / layout.ETCD_ORIGINAL),
            "local-member-id": hex_id(local.id),
        },
    )


def _convert(backup: Path, target: Path) -> None:
    if is_lmdb_file(str(backup)):
        target.touch(0o600)
        shutil.copyfile(backup, target)
        return
    try:
        check_regular(str(backup))
        check_digest(str(backup))
        import_database(str(backup), str(target), None, b"")
    except (BboltError, SchemaError) as error:
        raise TakeoverError(f"cannot restore the backup {backup}: {error}") from error
