"""Callbacks of requests, called from within the member's own work.

An exception in the member's own work stops the member (``ReadyLoop.run_or_stop_member``), because its state
may be wrong. An exception in a request's callback is logged, and only that request fails.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from kvorum.errors import INTERNAL, known_error
from kvorum.telemetry.logging import Logger

ERR_CALLBACK_FAILED: Final = known_error(INTERNAL, "internal error")


def call_back[*Arguments](
    log: Logger, callback: Callable[[*Arguments], object], *arguments: *Arguments
) -> bool:
    """Call a request's callback. Return False if it raised an exception, which is logged."""
    try:
        callback(*arguments)
    except Exception as error:
        log_callback_failure(log, error)
        return False
    return True


def log_callback_failure(log: Logger, error: Exception) -> None:
    log.error("a request failed in a callback; the member continues", error=error)


def settle[T](future: asyncio.Future[T], result: T) -> None:
    """Set a future's result, unless the waiting call has been cancelled."""
    if not future.done():
        future.set_result(result)
