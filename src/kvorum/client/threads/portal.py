"""A thread with an event loop, in which ``Client`` runs ``AsyncClient``."""

import _thread
import asyncio
import atexit
import os
import socket
import sys
import threading
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import ContextVar
from typing import Any, Final, NoReturn, Self, final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, cleanup_errors
from kvorum.client.interruptions.signals import acquire
from kvorum.client.threads import forks, green, uwsgi
from kvorum.errors import CANCELLED

type Undo[T] = Callable[[T], Coroutine[Any, Any, Any] | None]
"""Takes a result back that an interrupted call could not return. It runs in the loop's thread."""
TAKING_THREAD: Final[ContextVar[threading.Thread | None]] = ContextVar("taking_thread", default=None)
"""The thread for which a task takes a lock."""


@final
class _Outcome[T]:
    """A coroutine in the loop's thread, for the thread that waits for its result.

    Only the loop's thread refers to the task. Freeing a task runs a callback, and Python ignores a
    KeyboardInterrupt that is raised there.
    """

    __slots__ = ("_coroutine", "_done", "_error", "_loop", "_result", "_started", "_task", "_undo", "taker")

    _result: T

    def __init__(self, coroutine: Coroutine[Any, Any, T], undo: Undo[T] | None = None) -> None:
        self._coroutine: Final = coroutine
        self._undo: Final = undo
        self._done: Final = threading.Lock()
        self._done.acquire()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._started = False
        self._task: asyncio.Task[T] | None = None
        self._error: BaseException | None = None
        self.taker: threading.Thread | None = None

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        """Hand the coroutine over to the loop's thread."""
        self._loop = loop
        loop.call_soon_threadsafe(self._start)

    def wait(self) -> T:
        self._done.acquire()
        if self._error is None:
            return self._result
        try:
            raise self._error
        finally:
            del self  # it refers to the exception, and the exception to this frame

    def cancel(self) -> None:
        """Cancel the coroutine, and wait shortly for its end. If it has succeeded already, undo it."""
        if self._loop is None:
            self._coroutine.close()
        if self._loop is None or self._error is not None:
            return
        undone = threading.Lock()
        undone.acquire()
        with suppress(RuntimeError):  # another thread has closed the portal
            self._loop.call_soon_threadsafe(self._cancel, undone.release)
            undone.acquire(timeout=limits.CANCEL_SECONDS)

    def _start(self) -> None:
        assert self._loop is not None
        if not self._started:
            self._started = True
            if self.taker is not None:
                TAKING_THREAD.set(self.taker)
            self._task = self._loop.create_task(self._coroutine)
            self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[T]) -> None:
        self._task = None
        self._error = _closed() if task.cancelled() else task.exception()
        if self._error is None:
            self._result = task.result()
        self._done.release()

    def _cancel(self, undone: Callable[[], None]) -> None:
        if not self._started:  # the interruption came before the coroutine was handed over
            self._coroutine.close()
            undone()
        elif self._task is None:
            self._undo_result(undone)
        else:
            self._task.cancel()
            self._task.add_done_callback(lambda _: self._undo_result(undone))

    def _undo_result(self, undone: Callable[[], None]) -> None:
        rest = self._undo(self._result) if self._undo is not None and self._error is None else None
        if rest is None:
            undone()
            return
        ended = asyncio.gather(rest, return_exceptions=True)  # what cannot be given back expires
        ended.add_done_callback(lambda _: undone())


