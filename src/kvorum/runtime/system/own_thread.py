"""Blocking work in a thread of its own, for calls that may hang or outlive the main thread.

Other blocking work goes to Python's thread pools: ``asyncio.to_thread``, or a ``ThreadPoolExecutor(1)`` where
the order matters. But a pool's threads may all be busy, and the program waits for them at its end. A pool
also refuses all work once the main thread has returned, although other threads may run for days.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Final

type _Inbox = SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]]]

_IDLE_SECONDS: Final = 7.0
"""How long a daemon thread waits for more work. A member's checks recur sooner, and so start no thread."""

_idle: Final[dict[int, dict[_Inbox, threading.Thread]]] = {}
"""The threads that wait for work. Only the caller that removes an entry, which is atomic, may use it.

They are listed by process ID, because a child has no threads of its parent, and uWSGI runs no fork handlers.
"""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)


def in_own_thread[T](function: Callable[[], T], name: str, *, daemon: bool = False) -> asyncio.Future[T]:
    """Run a function at once, in a thread with this name. The program waits for it, unless it is a daemon.

    The function runs to its end, even if the returned future is cancelled.

    Raises:
        RuntimeError: The system cannot start another thread.
    """
    outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    try:
        inbox, thread = (_idle[os.getpid()] if daemon else {}).popitem()
    except KeyError:
        inbox = SimpleQueue()
        thread = threading.Thread(target=_serve, args=(inbox, daemon), name=name, daemon=daemon)
        inbox.put((function, outcome))
        thread.start()
    else:
        thread.name = name
        inbox.put((function, outcome))
    return outcome


def _serve(inbox: _Inbox, is_reused: bool) -> None:
    if not is_reused:
        _run(*inbox.get(), then=bool)
        return
    idle = _idle.setdefault(os.getpid(), {})
    become_idle = partial(idle.__setitem__, inbox, threading.current_thread())
    while True:
        try:
            _run(*inbox.get(timeout=_IDLE_SECONDS), then=become_idle)
        except Empty:
            if idle.pop(inbox, None) is not None:  # otherwise a caller is about to give it work
                return


def _run[T](function: Callable[[], T], outcome: asyncio.Future[T], then: Callable[[], object]) -> None:
    try:
        report = partial(outcome.set_result, function())
    except BaseException as error:
        report = partial(outcome.set_exception, error)
    then()  # before the report, so that the caller's next function finds this thread
    try:
        outcome.get_loop().call_soon_threadsafe(_unless_cancelled, outcome, report)
    except RuntimeError:
        pass  # the loop is closed
    del report, outcome  # an error's traceback has this frame, so they would form a reference cycle


def _unless_cancelled(outcome: asyncio.Future[Any], report: Callable[[], None]) -> None:
    if not outcome.done():
        report()
