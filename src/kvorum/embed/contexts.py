"""Context managers for members and clusters that run in other processes.

``with`` and ``async with`` stop these processes even if Ctrl-C or a cancellation interrupts the start.
"""

import _thread
import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from queue import SimpleQueue
from typing import Final, Self

from kvorum.client.interruptions.background import linger
from kvorum.embed.endpoints import Served
from kvorum.runtime.system.own_thread import in_own_thread

_INTERRUPT_SECONDS: Final = 0.1
"""How often a cancelled start is interrupted. The first time, there may be no process yet."""


class Started(Served, ABC):
    """A member or cluster that starts when a ``with`` block begins, and closes when it ends."""

    @abstractmethod
    def start(self) -> Self:
        """Start it."""

    @abstractmethod
    def close(self) -> None:
        """Stop it, and remove temporary data."""

    def _interrupt_start(self) -> None:
        """Make a ``start`` in another thread fail soon, if it may wait for long."""

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError(
                "`async with` needs the event loop of asyncio; with trio, use `with`"
            ) from None
        started = threading.Event()

        def start() -> None:
            try:
                self.start()
            finally:
                started.set()

        def close() -> None:
            while not started.wait(_INTERRUPT_SECONDS):
                self._interrupt_start()
            self.close()

        starting = in_own_thread(start, "kvorum-start")
        try:
            await starting
        except BaseException:
            await despite_cancellation(in_own_thread(close, "kvorum-close"))
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await despite_cancellation(in_own_thread(self.close, "kvorum-close"))


def uninterrupted(function: Callable[[], None]) -> None:
    """Call a function in another thread, because Ctrl-C interrupts only the main thread.

    After Ctrl-C, the function still ends before this one raises KeyboardInterrupt.
    """
    # Ctrl-C can interrupt threading.Event while it holds its lock, and nothing releases the lock then.
    ended: SimpleQueue[BaseException | None] = SimpleQueue()

    def run() -> None:
        raised = None
        try:
            function()
        except BaseException as error:
            raised = error
        for _ in range(2):  # one for each wait: Ctrl-C may come right after the first
            ended.put(raised)

    try:
        _thread.start_new_thread(run, ())  # Thread.start waits, so Ctrl-C can interrupt it
        error = ended.get()
    except RuntimeError:
        raise  # there are too many threads
    except BaseException:
        ended.get()
        raise
    if error is not None:
        raise error


async def despite_cancellation(work: asyncio.Future[None]) -> None:
    """Wait for the end of some work, and raise a cancellation only then. The event loop may end after it."""
    await linger(work)
    work.result()
