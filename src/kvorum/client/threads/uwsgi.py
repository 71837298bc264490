"""What the client's thread needs inside uWSGI, which embeds Python and forks its workers from C.

By default, uWSGI runs none of Python's fork handlers. If another thread holds the GIL or waits for it during
the fork, the worker deadlocks. So a process that has yet to fork pauses its event loops from the fork
handlers of the C library. That is not always enough: the interpreter keeps a table of waiting threads,
which only its own handler clears, and a worker that uses an inherited entry can crash.

Greenlets run between requests only with ``--gevent``. Calls and the locks within a request also work without
it, so the client warns instead of refusing.
"""

import atexit
import logging
import os
import sys
import threading
import time
from collections.abc import Callable
from functools import cache
from typing import Any, Final, final
lazy import ctypes

from kvorum.client import limits
from kvorum.client.threads import forks

_LOGGER: Final = logging.getLogger("kvorum.client.uwsgi")
_HOOK_OPTION: Final = "py-call-uwsgi-fork-hooks"
"""With it, a worker runs Python's fork handlers."""
_APPLICATION_OPTIONS: Final = ("module", "wsgi", "wsgi-file", "file", "eval", "paste", "ini-paste", "pecan")
_SETTLE_SECONDS: Final = 0.001


def suspends_threads(*, green: bool) -> bool:
    """Return whether this is a process of uWSGI in which the client's thread stops between requests."""
    return green and (server := _server()) is not None and "gevent" not in server.opt


def prepare(pause: Callable[[], None], resume: Callable[[], None], *, green: bool) -> None:
    """Prepare uWSGI for a client's thread, with the functions that pause and resume all event loops."""
    if (server := _server()) is None:
        return
    if suspends_threads(green=green):
        _warn(
            "uWSGI stops the client's thread between requests, so leases and locks expire there, and watches "
            "receive nothing; start uWSGI with --gevent"
        )
    if green or not _will_fork(server):
        return
    if not _guard_forks(pause, resume):
        _warn("uWSGI's workers can deadlock if the client is used before the fork; start it with --lazy-apps")
    elif _HOOK_OPTION not in server.opt:
        _warn(
            "uWSGI's workers can crash if the client is used before the fork; "
            "start it with --py-call-uwsgi-fork-hooks or --lazy-apps"
        )


def check_renewals(*, green: bool) -> None:
    """Warn about a lease in a master process that will run no greenlets."""
    server = _server()
    if green and server is not None and _will_fork(server) and server.masterpid():
        _warn("uWSGI's master renews no lease after the import; to keep one, start uWSGI with --lazy-apps")


def _server() -> Any:
    """Return the module that uWSGI provides to its applications, or None."""
    module = sys.modules.get("uwsgi")
    return module if isinstance(getattr(module, "has_threads", None), int) else None


def _will_fork(server: Any) -> bool:
    return not server.worker_id() and not server.mule_id()


@cache
def _warn(text: str) -> None:
    _LOGGER.warning(text)


@cache
def _guard_forks(pause: Callable[[], None], resume: Callable[[], None]) -> bool:
    """Install the fork handlers once, and return whether that is possible."""
    options = _server().opt
    mounts = options.get("mount")
    has_several = isinstance(mounts, list) or (mounts and any(one in options for one in _APPLICATION_OPTIONS))
    if has_several and "single-interpreter" not in options:
        return False  # a callback of ctypes deadlocks in a thread that runs a subinterpreter
    try:
        forks.keep(_ForkHandlers(pause, resume))
    except ImportError, AttributeError, OSError:
        return False
    return True


@final
class _ForkHandlers:
    """The handlers of ``pthread_atfork``. None runs in the child, which ``forks.generation`` notices."""

    def __init__(self, pause: Callable[[], None], resume: Callable[[], None]) -> None:
        self._pause: Final = pause
        self._process: Final = os.getpid()
        self._library: Final = ctypes.CDLL(None)
        self._handlers: Final = [ctypes.CFUNCTYPE(None)(one) for one in (self._before_fork, resume)]
        self._owner: Final = ctypes.c_void_p(id(self))
        if hasattr(self._library, "__register_atfork"):  # glibc exports it only under this name
            self._library["__register_atfork"](*self._handlers, None, self._owner)
            atexit.register(self._after_fork)
            forks.register(self)
        else:
            self._library.pthread_atfork(*self._handlers, None)

    def _before_fork(self) -> None:
        """Pause the loops, and wait for the threads that they have woken, such as those of callbacks."""
        if self._process == os.getpid():
            self._pause()
            until = time.monotonic() + limits.FORK_SECONDS / 2
            time.sleep(_SETTLE_SECONDS)
            while any(map(_is_other_running, threading.enumerate())) and time.monotonic() < until:
                time.sleep(_SETTLE_SECONDS)

    def _after_fork(self) -> None:
        """Remove the handlers. A worker does not need them, and they must not outlive the interpreter."""
        self._library["__cxa_finalize"](self._owner)


def _is_other_running(thread: threading.Thread) -> bool:
    """Return whether Linux shows another thread as runnable. The read releases the GIL for that thread."""
    try:
        with open(f"/proc/self/task/{thread.native_id}/stat", "rb") as status:
            return thread.ident != threading.get_ident() and b") R " in status.read()
    except OSError:
        return False
