"""Builds the database of a past moment: a snapshot, and then the changes up to that moment."""

import os
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from kvorum.base.golang import human_bytes
from kvorum.features.archive import snapshots
from kvorum.features.archive.batches import AppliedBatch, batches_in
from kvorum.features.archive.catalogue import Span, Target, changes_after
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import ChangesFile, FullSnapshot, Position
from kvorum.raft.types import Entry
from kvorum.runtime.system.file_sync import sync_path
from kvorum.server.checks.replay import Replica
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.telemetry.logging import Logger

_READ_AHEAD: Final = 8
"""Files that are requested at once. A day has tens of thousands, and an object store answers in 20 ms."""


class StepProgress(Protocol):
    def add(self, amount: int = 1) -> None: ...


type BeginStep = Callable[[str, int, Callable[[int], str]], AbstractContextManager[StepProgress]]
"""Takes the name of a step, its total amount, and the function that formats an amount."""


class Restored(NamedTuple):
    """The moment that a database has."""

    revision: int
    time_ms: int
    entry: int
    """The index of its last entry."""
    is_superseded: bool
    """Whether the target is a revision, and the changes have shown the entry that makes the next one."""


class Inspection(NamedTuple):
    """A function that looks at the store during a restore, once it has applied the entry at an index."""

    entry: int
    look: Callable[[Store], None]


def restore(
    files: TimelineFiles,
    span: Span,
    target: Target,
    path: Path,
    step: BeginStep,
    warn: Callable[[str], None],
    inspection: Inspection | None = None,
) -> Restored:
    """Create the database of a moment in a span. If a snapshot is damaged, the one before it is used.

    Changes of users, leases and v2 keys, and compactions, make no revision. So many states have the same
    revision, and the last of them is restored. An inspection cannot be combined with a target.

    Raises:
        ArchiveError: the moment cannot be restored.
        BackendError, OSError: the disk failed. After any error, the caller removes the file.
    """
    assert target.entry or not target.time_ms, "the time has been looked for"
    usable = [each for each in span.snapshots if target.compare(each.position) >= 0] or span.snapshots[:1]
    while True:
        snapshot = usable.pop()
        try:
            _load(files, snapshot, path, step)
            break
        except DamagedError as error:
            if not usable:
                raise ArchiveError(f"{error}, and no earlier snapshot leads to {target}") from None
            warn(f"{error}; using the snapshot before it")
    changes = changes_after(span.changes, snapshot)
    store = Store.open(str(path), clock=time.monotonic, synced=False)
    try:
        last = min(target.revision or span.end.revision, span.end.revision)
        with (
            step("Replaying revisions", last - store.revision, str) as progress,
            closing(_batches(files, snapshot.position, changes, target)) as batches,
        ):
            restored = _replay(batches, target, store, snapshot.position.time_ms, progress, inspection)
    finally:
        store.close()
    sync_path(path)
    os.unlink(lock_path(str(path)))
    if target.revision not in (0, restored.revision):
        raise ArchiveError(f"the changes lead to revision {restored.revision}, and not to {target}")
    return restored


def _load(files: TimelineFiles, snapshot: FullSnapshot, path: Path, step: BeginStep) -> None:
    described = snapshots.describe(files, snapshot)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        with step("Reading the snapshot", described.size, human_bytes) as progress:
            v2 = snapshots.download(files, snapshot, described, file.file, progress.add)
        with step("Restoring the snapshot", described.size, human_bytes) as progress:
            import_database(file.name, str(path), described.position, v2, progress.add)


