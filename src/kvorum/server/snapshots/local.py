"""Snapshots: decides when the Raft log can be truncated.

After every ``--snapshot-count`` applied entries, four steps follow in this order. The backend is committed
and synced, so that it holds those entries. A ``.snap`` file is written in the background. A marker in the WAL
records the snapshot. Only then are older segments and files removed. After a restart, replay begins at the
newest snapshot.

In memory, the last ``--snapshot-catchup-entries`` entries are kept for members that lag a little. A member
that is alone keeps almost none. While a snapshot is being sent to another member, and for a while after
unless all have caught up, no entries are dropped. Otherwise the receiver would miss the entries after its
snapshot, and would need one snapshot after another.

All these rules also have a limit in bytes, unlike etcd's. Entries that change nothing do not count towards
the quota, so large ones could fill the memory and the disk. The limit is higher while a follower catches up.
A follower keeps it even while a snapshot is being saved, because it may apply far more in that time.

Source: etcd ``server/etcdserver/server.go`` (triggerSnapshot, snapshot).
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Protocol, final

from kvorum.raft.codec import decode_conf_state
from kvorum.raft.progress import REPLICATE, STATE_NAMES
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ConfState, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.runtime.memory import SHARES
from kvorum.runtime.timers import Timers
from kvorum.server.requests import is_forced_skip
from kvorum.state.lease.lessor import Lessor
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import LoadedTree
from kvorum.storage.wal.record import WalSnapshot
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.problems import Problems

_LOOP_SNAPSHOTS: Final = 5
"""So many snapshots in a row for one follower are a problem. Before that, a longer log may still help."""
_LOOP_CHECK_SECONDS: Final = 1.0
_OUTRUN: Final = (
    "a follower needs another snapshot, so more of the log stays in memory than the budget allows;"
    " write less until it has caught up, or raise --memory-budget-bytes"
)

LONE_MEMBER_LOG_ENTRIES: Final = 64
"""Applied entries that the only member of a cluster keeps in memory. No follower will ask for them."""

type InBackground = Callable[[Callable[[], None], Callable[[], None]], None]
"""Runs the first function in a thread, then the second one on the loop; an error in the first is fatal."""


@final
@dataclass(frozen=True, slots=True)
class LoadedState:
    """What a thread has loaded from a received database, besides its index."""

    leases: Lessor
    v2_tree: LoadedTree

    def clear_gradually(self) -> None:
        """Free everything, in steps that block no other thread for long."""
        self.leases.clear_gradually()
        self.v2_tree.clear_gradually()


class Files(Protocol):
    """The files of the log and the snapshots (``member/start/files.py``)."""

    def save(self, snapshot: Snapshot) -> None:
        """Write the ``.snap`` file, durably."""

    def purge(self, newest: WalSnapshot) -> None:
        """Remove the segments and ``.snap`` files beyond ``--max-wals`` and ``--max-snapshots``."""

    def release_to(self, index: int) -> None:
        """Release the segments that a replay from ``index`` does not need."""

    def install(self, index: int) -> LoadedState:
        """Replace the database by the one that was received with the snapshot at ``index``.

        Returns its leases and v2 tree. The caller exchanges them for the old ones in the same turn.
        """


@final
@dataclass(frozen=True)
class SnapshotOptions:
    """``--snapshot-count`` and ``--snapshot-catchup-entries``, in entries."""

    count: int = 10_000
    catchup_entries: int = 5_000
    log_bytes: int = SHARES["raft_log"].max_bytes
    """A snapshot is due when new entries fill half of this. The other half is for those kept after it."""
    catch_up_bytes: int = sys.maxsize
    """The most that is kept for a follower that catches up, or receives its first snapshot."""


@final
class Snapshots:
    """Takes snapshots while entries are applied.

    Invariants: the index of the newest ``.snap`` file is never above the backend's durable consistent index.
    At most one snapshot is being taken.
    """

    def __init__(
        self,
        raft: RawNode,
        store: Store,
        files: Files,
        *,
        last_index: int,
        in_background: InBackground,
        write_marker: Callable[[WalSnapshot, Callable[[], None]], None],
        options: SnapshotOptions,
        log: Logger,
        problems: Problems,
        timers: Timers,
        in_flight: Callable[[], bool] = lambda: False,
    ) -> None:
        """``in_flight`` returns whether a snapshot is being sent to another member."""
        self._raft: Final = raft
        self._store: Final = store
        self._files: Final = files
        self._in_background: Final = in_background
        self._write_marker: Final = write_marker
        self._options: Final = options
        self._half_bytes: Final = options.log_bytes // 2
        self._log: Final = log
        self._problems: Final = problems
        self._timers: Final = timers
        self._has_loop = self._is_stopped = False
        self._was_sent_recently: Final = in_flight
        self.have_all_caught_up = False
        """Whether all followers were up to date at some time after the last snapshot was sent to one."""
        self._index = last_index
        self._truncated_to = last_index
        self._sent: dict[int, set[int]] = {}
        """The indexes of the snapshots that each follower has needed since it was last up to date."""
        self._saving = False
        self._bytes_since_truncation = 0
        """Roughly how much the log in memory has grown since it last had its usual size."""
        applied = [entry for entry in raft.committed_after(last_index) if entry.index <= store.applied.index]
        self._dropped_to = max((entry.index for entry in filter(is_forced_skip, applied)), default=0)
        """The newest entry that other members must not get (``drop_log``)."""
        self.new_bytes = sum(len(entry.data) for entry in applied)
        """The size of the entries that were committed since the last snapshot. The caller adds to it."""
        self.is_installing = False

    def save_received(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        """Write the ``.snap`` file of a snapshot from the leader; its data is only in the database."""
        self.is_installing = True
        kept = Snapshot(metadata=snapshot.metadata)

        def save() -> None:
            if failpoint.enabled:
                failpoint.hit("raftBeforeSaveSnap")
            self._files.save(kept)
            if failpoint.enabled:
                failpoint.hit("raftAfterSaveSnap")

        self._in_background(save, done)

    def install(self, snapshot: Snapshot) -> LoadedState:
        """Replace the database by the received one; the log now begins after the snapshot.

        Returns the same as ``Files.install``.
        """
        index = snapshot.metadata.index
        assert index >= self._index, "a snapshot never replaces a newer one"
        if failpoint.enabled:
            failpoint.hit("raftBeforeApplySnap")
        loaded = self._files.install(index)
        self._log.info("applySnapshot: opened snapshot backend")
        if failpoint.enabled:
            failpoint.hit("raftAfterApplySnap")
        self._index = self._truncated_to = index
        self._files.release_to(index)
        if failpoint.enabled:
            failpoint.hit("raftAfterWALRelease")
        self.is_installing = False
        return loaded

    def drop_log(self, index: int) -> None:
        """Send members that lack the entry at ``index`` a snapshot, also after a restart."""
        self._dropped_to = index

    def after_apply(self, applied_index: int) -> None:
        """Take a snapshot or truncate the log in memory, if one is due after applying ``applied_index``.

        A snapshot normally truncates the log in memory. Three cases cannot wait for it: no member may get a
        dropped entry (``drop_log``), a lone member has no follower to keep entries for, and a follower may
        receive entries faster than it saves its snapshot. One snapshot is saved at a time.
        """
        is_large = self.new_bytes >= self._half_bytes and applied_index > self._index
        if self._dropped_to > self._truncated_to or (
            (is_large or applied_index - self._truncated_to >= LONE_MEMBER_LOG_ENTRIES) and self.is_alone()
        ):
            self._truncate_log(applied_index)
        elif is_large and self._saving and not self._raft.is_leader:  # the disk is slower than the leader
            by_count = applied_index - self._options.catchup_entries
            keep_from = self._last_to_drop(applied_index, by_count, self._half_bytes)
            if keep_from > self._truncated_to:
                self._truncate_log(keep_from)
        is_due = applied_index - self._index >= self._options.count or self._dropped_to > self._index
        if (is_due or is_large) and not self._saving:
            self._take(applied_index)

    def is_alone(self) -> bool:
        """Return whether this member is the only one of its cluster.

        A member that was removed from a cluster of two is not: the other one may lead already.
        """
        return _only_member(self._store.applied.conf_state) == self._raft.id

    def _in_flight(self) -> bool:
        return self._was_sent_recently() and not self.have_all_caught_up

    def _conf_state(self) -> ConfState:
        return decode_conf_state(self._store.applied.conf_state)

    def _truncate_log(self, index: int) -> None:
        """Drop entries up to ``index`` from memory; the log on disk keeps them until the next snapshot.

        A snapshot from the leader may have dropped them already, because Raft accepts it before it is
        installed.
        """
        if index < self._raft.first_index:
            return
        assert index <= self._store.applied.index, "only applied entries leave the log"
        self._raft.create_snapshot(index, self._conf_state())
        self._raft.compact(index)
        self._truncated_to = index
        if not self._in_flight():
            self._bytes_since_truncation = 0

    def _take(self, index: int) -> None:
        assert self._index <= index <= self._store.applied.index, "a snapshot has only applied entries"
        self._saving = True
        self._bytes_since_truncation += self.new_bytes
        self.new_bytes = 0
        self._log.info(
            "triggering snapshot",
            local_member_applied_index=index,
            local_member_snapshot_index=self._index,
            local_member_snapshot_count=self._options.count,
        )
        # The log will begin after ``index``, so the backend must durably hold everything before that.
        self._store.commit()
        snapshot = Snapshot(metadata=SnapshotMetadata(self._conf_state(), index, self._store.applied.term))
        self._store.backend.syncs.when_durable(lambda: self._save(snapshot))

    def _save(self, snapshot: Snapshot) -> None:
        self._in_background(lambda: self._files.save(snapshot), lambda: self._saved(snapshot))

    def _saved(self, snapshot: Snapshot) -> None:
        metadata = snapshot.metadata
        marker = WalSnapshot(metadata.index, metadata.term, metadata.conf_state)
        self._write_marker(marker, lambda: self._marked(marker))

    def _marked(self, marker: WalSnapshot) -> None:
        """Remove what is older than the snapshot, now that the log contains its marker."""
        index = marker.index
        self._log.info("saved snapshot to disk", snapshot_index=index)
        if index > self._index:  # false if a snapshot from the leader was installed meanwhile
            self._index = index
            self._files.release_to(index)
        by_count = index - self._options.catchup_entries
        keep_from = self._last_to_drop(index, by_count, self._half_bytes)
        self._note_sent(keep_from)
        if keep_from > by_count and self._is_being_fetched(keep_from):
            keep_from = self._last_to_drop(index, by_count, self._catch_up_bytes())
        if keep_from > self._truncated_to and not self.is_alone():
            if self._in_flight():
                keep_from = self._last_to_drop_in_flight(index)
            if keep_from > self._truncated_to:
                self._truncate_log(keep_from)
                self._log.info("compacted Raft logs", compact_index=keep_from)
            else:
                self._log.info("skip compaction since there is an inflight snapshot")
        self._in_background(lambda: self._files.purge(marker), self._purged)

    def _last_to_drop(self, index: int, by_count: int, max_bytes: int) -> int:
        """Return ``by_count``, or a later entry up to ``index`` if more than ``max_bytes`` would be kept."""
        size = 0
        for entry in reversed(self._raft.committed_after(by_count)):
            size += len(entry.data)
            if size > max_bytes:
                return min(entry.index, index)
        return by_count

    def _is_being_fetched(self, index: int) -> bool:
        """Return whether a connected follower catches up from the log, and has not reached ``index`` yet."""
        return any(
            self._raft.first_index <= follower.match < index
            and (follower.recent_active or follower.state == STATE_NAMES[REPLICATE])
            for follower in self._raft.status().progress.values()
        )

    def _note_sent(self, index: int) -> None:
        """Record the snapshots that are on their way to the followers that have not reached ``index``."""
        behind = {member: one for member, one in self._raft.status().progress.items() if one.match < index}
        if any(one.pending_snapshot for one in behind.values()):
            self.have_all_caught_up = False
        elif self._raft.is_leader and not behind:
            self.have_all_caught_up = True
        self._sent = {member: self._sent.get(member, set()) for member in behind}
        for member, follower in behind.items():
            sent = self._sent[member]
            if follower.pending_snapshot and follower.pending_snapshot not in sent:
                before = self._catch_up_bytes()
                sent.add(follower.pending_snapshot)
                if self._catch_up_bytes() > before:
                    self._log.warn(_OUTRUN, member_id=hex_id(member), kept_bytes=self._catch_up_bytes())
        if not self._has_loop:
            self._report_loops()

    def stop(self) -> None:
        """End the checks of followers, whose progress no longer changes once the member has stopped."""
        self._is_stopped = True

    def _report_loops(self) -> None:
        """Report the followers that many snapshots have not brought up to the log, until that ends."""
        causes = [
            f"member {hex_id(member)} has needed {count} snapshots in a row"
            for member, one in self._raft.status().progress.items()
            if (count := len(self._sent.get(member, ()))) >= _LOOP_SNAPSHOTS
            and (one.pending_snapshot or one.match + 1 < self._raft.first_index)
        ]
        self._problems.update("snapshot-loop", "; ".join(causes))
        self._has_loop = bool(causes)
        if causes and not self._is_stopped:
            self._timers.call_later(_LOOP_CHECK_SECONDS, self._report_loops)

    def _catch_up_bytes(self) -> int:
        """Return how much of the log a follower may need. With more, a snapshot is cheaper.

        That is twice the pool ``raft_log``, or the database's size if that is larger, up to half the budget.
        The budget's limit doubles with each further snapshot, or steady writes could outrun all of them.
        """
        attempts = max([1, *map(len, self._sent.values())])
        allowed = self._options.catch_up_bytes << (attempts - 1)
        return min(max(4 * self._half_bytes, self._store.backend.size), allowed)

    def _last_to_drop_in_flight(self, index: int) -> int:
        """Keep the whole log for the receiver of a snapshot, unless another snapshot would be cheaper."""
        max_bytes = self._catch_up_bytes()
        if self._bytes_since_truncation <= max_bytes:
            return self._truncated_to
        return self._last_to_drop(index, self._truncated_to, max_bytes)

    def _purged(self) -> None:
        self._saving = False


@lru_cache(1)  # asked after every batch of entries, and for every lease renewal
def _only_member(conf_state: bytes) -> int | None:
    """Return the ID of the only member in an encoded configuration, or None."""
    state = decode_conf_state(conf_state)
    others = state.learners or state.voters_outgoing or state.learners_next
    return state.voters[0] if len(state.voters) == 1 and not others else None
