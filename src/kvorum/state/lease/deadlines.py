"""Deadlines by ID, with cheap postponement.

Each keepalive postpones a deadline, which would be expensive in a heap. Here it is one store into a dict, and
the heap keeps the earlier time. When that time comes, the ID is put back with its current deadline. So the
heap changes once per TTL, however often the lease was renewed.

Invariants (``check_invariants``): each ID has a valid heap entry, equal to that in ``_queued``, which is
never later than its deadline; stale entries are at most as many as valid ones plus ``_FEW``. Then the heap
becomes the old one, and each change moves some of its valid entries into a new heap.
"""

from heapq import heappop, heappush, heapreplace
from typing import Final, final

from kvorum.base.keyset import name_of

MAX_RENEWED_LEASES_PER_SEARCH: Final = 10_000
"""Renewed leases that one search for expired leases may come across: some 5 ms. Renewing a lease leaves its
old deadline in the queue."""


_FEW: Final = 64
"""This many stale entries are always tolerated."""
_MOVED_AT_ONCE: Final = 16
"""Entries of the old heap that one change examines. A tick may make a thousand changes."""


@final
class Deadlines[Name: (int, bytes)]:
    """IDs, each with the time when it is due, in seconds of any clock."""

    __slots__ = ("_at", "_heap", "_old", "_queued")

    def __init__(self) -> None:
        self._at: dict[Name, float] = {}
        self._queued: dict[Name, tuple[float, Name]] = {}
        self._heap: list[tuple[float, Name]] = []
        self._old: list[tuple[float, Name]] = []

    def __len__(self) -> int:
        return len(self._at)

    @property
    def entries(self) -> int:
        """Number of heap entries, including stale ones."""
        return len(self._heap) + len(self._old)

    def get(self, name: Name) -> float | None:
        return self._at.get(name)

    def set(self, name: Name, at: float) -> None:
        queued = self._queued.get(name)
        self._at[name] = at
        if queued is None or at < queued[0]:
            entry = self._queued[name] = at, name
            heappush(self._heap, entry)
            self._clean()

    def remove(self, name: Name) -> None:
        if self._at.pop(name, None) is not None:
            del self._queued[name]
            self._clean()

    def remove_some(self, count: int) -> bool:
        """Remove some entries of an object that is no longer used. Returns whether any are left."""
        for times in (self._at, self._queued):
            for _ in range(min(count, len(times))):
                times.popitem()
        del self._heap[-count:], self._old[-count:]
        return bool(self._at or self._heap or self._old)

    def next_at(self) -> float | None:
        """Return a lower bound of the next deadline; None if there are no entries."""
        heap = self._earlier_heap()
        return heap[0][0] if heap else None

    def _earlier_heap(self) -> list[tuple[float, Name]]:
        heap, old = self._heap, self._old
        return old if old and (not heap or old[0] < heap[0]) else heap

    def take(self, now: float, limit: int) -> list[tuple[float, Name]]:
        """Remove and return up to ``limit`` past deadlines as (deadline, ID), the earliest first.

        It examines at most MAX_RENEWED_LEASES_PER_SEARCH entries more than ``limit``. If all of those were
        postponed, the next call continues.
        """
        taken: list[tuple[float, Name]] = []
        looks = limit + MAX_RENEWED_LEASES_PER_SEARCH
        while (heap := self._earlier_heap()) and heap[0][0] <= now and len(taken) < limit and looks:
            looks -= 1
            queued, name = heap[0]
            if self._queued.get(name) != heap[0]:
                heappop(heap)
                continue
            at = self._at[name]
            if at > queued:
                entry = self._queued[name] = at, name
                heapreplace(heap, entry)
                continue
            heappop(heap)
            del self._at[name], self._queued[name]
            taken.append((at, name))
        return taken

    def _clean(self) -> None:
        """Begin or continue to rebuild the heap, once most of its entries are stale."""
        if not self._old:
            if len(self._heap) <= 2 * len(self._at) + _FEW:
                return
            self._old, self._heap = self._heap, []
        for entry in self._old[-_MOVED_AT_ONCE:]:
            if self._queued.get(entry[1]) == entry:
                heappush(self._heap, entry)
        del self._old[-_MOVED_AT_ONCE:]  # the rest is still a heap

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; O(n)."""
        assert self._at.keys() == self._queued.keys(), "an id without an entry, or the other way round"
        entries = {*self._heap, *self._old}
        for name, queued in self._queued.items():
            assert queued in entries, "an id is not in the heap"
            assert queued[0] <= self._at[name], "an entry that comes too late"
        assert len(self._heap) <= 2 * len(self._at) + _FEW, "too many stale entries"


@final
class Spread:
    """Chooses deadlines so that at most ``most`` of them are within one second.

    Args:
        start: the time from which TTLs count.
    """

    __slots__ = ("_counts", "_later", "_most", "_start")

    def __init__(self, start: float, most: int) -> None:
        self._start: Final = start
        self._most: Final = most
        self._counts: Final[dict[bytes, int]] = {}
        """Number of deadlines by second, which is a name because clients choose the TTLs (``name_of``)."""
        self._later: Final[dict[bytes, int]] = {}
        """For each full second a later one. All between them are full, too."""

    def choose(self, ttl: int) -> float:
        """Return the first time not before the TTL has passed at which another deadline is possible."""
        later = self._later
        second, name = ttl, name_of(ttl)
        while (after := later.get(name)) is not None:
            name_after = name_of(after)
            later[name] = later.get(name_after, after)  # the next search is shorter
            second, name = after, name_after
        count = self._counts[name] = self._counts.get(name, 0) + 1
        if count == self._most:
            del self._counts[name]
            later[name] = second + 1
        return self._start + second
