"""How a program learns that its member has died: the log, a callback, and waits for threads and tasks."""

import asyncio
import inspect
import logging
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import Final, final


class MemberDiedError(RuntimeError):
    """The process of a member has ended, although the program has not stopped it. The text says why."""

    status = 0
    """The exit status. A negative one is the number of a signal."""


type OnFailure = Callable[[MemberDiedError], object]
type _Waiter = Callable[[MemberDiedError | None], object]


def died(name: str, status: int, reason: str) -> MemberDiedError:
    """Return the error for the end of a process. ``reason`` is what the member has logged about it."""
    how = f"ended with status {status}"
    with suppress(ValueError):
        how = f"was ended by {signal.Signals(-status).name}"
    if status == -signal.SIGKILL and not reason:
        how += ", perhaps because the machine ran out of memory"
    error = MemberDiedError(f"the member {name} {how}" + (f": {reason}" if reason else ""))
    error.status = status
    return error


def check_callback(callback: OnFailure | None) -> None:
    """Raise TypeError for a callback that would never run."""
    if inspect.iscoroutinefunction(callback) or not (callback is None or callable(callback)):
        raise TypeError("on_failure must be a plain function; with asyncio, use `await member.failure()`")


@final
class Failures:
    """The failure of a member's last run, and those that wait for one. Threads may share it."""

    def __init__(self, log: logging.Logger, callback: OnFailure | None) -> None:
        check_callback(callback)
        self._log: Final = log
        self._callback: Final = callback
        self.error: MemberDiedError | None = None
        self._is_closed = False
        self._waiters: Final[set[_Waiter]] = set()

    def start(self) -> None:
        """Forget the last failure, because the member starts again."""
        self.error, self._is_closed = None, False

    def report(self, error: MemberDiedError, *, is_raised: bool) -> None:
        """Record a failure. Unless a start raises it, also log it and call the callback."""
        self.error = error
        if not is_raised:
            self._log.error("%s", error)
        self._wake(error)
        if self._callback is not None and not is_raised:
            with suppress(RuntimeError):  # the program is ending
                # In a thread of its own, the callback can start or close the member.
                threading.Thread(
                    target=self._call, args=(error,), name="kvorum-failure", daemon=False
                ).start()

    def close(self) -> None:
        """End the waits of threads, because the program could not end otherwise."""
        self._is_closed = True
        self._wake(None)

    def wait(self, timeout: float | None) -> MemberDiedError | None:
        """Return the failure, or None after the timeout or ``close``."""
        outcome: SimpleQueue[MemberDiedError | None] = SimpleQueue()
        with self._waiting(outcome.put), suppress(Empty):
            return outcome.get(timeout=None if timeout is None else min(timeout, threading.TIMEOUT_MAX / 2))
        return None

    async def wait_in_loop(self) -> MemberDiedError:
        """Return the failure."""
        loop = asyncio.get_running_loop()
        outcome: asyncio.Queue[MemberDiedError] = asyncio.Queue()

        def wake(error: MemberDiedError | None) -> None:
            if error is not None:
                with suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(outcome.put_nowait, error)

        with self._waiting(wake):
            return await outcome.get()

    @contextmanager
    def _waiting(self, waiter: _Waiter) -> Iterator[None]:
        self._waiters.add(waiter)
        try:
            if (error := self.error) is not None or self._is_closed:
                waiter(error)
            yield
        finally:
            self._waiters.discard(waiter)

    def _wake(self, error: MemberDiedError | None) -> None:
        for waiter in self._waiters.copy():
            waiter(error)

    def _call(self, error: MemberDiedError) -> None:
        assert self._callback is not None
        try:
            self._callback(error)
        except SystemExit:
            self._log.error("sys.exit() in on_failure ends only its thread; signal the main thread instead")
        except Exception:
            self._log.exception("on_failure has failed")
