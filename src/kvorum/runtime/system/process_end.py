"""The end of a process that serves clients."""

import os
import signal
from typing import NoReturn


def end_at_sigterm() -> None:
    """Let SIGTERM end the process at once, also one that the image's entry point has held back."""
    end_at(signal.SIGTERM)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def end_at(number: signal.Signals) -> None:
    """Let a signal end the process at once. Process 1 needs a handler, or the kernel drops the signal."""
    signal.signal(number, (lambda *_: os._exit(128 + number)) if os.getpid() == 1 else signal.SIG_DFL)


def end_process(code: int, received: signal.Signals | None) -> NoReturn:
    """End the process by the signal that it received, as etcd does, or with an exit code.

    Call this before the event loop is closed: that would wait for name servers that do not answer.
    """
    if received is not None:
        signal.signal(received, signal.SIG_DFL)
        os.kill(os.getpid(), received)  # the kernel ignores this for process 1, a container's
    os._exit(code)
