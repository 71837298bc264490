"""Watch streams to members, with one watch for each `WatchBroadcast`: one for each token and slow client.

A broken stream is replaced, if necessary at another member. Every watch on it continues from the next
revision that it has to deliver. The streams require a leader, so that a partitioned member does not keep
watchers waiting. Only the stream of a slow client waits for that client, so that flow control holds its
backlog at the member.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol, final

from kvorum.base.limits import WATCH_RESERVE_METADATA
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.ends import may_resume
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.upstream import HAS_LEADER, Metadata, Upstream
from kvorum.proxy.grpc.watch_broadcast import WatchBroadcast
from kvorum.proxy.limits import PROXY_PROGRESS_SECONDS, PROXY_STREAM_RETRY_SECONDS

INVALID_ID: Final = -1
"""The watch ID in a refusal, and in the response to a progress request."""
_PROGRESS: Final = rpc_pb2.WatchRequest(progress_request=rpc_pb2.WatchProgressRequest()).SerializeToString()


class WatchResponseHandler(Protocol):
    def handle_response(self, broadcast: WatchBroadcast, response: rpc_pb2.WatchResponse) -> None:
        """Handle events, progress, or the end of the watch."""

    def handle_refusal(self, broadcast: WatchBroadcast, refusal: EtcdError) -> None:
        """Handle an error that another stream would get as well, such as an invalid token."""

    async def read_header(self, key: bytes, end: bytes, metadata: Metadata) -> rpc_pb2.ResponseHeader:
        """Read an interval in a way that reveals a restore."""


@final
class UpstreamWatches:
    """A stream to a member. It exists while there are watches on it.

    ``wait_for_client`` is given for a slow client, and is awaited after each response.
    """

    def __init__(
        self,
        upstream: Upstream,
        handler: WatchResponseHandler,
        token: str,
        uses_reserve: bool,
        wait_for_client: Callable[[], Awaitable[object]] | None,
    ) -> None:
        self._upstream: Final = upstream
        self._handler: Final = handler
        self._wait_for_client: Final = wait_for_client
        metadata: Metadata = (HAS_LEADER, ("token", token)) if token else (HAS_LEADER,)
        self._metadata: Final = (*metadata, (WATCH_RESERVE_METADATA, "true")) if uses_reserve else metadata
        self._broadcasts: Final[dict[int, WatchBroadcast]] = {}
        self._unanswered: Final[deque[int]] = deque()
        """IDs of requested watches, in order, because a refusal does not always contain the watch's ID."""
        self._stream: ClientStream | None = None
        self._progress_requests = self._progress_responses = self._progress_revision = 0
        self._has_progress: Final = asyncio.Event()
        self._asking: Final = asyncio.Lock()
        self._next_request: asyncio.Task[bool] | None = None
        self.task: Final = asyncio.get_running_loop().create_task(self._run())

    def __len__(self) -> int:
        return len(self._broadcasts)

    def open(self, broadcast: WatchBroadcast) -> None:
        self._broadcasts[broadcast.id] = broadcast
        if self._stream is not None:  # otherwise _run creates all watches
            self._create(broadcast, self._stream)

    def close(self, broadcast: WatchBroadcast) -> None:
        if self._broadcasts.pop(broadcast.id, None) is not None and self._stream is not None:
            cancel = rpc_pb2.WatchCancelRequest(watch_id=broadcast.id)
            self._stream.write(rpc_pb2.WatchRequest(cancel_request=cancel).SerializeToString())

    def request_progress(self) -> asyncio.Task[bool]:
        """Return a task that asks the member for progress, and returns whether it has responded in time.

        Clients share the task until it has sent the request.
        """
        if self._next_request is None:
            self._next_request = asyncio.get_running_loop().create_task(self._ask())
        return self._next_request

    def confirmed_revision(self, broadcast: WatchBroadcast) -> int:
        """Return the member's last progress if it has reported that after creating a watch, or else 0."""
        is_later = (
            self._progress_responses > broadcast.earlier_requests
            or self._progress_revision > broadcast.created_revision
        )
        return self._progress_revision if broadcast.created_revision and is_later else 0

    async def _ask(self) -> bool:
        async with self._asking:
            self._next_request, stream = None, self._stream
            if stream is not None and await self._upstream.has_reliable_progress(stream):
                self._progress_requests += 1
                self._has_progress.clear()
                stream.write(_PROGRESS)
                with suppress(TimeoutError):
                    async with asyncio.timeout(PROXY_PROGRESS_SECONDS):
                        return await self._has_progress.wait()
            return False

    async def _run(self) -> None:
        is_slow = self._wait_for_client is not None
        while True:
            try:
                async with self._upstream.watch_stream(self._metadata, is_slow=is_slow) as stream:
                    self._unanswered.clear()
                    self._progress_requests = self._progress_responses = self._progress_revision = 0
                    for broadcast in self._broadcasts.values():
                        self._create(broadcast, stream)
                    self._stream = stream
                    await self._read(stream)
            except EtcdError as error:
                if not may_resume(error.code, error.message):
                    self._refuse(error)
            finally:
                self._stream = None
            await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)

    def _create(self, broadcast: WatchBroadcast, stream: ClientStream) -> None:
        self._unanswered.append(broadcast.id)
        broadcast.created_revision, broadcast.earlier_requests = 0, self._progress_requests
        create = rpc_pb2.WatchCreateRequest(
            key=broadcast.key,
            range_end=broadcast.end,
            start_revision=broadcast.next_revision,
            progress_notify=True,
            prev_kv=True,
            watch_id=broadcast.id,
        )
        if (only := broadcast.slow_watcher) is not None:
            create.prev_kv = only.prev_kv
            create.filters.extend([create.NOPUT] * only.no_put + [create.NODELETE] * only.no_delete)
        stream.write(rpc_pb2.WatchRequest(create_request=create).SerializeToString())

    async def _read(self, stream: ClientStream) -> None:
        history, is_checked = self._upstream.history, False
        while (message := await stream.read()) is not None:
            response = rpc_pb2.WatchResponse.FromString(message)
            header = response.header
            if not response.created:  # etcd's proxy may confirm a watch with a future revision
                history.note(header)
                if response.watch_id == INVALID_ID:
                    self._progress_responses += 1
                    self._progress_revision = header.revision
                    self._has_progress.set()
            broadcast = self._broadcasts.get(self._broadcast_id(response))
            if broadcast is None:
                continue  # the watch was cancelled in the meantime
            if response.created:
                broadcast.created_revision = header.revision
            if response.canceled:
                del self._broadcasts[broadcast.id]
            if response.canceled or not response.created:
                self._handler.handle_response(broadcast, response)
                if self._wait_for_client is not None:
                    del message, response  # the client may never read again
                    await self._wait_for_client()
            elif not is_checked:
                is_checked = True
                if header.revision < history.revision or header.cluster_id != history.cluster_id:
                    with suppress(EtcdError):  # the token or the permission has just ended
                        await self._handler.read_header(broadcast.key, broadcast.end, self._metadata)

    def _broadcast_id(self, response: rpc_pb2.WatchResponse) -> int:
        if not response.created or not self._unanswered:
            return response.watch_id
        if response.watch_id in self._unanswered:
            self._unanswered.remove(response.watch_id)
            return response.watch_id
        return self._unanswered.popleft()

    def _refuse(self, refusal: EtcdError) -> None:
        broadcasts = list(self._broadcasts.values())
        self._broadcasts.clear()
        for broadcast in broadcasts:
            self._handler.handle_refusal(broadcast, refusal)