def _replay(
    batches: Iterator[AppliedBatch],
    target: Target,
    store: Store,
    time_ms: int,
    progress: StepProgress,
    inspection: Inspection | None,
) -> Restored:
    """Apply batches up to the target. ``time_ms`` is the time of the store."""
    replica = Replica(store, Logger([]), max_learners=sys.maxsize, with_responses=False)
    store.compactions.finish()  # the snapshot may have been taken during a compaction
    if inspection is not None and inspection.entry <= store.applied.index:
        inspection.look(store)
    for batch in batches:
        known, before = store.applied.index + 1 - batch.entries[0].index, store.revision
        if known >= len(batch.entries):
            continue  # the snapshot or the file before has it
        if known < 0:
            raise ArchiveError(f"the changes lack the log entry {store.applied.index + 1}")
        if 0 < target.entry <= store.applied.index:
            break
        assert not store.compactions.is_pending, "a restore leaves no compaction unfinished"
        entries = batch.entries[known:]
        if 0 < target.revision < batch.revision:
            last = _apply_to_end_of(target.revision, replica, entries)
            return Restored(
                target.revision, time_ms if last < entries[0].index else batch.time_ms, last, True
            )
        if inspection and 0 < (count := inspection.entry - store.applied.index) <= len(entries):
            replica.apply(entries[:count])
            inspection.look(store)
            entries = entries[count:]
        replica.apply(entries)
        assert store.applied.index == batch.entries[-1].index, "the whole batch is applied"
        time_ms = batch.time_ms
        if store.revision != batch.revision:
            raise ArchiveError(f"the changes lead to revision {store.revision} in place of {batch.revision}")
        progress.add(store.revision - before)
        store.commit_if_due(time.monotonic())
    return Restored(store.revision, time_ms, store.applied.index, False)


def _apply_to_end_of(revision: int, replica: Replica, entries: Sequence[Entry]) -> int:
    """Apply the entries before the one that makes the next revision, and close the store after them.

    Only applying a transaction or a lease's revocation shows whether it makes a revision. So each entry is
    tried after a commit, and the first that makes one is dropped with the open transaction of the database.

    Returns:
        The index of the last entry that the database has.
    """
    store = replica.store
    for entry in entries:
        if (before := store.revision) == revision:
            store.commit()
        replica.apply((entry,))
        if store.revision > revision:
            store.backend.abandon()
            if before < revision:
                raise ArchiveError(
                    f"the timeline has no revision {revision}: a forced start went from {before} to"
                    f" {store.revision}"
                )
            return entry.index - 1
        store.commit_if_due(time.monotonic())
    raise ArchiveError(f"the changes lead to revision {store.revision}, although the cluster had a later one")


def _batches(
    files: TimelineFiles, start: Position, changes: Sequence[ChangesFile], target: Target
) -> Generator[AppliedBatch]:
    """Yield the batches of the files after a snapshot. A damaged file matters only if the target needs it."""
    reached = start
    with closing(read_ahead(files.read, [each.name for each in changes])) as bodies:
        for each, body in zip(changes, bodies, strict=True):
            try:
                batches = list(batches_in(body.result()))
            except DamagedError as error:
                if target.compare(reached) <= 0:
                    return
                last = f"the last moment before it that can be restored is {reached}"
                raise ArchiveError(f"{error}; {last}") from None
            marks = (each.after, *(batch.mark_at(reached.mark.entry) for batch in batches))
            if reached.mark not in marks:
                raise ArchiveError(f"{each.name} does not continue {reached}")
            yield from batches
            reached = each.end


def read_ahead[T](read: Callable[[str], T], names: Sequence[str]) -> Generator[Future[T]]:
    """Yield the results of reading files in order, while threads read the next ones.

    The threads are daemons, so that one that waits for the store does not delay the end of the program.
    """

    def run(name: str, result: Future[T]) -> None:
        try:
            result.set_result(read(name))
        except BaseException as error:
            result.set_exception(error)

    reading: deque[Future[T]] = deque()
    for name in names:
        reading.append(Future())
        threading.Thread(target=run, args=(name, reading[-1]), name="kvorum-archive", daemon=True).start()
        if len(reading) >= _READ_AHEAD:
            yield reading.popleft()
    yield from reading
