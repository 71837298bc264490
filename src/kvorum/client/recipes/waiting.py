"""Waiting for a change of keys, for recipes that then read again."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from kvorum.client.errors import CompactedError, FutureRevisionError
from kvorum.client.keys import Keys
from kvorum.client.watch import Event

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


def now() -> float:
    """Return the time of the event loop."""
    return asyncio.get_running_loop().time()


def end_of(wait_seconds: float | None) -> float:
    """Return when a wait ends, by the clock of ``now``. None is a wait without an end."""
    return math.inf if wait_seconds is None else now() + wait_seconds


async def wait_change(
    client: "AsyncClient",
    keys: Keys,
    revision: int,
    until: float = math.inf,
    *,
    wanted: Callable[[Event], bool] = lambda _: True,
) -> bool:
    """Wait for a change of keys after a revision.

    Args:
        client: The client.
        keys: A key, or a range.
        revision: The revision at which the keys were read.
        until: When to stop waiting.
        wanted: Tells which changes matter.

    Returns:
        False if the time has come, or if the store lacks the history. The caller then reads the keys again.
    """
    watch = client.watch(keys, start_revision=revision + 1)
    with suppress(TimeoutError, CompactedError, FutureRevisionError):
        async with asyncio.timeout_at(None if until == math.inf else until), watch:
            async for event in watch:
                if wanted(event):
                    return True
    return False


def is_deletion(event: Event) -> bool:
    """Return whether a key was deleted, for ``wait_change``."""
    return event.deleted
