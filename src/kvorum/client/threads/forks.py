"""What a child process does with the clients that it inherits through ``fork``.

The child has copies of the parent's sockets and event loops, but none of its other threads. It must not use
these copies, and must not close them in the usual way either: that would end the parent's TLS sessions, and
remove sockets from the epoll set that both processes share. So each object with such state registers here.
In the child, its ``_after_fork`` passes that state to ``keep`` and starts again with none.

``_after_fork`` must not start a thread, wait, or use the network. It also runs in children that only execute
another program, such as those of ``subprocess`` with ``preexec_fn``.
"""

import _socket
import os
import threading
import weakref
from contextlib import closing, suppress
from functools import partial
from typing import Final, Protocol, final


class Inheritable(Protocol):
    """An object with state that only its own process may use."""

    def _after_fork(self) -> None: ...


_registered: Final[dict[int, weakref.ref[Inheritable]]] = {}
"""A WeakValueDictionary would run Python code when an object is freed, which can swallow an interruption."""
_kept: Final[list[object]] = []
_locks: Final[dict[int, threading.RLock]] = {}
"""One lock for each process ID, because a thread of the parent may have held its lock during the fork."""
_started = _process = os.getpid()
"""The last processes in which ``_start_child`` has started and ended. A finalizer can interrupt it."""
_generation = 0


def generation() -> int:
    """Return the number of forks that have led to this process. State of another generation is inherited.

    This also notices a fork for which Python has run no handlers, as in uWSGI.
    """
    if _process != os.getpid():
        with _locks.setdefault(os.getpid(), threading.RLock()):
            if _started != os.getpid():
                _start_child()
    return _generation


def register(inheritable: Inheritable) -> None:
    """Call the object's ``_after_fork`` in each child process, for as long as the object exists."""
    generation()
    _registered[id(inheritable)] = weakref.ref(inheritable, partial(_registered.pop, id(inheritable)))


def keep(*inherited: object) -> None:
    """Protect objects of the parent from the garbage collector, whose finalizers would clean up for them."""
    _kept.extend(inherited)


def parents(what: str) -> RuntimeError:
    """Return the error for a child process that uses something which only its parent has."""
    return RuntimeError(f"{what} belongs to the parent process; a child does not inherit it through fork")


def _start_child() -> None:
    global _started, _generation, _process
    _started = os.getpid()
    _generation += 1
    for reference in _registered.copy().values():
        if (inheritable := reference()) is not None:
            inheritable._after_fork()
    _process = _started


@final
class OwnSocket:
    """Closes a socket in child processes, so that its connection ends with the process that opened it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor: Final = descriptor
        self._file = None
        if hasattr(os, "fork"):
            with suppress(OSError):  # the event loop has closed it already
                self._file = os.fstat(descriptor)
                register(self)

    def _after_fork(self) -> None:
        """Replace the socket with an unconnected one. The parent's transport still has the number.

        If the number were free, that transport could close another file, or write to it.
        """
        with suppress(OSError):
            # The event loop may have closed the socket, and the number may belong to another file by now.
            if self._file is not None and os.path.samestat(self._file, os.fstat(self._descriptor)):
                with closing(_socket.socket()) as unconnected:  # that of gevent would use its event loop
                    os.dup2(unconnected.fileno(), self._descriptor, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=generation)
