"""A server treats the signals that it has no handler for as a program in Go does (``os/signal``)."""

import faulthandler
import os
import signal
import sys
from typing import Final

from kvorum.runtime.system.process_end import end_at, end_at_sigterm

_IGNORED: Final = ("SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGXCPU", "SIGIO", "SIGPWR")
"""They end a process by default, but have no meaning for a server. Tools that rotate logs send SIGUSR1."""
_DUMPING: Final = ("SIGQUIT", "SIGTRAP", "SIGSYS", "SIGSTKFLT")
"""Operators send SIGQUIT to a process that hangs, to see where."""
_STATUS_AFTER_DUMP: Final = 2
_STDERR: Final = 2


def handle_signals_like_go() -> None:
    """Ignore the meaningless signals, and exit with the stacks of all threads at SIGQUIT and its kind."""
    if sys.platform == "win32":
        return
    end_at_sigterm()
    ignored = _numbers(_IGNORED)
    if sys.platform == "linux":
        ignored += range(signal.SIGRTMIN + 1, signal.SIGRTMAX + 1)
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        end_at(signal.SIGINT)  # no traceback, until the server sets its handler
    for number in _numbers(_DUMPING):
        signal.signal(number, _exit)
        faulthandler.register(number, _STDERR, chain=True)  # prints even while Python cannot run a handler
    signal.signal(signal.SIGABRT, _exit)  # a member's ``faulthandler.enable`` prints first


def _numbers(names: tuple[str, ...]) -> list[int]:
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


def _exit(*_: object) -> None:
    os._exit(_STATUS_AFTER_DUMP)
