"""Keeps the key index and the data of very large transactions away from the garbage collector.

Such data is in few lists with very many items. The number of new lists decides when a collection is due, but
a collection visits each item. That blocks the event loop for 50 ms at a million keys. Frozen objects
(``gc.freeze``) are not visited. They are still freed when nothing refers to them.
"""

import ctypes
import gc
from typing import Final, final
from weakref import WeakSet

from kvorum.base.limits import MIN_KEYS_TO_FREEZE

_untrack: Final = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))

freezers: Final[WeakSet["Freezer"]] = WeakSet()
"""The freezers of all large work that has not ended. ``runtime/garbage.py`` expects more memory meanwhile."""


@final
class Freezer:
    """Freezes all objects at intervals during one piece of large work. Drop it when the work ends."""

    def __init__(self) -> None:
        self._keys_left = 0
        freezers.add(self)

    def step(self, keys: int, total: int) -> None:
        """Count a step that has handled some keys. ``total`` is the number of keys that the work holds."""
        if total < MIN_KEYS_TO_FREEZE:
            return
        self._keys_left -= keys
        if self._keys_left < 0:
            self._keys_left = MIN_KEYS_TO_FREEZE // 2
            gc.collect(1)
            gc.freeze()


def untracked(items: list[bytes]) -> list[bytes]:
    """Exclude a list from all later collections, and return it. It may still be changed.

    A list of bytes cannot be part of a cycle. CPython excludes tuples of bytes for the same reason.
    """
    _untrack(items)
    return items
