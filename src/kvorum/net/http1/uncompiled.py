"""The parts of the HTTP/1.1 server that mypyc cannot compile.

The protocol has an interpreted base class, and the function awaits inside ``finally``.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol

from kvorum.net.connection_limit import QuietConnection


class ServedConnection(QuietConnection, Protocol):
    """An open connection: one that reads requests, or a WebSocket that began as a request."""

    def stop_gracefully(self) -> None:
        """Close the connection, after the current answer if there is one."""

    def abort(self) -> None:
        """Drop the connection without an answer."""

    def drop_body(self) -> None:
        """Free the buffered part of a request that will not be answered."""

    def sweep(self, now: float) -> bool:
        """Drop the connection if something has taken too long. Returns whether it needs further sweeps."""


async def close_after(stream: object, send: Callable[[], Awaitable[bool]]) -> bool:
    """Return the result of ``send``, and close an asynchronous stream even if the task is cancelled."""
    try:
        return await send()
    finally:
        if hasattr(stream, "aclose"):
            await stream.aclose()
