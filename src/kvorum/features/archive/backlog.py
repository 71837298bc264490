"""The entries that a member has applied, and has not seen in the archive yet. It does no input or output."""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from typing import Final, NamedTuple, final

from kvorum.features.archive.batches import LONE_HEAD, AppliedBatch, batches_in
from kvorum.features.archive.names import Mark, Position
from kvorum.runtime.memory import Pool

_OVERHEAD_BYTES: Final = 500
"""The memory of the objects around a batch."""
_LARGE_BYTES: Final = 1024 * 1024
"""A larger batch is cut, so that the next file does not repeat it. At a start, the whole log is one batch."""
_DEFERRED_BATCHES: Final = 32
_DEFERRED_ENTRY_BYTES: Final = 16 * 1024
"""So many lone entries of up to this size are encoded together, which takes far less CPU time for each."""


class Kept(NamedTuple):
    """An encoded batch, with the indexes of its entries."""

    first: int
    last: int
    position: Position | None
    """The state after it; None until the member has applied a request."""
    data: bytes
    since: float
    made_at: float


@final
class Backlog:
    """Batches without a gap. If its pool is full, it drops the oldest ones, but never the last.

    Invariant: ``_kept + _deferred`` has exactly the entries ``first..last``, and a batch is deferred only
    behind a kept one. So ``first`` can ignore the deferred batches, and all other readers encode them first.
    """

    def __init__(self, pool: Pool) -> None:
        self._pool: Final = pool
        self._kept: Final[deque[Kept]] = deque()
        self._deferred: Final[list[tuple[AppliedBatch, float, int]]] = []
        """The batches after the kept ones. The pool counts them as if they were kept."""
        self._recorded: list[tuple[int, Position]] | None = None
        self.last = 0
        """The index of the last entry that was added."""
        self._newest: Position | None = None
        self.waiting_since: float | None = None
        """When the oldest request was added that the archive lacks, even if it was dropped."""
        self.missing_since = inf
        """When that request was made. This is earlier if the member has restarted or was behind."""

    @property
    def first(self) -> int:
        """The index of the first entry that is kept, or of the next one."""
        return self._kept[0].first if self._kept else self.last + 1

    @property
    def newest(self) -> Position | None:
        """The state after the last request."""
        self._keep_deferred()
        return self._newest

    def add(self, batch: AppliedBatch, now: float, name_ms: int, age_seconds: float = 0.0) -> None:
        """Keep a batch, and its time for names. If it does not follow the last one, drop all others."""
        entry = batch.entries[0]
        is_small = len(batch.entries) == 1 and len(entry.data) <= _DEFERRED_ENTRY_BYTES
        changes_no_time = self.waiting_since is not None and not age_seconds
        if is_small and changes_no_time and entry.index == self.last + 1 and self._kept:
            self.last = entry.index
            self._deferred.append((batch, now, name_ms))
            self._pool.used += LONE_HEAD.size + len(entry.data) + _OVERHEAD_BYTES
            if len(self._deferred) < _DEFERRED_BATCHES and self._recorded is None and not self._pool.is_full:
                return
            self._keep_deferred()
        else:
            self._keep_deferred()
            if entry.index != self.last + 1:
                self._newest = None
                self._drop_through(self.last)
            self.last = batch.entries[-1].index
            self._keep(batch, now, name_ms, age_seconds)
            self._pool.used += len(self._kept[-1].data) + _OVERHEAD_BYTES
        while self._pool.is_full and len(self._kept) > 1:
            self._drop_through(self._kept[0].last)
        if self._recorded is not None and self._newest is not None:
            self._recorded.append((self.last, self._newest))

    def _keep_deferred(self) -> None:
        for batch, now, name_ms in self._deferred:
            self._keep(batch, now, name_ms, 0.0)
        self._deferred.clear()

    def _keep(self, batch: AppliedBatch, now: float, name_ms: int, age_seconds: float) -> None:
        first, last = batch.entries[0].index, batch.entries[-1].index
        assert last - first + 1 == len(batch.entries), "a stored batch has only its first index"
        if (mark := batch.last_mark()) is not None:
            self._newest = Position(name_ms, batch.revision, mark)
            self.missing_since = min(self.missing_since, now - age_seconds)
            if self.waiting_since is None:
                self.waiting_since = now
        kept = Kept(first, last, self._newest, batch.encode(), now, now - age_seconds)
        assert not self._kept or self._kept[-1].last + 1 == first, "the backlog has no gap"
        self._kept.append(kept)

    def has(self, mark: Mark) -> bool:
        """Return whether the entry of a mark is kept. Another cluster has another entry at its index."""
        self._keep_deferred()
        kept = next((kept for kept in self._kept if kept.last >= mark.entry), None)
        return kept is not None and next(batches_in(kept.data)).mark_at(mark.entry) == mark

    def release(self, index: int) -> None:
        """Drop the batches before an entry that the archive has. Its own batch can begin a new timeline."""
        assert index <= self.last, "only applied entries are released"
        self._keep_deferred()
        self._drop_through(index - 1)
        if self._kept and (large := self._kept[0]).first < index and len(large.data) > _LARGE_BYTES:
            batch = next(batches_in(large.data))
            rest = batch._replace(entries=batch.entries[index - large.first :]).encode()
            self._kept[0] = large._replace(first=index, data=rest)
            self._pool.used -= len(large.data) - len(rest)
        waiting = [each for each in self._kept if each.position and each.position.mark.entry > index]
        self.waiting_since = waiting[0].since if waiting else None
        self.missing_since = min((each.made_at for each in waiting), default=inf)

    def take(self, index: int, max_bytes: int) -> tuple[list[bytes], Position] | None:
        """Return the batches up to some request after ``index``, and the state after them. They stay here."""
        self._keep_deferred()
        pieces: list[bytes] = []
        size, count, end = 0, 0, None
        for kept in self._kept:
            if kept.last <= index:
                continue
            pieces.append(kept.data)
            size += len(kept.data)
            if kept.position is not None and kept.position.mark.entry > max(index, kept.first - 1):
                count, end = len(pieces), kept.position
                if size >= max_bytes:
                    break
        is_dropped = self.first > index + 1  # since the planner decided on this upload
        return None if end is None or is_dropped else (pieces[:count], end)

    def before_newest(self) -> int:
        """Return the index before the batch of the newest request. A full snapshot will have all up to it."""
        self._keep_deferred()
        index = self.last if self._newest is None else self._newest.mark.entry
        return next((kept.first for kept in reversed(self._kept) if kept.first <= index), self.first) - 1

    @contextmanager
    def recording(self) -> Iterator[list[tuple[int, Position]]]:
        """Give a list of the states from now on, each with the index of its last entry."""
        self._keep_deferred()
        self._recorded = [] if self._newest is None else [(self.last, self._newest)]
        try:
            yield self._recorded
        finally:
            self._recorded = None

    def _drop_through(self, index: int) -> None:
        while self._kept and self._kept[0].last <= index:
            self._pool.used -= len(self._kept.popleft().data) + _OVERHEAD_BYTES
