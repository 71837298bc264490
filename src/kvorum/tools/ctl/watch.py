"""The watch of ``kvorum.client`` below ``watch`` and ``make-mirror``, which need whole responses."""

import asyncio
from typing import Final, final

from kvorum.client.errors import EtcdError, FutureRevisionError
from kvorum.client.transport.ends import is_from_learner, may_resume
from kvorum.client.transport.session import ClientSession
from kvorum.client.watch import events_of
from kvorum.client.watching.cursor import ALL_WATCHES
from kvorum.client.watching.stream import RESTORED, Failure, WatchStream
from kvorum.proto import rpc_pb2 as pb

_RETRY_SECONDS: Final = 0.2


@final
class ResponseWatch:
    """A watch that returns whole responses. Like etcdctl, it waits for its first member without a limit."""

    def __init__(self, session: ClientSession, request: pb.WatchCreateRequest, seconds: float) -> None:
        max_bytes = session._settings.max_message_bytes
        self._stream: Final = WatchStream(session, request, request.start_revision, seconds, max_bytes)
        self._stream.resumes_as_etcdctl = True
        self._shows_notifications: Final = request.progress_notify
        self._asked = 0
        """The user's requests for progress that have no response yet."""
        self._polled: asyncio.Task[pb.WatchResponse] | None = None

    async def next_response(self) -> pb.WatchResponse:
        """Return events, progress that the user wants, or the final cancellation. Raises EtcdError."""
        while True:
            if (response := await self._receive()) is not None:
                return response

    async def poll(self, seconds: float) -> pb.WatchResponse:
        """Return the next response, or an empty one after some time. The watch goes on meanwhile."""
        task = self._polled = self._polled or asyncio.create_task(self.next_response())
        await asyncio.wait([task], timeout=seconds)
        if not task.done():
            return pb.WatchResponse()
        self._polled = None
        return task.result()

    async def ask_progress(self) -> None:
        """Request a progress notification, as soon as there is a stream."""
        self._asked += 1
        self._stream.request_progress()

    async def _receive(self) -> pb.WatchResponse | None:
        """Read once, and return the response if the user is to see it."""
        found = await self._stream.read()
        if not isinstance(found, Failure):
            return found if found is not None and self._take(found) else None
        try:
            await self._recover(found)
        except EtcdError as error:
            if found.cancellation is not None:
                return found.cancellation
            if isinstance(error, FutureRevisionError):
                raise FutureRevisionError(error.code, RESTORED) from None
            raise
        await asyncio.sleep(_RETRY_SECONDS)  # a member without a leader refuses every stream at once
        return None

    def _take(self, response: pb.WatchResponse) -> bool:
        # The last event says where to resume.
        self._stream.take(response, [*events_of(response.events[-1:], previous=False)])
        if response.watch_id != ALL_WATCHES:
            return bool(response.events) or (self._shows_notifications and not response.created)
        if not self._asked:
            return False
        self._asked -= 1
        if self._asked:
            self._stream.request_progress()
        return True

    async def _recover(self, failure: Failure) -> None:
        stream, error = self._stream, failure.error
        if stream.session.channel.was_always_mixed(error):
            raise error
        if not stream.phase.is_confirmed and may_resume(error.code, error.message):
            if failure.call is None:
                return  # no member is reachable yet
            is_refused = failure.cancellation is not None or is_from_learner(error.message)
            if is_refused and stream.retries.failures >= len(stream.session.channel.addresses):
                raise error
        await stream.recover(failure)