@final
class Portal:
    """Runs coroutines in its event loop for other threads, which wait for the results.

    The thread begins with the first coroutine, and ends with ``close`` or with the program. A ``brief``
    portal is for programs that make few calls: it starts sooner, and is slower. After a fork, the child's
    first coroutine begins another thread with another event loop.
    """

    def __init__(self, *, brief: bool = False) -> None:
        self._brief: Final = brief
        self._lock = threading.RLock()  # a signal's handler may make calls, too
        """Held while a coroutine is handed over, so that ``close`` forgets none."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._has_system_thread = False
        self._closed = False
        self.close_unused: Callable[[], Coroutine[Any, Any, None] | None] = lambda: None
        """Returns a last coroutine if the thread shall end when nothing refers to this object any more."""
        self._generation = forks.generation()
        forks.register(self)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:  # ``sys`` may be gone
        if not is_finalizing() and self._generation == forks.generation() and self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed already
                self._loop.call_soon_threadsafe(_end_unused, self._loop, weakref.ref(self), self.close_unused)

    @property
    def busy(self) -> bool:
        """Whether calls wait, or coroutines such as the renewal of leases run."""
        return self._loop is not None and self.call(lambda: len(asyncio.all_tasks()) > 1)

    @property
    def runs_by_itself(self) -> bool:
        """Whether the loop runs between calls, too. A green thread runs only while the others wait."""
        return self._loop is not None and self._has_system_thread and not sys.is_finalizing()

    def run[T](self, coroutine: Coroutine[Any, Any, T], undo: Undo[T] | None = None) -> T:
        """Return the coroutine's result. An interruption cancels it, or calls ``undo`` if it comes too late.

        Raises:
            EtcdError: The portal was closed, or the program ends.
            RuntimeError: This is the portal's own thread.
        """
        return self._result(_Outcome(coroutine, undo), _Outcome.cancel)

    def finish[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Do the same with what gives something back. An interruption only ends the wait for it."""
        outcome = _Outcome(coroutine)
        outcome.taker = threading.current_thread()
        try:
            return self._result(outcome, self._start)
        finally:
            del outcome  # as in ``_result``

    def _result[T](self, outcome: _Outcome[T], interrupt: Callable[[_Outcome[T]], None]) -> T:
        try:
            self._check_process()
            if self._blocks_loop():
                raise RuntimeError("the client's own thread cannot wait for it (in __del__ or a log handler)")
            if isinstance(self._loop, green.GreenLoop):
                green.refuse_other_loop()
            acquire(lock := self._lock)
            try:
                outcome.start(self._running_loop())
            finally:
                lock.release()
            # Between here and the program, no caller may call anything, since a signal could interrupt that.
            return outcome.wait()
        except BaseException:  # also KeyboardInterrupt
            interrupt(outcome)
            raise
        finally:
            del outcome  # it refers to the exception, and the exception to this frame

    def call[T](self, function: Callable[[], T]) -> T:
        """Return the result of a function that must run in the loop's thread."""

        async def run() -> T:
            return function()

        return self.run(run())

    def next[T](self, coroutine: Coroutine[Any, Any, T], undo: Undo[T] | None = None) -> T:
        """Return the result of an ``__anext__``, for a ``__next__``."""
        try:
            return self.run(coroutine, undo)
        except StopAsyncIteration:
            raise StopIteration from None

    def enter(self, context: AbstractAsyncContextManager[Any, Any]) -> None:
        """Enter a context. After an interruption that comes too late to prevent it, leave it again."""
        self.take(context.__aenter__(), lambda: context.__aexit__(KeyboardInterrupt, None, None))

    def leave(
        self,
        context: AbstractAsyncContextManager[Any, Any],
        error: type[BaseException] | None,
        exception: Any = None,
    ) -> None:
        """Leave a context. ``error`` is the type of the exception that has ended its block, or None."""
        with cleanup_errors(error):  # the client may be closed
            self.finish(context.__aexit__(error, exception, None))

    def take[T](
        self, coroutine: Coroutine[Any, Any, T], give_back: Callable[[], Coroutine[Any, Any, Any]]
    ) -> T:
        """Take a lock or the like. After an interruption that comes too late to prevent it, give it back.

        The result False means that the coroutine has taken nothing.
        """
        outcome = _Outcome(coroutine, lambda taken: None if taken is False else give_back())
        outcome.taker = threading.current_thread()
        try:
            return self._result(outcome, _Outcome.cancel)
        finally:
            del outcome  # as in ``_result``

    def iterate[T](self, generator: AsyncIterator[T]) -> Iterator[T]:
        """Yield what a generator yields. Items that come quickly cross the threads together."""

        async def take() -> list[T]:
            items: list[T] = []
            now = asyncio.get_running_loop().time
            until = now() + limits.ITEMS_TOGETHER_SECONDS
            async for item in generator:
                items.append(item)
                if now() >= until:
                    break
            return items

        assert isinstance(generator, AsyncGenerator)
        try:
            while items := self.run(take()):
                yield from items
        finally:
            # This does not wait: the garbage collector may end the iteration in the loop's own thread.
            self._start(_Outcome(_end(generator)))

    def close(self, last: Coroutine[Any, Any, None] | None = None) -> None:
        """Run a last coroutine, and end the thread. Do nothing if this process has not started the thread."""
        loop = None
        if not sys.is_finalizing():
            forks.generation()
            acquire(lock := self._lock)
            try:
                self._closed = True
                if (loop := self._loop) is not None:
                    with suppress(RuntimeError):  # an interrupted call has closed the loop already
                        _Outcome(_finish(loop, last)).start(loop)
                self._loop = None
            finally:
                lock.release()
        if loop is None:
            if last is not None:
                last.close()
        elif self._thread is not None and not self._blocks_loop():  # the garbage collector may close it
            self._thread.join()

    def _blocks_loop(self) -> bool:
        """Return whether the loop could not run while the caller waits."""
        return self._thread is threading.current_thread() or (has_green_threads() and green.has_turn())

    def _start(self, outcome: _Outcome[Any]) -> None:
        """Run a coroutine without waiting for it, unless it runs already or the portal is closed."""
        try:
            self._check_process()
            acquire(lock := self._lock)
            try:
                outcome.start(self._running_loop())
            finally:
                lock.release()
        except EtcdError, RuntimeError:
            outcome.cancel()

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._closed:
            raise _closed()
        return self._loop or self._start_loop()

    def _start_loop(self) -> asyncio.AbstractEventLoop:
        uwsgi.prepare(_pause_loops, _resume_loops, green=has_green_threads())
        loop = _new_loop(brief=self._brief)
        thread = threading.Thread(target=_run, args=(loop,), name="kvorum-client", daemon=True)
        try:
            thread.start()
        except BaseException:  # after an interruption, the thread may run already
            loop.call_soon_threadsafe(loop.stop)
            raise
        if self._closed or self._loop is not None:  # a signal's handler has used the client meanwhile
            loop.call_soon_threadsafe(loop.stop)
            return self._running_loop()
        self._has_system_thread = not has_green_threads()
        self._loop, self._thread = loop, thread
        _started[id(self)] = self
        return loop

    def _check_process(self) -> None:
        """Raise an error where the loop's thread does not run, and another one may hold the lock forever."""
        if sys.is_finalizing():
            raise EtcdError(CANCELLED, "the program ends")
        forks.generation()

    def _after_fork(self) -> None:
        if self._loop is not None:
            forks.keep(self._loop, asyncio.all_tasks(self._loop))
        self._lock = threading.RLock()
        self._loop = self._thread = None
        self._generation += 1


