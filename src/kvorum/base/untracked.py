"""Lists of keys that the garbage collector does not scan. A million keys would take it 50 ms."""

import ctypes
from typing import Final

_untrack: Final = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def untracked(items: list[bytes]) -> list[bytes]:
    """Exclude a list from all later collections, and return it. It may still be changed.

    A list of bytes cannot be part of a cycle. CPython excludes tuples of bytes for the same reason.
    """
    _untrack(items)
    return items
