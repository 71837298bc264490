"""The end of a process that serves clients."""

import os
import signal
from typing import NoReturn


def end_process(code: int, received: signal.Signals | None) -> NoReturn:
    """End the process by the signal that it received, as etcd does, or with an exit code.

    Call this before the event loop is closed: that would wait for name servers that do not answer.
    """
    if received is not None:
        signal.signal(received, signal.SIG_DFL)
        os.kill(os.getpid(), received)  # the kernel ignores this for process 1, a container's
    os._exit(code)
