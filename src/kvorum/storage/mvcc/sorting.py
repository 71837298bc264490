"""Sorts very many key-values in short steps, so that no step blocks the caller for long.

The key-values are added in runs, and each run is sorted by itself. Then samples are taken from all runs, at
regular distances. Some of the samples become *cuts*, the borders between parts. Each part merges the
key-values that lie between two cuts, from every run. The parts are returned in order. Every part is small,
because no run has many key-values between two neighbouring samples. Items that compare equal keep the order
in which they were added.

Long values are not sampled, because even the samples could have hundreds of megabytes. Their runs are merged
one item at a time, which takes longer in total.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from itertools import islice
from typing import Any, Final, Generic, TypeVar, final

from kvorum.runtime import garbage
from kvorum.storage.mvcc.keyvalue import key_of

Item = TypeVar("Item")

RUN_SIZE: Final = 4096
"""The number of key-values sorted at once, which takes 2 ms."""
RUN_BYTES: Final = 8 * 1024 * 1024
"""The same as a number of bytes, if the items have a size."""
PART_BYTES: Final = 1024 * 1024
"""The least size of a part of long items."""
_SAMPLES: Final = 4 * RUN_SIZE
"""The number of samples that determine the parts; sorting their fields takes 4 ms."""
_LONG_PART: Final = 512
"""The most items in a part if some are long. Merging them takes 2 ms."""
_RUNS_FREED_AT_ONCE: Final = 16
MOST_TOP_ITEMS: Final = 1024
"""The largest limit of ``TopItems``."""
_TOP_ITEMS_ADDED: Final = 512
"""The least number of key-values that are added before ``TopItems`` sorts again."""
_TOP_BYTES_ADDED: Final = 1024 * 1024
"""The same as a number of bytes. It bounds the memory for long values, and the time to compare them."""
_LONG_BYTES_ADDED: Final = 64 * 1024 * 1024
"""The least number of bytes that are added before ``TopItems`` discards long key-values."""


@final
class Sorter(Generic[Item]):
    """Sorts key-values, or other items, by one of their fields.

    Args:
        field: returns the field to sort by.
        descending: whether to return the largest first.
        limit: the number of items to return; 0 for all.
        size: returns the size of an item in bytes; None if all items are short.
    """

    __slots__ = ("_descending", "_field", "_limit", "_run", "_run_bytes", "_runs", "_size", "_with_long")

    def __init__(
        self,
        field: Callable[[Item], Any],
        descending: bool,
        limit: int,
        size: Callable[[Item], int] | None = None,
    ) -> None:
        self._field: Final = field
        self._descending: Final = descending
        self._limit: Final = limit
        self._size: Final = size
        self._run: list[Item] = []
        self._run_bytes = 0
        self._with_long = False
        """Whether the size of a run has ended it."""
        self._runs: Final[list[tuple[Item, ...]]] = []
        """Tuples, because the garbage collector scans a tuple of such items only once."""

    def add(self, kvs: list[Item]) -> None:
        """Add key-values, at most ``RUN_SIZE``."""
        self._run += kvs
        if self._size:
            self._run_bytes += sum(map(self._size, kvs))
        if len(self._run) >= RUN_SIZE or self._run_bytes >= RUN_BYTES:
            self._end_run()

    def _end_run(self) -> None:
        """Sort the run, and discard what exceeds the limit."""
        run, self._run = self._run, []
        self._with_long = self._with_long or self._run_bytes >= RUN_BYTES
        self._run_bytes = 0
        run.sort(key=self._field, reverse=self._descending)
        if self._limit:
            del run[self._limit :]
        if self._descending:
            # All runs are stored in ascending order. Equal items get their original order back on output.
            run.reverse()
        self._runs.append(tuple(run))
        # The garbage collector stops tracking a tuple of bytes when it first scans it. If it scanned all runs
        # at once, that would take 100 ms for a million items.
        garbage.collect_young()

    def parts(self) -> Iterator[list[Item]]:
        """Yield all items in order, in parts, which may be empty."""
        if self._run:
            self._end_run()
        runs = self._runs
        if len(runs) == 1 and not self._with_long:
            yield [*runs[0][:: -1 if self._descending else 1]]
            return
        yield from self._merge_long() if self._with_long else self._merge_short()
        yield from self.free()

    def free(self) -> Iterator[list[Item]]:
        """Drop the sorted runs, and yield an empty part after each step. A million items take 30 ms."""
        while self._runs:
            del self._runs[-_RUNS_FREED_AT_ONCE:]
            yield []

    def _merge_short(self) -> Iterator[list[Item]]:
        """Yield parts that lie between cuts."""
        runs, field = self._runs, self._field
        total = sum(map(len, runs))
        stride = total // _SAMPLES + 1
        samples: list[Any] = []
        for number, run in enumerate(runs):
            # Each run is sampled at other positions. Otherwise the runs together could have very many items
            # between two samples.
            samples += map(field, run[number * 7919 % stride :: stride])
            yield []
        samples.sort()
        every = max(1, len(samples) * RUN_SIZE // max(total, 1))
        cuts = [*dict.fromkeys(samples[every - 1 :: every])]
        yield []
        yield from self._descend(cuts) if self._descending else self._ascend(cuts)

    def _merge_long(self) -> Iterator[list[Item]]:
        """Yield parts that end after some bytes."""
        assert self._size
        runs = [reversed(run) if self._descending else iter(run) for run in self._runs]
        heads: list[tuple[Any, int, Item]] = []

        def push_next(number: int) -> None:
            for item in islice(runs[number], 1):
                field = self._field(item)
                heappush(heads, (_Reversed(field) if self._descending else field, number, item))

        for number in range(len(runs)):  # ``heapq.merge`` would copy and compare all these in one step
            push_next(number)
            yield []
        part: list[Item] = []
        size = 0
        while heads:
            _, number, item = heappop(heads)
            push_next(number)
            part.append(item)
            size += self._size(item)
            if size >= PART_BYTES or len(part) >= _LONG_PART:
                yield part
                part, size = [], 0
        yield part

    def _ascend(self, cuts: list[Any]) -> Iterator[list[Item]]:
        """Yield the items below each cut, then those equal to it."""
        field = self._field
        at = [0] * len(self._runs)
        for cut in cuts:
            ends = [bisect_left(run, cut, at[n], key=field) for n, run in enumerate(self._runs)]
            yield self._merged(at, ends)
            at = [bisect_right(run, cut, ends[n], key=field) for n, run in enumerate(self._runs)]
            yield from self._joined(ends, at)
        yield self._merged(at, [*map(len, self._runs)])

    def _descend(self, cuts: list[Any]) -> Iterator[list[Item]]:
        """Yield the items above each cut, then those equal to it, beginning with the last cut."""
        field = self._field
        at = [*map(len, self._runs)]
        for cut in reversed(cuts):
            begins = [bisect_right(run, cut, 0, at[n], key=field) for n, run in enumerate(self._runs)]
            yield self._merged(begins, at)
            at = [bisect_left(run, cut, 0, begins[n], key=field) for n, run in enumerate(self._runs)]
            yield from self._joined(at, begins)
        yield self._merged([0] * len(at), at)

    def _joined(self, begins: list[int], ends: list[int]) -> Iterator[list[Item]]:
        """Yield ranges of equal items from all runs, one run after another."""
        step = -1 if self._descending else 1
        kvs: list[Item] = []
        for run, begin, end in zip(self._runs, begins, ends, strict=True):
            kvs += run[begin:end][::step]
            if len(kvs) >= RUN_SIZE:
                yield kvs
                kvs = []
        yield kvs

    def _merged(self, begins: list[int], ends: list[int]) -> list[Item]:
        """Merge one range of each run."""
        step = -1 if self._descending else 1
        kvs: list[Item] = []
        for run, begin, end in zip(self._runs, begins, ends, strict=True):
            kvs += run[begin:end][::step]
        kvs.sort(key=self._field, reverse=self._descending)
        return kvs


@final
class _Reversed:
    """A field that is compared in the other direction."""

    __slots__ = ("_field",)

    def __init__(self, field: Any) -> None:
        self._field: Final = field

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Reversed) and bool(self._field == other._field)

    def __lt__(self, other: "_Reversed") -> bool:
        return bool(self._field > other._field)

    def __hash__(self) -> int:
        return hash(self._field)


@final
class TopItems:
    """Finds the first few of very many key-values, sorted by one of their fields.

    The key-values may be added in any order. Those that compare equal are returned in the order of their
    keys. Long ones are left to a ``Sorter``, which is replaced by one with the first few from time to time.

    Args:
        field, descending: as for ``Sorter``.
        limit: the number of key-values to return, ``MOST_TOP_ITEMS`` at most. A sort handles twice as many.
    """

    __slots__ = ("_added_bytes", "_bytes", "_descending", "_field", "_found", "_last", "_limit", "_sorter")

    def __init__(self, field: Callable[[bytes], Any], descending: bool, limit: int) -> None:
        self._field: Final = field
        self._descending: Final = descending
        self._limit: Final = limit
        self._found: list[bytes] = []
        self._sorter: Sorter[bytes] | None = None
        self._bytes = self._added_bytes = 0
        """The size of those that were chosen last, and of those added since."""
        self._last: tuple[Any, bytes] | None = None
        """The field and key of the last chosen one, once ``limit`` were chosen."""

    def is_candidate(self, kv: bytes) -> bool:
        """Return False if ``limit`` added key-values come before this one, so that it need not be added."""
        if self._last is None:
            return True
        field, (last_field, last_key) = self._field(kv), self._last
        if field == last_field:
            return key_of(kv) < last_key
        return bool(field > last_field) == self._descending

    def add(self, kvs: list[bytes]) -> None:
        """Add key-values, at most ``RUN_SIZE``."""
        self._added_bytes += sum(map(len, kvs))
        if self._sorter:
            self._sorter.add(kvs)
            return
        self._found += kvs
        if len(self._found) >= self._limit + max(self._limit, _TOP_ITEMS_ADDED) or self._added_bytes >= max(
            self._bytes, _TOP_BYTES_ADDED
        ):
            self._choose()
            if self._bytes >= RUN_BYTES:
                self._sorter = self._new_sorter()
                self._sorter.add(self._found)
                self._found = []

    def _choose(self) -> None:
        self._found.sort(key=key_of)
        self._found.sort(key=self._field, reverse=self._descending)
        del self._found[self._limit :]
        if len(self._found) == self._limit:
            self._last = self._field(self._found[-1]), key_of(self._found[-1])
        self._bytes, self._added_bytes = sum(map(len, self._found)), 0

    def _new_sorter(self) -> Sorter[bytes]:
        field = self._field
        if self._descending:
            return Sorter(lambda kv: (_Reversed(field(kv)), key_of(kv)), False, self._limit, size=len)
        return Sorter(lambda kv: (field(kv), key_of(kv)), False, self._limit, size=len)

    def discard(self) -> Iterator[None]:
        """Discard long key-values that exceed the limit, in steps. Call it after each ``add``."""
        if not self._sorter or self._added_bytes < max(self._bytes, _LONG_BYTES_ADDED):
            return
        smaller = self._new_sorter()
        self._bytes = self._added_bytes = 0
        left = self._limit
        for part in self._sorter.parts():
            del part[left:]
            left -= len(part)
            self._bytes += sum(map(len, part))
            smaller.add(part)
            if not left:
                break
            yield
        self._sorter = smaller

    def parts(self) -> Iterator[list[bytes]]:
        """Yield the result, as one part unless it is long."""
        if self._sorter:
            yield from self._sorter.parts()
            return
        self._choose()
        yield self._found
