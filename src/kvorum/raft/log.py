"""The log in memory: all entries since the last compaction, and cursors that track their progress.

The entries are in one list, whose first element has index ``offset + 1``. These cursors follow the cluster::

    offset          compacted up to here; only the term of this entry is kept
    applied         applied to the state machine (reported by the server)
    applying        returned in some Ready's committed_entries
    committed       stored by a majority (Raft §5.3)

Two more cursors follow this member's disk. They are behind ``applied`` if the other members are faster::

    stable          on this member's disk (reported by ``written``)
    saving          returned in some Write's entries, possibly not written yet

When a follower replaces entries that conflict with its leader's log (Raft §5.3), ``saving`` and ``stable``
move back before them. So a write that is in progress does not count for them, and the next one has the new
entries.
"""

from collections.abc import Sequence
from typing import Final, final

from kvorum.raft.types import (
    EMPTY_SNAPSHOT,
    ENTRY_NORMAL,
    ConfState,
    Entry,
    HardState,
    Snapshot,
    SnapshotMetadata,
)

NO_TERM: Final = -1
"""The term of an index that is not in the log: compacted, or not appended yet."""
NOT_MATCHING: Final = -1
NOTHING_LOST: Final = (0, 0)
_ENTRY_OVERHEAD_BYTES: Final = 24
"""Added to the size of each entry's data, so that the number of empty entries in a message is limited too."""


class LogLostError(Exception):
    """The log lacks entries that this member has acknowledged or applied.

    The member can't recover by itself, because continuing would break its promises. The process stops with
    this error.
    """


