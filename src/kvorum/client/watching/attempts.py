"""The start of a watch at members that may hang or be slow, like ``transport/slow_read.py`` for reads."""

import asyncio
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.transport.calls import ClientStream, wait_readable
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import MemberConnection
from kvorum.client.transport.slow_read import is_silent


@final
class WatchAttempts:
    """The streams that have asked for one watch and wait for the first answer, at most one per connection.

    A silent member may only be slow. So its stream stays open while the watch asks the next member.
    """

    def __init__(self, patience_seconds: float) -> None:
        self._patience_seconds: Final = max(patience_seconds, limits.FIRST_CALL_RETRY_SECONDS)
        self.streams: Final[dict[MemberConnection, ClientStream]] = {}
        self._taken: ClientStream | None = None
        self._patient_until: float | None = None
        """When to check whether the members are silent. None if the next attempt is due."""

    @property
    def needs_another(self) -> bool:
        return self._patient_until is None and self._answered() is None

    @property
    def has_reader(self) -> bool:
        return any(stream.has_reader for stream in self.streams.values())

    def add(self, stream: ClientStream, request: bytes) -> None:
        """Send the request on a new stream, unless its member has the request already."""
        if self.streams.setdefault(stream.connection, stream) is stream:
            stream.write(request)
        else:
            stream.cancel()
        self._patient_until = asyncio.get_running_loop().time() + self._patience_seconds

    async def take_answered(self, pool: MemberPool) -> ClientStream | None:
        """Wait for a stream with a message or an error, and remove it.

        Returns None if all members stay silent, or after ``cancel``.
        """
        while (stream := self._answered()) is None:
            now = asyncio.get_running_loop().time()
            if self._patient_until is None:
                return None
            if len(pool.addresses) == 1:
                await wait_readable([*self.streams.values()])
            elif now < self._patient_until:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(self._patient_until):
                        await wait_readable([*self.streams.values()])
            elif all(is_silent(connection, self._patience_seconds) for connection in self.streams):
                self.avoid_members(pool)
                self._patient_until = None
            else:
                self._patient_until = now + self._patience_seconds
        self._patient_until = None
        self._taken = self.streams.pop(stream.connection)
        return self._taken

    def avoid_members(self, pool: MemberPool) -> None:
        """Let the pool prefer other members to those that have not answered."""
        for connection in self.streams:
            pool.avoid(connection)

    def cancel(self) -> None:
        self._patient_until = None
        while self.streams:
            self.streams.popitem()[1].cancel()

    def abandon(self) -> None:
        """End all streams, also the one that the watch has taken, because nothing refers to the watch."""
        for stream in (self._taken, *self.streams.values()):
            if stream is not None and not stream.closed:
                stream.abandon()

    def _answered(self) -> ClientStream | None:
        return next((stream for stream in self.streams.values() if stream.is_readable), None)
