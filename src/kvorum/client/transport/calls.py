"""The two kinds of call: one answer, or a stream of messages."""

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.errors import error_of
from kvorum.client.threads import forks
from kvorum.errors import OK
from kvorum.net.http2.client import ClientCall, End
lazy from kvorum.client.transport.connection import MemberConnection
lazy from kvorum.proto.rpc_pb2 import TxnRequest


@final
class SingleCall(ClientCall):
    """A call with a single response. ``future`` gets the end of the call, and ``answer`` the message."""

    __slots__ = ("answer", "future", "patience_seconds", "range_request")

    def __init__(self, future: asyncio.Future[End], max_message_bytes: int) -> None:
        super().__init__(max_message_bytes)
        self.future: Final = future
        self.answer: bytes | memoryview | None = None
        self.range_request = b"", b""
        """The request and the metadata of a read that other members may get."""
        self.patience_seconds = 0.0
        """How long that read waits for a silent member before the next one gets it."""

    def message(self, data: bytes | memoryview) -> None:
        """Keep the answer. A large one is not copied."""
        self.answer = data
        self.unread = 0

    assembled = message

    def ended(self, end: End) -> None:
        if not self.future.done():
            self.future.set_result(end)


@final
class ClientStream(ClientCall):
    """A call with any number of messages in both directions, for one reader."""

    __slots__ = (
        "_counted_bytes",
        "_counted_since",
        "_end",
        "_loop",
        "_messages",
        "_reader",
        "_writer",
        "connection",
        "on_error",
        "responses",
    )

    def __init__(self, connection: MemberConnection, max_message_bytes: int) -> None:
        super().__init__(max_message_bytes)
        self._loop: Final = asyncio.get_running_loop()
        self.connection: Final = connection
        self._messages: Final[deque[bytes]] = deque()
        self._end: End | None = None
        self.on_error: Callable[[MemberConnection, End], End] | None = None
        """Is called with the error that ends the stream, and returns the error for the reader."""
        self.responses = 0
        """The number of messages that have arrived."""
        self._counted_bytes = 0
        self._counted_since = 0.0
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None

    def write(self, message: bytes) -> None:
        """Send a message. After the end of the call, this does nothing."""
        self.connection.send(self, message)

    async def drained(self) -> None:
        """Wait until the member has room for all that was written, or the call has ended.

        A stream has one writer that waits. Without this, the messages for a slow member fill the memory.
        """
        while self.unsent and self._end is None:
            assert self._writer is None, "a stream has one writer that waits"
            self._writer = self._loop.create_future()
            try:
                await self._writer
            finally:
                self._writer = None

    def finish(self) -> None:
        """Tell the member that no further message follows."""
        self.connection.finish(self)

    def cancel(self) -> None:
        """End the call. Its reader gets the messages that have arrived, and then an end without error."""
        self.connection.cancel(self)
        if self._end is None:
            self.ended(End(OK, ""))

    def abandon(self) -> None:
        """End the call, from any thread, because nothing refers to its reader any more."""
        if not sys.is_finalizing() and not self.connection.inherited:
            with suppress(RuntimeError):  # the loop is closed already
                self._loop.call_soon_threadsafe(self.connection.cancel, self)

    async def read(self) -> bytes | None:
        """Return the next message, or None at the end of the call.

        Raises:
            EtcdError: The call ended with an error.
            RuntimeError: Another task waits for a message.
        """
        while not self.is_readable:
            await wait_readable((self,))
        if self._messages:
            message = self._messages.popleft()
            self._widen_if_fast(len(message))
            self.connection.read(self, len(message))
            return message
        assert self._end is not None
        if self._end.code != OK:
            raise error_of(self._end.code, self._end.message)
        return None

    @property
    def is_readable(self) -> bool:
        """Whether ``read`` returns or raises at once."""
        return bool(self._messages) or self._end is not None

    @property
    def was_cut(self) -> bool:
        """Whether the stream has worked, and has then ended as idle streams do at a load balancer."""
        return self.responses > 0 and self._end is not None and self._end.is_cut

    @property
    def has_reader(self) -> bool:
        return self._reader is not None

    def message(self, data: bytes) -> None:
        self.responses += 1
        self._messages.append(data)
        self._wake()

    def ended(self, end: End) -> None:
        """Let the reader see the end, after the messages."""
        if self.on_error is not None and end.code != OK:
            end = self.on_error(self.connection, end)
        self._end = end
        self._wake()
        self.sent()

    def sent(self) -> None:
        if self._writer is not None and not self._writer.done():
            self._writer.set_result(None)

    def _widen_if_fast(self, size: int) -> None:
        """Count a message that was read, and enlarge the window if the reader keeps up with much data."""
        now = self._loop.time()
        if now - self._counted_since > 1:
            self._counted_since, self._counted_bytes = now, 0
        self._counted_bytes += size
        if self._counted_bytes >= limits.BULK_BYTES_PER_SECOND and not self._messages:
            self.connection.engine.widen(self)

    def _wake(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)


async def wait_readable(streams: Sequence[ClientStream], task: asyncio.Task[None] | None = None) -> None:
    """Wait until one of the streams has a message or has ended, or until ``task`` is done.

    Raises:
        RuntimeError: Another task waits for one of the streams, or a parent process has opened it.
    """
    for stream in streams:
        if stream.is_readable:
            return
        if stream.connection.inherited:
            raise forks.parents("this stream")
        if stream.has_reader:
            raise second_reader()
    reader = asyncio.get_running_loop().create_future()
    if task is not None:
        task.add_done_callback(lambda _: None if reader.done() else reader.set_result(None))
    for stream in streams:
        stream._reader = reader
    try:
        await reader
    finally:
        for stream in streams:
            stream._reader = None


def only_reads(request: TxnRequest) -> bool:
    """Return whether a transaction changes nothing, so that it may be repeated."""
    for branch in ("success", "failure"):
        for item in getattr(request, branch):
            kind = item.WhichOneof("request")
            if kind != "request_range" and not (kind == "request_txn" and only_reads(item.request_txn)):
                return False
    return True


def second_reader() -> RuntimeError:
    """Return the error for a task that wants to read what another one waits for."""
    return RuntimeError("a watch has one reader; create another one for each thread or task")
