"""Tasks on which the state of an object depends, such as the one that renews leases."""

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Any, Final, Protocol, final

from kvorum.client.errors import EtcdError
from kvorum.client.interruptions.signals import discard_task
from kvorum.errors import CANCELLED, UNKNOWN

_LOGGER: Final = logging.getLogger(__name__)


class _Session(Protocol):
    closed: bool


@final
class Background:
    """Tells whether a task has ended, and logs once if the client has not ended it.

    A task cannot record its own end: it may be cancelled before its first step, and it runs no code when its
    event loop is closed. So this asks the task and the loop. A loop that has only stopped may run again, as
    it does between two calls of ``run_until_complete``, so its tasks are ``paused``.

    Any thread may read the properties, but only in the process that has created the task.

    Args:
        session: The client's session. The work ends when it is closed.
        consequence: What the end means, for the log and for ``error``.
        is_needed: Tells whether anything still depends on the task. Otherwise its end is not logged.
        on_end: Wakes those who wait. It runs in the event loop after the task, unless ``cancel`` was called.
    """

    def __init__(
        self,
        task: asyncio.Task[None],
        session: _Session,
        consequence: str,
        *,
        is_needed: Callable[[], bool] = lambda: True,
        on_end: Callable[[], object] = lambda: None,
    ) -> None:
        self._task: asyncio.Task[None] | None = task
        self._loop: Final = task.get_loop()
        self._session: Final = session
        self._consequence: Final = consequence
        self._unreported: Final = [is_needed]
        """Emptied by the first thread that notices the end."""
        self._on_end: Callable[[], object] | None = on_end
        self._error: EtcdError | None = None
        task.add_done_callback(self._finish)

    @property
    def ended(self) -> bool:
        return self._notice_end() or self._session.closed

    @property
    def paused(self) -> bool:
        """Whether the event loop does not run now."""
        return not self._loop.is_running()

    @property
    def error(self) -> EtcdError | None:
        """Why the task has ended without returning. If it has raised an exception, that is the cause."""
        self._notice_end()
        return self._error

    @property
    def failure(self) -> EtcdError | None:
        """The ``error`` if the task has raised an exception, so that its work may be half done."""
        error = self.error
        return error if error is not None and error.code != CANCELLED else None

    def cancel(self) -> None:
        """End the task, without a log line."""
        self._unreported.clear()
        task, self._task, self._on_end = self._task, None, None
        if not self._loop.is_closed():
            discard_task(task)

    def _finish(self, _: object) -> None:
        on_end, self._on_end = self._on_end, None
        try:
            self._notice_end()
        finally:
            if on_end is not None:
                on_end()

    def _notice_end(self) -> bool:
        """Return whether the task or its loop has ended. Record and log the reason the first time."""
        if (task := self._task) is None:
            return True
        if not task.done() and not self._loop.is_closed():
            return False
        self._error = error = self._error_of(task)
        self._task = None
        try:
            is_needed = self._unreported.pop()
        except IndexError:
            return True
        if error is not None and error.__cause__ is not None:
            _LOGGER.error("%s", error.message, exc_info=error.__cause__)
        elif error is not None and is_needed() and not self._session.closed:
            # The end of ``asyncio.run`` cancels all tasks, which is no reason for a warning.
            is_shutdown = task.done() and all(other.cancelling() for other in asyncio.all_tasks(self._loop))
            _LOGGER.log(logging.INFO if is_shutdown else logging.WARNING, "%s", error.message)
        return True

    def _error_of(self, task: asyncio.Task[None]) -> EtcdError | None:
        if not task.done():
            return EtcdError(CANCELLED, f"{self._consequence}: the event loop was closed")
        try:
            cause = task.exception()
        except asyncio.CancelledError:  # retrieving it also frees its frames, which refer to the task
            return EtcdError(CANCELLED, f"{self._consequence}: the background task was cancelled")
        if cause is None:
            return None
        error = EtcdError(UNKNOWN, f"{self._consequence}: the background task has raised {cause!r}")
        error.__cause__ = cause
        return error


async def linger(
    task: asyncio.Future[Any],
    seconds: float = math.inf,
    on_cancel: Callable[[asyncio.CancelledError], object] = lambda _: None,
) -> None:
    """Wait for a task, and only then pass on a cancellation. The program may close the client next."""
    now = asyncio.get_running_loop().time
    until, cancelled = now() + seconds, None
    while not task.done() and now() < until:
        try:
            await asyncio.wait([task], timeout=None if seconds == math.inf else until - now())
        except asyncio.CancelledError as error:  # anyio repeats its cancellation
            cancelled = error
            on_cancel(error)
    if cancelled is not None:
        raise cancelled
