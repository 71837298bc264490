"""A stream that begins again at another member if one refuses it before its first response.

It is for readers that do not resume streams by themselves. Streams only read or renew leases, so their
requests may be repeated.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.client import limits
from kvorum.client.member_errors import is_lasting, state_of
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.deadlines import retry_seconds
from kvorum.errors import UNAVAILABLE, EtcdError

_KEPT_BYTES: Final = 16 * 1024
"""A stream that sends more before its first response stays with its member, so that the copies stay small."""
_REQUEST_OVERHEAD_BYTES: Final = 48


@final
class FailoverStream:
    """Wraps ``call``, a new stream of ``pool``. ``reopen`` opens another one like it."""

    def __init__(
        self, pool: MemberPool, call: ClientStream, reopen: Callable[[], Awaitable[ClientStream]]
    ) -> None:
        self._pool: Final = pool
        self._reopen: Final = reopen
        self.call = call
        """The stream at the present member."""
        self._requests: list[bytes] | None = [] if len(pool.addresses) > 1 else None
        """The requests so far, or None if the stream can no longer move."""
        self._kept_bytes = 0
        self._is_finished = False
        self._retries = 0

    def write(self, message: bytes) -> None:
        self.call.write(message)
        if self._requests is not None:
            self._requests.append(message)
            self._kept_bytes += len(message) + _REQUEST_OVERHEAD_BYTES
            if self._kept_bytes > _KEPT_BYTES:
                self._requests = None

    def finish(self) -> None:
        self._is_finished = True
        self.call.finish()

    def cancel(self) -> None:
        self._requests = None
        self.call.cancel()

    async def read(self) -> bytes | None:
        """Return the next response, or None at the end. Raises EtcdError."""
        while True:
            try:
                message = await self.call.read()
            except EtcdError as error:
                if error.code != UNAVAILABLE:
                    raise
                self._pool.note_broken(self.call)
                if not await self._move(error):
                    raise
            else:
                self._requests = None
                return message

    async def _move(self, error: EtcdError) -> bool:
        """Send the requests to another member. Return False if that is impossible or would not help."""
        # After a lasting error, the other members may not be connected yet.
        most_retries = limits.RETRIES if is_lasting(error.message) else len(self._pool.addresses) - 1
        if self._requests is None or state_of(error.message) is None or self._retries >= most_retries:
            return False
        await asyncio.sleep(retry_seconds(self._retries))
        self._retries += 1
        return self._continue_with(await self._reopen())

    def _continue_with(self, call: ClientStream) -> bool:
        if self._requests is None:  # the stream was cancelled meanwhile, or has sent too much
            call.cancel()
            return False
        call.max_message_bytes = self.call.max_message_bytes
        self.call = call
        for request in self._requests:
            call.write(request)
        if self._is_finished:
            call.finish()
        return True
