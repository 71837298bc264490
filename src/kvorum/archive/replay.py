"""Builds the database of a past moment: a snapshot, and then the changes up to that moment."""

import os
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, closing
from itertools import chain, takewhile
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from kvorum.archive import snapshots
from kvorum.archive.batches import AppliedBatch, batches_in
from kvorum.archive.catalogue import Span, Target, changes_after
from kvorum.archive.errors import ArchiveError, DamagedError
from kvorum.archive.files import HistoryFiles
from kvorum.archive.names import ChangesFile, FullSnapshot, Position, time_text
from kvorum.base.golang import human_bytes
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.runtime.system.file_sync import sync_path
from kvorum.server import requests
from kvorum.server.checks.replay import Replica
from kvorum.storage.mvcc.backend import lock_path
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.v2.request import V2Request
from kvorum.telemetry.logging import Logger

_OF_MEMBERS: Final = (requests.RANGE, requests.CLUSTER_VERSION_SET, requests.CLUSTER_MEMBER_ATTR_SET)
"""Requests that members log for themselves, for example at each start."""
_READ_AHEAD: Final = 8
"""Files that are requested at once. A day has tens of thousands, and an object store answers in 20 ms."""


class StepProgress(Protocol):
    """Shows how far a step is."""

    def add(self, amount: int = 1) -> None:
        """Count what was done."""


BeginStep = Callable[[str, int, Callable[[int], str]], AbstractContextManager[StepProgress]]
"""Takes the name of a step, its total amount, and the function that formats an amount."""


class Restored(NamedTuple):
    """The moment that a database has."""

    revision: int
    time_ms: int
    entry: int
    """The index of its last entry."""


def restore(
    files: HistoryFiles, span: Span, target: Target, path: Path, step: BeginStep, warn: Callable[[str], None]
) -> Restored:
    """Create the database of a moment in a span. If a snapshot is damaged, the one before it is used.

    A revision is restored as it was at its beginning, before later changes of leases, users and v2 keys.

    Raises:
        ArchiveError: the moment cannot be restored.
        BackendError, OSError: the disk failed. After any error, the caller removes the file.
    """
    least = 1 if target.revision else 0
    usable = [each for each in span.snapshots if target.compare(each.position) >= least] or span.snapshots[:1]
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
            time_ms = _replay(batches, target, store, snapshot.position.time_ms, progress)
        restored = Restored(store.revision, time_ms, store.consistent_index)
    finally:
        store.close()
    sync_path(path)
    os.unlink(lock_path(str(path)))
    if target.revision not in (0, restored.revision):
        raise ArchiveError(f"the changes lead to revision {restored.revision}, and not to {target}")
    return restored


def _load(files: HistoryFiles, snapshot: FullSnapshot, path: Path, step: BeginStep) -> None:
    described = snapshots.describe(files, snapshot)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        with step("Reading the snapshot", described.size, human_bytes) as progress:
            v2 = snapshots.download(files, snapshot, described, file.file, progress.add)
        with step("Restoring the snapshot", described.size, human_bytes) as progress:
            import_database(file.name, str(path), described.position, v2, progress.add)


def _replay(
    batches: Iterator[AppliedBatch], target: Target, store: Store, time_ms: int, progress: StepProgress
) -> int:
    """Apply batches up to the target. ``time_ms`` is the time of the store; the new one is returned."""
    replica = Replica(store, Logger([]), max_learners=sys.maxsize, with_responses=False)
    while store.revision != target.revision and (batch := next(batches, None)):
        known, before = store.consistent_index + 1 - batch.entries[0].index, store.revision
        if known >= len(batch.entries):
            continue  # the snapshot or the file before has it
        if known < 0:
            raise ArchiveError(f"the changes lack the log entry {store.consistent_index + 1}")
        if 0 < target.time_ms < batch.time_ms:
            if target.time_ms > time_ms:
                _check_later(chain([batch], batches), target, store)
            break
        time_ms = batch.time_ms
        if before < target.revision <= batch.revision:
            replica.apply(takewhile(lambda _: store.revision < target.revision, batch.entries[known:]))
            break
        replica.apply(batch.entries[known:])
        if store.revision != batch.revision:
            raise ArchiveError(f"the changes lead to revision {store.revision} in place of {batch.revision}")
        progress.add(store.revision - before)
        store.commit_if_due(time.monotonic())
    return time_ms


def _check_later(batches: Iterator[AppliedBatch], target: Target, store: Store) -> None:
    """Raise ArchiveError if the next batches have changes that may be older than the target."""
    unsure = None
    for batch in takewhile(lambda batch: batch.earliest_ms < target.time_ms, batches):
        if any(entry.index > store.consistent_index and _is_change(entry) for entry in batch.entries):
            unsure = batch
    if unsure is not None:
        raise ArchiveError(
            f"the state at {target} is one from revision {store.revision} to {unsure.revision}: the member"
            " that stored these changes had restarted or was behind, and lacked their times. Use"
            f" --to-revision, or --to-time {time_text(unsure.time_ms)} for all of them"
        )


def _is_change(entry: Entry) -> bool:
    if entry.type != ENTRY_NORMAL or not entry.data:
        return False
    _, number, body, _ = requests.decode(entry.data)
    return (
        not V2Request.decode(body).path.startswith("/0/")
        if number == requests.V2
        else number not in _OF_MEMBERS
    )


def _batches(
    files: HistoryFiles, start: Position, changes: Sequence[ChangesFile], target: Target
) -> Generator[AppliedBatch, None, None]:
    """Yield the batches of the files after a snapshot. A damaged file matters only if the target needs it."""
    reached = start
    with closing(read_ahead(files, [each.name for each in changes])) as bodies:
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


def read_ahead(files: HistoryFiles, names: Sequence[str]) -> Generator[Future[bytes], None, None]:
    """Yield the bodies of files in order, while threads read the next ones. Close the iterator."""
    pool = ThreadPoolExecutor(_READ_AHEAD, "kvorum-archive")
    reading: deque[Future[bytes]] = deque()
    try:
        for name in names:
            reading.append(pool.submit(files.read, name))
            if len(reading) >= _READ_AHEAD:
                yield reading.popleft()
        yield from reading
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
