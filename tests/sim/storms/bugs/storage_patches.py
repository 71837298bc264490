"""The patches of the deliberate bugs in the database, the snapshots and the archive."""

from collections.abc import Callable
from typing import Any

from kvorum.raft.rawnode import RawNode, Ready, Write
from kvorum.sim.bugs.bug_patches import Function
from kvorum.storage.mvcc.store import Store


def send_with_the_earlier_write(original: Function) -> Function:
    """Send the messages that have arrived during a write when that write ends."""

    def finish_write(loop: Any, write: Write) -> None:
        raft = loop._raft.core
        write.messages += raft.messages_after_persist
        raft.messages_after_persist = []
        original(loop, write)

    return finish_write


def keep_leader_of_a_stall(original: Function) -> Function:
    """Report no new leader while the log is being written."""

    def handle_ready(loop: Any, ready: Ready) -> None:
        if loop._is_writing and ready.soft_state is not None and ready.soft_state.lead:
            ready.soft_state = None
        original(loop, ready)

    return handle_ready


def count_entries_in_memory(_original: Function) -> Any:
    """Treat the whole log as durable."""
    return property(lambda node: node.last_index)


def finish_any_commit(original: Function) -> Function:
    """Make the last commit durable when a member stops, whatever has happened."""

    def finish(syncs: Any) -> None:
        syncs.log_index = syncs.index
        original(syncs)

    return finish


def keep_unsynced_commits(_original: Function) -> Function:
    """Open a database as the crash has left it."""
    return lambda path, writable_ranges: None


def do_not_wait(_original: Function) -> Function:
    """Treat every commit as durable."""
    return lambda syncs, callback: callback()


def snapshot_without_commit(original: Function) -> Function:
    """Take the snapshot without committing the database first."""

    def take(snapshots: Any, index: int) -> None:
        commit = Store.commit
        setattr(Store, "commit", lambda store: None)  # noqa: B010 - a patch within the patch
        try:
            original(snapshots, index)
        finally:
            setattr(Store, "commit", commit)  # noqa: B010

    return take


def save_hard_state_on_stop(original: Function) -> Function:
    """Save a hard state that commits a snapshot whose marker is not in the log."""

    def stop(loop: Any, idle: Callable[[], None]) -> None:
        raft: RawNode = loop._raft
        if raft.is_restoring and not loop._writer.busy:
            saved = loop._wal.state
            loop._wal.prepare(type(saved)(saved.term, saved.vote, raft.commit), ())
        original(loop, idle)

    return stop


def only_schedule_round(_original: Function) -> Function:
    """Write a commit index only together with later entries."""
    return lambda loop: loop.schedule_round()


def trust_the_times_of_snapshots(original: Function) -> Function:
    """Take the age of a snapshot from the wall clock alone."""

    def listed(retention: Any, snapshots: Any, now: float, wall_ms: int) -> None:
        retention._snapshots, retention._last_seen_at = snapshots, float("-inf")
        original(retention, snapshots, now, wall_ms)

    return listed


def stop_at_the_first_later_time(_original: Function) -> Function:
    """Search for a time as if recorded times never went back."""

    def answers_at(times: Any, time_ms: int, _steps: Any) -> list[int]:
        return [next((at for at, each in enumerate(times) if each > time_ms), len(times)) - 1]

    return answers_at
