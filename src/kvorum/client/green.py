"""Event loops for gevent and eventlet, which run all threads in one thread of the system.

asyncio knows one running loop for each thread of the system. So the loops of several clients take turns: a
loop is the running one while it has callbacks to run, and steps aside while it waits for its sockets.
"""

import asyncio
import selectors
import sys
import threading
from _thread import get_native_id
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, Final, final

from kvorum.client import forks

_turns: Final[dict[tuple[int, int], threading.Lock]] = {}
"""A lock for each generation and thread of the system. A callback may switch threads, as when it logs."""


@final
class GreenLoop(asyncio.SelectorEventLoop):
    """An event loop that shares its thread of the system with others."""

    def __init__(self) -> None:
        self._turn: Final = _turns.setdefault((forks.generation(), get_native_id()), threading.Lock())
        self._other: asyncio.AbstractEventLoop | None = None
        self._other_hooks = sys.get_asyncgen_hooks()
        self.thread: threading.Thread | None = None
        selector: Any = selectors.DefaultSelector()  # gevent may replace the class after this import
        selector.select = self.aside()(selector.select)
        super().__init__(selector)

    def run_forever(self) -> None:
        """Run in turns with the other loops."""
        self.thread = threading.current_thread()
        self._take_turn()
        try:
            super().run_forever()
        finally:
            self._end_turn()

    def _check_running(self) -> None:
        """Replace asyncio's check for another running loop, which would come before the turn."""

    @contextmanager
    def aside(self) -> Iterator[None]:
        """Let the other loops run during the block."""
        self._end_turn()
        try:
            yield
        finally:
            self._take_turn()

    def _take_turn(self) -> None:
        self._turn.acquire()
        self._swap()

    def _end_turn(self) -> None:
        self._swap()
        self._turn.release()

    def _swap(self) -> None:
        """Exchange what asyncio keeps for the thread of the system with what this loop has saved."""
        running, hooks = asyncio._get_running_loop(), sys.get_asyncgen_hooks()
        asyncio._set_running_loop(self._other)
        sys.set_asyncgen_hooks(*self._other_hooks)
        self._other, self._other_hooks = running, hooks


def has_turn() -> bool:
    """Return whether the caller runs in a loop that all the others wait for."""
    loop = asyncio._get_running_loop()
    return isinstance(loop, GreenLoop) and loop.thread is threading.current_thread()


def aside() -> AbstractContextManager[None]:
    """Return a context in which a callback may wait without stopping the other loops."""
    loop = asyncio.get_running_loop()
    return loop.aside() if isinstance(loop, GreenLoop) else nullcontext()


def refuse_other_loop() -> None:
    """Raise RuntimeError if a loop of the program runs, because that takes no turns."""
    if not isinstance(asyncio._get_running_loop(), GreenLoop | None):
        raise RuntimeError("with gevent or eventlet, Client cannot run beside an event loop; use AsyncClient")
