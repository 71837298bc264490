"""A summary of a log, by which members compare what they have committed and not only its position.

Raft identifies an entry by its term and index. That fails once a term is used twice, as after a restore, a
second founding or the rollback of a majority. But every proposal contains a random request ID, so the first
proposal of a term identifies that very leadership, and by Log Matching (Raft §5.3) all of its entries. A log
is therefore summarized by a few *marks*, each of which holds for the entries up to the next one:

| a mark begins at | its digest |
|---|---|
| the first entry of a term, which is empty, and the entries of a founding | ``EMPTY`` |
| the first proposal of a term | the hash of that entry |
| an entry that ``--force-new-cluster`` has appended | the hash of that entry |
| the snapshot of a restore | the hash of its revision and its data; ``EMPTY`` if it has none |
| entries that the member has not seen, because a snapshot has replaced them | ``UNKNOWN`` |

Marks are derived from the entries alone, so the leader may run etcd. What is unknown never counts as a
difference.

Members compare their summaries before they exchange any Raft message, and again in each election timeout, or
in every tenth while the cluster is idle and healthy.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from typing import Final, NamedTuple

from kvorum.raft.codec import CodecError, conf_change_of
from kvorum.raft.types import ENTRY_CONF_CHANGE, ConfChange, Entry

UNKNOWN: Final = 0
"""A term or a digest that the member does not know."""
EMPTY: Final = 1
FIRST_TERM: Final = 1
"""The term of a founding or a restore. It has no leader."""
MAX_MARKS: Final = 200
"""Enough for the last hundred elections. Every status carries them."""


class LogMark(NamedTuple):
    """What the entries from the index ``first`` on have in common."""

    first: int
    term: int = UNKNOWN
    digest: int = UNKNOWN


type Marks = tuple[LogMark, ...]


class LogHistory(NamedTuple):
    """The marks of a log up to the index ``end``."""

    marks: Marks = ()
    end: int = 0
    is_restored: bool = False
    """Whether the history is known to have begun with a restore."""

    def until(self, index: int) -> LogHistory:
        """Return the history without the entries after an index."""
        marks = self.marks[: bisect_right(self.marks, (index + 1,))]
        return LogHistory(marks, min(index, self.end), self.is_restored)

    def after_snapshot(self, index: int, term: int, digest: int = UNKNOWN) -> LogHistory:
        """Return the history up to a snapshot. ``digest`` is that of a restore's data, if it is known."""
        if index <= self.end:
            return self
        is_restore = term == FIRST_TERM
        gap = [LogMark(self.end + 1)] if self.marks and index > self.end + 1 else []
        marks = _shortened([*self.marks, *gap, LogMark(index, term, digest)])
        return LogHistory(marks, index, self.is_restored or is_restore)

    def extended(self, entries: Iterable[Entry]) -> LogHistory:
        """Return the history with the entries that follow its end."""
        if not entries:
            return self
        marks, end = list(self.marks), self.end
        _, term, digest = mark_at(self.marks, end)
        for entry in entries:
            end += 1
            assert entry.index == end, "the entries continue the history"
            # Founders write their first entries themselves, and etcd need not encode them as Kvorum does.
            is_proposal = entry.term != FIRST_TERM and bool(entry.data)
            if entry.term != term or (is_proposal and (digest == EMPTY or _is_forced(entry))):
                term, digest = entry.term, digest_of(entry.data) if is_proposal else EMPTY
                marks.append(LogMark(end, term, digest))
        return LogHistory(tuple(marks[-MAX_MARKS:]), end, self.is_restored)

    def completed_by(self, leader: LogHistory) -> LogHistory:
        """Return the history with what it lacks and the committed history of the member's leader has."""
        last = mark_at(leader.marks, leader.end)
        if last.digest <= EMPTY or last.term != mark_at(self.marks, self.end).term:
            return self  # otherwise the leader's last mark holds for all later entries of this member
        marks = [
            LogMark(index, own.term or its.term, own.digest or its.digest)
            for index, own, its in side_by_side(self.marks, leader.marks, self.end)
        ]
        return LogHistory(_shortened(marks), self.end, self.is_restored or leader.is_restored)


def mark_at(marks: Marks, index: int) -> LogMark:
    """Return the mark that holds for an index."""
    place = bisect_right(marks, (index + 1,))
    return marks[place - 1] if place else LogMark(0)


def side_by_side(one: Marks, other: Marks, end: int) -> Iterator[tuple[int, LogMark, LogMark]]:
    """Yield each index up to ``end`` at which a mark begins, with the marks that both logs have there."""
    for index in sorted({mark.first for mark in one + other if mark.first <= end}):
        yield index, mark_at(one, index), mark_at(other, index)


def first_conflict(one: Marks, other: Marks, end: int, settled: int) -> int:
    """Return the first index up to ``end`` at which two logs differ as Raft never lets them, or 0.

    Entries of different terms are normal after the index ``settled``, because a leader may replace them.
    """
    for index, first, second in side_by_side(one, other, end) if one != other else ():
        if first.term == second.term:
            if first.digest and second.digest and first.digest != second.digest:
                return index
        elif first.term and second.term and index <= settled:
            return index
    return 0


def share_a_leader(one: Marks, other: Marks) -> bool:
    """Return whether two logs have a proposal in common, and so come from the same founding or restore."""
    return any(mark.term > FIRST_TERM and mark.digest > EMPTY for mark in set(one).intersection(other))


def _shortened(marks: Iterable[LogMark]) -> Marks:
    kept: list[LogMark] = []
    for mark in marks:
        if not kept or kept[-1][1:] != mark[1:]:
            kept.append(mark)
    return tuple(kept[-MAX_MARKS:])


def digest_of(data: bytes) -> int:
    """Return a digest that is neither ``UNKNOWN`` nor ``EMPTY``."""
    return EMPTY + 1 + int.from_bytes(sha256(data).digest()[:6], "big")


def _is_forced(entry: Entry) -> bool:
    """Return whether an entry is a membership change that no request has proposed."""
    if entry.type == ENTRY_CONF_CHANGE:
        with suppress(CodecError):
            change = conf_change_of(entry)
            return isinstance(change, ConfChange) and not change.id
    return False
