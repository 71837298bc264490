"""The watch of ``kvorum.client`` below ``watch`` and ``make-mirror``, which need whole responses."""

import asyncio
from collections.abc import Sequence
from typing import Final, final

from kvorum.base.golang import MAX_INT64
from kvorum.client.errors import EtcdError, FutureRevisionError
from kvorum.client.results import Event
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.ends import is_from_learner, may_resume
from kvorum.client.transport.session import ClientSession
from kvorum.client.watch import _RESTORED, AsyncWatch, _Answer, _events_of
from kvorum.client.watching.cursor import ALL_WATCHES
from kvorum.proto import rpc_pb2 as pb

_RETRY_SECONDS: Final = 0.2


@final
class ResponseWatch(AsyncWatch):  # type: ignore[misc]  # it is final for users
    """A watch that returns whole responses. Like etcdctl, it waits for its first member without a limit.

    It resumes as its base class does.
    """

    def __init__(self, session: ClientSession, request: pb.WatchCreateRequest, seconds: float) -> None:
        super().__init__(
            session, b"\0", 1, previous=False, puts=True, deletes=True,
            max_bytes=session._settings.max_message_bytes, timeout_seconds=seconds,
        )  # fmt: skip
        self._create.CopyFrom(request)
        self._create.progress_notify = True  # with an old etcd, only these let it outlast a compaction
        self._cursor.move_to(request.start_revision)
        self._shows_notifications: Final = request.progress_notify
        self._asked = 0
        """The user's requests for progress that have no response yet."""
        self._response: pb.WatchResponse | None = None
        self._polled: asyncio.Task[pb.WatchResponse] | None = None

    async def next_response(self) -> pb.WatchResponse:
        """Return events, progress that the user wants, or the final cancellation. Raises EtcdError."""
        while self._response is None:
            try:
                await self._receive()
            except EtcdError:
                if self._response is None:
                    raise
        response, self._response = self._response, None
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
        self.request_progress()

    async def _first_revision(self) -> int:
        try:
            await super()._first_revision()
        except FutureRevisionError as error:
            raise FutureRevisionError(error.code, _RESTORED) from None
        return min(self._cursor.next, MAX_INT64)  # a broken member may send any number

    def _error_of(self, cancellation: pb.WatchResponse) -> EtcdError:
        self._response = cancellation
        return super()._error_of(cancellation)

    async def _continue_response(self, answer: _Answer) -> Sequence[Event]:
        self._answer, response = None, answer.response
        # The last event says where to resume.
        self._take(response, [*_events_of(response.events[-1:], previous=False)])
        if response.watch_id != ALL_WATCHES:
            if response.events or (self._shows_notifications and not response.created):
                self._response = response
        elif self._asked:
            self._response = response
            self._asked -= 1
            if self._asked:
                self.request_progress()
        return ()

    async def _recover(self, error: EtcdError, call: ClientStream | None) -> None:
        if self._session.channel.was_always_mixed(error):
            raise error
        if not self._phase.has_begun and may_resume(error.code, error.message):
            if call is None:
                await asyncio.sleep(_RETRY_SECONDS)
                return
            is_refused = self._response is not None or is_from_learner(error.message)
            if is_refused and self._retries.failures >= len(self._session.channel.addresses):
                raise error
        await super()._recover(error, call)
        self._response = None
        await asyncio.sleep(_RETRY_SECONDS)  # a member without a leader refuses every stream at once
