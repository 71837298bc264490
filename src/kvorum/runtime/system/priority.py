"""Background work leaves the CPU to the member's event loop."""

import os
import sys
from contextlib import suppress


def lower_priority(niceness: int, pid: int = 0) -> None:
    """Give a process a priority that is ``niceness`` steps below the caller's, if the system permits that.

    Without ``pid``, this applies to the calling process, and on Linux only to its calling thread.
    """
    if sys.platform != "win32":
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, pid, os.getpriority(os.PRIO_PROCESS, 0) + niceness)
