"""A thread that runs blocking jobs in order, such as the syncs of the database.

A member that is written to has ten such jobs a second. A thread pool would spend more CPU time on the futures
and locks of each than the job itself takes.
"""

import asyncio
import threading
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import Final, final


@final
class BackgroundThread:
    """Runs jobs for the event loop that has created it. ``failed`` is called there if a job raises."""

    def __init__(self, name: str, failed: Callable[[BaseException], None]) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._failed: Final = failed
        self._jobs: Final[SimpleQueue[tuple[Callable[[], None], Callable[[], None]] | None]] = SimpleQueue()
        self._thread: Final = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        """Run ``work`` after all earlier jobs. If it succeeds, call ``done`` on the event loop."""
        self._jobs.put((work, done))

    def stop(self) -> None:
        """Wait for all submitted jobs, and end the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while self._run_next():  # a separate call, so that a finished job is freed before the next one comes
            pass

    def _run_next(self) -> bool:
        job = self._jobs.get()
        if job is None:
            return False
        work, then = job
        try:
            work()
        except BaseException as error:
            then = partial(self._failed, error)
        try:
            self._loop.call_soon_threadsafe(then)
        except RuntimeError:
            pass  # the loop is closed: the member has stopped
        return True
