"""Pauses between requests to a discovery service that fails (etcd ``logAndBackoffForRetry``)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias, final

from kvorum.base.duration import SECOND, Duration

DISCOVERY_MAX_DOUBLINGS: Final = 8
"""Pauses before a retry double this many times, to 256 s (etcd: ``maxExpoentialRetries``)."""

Sleep: TypeAlias = Callable[[float], Awaitable[None]]


@final
class Backoff:
    """Waits 2, 4, ... up to 256 seconds, and starts again at 2 after a success."""

    def __init__(self, sleep: Sleep = asyncio.sleep) -> None:
        self._sleep: Final = sleep
        self._retries = 0

    def succeeded(self) -> None:
        """Reset the pause after a response of the service."""
        self._retries = 0

    async def wait(self, report: Callable[[str], None]) -> None:
        """Report the length of the next pause, then wait for that time."""
        self._retries += 1
        seconds = 1 << min(self._retries, DISCOVERY_MAX_DOUBLINGS)
        report(str(Duration(seconds * SECOND)))
        await self._sleep(seconds)
