"""Finalizers, events and error handling that neither drop the exception of a signal handler nor hang."""

import asyncio
import signal
import sys
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from traceback import walk_tb
from typing import Final, final


def installed_handlers() -> set[object]:
    """Return the code of the present signal handlers."""
    return {_code_of(signal.getsignal(number)) for number in signal.valid_signals()}


def is_from_handler(error: BaseException, earlier: Iterable[object] = ()) -> bool:
    """Return whether a signal handler has raised an exception, or one that it wraps.

    Such an exception is meant for the whole task. Only present handlers count, and those in ``earlier``,
    because a function that sets a time limit of its own has usually removed that handler again.
    """
    handlers, errors = installed_handlers().union(earlier), [error]
    for each in errors:
        if any(frame.f_code in handlers for frame, _ in walk_tb(each.__traceback__)):
            return True
        parts = each.exceptions if isinstance(each, BaseExceptionGroup) else ()
        wrapped = (each.__cause__, each.__context__, *parts)
        errors += [one for one in wrapped if one is not None and one not in errors]
    return False


def _code_of(handler: object) -> object:
    while isinstance(handler, partial):
        handler = handler.func
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)


def acquire(lock: threading.RLock) -> None:
    """Acquire a lock, such that no handler runs until a ``try`` that follows this call has begun.

    Python can run a handler after a direct call of ``acquire``, but not after unpacking an iterator, or after
    a Python function.
    """
    (_,) = map(lock.acquire, (True,))


def discard_task(task: asyncio.Task[None] | None) -> None:
    """Cancel a task, and let the loop's thread free it once the caller has dropped its reference.

    A task keeps its CancelledError until that is retrieved, and the frames in it refer to the task. Such a
    cycle is collected in the program's thread, where asyncio's weak reference to the task runs Python code.
    """
    if task is not None and task.cancel():
        task.add_done_callback(_retrieve_cancellation)


def _retrieve_cancellation(task: asyncio.Task[None]) -> None:
    with suppress(asyncio.CancelledError):
        task.result()


class _Cancellable:
    __slots__ = ("_function",)

    def __init__(self, function: Callable[[], object]) -> None:
        self._function = function

    def cancel(self) -> None:
        """Run no code at all when this object is freed, not even a ``__del__`` that returns at once."""
        self.__class__ = _Cancellable
        self._function = object


@final
class Finalizer(_Cancellable):
    """Calls a function when it is freed together with its owner, unless it was cancelled."""

    __slots__ = ()

    def __del__(self) -> None:
        if hasattr(self, "_function") and not sys.is_finalizing():  # ``__init__`` may have been interrupted
            self._function()


@final
class Latch:
    """An event that is set once. An interrupted ``threading.Event`` can keep its lock, and block ``set``."""

    def __init__(self) -> None:
        self._is_set = False
        self._closed: Final = threading.Lock()
        self._closed.acquire()

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        with suppress(RuntimeError):  # it is open already
            self._closed.release()

    def wait(self, seconds: float) -> bool:
        """Wait, and return ``is_set``. If another waiter is interrupted, this may take the whole time."""
        if not self._is_set and self._closed.acquire(timeout=max(seconds, 0)):
            self.set()
        return self._is_set
