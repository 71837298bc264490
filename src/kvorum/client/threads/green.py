"""Event loops for gevent and eventlet, which run all threads in one thread of the system.

asyncio knows one running loop for each thread of the system. So the loops of several clients take turns: a
loop is the running one while it has callbacks to run, and steps aside while it waits for its sockets.

A callback can also switch to another greenlet, as when it resolves a name or logs. The program must not see
the loop then, because Django, for one, refuses queries while a loop runs. So during a turn, a trace function
of greenlet hides the loop at each switch. Outside the turns, the program's switches cost nothing extra.
"""

import asyncio
import selectors
import sys
import threading
from _thread import get_native_id
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from typing import Any, Final, final

from kvorum.client.threads import forks

_turns: Final[dict[tuple[int, int], threading.Lock]] = {}
"""A lock for each generation and thread of the system. A callback may switch threads, as when it logs."""


@final
class GreenLoop(asyncio.SelectorEventLoop):
    """An event loop that shares its thread of the system with others."""

    def __init__(self) -> None:
        self._generation: Final = forks.generation()
        self._greenlets: Final = sys.modules.get("greenlet")
        self._tracer: partial[None] | None = None
        self._runner: object = None
        """The greenlet of this loop, during its turn."""
        self._is_visible = False
        self._turn: Final = _turns.setdefault((self._generation, get_native_id()), threading.Lock())
        self._other: asyncio.AbstractEventLoop | None = None
        self._other_hooks = sys.get_asyncgen_hooks()
        self.thread: threading.Thread | None = None
        selector: Any = selectors.DefaultSelector()  # gevent may replace the class after this import
        selector.select = partial(self._select, selector.select)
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

    def _select(self, select: Callable[[float | None], object], timeout: float | None) -> object:
        self._end_turn()  # as in ``aside``, which is slower
        try:
            return select(timeout)
        finally:
            self._take_turn()

    def _take_turn(self) -> None:
        if forks.generation() != self._generation:  # a green thread survives a fork, and must never continue
            forks.keep(never := threading.Event())
            never.wait()
        self._turn.acquire()
        if (greenlets := self._greenlets) is not None:
            self._runner = greenlets.getcurrent()
            self._tracer = partial(self._trace, greenlets.gettrace())
            greenlets.settrace(self._tracer)
        self._show(visible=True)

    def _end_turn(self) -> None:
        self._show(visible=False)
        tracer, self._tracer, self._runner = self._tracer, None, None
        if self._greenlets and tracer and self._greenlets.gettrace() is tracer:  # or the program has set one
            self._greenlets.settrace(tracer.args[0])
        self._turn.release()

    def _trace(self, former: Callable[..., object] | None, event: str, switch: tuple[object, object]) -> None:
        self._show(visible=switch[1] is self._runner)
        if former is not None:
            former(event, switch)

    def _show(self, *, visible: bool) -> None:
        """Exchange what asyncio keeps for the thread of the system with what this loop has saved."""
        if visible == self._is_visible:
            return
        self._is_visible = visible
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
