"""The start of a watch that a program for asyncio creates without ``async with``.

``AsyncClient.watch`` is a plain call, so it cannot wait for a member. The watch begins in the background
instead, and writes of the same event loop to the same cluster wait until it has begun. No such order exists
for the writes of other processes, so the watch logs a warning if one of them may have come first.
"""

import asyncio
import logging
import sys
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, final

from kvorum.client.address import Address
from kvorum.client.errors import error_of
from kvorum.client.threads import forks
from kvorum.errors import DEADLINE_EXCEEDED

_LOGGER: Final = logging.getLogger("kvorum.client.watch_start")
STARTING: Final[set[WatchStart]] = set()
"""The watches of this process that writes must wait for. It is almost always empty."""
_WARNED: Final[set[tuple[str, int]]] = set()
"""The lines of the program that a warning has named."""


@final
class WatchStart:
    """One watch, from the call that has created it until its first read."""

    def __init__(self, addresses: Sequence[Address], revision: int) -> None:
        """``revision`` is one that the store had reached before the call."""
        self.addresses: Final = frozenset(address._replace(secured=None) for address in addresses)
        self.loop: Final = asyncio._get_running_loop()
        self.ended = asyncio.Event()
        self.is_late = self.loop is None
        """Whether the program may have caused a change before it waited for the watch."""
        self._revision: Final = max(revision, 1)
        self._task: asyncio.Task[None] | None = None
        self._is_running = False
        caller = sys._getframe(1)
        while caller.f_back is not None and caller.f_globals.get("__name__", "").startswith("kvorum.client."):
            caller = caller.f_back
        self._place: Final = caller.f_code.co_filename, caller.f_lineno

    def run_soon(self, start: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Start the watch in the next turn of the loop, unless a reader has come by then."""

        async def run() -> None:
            self._is_running = self.is_late = True
            await start()

        if self.loop is not None:
            STARTING.add(self)
            self._task = asyncio.Task(run(), loop=self.loop)  # the program's task factory may be eager
            self._task.add_done_callback(lambda _: None if self._task is None else self.stop())

    async def take_over(self) -> None:
        """Wait for the work in the background, or prevent it. The caller does the rest, then ``stop``."""
        task, self._task = self._task, None
        if task is not None and not task.done():
            if self._is_running:
                await task
            else:
                task.cancel()

    def stop(self) -> None:
        """Let the writes continue."""
        STARTING.discard(self)
        self.ended.set()

    def leave_to_parent(self) -> None:
        """Forget the task and the waiting writes, in the child of a fork."""
        forks.keep(self._task, self.ended)
        self._task, self.ended, self.is_late = None, asyncio.Event(), True
        self.stop()

    def warn_of_gap(self, revision: int) -> None:
        """Log a warning if the watch, which has begun after ``revision``, may have missed a change."""
        if self.is_late and revision > self._revision and self._place not in _WARNED:
            _WARNED.add(self._place)
            _LOGGER.warning(
                "the watch created at %s:%d may have missed changes that other clients made while it was "
                "starting; use `async with client.watch(...)` or start_revision",
                *self._place,
            )


async def wait_for_watches(addresses: Sequence[Address], timeout_seconds: float | None) -> float | None:
    """Wait until a write cannot overtake a new watch. Return what is left of its timeout.

    Raises:
        DeadlineExceededError: A watch has not begun in time, so the write must not be sent.
    """
    loop = asyncio.get_running_loop()
    deadline = None if timeout_seconds is None else loop.time() + timeout_seconds
    members = {address._replace(secured=None) for address in addresses}
    try:
        async with asyncio.timeout_at(deadline):
            for start in STARTING.copy():
                if start.loop is loop and start.addresses & members:
                    await start.ended.wait()
                elif start.loop is not None and start.loop.is_closed():
                    STARTING.discard(start)
                else:
                    start.is_late = True  # a blocking client may be holding up the watch's loop
    except TimeoutError:
        text = "the write was not sent, because no member has begun an earlier watch in time"
        raise error_of(DEADLINE_EXCEEDED, text) from None
    return None if deadline is None else max(0.0, deadline - loop.time())