@final
class RaftLog:
    """The log with its cursors.

    Invariants::

        entries[k].index = offset + 1 + k           terms never decrease
        applied ≤ applying ≤ committed ≤ last_index
        offset ≤ stable ≤ saving ≤ last_index
        offset ≤ applied                            unless a snapshot is being restored
        offset ≤ snapshot.index                     a member that needs compacted entries gets the snapshot
    """

    __slots__ = (
        "_entries",
        "_snapshot_given",
        "applied",
        "applying",
        "committed",
        "lost_end",
        "offset",
        "offset_term",
        "pending_snapshot",
        "saving",
        "snapshot",
        "stable",
    )

    def __init__(
        self,
        snapshot: Snapshot = EMPTY_SNAPSHOT,
        hard_state: HardState | None = None,
        entries: Sequence[Entry] = (),
        applied: int = 0,
    ) -> None:
        """Restore the log after a restart. Raises LogLostError if the arguments contradict each other.

        ``entries`` must be consecutive; those covered by the snapshot are ignored. ``applied`` may be higher
        than the hard state's commit index, which is written without a sync: applied entries were committed.
        """
        offset = snapshot.metadata.index
        self.snapshot = snapshot
        self.offset = offset
        self.offset_term = snapshot.metadata.term
        kept = [entry for entry in entries if entry.index > offset]
        self._entries: list[Entry] = kept
        for position, entry in enumerate(kept, offset + 1):
            if entry.index != position:
                raise LogLostError(f"the log is not continuous: entry {entry.index} follows {position - 1}")
        last = offset + len(kept)
        self.saving = self.stable = last
        applied = max(applied, offset)
        committed = max(applied, hard_state.commit if hard_state else 0)
        if committed > last:
            raise LogLostError(
                f"entry {committed} was committed (applied: {applied}), but the log ends at {last}; "
                "was the log corrupted, truncated, or lost?"
            )
        self.committed = committed
        self.applied = self.applying = applied
        self.pending_snapshot: Snapshot | None = None
        """The leader's snapshot until it is on disk. Meanwhile nothing is durable or applied."""
        self._snapshot_given = False
        """Whether the Write in progress has ``pending_snapshot``. A newer snapshot clears it, so that the end
        of that Write does not count for the newer one."""
        self.lost_end = NOTHING_LOST
        """Index of the last entry known to be lost, after the term of the leader that relies on it
        (``validity.py``). It never decreases, so a late message cannot hide the loss."""

    # --- reading ------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """The lowest index in the log, or the next index if the log is empty."""
        return self.offset + 1

    @property
    def last_index(self) -> int:
        return self.offset + len(self._entries)

    @property
    def last_term(self) -> int:
        entries = self._entries
        return entries[-1].term if entries else self.offset_term

    def term(self, index: int) -> int:
        """Return the term at ``index``, or NO_TERM if it is not in the log. O(1)."""
        position = index - self.offset
        if position == 0:
            return self.offset_term
        if 0 < position <= len(self._entries):
            return self._entries[position - 1].term
        return NO_TERM

    def matches(self, index: int, term: int) -> bool:
        """Return whether the log contains this entry, and so all entries before it (Log Matching, §5.3)."""
        return self.term(index) == term

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a log with this last entry is at least as up to date as this log (Raft §5.4.1)."""
        mine = self.last_term
        return last_term > mine or (last_term == mine and last_index >= self.last_index)

    def allows_vote(self, last_index: int, last_term: int) -> bool:
        """Return whether this member may vote for a candidate whose log has this last entry.

        If this log has lost entries, the candidate's log must contain them. ``lost_end`` is the last lost
        entry's index, with the term of the leader whose message revealed the loss. The candidate's log
        contains the lost entries if its last entry has that term and is not before them (Log Matching), or
        has a later term.
        """
        return (last_term, last_index) >= self.lost_end and self.is_up_to_date(last_index, last_term)

    def lacks_lost_entries(self) -> bool:
        """Return whether this log has lost entries and not received them again (see ``allows_vote``)."""
        return (self.last_term, self.last_index) < self.lost_end

    def slice(self, start: int, end: int) -> list[Entry]:
        """Return the entries with ``start <= index < end``, all of which must be in the log."""
        assert self.offset < start <= end <= self.last_index + 1, (self.offset, start, end, self.last_index)
        return self._entries[start - self.offset - 1 : end - self.offset - 1]

    def slice_up_to_size(self, start: int, end: int, max_bytes: int) -> list[Entry]:
        """Return entries from ``start`` up to ``end`` that fit in ``max_bytes``, but at least one if any."""
        position = start - self.offset - 1
        assert position >= 0, (start, self.offset)
        stop = min(end, self.last_index + 1) - self.offset - 1
        entries = self._entries
        at = position
        while at < stop:
            max_bytes -= len(entries[at].data) + _ENTRY_OVERHEAD_BYTES
            if max_bytes < 0 and at > position:
                break
            at += 1
        return entries[position:at]

    def has_conf_change(self, start: int, end: int) -> bool:
        """Return whether the entries with ``start <= index < end`` contain a membership change."""
        return any(entry.type != ENTRY_NORMAL for entry in self.slice(max(start, self.first_index), end))

    def find_conflict_by_term(self, index: int, term: int) -> int:
        """Return the highest index ≤ ``index`` whose term is ≤ ``term`` or unknown: two logs may agree there.

        Leader and follower use this to skip a whole term with each message, instead of one entry (Raft §5.3,
        last paragraph but one; etcd ``raft/log.go``).
        """
        while self.term(index) > term:
            index -= 1
        return index

    # --- appending ----------------------------------------------------------------------------------------

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries, and replace existing ones from their first index on, but never a committed one.

        Raises:
            LogLostError: a committed entry would be replaced.
        """
        if not entries:
            return
        after = entries[0].index - 1
        last = self.last_index
        if after < last:
            if after < self.committed:
                raise LogLostError(
                    f"the leader replaces entry {after + 1}, but {self.committed} is committed"
                )
            del self._entries[after - self.offset :]
            self.stable = min(self.stable, after)
            self.saving = min(self.saving, after)
        else:
            assert after == last, (after, last)
        self._entries.extend(entries)

    def maybe_append(self, index: int, log_term: int, committed: int, entries: Sequence[Entry]) -> int:
        """Handle AppendEntries (Raft Figure 2). Returns the last matching index, or NOT_MATCHING."""
        if not self.matches(index, log_term):
            return NOT_MATCHING
        last_new = index + len(entries)
        if index == self.last_index:
            self.append(entries)
        else:
            for position, entry in enumerate(entries):
                if not self.matches(entry.index, entry.term):
                    self.append(entries[position:])
                    break
        self.commit_to(min(committed, last_new))
        return last_new

    def commit_to(self, index: int) -> None:
        """Increase the commit index; it never decreases.

        Raises:
            LogLostError: the log ends before ``index``.
        """
        if index > self.committed:
            if index > self.last_index:
                raise LogLostError(
                    f"entry {index} is committed, but the log ends at {self.last_index}; "
                    "was the log corrupted, truncated, or lost?"
                )
            self.committed = index

    # --- writing to disk ----------------------------------------------------------------------------------

    def has_unsaved(self) -> bool:
        return self.saving < self.last_index

    def take_unsaved(self) -> list[Entry]:
        """Return the entries that no Write has contained yet, and mark them as being written."""
        entries = self._entries[self.saving - self.offset :]
        self.saving = self.last_index
        return entries

    def take_snapshot(self) -> Snapshot:
        """Return the received snapshot if no Write has contained it yet, else the empty one."""
        if self.pending_snapshot is None or self._snapshot_given:
            return EMPTY_SNAPSHOT
        self._snapshot_given = True
        return self.pending_snapshot

    def has_untaken_snapshot(self) -> bool:
        return self.pending_snapshot is not None and not self._snapshot_given

    def saved(self) -> None:
        """Record that the returned entries and snapshot are on disk, except those replaced meanwhile."""
        self.stable = self.saving
        if self._snapshot_given:
            self.pending_snapshot = None
            self._snapshot_given = False

    @property
    def durable(self) -> int:
        """An index up to which a restart would find the log; 0 while a received snapshot is not on disk."""
        return self.stable if self.pending_snapshot is None else 0

    # --- applying -----------------------------------------------------------------------------------------

    def is_restoring(self) -> bool:
        """Return whether a snapshot must be applied before any further entry."""
        return self.applied < self.offset or self.pending_snapshot is not None

    def can_lead(self) -> bool:
        """Return whether a member with this log may start an election."""
        return not self.lacks_lost_entries() and not self.is_restoring()

    def has_committed(self) -> bool:
        return (
            self.applying < self.committed and not self.is_restoring() and self._may_apply(self.applying + 1)
        )

    def _may_apply(self, index: int) -> bool:
        """Return whether a committed entry may be applied now.

        A membership change waits for this member's disk. The member acts on the new configuration at once,
        so it must find that change again after a crash.
        """
        return index <= self.stable or self._entries[index - self.offset - 1].type == ENTRY_NORMAL

    def take_committed(self, max_bytes: int) -> list[Entry]:
        if not self.has_committed():
            return []
        page = self.slice_up_to_size(self.applying + 1, self.committed + 1, max_bytes)
        for position in range(max(self.stable - self.applying, 0), len(page)):
            if not self._may_apply(page[position].index):
                del page[position:]
                break
        self.applying += len(page)
        return page

    def applied_to(self, index: int) -> None:
        """Record that the state machine has applied everything up to ``index``."""
        assert index <= self.applying, (index, self.applying)
        if index > self.applied:
            self.applied = index

    # --- snapshots ----------------------------------------------------------------------------------------

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log by a snapshot from the leader (Raft §7)."""
        metadata = snapshot.metadata
        assert metadata.index > self.committed, (metadata.index, self.committed)
        self.snapshot = self.pending_snapshot = snapshot
        self._snapshot_given = False
        self._entries = []
        self.offset = self.committed = self.stable = self.saving = self.applying = metadata.index
        self.offset_term = metadata.term

    def create_snapshot(self, index: int, conf_state: ConfState, data: bytes) -> Snapshot:
        """Record a snapshot of the state machine at ``index``, which is sent to lagging members."""
        if not self.snapshot.metadata.index <= index <= self.applied:
            raise ValueError(
                f"snapshot at {index} outside [{self.snapshot.metadata.index}, {self.applied}]: "
                "older than the last one, or not applied yet"
            )
        self.snapshot = Snapshot(data, SnapshotMetadata(conf_state, index, self.term(index)))
        return self.snapshot

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, but keep its term. Entries that are not on disk yet stay."""
        if index > self.snapshot.metadata.index:
            raise ValueError(
                f"cannot compact to {index}: the last snapshot is at {self.snapshot.metadata.index}"
            )
        index = min(index, self.stable)
        if index <= self.offset:
            return
        self.offset_term = self.term(index)
        del self._entries[: index - self.offset]
        self.offset = index

    def check_invariants(self) -> None:
        """Assert the invariants of the class. O(length)."""
        last = self.last_index
        term = self.offset_term
        for position, entry in enumerate(self._entries, self.offset + 1):
            assert entry.index == position, (entry, position)
            assert entry.term >= term, (entry, term)
            term = entry.term
        assert self.applied <= self.applying, (self.applied, self.applying)
        assert self.applying <= self.committed <= last, (self.applying, self.committed, last)
        assert self.offset <= self.stable <= self.saving <= last, (self.offset, self.stable, self.saving)
        assert self.offset <= self.applied or self.is_restoring(), (self.offset, self.applied)
        assert self.offset <= self.snapshot.metadata.index, (self.offset, self.snapshot.metadata)
