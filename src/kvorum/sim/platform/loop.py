"""An asyncio loop with simulated time.

The loop never waits. When no callback is ready, the clock jumps to the next timer. Timers that are due at
the same time run in a repeatable order, but not always in the order in which they were scheduled. A program
that takes its random numbers from a seed therefore does the same every time.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final, final

RESOLUTION_SECONDS: Final = 1e-9
_TURNS_WITHOUT_TIME: Final = 100_000
"""So many turns in a row at the same time are taken for a loop without an end."""


class DeadlockError(Exception):
    """A task still waits, but no callback is scheduled, or the clock no longer advances."""


@final
class _InstantSelector:
    """Replaces asyncio's selector: advances the clock instead of waiting."""

    def __init__(self, loop: SimulatedLoop) -> None:
        self._loop: Final = loop
        self._turns = 0

    def select(self, timeout: float | None) -> list[Any]:
        if timeout is None:
            raise DeadlockError
        if timeout > 0:
            self._loop.before_time_passes()
            self._loop.now += timeout
        self._turns = 0 if timeout > RESOLUTION_SECONDS else self._turns + 1
        if self._turns > _TURNS_WITHOUT_TIME:
            self._turns = 0
            raise DeadlockError("the clock has not advanced for very many turns")
        return []


@final
class SimulatedLoop(asyncio.BaseEventLoop):
    """An asyncio loop with simulated time. ``failed`` receives each error that a callback raises."""

    def __init__(self, failed: Callable[[BaseException], None]) -> None:
        super().__init__()
        self.now = 0.0
        self.before_time_passes: Callable[[], None] = lambda: None
        self._selector = _InstantSelector(self)
        self._clock_resolution = RESOLUTION_SECONDS
        self.set_debug(False)
        self._failed: Final = failed
        self.set_exception_handler(self._handle)
        self._tasks: Final[dict[asyncio.Task[Any], None]] = {}
        self.set_task_factory(self._make_task)
        self.at_close: Final[dict[object, Callable[[], None]]] = {}
        """Functions to call when the loop is closed, by the object that registered them."""

    def close(self) -> None:
        for end in list(self.at_close.values()):
            end()
        super().close()

    def time(self) -> float:
        return self.now

    def _make_task(
        self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any
    ) -> asyncio.Task[Any]:
        """Make a task and keep a reference until it is done. The calls of a crashed member never finish."""
        task = asyncio.Task(coroutine, loop=loop, **options)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def cancel_tasks(self) -> None:
        for task in list(self._tasks):
            task.cancel()
        self.run_until_complete(asyncio.sleep(0))

    def _process_events(self, event_list: list[Any]) -> None:
        """Do nothing: the loop has only timers."""

    def _write_to_self(self) -> None:
        """Do nothing: no other thread wakes the loop."""

    def _handle(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        self._failed(error if error is not None else RuntimeError(context.get("message", "")))
