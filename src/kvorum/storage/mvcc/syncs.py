"""Which commits of a member's database are durable.

A member's commit only writes to the kernel's cache, so the event loop does not wait for the disk. The Ready
loop later takes the newest commit, and has it synced in a thread (``server/ready.py`` decides when). After a
crash, the database returns to the last synced commit (``sync_record.py``).

That commit must stay intact. LMDB reuses no page that a reader can still see, so a read transaction stays
open on it until the next one is synced. The file grows meanwhile, so writers wait if the syncs fall behind.

LMDB's memory map grows before it can fill, because a full map would invalidate the whole open transaction.
Committing without syncing would save no writes, since LMDB can reuse no freed page until the next sync.
"""

from collections.abc import Callable
from typing import Final, final

import lmdb

from kvorum.storage.mvcc.sync_record import SyncRecord

MAX_UNSYNCED_COMMITS: Final = 16
"""With so many commits that are not durable, no further entry is applied. See ``unsynced_commits``."""
MAX_UNSYNCED_FOR_COMPACTION: Final = 6
"""A compaction waits earlier, so that it never delays entries."""


@final
class Commit:
    """A commit that is being made durable. ``index`` is its consistent index."""

    def __init__(
        self, env: lmdb.Environment, file: SyncRecord, index: int, callbacks: list[Callable[[], None]]
    ) -> None:
        self.index: Final = index
        self.number: Final[int] = env.info()["last_txnid"]
        self.reader: Final = env.begin()
        self.file: Final = file
        self.record: Final = file.of_newest_commit()
        self.callbacks: Final = callbacks


@final
class Syncs:
    """The state of one backend's syncs. Until ``defer``, every commit is synced before it returns.

    Args:
        clock: monotonic seconds.
        failed: returns the error to raise for a failed sync.
        report: called with the seconds of each deferred sync.

    Invariant: after ``defer``, ``_reader`` is open on the commit that the file's record names.
    """

    def __init__(
        self,
        clock: Callable[[], float],
        failed: Callable[[OSError], Exception],
        report: Callable[[float], None],
    ) -> None:
        self.index = 0
        """The consistent index of the newest commit. The store sets it."""
        self.log_index = 0
        """How far the log on disk reached when the member stopped. The Ready loop sets it."""
        self.unsynced = 0
        self._clock: Final = clock
        self._failed: Final = failed
        self._report: Final = report
        self._env: lmdb.Environment | None = None
        self._file: SyncRecord | None = None
        self._wake: Callable[[], None] | None = None
        self._reader: lmdb.Transaction[bytes] | None = None
        self._synced_number = 0
        self._taken: Commit | None = None
        self._callbacks: list[Callable[[], None]] = []
        self._sync_seconds = 0.0

    # --- for the backend ----------------------------------------------------------------------------------

    @property
    def is_deferred(self) -> bool:
        return self._wake is not None

    def use(self, env: lmdb.Environment, file: SyncRecord | None) -> None:
        """Continue with a database whose newest commit is durable. Without ``file``, LMDB syncs by itself."""
        self._env, self._file = env, file
        self._synced_number, self.unsynced = env.info()["last_txnid"], 0
        if self.is_deferred:
            self._reader = env.begin()

    def release(self) -> None:
        """Close the read transactions, because the database is replaced or mapped again. ``use`` follows."""
        for reader in (self._reader, None if self._taken is None else self._taken.reader):
            if reader is not None:
                reader.abort()

    def committed(self) -> None:
        """Sync a new commit, or leave that to the Ready loop. Raises OSError."""
        if self._env is None or self._file is None:
            return
        number = self._env.info()["last_txnid"]  # a commit without changes has the number of the last one
        if self._wake is not None:
            assert self._reader is not None, "a reader keeps the pages of the synced commit from reuse"
            self.unsynced = number - self._synced_number
            self._wake()
        elif number != self._synced_number:
            self._file.write(self._file.of_newest_commit())
            self._synced_number = number

    def finish(self) -> None:
        """Make the last commit durable, unless it is ahead of the log. Raises OSError."""
        if self._file is not None and (self._wake is None or self.index <= self.log_index):
            self._file.remove()

    def when_durable(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once the newest commit is durable, perhaps at once."""
        if self.unsynced:
            self._callbacks.append(callback)
        else:
            callback()

    # --- for the Ready loop -------------------------------------------------------------------------------

    def defer(self, wake: Callable[[], None]) -> None:
        """Leave all later syncs to the caller. ``wake`` is called after each commit."""
        assert self._env is not None, "the database is open"
        assert self._file is not None, "only the database of a member has a record"
        self._wake = wake
        self.use(self._env, self._file)

    def next_commit(self) -> Commit | None:
        """Return the commit to sync next, or None. It stays the same until ``synced``."""
        if self._taken is None and (self.unsynced or self._callbacks):
            assert self._env is not None, "the database is open"
            assert self._file is not None, "the syncs are deferred"
            self._taken, self._callbacks = Commit(self._env, self._file, self.index, self._callbacks), []
        return self._taken

    def sync(self) -> None:
        """Make the commit of ``next_commit`` durable, on another thread. Raises the error of ``failed``."""
        assert self._taken is not None, "a commit was taken"
        started = self._clock()
        try:
            self._taken.file.write(self._taken.record)
        except OSError as error:
            raise self._failed(error) from error
        self._sync_seconds = self._clock() - started

    def synced(self) -> None:
        commit, self._taken = self._taken, None
        assert commit is not None, "a commit was taken"
        if commit.file is self._file and commit.number > self._synced_number:
            self.release()
            self._reader = commit.reader
            self.unsynced -= commit.number - self._synced_number
            self._synced_number = commit.number
        else:  # the database was replaced meanwhile
            commit.reader.abort()
        self._report(self._sync_seconds)
        for callback in commit.callbacks:
            callback()
