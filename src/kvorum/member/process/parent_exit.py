"""The end of a process and of its files together with another process. Works after SIGKILL, too."""

import os
import shutil
import signal
import threading
import time
from typing import Final

_PARENT_CHECK_SECONDS: Final = 0.2
"""How often to look for the parent. A member ticks more often, so this costs nothing."""
_STOP_SECONDS: Final = 10.0
"""How long a member may take to stop without its parent. Its clients have usually ended as well."""


def end_with(parent: int) -> None:
    """Stop this process with SIGTERM when its parent ends, and with SIGKILL if that takes too long.

    The kernel gives a process another parent then. A thread looks for that, because Linux's own signal
    (PR_SET_PDEATHSIG) comes already when the thread ends that started the process.
    """

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(_PARENT_CHECK_SECONDS)
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(_STOP_SECONDS)
        os.kill(os.getpid(), signal.SIGKILL)

    threading.Thread(target=watch, name="kvorum-parent", daemon=True).start()


def remove_at_end(directory: str) -> None:
    """Remove a directory when this process has ended, and all processes that it forked later.

    Another process waits for that. It reads from a pipe, which closes with the last of them. This must be
    called while the process has only one thread.
    """
    reader, _stays_open = os.pipe()
    if os.fork():
        os.close(reader)
        return
    try:
        os.setsid()  # signals of the terminal are for the member
        nowhere = os.open(os.devnull, os.O_RDWR)
        os.dup2(reader, 0)
        os.dup2(nowhere, 1)
        os.dup2(nowhere, 2)
        os.closerange(3, os.sysconf("SC_OPEN_MAX"))
        os.read(0, 1)
        shutil.rmtree(directory, ignore_errors=True)
    finally:
        os._exit(0)
