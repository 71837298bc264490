"""``asyncio.timeout`` and ``asyncio.timeout_at`` for code that may run in a task that is already cancelled.

In such a task, those of CPython before 3.11.3 raise CancelledError instead of TimeoutError (gh-102780), which
skips the rest of a cleanup. Debian 12 has 3.11.2.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager


def after(seconds: float | None) -> AbstractAsyncContextManager[asyncio.Timeout]:
    """End a block with TimeoutError after this time. None means never."""
    return at(None if seconds is None else asyncio.get_running_loop().time() + seconds)


def at(deadline: float | None) -> AbstractAsyncContextManager[asyncio.Timeout]:
    """End a block with TimeoutError when the loop's clock reaches the deadline. None means never."""
    task, timeout = asyncio.current_task(), asyncio.timeout_at(deadline)
    return _in_cancelled(task, timeout) if task is not None and task.cancelling() else timeout


@asynccontextmanager
async def _in_cancelled(task: asyncio.Task[object], limit: asyncio.Timeout) -> AsyncIterator[asyncio.Timeout]:
    before = task.cancelling()
    try:
        async with limit:
            yield limit
    except asyncio.CancelledError as error:
        if limit.expired() and task.cancelling() <= before:
            raise TimeoutError from error
        raise
