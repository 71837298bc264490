"""Streams as JSON: one object per line, in both directions.

An answer is ``{"result": ...}``, and an error at the end ``{"error": ...}``.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import cache, lru_cache
from typing import Any, Final, Protocol, final

from google.protobuf.descriptor import Descriptor, MethodDescriptor
from google.protobuf.message_factory import GetMessageClass

from kvorum import errors
from kvorum.features.gateway import to_json
from kvorum.features.gateway.from_json import JsonError, ObjectSplitter, first_value, parse
from kvorum.features.gateway.json_errors import error_line, error_response, stream_error_response
from kvorum.features.gateway.loopback import STOPPED, TOO_LARGE, LoopbackPool, Metadata
from kvorum.net.http1.types import HttpResponse
from kvorum.net.http2 import frames
from kvorum.net.http2.client import ClientCall, End
from kvorum.net.priority_calls import PRIORITY_METHODS
from kvorum.runtime.callbacks import settle
from kvorum.runtime.tasks import checkpoint, lanes

GATEWAY_SPLIT_BYTES: Final = 2048
"""Bytes of a stream that are searched for objects in one such step, in about a millisecond at most."""

type Send = Callable[[bytes], Awaitable[None]]
"""Takes a serialized request."""


class Body(Protocol):
    """The objects of a request, and the connection of its client."""

    def abort(self) -> None:
        """Drop the connection."""

    def extra_info(self, name: str) -> Any:
        """Return what the transport knows, or None."""

    async def read(self) -> bytes:
        """Return the next piece, or b"" at the end. Raises ConnectionError if the client is gone."""

    def hold(self, more: int) -> None:
        """Count bytes that are kept of the pieces, or freed if the number is negative."""


@final
class JsonStream(ClientCall):
    """One call of a streaming method. It sends the objects of ``body`` as they arrive, until ``close``.

    ``max_request_bytes`` is the size of the largest JSON object in the request. Large objects are parsed as
    ``large_requests`` allows, so that they do not delay the short ``steps`` of other streams.
    """

    def __init__(
        self,
        method: MethodDescriptor,
        pool: LoopbackPool,
        path: str,
        metadata: Metadata,
        body: Body,
        max_request_bytes: int,
    ) -> None:
        super().__init__()
        self._method: Final = method
        self._pool: Final = pool
        self._connection = connection = pool.take(body.extra_info, path, metadata)
        self._messages: Final[deque[bytes | memoryview]] = deque()
        self._status: tuple[int, str] | None = None
        self._is_unreadable = False
        """Whether the gateway has refused the request, and not the method."""
        self._changed: asyncio.Future[None] = connection.loop.create_future()
        self._on_sent: asyncio.Future[None] | None = None
        self._client: Body | None = body
        self._queued_bytes = 0
        """Bytes of answers that the client has not read."""
        self._sending = connection.loop.create_task(self._send_request(body, max_request_bytes))
        connection.engine.start(self, connection.headers, None, last=False)
        connection.flush_soon()

    def close(self) -> None:
        """End the call. Further calls of this method do nothing."""
        if self._client is None:
            return
        self._sending.cancel()
        del self._sending  # a cancelled task refers to this stream
        self._connection.unsent.forget(self._client)
        self._client = None
        if self._status is not None and self._status[0] == errors.OK:
            self._pool.give_back(self._connection)
        else:
            self._connection.close()

    async def first_error(self) -> HttpResponse | None:
        """Wait for the first event. Returns the whole response if the call has failed without an answer."""
        await self._changed
        if self._messages or self._status is None or self._status[0] == errors.OK:
            return None
        return (error_response if self._is_unreadable else stream_error_response)(*self._status)

    async def answers(self, *, whole_lines: bool) -> AsyncGenerator[bytes | deque[bytes]]:
        """Yield the lines of the response. The pieces of a long line come singly, unless ``whole_lines``.

        Each line must be one HTTP chunk, because clients such as etcd3gw parse chunk by chunk.
        """
        kind, scheduler, connection = self._method.output_type, lanes(), self._connection
        lane = scheduler.priority if _has_priority(self._method) else scheduler.events
        try:
            while True:
                while self._messages:
                    await checkpoint(lane)
                    message = self._messages.popleft()
                    if len(message) <= to_json.STEP_BYTES:
                        yield _short_line(kind, bytes(message))
                    else:
                        pieces, line = [b'{"result":'], deque[bytes]()
                        for _ in to_json.write(kind, message, pieces):
                            if whole_lines:
                                line.append(to_json.take(pieces))
                                self._count_unsent(len(line[-1]))
                            else:
                                yield to_json.take(pieces)
                            await checkpoint(scheduler.long)
                        self._count_unsent(-sum(map(len, line)))  # the connection counts and removes them
                        pieces.append(b"}\n")
                        line.append(to_json.take(pieces))
                        yield line if len(line) > 1 else line.pop()
                    self._count_unsent(-len(message))
                    connection.engine.read(self, len(message))
                    connection.flush_soon()
                    del message  # it may be long, and the next one may never come
                if self._status is not None:
                    break
                self._changed = connection.loop.create_future()
                await self._changed
            if self._status[0] != errors.OK:
                yield error_line(*self._status)
        finally:
            self.close()

    def message(self, data: bytes | memoryview) -> None:
        """Queue an answer. A large one is not copied."""
        self._messages.append(data)
        self._count_unsent(len(data))
        settle(self._changed, None)

    assembled = message

    def reset_status(self, code: int) -> End:
        is_large = code == frames.ENHANCE_YOUR_CALM
        return End(errors.RESOURCE_EXHAUSTED, TOO_LARGE) if is_large else End(errors.UNAVAILABLE, STOPPED)

    def sent(self) -> None:
        if self._on_sent is not None:
            settle(self._on_sent, None)

    def ended(self, end: End) -> None:
        self.sent()
        self._status = end.code, STOPPED if end.unprocessed else end.message
        settle(self._changed, None)

    def _count_unsent(self, more: int) -> None:
        self._queued_bytes += more
        if self._client is not None:
            self._connection.unsent.note(self._client, self._queued_bytes)

    async def _send_request(self, body: Body, max_bytes: int) -> None:
        failed = await read_requests(body, self._method, max_bytes, self._send)
        if failed is None:
            self._connection.engine.finish(self)
        else:
            self._connection.engine.cancel(self)
            self._is_unreadable = True
            self.ended(End(*failed))
        self._connection.flush_soon()

    async def _send(self, message: bytes) -> None:
        """Send one message, and wait until the server has room for the next one or the call has ended."""
        self._connection.engine.send(self, message)
        self._connection.flush_soon()
        while self.unsent:
            self._on_sent = self._connection.loop.create_future()
            await self._on_sent


@lru_cache(maxsize=4)
def _short_line(kind: Descriptor, message: bytes) -> bytes:
    """Return the line for an answer. The watchers of a key mostly get equal messages, one after another."""
    return b'{"result":%b}\n' % to_json.write_small(kind, message)


async def read_requests(
    body: Body, method: MethodDescriptor, max_bytes: int, send: Send
) -> tuple[int, str] | None:
    """Pass all objects of a request to ``send``, or only the first one if the method takes no more.

    Returns the code and the text of an error if the request cannot be read.
    """
    try:
        await _send_objects(body, method, max_bytes, send)
    except JsonError as error:
        return errors.INVALID_ARGUMENT, f"proto: {error}"
    except ConnectionError:
        return errors.CANCELLED, "context canceled"
    except Exception as error:  # otherwise the client would wait for an answer
        return errors.INTERNAL, f"the request could not be read: {type(error).__name__}"
    return None


async def _send_objects(body: Body, method: MethodDescriptor, max_bytes: int, send: Send) -> None:
    """After the first request, ignore text that cannot be another one, such as a brace too many."""
    splitter = ObjectSplitter()
    is_first = True
    while piece := await body.read():
        for at in range(0, len(piece), GATEWAY_SPLIT_BYTES):
            kept = len(splitter)
            await _turn_for(method, kept)
            texts = deque(splitter.feed(piece[at : at + GATEWAY_SPLIT_BYTES]))
            body.hold(len(splitter) - kept)
            while texts:  # no text may stay in memory after it was sent
                if not is_first and b"{" not in texts[0]:
                    texts.popleft()
                    continue
                await send(await _message_of(method, texts.popleft()))
                is_first = False
                if not method.client_streaming:
                    return
        if len(splitter) > max_bytes:
            raise JsonError("the object is too large")
    rest = splitter.rest()
    if b"{" in rest or (is_first and rest.strip()) or not method.client_streaming:
        await send(await _message_of(method, rest))


async def _message_of(method: MethodDescriptor, text: bytes) -> bytes:
    await _turn_for(method, len(text))
    return parse(GetMessageClass(method.input_type), first_value(text)).SerializeToString()


def _turn_for(method: MethodDescriptor, size: int) -> Awaitable[None]:
    """Wait until the next step of an object of this size may run."""
    if size > GATEWAY_SPLIT_BYTES:
        return checkpoint(lanes().long)
    return checkpoint(lanes().priority if _has_priority(method) else lanes().input)


@cache
def _has_priority(method: MethodDescriptor) -> bool:
    return f"/{method.containing_service.full_name}/{method.name}" in PRIORITY_METHODS