_started: Final[weakref.WeakValueDictionary[int, Portal]] = weakref.WeakValueDictionary()
_pauses: Final[dict[tuple[int, int], list[threading.Lock]]] = {}
"""For each generation and thread that forks, the locks at which the event loops wait."""


def _pause_loops() -> None:
    """Make the event loops wait between two callbacks while this thread forks.

    Otherwise the child could inherit a half-updated object, or a lock that OpenSSL holds during a handshake.
    """
    pauses = _pauses.setdefault((forks.generation(), threading.get_ident()), [])
    if pauses:  # in uWSGI, both Python and the C library may call this
        return
    for reference in _started.valuerefs():
        portal = reference()
        if portal is None or (loop := portal._loop) is None or portal._blocks_loop():
            continue
        paused, resumed = threading.Lock(), threading.Lock()
        paused.acquire()
        resumed.acquire()
        pauses.append(resumed)
        with suppress(RuntimeError):  # another thread has closed the portal
            loop.call_soon_threadsafe(_pause, paused, resumed)
            paused.acquire(timeout=limits.FORK_SECONDS)


def _pause(paused: threading.Lock, resumed: threading.Lock) -> None:
    paused.release()
    with green.aside():
        resumed.acquire(timeout=limits.FORK_SECONDS)


def _resume_loops() -> None:
    for resumed in _pauses.pop((forks.generation(), threading.get_ident()), ()):
        resumed.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_pause_loops, after_in_parent=_resume_loops, after_in_child=_pauses.clear)


