"""An unnamed file in memory, for what must not reach a disk, or has none to go to."""

import errno
import os
import sys
from typing import Final
lazy import ctypes

_CLOSE_ON_EXEC: Final = 1


def memory_file(name: str) -> int:
    """Return the descriptor of a new file. Raises OSError, also on other systems than Linux.

    A Python that was built for an old glibc, as that of a server is, lacks ``os.memfd_create``.
    """
    if sys.platform == "linux":
        descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _CLOSE_ON_EXEC)
        if descriptor >= 0:
            return descriptor
        number = ctypes.get_errno()
    else:
        number = errno.ENOSYS
    raise OSError(number, os.strerror(number))
