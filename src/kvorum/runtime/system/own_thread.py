"""Blocking work in a thread of its own, for code that runs in other people's programs.

Python's thread pools refuse all work once the main thread has returned, although the program's other threads
may run for days. The threads of a pool may also all be busy.
"""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def in_own_thread(function: Callable[[], T], name: str, *, daemon: bool = False) -> asyncio.Future[T]:
    """Run a function in a new thread with this name. The program waits for it, unless it is a daemon.

    The function runs to its end, even if the returned future is cancelled.

    Raises:
        RuntimeError: The system cannot start another thread.
    """
    outcome: Future[T] = Future()
    outcome.set_running_or_notify_cancel()
    awaited = asyncio.wrap_future(outcome, loop=asyncio.get_running_loop())

    def run() -> None:
        try:
            outcome.set_result(function())
        except BaseException as error:
            outcome.set_exception(error)

    threading.Thread(target=run, name=name, daemon=daemon).start()
    return awaited
