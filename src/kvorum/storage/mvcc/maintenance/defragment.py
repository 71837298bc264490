"""Replaces the database file by a copy without free pages, while the store continues to work.

1. ``Defragmentation`` begins to record which records change. Compactions wait until it is closed.
2. Another process copies the committed state to a new file (``storage/snapshot/compact_copy.py``).
3. ``take`` returns the changes since then, some at a time. A thread writes them to the new file
   (``DatabaseCopy``), until few are left.
4. ``complete`` writes the rest, and ``replace`` puts the new file in the place of the old one, as for a
   snapshot (``install.py``). Both run on the event loop's thread and take as long as three syncs.

Keys only get new revisions while compactions wait. So the changes of the key table are the records after the
last one that was copied. Of the other tables, the backend collects the changed keys.

A crash leaves a complete database: the old one before the rename, the new one after it.
"""

import os
from collections.abc import Sequence
from typing import Final, final

from kvorum.runtime import failpoint
from kvorum.storage.mvcc.backend import Backend, read_chunk
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.mvcc.maintenance.install import put_in_place
from kvorum.storage.mvcc.scan import STEP_BYTES
lazy from kvorum.storage.mvcc.store import Store

AT_ONCE: Final = 500
"""Records that are read in one turn of the event loop: about a millisecond."""

type Change = "tuple[bytes, bytes, bytes | None]"
"""A table, a key, and its value, or None if the record was deleted."""


class ReplacedError(Exception):
    """A snapshot has replaced the store's contents meanwhile, so the copy is outdated."""


@final
class DatabaseCopy:
    """The new file. Suspend its backend before another thread continues with it."""

    def __init__(self, path: str, like: Backend, last_revision: bytes) -> None:
        """Open the copy, and remove the records after ``last_revision``, which may be incomplete.

        Raises BackendError.
        """
        self.backend: Final = like.open_aside(path)
        table = self.backend.table(KEY_TABLE)
        for key, _ in list(table.iterate(last_revision)):
            if key > last_revision:
                table.delete(key)

    def write(self, changes: Sequence[Change]) -> None:
        """Write changes, and commit them if they would fill the memory. Raises BackendError."""
        for name, key, value in changes:
            table = self.backend.table(name)
            if value is None:
                table.delete(key)
            else:
                table.put(key, value)
        if self.backend.pending_bytes >= self.backend.commit_bytes:
            self.backend.commit()

    def commit(self) -> None:
        """Make the changes durable. Raises BackendError if the disk fails or is full."""
        self.backend.commit()


@final
class Defragmentation:
    """The store's side. Create it right after a commit, and call ``close`` at the end in any case."""

    def __init__(self, store: Store) -> None:
        last_revision = store.backend.keys.last_key(store.backend.txn)
        store.compactions.hold()
        self._store: Final = store
        self._generation: Final = store.generation
        self._is_open = True
        self._changed: Final[set[tuple[bytes, bytes]]] = set()
        store.backend.changed = self._changed
        self.last_revision: bytes = last_revision
        """The last revision in the key table that ``take`` has returned, or that is in the file anyway."""
        self._records = store.backend.count_records()

    @property
    def waiting(self) -> int:
        """The number of changes that ``take`` has not returned yet."""
        return len(self._changed) + self._store.backend.count_records() - self._records

    def check_not_replaced(self) -> None:
        if self._store.generation != self._generation:
            raise ReplacedError

    def take(self) -> list[Change]:
        """Return some of the changes that are not yet in the copy, fewer if their values are large.

        Call it between two log entries. Raises ReplacedError.
        """
        assert self._is_open, "no compaction has run, and all changes were recorded"
        self.check_not_replaced()
        backend = self._store.backend
        taken: list[Change] = []
        size = 0
        while self._changed and len(taken) < AT_ONCE and size < STEP_BYTES:
            name, key = self._changed.pop()
            value = backend.table(name).get(key)
            taken.append((name, key, value))
            size += len(value or b"")
        records = read_chunk(backend.txn, backend.keys, self.last_revision, AT_ONCE)
        if records:
            self.last_revision = records[-1][0]
            self._records += len(records)
            taken += [(KEY_TABLE, revision, value) for revision, value in records]
        return taken

    def complete(self, copy: DatabaseCopy, taken: Sequence[Change] = ()) -> None:
        """Write the remaining changes to the suspended copy, and make them durable.

        ``taken`` are those that the last ``take`` has returned.

        Commit the store before, and call ``replace`` afterwards, in the same turn of the event loop.

        Raises:
            BackendError: the disk of the copy failed or is full.
            ReplacedError: a snapshot has been installed.
            OSError: the member's directory was deleted, and the copy with it.
        """
        copy.backend.resume()
        copy.write(taken)
        while changes := self.take():
            copy.write(changes)
        copy.commit()
        copy.backend.suspend()
        self._store.backend.check_copy(copy.backend)
        os.stat(copy.backend.path)  # a failure of ``replace`` would end the member, and close its last copy

    def replace(self, copy: DatabaseCopy) -> None:
        """Put the complete copy in the place of the database. ``copy.backend`` then has the old file.

        Raises:
            BackendError: the disk failed; the store is unusable.
        """
        if failpoint.enabled:
            failpoint.hit("defragBeforeRename")
        backend = self._store.backend
        assert self._store.generation == self._generation, "the copy is one of the current database"
        assert not self._changed, "the copy has every change"
        put_in_place(copy.backend.path, backend)
        backend.swap_contents(copy.backend)

    def close(self) -> None:
        """Record no more changes, and let compactions continue. A second call does nothing."""
        if self._is_open:
            self._is_open = False
            self._store.backend.changed = None
            self._store.compactions.release()
