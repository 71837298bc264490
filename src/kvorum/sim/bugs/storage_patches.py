"""The patches of the deliberate bugs that break a rule of durability (``server/ready.py``).

Each takes a function of the product and returns a wrong version. ``injected_bugs.py`` names the bugs.
"""

from collections.abc import Callable, Sequence
from typing import Any

from kvorum.raft.core import LEADER, Raft
from kvorum.raft.log import RaftLog
from kvorum.raft.rawnode import Write
from kvorum.raft.types import Entry
from kvorum.sim.bugs.bug_patches import Function
from kvorum.storage.wal.wal import Batch


def report_persisted_early(original: Function) -> Function:
    """Finish a write as soon as it was submitted."""

    def submit(loop: Any, batch: Batch, then: Callable[[], None]) -> None:
        original(loop, batch, lambda: None)
        then()

    return submit


def send_before_persist(original: Function) -> Function:
    """Send the messages that must wait for the sync before it."""

    def begin_write(loop: Any, write: Write) -> None:
        loop._transport.send(write.messages)
        write.messages = []
        original(loop, write)

    return begin_write


def count_replaced_entries(original: Function) -> Function:
    """Let a write that is in progress count for the entries that replace its own."""

    def append(log: RaftLog, entries: Sequence[Entry]) -> None:
        is_in_progress, saving = log.stable < log.saving, log.saving
        original(log, entries)
        if is_in_progress:
            log.saving = min(saving, log.last_index)

    return append


def count_unsynced_copy(original: Function) -> Function:
    """Count the leader's copy of an entry before it is synced."""

    def maybe_commit(raft: Raft) -> bool:
        own = raft.progress.get(raft.id)
        if own is None or raft.role != LEADER:
            return bool(original(raft))
        match, own.match = own.match, raft.log.last_index
        committed: bool = original(raft)
        own.match = match
        return committed

    return maybe_commit


def skip_sync_after_restart(_original: Function) -> Function:
    """Do not sync the log that a restart has read."""

    def clear_tail(wal: Any, tail: Any, size: int, is_dirty: bool) -> None:
        if is_dirty:
            wal._disk.pwrite(tail.handle, bytes(size - wal._offset), wal._offset)

    return clear_tail
