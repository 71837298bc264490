"""Keeps a running member's history current. It runs for each batch of entries, so it is compiled."""

from typing import Final, final

from kvorum.member.integrity.history import EMPTY, LogHistory, mark_at
from kvorum.member.integrity.status import PeerStatus
from kvorum.raft.rawnode import RawNode
from kvorum.storage.mvcc.store import Store


@final
class HistoryTracker:
    """Extends a member's history by its committed entries, before the log in memory drops them."""

    def __init__(self, raft: RawNode, store: Store, history: LogHistory) -> None:
        self._raft: Final = raft
        self._store: Final = store
        self._history = history
        self._end = history.end
        """The index up to which the last mark is known to hold."""
        self._unchanged: tuple[int, bytes] | None = None
        """The store's term and membership. While they stay, no entry begins a mark."""

    def applied(self, index: int) -> None:
        """Note a batch of entries. Nearly all of them need not be looked at."""
        now = self._store.applied.term, self._store.applied.conf_state
        if now == self._unchanged and self._end + 1 >= self._raft.first_index:
            self._end = max(self._end, index)
        else:
            marks = self.committed().marks
            self._unchanged = None if mark_at(marks, index).digest == EMPTY else now

    def committed(self) -> LogHistory:
        """Return the history up to the commit index."""
        log = self._raft.core.log
        if self._history.end == self._end == log.committed:
            return self._history
        history = LogHistory(self._history.marks, self._end, self._history.is_restored)
        history = history.after_snapshot(log.offset, log.offset_term)
        self._history = history = history.extended(self._raft.committed_after(history.end))
        self._end = history.end
        return history

    def learn(self, leader: PeerStatus) -> None:
        """Take the marks of the entries that a snapshot has replaced from the member's leader."""
        known = LogHistory(leader.marks, leader.last_index, leader.is_restored).until(leader.committed)
        if (known.marks, known.is_restored) != (self._history.marks, self._history.is_restored):
            self._history = self.committed().completed_by(known)
