"""Watches that call a function of the program for each change: ``on_change``.

Each subscription reads a watch of its own, in a task or thread of its own. So a slow callback delays only its
own events, and the flow control of its stream limits the memory that they take. The blocking form is written
by hand, because its callbacks must not run in the thread of the client's event loop.
"""

import asyncio
import atexit
import contextvars
import inspect
import logging
import math
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, Self, final

from kvorum.client import limits
from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.background import Background
from kvorum.client.interruptions.blocks import guarded_async, guarded_by
from kvorum.client.interruptions.signals import Latch
from kvorum.client.recipes.misuse import check_signature
from kvorum.client.recipes.waiting import checked_wait, may_pass
from kvorum.client.results import Event
from kvorum.client.watch import AsyncWatch
from kvorum.errors import CANCELLED
lazy from kvorum.client.blocking.watch import Watch

_LOGGER: Final = logging.getLogger(__name__)
_CLOSED: Final = "the client was closed"
_RUNNING: Final[set[_Subscription]] = set()
"""A subscription continues although the program does not refer to it."""


class _Subscription:
    """What both forms share: the state, and the reports of failures."""

    def __init__(
        self,
        watch: AsyncWatch,
        callback: Callable[[Event], object],
        on_error: Callable[[Exception], object] | None,
    ) -> None:
        self._source: Final = watch
        self._stream: Final = watch._stream
        self._stream.outlasts = partial(may_pass, self._stream.session)
        self._callback: Final = callback
        self._on_error: Final = on_error
        self._process: Final = os.getpid()
        self._stopped = False
        self._error: Exception | None = None
        self._failures = 0
        self._revision = 0
        self._has_warned_of_fork = False

    @property
    def active(self) -> bool:
        """Whether the callback gets further changes. This stays true during an outage or a refusal."""
        return self.error is None and not self._stopped

    @property
    def stale(self) -> bool:
        """Whether no member sends the changes now: during an outage or a refusal, and after the end."""
        return not self.active or self._stream.retries.failures > 0 or self._stream.call is None

    @property
    def error(self) -> Exception | None:
        """Why the subscription has ended. None while it is active, and after it was cancelled."""
        self._notice_end()
        if self._stopped:
            return self._error
        if self._process != os.getpid():
            return RuntimeError("this callback runs only in the parent process; call on_change after a fork")
        return EtcdError(CANCELLED, _CLOSED) if self._stream.session.closed else None

    @property
    def failures(self) -> int:
        """How often the callback has raised an exception."""
        return self._failures

    @property
    def revision(self) -> int:
        """The revision up to which the callback has got all changes. A new watch can begin at the next."""
        return self._revision

    def __repr__(self) -> str:
        error = self.error
        state = "active" if self.active else "cancelled" if error is None else f"ended by {error!r}"
        return f"<{type(self).__name__} {self._name} revision={self._revision} {state}>"

    @property
    def _name(self) -> str:
        function = getattr(self._callback, "__qualname__", type(self._callback).__name__)
        return f"{function} for {self._stream.keys}"

    def _notice_end(self) -> None:
        """Record an end that the task had no chance to record."""

    def _each(self, events: Sequence[Event]) -> Iterator[Event]:
        """Yield the events of a batch while the subscription is active, and record the progress."""
        for event in events:
            self._revision = max(self._revision, event.revision - 1)
            if not self.active:
                return
            yield event
        if events:
            self._revision = events[-1].revision
        elif self.active:
            self._revision = self._source.revision

    def _report_failure(self, event: Event | None, error: BaseException | None) -> None:
        """Log the exception, if any, that the callback has raised for an event, or ``on_error`` for None."""
        if error is None:
            return
        if event is None:
            _LOGGER.error("on_error of the callback %s has failed", self._name, exc_info=error)
        else:
            self._failures += 1
            text = "the callback %s has failed at the key %.100r, revision %d"
            _LOGGER.error(text, self._name, event.key, event.revision, exc_info=error)

    def _end(self, error: Exception | None) -> Exception | None:
        """Record and log why the subscription has ended. Return that, or None if it was cancelled."""
        self._notice_end()
        if self._stopped:
            return None
        self._error = self.error or error
        self._stopped = True
        if self._error is not None and self._process == os.getpid():
            is_closed = isinstance(self._error, EtcdError) and self._error.message == _CLOSED
            level = logging.INFO if is_closed else logging.ERROR
            _LOGGER.log(level, "the callback %s gets no further changes: %r", self._name, self._error)
        return self._error

    def _raise_error(self) -> None:
        if (error := self.error) is not None:
            raise error.with_traceback(None)  # each raise would add its frames to those before


