"""Sorts very many key-values in short steps, so that no step blocks the caller for long.

The key-values are added in runs, and each run is sorted by itself. Then samples are taken from all runs, at
regular distances. Some of the samples become *cuts*, the borders between parts. Each part merges the
key-values that lie between two cuts, from every run. The parts are returned in order. Every part is small,
because no run has many key-values between two neighbouring samples. Items that compare equal keep the order
in which they were added.

The fields must be short. ``state/apply/value_order.py`` sorts long values by slices of them.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Final, final

from kvorum.runtime import garbage
from kvorum.storage.mvcc.keyvalue import key_of

RUN_SIZE: Final = 4096
"""The number of key-values sorted at once, which takes 2 ms."""
_SAMPLES: Final = 4 * RUN_SIZE
"""The number of samples that determine the parts; sorting their fields takes 4 ms."""
_RUNS_FREED_AT_ONCE: Final = 16
MOST_TOP_ITEMS: Final = 1024
_FIELD: Final = itemgetter(0)


@final
class Sorter[Item]:
    """Sorts key-values, or other items, by one of their fields. It returns ``limit`` items, all if 0."""

    __slots__ = ("_descending", "_field", "_limit", "_run", "_runs")

    def __init__(self, field: Callable[[Item], Any], descending: bool, limit: int) -> None:
        self._field: Final = field
        self._descending: Final = descending
        self._limit: Final = limit
        self._run: list[Item] = []
        self._runs: Final[list[tuple[Item, ...]]] = []
        """Tuples, because the garbage collector scans a tuple of such items only once."""

    def add(self, kvs: list[Item]) -> None:
        """Add key-values, at most ``RUN_SIZE``."""
        self._run += kvs
        if len(self._run) >= RUN_SIZE:
            self._end_run()
            # The garbage collector stops tracking a tuple of bytes when it first scans it. If it scanned all
            # runs at once, that would take 100 ms for a million items.
            garbage.collect_young()

    def _end_run(self) -> None:
        run, self._run = self._run, []
        run.sort(key=self._field, reverse=self._descending)
        if self._limit:
            del run[self._limit :]
        if self._descending:
            # All runs are stored in ascending order. Equal items get their original order back on output.
            run.reverse()
        self._runs.append(tuple(run))

    def parts(self) -> Iterator[list[Item]]:
        """Yield all items in order, in parts, which may be empty."""
        if not self._runs:
            run, self._run = self._run, []
            run.sort(key=self._field, reverse=self._descending)
            yield run[: self._limit or None]
            return
        if self._run:
            self._end_run()
        runs = self._runs
        if len(runs) == 1:
            yield [*runs[0][:: -1 if self._descending else 1]]
        else:
            yield from self._merge()
            yield from self.free()

    def free(self) -> Iterator[list[Item]]:
        """Drop the sorted runs, and yield an empty part after each step. A million items take 30 ms."""
        while self._runs:
            del self._runs[-_RUNS_FREED_AT_ONCE:]
            yield []

    def _merge(self) -> Iterator[list[Item]]:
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
        step = -1 if self._descending else 1
        kvs: list[Item] = []
        for run, begin, end in zip(self._runs, begins, ends, strict=True):
            kvs += run[begin:end][::step]
        kvs.sort(key=self._field, reverse=self._descending)
        return kvs


@final
class TopItems:
    """Keeps the first few of very many key-values, sorted by one of their fields, and no others.

    The key-values may be added in any order. Those that compare equal are returned in the order of their
    keys. ``limit`` is ``MOST_TOP_ITEMS`` at most.
    """

    __slots__ = ("_descending", "_field", "_found", "_last", "_limit")

    def __init__(self, field: Callable[[bytes], Any], descending: bool, limit: int) -> None:
        self._field: Final = field
        self._descending: Final = descending
        self._limit: Final = limit
        self._found: Final[list[tuple[Any, bytes, bytes]]] = []
        """Field, key and key-value, in ascending order."""
        self._last = -1
        """The position in that list of the one that would be returned last."""

    def is_candidate(self, kv: bytes) -> bool:
        """Return False if ``limit`` added key-values come before this one, so that it need not be added."""
        if len(self._found) < self._limit:
            return True
        field, (last_field, last_key, _) = self._field(kv), self._found[self._last]
        if field == last_field:
            return key_of(kv) < last_key
        return bool(field > last_field) == self._descending

    def add(self, kvs: list[bytes]) -> None:
        """Add key-values, at most ``RUN_SIZE``."""
        found = self._found
        for kv in filter(self.is_candidate, kvs):
            if len(found) == self._limit:
                del found[self._last]
            insort(found, (self._field(kv), key_of(kv), kv))
            if self._descending:
                self._last = bisect_right(found, found[0][0], key=_FIELD) - 1

    def result(self) -> list[bytes]:
        equals = [[kv for _, _, kv in group] for _, group in groupby(self._found, _FIELD)]
        return [*chain.from_iterable(reversed(equals) if self._descending else equals)]
