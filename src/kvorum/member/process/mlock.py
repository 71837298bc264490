"""Keeps the process's memory in RAM (``--memory-mlock``), so that no read waits for a page from the disk."""

import ctypes
import os
from typing import Final

_CURRENT: Final = 1
_FUTURE: Final = 2
_ON_FAULT: Final = 4
"""Lock pages when they are used first. The database reserves far more address space than it has data."""


def lock_memory() -> None:
    """Lock all pages of the process, including those of the database, as soon as they are used.

    Raises:
        OSError: the system does not allow it.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "mlockall"):
        raise OSError("--memory-mlock is not supported on this system")
    if libc.mlockall(_CURRENT | _FUTURE | _ON_FAULT):
        reason = os.strerror(ctypes.get_errno())
        raise OSError(f"--memory-mlock: {reason}. Raise the limit of locked memory (ulimit -l unlimited)")