@final
class _ProgramEnd:
    """Pauses the event loops when ``atexit`` drops this object, which is after all of its handlers.

    A callback of uvloop crashes the process once the interpreter is gone. A thread at a lock only ends.
    """

    def __del__(self) -> None:
        if not (sys.is_finalizing() or has_green_threads() or threading.main_thread().is_alive()):
            _pause_loops()


atexit.register(id, _ProgramEnd())


def has_green_threads() -> bool:
    """Return whether gevent or eventlet runs all threads in one thread of the system."""
    return _thread.start_new_thread.__module__ != "_thread"


def _closed() -> EtcdError:
    return EtcdError(CANCELLED, "the client was closed")


async def _end(generator: AsyncGenerator[Any]) -> None:
    await generator.aclose()


async def _finish(loop: asyncio.AbstractEventLoop, last: Coroutine[Any, Any, None] | None) -> None:
    try:
        if last is not None:
            await last
    finally:
        loop.stop()


def _end_unused(
    loop: asyncio.AbstractEventLoop,
    portal: weakref.ref[Portal],
    close_unused: Callable[[], Coroutine[Any, Any, None] | None],
) -> None:
    """Close a client to which nothing refers.

    The garbage collector calls ``__del__`` of all objects in a cycle before it frees one. So another object's
    ``__del__`` may still use the client.
    """
    if portal() is not None:
        loop.call_later(limits.UNUSED_SECONDS, _end_unused, loop, portal, close_unused)
        return
    last = close_unused()
    if last is not None:
        _Outcome(_finish(loop, last)).start(loop)


def _new_loop(*, brief: bool) -> asyncio.AbstractEventLoop:
    """Return a loop of uvloop if it is installed, because that is faster.

    gevent and eventlet replace threads and sockets by their own. uvloop would then block the whole program.
    Once the main thread has ended, as in ``atexit``, uvloop cannot be imported.
    """
    if has_green_threads():
        green.refuse_other_loop()
        return green.GreenLoop()
    is_late = "uvloop" not in sys.modules and not threading.main_thread().is_alive()
    if brief or is_late or socket.socket.__module__.startswith(("gevent", "eventlet")):
        return asyncio.new_event_loop()
    try:
        import uvloop  # noqa: PLC0415
    except ImportError, RuntimeError:  # the main thread may end meanwhile
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def _run(loop: asyncio.AbstractEventLoop) -> None:
    try:
        loop.run_forever()
    finally:
        tasks = asyncio.all_tasks(loop)
        for task in tasks:
            task.cancel()
        if tasks:
            loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        loop.run_until_complete(asyncio.sleep(0))  # cancelled connections close their sockets
        loop.close()


class Blocking[A]:
    """The base of the blocking classes: an object for asyncio, and the portal to its event loop."""

    _portal: Portal
    _inner: A

    @classmethod
    def wrap(cls, portal: Portal, inner: A) -> Self:
        made = cls.__new__(cls)
        made._portal = portal
        made._inner = inner
        return made

    def __repr__(self) -> str:
        return repr(self._inner).replace("Async", "", 1)

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client belongs to its process; create another one in each process")


class BlockingContext[A: AbstractAsyncContextManager[Any, Any]](Blocking[A]):
    """The base of those that have a ``with`` block."""

    def __enter__(self) -> Self:
        self._portal.enter(self._inner)
        return self

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        self._portal.leave(self._inner, error)
