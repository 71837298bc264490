"""A sorted set of keys that counts and lists the keys of a range quickly.

The keys are in sorted lists (blocks) of several hundred. ``_lasts`` holds the last key of each block, so two
binary searches find a key. The rank of a key is the number of smaller keys. ``_groups`` holds the number of
keys in each group of 64 blocks. So a rank is the sum of the earlier groups, the earlier blocks of the key's
group, and the key's index in its block. A million keys have only 35 groups.

Measured at a million random keys, in µs, with ``sortedcontainers.SortedList`` in brackets: add 1.8 (1.9),
remove 1.9 (2.2), add followed by a rank 4.7 (17, because each change invalidates its position index).
``BTrees`` has no ranks.

Invariants (``check_invariants``): no block is empty; keys ascend strictly within and across blocks;
``_lasts`` and ``_groups`` agree with the blocks.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Iterator
from itertools import accumulate, islice
from struct import unpack
from typing import Final, final

from kvorum.base.large_dict import LargeDict
from kvorum.base.steps import interruptible
from kvorum.base.untracked import untracked

LOAD: Final = 512
"""A block is split at twice this many keys. A sparse block and its neighbour are merged below this many."""
_SPARSE: Final = LOAD // 4
_SHIFT: Final = 6
_RUN: Final = 4096
"""Number of keys sorted in one step, which takes 2 ms."""
_MOST_NEW: Final = 1000
"""Keys in ``Covered.new``. With more, all keys are checked again."""
_SAMPLES: Final = 16
"""Number of keys sampled per run, to make the runs roughly equal."""


@final
class Covered:
    """Notes which permissions cover all keys of a set, except perhaps the ``new`` ones."""

    __slots__ = ("by", "new")

    def __init__(self) -> None:
        self.by: Final[dict[object, int]] = {}
        """The permissions, each with the number of keys that a check of the whole set looks up."""
        self.new: Final[list[bytes]] = []
        """Keys that were added later. Some may have been removed again."""


@final
class KeySet:
    """An ordered set of byte strings. ``end`` None means no upper bound."""

    __slots__ = ("_blocks", "_groups", "_lasts", "_size", "covered")

    def __init__(self) -> None:
        self.covered: Covered | None = None
        """Set if the keys of a lease were compared with very many permissions."""
        self._blocks: list[list[bytes]] = []
        self._lasts: list[bytes] = []
        self._groups: list[int] = []
        self._size = 0

    @classmethod
    def of(cls, keys: Collection[bytes]) -> KeySet:
        """Create a set from distinct keys in any order.

        The keys are sorted in steps of some milliseconds, because another thread may need the interpreter
        lock. At a million keys one call of ``sorted`` holds the lock for 0.6 s, and merely copying or
        dropping a list of them for 10 ms.
        """
        made = cls()
        if len(keys) < LOAD:
            for key in keys:
                made.add(key)
            return made
        rest = iter(keys)
        samples = []
        for key in rest:
            samples.append(key)
            next(islice(rest, _RUN // _SAMPLES - 1, None), None)
        samples.sort()
        bounds = samples[_SAMPLES // 2 :: _SAMPLES]
        runs: list[list[bytes]] = [[] for _ in range(len(bounds) + 1)]
        for key in interruptible(keys):
            runs[bisect_left(bounds, key)].append(key)
        runs.reverse()
        for _ in interruptible(range(len(runs))):
            run = runs.pop()
            run.sort()
            made._blocks += [untracked(run[at : at + LOAD]) for at in range(0, len(run), LOAD)]
        made._lasts = [block[-1] for block in made._blocks]
        made._size = len(keys)
        made._recount(0)
        return made

    def __len__(self) -> int:
        return self._size

    def __bool__(self) -> bool:
        return self._size > 0

    def __contains__(self, key: bytes) -> bool:
        at = bisect_left(self._lasts, key)
        if at == len(self._lasts):
            return False
        block = self._blocks[at]
        return block[bisect_left(block, key)] == key

    def __iter__(self) -> Iterator[bytes]:
        for block in self._blocks:
            yield from block

    def _recount(self, at: int) -> None:
        """Recalculate the group counts from block ``at`` on, because the blocks after it have moved."""
        first = at >> _SHIFT
        width = 1 << _SHIFT
        blocks = self._blocks
        self._groups[first:] = [
            sum(map(len, blocks[start : start + width]))
            for start in range(first << _SHIFT, len(blocks), width)
        ]

    def add(self, key: bytes) -> None:
        """Add a key that is not in the set."""
        if self.covered is not None:
            self.covered.new.append(key)
            if len(self.covered.new) > _MOST_NEW:
                self.covered = None
        lasts = self._lasts
        at = bisect_left(lasts, key)
        self._size += 1
        if at < len(lasts):
            block = self._blocks[at]
            insort(block, key)
            self._groups[at >> _SHIFT] += 1
            if len(block) >= 2 * LOAD:
                self._split(at, LOAD)
            return
        if not lasts:
            self._blocks.append(untracked([key]))
            lasts.append(key)
            self._groups.append(1)
            return
        at -= 1
        block = self._blocks[at]
        block.append(key)
        lasts[at] = key
        self._groups[at >> _SHIFT] += 1
        if len(block) >= 2 * LOAD:
            # Keys added in ascending order fill their blocks and never return to them.
            self._split(at, 2 * LOAD - 1)

    def add_sorted(self, keys: list[bytes]) -> None:
        """Add ascending keys that are not in the set.

        Many keys that all belong between the same two neighbours are inserted together.
        """
        if len(keys) < _SPARSE or self.count(keys[0], keys[-1]):
            for key in keys:
                self.add(key)
            return
        self.covered = None
        at = bisect_left(self._lasts, keys[0])
        block = self._blocks[at] if at < len(self._blocks) else []
        place = bisect_left(block, keys[0])
        block[place:place] = keys
        blocks = [untracked(block[start : start + LOAD]) for start in range(0, len(block), LOAD)]
        self._blocks[at : at + 1] = blocks
        self._lasts[at : at + 1] = [block[-1] for block in blocks]
        self._size += len(keys)
        self._recount(at)

    def _split(self, at: int, keep: int) -> None:
        block = self._blocks[at]
        self._blocks.insert(at + 1, untracked(block[keep:]))
        self._blocks[at] = untracked(block[:keep])
        self._lasts.insert(at, block[keep - 1])
        self._recount(at)

    def remove(self, key: bytes) -> None:
        """Remove a key that is in the set."""
        self.remove_page([key])

    def remove_page(self, keys: list[bytes]) -> None:
        """Remove keys that follow each other in the set, such as a result of ``page``."""
        done = 0
        while done < len(keys):
            at = bisect_left(self._lasts, keys[done])
            block = self._blocks[at]
            place = bisect_left(block, keys[done])
            count = min(len(keys) - done, len(block) - place)
            done += count
            assert block[place + count - 1] == keys[done - 1]
            del block[place : place + count]
            self._size -= count
            self._groups[at >> _SHIFT] -= count
            if len(block) < _SPARSE:
                self._merge_sparse(at)
            else:
                self._lasts[at] = block[-1]

    def _merge_sparse(self, at: int) -> None:
        """Remove an empty block, or merge a sparse one with a neighbour if both fit into one block."""
        blocks = self._blocks
        block = blocks[at]
        if not block:
            del blocks[at], self._lasts[at]
            self._recount(at)
            return
        self._lasts[at] = block[-1]
        for left in (at - 1, at):
            if left >= 0 and left + 1 < len(blocks) and len(blocks[left]) + len(blocks[left + 1]) < LOAD:
                blocks[left] += blocks[left + 1]
                del blocks[left + 1], self._lasts[left]
                self._recount(left)
                return

    def rank(self, key: bytes) -> int:
        """Return how many keys are smaller."""
        at = bisect_left(self._lasts, key)
        if at == len(self._lasts):
            return self._size
        group = at >> _SHIFT
        before = sum(self._groups[:group]) + sum(map(len, self._blocks[group << _SHIFT : at]))
        return before + bisect_left(self._blocks[at], key)

    def count(self, start: bytes, end: bytes | None) -> int:
        """Return how many keys are in [start, end)."""
        if end is None:
            return self._size - self.rank(start)
        if end <= start:
            return 0
        return self.rank(end) - self.rank(start)

    def page(self, start: bytes, end: bytes | None, limit: int = 0) -> list[bytes]:
        """Return the first ``limit`` keys (0: all) of [start, end), in order."""
        if end is not None and end <= start:
            return []
        lasts = self._lasts
        at = bisect_left(lasts, start)
        if at == len(lasts):
            return []
        blocks = self._blocks
        last = len(lasts) if end is None else bisect_left(lasts, end)
        block = blocks[at]
        place = bisect_left(block, start)
        if at == last and end is not None:
            keys = block[place : bisect_left(block, end, place)]
            return keys[:limit] if limit else keys
        keys = block[place:]
        at += 1
        while at < last and not 0 < limit <= len(keys):
            keys += blocks[at]
            at += 1
        if at == last and last < len(lasts) and end is not None:
            keys += blocks[at][: bisect_left(blocks[at], end)]
        if 0 < limit < len(keys):
            del keys[limit:]
        return keys

    def first(self, start: bytes) -> bytes | None:
        """Return the first key from ``start`` on, or None."""
        at = bisect_left(self._lasts, start)
        if at == len(self._lasts):
            return None
        block = self._blocks[at]
        return block[bisect_left(block, start)]

    def last(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Return the last ``limit`` keys of [start, end), in descending order."""
        blocks = self._blocks
        at = len(blocks) if end is None else bisect_left(self._lasts, end)
        keys = [] if end is None or at == len(blocks) else blocks[at][: bisect_left(blocks[at], end)]
        while at and len(keys) < limit and not (keys and keys[0] < start):
            at -= 1
            keys = blocks[at] + keys
        first = max(bisect_left(keys, start), len(keys) - limit)
        return keys[: first - len(keys) - 1 : -1] if first < len(keys) else []

    def iterate(self, start: bytes, end: bytes | None) -> Iterator[bytes]:
        """Yield the keys of [start, end) in order; the set must not change during the iteration."""
        at = bisect_left(self._lasts, start)
        if at == len(self._lasts):
            return
        place = bisect_left(self._blocks[at], start)
        for block in islice(self._blocks, at, None):
            if end is not None and block[-1] >= end:
                yield from block[place : bisect_left(block, end)]
                return
            yield from islice(block, place, None)
            place = 0

    def clear_gradually(self) -> None:
        """Remove all keys, block by block, so that no step takes long."""
        self._size = 0
        self._groups, self._lasts = [], []
        while self._blocks:
            self._blocks.pop()

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; O(n)."""
        assert all(self._blocks), "an empty block"
        assert self._lasts == [block[-1] for block in self._blocks], "lasts differ from the blocks"
        keys = list(self)
        assert all(a < b for a, b in zip(keys, islice(keys, 1, None), strict=False)), "keys out of order"
        assert self._size == len(keys), "size differs from the blocks"
        width = 1 << _SHIFT
        counts = [sum(map(len, self._blocks[at : at + width])) for at in range(0, len(self._blocks), width)]
        assert self._groups == counts, "groups differ from the blocks"


def count_fitting(keys: list[bytes], size: int) -> int:
    """Return how many of the first keys fit into ``size`` bytes, but at least 1."""
    return max(1, bisect_right([*accumulate(map(len, keys))], size))


def name_of(number: int) -> bytes:
    """Return a number as eight bytes, big-endian.

    Dictionaries should use it for numbers that clients choose. The hash of a number is no secret, so a client
    can choose thousands that collide, and then each search takes long. The hashes of bytes are random.
    """
    return number.to_bytes(8, "big", signed=True)


def number_of(name: bytes) -> int:
    return int.from_bytes(name, "big", signed=True)


def numbers_of(names: list[bytes]) -> list[int]:
    return list(unpack(f">{len(names)}q", b"".join(names)))


def group_keys(numbers: LargeDict[int]) -> dict[bytes, KeySet]:
    """Return the keys of each number, by its name."""
    found: dict[bytes, list[bytes]] = {}
    for key, number in interruptible(numbers.items()):
        found.setdefault(name_of(number), []).append(key)
    return {name: KeySet.of(keys) for name, keys in found.items()}
