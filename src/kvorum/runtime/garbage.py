"""Keeps garbage collections short, because they block the event loop.

A full collection scans all objects, which takes 0.2 s with 20,000 open watches. So after a collection that
took long, the objects that are left are excluded from later ones. They are still freed when nothing refers to
them. Only objects that refer to each other in a cycle stay in memory. When the number of memory blocks in use
has doubled, one collection scans all objects again. (Counting the excluded objects would take as long as a
collection.) A very large transaction may use more memory than that for a while (``base/freezer.py``).

What lives long must leave no cycles (``tests/net/grpc/test_closed_connections.py``).
"""

import gc
import sys
import time
from typing import Any, Final

from kvorum.base.freezer import freezers

COLLECTION_THRESHOLDS: Final = (700, 10, 3)
"""Python's defaults, except that a full collection comes after 3 smaller ones, not 10. Then it has 30,000 new
objects to scan, which takes some 20 ms."""
LONG_COLLECTION_SECONDS: Final = 0.010
"""After a full collection that took longer, the objects that are left are not scanned again."""
MIN_BLOCKS_TO_SCAN_AGAIN: Final = 1_000_000
"""Number of memory blocks in use at which excluded objects are scanned again. They use some 100 MB."""

_GROWTH: Final = 2
"""Growth of the memory blocks at which excluded objects are scanned again."""
_GROWTH_DURING_LARGE_WORK: Final = 16
"""The same during a very large transaction. A deletion's events take four times the blocks of its keys."""

_began = 0.0
_scans_all = True
"""Whether the next full collection scans all objects."""
_left = 0
"""The number of memory blocks in use after the last such collection."""


def keep_collections_short() -> None:
    """Limit the duration of all later collections of this process."""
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
    growth = _GROWTH_DURING_LARGE_WORK if freezers else _GROWTH
    if _scans_all:
        _scans_all, _left = False, blocks
    elif blocks > growth * max(_left, MIN_BLOCKS_TO_SCAN_AGAIN // 2):
        gc.unfreeze()
        _scans_all = True