@final
@guarded_async
class AsyncSubscription(_Subscription):
    """A watch that calls a function for each change, from ``AsyncClient.on_change``.

    The callback runs in a task of its own, for one event at a time. A function that is not async runs in the
    event loop, so it must not block. The subscription ends with ``cancel``, its ``async with`` block, the
    client, its task or the event loop. While the loop is only stopped, the changes wait for it. The
    subscription does not continue in the child of a fork.
    """

    _task: asyncio.Task[None]
    _background: Background
    _has_blocked = False

    async def _start(self) -> Self:
        try:
            await self._source.__aenter__()
        except BaseException:  # also a cancellation
            self._source.close()
            raise
        self._revision = self._source.revision
        self._task = asyncio.create_task(self._run(), name="kvorum-on-change")
        self._background = Background(
            self._task,
            self._stream.session,
            f"the callback {self._name} gets no further changes",
            is_needed=lambda: not self._stopped,
            on_end=self._finish,
        )
        _RUNNING.add(self)
        return self

    def cancel(self) -> None:
        """Deliver no further change. A callback that is running continues, and may call this itself."""
        self._end(None)
        if self._can_run:
            self._task.get_loop().call_soon_threadsafe(self._source.close)

    async def wait(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the subscription has ended and its callback has returned. False after ``wait_seconds``.

        Raises:
            EtcdError: The subscription has ended with this ``error``.
            RuntimeError: The caller is the callback itself, or the child of a fork.
        """
        seconds = checked_wait(wait_seconds)
        if self._can_run:
            if asyncio.current_task() is self._task:
                raise RuntimeError("a callback cannot wait for its own subscription")
            if not (await asyncio.wait([self._task], timeout=seconds))[0]:
                return False
        self._raise_error()
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cancel()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        """Cancel, and wait for a running callback. If the block has failed, interrupt that callback."""
        self.cancel()
        if self._can_run and asyncio.current_task() is not self._task:
            if error is not None:
                self._task.cancel()
            await asyncio.wait([self._task])

    @property
    def _can_run(self) -> bool:
        """Whether the task has yet to end, and its event loop may still run it."""
        return self._process == os.getpid() and not (self._task.done() or self._task.get_loop().is_closed())

    def _notice_end(self) -> None:
        if (
            not (self._stopped or self._can_run or self._stream.session.closed)
            and self._process == os.getpid()
        ):
            error = self._background.error
            self._error = None if self._task.cancelled() else error
            self._stopped = True

    async def _run(self) -> None:
        await asyncio.sleep(0)  # an eager task factory runs this before ``_start`` has stored the task
        failure = None
        try:
            while self.active:
                for event in self._each(await self._source.batch()):
                    self._report_failure(event, await _outcome(self._call, event))
                    await asyncio.sleep(0)  # a long batch must not delay the renewals of leases
        except asyncio.CancelledError, GeneratorExit, KeyboardInterrupt, SystemExit:
            raise  # they are meant for the task or the program
        except BaseException as error:  # it is logged, and handed to the program
            failure = _as_exception(error)
        self._source.close()
        self._end(failure)
        if self._error is not None and self._on_error is not None:
            self._report_failure(None, await _outcome(self._on_error, self._error))

    def _call(self, event: Event) -> object:
        """Call the callback, and warn if it has blocked the event loop."""
        began = time.perf_counter()
        result = self._callback(event)
        if (seconds := time.perf_counter() - began) > limits.BLOCKED_LOOP_SECONDS and not self._has_blocked:
            self._has_blocked = True
            text = "the callback %s has blocked the event loop for %.1f s, which delays lease renewals; %s"
            _LOGGER.warning(text, self._name, seconds, "use an async callback with asyncio.to_thread")
        return result

    def _finish(self) -> None:
        """Clean up, also if the task was cancelled, as at the end of ``asyncio.run``."""
        self._end(None)
        self._source.close()
        _RUNNING.discard(self)


def _as_exception(error: BaseException) -> Exception:
    """Return an error that ``wait`` can raise in another task or thread without ending the program."""
    if isinstance(error, Exception):
        return error
    wrapped = RuntimeError(f"the subscription was interrupted by {error!r}")
    wrapped.__cause__ = error
    return wrapped


async def _outcome(function: Callable[..., object], argument: object) -> BaseException | None:
    """Call a plain or async function, and return its exception."""
    try:
        if inspect.isawaitable(result := function(argument)) and not isinstance(result, asyncio.Task):
            await result
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        return error  # the function has awaited something that was cancelled
    except Exception as error:  # the caller logs it
        return error
    return None


@final
@guarded_by("cancel")
class Subscription(_Subscription):
    """A watch that calls a function for each change, from ``Client.on_change``.

    The callback runs in a thread of its own, for one event at a time. The subscription ends with ``cancel``,
    its ``with`` block or the client. It does not keep the program alive: call ``wait`` for that. At the
    program's exit, a running callback gets one second to return. It does not continue in the child of a fork.
    """

    _watch: Watch
    _thread: threading.Thread
    _done: Latch

    def _start(self, watch: Watch) -> Self:
        self._watch, self._done = watch, Latch()
        run = contextvars.copy_context().run
        self._thread = threading.Thread(target=run, args=(self._run,), name="kvorum-on-change", daemon=True)
        try:
            self._revision = watch.__enter__().revision
            _RUNNING.add(self)
            self._thread.start()
        except BaseException:  # also KeyboardInterrupt
            _RUNNING.discard(self)
            self.cancel()
            raise
        return self

    def cancel(self) -> None:
        """Deliver no further change. A callback that is running continues, and may call this itself."""
        self._end(None)
        if self._process == os.getpid():
            self._watch.close()

    def wait(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the subscription has ended and its callback has returned. False after ``wait_seconds``.

        Raises:
            EtcdError: The subscription has ended with this ``error``.
            RuntimeError: The caller is the callback itself, or the child of a fork.
        """
        seconds = checked_wait(wait_seconds)
        if self._process == os.getpid():
            if threading.current_thread() is self._thread:
                raise RuntimeError("a callback cannot wait for its own subscription")
            if not self._wait_done(seconds):
                return False
        self._raise_error()
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        """Cancel, and wait for a running callback. If the block has failed, wait for one second at most."""
        self.cancel()
        if self._process == os.getpid() and threading.current_thread() is not self._thread:
            self._wait_done(None if error is None else limits.CANCEL_SECONDS)

    def _wait_done(self, seconds: float | None) -> bool:
        """Wait in steps, because on Windows, Ctrl-C does not interrupt the wait for a lock."""
        left = math.inf if seconds is None else seconds
        while not self._done.wait(min(left, limits.CANCEL_SECONDS)):
            left -= limits.CANCEL_SECONDS
            if left <= 0:
                return False
        return True

    def _run(self) -> None:
        try:
            self._deliver()
        finally:
            _RUNNING.discard(self)
            self._done.set()

    def _deliver(self) -> None:
        failure = None
        try:
            while self.active:
                for event in self._each(self._watch.batch()):
                    self._report_failure(event, _blocking_outcome(self._callback, event))
        except BaseException as error:  # it is logged, and handed to the program
            failure = _as_exception(error)
        if self._process != os.getpid():
            return  # the callback has forked
        self._end(failure)
        self._watch.close()
        if self._error is not None and self._on_error is not None:
            self._report_failure(None, _blocking_outcome(self._on_error, self._error))


def _blocking_outcome(function: Callable[..., object], argument: object) -> BaseException | None:
    """Call a plain function, and return its exception. SystemExit would end the thread silently."""
    try:
        if inspect.iscoroutine(result := function(argument)):
            result.close()
            return TypeError("the callback has returned a coroutine, which only AsyncClient can run")
    except BaseException as error:  # the caller logs it
        return error
    return None


def check_callbacks(callback: object, on_error: object, *, blocking: bool = False) -> None:
    """Raise TypeError unless a call would run the body of these functions."""
    for function in (callback,) if on_error is None else (callback, on_error):
        if not callable(function):
            raise TypeError(f"a callback must be a function, not {type(function).__name__}")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a callback must not be a generator, because its body would never run")
        if blocking and inspect.iscoroutinefunction(function):
            raise TypeError("Client cannot run an async callback; use AsyncClient")
        check_signature(function, 1, "a callback must accept one argument")


def _stop_at_exit() -> None:
    """Let running callbacks return, before Python stops their threads at an arbitrary point."""
    running = [each for each in _RUNNING.copy() if isinstance(each, Subscription)]
    for each in running:
        each.cancel()
    until = time.monotonic() + limits.CANCEL_SECONDS
    for each in running:
        each._done.wait(until - time.monotonic())


def _warn_of_fork() -> None:
    """Warn in the parent, because the child may have inherited a locked log stream."""
    for each in _RUNNING.copy():
        if each.active and not each._has_warned_of_fork:
            each._has_warned_of_fork = True
            text = "the process has forked, and the callback %s runs only in the parent; %s"
            _LOGGER.warning(text, each._name, "call on_change in each child that needs it")


atexit.register(_stop_at_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_parent=_warn_of_fork, after_in_child=_RUNNING.clear)
