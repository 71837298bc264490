"""Replace the contents of the store by another member's snapshot.

1. ``prepare`` opens the new database file and builds its index, on a thread, while the store continues to
   work.
2. ``Store.install`` runs on the event loop's thread and takes a few milliseconds. It durably renames the new
   file to the store's name, and exchanges the contents of the two stores.
3. ``PreparedStore.dispose`` closes the old contents, on a thread again.

LMDB's lock file moves with its database. Each rename is atomic, and the database is renamed first. A crash
before or between the renames leaves a complete database and an unused lock file, which LMDB recreates.
"""

import os
from collections.abc import Callable
from typing import Final, final

from kvorum.runtime import failpoint
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.own_directory import check_not_replaced
lazy from kvorum.storage.mvcc.store import Store


@final
class PreparedStore:
    """A database opened aside; after ``Store.install`` it holds the store's old contents.

    ``store`` is suspended: only its revision and the fields read by ``Store.install`` may be used.
    """

    def __init__(self, path: str, store: Store) -> None:
        self.path: Final = path
        self.store: Final = store

    def dispose(self) -> None:
        """Close the database in steps that block no other thread for long.

        Call it once, on any thread.
        """
        self.store.backend.abandon()
        self.store.index.clear_gradually()


def put_in_place(path: str, backend: Backend) -> None:
    """Rename a database file to the backend's path, durably.

    Raises:
        BackendError: the disk failed; the backend is unusable.
    """
    target = backend.path
    try:
        if failpoint.enabled:
            failpoint.hit("install_before_rename")
        check_not_replaced(target)
        os.rename(path, target)
        if failpoint.enabled:
            failpoint.hit("install_between_renames")
        os.rename(lock_path(path), lock_path(target))
        sync_path(os.path.dirname(target))
        if failpoint.enabled:
            failpoint.hit("install_after_rename")
    except OSError as error:
        raise backend.fail("put another database in its place", error) from error


def prepare(open_aside: Callable[[str], Store], path: str) -> PreparedStore:
    """Open a database and load its index; may run on any thread. Raises BackendError."""
    try:
        store = open_aside(path)
    except (ValueError, IndexError) as error:
        raise BackendError(f"the database {path} has invalid records: {error}") from error
    store.backend.suspend()
    return PreparedStore(path, store)
