"""Streams as JSON: one object per line, in both directions.

An answer is ``{"result": ...}``, and an error at the end ``{"error": ...}``.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import lru_cache
from typing import Final, Protocol, final

from google.protobuf.descriptor import Descriptor, MethodDescriptor

from kvorum import errors
from kvorum.api.json import to_json
from kvorum.api.json.from_json import JsonError, ObjectSplitter, first_value, parse
from kvorum.api.json.json_errors import error_line, error_response, stream_error_response
from kvorum.api.json.loopback import LoopbackConnection, Metadata, Received
from kvorum.net.http1.types import HttpResponse
from kvorum.proto.descriptors import message_class
from kvorum.runtime.tasks import checkpoint, lanes

GATEWAY_SPLIT_BYTES: Final = 2048
"""Bytes of a stream that are searched for objects in one such step, in about a millisecond at most."""

Send = Callable[[bytes], Awaitable[None]]
"""Takes a serialized request."""


class Body(Protocol):
    """The objects of a request, and the connection of its client."""

    def abort(self) -> None:
        """Drop the connection."""

    async def read(self) -> bytes:
        """Return the next piece, or b"" at the end. Raises ConnectionError if the client is gone."""

    def hold(self, more: int) -> None:
        """Count bytes that are kept of the pieces, or freed if the number is negative."""


@final
class JsonStream:
    """One call of a streaming method. It owns ``connection``.

    ``max_request_bytes`` is the size of the largest JSON object in the request. Large objects are parsed as
    ``large_requests`` allows, so that they do not delay the short ``steps`` of other streams.
    """

    def __init__(
        self,
        method: MethodDescriptor,
        connection: LoopbackConnection,
        path: str,
        metadata: Metadata,
        max_request_bytes: int,
    ) -> None:
        self._method: Final = method
        self._connection: Final = connection
        self._max_request_bytes: Final = max_request_bytes
        self._messages: Final[deque[Received]] = deque()
        self._status: tuple[int, str] | None = None
        self._is_unreadable = False
        """Whether the gateway has refused the request, and not the method."""
        self._changed: Final = asyncio.Event()
        self._call: Final = connection.begin(path, metadata, self._receive, self._end)
        self._sending: asyncio.Task[None] | None = None
        self._body: Body | None = None
        self._unsent = 0
        """Bytes of answers that the client has not read."""

    def begin(self, body: Body) -> None:
        """Send the objects of the request, as they arrive."""
        self._body = body
        self._sending = asyncio.get_running_loop().create_task(self._send_request(body))

    def close(self) -> None:
        """End the call."""
        sending, self._sending = self._sending, None  # a cancelled task refers to this stream
        if sending is not None:
            sending.cancel()
        if self._body is not None:
            self._connection.unsent.forget(self._body)
            self._body = None
        self._connection.close()

    async def first_error(self) -> HttpResponse | None:
        """Wait for the first event. Returns the whole response if the call has failed without an answer."""
        await self._changed.wait()
        if self._messages or self._status is None or self._status[0] == errors.OK:
            return None
        return (error_response if self._is_unreadable else stream_error_response)(*self._status)

    async def chunks(self) -> AsyncGenerator[bytes | deque[bytes], None]:
        """Yield each line as one HTTP chunk, because clients such as etcd3gw parse chunk by chunk."""
        line: deque[bytes] = deque()
        async with aclosing(self.answers()) as pieces:
            async for piece in pieces:
                if not piece.endswith(b"\n"):
                    line.append(piece)
                    self._count_unsent(len(piece))
                elif line:
                    self._count_unsent(-sum(map(len, line)))
                    line.append(piece)
                    yield line  # the connection counts its pieces, and removes them
                else:
                    yield piece

    async def answers(self) -> AsyncGenerator[bytes, None]:
        """Yield the lines of the response. A long line is yielded in pieces."""
        pieces: list[bytes] = []
        kind, scheduler = self._method.output_type, lanes()
        try:
            while True:
                while self._messages:
                    await checkpoint(scheduler.events)
                    message = self._messages.popleft()
                    if len(message) <= to_json.STEP_BYTES:
                        yield _short_line(kind, bytes(message))
                    else:
                        pieces.append(b'{"result":')
                        for _ in to_json.write(kind, message, pieces):
                            yield to_json.take(pieces)
                            await checkpoint(scheduler.long)
                        pieces.append(b"}\n")
                        yield to_json.take(pieces)
                    self._count_unsent(-len(message))
                    self._connection.consumed(self._call, len(message))
                    del message  # it may be long, and the next one may never come
                if self._status is not None:
                    break
                self._changed.clear()
                await self._changed.wait()
            if self._status[0] != errors.OK:
                yield error_line(*self._status)
        finally:
            self.close()

    def _receive(self, message: Received) -> None:
        self._messages.append(message)
        self._count_unsent(len(message))
        self._changed.set()

    def _count_unsent(self, more: int) -> None:
        self._unsent += more
        if self._body is not None:
            self._connection.unsent.note(self._body, self._unsent)

    def _end(self, code: int, message: str) -> None:
        self._status = code, message
        self._changed.set()

    async def _send_request(self, body: Body) -> None:
        failed = await read_requests(body, self._method, self._max_request_bytes, self._send)
        if failed is None:
            self._connection.send(self._call, None)
        else:
            self._connection.cancel(self._call)
            self._is_unreadable = True
            self._end(*failed)

    def _send(self, message: bytes) -> Awaitable[None]:
        """Send one message. The result waits until the server has room for the next one."""
        self._connection.send(self._call, message)
        return self._connection.sent(self._call)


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
            await _turn_for(kept)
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
    await _turn_for(len(text))
    return parse(message_class(method.input_type), first_value(text)).SerializeToString()


async def _turn_for(size: int) -> None:
    """Return when the next step of an object of this size may run."""
    await checkpoint(lanes().long if size > GATEWAY_SPLIT_BYTES else lanes().input)
