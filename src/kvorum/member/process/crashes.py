"""Ends a member's own process with one log line if its damaged database crashes it."""

import asyncio
import os
import threading
from contextlib import suppress
from typing import Final, NoReturn

from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.crash import explain_crashes
from kvorum.telemetry.logging import Logger

_PAUSE_SECONDS: Final = 2.0
"""The event loop may be waiting for the thread that has crashed."""


def end_at_crash_of_database(path: str, log: Logger) -> None:
    """Install the handler. Call it on the event loop, again for each new loop."""
    loop, loop_thread = asyncio.get_running_loop(), threading.get_ident()

    def end(error: DamagedDatabaseError) -> NoReturn:
        error.__traceback__ = error.__cause__ = None
        log.fatal("the member's files are damaged; stopping", error=error)
        os._exit(1)

    def pause() -> None:
        """Keep the event loop from serving and committing after another thread has crashed."""
        has_stopped = threading.Event()

        def stop() -> None:
            has_stopped.set()
            threading.Event().wait()

        if threading.get_ident() != loop_thread:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(stop)
                has_stopped.wait(_PAUSE_SECONDS)

    explain_crashes(path, end, pause)
