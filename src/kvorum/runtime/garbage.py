"""Owns the garbage collector, and keeps its collections short, because they block the event loop.

A full collection scans all objects, which takes 0.2 s with 20,000 open watches. So after a collection that
took long, the objects that are left are excluded from later ones. They are still freed when nothing refers to
them. Only objects that refer to each other in a cycle stay in memory. When the number of memory blocks in use
has doubled, one collection scans all objects again. (Counting the excluded objects would take as long as a
collection.) A very large transaction may use more memory than that for a while (``Freezer``).

Freezing excludes all objects of the process. So a member in another program's event loop freezes nothing.

What lives long must leave no cycles (``tests/net/grpc/test_closed_connections.py``).
"""

import gc
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, final
from weakref import WeakSet

from kvorum.base.limits import MIN_KEYS_TO_FREEZE

COLLECTION_THRESHOLDS: Final = (10_000, 0, 0)
"""The objects of a thousand waiting calls start no collection; with Python's 700, that took 7% of the time.
Every third collection is a full one. It has 30,000 new objects to scan, which takes some 20 ms."""
LONG_COLLECTION_SECONDS: Final = 0.010
"""After a full collection that took longer, the objects that are left are not scanned again."""
MIN_BLOCKS_TO_SCAN_AGAIN: Final = 1_000_000
"""Number of memory blocks in use at which excluded objects are scanned again. They use some 100 MB."""

_OBJECTS_OF_A_SHORT_COMMAND: Final = 50_000
_GROWTH: Final = 2
"""Growth of the memory blocks at which excluded objects are scanned again."""
_GROWTH_DURING_LARGE_WORK: Final = 16
"""The same during a very large transaction. A deletion's events take four times the blocks of its keys."""

_owns_process = False
_began = 0.0
_scans_all = True
"""Whether the next full collection scans all objects."""
_left = 0
"""The number of memory blocks in use after the last such collection."""
_freezers: Final[WeakSet[Freezer]] = WeakSet()


@final
class Freezer:
    """Freezes all objects at intervals during one piece of large work. Drop it when the work ends.

    Such work has few lists with very many items, and a collection would visit each item.
    """

    def __init__(self) -> None:
        self._keys_left = 0
        _freezers.add(self)

    def step(self, keys: int, total: int) -> None:
        """Count a step that has handled some keys. ``total`` is the number of keys that the work holds."""
        if total < MIN_KEYS_TO_FREEZE:
            return
        self._keys_left -= keys
        if self._keys_left < 0:
            self._keys_left = MIN_KEYS_TO_FREEZE // 2
            freeze()


def own_process() -> None:
    """Allow freezing: this process runs no other program."""
    global _owns_process
    _owns_process = True


def collect_seldom() -> None:
    """Let a short command end without any collection. Its imports leave hardly any garbage."""
    gc.set_threshold(_OBJECTS_OF_A_SHORT_COMMAND)


def freeze(generation: int | None = 1) -> None:
    """Collect up to a generation, if one is given, and exclude all other objects from later collections."""
    if _owns_process:
        if generation is not None:
            gc.collect(generation)
        gc.freeze()


def collect_young() -> None:
    gc.collect(0)


def collect_all() -> None:
    """Scan all objects, including the frozen ones."""
    gc.unfreeze()
    gc.collect()


@contextmanager
def paused() -> Iterator[None]:
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def keep_collections_short() -> None:
    own_process()
    gc.set_threshold(*COLLECTION_THRESHOLDS)
    if _watch not in gc.callbacks:
        gc.callbacks.append(_watch)


def _watch(phase: str, info: dict[str, Any]) -> None:
    """Measure a full collection. The interpreter calls this before and after each collection."""
    global _began, _scans_all, _left
    if info["generation"] < 2:
        return
    if phase == "start":
        _began = time.thread_time()
        return
    if time.thread_time() - _began > LONG_COLLECTION_SECONDS:
        gc.freeze()
    blocks = sys.getallocatedblocks()
    growth = _GROWTH_DURING_LARGE_WORK if _freezers else _GROWTH
    if _scans_all:
        _scans_all, _left = False, blocks
    elif blocks > growth * max(_left, MIN_BLOCKS_TO_SCAN_AGAIN // 2):
        gc.unfreeze()
        _scans_all = True
