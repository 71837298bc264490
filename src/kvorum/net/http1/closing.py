"""Closes the stream of a response. This module stays interpreted, because it awaits inside ``finally``."""

from collections.abc import Awaitable, Callable


async def close_after(stream: object, send: Callable[[], Awaitable[bool]]) -> bool:
    """Return the result of ``send``, and close an asynchronous stream even if the task is cancelled."""
    try:
        return await send()
    finally:
        if hasattr(stream, "aclose"):
            await stream.aclose()
