"""Removes what a killed member has left outside its data directory."""

from contextlib import suppress
from pathlib import Path

from kvorum.base.presence import exists
from kvorum.storage import layout
from kvorum.storage.mvcc.lmdb.library import remove_semaphores
from kvorum.storage.wal.errors import WalLockedError
from kvorum.storage.wal.segments import LOCK_NAME, wait_for_lock


def remove_leftovers(data_dir: str) -> None:
    """Remove the semaphores of a member that has ended, unless another member is using its directory."""
    with suppress(OSError, WalLockedError):
        folder = layout.member_folder(Path(data_dir))
        if exists(folder / LOCK_NAME):
            lock = wait_for_lock(str(folder), 0)
            try:
                remove_semaphores(str(folder))
            finally:
                lock.release()
