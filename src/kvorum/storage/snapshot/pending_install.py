"""The files of a received database, from its first byte to the installation, and recovery after a crash.

| file in the snap directory | contents |
|---|---|
| ``tmp…/`` | being received; unused after a crash |
| ``<index>.snap.lmdb`` | complete, checked and durable, before Raft handles the snapshot |
| ``db`` | the member's database, which it replaces |

An installation has four steps. If the member dies before one of them is done, the next start recovers:

1. *The file is received completely.* Before that, the start removes ``tmp…/``.
2. *The snapshot's marker is written to the log.* Before that, the start removes the complete file, and the
   leader sends another one.
3. *The file is renamed to ``db``.* Before that, the log already begins after the snapshot, but the
   old database is in place. ``finish_install`` installs the received one.
4. *LMDB's lock file is renamed, too.* Before that, there is nothing to recover, because every start creates a
   new lock file.

Source: etcd ``server/etcdserver/backend.go`` (recoverSnapshotBackend), ``api/snap/db.go``, where the files
are named ``<index>.snap.db``.
"""

import os
import re
import shutil
from pathlib import Path
from typing import Final

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.presence import exists
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage.damage import DamageError
from kvorum.storage.lock_files import lock_path, remove_semaphores
from kvorum.storage.mvcc.backend import CONSISTENT_INDEX
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.schema import META

TEMPORARY_PREFIX: Final = "tmp"
_ORPHAN: Final = re.compile(r"tmp.*|[0-9a-f]{16}\.snap\.(db|lmdb|lmdb-lock)")


class InterruptedInstallError(DamageError):
    """The database is older than the start of the log, and the snapshot's database is missing; one line."""


def received_path(directory: str, index: int) -> str:
    return os.path.join(directory, f"{index:016x}.snap.lmdb")


def awaits_install(database: str, snapshot_index: int) -> bool:
    """Return whether a database is older than the snapshot after which the log begins.

    Raises BackendError.
    """
    return _index_of(database) < snapshot_index


def finish_install(directory: str, database: str, snapshot_index: int) -> bool:
    """Finish an interrupted installation before the database is opened; return whether there was one.

    Args:
        directory: the snap directory; unused files in it are removed.
        snapshot_index: index of the snapshot after which the log begins, 0 for none.

    Raises:
        InterruptedInstallError: the database is older than the snapshot, and no other one exists.
        BackendError: the database cannot be read.
        OSError: the disk failed.
    """
    remove_semaphores(directory)
    # A process that still holds the old lock file (an export that outlived its member) must not matter.
    Path(lock_path(database)).unlink(missing_ok=True)
    interrupted = awaits_install(database, snapshot_index)
    if interrupted:
        path = received_path(directory, snapshot_index)
        if not exists(path):
            raise InterruptedInstallError(
                "failed to find database snapshot file (snap: snapshot file doesn't exist):"
                f" the log begins after the snapshot at index {snapshot_index}, the database {database} is"
                f" older and {path} is not there"
            )
        found = _index_of(path)
        if found != snapshot_index:
            raise InterruptedInstallError(
                f"{path} is at index {found}, not at {snapshot_index} as its name says"
            )
        os.rename(path, database)
        sync_path(directory)
    remove_orphans(directory)
    return interrupted


def _index_of(path: str) -> int:
    """Return the consistent index of a database that no process has open; 0 without one."""
    if not exists(path):
        return 0
    try:
        with CommittedReader(path, INITIAL_MAP_BYTES, None, [META]) as view:
            return int.from_bytes(view.get(META, CONSISTENT_INDEX) or b"", "big")
    except BackendError:
        if os.path.isfile(path) and os.path.getsize(path) == 0:
            return 0
        raise


def remove_orphans(directory: str) -> list[str]:
    """Remove received files that will not be used; return their names. Do not call it during a transfer.

    Raises OSError.
    """
    gone = [name for name in sorted(os.listdir(directory)) if _ORPHAN.fullmatch(name)]
    for name in gone:
        path = os.path.join(directory, name)
        if os.path.isdir(path):
            shutil.rmtree(path)
        else:
            Path(path).unlink(missing_ok=True)
    return gone
